//! What users see of an autoscaler: the number, conditions and events, with upstream's reasons and words.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::replicas::PodMetric;
use super::super::sources::Values;
use super::*;

const SETTINGS: Settings = Settings {
    sync_period: Duration::from_secs(15),
    downscale_stabilization: Duration::from_secs(300),
    tolerance: 0.1,
    cpu_initialization: Duration::from_secs(300),
    readiness_delay: Duration::from_secs(30),
    has_own_tolerances: true,
    reports_generation: false,
    reports_nonzero_scale: false,
};

fn now() -> Timestamp {
    Timestamp::from_second(1_000_000).unwrap()
}

struct Case {
    hpa: HorizontalPodAutoscaler,
    scale: Scale,
    pods: Vec<Arc<KnownPod>>,
    answers: Vec<Answer>,
    owners: Vec<String>,
}

/// Ready pods that each request a processor and use so many thousandths of it.
fn case(usage: &[i64], spec: Value) -> Case {
    let mut full = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "minReplicas": 1, "maxReplicas": 10,
        "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}]});
    for (field, value) in spec.as_object().unwrap() {
        full[field] = value.clone();
    }
    let pod = |index: usize| {
        json!({"metadata": {"name": index.to_string()}, "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]},
            "status": {"phase": "Running", "startTime": "1970-01-01T00:00:00Z", "conditions": [{"type": "Ready", "status": "True"}]}})
    };
    let metric = |value| PodMetric { at: now(), window: Duration::from_secs(15), value };
    let metrics: BTreeMap<String, PodMetric> = usage.iter().enumerate().map(|(index, value)| (index.to_string(), metric(*value))).collect();
    let scale =
        json!({"metadata": {"name": "web"}, "spec": {"replicas": usage.len()}, "status": {"replicas": usage.len(), "selector": "app=web"}});
    Case {
        hpa: serde_json::from_value(json!({"metadata": {"name": "h", "namespace": "n"}, "spec": full})).unwrap(),
        scale: serde_json::from_value(scale).unwrap(),
        pods: (0..usage.len()).map(|index| Arc::new(serde_json::from_value(pod(index)).unwrap())).collect(),
        answers: vec![Ok(Values::OfPods(metrics))],
        owners: vec!["n/h".into()],
    }
}

impl Case {
    fn plan(&self) -> Plan {
        let seen = Snapshot {
            hpa: &self.hpa,
            scale: &self.scale,
            pods: self.pods.clone(),
            owners: self.owners.clone(),
            answers: self.answers.clone(),
            memory: Memory::default(),
        };
        plan(seen, &SETTINGS, now())
    }
}

fn conditions(plan: &Plan) -> Vec<String> {
    let conditions = plan.status.conditions.iter().flatten();
    conditions.map(|one| format!("{} {} {}", one.type_, one.status, one.reason.as_deref().unwrap_or_default())).collect()
}

fn message<'p>(plan: &'p Plan, type_: &str) -> &'p str {
    let found = plan.status.conditions.iter().flatten().find(|condition| condition.type_ == type_);
    found.and_then(|condition| condition.message.as_deref()).unwrap_or_default()
}

#[test]
fn a_busy_target_grows() {
    let case = case(&[900, 900], json!({}));
    let planned = case.plan();
    let why = "cpu resource utilization (percentage of request) above target";
    assert_eq!(planned.rescale, Some(Rescale { from: 2, to: 4, why: why.into() }));
    assert_eq!(
        conditions(&planned),
        ["AbleToScale True ReadyForNewScale", "ScalingActive True ValidMetricFound", "ScalingLimited False DesiredWithinRange"]
    );
    let metric = &planned.status.current_metrics.as_ref().unwrap()[0].resource.as_ref().unwrap().current;
    assert_eq!((metric.average_utilization, metric.average_value.as_ref().unwrap().0.as_str()), (Some(90), "900m"));
    let done = settle(planned.clone(), Ok(()), &case.hpa, &SETTINGS, now());
    assert_eq!((done.status.current_replicas, done.status.desired_replicas, done.status.last_scale_time.is_some()), (Some(2), 4, true));
    assert_eq!(done.notes, [Note { kind: EventType::Normal, reason: "SuccessfulRescale", text: format!("New size: 4; reason: {why}") }]);
    assert_eq!(conditions(&done)[0], "AbleToScale True SucceededRescale");
    let failed = settle(planned, Err("no".into()), &case.hpa, &SETTINGS, now());
    assert_eq!(failed.notes[0].text, format!("New size: 4; reason: {why}; error: no"));
    assert_eq!((conditions(&failed)[0].as_str(), failed.status.desired_replicas), ("AbleToScale False FailedUpdateScale", 0));
}

#[test]
fn an_idle_target_waits_for_the_window() {
    let planned = case(&[10, 10, 10], json!({})).plan();
    assert_eq!((planned.rescale.as_ref(), planned.status.desired_replicas), (None, 3));
    assert_eq!(conditions(&planned)[0], "AbleToScale True ScaleDownStabilized");
    let quick = json!({"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0, "selectPolicy": "Max",
        "policies": [{"type": "Percent", "value": 100, "periodSeconds": 15}]}}});
    assert_eq!(case(&[10, 10, 10], quick).plan().rescale, Some(Rescale { from: 3, to: 1, why: "All metrics below target".into() }));
}

#[test]
fn tolerances_of_ones_own() {
    let behavior = |tolerance: &str| {
        json!({"behavior": {"scaleUp": {"tolerance": tolerance, "stabilizationWindowSeconds": 0,
            "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}]}}})
    };
    let to = |tolerance: &str| case(&[530, 530], behavior(tolerance)).plan().status.desired_replicas;
    assert_eq!((to("0.05"), to("0.07")), (3, 2));
}

#[test]
fn bounds_come_before_metrics() {
    let check = |replicas: usize, spec: Value, expected: Option<(i32, &str)>| {
        let planned = case(&vec![500; replicas], spec).plan();
        assert_eq!(planned.rescale.as_ref().map(|rescale| (rescale.to, rescale.why.as_str())), expected);
        assert_eq!(planned.status.current_metrics, None);
        conditions(&planned)
    };
    check(5, json!({"maxReplicas": 3}), Some((3, "Current number of replicas above Spec.MaxReplicas")));
    check(1, json!({"minReplicas": 2}), Some((2, "Current number of replicas below Spec.MinReplicas")));
    assert_eq!(check(0, json!({}), None), ["AbleToScale True SucceededGetScale", "ScalingActive False ScalingDisabled"]);
}

#[test]
fn without_metrics_nothing_changes() {
    let mut case = case(&[900, 900], json!({}));
    case.answers = vec![Err("no metrics returned from resource metrics API".into())];
    let planned = case.plan();
    let cause = "failed to get cpu utilization: unable to get metrics for resource cpu: no metrics returned from resource metrics API";
    assert_eq!((planned.rescale.as_ref(), conditions(&planned)[1].as_str()), (None, "ScalingActive False FailedGetResourceMetric"));
    assert_eq!(message(&planned, "ScalingActive"), format!("the HPA was unable to compute the replica count: {cause}"));
    let notes: Vec<(&str, &str)> = planned.notes.iter().map(|note| (note.reason, note.text.as_str())).collect();
    let whole = format!("invalid metrics (1 invalid out of 1), first error is: failed to get cpu resource metric value: {cause}");
    assert_eq!(notes, [("FailedGetResourceMetric", cause), ("FailedComputeMetricsReplicas", whole.as_str())]);
}

#[test]
fn the_highest_of_several_metrics_counts() {
    let external = json!({"type": "External", "external": {"metric": {"name": "queue", "selector": {"matchLabels": {"a": "b"}}},
        "target": {"type": "AverageValue", "averageValue": "30"}}});
    let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let mut both = case(&[500, 500], json!({"metrics": [cpu, external]}));
    both.answers.push(Ok(Values::Total(115_000)));
    let planned = both.plan();
    let name = "external metric queue(&LabelSelector{MatchLabels:map[string]string{a: b,},MatchExpressions:[]LabelSelectorRequirement{},})";
    assert_eq!(planned.rescale, Some(Rescale { from: 2, to: 4, why: format!("{name} above target") }));
    // One that cannot be had keeps the target from shrinking, not from growing.
    both.answers[1] = Err("gone".into());
    assert_eq!(conditions(&both.plan())[1], "ScalingActive True ValidMetricFound");
    let mut idle = case(&[10, 10], json!({"metrics": both.hpa.spec.metrics}));
    idle.answers.push(Err("gone".into()));
    let planned = idle.plan();
    assert_eq!((planned.rescale.as_ref(), conditions(&planned)[1].as_str()), (None, "ScalingActive False FailedGetExternalMetric"));
    assert_eq!(planned.status.current_metrics.as_ref().map(Vec::len), Some(2));
}

#[test]
fn whose_pods_they_are_must_be_clear() {
    let mut shared = case(&[900], json!({}));
    shared.owners.push("n/other".into());
    let planned = shared.plan();
    assert_eq!(planned.rescale, None);
    assert_eq!(message(&planned, "ScalingActive"), "pods by selector app=web are controlled by multiple HPAs: [n/h n/other]");
    let mut without = case(&[900], json!({}));
    without.scale.status.as_mut().unwrap().selector = None;
    let planned = without.plan();
    assert_eq!((planned.notes[0].reason, conditions(&planned)[1].as_str()), ("SelectorRequired", "ScalingActive False InvalidSelector"));
}

#[test]
fn a_target_that_is_not_there() {
    let planned = lost(&case(&[], json!({})).hpa, Memory::default(), "deployments.apps \"web\" not found", now());
    assert_eq!(conditions(&planned), ["AbleToScale False FailedGetScale"]);
    let expected = "the HPA controller was unable to get the target's current scale: deployments.apps \"web\" not found";
    assert_eq!(message(&planned, "AbleToScale"), expected);
}

/// A queue consumer with `minReplicas: 0`, and the status from its previous sync.
fn consumer(target: &Value, replicas: usize, messages: i64, previous: Option<&Plan>) -> Case {
    let rules = json!({"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}]});
    let spec = json!({"minReplicas": 0, "behavior": {"scaleUp": rules, "scaleDown": rules},
        "metrics": [{"type": "External", "external": {"metric": {"name": "queue"}, "target": target}}]});
    let mut case = case(&vec![0; replicas], spec);
    case.answers = vec![Ok(Values::Total(messages * 1000))];
    case.hpa.status = previous.map(|plan| plan.status.clone());
    case
}

#[test]
fn scales_to_zero_and_back() {
    let to = |plan: &Plan| plan.rescale.as_ref().map(|rescale| rescale.to);
    let is_marked = |plan: &Plan| conditions(plan).contains(&"ScaledToZero True ScaledToZero".into());
    for target in [json!({"type": "Value", "value": "10"}), json!({"type": "AverageValue", "averageValue": "10"})] {
        assert_eq!(to(&consumer(&target, 0, 20, None).plan()), None, "a target that a user stopped stays stopped");
        let marked = consumer(&target, 1, 0, None).plan();
        assert_eq!((to(&marked), is_marked(&marked)), (None, true), "the condition is stored before the rescale");

        let next = |replicas, messages| consumer(&target, replicas, messages, Some(&marked));
        assert_eq!([next(1, 0), next(0, 0), next(0, 20)].map(|case| to(&case.plan())), [Some(0), None, Some(2)]);
        assert!(!is_marked(&next(1, 10).plan()), "the load returned before the rescale");
        let busy = next(0, 20);
        assert!(is_marked(&settle(busy.plan(), Err("refused".into()), &busy.hpa, &SETTINGS, now())));
        assert!(!is_marked(&settle(busy.plan(), Ok(()), &busy.hpa, &SETTINGS, now())));

        let mut raised = next(0, 0);
        raised.hpa.spec.min_replicas = Some(3);
        assert_eq!(to(&raised.plan()), Some(3));
    }
}
