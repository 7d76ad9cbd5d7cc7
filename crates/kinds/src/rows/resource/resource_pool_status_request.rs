//! ResourcePoolStatusRequest.

use api::features::Features;
use api::resource::v1alpha3::ResourcePoolStatusRequest;
use api::{FieldErrors, Path, names};

use super::parts;
use crate::defaults::set;
use crate::kind::{Kind, KindInfo, Scope, Subresource};
use crate::validation::{immutable, required_text};

const MAX_POOLS: i32 = 1000;

impl Kind for ResourcePoolStatusRequest {
    const INFO: KindInfo = KindInfo {
        singular: "resourcepoolstatusrequest",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.resource.v1alpha3.ResourcePoolStatusRequest",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        set(&mut self.spec.limit, 100);
    }

    fn prepare_create(&mut self, _: &Features) {
        self.status = None;
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("spec");
        required_text(errors, &path.child("driver"), &self.spec.driver, names::dns_subdomain);
        if let Some(pool) = &self.spec.pool_name {
            parts::pool_name(errors, &path.child("poolName"), pool);
        }
        if let Some(limit) = self.spec.limit.filter(|limit| !(1..=MAX_POOLS).contains(limit)) {
            errors.invalid(&path.child("limit"), limit, &format!("must be between 1 and {MAX_POOLS}, inclusive"));
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec"), &self.spec, &old.spec);
    }
}
