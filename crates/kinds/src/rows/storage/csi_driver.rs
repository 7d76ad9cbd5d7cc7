//! CSIDriver.

use api::features::{Features, Gate};
use api::storage::v1::{CSIDriver, TokenRequest};
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::defaults::{next_generation, set, set_text};
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::validation::{immutable, one_of_present, projected};

impl Kind for CSIDriver {
    const INFO: KindInfo = KindInfo {
        singular: "csidriver",
        scope: Scope::Cluster,
        schema: "io.k8s.api.storage.v1.CSIDriver",

        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, features: &Features) {
        let spec = &mut self.spec;
        set(&mut spec.attach_required, true);
        set(&mut spec.pod_info_on_mount, false);
        set(&mut spec.storage_capacity, false);
        set_text(&mut spec.fs_group_policy, "ReadWriteOnceWithFSType");
        set(&mut spec.requires_republish, false);
        if features.has(Gate::SELinuxMountReadWriteOncePod) {
            set(&mut spec.se_linux_mount, false);
        }
        if features.has(Gate::VolumeLimitScaling) {
            set(&mut spec.prevent_pod_scheduling_if_missing, false);
        }
        if spec.volume_lifecycle_modes.as_ref().is_none_or(Vec::is_empty) {
            spec.volume_lifecycle_modes = Some(vec!["Persistent".into()]);
        }
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("spec");
        let policy = self.spec.fs_group_policy.as_deref();
        one_of_present(errors, &path.child("fsGroupPolicy"), policy, &["File", "None", "ReadWriteOnceWithFSType"]);
        token_requests(errors, &path.child("tokenRequests"), self.spec.token_requests.as_deref().unwrap_or_default());
        for mode in self.spec.volume_lifecycle_modes.iter().flatten() {
            one_of_present(errors, &path.child("volumeLifecycleModes"), Some(mode), &["Persistent", "Ephemeral"]);
        }
        if let Some(seconds) = self.spec.node_allocatable_update_period_seconds.filter(|seconds| *seconds < 10) {
            let detail = "must be greater than or equal to 10 seconds";
            errors.invalid(&path.child("nodeAllocatableUpdatePeriodSeconds"), seconds, detail);
        }
        if let Some(wanted) = self.spec.service_account_token_in_secrets
            && self.spec.token_requests.as_ref().is_none_or(Vec::is_empty)
        {
            let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
            errors.invalid(&path.child("serviceAccountTokenInSecrets"), wanted, detail);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("spec");
        // The path is upstream's.
        immutable(errors, &path.child("attachedRequired"), &self.spec.attach_required, &old.spec.attach_required);
        let (new, old) = (&self.spec.volume_lifecycle_modes, &old.spec.volume_lifecycle_modes);
        immutable(errors, &path.child("volumeLifecycleModes"), new, old);
    }

    fn warnings(&self, old: Option<&Self>, features: &Features) -> Vec<String> {
        let has_tokens = features.has(Gate::CSIServiceAccountTokenSecrets)
            && self.spec.token_requests.as_ref().is_some_and(|requests| !requests.is_empty());
        let is_changed = old.is_none_or(|old| old.spec.token_requests != self.spec.token_requests);
        let warning = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible logging \
                       of tokens in volume attributes";
        Vec::from_iter((has_tokens && is_changed && self.spec.service_account_token_in_secrets.is_none()).then(|| warning.to_owned()))
    }

    fn prepare_update(&mut self, old: &Self, features: &Features) {
        let mut old = old.clone();
        old.default_fields(features);
        if self.spec != old.spec {
            next_generation(&mut self.metadata);
        }
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("AttachRequired", "boolean"),
                column("PodInfoOnMount", "boolean"),
                column("StorageCapacity", "boolean"),
                column("TokenRequests", "string"),
                column("RequiresRepublish", "boolean"),
                column("Modes", "string"),
                AGE,
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone();
        let audiences: Vec<String> = spec.token_requests.iter().flatten().map(|request| request.audience.clone()).collect();
        let tokens = if spec.token_requests.is_some() { audiences.join(",") } else { crate::printing::UNSET.to_owned() };
        let modes = crate::printing::or_none(Some(&spec.volume_lifecycle_modes.unwrap_or_default().join(","))).to_owned();
        vec![
            name(&self.metadata),
            json!(spec.attach_required.unwrap_or(true)),
            json!(spec.pod_info_on_mount.unwrap_or(false)),
            json!(spec.storage_capacity.unwrap_or(false)),
            json!(tokens),
            json!(spec.requires_republish.unwrap_or(false)),
            json!(modes),
            age(&self.metadata, now),
        ]
    }
}

/// A token for an audience each, one of them perhaps for the API's own.
fn token_requests(errors: &mut FieldErrors, path: &Path, requests: &[TokenRequest]) {
    for (index, request) in requests.iter().enumerate() {
        let path = path.index(index);
        if requests.iter().take(index).any(|other| other.audience == request.audience) {
            errors.duplicate(&path.child("audience"), &request.audience);
        } else if let Some(seconds) = request.expiration_seconds {
            projected::token_lifetime(errors, &path.child("expirationSeconds"), seconds);
        }
    }
}
