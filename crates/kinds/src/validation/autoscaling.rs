//! Rules on HorizontalPodAutoscalers (pkg/apis/autoscaling/validation).

use api::autoscaling::v2::{
    CrossVersionObjectReference, HPAScalingRules, HorizontalPodAutoscalerSpec, MetricIdentifier, MetricSpec, MetricTarget,
};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use super::{NOT_NEGATIVE, POSITIVE, each, not_supported_sorted, one_of_present, required, resources};

pub fn spec(errors: &mut FieldErrors, path: &Path, spec: &HorizontalPodAutoscalerSpec, features: &Features) {
    let min = spec.min_replicas.unwrap_or(1);
    let max_path = path.child("maxReplicas");
    // Other metrics need running pods.
    let can_scale_from_zero = spec.metrics.iter().flatten().any(|metric| matches!(metric.type_.as_str(), "Object" | "External"));
    let least = i32::from(!features.has(Gate::HPAScaleToZero));
    if min < least {
        errors.invalid(&path.child("minReplicas"), min, &format!("must be greater than or equal to {least}"));
    }
    match spec.max_replicas {
        0 => errors.required(&max_path, "must be set and greater than 0"),
        max if max < 0 => errors.invalid(&max_path, max, "must be greater than or equal to 1"),
        _ => {}
    }
    if spec.max_replicas < min {
        errors.invalid(&max_path, spec.max_replicas, "must be greater than or equal to `minReplicas`");
    }
    let is_core = spec.scale_target_ref.kind == "ReplicationController";
    reference(errors, &path.child("scaleTargetRef"), &spec.scale_target_ref, is_core);
    for (index, metric) in spec.metrics.iter().flatten().enumerate() {
        self::metric(errors, &path.child("metrics").index(index), metric);
    }
    if min == 0 && !can_scale_from_zero {
        errors.forbidden(&path.child("metrics"), "must specify at least one Object or External metric to support scaling to zero replicas");
    }
    if let Some(behavior) = &spec.behavior {
        let path = path.child("behavior");
        for (field, rules) in [("scaleUp", &behavior.scale_up), ("scaleDown", &behavior.scale_down)] {
            if let Some(rules) = rules {
                scaling_rules(errors, &path.child(field), rules);
            }
        }
    }
}

/// What is measured may be in any group; the core group has only one kind that scales.
fn reference(errors: &mut FieldErrors, path: &Path, target: &CrossVersionObjectReference, may_be_core: bool) {
    for (field, text) in [("kind", &target.kind), ("name", &target.name)] {
        super::required_text(errors, &path.child(field), text, names::path_segment);
    }
    let version = target.api_version.as_deref().unwrap_or_default();
    let path = path.child("apiVersion");
    if version.matches('/').count() > 1 {
        errors.invalid(&path, version, &format!("unexpected GroupVersion string: {version}"));
    } else if !may_be_core && !version.contains('/') {
        errors.invalid(&path, version, "apiVersion must specify API group");
    }
}

const SOURCES: &[(&str, &str)] = &[
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];

fn metric(errors: &mut FieldErrors, path: &Path, metric: &MetricSpec) {
    let type_ = metric.type_.as_str();
    required(errors, &path.child("type"), type_, "must specify a metric source type");
    if !SOURCES.iter().any(|(known, _)| *known == type_) {
        let known: Vec<&str> = SOURCES.iter().map(|(known, _)| *known).collect();
        not_supported_sorted(errors, &path.child("type"), type_, &known);
    }
    let there = [
        metric.object.is_some(),
        metric.external.is_some(),
        metric.pods.is_some(),
        metric.resource.is_some(),
        metric.container_resource.is_some(),
    ];
    let given: Vec<&str> = SOURCES.iter().zip(there).filter(|(_, there)| *there).map(|((_, field), _)| *field).collect();
    if let Some(first) = given.first() {
        source(errors, &path.child(first), metric, first);
    }
    let expected = SOURCES.iter().find(|(known, _)| *known == type_).map(|(_, field)| *field);
    if let Some(field) = expected.filter(|field| !given.contains(field)) {
        errors.required(&path.child(field), "must populate information for the given metric source");
    }
    for field in given.iter().filter(|field| given.len() > 1 && Some(**field) != expected) {
        errors.forbidden(&path.child(field), "must populate the given metric source only");
    }
}

fn source(errors: &mut FieldErrors, path: &Path, metric: &MetricSpec, field: &str) {
    let (value_path, average_path) = (path.child("target").child("value"), path.child("target").child("averageValue"));
    match field {
        "object" => {
            let Some(source) = &metric.object else { return };
            reference(errors, &path.child("describedObject"), &source.described_object, true);
            identifier(errors, &path.child("metric"), &source.metric);
            target(errors, &path.child("target"), &source.target);
            if source.target.value.is_none() && source.target.average_value.is_none() {
                errors.required(&average_path, "must set either a target value or averageValue");
            }
        }
        "external" => {
            let Some(source) = &metric.external else { return };
            identifier(errors, &path.child("metric"), &source.metric);
            target(errors, &path.child("target"), &source.target);
            match (&source.target.value, &source.target.average_value) {
                (None, None) => errors.required(&average_path, "must set either a target value for metric or a per-pod target"),
                (Some(_), Some(_)) => errors.forbidden(&value_path, "may not set both a target value for metric and a per-pod target"),
                _ => {}
            }
        }
        "pods" => {
            let Some(source) = &metric.pods else { return };
            identifier(errors, &path.child("metric"), &source.metric);
            target(errors, &path.child("target"), &source.target);
            if source.target.average_value.is_none() {
                errors.required(&average_path, "must specify a positive target averageValue");
            }
        }
        "resource" => {
            let Some(source) = &metric.resource else { return };
            required(errors, &path.child("name"), &source.name, "must specify a resource name");
            resource_target(errors, path, &source.target);
        }
        _ => {
            let Some(source) = &metric.container_resource else { return };
            match source.name.as_str() {
                "" => errors.required(&path.child("name"), "must specify a resource name"),
                name => resources::container_resource_name(errors, &path.child("name"), name),
            }
            match source.container.as_str() {
                "" => errors.required(&path.child("container"), "must specify a container"),
                name => each(errors, &path.child("container"), name, names::dns_label(name)),
            }
            resource_target(errors, path, &source.target);
        }
    }
}

fn resource_target(errors: &mut FieldErrors, path: &Path, wanted: &MetricTarget) {
    let path = path.child("target");
    target(errors, &path, wanted);
    match (wanted.average_utilization, &wanted.average_value) {
        (None, None) => {
            errors.required(&path.child("averageUtilization"), "must set either a target raw value or a target utilization");
        }
        (Some(_), Some(_)) => {
            errors.forbidden(&path.child("averageValue"), "may not set both a target raw value and a target utilization");
        }
        _ => {}
    }
}

fn target(errors: &mut FieldErrors, path: &Path, target: &MetricTarget) {
    required(errors, &path.child("type"), &target.type_, "must specify a metric target type");
    if !matches!(target.type_.as_str(), "Utilization" | "Value" | "AverageValue") {
        errors.invalid(&path.child("type"), &target.type_, "must be either Utilization, Value, or AverageValue");
    }
    for (field, amount) in [("value", &target.value), ("averageValue", &target.average_value)] {
        if let Some(amount) = amount
            && api::quantity::parse(&amount.0).map_or(true, |amount| amount.sign() != 1)
        {
            errors.invalid(&path.child(field), &amount.0, "must be positive");
        }
    }
    if let Some(percent) = target.average_utilization.filter(|percent| *percent < 1) {
        errors.invalid(&path.child("averageUtilization"), percent, POSITIVE);
    }
}

fn identifier(errors: &mut FieldErrors, path: &Path, metric: &MetricIdentifier) {
    match metric.name.as_str() {
        "" => errors.required(&path.child("name"), "must specify a metric name"),
        name => each(errors, &path.child("name"), name, names::path_segment(name)),
    }
}

fn scaling_rules(errors: &mut FieldErrors, path: &Path, rules: &HPAScalingRules) {
    if let Some(seconds) = rules.stabilization_window_seconds.filter(|seconds| !(0..=3600).contains(seconds)) {
        let detail = if seconds < 0 { "must be greater than or equal to zero" } else { "must be less than or equal to 3600" };
        errors.invalid(&path.child("stabilizationWindowSeconds"), seconds, detail);
    }
    one_of_present(errors, &path.child("selectPolicy"), rules.select_policy.as_deref(), &["Disabled", "Max", "Min"]);
    let policies = rules.policies.as_deref().unwrap_or_default();
    if policies.is_empty() {
        errors.required(&path.child("policies"), "must specify at least one Policy");
    }
    for (index, policy) in policies.iter().enumerate() {
        let path = path.child("policies").index(index);
        one_of_present(errors, &path.child("type"), Some(&policy.type_), &["Percent", "Pods"]);
        if policy.value <= 0 {
            errors.invalid(&path.child("value"), policy.value, "must be greater than zero");
        }
        if !(1..=1800).contains(&policy.period_seconds) {
            let detail = if policy.period_seconds < 1 { "must be greater than zero" } else { "must be less than or equal to 1800" };
            errors.invalid(&path.child("periodSeconds"), policy.period_seconds, detail);
        }
    }
    if let Some(tolerance) = &rules.tolerance
        && api::quantity::parse(&tolerance.0).map_or(true, |amount| amount.sign() < 0)
    {
        errors.invalid(&path.child("tolerance"), &tolerance.0, NOT_NEGATIVE);
    }
}
