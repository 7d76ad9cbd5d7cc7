//! The metrics of the audit log, with upstream's names (apiserver/pkg/audit/metrics.go).

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Plugin {
    plugin: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfLevel {
    level: String,
}

#[derive(Clone, Default)]
pub struct AuditMetrics {
    /// Events that were made.
    pub events: Counter,
    /// Requests that were refused because they could not be written down.
    pub rejected: Counter,
    errors: Family<Plugin, Counter>,
    levels: Family<OfLevel, Counter>,
}

impl AuditMetrics {
    pub fn new(registry: &mut Registry) -> Self {
        let meters = Self::default();
        let registry = registry.sub_registry_with_prefix("apiserver_audit");
        registry.register("event", "Audit events generated", meters.events.clone());
        registry.register("requests_rejected", "Requests refused because no audit event could be written", meters.rejected.clone());
        registry.register("error", "Audit events dropped, by backend", meters.errors.clone());
        registry.register("level", "Requests by audit policy level", meters.levels.clone());
        meters
    }

    pub fn errors_of(&self, plugin: &'static str) -> Counter {
        self.errors.get_or_create(&Plugin { plugin }).clone()
    }

    pub fn count(&self, level: impl std::fmt::Debug) {
        self.levels.get_or_create(&OfLevel { level: format!("{level:?}") }).inc();
    }
}
