//! How many replicas one metric asks for (pkg/controller/podautoscaler/replica_calculator.go). Amounts are in thousandths, as upstream counts them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::Quantity;
use api::core::v1::Container;
use client::known::KnownPod;
use jiff::Timestamp;

use crate::common::pods;

/// What a pod used in the span of time that ended then.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PodMetric {
    pub at: Timestamp,
    pub window: Duration,
    pub value: i64,
}

/// By pod.
pub type PodMetrics = BTreeMap<String, PodMetric>;

/// How far the use may be from the target without a reason to scale.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Tolerances {
    pub down: f64,
    pub up: f64,
}

impl Tolerances {
    fn cover(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// What a metric asks for, and what it is now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Proposal {
    pub replicas: i32,
    /// Of one pod on average, or of the whole metric where that is compared.
    pub usage: i64,
    /// Of what the pods request.
    pub percent: Option<i32>,
}

/// The pods in question and the rules by which they count.
#[derive(Clone, Copy)]
pub struct Judge<'p> {
    pub pods: &'p [Arc<KnownPod>],
    pub tolerances: Tolerances,
    /// After its start a pod's processor time does not count while the pod is not ready.
    pub cpu_initialization: Duration,
    /// A pod that was never ready later than this after its start is still starting.
    pub readiness_delay: Duration,
    pub now: Timestamp,
}

/// Pods by how they count.
#[derive(Default)]
struct Groups<'p> {
    ready: usize,
    unready: Vec<&'p str>,
    missing: Vec<&'p str>,
    ignored: Vec<&'p str>,
}

const NO_PODS: &str = "no pods returned by selector while calculating replica count";

fn name(pod: &KnownPod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Go's `int32(math.Ceil(x))`, but for numbers that do not fit.
fn ceiling(count: f64) -> i32 {
    count.ceil() as i32
}

fn later(than: Timestamp, by: Duration) -> Timestamp {
    than.checked_add(by).unwrap_or(Timestamp::MAX)
}

impl<'p> Judge<'p> {
    fn groups(&self, metrics: &PodMetrics, resource: &str) -> Groups<'p> {
        let mut groups = Groups::default();
        for pod in self.pods {
            let name = name(pod);
            if pods::is_terminating(pod) || pods::is_finished(pod) {
                groups.ignored.push(name);
            } else if pods::phase(pod) == "Pending" {
                groups.unready.push(name);
            } else if let Some(metric) = metrics.get(name) {
                if resource == "cpu" && self.is_starting(pod, metric) {
                    groups.unready.push(name);
                } else {
                    groups.ready += 1;
                }
            } else {
                groups.missing.push(name);
            }
        }
        groups
    }

    /// What starts needs more than what runs: its processor time says nothing yet.
    fn is_starting(&self, pod: &KnownPod, metric: &PodMetric) -> bool {
        let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
        let (Some(ready), Some(started)) = (pods::condition(pod, "Ready"), started) else { return true };
        let changed = ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
        let is_unready = ready.status == "False";
        if later(started, self.cpu_initialization) > self.now {
            // The span must lie after the change.
            is_unready || metric.at < later(changed, metric.window)
        } else {
            is_unready && later(started, self.readiness_delay) > changed
        }
    }

    /// `measure` gives the ratio of use to target with what is to be told; `assumed` is what a pod without a number is taken to use when that would scale down.
    fn propose<U>(
        &self,
        mut metrics: PodMetrics,
        current: i32,
        resource: &str,
        measure: impl Fn(&PodMetrics) -> Result<(f64, U), String>,
        assumed: impl Fn(&str) -> i64,
    ) -> Result<(i32, U), String> {
        if self.pods.is_empty() {
            return Err(NO_PODS.into());
        }
        let groups = self.groups(&metrics, resource);
        for pod in groups.ignored.iter().chain(&groups.unready) {
            metrics.remove(*pod);
        }
        if metrics.is_empty() {
            return Err("did not receive metrics for targeted pods (pods might be unready)".into());
        }
        let (ratio, usage) = measure(&metrics)?;
        let grows_with_unready = !groups.unready.is_empty() && ratio > 1.0;
        if !grows_with_unready && groups.missing.is_empty() {
            let is_right = self.tolerances.cover(ratio);
            return Ok((if is_right { current } else { ceiling(ratio * groups.ready as f64) }, usage));
        }
        let mut assume = |pod: &str, value| _ = metrics.insert(pod.to_owned(), PodMetric { at: self.now, window: Duration::ZERO, value });
        // Whoever is not measured counts against the change: as idle when it would grow, as busy when it would shrink.
        if ratio < 1.0 {
            groups.missing.iter().for_each(|pod| assume(pod, assumed(pod)));
        } else if ratio > 1.0 {
            groups.missing.iter().for_each(|pod| assume(pod, 0));
        }
        if grows_with_unready {
            groups.unready.iter().for_each(|pod| assume(pod, 0));
        }
        let (corrected, _) = measure(&metrics)?;
        let turns = (ratio < 1.0 && corrected > 1.0) || (ratio > 1.0 && corrected < 1.0);
        let replicas = ceiling(corrected * metrics.len() as f64);
        let is_backwards = (corrected < 1.0 && replicas > current) || (corrected > 1.0 && replicas < current);
        let stays = self.tolerances.cover(corrected) || turns || is_backwards;
        Ok((if stays { current } else { replicas }, usage))
    }

    /// By the use of a resource as a percentage of what the pods request. `container`: of one container alone, or empty.
    pub fn by_utilization(
        &self,
        metrics: PodMetrics,
        current: i32,
        target: i32,
        resource: &str,
        container: &str,
    ) -> Result<Proposal, String> {
        let requests = self.pods.iter().map(|pod| Ok((name(pod), request(pod, resource, container)?)));
        let requests: Result<BTreeMap<&str, i64>, String> = requests.collect();
        let measure = |metrics: &PodMetrics| {
            let requests = requests.as_ref().map_err(Clone::clone)?;
            utilization(metrics, requests, target)
        };
        let assumed = |pod: &str| {
            let request = requests.as_ref().ok().and_then(|requests| requests.get(pod)).copied().unwrap_or(0);
            request * i64::from(target.max(100)) / 100
        };
        let (replicas, (percent, usage)) = self.propose(metrics, current, resource, measure, assumed)?;
        Ok(Proposal { replicas, usage, percent: Some(percent) })
    }

    /// By the average of a number that each pod has. `resource` is empty for metrics that are none.
    pub fn by_average(&self, metrics: PodMetrics, current: i32, target: i64, resource: &str) -> Result<Proposal, String> {
        let measure = |metrics: &PodMetrics| {
            let total: i128 = metrics.values().map(|metric| i128::from(metric.value)).sum();
            let average = i64::try_from(total / metrics.len().max(1) as i128).unwrap_or(i64::MAX);
            Ok((average as f64 / target as f64, average))
        };
        let (replicas, usage) = self.propose(metrics, current, resource, measure, |_| target)?;
        Ok(Proposal { replicas, usage, percent: None })
    }

    /// By a number that does not belong to pods, which grows and shrinks with their count.
    pub fn by_value(&self, usage: i64, current: i32, target: i64) -> Result<Proposal, String> {
        let ratio = usage as f64 / target as f64;
        let replicas = if current == 0 {
            ceiling(ratio)
        } else if self.tolerances.cover(ratio) {
            current
        } else if self.pods.is_empty() {
            return Err(format!("unable to calculate ready pods: {NO_PODS}"));
        } else {
            let ready = self.pods.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(pod)).count();
            ceiling(ratio * ready as f64)
        };
        Ok(Proposal { replicas, usage, percent: None })
    }

    /// By a number that all pods share; `target` is each one's part.
    pub fn by_share(&self, usage: i64, current: i32, target: i64) -> Proposal {
        let ratio = usage as f64 / (target as f64 * f64::from(current));
        let replicas = if self.tolerances.cover(ratio) { current } else { ceiling(usage as f64 / target as f64) };
        let share = if current == 0 { 0 } else { (usage as f64 / f64::from(current)).ceil() as i64 };
        Proposal { replicas, usage: share, percent: None }
    }
}

/// The ratio to the target, the percentage, and the average use.
fn utilization(metrics: &PodMetrics, requests: &BTreeMap<&str, i64>, target: i32) -> Result<(f64, (i32, i64)), String> {
    let known = metrics.iter().filter_map(|(pod, metric)| Some((metric.value, *requests.get(pod.as_str())?)));
    let (count, used, requested) = known.fold((0, 0_i128, 0_i128), |(count, used, requested), (value, request)| {
        (count + 1, used + i128::from(value), requested + i128::from(request))
    });
    if requested == 0 {
        return Err("no metrics returned matched known pods".into());
    }
    let percent = i32::try_from(used * 100 / requested).unwrap_or(i32::MAX);
    Ok((f64::from(percent) / f64::from(target), (percent, i64::try_from(used / count).unwrap_or(i64::MAX))))
}

fn milli(quantity: &Quantity) -> i64 {
    api::quantity::parse(&quantity.0).map(|amount| amount.milli_value()).unwrap_or(0)
}

/// What a pod requests: as a whole where it says so, else what its containers do together.
fn request(pod: &KnownPod, resource: &str, container: &str) -> Result<i64, String> {
    let Some(spec) = &pod.spec else { return Ok(0) };
    let whole = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()).filter(|requests| !requests.is_empty());
    if let (Some(amount), "") = (whole.and_then(|requests| requests.get(resource)), container) {
        return Ok(milli(amount));
    }
    let sidecars = spec.init_containers.iter().flatten().filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let mut all = spec.containers.iter().chain(sidecars);
    let of = |one: &Container| {
        let found = one.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get(resource));
        found.map(milli).ok_or_else(|| format!("missing request for {resource} in container {} of Pod {}", one.name, name(pod)))
    };
    if container.is_empty() {
        return all.map(of).sum();
    }
    all.find(|one| one.name == container).map_or_else(|| Err(format!("container {container} not found in Pod {}", name(pod))), of)
}

#[cfg(test)]
mod tests;
