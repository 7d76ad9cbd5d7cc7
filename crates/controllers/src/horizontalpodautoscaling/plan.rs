//! What an autoscaler does next, from what was seen: its status, its events and the number of replicas to set (reconcileAutoscaler in
//! pkg/controller/podautoscaler/horizontal.go). Pure.

use std::sync::Arc;
use std::time::Duration;

use api::autoscaling::v1::Scale;
use api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus, MetricStatus};
use api::meta::v1::Time;
use api::selector::Selector;
use client::EventType;
use client::known::KnownPod;
use jiff::Timestamp;

use super::behavior::{Bounds, Memory, Words};
use super::replicas::{Judge, Tolerances};
use super::sources::{self, Answer};

/// The condition that distinguishes an idle target from one that a user has stopped.
const SCALED_TO_ZERO: &str = "ScaledToZero";

/// What the flags say.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub sync_period: Duration,
    pub downscale_stabilization: Duration,
    pub tolerance: f64,
    pub cpu_initialization: Duration,
    pub readiness_delay: Duration,
    /// The gate HPAConfigurableTolerance.
    pub has_own_tolerances: bool,
    /// The gate HPAGeneration.
    pub reports_generation: bool,
    /// Each rescale to a positive size sets ScaledToZero to False, even if it was absent.
    pub reports_nonzero_scale: bool,
}

/// What was seen.
pub struct Snapshot<'s> {
    pub hpa: &'s HorizontalPodAutoscaler,
    pub scale: &'s Scale,
    /// Those that the target's selector selects.
    pub pods: Vec<Arc<KnownPod>>,
    /// All autoscalers whose targets have any of these pods, `NAMESPACE/NAME`.
    pub owners: Vec<String>,
    /// What is known of each metric of the spec; empty where none is needed.
    pub answers: Vec<Answer>,
    pub memory: Memory,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Note {
    pub kind: EventType,
    pub reason: &'static str,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Rescale {
    pub from: i32,
    pub to: i32,
    pub why: String,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub status: HorizontalPodAutoscalerStatus,
    pub notes: Vec<Note>,
    /// To be done first; `settle` puts what comes of it into the plan.
    pub rescale: Option<Rescale>,
    pub memory: Memory,
}

/// What the present number of replicas alone tells.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Course {
    /// Somebody has set the target to nothing: it stays so.
    Disabled,
    /// It is out of bounds.
    Back(i32, &'static str),
    /// The metrics decide.
    Measure,
}

fn bounds(hpa: &HorizontalPodAutoscaler, scale: &Scale) -> Bounds {
    Bounds { min: hpa.spec.min_replicas.unwrap_or(1), max: hpa.spec.max_replicas, current: current(scale) }
}

fn current(scale: &Scale) -> i32 {
    scale.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0)
}

fn is_scaled_to_zero(hpa: &HorizontalPodAutoscaler) -> bool {
    let mut conditions = hpa.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == SCALED_TO_ZERO && condition.status == "True")
}

pub fn course(hpa: &HorizontalPodAutoscaler, scale: &Scale) -> Course {
    let Bounds { min, max, current } = bounds(hpa, scale);
    if current == 0 && !is_scaled_to_zero(hpa) {
        Course::Disabled
    } else if current > max {
        Course::Back(max, "Current number of replicas above Spec.MaxReplicas")
    } else if current < min {
        Course::Back(min, "Current number of replicas below Spec.MinReplicas")
    } else {
        Course::Measure
    }
}

/// Which pods are the target's; `Err`: an event's reason and text, and the condition's message.
pub fn selector(scale: &Scale) -> Result<Selector, (&'static str, String, String)> {
    let text = scale.status.as_ref().and_then(|status| status.selector.as_deref()).unwrap_or_default();
    if text.is_empty() {
        return Err(("SelectorRequired", "selector is required".into(), "the HPA target's scale is missing a selector".into()));
    }
    Selector::parse(text).map_err(|error| {
        let text = format!("couldn't convert selector into a corresponding internal selector object: {error}");
        ("InvalidSelector", text.clone(), text)
    })
}

/// A plan while it is made.
struct Draft {
    plan: Plan,
    now: Timestamp,
}

impl Draft {
    fn new(hpa: &HorizontalPodAutoscaler, memory: Memory, now: Timestamp) -> Self {
        let status = hpa.status.clone().unwrap_or_default();
        Self { plan: Plan { status, notes: Vec::new(), rescale: None, memory }, now }
    }

    fn warn(&mut self, reason: &'static str, text: impl Into<String>) {
        self.plan.notes.push(Note { kind: EventType::Warning, reason, text: text.into() });
    }

    fn condition(&mut self, type_: &str, is_true: bool, reason: &str, message: &str) {
        let status = if is_true { "True" } else { "False" };
        let conditions = self.plan.status.conditions.get_or_insert_default();
        let index = conditions.iter().position(|known| known.type_ == type_).unwrap_or_else(|| {
            conditions.push(HorizontalPodAutoscalerCondition { type_: type_.to_owned(), ..Default::default() });
            conditions.len() - 1
        });
        let condition = &mut conditions[index];
        if condition.status != status {
            condition.last_transition_time = Some(in_seconds(self.now));
        }
        condition.status = status.to_owned();
        condition.reason = Some(reason.to_owned());
        condition.message = Some(message.to_owned());
    }

    fn clear_scaled_to_zero(&mut self) {
        self.condition(SCALED_TO_ZERO, false, "NotScaledToZero", "the HPA controller did not scale the workload to zero");
    }

    /// Nothing can be told about the number: it stays.
    fn stay(mut self, current: i32, metrics: Vec<MetricStatus>) -> Plan {
        self.plan.status.current_replicas = Some(current);
        self.plan.status.current_metrics = Some(metrics).filter(|metrics| !metrics.is_empty());
        self.plan
    }
}

/// The API's times have no fractions.
fn in_seconds(at: Timestamp) -> Time {
    Time(Timestamp::from_second(at.as_second()).unwrap_or(at))
}

/// When the target cannot be found or has no scale.
pub fn lost(hpa: &HorizontalPodAutoscaler, memory: Memory, cause: &str, now: Timestamp) -> Plan {
    let mut draft = Draft::new(hpa, memory, now);
    draft.warn("FailedGetScale", cause);
    let message = format!("the HPA controller was unable to get the target's current scale: {cause}");
    draft.condition("AbleToScale", false, "FailedGetScale", &message);
    draft.plan
}

pub fn plan(seen: Snapshot<'_>, settings: &Settings, now: Timestamp) -> Plan {
    let hpa = seen.hpa;
    let limits = bounds(hpa, seen.scale);
    let mut draft = Draft::new(hpa, seen.memory.clone(), now);
    draft.plan.status.observed_generation = settings.reports_generation.then(|| hpa.metadata.generation.unwrap_or(0));
    draft.plan.memory.begin(limits.current, now);
    draft.condition("AbleToScale", true, "SucceededGetScale", "the HPA controller was able to get the target's current scale");
    let (to, why, metrics) = match course(hpa, seen.scale) {
        Course::Disabled => {
            let message = "scaling is disabled since the replica count of the target is zero";
            draft.condition("ScalingActive", false, "ScalingDisabled", message);
            (0, String::new(), Vec::new())
        }
        Course::Back(to, why) => (to, why.to_owned(), Vec::new()),
        Course::Measure => match measure(&mut draft, &seen, settings) {
            Ok(Wanted { replicas, metric, statuses }) => {
                let why = match replicas.cmp(&limits.current) {
                    std::cmp::Ordering::Greater => format!("{metric} above target"),
                    std::cmp::Ordering::Less => "All metrics below target".to_owned(),
                    std::cmp::Ordering::Equal => String::new(),
                };
                (rule(&mut draft, hpa, replicas, limits, settings), why, statuses)
            }
            Err(statuses) => return draft.stay(limits.current, statuses),
        },
    };
    draft.plan.status.desired_replicas = to;
    if limits.current > 0 && to > 0 && is_scaled_to_zero(hpa) {
        draft.clear_scaled_to_zero();
    } else if limits.current > 0 && to == 0 && !is_scaled_to_zero(hpa) {
        // The condition is stored first: if that write failed after the rescale, the target would never be scaled up again.
        draft.condition(SCALED_TO_ZERO, true, "ScaledToZero", "the HPA controller scaled the workload to zero");
        return draft.stay(limits.current, metrics);
    }
    draft.plan.rescale = (to != limits.current).then_some(Rescale { from: limits.current, to, why });
    draft.stay(limits.current, metrics)
}

struct Wanted {
    replicas: i32,
    /// By which the number was found.
    metric: String,
    statuses: Vec<MetricStatus>,
}

/// The highest number that a metric asks for. `Err`: what is known of the metrics, which is not enough.
fn measure(draft: &mut Draft, seen: &Snapshot<'_>, settings: &Settings) -> Result<Wanted, Vec<MetricStatus>> {
    let refuse = |draft: &mut Draft, (reason, text, message): (&'static str, String, &str), condition: &str| {
        draft.condition("ScalingActive", false, condition, message);
        draft.warn(reason, text.as_str());
        draft.warn("FailedComputeMetricsReplicas", text);
        Err(Vec::new())
    };
    if let Err((reason, text, message)) = selector(seen.scale) {
        return refuse(draft, (reason, text, &message), "InvalidSelector");
    }
    if seen.owners.len() > 1 {
        let selector = seen.scale.status.as_ref().and_then(|status| status.selector.as_deref()).unwrap_or_default();
        let text = format!("pods by selector {selector} are controlled by multiple HPAs: [{}]", seen.owners.join(" "));
        return refuse(draft, ("AmbiguousSelector", text.clone(), &text), "AmbiguousSelector");
    }
    let judge = Judge {
        pods: &seen.pods,
        tolerances: tolerances(seen.hpa, settings),
        cpu_initialization: settings.cpu_initialization,
        readiness_delay: settings.readiness_delay,
        now: draft.now,
    };
    let specs = seen.hpa.spec.metrics.as_deref().unwrap_or_default();
    let (mut wanted, mut statuses, mut faults) = (None::<(i32, String)>, Vec::new(), Vec::new());
    for (spec, answer) in specs.iter().zip(&seen.answers) {
        match sources::judge(&judge, seen.hpa, seen.scale, spec, answer) {
            Ok(found) => {
                statuses.push(found.status);
                if wanted.as_ref().is_none_or(|(replicas, _)| *replicas == 0 || found.replicas > *replicas) {
                    wanted = Some((found.replicas, found.name));
                }
            }
            Err(fault) => {
                // Upstream leaves an empty entry in the place of each that failed.
                statuses.push(MetricStatus::default());
                draft.warn(fault.reason, fault.text.as_str());
                faults.push(fault);
            }
        }
    }
    let error = faults
        .first()
        .map(|first| format!("invalid metrics ({} invalid out of {}), first error is: {}", faults.len(), specs.len(), first.error));
    let now = current(seen.scale);
    // What is not known could ask for more: only up is safe.
    match (wanted, faults.first()) {
        (Some((replicas, metric)), fault) if fault.is_none() || replicas >= now => {
            let message = format!("the HPA was able to successfully calculate a replica count from {metric}");
            draft.condition("ScalingActive", true, "ValidMetricFound", &message);
            Ok(Wanted { replicas, metric, statuses })
        }
        (_, fault) => {
            if let Some(fault) = fault {
                let message = format!("the HPA was unable to compute the replica count: {}", fault.text);
                draft.condition("ScalingActive", false, fault.reason, &message);
            }
            draft.warn("FailedComputeMetricsReplicas", error.unwrap_or_default());
            Err(statuses)
        }
    }
}

fn tolerances(hpa: &HorizontalPodAutoscaler, settings: &Settings) -> Tolerances {
    let behavior = hpa.spec.behavior.as_ref().filter(|_| settings.has_own_tolerances);
    let own = |rules: Option<&api::autoscaling::v2::HPAScalingRules>| {
        let text = rules.and_then(|rules| rules.tolerance.as_ref());
        text.and_then(|text| api::quantity::parse(&text.0).ok()).map_or(settings.tolerance, |amount| amount.as_f64())
    };
    Tolerances {
        down: own(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
        up: own(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
    }
}

/// The number after all limits.
fn rule(draft: &mut Draft, hpa: &HorizontalPodAutoscaler, wanted: i32, limits: Bounds, settings: &Settings) -> i32 {
    let (memory, window, now) = (&mut draft.plan.memory, settings.downscale_stabilization, draft.now);
    let ruled = match &hpa.spec.behavior {
        None => memory.rule(wanted, limits, window, now),
        Some(behavior) => memory.rule_by(behavior, wanted, limits, window, now),
    };
    let mut say = |type_: &str, is_true: bool, (reason, message): Words| draft.condition(type_, is_true, reason, message);
    say("AbleToScale", true, ruled.able);
    say("ScalingLimited", ruled.is_limited, ruled.limited);
    ruled.replicas
}

/// The plan after its rescale was tried.
pub fn settle(mut plan: Plan, outcome: Result<(), String>, old: &HorizontalPodAutoscaler, settings: &Settings, now: Timestamp) -> Plan {
    let Some(rescale) = plan.rescale.take() else { return plan };
    let Rescale { from, to, why } = rescale;
    let mut draft = Draft { plan, now };
    match outcome {
        Ok(()) => {
            let message = format!("the HPA controller was able to update the target scale to {to}");
            draft.condition("AbleToScale", true, "SucceededRescale", &message);
            let text = format!("New size: {to}; reason: {why}");
            draft.plan.notes.push(Note { kind: EventType::Normal, reason: "SuccessfulRescale", text });
            if to > 0 && (settings.reports_nonzero_scale || is_scaled_to_zero(old)) {
                draft.clear_scaled_to_zero();
            }
            draft.plan.memory.scaled(from, to, now);
            draft.plan.status.last_scale_time = Some(in_seconds(now));
        }
        Err(cause) => {
            draft.warn("FailedRescale", format!("New size: {to}; reason: {why}; error: {cause}"));
            let message = format!("the HPA controller was unable to update the target scale: {cause}");
            draft.condition("AbleToScale", false, "FailedUpdateScale", &message);
            draft.plan.status.desired_replicas = old.status.as_ref().map_or(0, |status| status.desired_replicas);
        }
    }
    draft.plan
}

#[cfg(test)]
mod tests;
