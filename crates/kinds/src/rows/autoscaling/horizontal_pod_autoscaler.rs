//! HorizontalPodAutoscaler of v2: it owns the bytes that v1 shows too.

use api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus, MetricSpec,
    MetricTarget, MetricValueStatus, ResourceMetricSource,
};
use api::features::{Features, Gate};
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::defaults::{next_generation, set, set_text};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, NONE, UNKNOWN, UNSET, age, column, name};
use crate::validation::{autoscaling, not_negative, not_negative_opt};

impl Kind for HorizontalPodAutoscaler {
    const INFO: KindInfo = KindInfo {
        singular: "horizontalpodautoscaler",
        short_names: &["hpa"],
        categories: &["all"],
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.autoscaling.v2.HorizontalPodAutoscaler",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        default_spec(&mut self.spec);
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self, features: &Features) {
        self.status = Some(Default::default());
        if features.has(Gate::HPAGeneration) {
            self.metadata.generation = Some(1);
        }
    }

    fn prepare_update(&mut self, old: &Self, features: &Features) {
        self.status.clone_from(&old.status);
        if features.has(Gate::HPAGeneration) && self.spec != old.spec {
            next_generation(&mut self.metadata);
        }
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        autoscaling::spec(errors, &Path::new("spec"), &self.spec, features);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (status, path) = (self.status.clone().unwrap_or_default(), Path::new("status"));
        not_negative_opt(errors, &path.child("currentReplicas"), status.current_replicas);
        not_negative(errors, &path.child("desiredReplicas"), status.desired_replicas);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Reference", "string"),
                column("Targets", "string"),
                column("MinPods", "string"),
                column("MaxPods", "string"),
                column("Replicas", "string"),
                AGE,
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (&self.spec, self.status.clone().unwrap_or_default());
        let target = &spec.scale_target_ref;
        vec![
            name(&self.metadata),
            json!(format!("{}/{}", target.kind, target.name)),
            json!(targets(spec.metrics.as_deref().unwrap_or_default(), &status)),
            json!(spec.min_replicas.map_or_else(|| UNSET.to_owned(), |count| count.to_string())),
            json!(spec.max_replicas),
            json!(status.current_replicas.unwrap_or(0)),
            age(&self.metadata, now),
        ]
    }
}

/// pkg/apis/autoscaling/v2/defaults.go.
pub(super) fn default_spec(spec: &mut HorizontalPodAutoscalerSpec) {
    set(&mut spec.min_replicas, 1);
    if spec.metrics.as_ref().is_none_or(Vec::is_empty) {
        let target = MetricTarget { type_: "Utilization".into(), average_utilization: Some(80), ..MetricTarget::default() };
        let resource = Some(ResourceMetricSource { name: "cpu".into(), target });
        spec.metrics = Some(vec![MetricSpec { type_: "Resource".into(), resource, ..MetricSpec::default() }]);
    }
    for target in spec.metrics.iter_mut().flatten().filter_map(target_mut) {
        for amount in [&mut target.average_value, &mut target.value].into_iter().flatten() {
            api::quantity::canonicalize(amount);
        }
    }
    let Some(behavior) = &mut spec.behavior else { return };
    let percent = || HPAScalingPolicy { type_: "Percent".into(), value: 100, period_seconds: 15 };
    let pods = || HPAScalingPolicy { type_: "Pods".into(), value: 4, period_seconds: 15 };
    let up = behavior.scale_up.get_or_insert_default();
    set(&mut up.stabilization_window_seconds, 0);
    default_rules(up, vec![pods(), percent()]);
    default_rules(behavior.scale_down.get_or_insert_default(), vec![percent()]);
}

fn default_rules(rules: &mut HPAScalingRules, policies: Vec<HPAScalingPolicy>) {
    set_text(&mut rules.select_policy, "Max");
    if rules.policies.as_ref().is_none_or(Vec::is_empty) {
        rules.policies = Some(policies);
    }
}

fn target_mut(metric: &mut MetricSpec) -> Option<&mut MetricTarget> {
    let object = metric.object.as_mut().map(|source| &mut source.target);
    let pods = metric.pods.as_mut().map(|source| &mut source.target);
    let resource = metric.resource.as_mut().map(|source| &mut source.target);
    let container = metric.container_resource.as_mut().map(|source| &mut source.target);
    let external = metric.external.as_mut().map(|source| &mut source.target);
    object.or(pods).or(resource).or(container).or(external)
}

/// `cpu: 10%/80%, 100m/1 + 2 more...` (pkg/printers/internalversion/printers.go: formatHPAMetrics).
fn targets(metrics: &[MetricSpec], status: &HorizontalPodAutoscalerStatus) -> String {
    const MAX: usize = 2;
    if metrics.is_empty() {
        return NONE.to_owned();
    }
    let current = status.current_metrics.as_deref().unwrap_or_default();
    let all: Vec<String> = metrics
        .iter()
        .enumerate()
        .map(|(index, metric)| {
            let status = current.get(index);
            match metric.type_.as_str() {
                "Resource" => metric.resource.as_ref().map(|source| {
                    let value = status.and_then(|status| status.resource.as_ref()).map(|status| &status.current);
                    format!("{}: {}", source.name, pair(&source.target, value))
                }),
                "ContainerResource" => metric.container_resource.as_ref().map(|source| {
                    let value = status.and_then(|status| status.container_resource.as_ref()).map(|status| &status.current);
                    format!("{}: {}", source.name, pair(&source.target, value))
                }),
                "Pods" => metric
                    .pods
                    .as_ref()
                    .map(|source| pair(&source.target, status.and_then(|status| status.pods.as_ref()).map(|status| &status.current))),
                "Object" => metric.object.as_ref().map(|source| {
                    let value = status.and_then(|status| status.object.as_ref()).map(|status| &status.current);
                    averaged(&source.target, value)
                }),
                "External" => metric.external.as_ref().map(|source| {
                    let value = status.and_then(|status| status.external.as_ref()).map(|status| &status.current);
                    averaged(&source.target, value)
                }),
                _ => None,
            }
            .unwrap_or_else(|| "<unknown type>".to_owned())
        })
        .collect();
    let shown = all.iter().take(MAX).cloned().collect::<Vec<_>>().join(", ");
    if all.len() > MAX { format!("{shown} + {} more...", all.len() - MAX) } else { shown }
}

fn averaged(target: &MetricTarget, current: Option<&MetricValueStatus>) -> String {
    let text = pair(target, current);
    if target.average_value.is_some() { format!("{text} (avg)") } else { text }
}

fn pair(target: &MetricTarget, current: Option<&MetricValueStatus>) -> String {
    let (now, wanted) = if let Some(amount) = &target.average_value {
        (current.and_then(|current| current.average_value.as_ref()).map(|amount| amount.0.clone()), amount.0.clone())
    } else if let Some(amount) = &target.value {
        (current.and_then(|current| current.value.as_ref()).map(|amount| amount.0.clone()), amount.0.clone())
    } else {
        let percent = |value: i32| format!("{value}%");
        let wanted = target.average_utilization.map_or_else(|| "<auto>".to_owned(), percent);
        (current.and_then(|current| current.average_utilization).map(percent), wanted)
    };
    format!("{}/{wanted}", now.unwrap_or_else(|| UNKNOWN.to_owned()))
}
