//! ClusterTrustBundle.

use api::certificates::v1beta1::ClusterTrustBundle;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, NameRule, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::selecting::Selectable;
use crate::validation::projected::signer_name;
use crate::validation::{immutable, invalid_unseen};

impl Kind for ClusterTrustBundle {
    const INFO: KindInfo = KindInfo {
        singular: "clustertrustbundle",
        scope: Scope::Cluster,
        schema: "io.k8s.api.certificates.v1beta1.ClusterTrustBundle",
        name_rule: NameRule::PathSegment,
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[Selectable::text("spec.signerName")];

    fn validate(&self, errors: &mut FieldErrors) {
        let (path, at) = (Path::new("spec"), Path::new("metadata").child("name"));
        let name = self.metadata.name.as_deref().unwrap_or_default();
        match self.spec.signer_name.as_deref().filter(|signer| !signer.is_empty()) {
            None if name.contains(':') => {
                errors.invalid(&at, name, "ClusterTrustBundle without signer name must not have \":\" in its name");
            }
            None => {}
            Some(signer) => {
                let prefix = format!("{}:", signer.replace('/', ":"));
                if !name.starts_with(&prefix) {
                    errors.invalid(&at, name, &format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"));
                }
                signer_name(errors, &path.child("signerName"), signer);
            }
        }
        let begins = self.spec.trust_bundle.lines().filter(|line| line.starts_with("-----BEGIN "));
        let types: Vec<&str> = begins.map(str::trim_end).collect();
        if types.is_empty() {
            invalid_unseen(errors, &path.child("trustBundle"), "at least one trust anchor must be provided");
        } else if types.iter().any(|type_| *type_ != "-----BEGIN CERTIFICATE-----") {
            invalid_unseen(errors, &path.child("trustBundle"), "only CERTIFICATE PEM blocks are allowed");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        immutable(errors, &Path::new("spec").child("signerName"), &self.spec.signer_name, &old.spec.signer_name);
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("SignerName", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let signer = self.spec.signer_name.as_deref().filter(|signer| !signer.is_empty()).unwrap_or(crate::printing::NONE);
        vec![name(&self.metadata), json!(signer), age(&self.metadata, now)]
    }
}
