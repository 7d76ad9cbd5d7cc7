//! Ingress.

use api::features::Features;
use api::networking::v1::{Ingress, IngressSpec};
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, NONE, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::optional_text;

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const NOT_A_NAME: &str = "must be a DNS name, not an IP address";

impl Kind for Ingress {
    const INFO: KindInfo = KindInfo {
        singular: "ingress",
        short_names: &["ing"],
        subresources: &[Subresource::STATUS],
        storage_prefix: "ingress",
        schema: "io.k8s.api.networking.v1.Ingress",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default().load_balancer.get_or_insert_default();
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = Some(api::networking::v1::IngressStatus { load_balancer: Some(Default::default()) });
    }

    spec_and_status!(updates);

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let none = IngressSpec::default();
        super::ingress_spec::check(errors, &Path::new("spec"), self.spec.as_ref().unwrap_or(&none), features);
    }

    fn validate_create(&self, errors: &mut FieldErrors, _: &Features) {
        let by_annotation = self.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION));
        let by_field = self.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
        if let (Some(old), Some(new)) = (by_annotation, by_field)
            && old != new
        {
            let path = Path::new("annotations").child(CLASS_ANNOTATION);
            errors.invalid(&path, old, "must match `ingressClassName` when both are specified");
        }
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, features: &Features) {
        let path = Path::new("status").child("loadBalancer").child("ingress");
        let status = self.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        for (index, point) in status.iter().flat_map(|status| status.ingress.iter().flatten()).enumerate() {
            let path = path.index(index);
            optional_text(errors, &path.child("ip"), point.ip.as_deref(), |ip| crate::validation::addresses::ip(ip, features));
            let name = point.hostname.as_deref().unwrap_or_default();
            optional_text(errors, &path.child("hostname"), Some(name), names::dns_subdomain);
            if name.parse::<std::net::IpAddr>().is_ok() {
                errors.invalid(&path.child("hostname"), name, NOT_A_NAME);
            }
        }
    }

    fn warnings(&self, old: Option<&Self>, _: &Features) -> Vec<String> {
        let annotated = self.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(CLASS_ANNOTATION));
        let text = "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead";
        if annotated && old.is_none() { vec![text.to_owned()] } else { Vec::new() }
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Class", "string"), column("Hosts", "string"), column("Address", "string"), column("Ports", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone().unwrap_or_default();
        let ports = if spec.tls.as_ref().is_some_and(|tls| !tls.is_empty()) { "80, 443" } else { "80" };
        vec![
            name(&self.metadata),
            json!(spec.ingress_class_name.as_deref().unwrap_or(NONE)),
            json!(hosts(&spec)),
            json!(addresses(self)),
            json!(ports),
            age(&self.metadata, now),
        ]
    }
}

fn hosts(spec: &IngressSpec) -> String {
    let rules = spec.rules.as_deref().unwrap_or_default();
    let named = rules.iter().filter_map(|rule| rule.host.clone()).filter(|host| !host.is_empty());
    let list: Vec<String> = named.take(3).collect();
    if list.is_empty() {
        return "*".to_owned();
    }
    let shown = list.join(",");
    if rules.len() > 3 { format!("{shown} + {} more...", rules.len() - 3) } else { shown }
}

fn addresses(ingress: &Ingress) -> String {
    let status = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let points = status.and_then(|status| status.ingress.as_ref()).into_iter().flatten();
    let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let mut list: Vec<String> = points.filter_map(|point| given(&point.ip).or_else(|| given(&point.hostname))).collect();
    list.sort();
    list.dedup();
    list.join(",")
}
