//! StorageVersion.

use api::apiserverinternal::v1alpha1::StorageVersion;
use api::features::Features;
use api::{FieldErrors, Path};

use crate::kind::{Kind, KindInfo, Scope, Subresource};
use crate::rows::hooks::spec_and_status;
use crate::validation::required;

impl Kind for StorageVersion {
    const INFO: KindInfo = KindInfo {
        singular: "storageversion",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.apiserverinternal.v1alpha1.StorageVersion",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        let versions = self.status.iter().flat_map(|status| status.storage_versions.iter().flatten());
        for (index, server) in versions.enumerate() {
            let path = Path::new("status").child("storageVersions").index(index);
            required(errors, &path.child("apiServerID"), &server.api_server_id, "");
            if !server.decodable_versions.contains(&server.encoding_version) {
                let detail = format!("decodableVersions must include encodingVersion {}", server.encoding_version);
                errors.invalid(&path.child("decodableVersions"), &crate::validation::shown(&server.decodable_versions), &detail);
            }
        }
    }
}
