//! How long admission takes, and what webhooks answer (apiserver/pkg/admission/metrics).

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::admission::Operation;

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Step {
    r#type: &'static str,
    operation: &'static str,
    rejected: &'static str,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Plugin {
    name: &'static str,
    #[prometheus(flatten)]
    of: Step,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Webhook {
    name: String,
    #[prometheus(flatten)]
    of: Step,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Asked {
    #[prometheus(flatten)]
    of: Webhook,
    code: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Rejection {
    name: String,
    r#type: &'static str,
    operation: &'static str,
    error_type: &'static str,
    rejection_code: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct FailedOpen {
    name: String,
    r#type: &'static str,
}

type Times<L> = Family<L, Histogram, fn() -> Histogram>;
/// Upstream's names of these counters lack the ending that counters have here.
type Count<L> = Family<L, Gauge<i64, AtomicI64>>;

/// Mutating and validating admission, in upstream's words.
pub const ADMIT: &str = "admit";
pub const VALIDATE: &str = "validate";
/// Webhooks have another word for the second.
pub const VALIDATING: &str = "validating";

/// The metrics of successes, by step and operation: nearly every write needs them.
#[derive(Default)]
pub struct Known([[OnceLock<Histogram>; 4]; 2]);

impl Known {
    fn observe(&self, r#type: &str, operation: Operation, is_rejected: bool, took: Duration, find: &dyn Fn() -> Histogram) {
        let place = &self.0[usize::from(r#type == VALIDATE)][operation as usize];
        let histogram = if is_rejected { &find() } else { place.get_or_init(find) };
        histogram.observe(took.as_secs_f64());
    }
}

/// What came of a question to a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered {
    Yes,
    /// With the code that it gave.
    No(u16),
    /// It gave no answer that can be used; whether the write went on.
    Nothing {
        goes_on: bool,
    },
}

/// Cheap to clone.
#[derive(Clone)]
pub struct AdmissionMetrics {
    steps: Times<Step>,
    known_steps: Arc<Known>,
    plugins: Times<Plugin>,
    webhooks: Times<Webhook>,
    asked: Family<Asked, Counter>,
    rejections: Count<Rejection>,
    failed_open: Count<FailedOpen>,
}

fn seconds() -> Histogram {
    serve::histogram([0.005, 0.025, 0.1, 0.5, 1.0, 2.5])
}

fn webhook_seconds() -> Histogram {
    serve::histogram([0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0])
}

impl Default for AdmissionMetrics {
    fn default() -> Self {
        Self {
            steps: Family::new_with_constructor(seconds),
            known_steps: Arc::default(),
            plugins: Family::new_with_constructor(seconds),
            webhooks: Family::new_with_constructor(webhook_seconds),
            asked: Family::default(),
            rejections: Family::default(),
            failed_open: Family::default(),
        }
    }
}

fn step(r#type: &'static str, operation: Operation, is_rejected: bool) -> Step {
    Step { r#type, operation: operation.as_str(), rejected: if is_rejected { "true" } else { "false" } }
}

impl AdmissionMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("apiserver_admission");
        registry.register("step_admission_duration_seconds", "How long all plugins took", self.steps.clone());
        registry.register("controller_admission_duration_seconds", "How long each plugin took", self.plugins.clone());
        registry.register("webhook_admission_duration_seconds", "How long each webhook took", self.webhooks.clone());
        registry.register("webhook_request", "Admission webhook requests", self.asked.clone());
        registry.register("webhook_rejection_count", "Requests rejected by an admission webhook", self.rejections.clone());
        registry.register("webhook_fail_open_count", "Admission webhook calls that failed open", self.failed_open.clone());
    }

    pub fn step(&self, r#type: &'static str, operation: Operation, is_rejected: bool, took: Duration) {
        let find = || self.steps.get_or_create_owned(&step(r#type, operation, is_rejected));
        self.known_steps.observe(r#type, operation, is_rejected, took, &find);
    }

    /// `known`: where the plugin keeps what it needs for nearly every write.
    pub fn plugin(&self, name: &'static str, r#type: &'static str, operation: Operation, is_rejected: bool, known: &Known, took: Duration) {
        let find = || self.plugins.get_or_create_owned(&Plugin { name, of: step(r#type, operation, is_rejected) });
        known.observe(r#type, operation, is_rejected, took, &find);
    }

    pub fn webhook(&self, name: &str, r#type: &'static str, operation: Operation, answered: Answered, took: Duration) {
        let (code, error_type) = match answered {
            Answered::Yes => (200, None),
            Answered::No(code) => (code.min(600), Some("no_error")),
            Answered::Nothing { .. } => (0, Some("calling_webhook_error")),
        };
        let of = Webhook { name: name.to_owned(), of: step(r#type, operation, answered != Answered::Yes) };
        self.webhooks.get_or_create(&of).observe(took.as_secs_f64());
        self.asked.get_or_create(&Asked { of, code }).inc();
        let name = name.to_owned();
        if answered == (Answered::Nothing { goes_on: true }) {
            self.failed_open.get_or_create(&FailedOpen { name, r#type }).inc();
        } else if let Some(error_type) = error_type {
            let rejection = Rejection { name, r#type, operation: operation.as_str(), error_type, rejection_code: code };
            self.rejections.get_or_create(&rejection).inc();
        }
    }
}
