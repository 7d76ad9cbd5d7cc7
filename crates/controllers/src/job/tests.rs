//! Jobs in a small simulated cluster: pods are created and deleted as planned, a test plays the kubelet and the clock.

use std::collections::HashSet;
use std::sync::Arc;

use api::batch::v1::Job;
use api::meta::v1::{ObjectMeta, Time};
use client::known::KnownPod;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::failures::{Backoff, Verdict, judge};
use super::tracking::{Managed, track};
use super::view::{INDEX_FAILURES, View, has_finalizer, index_of};
use super::{plan, pod};

struct Cluster {
    job: Job,
    pods: Vec<Arc<KnownPod>>,
    backoff: Backoff,
    now: Timestamp,
    /// As they were sent.
    made: Vec<api::core::v1::Pod>,
    events: Vec<String>,
    /// What fails at the next step: 1 the first write of the status, 2 the removal of finalizers, 3 the second write.
    fails: u32,
}

impl Cluster {
    fn new(spec: Value) -> Self {
        let template = json!({"metadata": {"labels": {"job": "j"}}, "spec": {"restartPolicy": "Never", "containers": [{"name": "c"}]}});
        let mut job = json!({"metadata": {"name": "j", "uid": "j"}, "spec": {"parallelism": 1, "backoffLimit": 6, "template": template}});
        for (key, value) in spec.as_object().expect("an object") {
            job["spec"][key] = value.clone();
        }
        let job = serde_json::from_value(job).expect("a job");
        let now = Timestamp::from_second(1_000_000).expect("in range");
        Self { job, pods: Vec::new(), backoff: Backoff::default(), now, made: Vec::new(), events: Vec::new(), fails: 0 }
    }

    /// One reconcile; returns how many seconds it wants to wait.
    fn step(&mut self) -> Option<u64> {
        let fails = std::mem::take(&mut self.fails);
        let (job, pods) = (self.job.clone(), self.pods.clone());
        let view = View::new(&job, job.spec.as_ref().unwrap(), &pods, self.backoff);
        let plan = plan::plan(&view, self.now);
        for pod in &plan.delete {
            self.change(pod, |pod| {
                pod.metadata.deletion_timestamp = Some(Time(view_now(pod)));
                if !plan.count_deleted {
                    pod.metadata.finalizers = None;
                }
            });
        }
        for new in &plan.create {
            let mut pod = pod::pod(&job, view.spec, new, None);
            self.made.push(pod.clone());
            let name = format!("p{}", self.made.len());
            let created = Some(Time(self.now));
            pod.metadata = ObjectMeta { name: Some(name.clone()), uid: Some(name), creation_timestamp: created, ..pod.metadata };
            pod.status = Some(serde_json::from_value(json!({"phase": "Running"})).unwrap());
            self.pods.push(Arc::new(KnownPod::from(&pod)));
        }
        let managed = Managed { created: plan.create.len(), deleted: plan.delete.clone() };
        let tracking = track(&view, &plan, &managed, self.now);
        if fails == 1 {
            return None;
        }
        self.job.status = Some(tracking.status.clone());
        self.backoff = view.backoff;
        self.events.extend(tracking.events.iter().map(|(_, reason, _)| reason.clone()));
        let mut tracked: HashSet<String> =
            pods.iter().filter(|pod| has_finalizer(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect();
        for pod in tracking.release.iter().skip(usize::from(fails == 2)) {
            tracked.remove(pod.metadata.uid.as_deref().unwrap());
            self.change(pod, |pod| pod.metadata.finalizers = None);
        }
        let (status, events) = tracking.settle(&view, &tracked);
        if fails != 3 {
            self.job.status = Some(status);
            self.events.extend(events.into_iter().map(|(_, reason, _)| reason));
        }
        plan.wait.map(|wait| wait.as_secs())
    }

    fn change(&mut self, pod: &KnownPod, change: impl FnOnce(&mut KnownPod)) {
        let found = self.pods.iter_mut().find(|other| other.metadata.uid == pod.metadata.uid);
        change(Arc::make_mut(found.expect("the pod is there")));
    }

    /// The running pods end with this code, or those of one index.
    fn exit(&mut self, code: i32, index: Option<i32>) {
        let end = json!({"phase": if code == 0 { "Succeeded" } else { "Failed" }, "containerStatuses":
            [{"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": code, "finishedAt": self.now}}}]});
        for pod in self.running().into_iter().filter(|pod| index.is_none() || index_of(pod) == index) {
            self.change(&pod, |pod| pod.status = serde_json::from_value(end.clone()).unwrap());
        }
    }

    /// The kubelet lets deleted pods go that nothing holds.
    fn let_go(&mut self) {
        self.pods.retain(|pod| pod.metadata.deletion_timestamp.is_none() || has_finalizer(pod));
    }

    fn running(&self) -> Vec<Arc<KnownPod>> {
        self.pods.iter().filter(|pod| crate::common::pods::is_active(pod)).cloned().collect()
    }

    fn pass(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    /// Active, succeeded and failed pods.
    fn counts(&self) -> [i32; 3] {
        let status = self.job.status.clone().unwrap_or_default();
        [status.active, status.succeeded, status.failed].map(|count| count.unwrap_or(0))
    }

    /// The conditions that hold, with their reasons.
    fn conditions(&self) -> Vec<String> {
        let conditions = self.job.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let holding = conditions.filter(|condition| condition.status == "True");
        holding.map(|condition| format!("{} {}", condition.type_, condition.reason.as_deref().unwrap_or_default())).collect()
    }

    fn change_spec(&mut self, field: &str, value: Value) {
        let mut job = serde_json::to_value(&self.job).unwrap();
        job["spec"][field] = value;
        self.job = serde_json::from_value(job).unwrap();
    }
}

fn view_now(pod: &KnownPod) -> Timestamp {
    pod.metadata.creation_timestamp.as_ref().unwrap().0
}

#[test]
fn completes() {
    let mut cluster = Cluster::new(json!({"completions": 3, "parallelism": 2}));
    cluster.step();
    assert_eq!(cluster.counts(), [2, 0, 0]);
    cluster.exit(0, None);
    cluster.step();
    assert_eq!(cluster.counts(), [1, 2, 0]);
    cluster.exit(0, None);
    cluster.step();
    assert_eq!(cluster.counts(), [0, 3, 0]);
    assert_eq!(cluster.conditions(), ["SuccessCriteriaMet CompletionsReached", "Complete CompletionsReached"]);
    assert_eq!(cluster.events, ["Completed"]);
    let status = cluster.job.status.clone().unwrap();
    assert!(status.completion_time.is_some() && status.uncounted_terminated_pods == Some(Default::default()));
    assert!(cluster.pods.iter().all(|pod| !has_finalizer(pod)));
}

#[test]
fn counts_every_pod_once_whatever_fails() {
    for fails in 0..=3 {
        let mut cluster = Cluster::new(json!({"completions": 4, "parallelism": 2}));
        cluster.step();
        for code in [0, 1, 0, 0] {
            let first = cluster.running().first().cloned().expect("one runs");
            let phase = if code == 0 { "Succeeded" } else { "Failed" };
            cluster.change(&first, |pod| pod.status.as_mut().unwrap().phase = Some(phase.into()));
            cluster.fails = fails;
            cluster.step();
            cluster.pass(100);
            cluster.step();
            cluster.step();
        }
        cluster.exit(0, None);
        cluster.fails = fails;
        cluster.step();
        cluster.step();
        assert_eq!(cluster.counts(), [0, 4, 1], "with failure {fails}");
        assert!(cluster.conditions().contains(&"Complete CompletionsReached".into()), "with failure {fails}");
    }
}

#[test]
fn a_work_queue_ends_with_its_last_pod() {
    let mut cluster = Cluster::new(json!({"parallelism": 3}));
    cluster.step();
    let first = cluster.running()[0].clone();
    cluster.change(&first, |pod| pod.status.as_mut().unwrap().phase = Some("Succeeded".into()));
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions().len()), ([2, 1, 0], 0));
    cluster.exit(0, None);
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions().len()), ([0, 3, 0], 2));
}

#[test]
fn failures_wait_longer_and_longer() {
    let mut cluster = Cluster::new(json!({"completions": 1, "backoffLimit": 2}));
    cluster.step();
    for wait in [10, 20] {
        cluster.exit(1, None);
        assert_eq!(cluster.step(), Some(wait));
        assert_eq!(cluster.running().len(), 0);
        cluster.pass(i64::try_from(wait).unwrap());
        assert_eq!((cluster.step(), cluster.running().len()), (None, 1));
    }
    cluster.exit(1, None);
    cluster.step();
    assert_eq!(cluster.counts(), [0, 0, 3]);
    assert_eq!(cluster.conditions(), ["FailureTarget BackoffLimitExceeded", "Failed BackoffLimitExceeded"]);
    assert_eq!(cluster.events, ["BackoffLimitExceeded"]);
}

#[test]
fn a_deadline_ends_what_runs() {
    let mut cluster = Cluster::new(json!({"completions": 2, "parallelism": 2, "activeDeadlineSeconds": 30}));
    assert_eq!(cluster.step(), Some(30));
    cluster.pass(30);
    cluster.step();
    assert_eq!(cluster.conditions(), ["FailureTarget DeadlineExceeded"], "the pods still end");
    assert_eq!(cluster.job.status.as_ref().unwrap().terminating, Some(2));
    cluster.let_go();
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions().len()), ([0, 0, 2], 2));
}

#[test]
fn suspends_and_resumes() {
    let mut cluster = Cluster::new(json!({"completions": 2, "parallelism": 2, "suspend": true, "activeDeadlineSeconds": 30}));
    let started = |cluster: &Cluster| cluster.job.status.as_ref().unwrap().start_time.as_ref().map(|time| time.0);
    cluster.step();
    assert_eq!((cluster.running().len(), started(&cluster), cluster.conditions()), (0, None, vec!["Suspended JobSuspended".into()]));
    cluster.pass(100);
    cluster.change_spec("suspend", json!(false));
    cluster.step();
    assert_eq!((cluster.running().len(), started(&cluster), cluster.conditions().len()), (2, Some(cluster.now), 0));
    cluster.change_spec("suspend", json!(true));
    cluster.step();
    cluster.let_go();
    cluster.step();
    assert_eq!((cluster.pods.len(), started(&cluster), cluster.counts()), (0, None, [0, 0, 0]), "suspended pods are no failures");
    assert_eq!(cluster.events, ["Suspended", "Resumed", "Suspended"]);
}

#[test]
fn indexes_are_run_once_each() {
    let mut cluster = Cluster::new(json!({"completions": 5, "parallelism": 3, "completionMode": "Indexed"}));
    cluster.step();
    let indexes = |cluster: &Cluster| cluster.running().iter().filter_map(|pod| index_of(pod)).collect::<Vec<_>>();
    assert_eq!(indexes(&cluster), [0, 1, 2]);
    cluster.exit(0, Some(1));
    cluster.exit(1, Some(2));
    cluster.step();
    cluster.pass(10);
    cluster.step();
    assert_eq!(indexes(&cluster), [0, 2, 3]);
    let pod = cluster.made.last().unwrap();
    let spec = pod.spec.as_ref().unwrap();
    assert_eq!((spec.hostname.as_deref(), pod.metadata.generate_name.as_deref()), (Some("j-3"), Some("j-3-")));
    assert_eq!(spec.containers[0].env.as_ref().unwrap()[0].name, "JOB_COMPLETION_INDEX");
    cluster.exit(0, None);
    cluster.step();
    assert_eq!(cluster.job.status.as_ref().unwrap().completed_indexes.as_deref(), Some("0-3"));
    cluster.exit(0, None);
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions().len()), ([0, 5, 1], 2));
}

#[test]
fn indexes_fail_alone() {
    let spec =
        json!({"completions": 3, "parallelism": 3, "completionMode": "Indexed", "backoffLimitPerIndex": 1, "backoffLimit": i32::MAX});
    let mut cluster = Cluster::new(spec);
    cluster.step();
    cluster.exit(0, Some(0));
    cluster.exit(1, Some(1));
    assert_eq!(cluster.step(), Some(10));
    cluster.pass(10);
    cluster.step();
    let second = cluster.pods.last().unwrap().clone();
    assert_eq!((index_of(&second), second.metadata.annotations.as_ref().unwrap()[INDEX_FAILURES].as_str()), (Some(1), "1"));
    cluster.exit(1, Some(1));
    cluster.step();
    let status = cluster.job.status.clone().unwrap();
    assert_eq!((status.failed_indexes.as_deref(), status.completed_indexes.as_deref()), (Some("1"), Some("0")));
    assert_eq!(cluster.conditions().len(), 0, "index 2 still runs");
    cluster.exit(0, Some(2));
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions()[1].as_str()), ([0, 2, 2], "Failed FailedIndexes"));
}

#[test]
fn too_many_failed_indexes_end_the_job() {
    let spec = json!({"completions": 9, "parallelism": 3, "completionMode": "Indexed", "backoffLimitPerIndex": 0, "maxFailedIndexes": 1});
    let mut cluster = Cluster::new(spec);
    cluster.step();
    cluster.exit(1, Some(0));
    cluster.exit(1, Some(2));
    cluster.step();
    cluster.let_go();
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions()[1].as_str()), ([0, 0, 3], "Failed MaxFailedIndexesExceeded"));
}

#[test]
fn a_success_policy_is_enough() {
    let rules = json!({"rules": [{"succeededIndexes": "7"}, {"succeededIndexes": "0,2-3", "succeededCount": 2}]});
    let mut cluster = Cluster::new(json!({"completions": 9, "parallelism": 4, "completionMode": "Indexed", "successPolicy": rules}));
    cluster.step();
    cluster.exit(0, Some(1));
    cluster.exit(0, Some(2));
    cluster.step();
    assert!(cluster.conditions().is_empty());
    cluster.exit(0, Some(3));
    cluster.step();
    cluster.let_go();
    cluster.step();
    assert_eq!(
        (cluster.counts(), cluster.conditions()),
        ([0, 3, 0], vec!["SuccessCriteriaMet SuccessPolicy".into(), "Complete SuccessPolicy".into()])
    );
}

#[test]
fn only_failed_pods_are_replaced_where_asked() {
    for (policy, running) in [("Failed", 0), ("TerminatingOrFailed", 1)] {
        let mut cluster = Cluster::new(json!({"completions": 1, "podReplacementPolicy": policy}));
        cluster.step();
        let first = cluster.running()[0].clone();
        let deleted = Some(Time(cluster.now));
        cluster.change(&first, |pod| pod.metadata.deletion_timestamp = deleted);
        cluster.step();
        cluster.pass(10);
        cluster.step();
        assert_eq!(cluster.running().len(), running, "{policy}");
    }
}

#[test]
fn fewer_pods_at_once() {
    let mut cluster = Cluster::new(json!({"completions": 9, "parallelism": 4}));
    cluster.step();
    cluster.change_spec("parallelism", json!(1));
    cluster.step();
    assert_eq!(cluster.counts(), [1, 0, 0]);
    cluster.let_go();
    cluster.step();
    assert_eq!((cluster.pods.len(), cluster.counts()), (1, [1, 0, 0]));
}

#[test]
fn policies_judge_failed_pods() {
    let mut cluster = Cluster::new(json!({"completions": 1}));
    cluster.step();
    cluster.exit(42, None);
    let mut pod = (*cluster.pods[0]).clone();
    pod.metadata.namespace = Some("n".into());
    pod.status.as_mut().unwrap().conditions =
        serde_json::from_value(json!([{"type": "DisruptionTarget", "status": "True"}])).expect("conditions");
    let check = |rules: Value, expected: Verdict| {
        let policy = serde_json::from_value(json!({"rules": rules})).expect("a policy");
        assert_eq!(judge(Some(&policy), &pod), expected);
    };
    let exit = |action: &str, operator: &str, code: i32| json!({"action": action, "onExitCodes": {"operator": operator, "values": [code]}});
    let disrupted = |action: &str| json!({"action": action, "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
    check(json!([]), Verdict::Count);
    check(json!([exit("Ignore", "In", 1), exit("FailIndex", "NotIn", 1)]), Verdict::FailIndex);
    check(json!([disrupted("Ignore"), exit("FailJob", "In", 42)]), Verdict::Ignore);
    check(json!([exit("Count", "In", 42), disrupted("FailJob")]), Verdict::Count);
    let message = "Container c for pod n/p1 failed with exit code 42 matching FailJob rule at index 1";
    check(json!([exit("Ignore", "In", 1), exit("FailJob", "In", 42)]), Verdict::FailJob(message.into()));
    check(
        json!([disrupted("FailJob")]),
        Verdict::FailJob("Pod n/p1 has condition DisruptionTarget matching FailJob rule at index 0".into()),
    );
}

#[test]
fn ignored_failures_do_not_count() {
    let rules = json!({"rules": [{"action": "Ignore", "onExitCodes": {"operator": "In", "values": [7]}}]});
    let mut cluster = Cluster::new(json!({"completions": 1, "backoffLimit": 0, "podFailurePolicy": rules}));
    cluster.step();
    cluster.exit(7, None);
    cluster.step();
    cluster.pass(600);
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions().len()), ([1, 0, 0], 0));
    cluster.exit(1, None);
    cluster.step();
    assert_eq!((cluster.counts(), cluster.conditions()[1].as_str()), ([0, 0, 1], "Failed BackoffLimitExceeded"));
}

#[test]
fn a_failure_is_tried_again_within_a_minute_and_at_the_deadline() {
    let mut cluster = Cluster::new(json!({"activeDeadlineSeconds": 100}));
    cluster.step();
    for (passed, wait) in [(0, 60), (90, 10), (10, 60)] {
        cluster.pass(passed);
        assert_eq!(plan::retry_within(Some(&cluster.job), cluster.now).as_secs(), wait);
    }
}

#[tokio::test]
async fn a_pod_that_is_gone_but_still_cached_stays_uncounted() {
    use client::script::{Script, status};
    let server = Script::new([status(404, "NotFound").to_string()]);
    server.code(0, 404);
    let clients = crate::Clients::per_controller(Script::new([]).client(), move |_| server.client());
    let controller = super::JobController::new(&crate::Context::new(clients, base::Tasks::new()), false);
    let pod = json!({"metadata": {"name": "p", "namespace": "n", "uid": "u", "finalizers": ["batch.kubernetes.io/job-tracking"]}});
    let pods: [Arc<KnownPod>; 1] = [Arc::new(serde_json::from_value(pod).unwrap())];
    let (tracked, failure) = controller.release(&client::ObjectKey::new("n", "job"), &pods, &pods).await;
    assert!(tracked.contains("u") && failure.is_none());
}

#[test]
fn a_pod_that_is_recorded_as_failed_does_not_also_succeed() {
    let mut job = Cluster::new(json!({"completions": 1})).job;
    job.status = serde_json::from_value(json!({"uncountedTerminatedPods": {"failed": ["p"]}})).unwrap();
    let pod = json!({"metadata": {"uid": "p", "finalizers": ["batch.kubernetes.io/job-tracking"]}, "status": {"phase": "Succeeded"}});
    let pods = vec![Arc::new(serde_json::from_value(pod).unwrap())];
    let view = View::new(&job, job.spec.as_ref().unwrap(), &pods, Backoff::default());
    assert_eq!((view.succeeded, view.failed), (0, 1));
}
