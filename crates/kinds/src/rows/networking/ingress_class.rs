//! IngressClass.

use api::core::v1::TypedLocalObjectReference;
use api::features::Features;
use api::networking::v1::{IngressClass, IngressClassParametersReference};
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::defaults::set_text;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, class_name, column};
use crate::rows::hooks::all_is_spec;
use crate::validation::{each, one_of};

const MAX_CONTROLLER: usize = 250;

impl Kind for IngressClass {
    const INFO: KindInfo = KindInfo {
        singular: "ingressclass",
        scope: Scope::Cluster,
        schema: "io.k8s.api.networking.v1.IngressClass",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        if let Some(parameters) = &mut self.spec.get_or_insert_default().parameters {
            set_text(&mut parameters.scope, "Cluster");
        }
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let controller = self.spec.as_ref().and_then(|spec| spec.controller.as_deref()).unwrap_or_default();
        let path = Path::new("spec");
        if controller.is_empty() {
            errors.required(&path.child("controller"), "");
        } else {
            if controller.len() > MAX_CONTROLLER {
                errors.too_long(&path.child("controller"), MAX_CONTROLLER);
            }
            domain_prefixed(errors, &path.child("controller"), controller);
        }
        if let Some(parameters) = self.spec.as_ref().and_then(|spec| spec.parameters.as_ref()) {
            parameters_rules(errors, &path.child("parameters"), parameters);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let controller = |class: &Self| class.spec.as_ref().and_then(|spec| spec.controller.clone()).unwrap_or_default();
        crate::validation::immutable(errors, &Path::new("spec").child("controller"), &controller(self), &controller(old));
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Controller", "string"), column("Parameters", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone().unwrap_or_default();
        let parameters = spec.parameters.map_or_else(
            || crate::printing::NONE.to_owned(),
            |reference| match reference.api_group {
                Some(group) => format!("{}.{group}/{}", reference.kind, reference.name),
                None => format!("{}/{}", reference.kind, reference.name),
            },
        );
        let name = class_name(&self.metadata, "ingressclass.kubernetes.io/is-default-class");
        vec![name, json!(spec.controller.unwrap_or_default()), json!(parameters), age(&self.metadata, now)]
    }
}

/// `example.com/ingress` (`IsDomainPrefixedPath`).
fn domain_prefixed(errors: &mut FieldErrors, path: &Path, text: &str) {
    let Some((domain, rest)) = text.split_once('/').filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty()) else {
        return errors.invalid(path, text, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    };
    each(errors, path, domain, names::dns_subdomain(domain));
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(letter);
    if !rest.chars().all(is_allowed) {
        let detail = names::regex_error("Invalid path", r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", &[]);
        errors.invalid(path, rest, &detail);
    }
}

fn parameters_rules(errors: &mut FieldErrors, path: &Path, parameters: &IngressClassParametersReference) {
    let object =
        TypedLocalObjectReference { api_group: parameters.api_group.clone(), kind: parameters.kind.clone(), name: parameters.name.clone() };
    super::reference(errors, path, &object);
    one_of(errors, &path.child("scope"), parameters.scope.as_deref(), &["Cluster", "Namespace"]);
    match (parameters.scope.as_deref(), &parameters.namespace) {
        (Some("Namespace"), None) => errors.required(&path.child("namespace"), "`parameters.scope` is set to 'Namespace'"),
        (Some("Namespace"), Some(namespace)) => each(errors, &path.child("namespace"), namespace, names::dns_label(namespace)),
        (Some("Cluster"), Some(_)) => errors.forbidden(&path.child("namespace"), "`parameters.scope` is set to 'Cluster'"),
        _ => {}
    }
}
