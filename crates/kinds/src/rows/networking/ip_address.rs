//! IPAddress.

use api::features::Features;
use api::networking::v1::IPAddress;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, NameRule, Scope};
use crate::printing::{NAME, column, name};
use crate::validation::addresses;
use crate::validation::{optional_text, required_text};

impl Kind for IPAddress {
    const INFO: KindInfo = KindInfo {
        singular: "ipaddress",
        short_names: &["ip"],
        scope: Scope::Cluster,
        schema: "io.k8s.api.networking.v1.IPAddress",
        name_rule: NameRule::PathSegment,
        ..KindInfo::of::<Self>()
    };

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        crate::validation::each(errors, &Path::new("metadata").child("name"), name, addresses::canonical(name, names::ip(name)));
        let path = Path::new("spec").child("parentRef");
        let parent = &self.spec.parent_ref;
        optional_text(errors, &path.child("group"), parent.group.as_deref(), names::dns_subdomain);
        required_text(errors, &path.child("resource"), &parent.resource, names::path_segment);
        required_text(errors, &path.child("name"), &parent.name, names::path_segment);
        optional_text(errors, &path.child("namespace"), parent.namespace.as_deref(), names::path_segment);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        crate::validation::immutable(errors, &Path::new("spec").child("parentRef"), &self.spec.parent_ref, &old.spec.parent_ref);
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("ParentRef", "string")] }
    }

    fn cells(&self, _now: jiff::Timestamp) -> Vec<Value> {
        let owner = &self.spec.parent_ref;
        let group = owner.group.as_deref().filter(|group| !group.is_empty());
        let resource = group.map_or_else(|| owner.resource.clone(), |group| format!("{}.{group}", owner.resource));
        let place = owner.namespace.as_deref().filter(|namespace| !namespace.is_empty());
        let parent = match place {
            Some(namespace) => format!("{resource}/{namespace}/{}", owner.name),
            None => format!("{resource}/{}", owner.name),
        };
        vec![name(&self.metadata), json!(parent)]
    }
}
