//! StatefulSet.

use std::collections::HashSet;

use api::apps::v1::{StatefulSet, StatefulSetSpec};
use api::core::v1::{PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::changes;
use crate::defaults::{self, set, set_text};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, containers, name, wide};
use crate::rows::hooks::spec_and_status;
use crate::validation::{
    at_most_hundred_percent, claims, immutable, int_or_percent, is_zero, not_negative_opt, one_of, optional_text, pod_template, shown,
    workloads,
};
use crate::warnings::{labels, volumes};

impl Kind for StatefulSet {
    const INFO: KindInfo = KindInfo {
        singular: "statefulset",
        short_names: &["sts"],
        categories: &["all"],
        subresources: &[Subresource::SCALE, Subresource::STATUS],
        schema: "io.k8s.api.apps.v1.StatefulSet",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, features: &Features) {
        let spec = &mut self.spec;
        set_text(&mut spec.pod_management_policy, "OrderedReady");
        let strategy = spec.update_strategy.get_or_insert_default();
        // Unlike a Deployment, a set that names its type gets no parameters.
        if strategy.type_.as_deref().is_none_or(str::is_empty) {
            strategy.type_ = Some("RollingUpdate".into());
            strategy.rolling_update.get_or_insert_default();
        }
        if let (Some("RollingUpdate"), Some(rolling)) = (strategy.type_.as_deref(), &mut strategy.rolling_update) {
            set(&mut rolling.partition, 0);
            if features.has(Gate::MaxUnavailableStatefulSet) {
                set(&mut rolling.max_unavailable, api::IntOrString::Int(1));
            }
        }
        let retention = spec.persistent_volume_claim_retention_policy.get_or_insert_default();
        set_text(&mut retention.when_deleted, "Retain");
        set_text(&mut retention.when_scaled, "Retain");
        set(&mut spec.replicas, 1);
        set(&mut spec.revision_history_limit, 10);
        defaults::pod_template(&mut spec.template);
        for claim in spec.volume_claim_templates.iter_mut().flatten() {
            claim.default_fields(features);
        }
        set(&mut self.status.get_or_insert_default().available_replicas, 0);
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        spec_rules(errors, &Path::new("spec"), &self.spec, features);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        let (new, old) = (&self.spec, &old.spec);
        if features.includes(changes::STATEFUL_SET_IMMUTABLE_FIELDS) {
            immutable(errors, &Path::new("spec.selector"), &new.selector, &old.selector);
            immutable(errors, &Path::new("spec.volumeClaimTemplates"), &new.volume_claim_templates, &old.volume_claim_templates);
            immutable(errors, &Path::new("spec.serviceName"), &new.service_name, &old.service_name);
            return immutable(errors, &Path::new("spec.podManagementPolicy"), &new.pod_management_policy, &old.pod_management_policy);
        }
        let mut kept = new.clone();
        kept.replicas = old.replicas;
        kept.template = old.template.clone();
        kept.update_strategy.clone_from(&old.update_strategy);
        kept.min_ready_seconds = old.min_ready_seconds;
        kept.ordinals.clone_from(&old.ordinals);
        kept.revision_history_limit = old.revision_history_limit;
        kept.persistent_volume_claim_retention_policy.clone_from(&old.persistent_volume_claim_retention_policy);
        if kept != *old {
            errors.forbidden(
                &Path::new("spec"),
                "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', \
                 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
            );
        }
    }

    /// Its pods are called after it, with a number.
    fn validate_create(&self, errors: &mut FieldErrors, _: &Features) {
        crate::validation::metadata::narrower_name(errors, &self.metadata, names::dns_label);
        fixed_fields(errors, &Path::new("spec"), &self.spec);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let (status, old) = (self.status.clone().unwrap_or_default(), old.status.clone().unwrap_or_default());
        workloads::observed_generation(errors, status.observed_generation);
        let parts = [("currentReplicas", status.current_replicas), ("updatedReplicas", status.updated_replicas)];
        let counts = workloads::Counts {
            replicas: status.replicas,
            parts: &parts,
            ready: status.ready_replicas,
            available: status.available_replicas,
            ready_name: "status.readyReplicas",
        };
        counts.check(errors);
        workloads::collision_count(errors, status.collision_count, old.collision_count);
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let (mut found, path) = (Vec::new(), Path::new("spec"));
        let spec = &self.spec;
        for (index, claim) in spec.volume_claim_templates.iter().flatten().enumerate() {
            let path = path.child("volumeClaimTemplates").index(index);
            labels::annotations(&path.child("metadata").child("annotations"), &claim.metadata, labels::CLAIM_CLASS, &mut found);
            if let Some(spec) = &claim.spec {
                volumes::claim_spec(&path.child("spec"), spec, &mut found);
            }
        }
        if spec.revision_history_limit.is_some_and(|limit| limit < 0) {
            let path = path.child("revisionHistoryLimit");
            found.push(format!("{path}: a negative value retains all historical revisions; a value >= 0 is recommended"));
        }
        found
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Ready", "string"), AGE, wide("Containers", "string"), wide("Images", "string")] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (spec, status) = (self.spec.clone(), self.status.clone().unwrap_or_default());
        let [names, images] = containers(&spec.template.spec.unwrap_or_default().containers);
        let ready = format!("{}/{}", status.ready_replicas.unwrap_or(0), spec.replicas.unwrap_or(0));
        vec![name(&self.metadata), json!(ready), age(&self.metadata, now), names, images]
    }
}

fn spec_rules(errors: &mut FieldErrors, path: &Path, spec: &StatefulSetSpec, features: &Features) {
    match spec.pod_management_policy.as_deref().unwrap_or_default() {
        "OrderedReady" | "Parallel" => {}
        "" => errors.required(&path.child("podManagementPolicy"), ""),
        other => errors.invalid(&path.child("podManagementPolicy"), other, "must be 'OrderedReady' or 'Parallel'"),
    }
    let strategy_path = path.child("updateStrategy");
    let strategy = spec.update_strategy.clone().unwrap_or_default();
    let rolling_path = strategy_path.child("rollingUpdate");
    match (strategy.type_.as_deref().unwrap_or_default(), &strategy.rolling_update) {
        ("", _) => errors.required(&strategy_path, ""),
        ("Recreate", _) if !features.has(Gate::StatefulSetRecreateStrategy) => {
            errors.invalid(&strategy_path, &shown(&strategy), "must be 'RollingUpdate' or 'OnDelete'")
        }
        ("OnDelete" | "Recreate", Some(_)) => {
            errors.invalid(&rolling_path, &shown(&strategy.rolling_update), "only allowed for updateStrategy 'RollingUpdate'");
        }
        ("OnDelete" | "Recreate" | "RollingUpdate", None) => {}
        ("RollingUpdate", Some(rolling)) => {
            not_negative_opt(errors, &rolling_path.child("partition"), rolling.partition);
            if let Some(unavailable) = &rolling.max_unavailable {
                let path = rolling_path.child("maxUnavailable");
                int_or_percent(errors, &path, unavailable);
                if is_zero(unavailable) {
                    errors.invalid(&path, &shown(unavailable), "cannot be 0");
                }
                at_most_hundred_percent(errors, &path, unavailable);
            }
        }
        _ => errors.invalid(&strategy_path, &shown(&strategy), "must be 'RollingUpdate' or 'OnDelete'"),
    }
    let retention = spec.persistent_volume_claim_retention_policy.clone().unwrap_or_default();
    let retention_path = path.child("persistentVolumeClaimRetentionPolicy");
    one_of(errors, &retention_path.child("whenDeleted"), retention.when_deleted.as_deref(), &["Retain", "Delete"]);
    one_of(errors, &retention_path.child("whenScaled"), retention.when_scaled.as_deref(), &["Retain", "Delete"]);
    not_negative_opt(errors, &path.child("replicas"), spec.replicas);
    not_negative_opt(errors, &path.child("minReadySeconds"), spec.min_ready_seconds);
    if let Some(ordinals) = &spec.ordinals {
        not_negative_opt(errors, &path.child("ordinals.start"), ordinals.start);
    }

    let template_path = path.child("template");
    workloads::selector(errors, path, &spec.selector, &spec.template, "StatefulSet");
    pod_template::pod_template(errors, &template_path, &completed(spec), features);
    pod_template::always_restarting(errors, &template_path, &spec.template, "StatefulSet");
}

/// The template as the controller uses it: with a volume for each claim, and without the names that it overwrites.
fn completed(spec: &StatefulSetSpec) -> PodTemplateSpec {
    let mut template = spec.template.clone();
    let pod = template.spec.get_or_insert_default();
    (pod.hostname, pod.subdomain) = (None, None);
    let (mut claimed, mut volumes) = (HashSet::new(), Vec::new());
    for name in spec.volume_claim_templates.iter().flatten().map(|claim| claim.metadata.name.as_deref().unwrap_or_default()) {
        if claimed.insert(name) {
            let source = PersistentVolumeClaimVolumeSource { claim_name: name.to_owned(), read_only: None };
            volumes.push(Volume { name: name.to_owned(), persistent_volume_claim: Some(source), ..Volume::default() });
        }
    }
    volumes.extend(pod.volumes.take().into_iter().flatten().filter(|volume| !claimed.contains(volume.name.as_str())));
    pod.volumes = Some(volumes);
    template
}

/// These cannot change, so only a create checks them.
fn fixed_fields(errors: &mut FieldErrors, path: &Path, spec: &StatefulSetSpec) {
    for (index, claim) in spec.volume_claim_templates.iter().flatten().enumerate() {
        if let Some(claim) = &claim.spec {
            claims::claim_spec(errors, &path.child("volumeClaimTemplates").index(index).child("spec"), claim);
        }
    }
    optional_text(errors, &path.child("serviceName"), spec.service_name.as_deref(), names::dns_label);
}
