//! CustomResourceDefinition: the row of the rows that come at run time. Its rules are in `rules`, `schemas` and `structure`.

use api::features::Features;
use api::meta::v1::Time;
use api::{FieldErrors, Path};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, CustomResourceDefinitionCondition};
use serde_json::Value;

use super::rules;
use crate::defaults::{set, set_text};
use crate::kind::{Kind, KindInfo, Scope, Subresource};
use crate::validation::shown;

/// Holds a definition until its objects are gone.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

impl Kind for CustomResourceDefinition {
    const INFO: KindInfo = KindInfo {
        singular: "customresourcedefinition",
        short_names: &["crd", "crds"],
        categories: &["api-extensions"],
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        storage_prefix: "apiextensions.k8s.io/customresourcedefinitions",
        schema: "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinition",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = &mut self.spec;
        let names = &mut spec.names;
        if !names.kind.is_empty() {
            set_text(&mut names.singular, &names.kind.to_lowercase());
            set_text(&mut names.list_kind, &format!("{}List", names.kind));
        }
        let conversion = spec.conversion.get_or_insert_default();
        if conversion.strategy.is_empty() {
            conversion.strategy = "None".to_owned();
        }
        let client = conversion.webhook.as_mut().and_then(|webhook| webhook.client_config.as_mut());
        if let Some(service) = client.and_then(|client| client.service.as_mut()) {
            set(&mut service.port, 443);
        }
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self, _: &Features) {
        let stored = self.spec.versions.iter().filter(|version| version.storage).map(|version| version.name.clone()).collect();
        let status = self.status.insert(Default::default());
        status.stored_versions = Some(stored);
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status = old.status.clone();
        let stored = self.status.get_or_insert_default().stored_versions.get_or_insert_default();
        for version in self.spec.versions.iter().filter(|version| version.storage) {
            if !stored.contains(&version.name) {
                stored.push(version.name.clone());
            }
        }
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec = old.spec.clone();
        let stored = self.status.get_or_insert_default().stored_versions.get_or_insert_default();
        if stored.is_empty() {
            stored.extend(old.spec.versions.iter().filter(|version| version.storage).map(|version| version.name.clone()));
        }
    }

    /// Upstream: apiextensions-apiserver/pkg/registry/customresourcedefinition/etcd.go, Delete.
    fn prepare_delete(&mut self, now: &Time) {
        let finalizers = self.metadata.finalizers.get_or_insert_default();
        if !finalizers.iter().any(|name| name == CLEANUP_FINALIZER) {
            finalizers.push(CLEANUP_FINALIZER.to_owned());
        }
        let generation = self.metadata.generation;
        let conditions = self.status.get_or_insert_default().conditions.get_or_insert_default();
        // The other conditions have it only with CRDObservedGenerationTracking.
        let generation = generation.filter(|_| conditions.iter().any(|condition| condition.observed_generation.is_some()));
        conditions.retain(|condition| condition.type_ != "Terminating");
        conditions.push(CustomResourceDefinitionCondition {
            type_: "Terminating".into(),
            status: "True".into(),
            reason: Some("InstanceDeletionPending".into()),
            message: Some("CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon".into()),
            last_transition_time: Some(now.clone()),
            observed_generation: generation,
        });
    }

    fn warnings(&self, old: Option<&Self>, _: &Features) -> Vec<String> {
        let formats = |crd: &Self| {
            let mut found = Vec::new();
            crd.spec.versions.iter().for_each(|version| unknown_formats(&shown(&version.schema), &mut found));
            found
        };
        let known = old.map(formats).unwrap_or_default();
        let mut found = formats(self);
        found.retain(|text| !known.contains(text));
        found
    }

    fn spec_changed(&self, old: &Self) -> bool {
        self.spec != old.spec
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        rules::definition(errors, self, features);
    }

    fn validate_create(&self, errors: &mut FieldErrors, _: &Features) {
        rules::name(errors, self);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        rules::update(errors, self, old);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        if let Some(names) = self.status.as_ref().and_then(|status| status.accepted_names.as_ref()) {
            rules::names_rules(errors, &Path::new("status").child("acceptedNames"), names);
        }
    }
}

/// Formats of texts that nothing knows: they are not checked.
fn unknown_formats(schema: &Value, found: &mut Vec<String>) {
    const KNOWN: &[&str] = &[
        "bsonobjectid",
        "uri",
        "email",
        "hostname",
        "ipv4",
        "ipv6",
        "cidr",
        "mac",
        "uuid",
        "uuid3",
        "uuid4",
        "uuid5",
        "isbn",
        "isbn10",
        "isbn13",
        "creditcard",
        "ssn",
        "hexcolor",
        "rgbcolor",
        "byte",
        "password",
        "date",
        "duration",
        "datetime",
        "k8s-short-name",
        "k8s-long-name",
    ];
    if let (Some("string"), Some(format)) = (schema["type"].as_str(), schema["format"].as_str()) {
        let text = format!("unrecognized format {format:?}");
        if !format.is_empty() && format != "date-time" && !KNOWN.contains(&format) && !found.contains(&text) {
            found.push(text);
        }
    }
    match schema {
        Value::Object(fields) => fields.values().for_each(|inner| unknown_formats(inner, found)),
        Value::Array(list) => list.iter().for_each(|inner| unknown_formats(inner, found)),
        _ => {}
    }
}
