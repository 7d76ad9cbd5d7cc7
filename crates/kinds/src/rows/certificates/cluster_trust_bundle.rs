//! ClusterTrustBundle.

use api::certificates::v1beta1::ClusterTrustBundle;
use api::features::Features;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, NameRule, Scope};
use crate::printing::{NAME, column, name};
use crate::selecting::Selectable;
use crate::validation::projected::signer_name;
use crate::validation::{each, immutable};

const MAX_BYTES: usize = 1 << 20;

impl Kind for ClusterTrustBundle {
    const INFO: KindInfo = KindInfo {
        singular: "clustertrustbundle",
        scope: Scope::Cluster,
        schema: "io.k8s.api.certificates.v1beta1.ClusterTrustBundle",
        name_rule: NameRule::PathSegment,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[Selectable::text("spec.signerName")];

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, at) = (Path::new("spec"), Path::new("metadata").child("name"));
        let name = self.metadata.name.as_deref().unwrap_or_default();
        match self.spec.signer_name.as_deref().filter(|signer| !signer.is_empty()) {
            None if name.contains(':') => {
                errors.invalid(&at, name, "ClusterTrustBundle without signer name must not have \":\" in its name");
            }
            None => each(errors, &at, name, names::dns_subdomain(name)),
            Some(signer) => {
                let prefix = format!("{}:", signer.replace('/', ":"));
                if let Some(rest) = name.strip_prefix(&prefix) {
                    each(errors, &at, name, names::dns_subdomain(rest));
                } else {
                    errors.invalid(&at, name, &format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"));
                }
                signer_name(errors, &path.child("signerName"), signer);
            }
        }
        // The API server parses the certificates.
        if self.spec.trust_bundle.len() > MAX_BYTES {
            errors.too_long(&path.child("trustBundle"), MAX_BYTES);
        } else if !self.spec.trust_bundle.contains("-----BEGIN ") {
            errors.invalid(&path.child("trustBundle"), "<value omitted>", "at least one trust anchor must be provided");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec").child("signerName"), &self.spec.signer_name, &old.spec.signer_name);
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("SignerName", "string")] }
    }

    fn cells(&self, _: jiff::Timestamp) -> Vec<Value> {
        let signer = self.spec.signer_name.as_deref().filter(|signer| !signer.is_empty()).unwrap_or(crate::printing::NONE);
        vec![name(&self.metadata), json!(signer)]
    }
}
