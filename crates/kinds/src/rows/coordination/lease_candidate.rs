//! LeaseCandidate.

use api::coordination::v1beta1::LeaseCandidate;
use api::features::Features;
use api::{FieldErrors, Path, names};

use crate::kind::{Kind, KindInfo, NameRule};
use crate::validation::{immutable, one_of, required, required_text};

impl Kind for LeaseCandidate {
    const INFO: KindInfo = KindInfo {
        singular: "leasecandidate",
        schema: "io.k8s.api.coordination.v1beta1.LeaseCandidate",
        name_rule: NameRule::ConfigMapKey,
        create_on_update: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let (path, spec) = (Path::new("spec"), &self.spec);
        required(errors, &path.child("leaseName"), &spec.lease_name, "");
        let emulated = spec.emulation_version.as_deref().unwrap_or_default();
        let versions = [("binaryVersion", spec.binary_version.as_str()), ("emulationVersion", emulated)].map(|(field, text)| {
            let version = parts(text);
            if version.is_none() && (field == "binaryVersion" || !text.is_empty()) {
                errors.invalid(&path.child(field), text, "must be a valid semantic version");
            }
            version
        });
        if let [Some(binary), Some(emulated)] = versions
            && binary < emulated
        {
            errors.invalid(&path.child("binaryVersion"), &spec.binary_version, "must be greater than or equal to `emulationVersion`");
        }
        if spec.strategy.contains('/') {
            required_text(errors, &path.child("strategy"), &spec.strategy, names::qualified_name);
        } else {
            one_of(errors, &path.child("strategy"), Some(&spec.strategy), &["OldestEmulationVersion"]);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec").child("leaseName"), &self.spec.lease_name, &old.spec.lease_name);
    }
}

/// `1.36.0` and what may follow it.
fn parts(text: &str) -> Option<[u64; 3]> {
    let numbers: Vec<u64> = text.split(['-', '+']).next()?.split('.').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    numbers.try_into().ok()
}
