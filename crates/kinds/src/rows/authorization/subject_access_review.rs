//! SubjectAccessReview: answered at once, never stored.

use api::FieldErrors;
use api::authorization::v1::SubjectAccessReview;
use api::features::Features;

use crate::kind::{Kind, KindInfo, Scope};

impl Kind for SubjectAccessReview {
    const INFO: KindInfo = KindInfo {
        singular: "subjectaccessreview",
        scope: Scope::Cluster,
        verbs: &["create"],
        storage_prefix: "",
        schema: "io.k8s.api.authorization.v1.SubjectAccessReview",
        ..KindInfo::of::<Self>()
    };

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        super::subject(errors, &self.spec);
        super::no_metadata(errors, &self.metadata, "must be empty");
    }
}
