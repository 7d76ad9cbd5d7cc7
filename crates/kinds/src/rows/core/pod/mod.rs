//! Pod: the row. Its table cells are in `print`, its rules on changes in `update`, its class of service in `qos`.

mod container_status;
mod label_keys;
mod print;
pub mod qos;
mod resize;
mod status;
mod update;

use std::collections::BTreeMap;

use api::FieldErrors;
use api::core::v1::{AppArmorProfile, Pod, PodCondition, PodSpec, PodStatus};
use api::features::{Features, Gate};
use serde_json::Value;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::selecting::Selectable;
use crate::{defaults, validation};

impl Kind for Pod {
    const INFO: KindInfo = KindInfo {
        singular: "pod",
        short_names: &["po"],
        categories: &["all"],
        subresources: &[
            Subresource { name: "attach", kind: Some(("", "v1", "PodAttachOptions")), verbs: &["create", "get"] },
            Subresource { name: "binding", kind: Some(("", "v1", "Binding")), verbs: &["create"] },
            Subresource { name: "ephemeralcontainers", kind: None, verbs: &["get", "patch", "update"] },
            Subresource { name: "eviction", kind: Some(("policy", "v1", "Eviction")), verbs: &["create"] },
            Subresource { name: "exec", kind: Some(("", "v1", "PodExecOptions")), verbs: &["create", "get"] },
            Subresource { name: "log", kind: None, verbs: &["get"] },
            Subresource { name: "portforward", kind: Some(("", "v1", "PodPortForwardOptions")), verbs: &["create", "get"] },
            Subresource {
                name: "proxy",
                kind: Some(("", "v1", "PodProxyOptions")),
                verbs: &["create", "delete", "get", "patch", "update"],
            },
            Subresource { name: "resize", kind: None, verbs: &["get", "patch", "update"] },
            Subresource::STATUS,
        ],
        schema: "io.k8s.api.core.v1.Pod",
        has_generation: true,
        graceful_delete: true,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[
        Selectable::text("spec.nodeName"),
        Selectable::text("spec.restartPolicy"),
        Selectable::text("spec.schedulerName"),
        Selectable::text("spec.serviceAccountName"),
        Selectable::text("spec.hostNetwork").or_else("false"),
        Selectable::text("status.phase"),
        Selectable::text("status.podIP"),
        Selectable::text("status.nominatedNodeName"),
    ];

    fn default_fields(&mut self, features: &Features) {
        let spec = self.spec.get_or_insert_default();
        defaults::pod_spec::pod_spec(spec);
        defaults::pod_spec::pod(spec, features);
        status::defaults(self.status.get_or_insert_default());
    }

    fn prepare_create(&mut self, features: &Features) {
        let spec = self.spec.get_or_insert_default();
        fix_negative_grace(spec);
        defaults::pod_spec::pod_resources(spec, features);
        if let Some(labels) = &self.metadata.labels {
            label_keys::merge(spec, labels, features);
        }
        if let Some(annotations) = &self.metadata.annotations {
            app_armor_fields(spec, annotations);
        }
        let mut status =
            PodStatus { phase: Some("Pending".into()), qos_class: Some(qos::class(spec, features).into()), ..PodStatus::default() };
        if spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
            status.conditions = Some(vec![PodCondition {
                type_: "PodScheduled".into(),
                status: "False".into(),
                reason: Some("SchedulingGated".into()),
                message: Some("Scheduling is blocked due to non-empty scheduling gates".into()),
                last_transition_time: self.metadata.creation_timestamp.clone(),
                ..PodCondition::default()
            }]);
        }
        self.status = Some(status);
    }

    fn prepare_update(&mut self, old: &Self, features: &Features) {
        self.status = old.status.clone();
        let spec = self.spec.get_or_insert_default();
        if spec.resources.is_none() && features.has(Gate::PodLevelResourcesFixDefaulting) {
            spec.resources = old.spec.as_ref().and_then(|spec| spec.resources.clone());
        }
        fix_negative_grace(spec);
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        // It hardly ever differs, and a copy costs several times as much.
        if self.spec != old.spec {
            self.spec.clone_from(&old.spec);
        }
        let status = self.status.get_or_insert_default();
        let old = old.status.as_ref();
        let differs = status.qos_class.as_ref() != old.and_then(|old| old.qos_class.as_ref());
        if status.qos_class.as_deref().unwrap_or_default().is_empty() || (differs && self.spec.as_ref().is_some_and(qos::is_ambiguous)) {
            status.qos_class = old.and_then(|old| old.qos_class.clone());
        }
        status::keep_observed_generations(status, old);
    }

    fn prepare_part(&mut self, part: &str, old: &Self, features: &Features) {
        match part {
            "ephemeralcontainers" => update::prepare_ephemeral_containers(self, old),
            "resize" => resize::prepare(self, old, features),
            _ => {}
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        validation::pod::pod(errors, self, features);
    }

    fn is_as_valid_as(&self, old: &Self) -> bool {
        self.metadata.name == old.metadata.name && self.metadata.annotations == old.metadata.annotations && self.spec == old.spec
    }

    fn validate_create(&self, errors: &mut FieldErrors, _: &Features) {
        validation::pod::created(errors, self);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        update::validate(self, old, errors);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        status::validate(self, old, errors, features);
    }

    fn validate_part(&self, part: &str, old: &Self, errors: &mut FieldErrors, features: &Features) {
        match part {
            "ephemeralcontainers" => update::validate_ephemeral_containers(self, old, errors),
            "resize" => resize::validate(self, old, errors, features),
            "binding" => {
                let node = self.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
                crate::validation::optional_text(errors, &api::Path::new("spec").child("nodeName"), node, api::names::dns_subdomain);
            }
            _ => {}
        }
    }

    fn spec_changed(&self, old: &Self) -> bool {
        self.spec != old.spec
    }

    fn columns() -> &'static [Column] {
        print::COLUMNS
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        print::cells(self, now)
    }
}

/// Times below zero count as the shortest (pkg/registry/core/pod/strategy.go).
fn fix_negative_grace(spec: &mut PodSpec) {
    if spec.termination_grace_period_seconds.is_some_and(|seconds| seconds < 0) {
        spec.termination_grace_period_seconds = Some(1);
    }
}

/// Kubelets read the field alone, so the annotation that came before it is copied there (strategy.go: applyAppArmorVersionSkew).
fn app_armor_fields(spec: &mut PodSpec, annotations: &BTreeMap<String, String>) {
    if spec.os.as_ref().is_some_and(|os| os.name == "windows") {
        return;
    }
    let of_pod = spec.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let Some(text) = annotations.get(&format!("{}{}", validation::pod_meta::APP_ARMOR, container.name)) else { continue };
        let (type_, local) = match (text.as_str(), text.strip_prefix("localhost/")) {
            ("runtime/default", _) => ("RuntimeDefault", None),
            ("unconfined", _) => ("Unconfined", None),
            // The field takes fewer names than the annotation; the others must not get the pod refused.
            (_, Some(name)) if (1..4096).contains(&name.len()) && name.trim() == name => ("Localhost", Some(name.to_owned())),
            _ => continue,
        };
        let profile = AppArmorProfile { type_: type_.into(), localhost_profile: local };
        if of_pod != Some(&profile) {
            container.security_context.get_or_insert_default().app_armor_profile.get_or_insert(profile);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_resize_takes_the_resources_of_the_pod() {
        let pod = |cpu: &str| -> Pod {
            let spec = json!({"containers": [{"name": "a"}], "resources": {"limits": {"cpu": cpu}}});
            serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
        };
        let mut new = pod("2");
        new.prepare_part("resize", &pod("1"), &Features::default());
        assert_eq!(new, pod("2"));
    }

    #[test]
    fn app_armor_annotations_become_fields() {
        let check = |annotation: &str, mut spec: Value, expected: Value| {
            spec["containers"] = json!([{"name": "a"}]);
            let annotations = json!({"container.apparmor.security.beta.kubernetes.io/a": annotation});
            let mut pod: Pod = serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap();
            pod.prepare_create(&Features::default());
            assert_eq!(json!(pod.spec)["containers"][0]["securityContext"]["appArmorProfile"], expected, "{annotation}");
        };
        let confined = json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}});
        check("localhost/web", json!({}), json!({"type": "Localhost", "localhostProfile": "web"}));
        check("runtime/default", json!({}), json!({"type": "RuntimeDefault"}));
        check("unconfined", confined.clone(), json!({"type": "Unconfined"}));
        check("runtime/default", confined, Value::Null);
        check("localhost/", json!({}), Value::Null);
        check("unconfined", json!({"os": {"name": "windows"}}), Value::Null);
    }
}
