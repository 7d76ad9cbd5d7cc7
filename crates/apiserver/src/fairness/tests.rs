//! Requests of many users in played time: who waits for whom.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::auth::UserInfo;

fn user(name: &str, groups: &[&str]) -> UserInfo {
    let groups = groups.iter().chain(&["system:authenticated"]).map(|group| (*group).to_owned()).collect();
    UserInfo { name: name.into(), groups, ..UserInfo::default() }
}

fn account(name: &str) -> UserInfo {
    user(&format!("system:serviceaccount:{name}"), &["system:serviceaccounts"])
}

fn asks<'a>(user: &'a UserInfo, verb: &'a str, group: &'a str, resource: &'a str, namespace: &'a str) -> Attributes<'a> {
    Attributes { is_resource: true, group, resource, namespace, version: "v1", ..Attributes::of_path(user, verb, "") }
}

fn fairness(reads: usize) -> Arc<Fairness> {
    let options = Options { max_requests_inflight: reads, max_mutating_requests_inflight: 0, ..Options::default() };
    Arc::new(Fairness::new(&options, &mut Registry::default()).unwrap())
}

fn flow(fairness: &Fairness, asked: &Attributes<'_>) -> String {
    let Fairness::On(queued) = fairness else { panic!("it is off") };
    queued.plan.read().find(asked).name.clone()
}

#[tokio::test]
async fn requests_find_their_flow_schema() {
    let fairness = fairness(600);
    let check = |user: &UserInfo, verb: &str, (group, resource, namespace): (&str, &str, &str), expected: &str| {
        assert_eq!(flow(&fairness, &asks(user, verb, group, resource, namespace)), expected, "{user:?} {verb} {resource}");
    };
    let (lease, pods) = (("coordination.k8s.io", "leases", "kube-system"), ("", "pods", "a"));
    check(&user("root", &["system:masters"]), "delete", pods, "exempt");
    check(&user("system:kube-scheduler", &[]), "update", lease, "system-leader-election");
    check(&user("system:kube-scheduler", &[]), "list", lease, "kube-scheduler");
    check(&account("kube-system:endpoint-controller"), "update", ("", "endpoints", "a"), "kube-system-service-accounts");
    check(&account("kube-system:x"), "get", ("", "configmaps", "a"), "kube-system-service-accounts");
    check(&account("kube-system:x"), "list", pods, "kube-system-service-accounts");
    check(&account("a:x"), "list", pods, "service-accounts");
    check(&user("system:node:n", &["system:nodes"]), "patch", ("", "nodes", ""), "system-node-high");
    check(&user("system:node:n", &["system:nodes"]), "get", pods, "system-nodes");
    check(&user("jane", &[]), "list", ("", "pods", ""), "global-default");
    let nobody = UserInfo { name: "system:anonymous".into(), groups: vec!["system:unauthenticated".into()], ..UserInfo::default() };
    assert_eq!(flow(&fairness, &Attributes::of_path(&nobody, "get", "/readyz")), "probes");
    assert_eq!(flow(&fairness, &Attributes::of_path(&nobody, "get", "/readyz/ping")), "probes");
    assert_eq!(flow(&fairness, &Attributes::of_path(&nobody, "get", "/readyzes")), "global-default");
    assert_eq!(flow(&fairness, &Attributes::of_path(&UserInfo::default(), "get", "/")), "catch-all");
}

/// How long somebody who asks once has to wait, in played time.
async fn waits(fairness: &Fairness, user: &UserInfo) -> Duration {
    let started = base::clock::monotonic();
    let place = fairness.enter(&asks(user, "list", "", "pods", "a"), |_| Width::ONE).await;
    assert!(place.is_ok(), "{user:?}");
    started.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_lists_in_a_loop_delays_nobody() {
    let (fairness, refused) = (fairness(100), Arc::new(AtomicUsize::new(0)));
    for _ in 0..400 {
        let (fairness, refused) = (fairness.clone(), refused.clone());
        tokio::spawn(async move {
            let busy = account("a:loop");
            loop {
                let place = fairness.enter(&asks(&busy, "list", "", "pods", ""), |most| Width { seats: most, ..Width::ONE }).await;
                refused.fetch_add(usize::from(place.is_err()), Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(refused.load(Ordering::Relaxed) > 0);
    // A person has another priority level, another controller of the same one has other queues.
    assert_eq!(waits(&fairness, &user("jane", &[])).await, Duration::ZERO);
    assert_eq!(waits(&fairness, &user("root", &["system:masters"])).await, Duration::ZERO);
    let other = waits(&fairness, &account("b:calm")).await;
    assert!(other <= Duration::from_millis(500), "{other:?}");
}

#[tokio::test(start_paused = true)]
async fn who_waits_too_long_is_refused_and_leaves_no_trace() {
    let fairness = fairness(1);
    let calm = user("jane", &[]);
    let asked = asks(&calm, "list", "", "pods", "");
    let first = fairness.enter(&asked, |_| Width::ONE).await;
    let started = base::clock::monotonic();
    let second = fairness.enter(&asked, |_| Width::ONE).await;
    assert!(first.is_ok() && second.is_err());
    assert_eq!(started.elapsed().as_secs(), 15);
    let given_up = fairness.enter(&asked, |_| Width::ONE);
    assert!(tokio::time::timeout(Duration::from_secs(1), given_up).await.is_err());
    drop((first, second));
    assert_eq!(waits(&fairness, &calm).await, Duration::ZERO);
}

#[tokio::test]
async fn without_fairness_there_are_two_limits() {
    let options = Options { enable_priority_and_fairness: false, max_requests_inflight: 1, ..Options::default() };
    let fairness = Fairness::new(&options, &mut Registry::default()).unwrap();
    let (calm, root) = (user("jane", &[]), user("root", &["system:masters"]));
    let enter = async |user: &UserInfo, verb: &str| fairness.enter(&asks(user, verb, "", "pods", ""), |_| Width::ONE).await;
    let first = enter(&calm, "get").await;
    assert!(first.is_ok() && enter(&calm, "list").await.is_err());
    assert!(enter(&root, "list").await.is_ok() && enter(&calm, "create").await.is_ok() && enter(&calm, "watch").await.is_ok());
    drop(first);
    assert!(enter(&calm, "list").await.is_ok());
}

/// As upstream's reference of metrics has them for v1.36.
const METRICS: &str = "current_executing_requests current_executing_seats current_inqueue_requests current_inqueue_seats current_limit_seats \
    current_r demand_seats demand_seats_average demand_seats_high_watermark demand_seats_smoothed demand_seats_stdev dispatch_r \
    dispatched_requests_total latest_s lower_limit_seats next_discounted_s_bounds next_s_bounds nominal_limit_seats \
    priority_level_request_utilization priority_level_seat_utilization read_vs_write_current_requests rejected_requests_total \
    request_dispatch_no_accommodation_total request_execution_seconds request_queue_length_after_enqueue request_wait_duration_seconds \
    seat_fair_frac target_seats upper_limit_seats watch_count_samples work_estimated_seats";

#[tokio::test(start_paused = true)]
async fn metrics_have_upstreams_names() {
    let (mut registry, calm) = (Registry::default(), user("jane", &[]));
    let options = Options {
        max_requests_inflight: 1,
        max_mutating_requests_inflight: 0,
        request_timeout: Duration::from_secs(4),
        ..Options::default()
    };
    let fairness = Fairness::new(&options, &mut registry).unwrap();
    let asked = asks(&calm, "list", "", "pods", "a");
    let first = fairness.enter(&asked, |_| Width::ONE).await;
    assert!(fairness.enter(&asked, |_| Width::ONE).await.is_err());
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    for name in METRICS.split_whitespace() {
        let name = format!("apiserver_flowcontrol_{name}");
        let is_it = |line: &str| line.strip_prefix(&name).is_some_and(|rest| rest.starts_with([' ', '{']) || rest.starts_with("_count"));
        assert!(text.lines().any(is_it), "{name} is missing");
    }
    // One second of waiting, with the only seat taken.
    for line in [
        "apiserver_flowcontrol_read_vs_write_current_requests_sum{phase=\"waiting\",request_kind=\"readOnly\"} 1000000000.0",
        "apiserver_flowcontrol_priority_level_seat_utilization_sum{phase=\"executing\",priority_level=\"global-default\"} 1000000000.0",
        "apiserver_flowcontrol_request_dispatch_no_accommodation_total{priority_level=\"global-default\",flow_schema=\"global-default\"} 1",
    ] {
        assert!(text.lines().any(|seen| seen == line), "{line}: {text}");
    }
    drop(first);
}

#[tokio::test(start_paused = true)]
async fn people_can_look_into_queues() {
    let fairness = fairness(1);
    let calm = user("jane", &[]);
    let asked = Attributes { path: "/api/v1/namespaces/a/pods", ..asks(&calm, "list", "", "pods", "a") };
    let first = fairness.enter(&asked, |_| Width::ONE).await;
    let second = fairness.enter(&asked, |_| Width::ONE);
    tokio::pin!(second);
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut second).await.is_err());
    let cells = |page: &str, start: &str| {
        let text = fairness.dump(page, true).unwrap();
        let rows =
            text.lines().filter(|line| line.starts_with(start)).map(|line| line.split(',').map(str::trim).collect::<Vec<_>>().join(" "));
        rows.collect::<Vec<_>>()
    };
    assert_eq!(cells("dump_priority_levels", "global-default"), ["global-default 1 false false 1 1 1 0 0 0"]);
    let busy: Vec<_> = cells("dump_queues", "global-default").into_iter().filter(|row| row.split(' ').nth(2) == Some("1")).collect();
    assert!(busy.len() == 1 && busy[0].ends_with(" 1 1 0.00300000ss"), "{busy:?}");
    let requests = cells("dump_requests", "global-default");
    assert!(requests[0].starts_with("global-default global-default -1 -1 jane "), "{requests:?}");
    assert!(requests[1].ends_with(" 0001-01-01T00:00:00Z jane list /api/v1/namespaces/a/pods a  v1 pods "), "{requests:?}");
    drop(first);
    assert!(second.await.is_ok());
    assert_eq!(cells("dump_priority_levels", "global-default"), ["global-default 0 true false 0 0 2 0 0 0"]);
    assert!(fairness.dump("dump_nothing", false).is_none());
}
