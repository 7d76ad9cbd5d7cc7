//! LocalSubjectAccessReview: answered at once, never stored.

use api::authorization::v1::LocalSubjectAccessReview;
use api::features::Features;
use api::meta::v1::ObjectMeta;
use api::{FieldErrors, Path};

use crate::kind::{Kind, KindInfo};
use crate::validation::shown;

impl Kind for LocalSubjectAccessReview {
    const INFO: KindInfo = KindInfo {
        singular: "localsubjectaccessreview",
        verbs: &["create"],
        storage_prefix: "",
        schema: "io.k8s.api.authorization.v1.LocalSubjectAccessReview",
        ..KindInfo::of::<Self>()
    };

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        super::subject(errors, &self.spec);
        let meta = ObjectMeta { namespace: None, ..self.metadata.clone() };
        super::no_metadata(errors, &meta, "must be empty except for namespace");
        // Without one, that of the request counts: whoever answers compares with it.
        let own = self.metadata.namespace.as_deref().filter(|own| !own.is_empty());
        if let (Some(attributes), Some(own)) = (&self.spec.resource_attributes, own) {
            let namespace = attributes.namespace.as_deref().unwrap_or_default();
            if namespace != own {
                let path = Path::new("spec").child("resourceAttributes").child("namespace");
                errors.invalid(&path, namespace, "must match metadata.namespace");
            }
        }
        if let Some(attributes) = &self.spec.non_resource_attributes {
            let path = Path::new("spec").child("nonResourceAttributes");
            errors.invalid(&path, &shown(attributes), "disallowed on this kind of request");
        }
    }
}
