//! The formula of the documentation, `ceil(replicas * (now / wanted))`, and what it says of pods that are missing, starting or ending.

use serde_json::{Value, json};

use super::*;

const NOW: i64 = 100_000;

/// A pod that runs, is ready since long ago, and requests one processor and 1000 bytes.
fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "1", "memory": "1000"}}}]},
        "status": {"phase": "Running", "startTime": "1970-01-01T00:00:00Z",
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:00:00Z"}]}})
}

/// The pods `a`, `b`, ... with what they use, in thousandths of a processor; `None`: it is not known.
struct Pods(Vec<Value>, PodMetrics);

fn pods(usage: &[Option<i64>]) -> Pods {
    let names: Vec<String> = (b'a'..).take(usage.len()).map(|letter| char::from(letter).to_string()).collect();
    let at = Timestamp::from_second(NOW - 5).unwrap();
    let metric = |value| PodMetric { at, window: Duration::from_secs(15), value };
    let metrics = names.iter().zip(usage).filter_map(|(name, value)| Some((name.clone(), metric((*value)?))));
    Pods(names.iter().map(|name| pod(name)).collect(), metrics.collect())
}

impl Pods {
    fn with(mut self, index: usize, pointer: &str, value: Value) -> Self {
        *self.0[index].pointer_mut(pointer).unwrap() = value;
        self
    }

    fn judged(&self, judge: impl Fn(&Judge<'_>, PodMetrics) -> Result<Proposal, String>) -> Result<Proposal, String> {
        let pods: Vec<Arc<KnownPod>> = self.0.iter().map(|pod| Arc::new(serde_json::from_value(pod.clone()).unwrap())).collect();
        let context = Judge {
            pods: &pods,
            tolerances: Tolerances { down: 0.1, up: 0.1 },
            cpu_initialization: Duration::from_secs(300),
            readiness_delay: Duration::from_secs(30),
            now: Timestamp::from_second(NOW).unwrap(),
        };
        judge(&context, self.1.clone())
    }

    /// By processor time as a percentage of the request: the number of replicas, and the percentage.
    fn utilization(&self, target: i32) -> Result<(i32, i32), String> {
        let current = i32::try_from(self.0.len()).unwrap();
        let found = self.judged(|judge, metrics| judge.by_utilization(metrics, current, target, "cpu", ""))?;
        Ok((found.replicas, found.percent.unwrap()))
    }
}

fn all(usage: &[i64]) -> Pods {
    pods(&usage.iter().copied().map(Some).collect::<Vec<_>>())
}

#[test]
fn the_documented_formula() {
    assert_eq!(all(&[200, 200]).utilization(10), Ok((4, 20)), "twice the target doubles");
    assert_eq!(all(&[50, 50, 50, 50]).utilization(10), Ok((2, 5)), "half of it halves");
    assert_eq!(all(&[300, 500, 700]).utilization(30), Ok((5, 50)));
    assert_eq!(all(&[550, 550]).utilization(50), Ok((2, 55)), "within the tolerance");
    assert_eq!(all(&[560, 560]).utilization(50), Ok((3, 56)));
    assert_eq!(all(&[450, 450]).utilization(50), Ok((2, 45)));
}

#[test]
fn who_is_not_measured_slows_the_change() {
    let missing = |usage: &[i64]| pods(&usage.iter().copied().map(Some).chain([None]).collect::<Vec<_>>());
    // Up, as if it did nothing: 1600 of 3000 are 53%.
    assert_eq!(missing(&[800, 800]).utilization(40), Ok((4, 80)));
    assert_eq!(missing(&[800, 800]).utilization(50), Ok((3, 80)));
    // Down, as if it used all that it requests: 1400 of 5000 are 28%.
    assert_eq!(missing(&[100, 100, 100, 100]).utilization(50), Ok((3, 10)));
    assert_eq!(missing(&[100]).utilization(50), Ok((2, 10)), "it would turn the other way");
}

#[test]
fn starting_pods_count_as_idle() {
    let unready = || all(&[300, 500, 700]).with(0, "/status/conditions/0/status", "False".into());
    // 1200 of 3000 are 40%.
    assert_eq!(unready().utilization(30), Ok((4, 60)));
    let pending = all(&[300, 500, 700]).with(0, "/status/phase", "Pending".into());
    assert_eq!(pending.utilization(30), Ok((4, 60)));
    let time = |seconds: i64| Value::from(Timestamp::from_second(NOW - seconds).unwrap().to_string());
    let started = |ago: i64, ready: i64| {
        all(&[300, 500, 700]).with(0, "/status/startTime", time(ago)).with(0, "/status/conditions/0/lastTransitionTime", time(ready))
    };
    assert_eq!(started(60, 10).utilization(30), Ok((4, 60)), "the span of its number begins before it was ready");
    assert_eq!(started(60, 30).utilization(30), Ok((5, 50)));
    assert_eq!(started(400, 1).utilization(30), Ok((5, 50)), "it has been there for long");
    let fell = started(400, 100).with(0, "/status/conditions/0/status", "False".into());
    assert_eq!(fell.utilization(30), Ok((5, 50)), "it was ready once");
}

#[test]
fn ending_pods_do_not_count() {
    let mut ending = all(&[300, 500, 700]);
    ending.0[0]["metadata"]["deletionTimestamp"] = "1970-01-02T00:00:00Z".into();
    assert_eq!(ending.utilization(30), Ok((4, 60)), "two that use 60%");
    let failed = all(&[300, 500, 700]).with(0, "/status/phase", "Failed".into());
    assert_eq!(failed.utilization(30), Ok((4, 60)));
}

#[test]
fn without_numbers_there_is_no_answer() {
    let check = |pods: Pods, expected: &str| assert_eq!(pods.utilization(50), Err(expected.into()));
    check(pods(&[]), NO_PODS);
    check(pods(&[None]), "did not receive metrics for targeted pods (pods might be unready)");
    check(all(&[5]).with(0, "/spec/containers/0/resources", json!({})), "missing request for cpu in container c of Pod a");
}

#[test]
fn one_container_alone() {
    let two = all(&[300]).with(0, "/spec/containers", {
        let container = |name: &str, cpu: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
        json!([container("a", "1"), container("b", "500m")])
    });
    let of =
        |container: &str| two.judged(|judge, metrics| judge.by_utilization(metrics, 1, 30, "cpu", container)).map(|found| found.percent);
    assert_eq!((of("a"), of("b"), of("")), (Ok(Some(30)), Ok(Some(60)), Ok(Some(20))));
    assert_eq!(of("x"), Err("container x not found in Pod a".into()));
}

#[test]
fn numbers_that_no_request_is_compared_with() {
    let average = |usage: &[i64], target| {
        let current = i32::try_from(usage.len()).unwrap();
        all(usage).judged(|judge, metrics| judge.by_average(metrics, current, target, "")).map(|found| (found.replicas, found.usage))
    };
    assert_eq!(average(&[20_000, 10_000, 30_000], 15_000), Ok((4, 20_000)));
    assert_eq!(average(&[12_000, 12_000, 12_000], 30_000), Ok((2, 12_000)));
    let value = |current, usage, target| {
        all(&[0, 0, 0]).judged(|judge, _| judge.by_value(usage, current, target)).map(|found| (found.replicas, found.usage))
    };
    assert_eq!(value(3, 20_000, 15_000), Ok((4, 20_000)));
    assert_eq!(value(3, 16_000, 15_000), Ok((3, 16_000)));
    let share = |current, usage, target| {
        let found = all(&[]).judged(|judge, _| Ok(judge.by_share(usage, current, target)));
        found.map(|found| (found.replicas, found.usage))
    };
    assert_eq!(share(3, 8600, 2150), Ok((4, 2867)));
    assert_eq!(share(4, 8600, 2150), Ok((4, 2150)));
}
