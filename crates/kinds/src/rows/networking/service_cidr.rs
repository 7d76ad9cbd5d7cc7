//! ServiceCIDR.

use api::features::{Features, Gate};
use api::networking::v1::ServiceCIDR;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::validation::addresses;

use crate::validation::{IMMUTABLE, each, immutable, shown};

impl Kind for ServiceCIDR {
    const INFO: KindInfo = KindInfo {
        singular: "servicecidr",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.networking.v1.ServiceCIDR",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self, features: &Features) {
        if features.has(Gate::ServiceCIDRStatusFieldWiping) {
            self.status = Some(Default::default());
        }
    }

    fn prepare_update(&mut self, old: &Self, features: &Features) {
        if features.has(Gate::ServiceCIDRStatusFieldWiping) {
            self.status.clone_from(&old.status);
        }
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("spec").child("cidrs");
        let cidrs = self.spec.as_ref().and_then(|spec| spec.cidrs.clone()).unwrap_or_default();
        if cidrs.is_empty() {
            return errors.required(&path, "at least one CIDR required");
        }
        if cidrs.len() > 2 {
            return errors.invalid(&path, &shown(&self.spec), "may only hold up to 2 values");
        }
        for (index, cidr) in cidrs.iter().enumerate() {
            each(errors, &path.index(index), cidr, addresses::canonical(cidr, names::cidr(cidr)));
        }
        let is_v6 = |cidr: &String| cidr.contains(':');
        if cidrs.len() == 2 && is_v6(&cidrs[0]) == is_v6(&cidrs[1]) {
            let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
            errors.invalid(&path, &shown(&cidrs), detail);
        }
    }

    /// A second family may be added later.
    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let cidrs = |object: &Self| object.spec.as_ref().and_then(|spec| spec.cidrs.clone()).unwrap_or_default();
        let (path, new, old) = (Path::new("spec").child("cidrs"), cidrs(self), cidrs(old));
        if new.len() != old.len() && (old.len(), new.len()) != (1, 2) {
            return errors.invalid(&path, &shown(&new), IMMUTABLE);
        }
        for (index, (new, old)) in new.iter().zip(&old).enumerate() {
            immutable(errors, &path.index(index), new, old);
        }
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("CIDRs", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let cidrs = self.spec.as_ref().and_then(|spec| spec.cidrs.clone()).unwrap_or_default().join(",");
        vec![name(&self.metadata), json!(cidrs), age(&self.metadata, now)]
    }
}
