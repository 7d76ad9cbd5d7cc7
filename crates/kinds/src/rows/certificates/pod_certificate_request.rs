//! PodCertificateRequest.

use api::certificates::v1beta1::PodCertificateRequest;
use api::{FieldErrors, Path, names};

use crate::defaults::set;
use crate::kind::{Kind, KindInfo, Subresource};
use crate::rows::hooks::spec_and_status;
use crate::selecting::Selectable;
use crate::validation::projected::signer_name;
use crate::validation::{immutable, required, required_text};

/// Between an hour and 91 days.
const SECONDS: std::ops::RangeInclusive<i32> = 3600..=7_862_400;

impl Kind for PodCertificateRequest {
    const INFO: KindInfo = KindInfo {
        singular: "podcertificaterequest",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.certificates.v1beta1.PodCertificateRequest",
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] =
        &[Selectable::text("spec.signerName"), Selectable::text("spec.podName"), Selectable::text("spec.nodeName")];

    fn default_fields(&mut self) {
        set(&mut self.spec.max_expiration_seconds, 86_400);
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        let (path, spec) = (Path::new("spec"), &self.spec);
        signer_name(errors, &path.child("signerName"), &spec.signer_name);
        for (field, name) in
            [("podName", &spec.pod_name), ("serviceAccountName", &spec.service_account_name), ("nodeName", &spec.node_name)]
        {
            required_text(errors, &path.child(field), name, names::dns_subdomain);
        }
        for (field, uid) in [("podUID", &spec.pod_uid), ("serviceAccountUID", &spec.service_account_uid), ("nodeUID", &spec.node_uid)] {
            required(errors, &path.child(field), uid, "must not be empty");
        }
        let seconds = spec.max_expiration_seconds.unwrap_or(0);
        if !SECONDS.contains(&seconds) {
            let detail = format!("must be in the range [{}, {}]", SECONDS.start(), SECONDS.end());
            errors.invalid(&path.child("maxExpirationSeconds"), seconds, &detail);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        immutable(errors, &Path::new("spec"), &self.spec, &old.spec);
    }
}
