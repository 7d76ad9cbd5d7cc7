//! ResourceQuota.

use api::core::v1::ResourceQuota;
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::changes;
use crate::defaults::resource_list;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::{self, quota};

impl Kind for ResourceQuota {
    const INFO: KindInfo = KindInfo {
        singular: "resourcequota",
        short_names: &["quota"],
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.core.v1.ResourceQuota",
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        resource_list(&mut self.spec.get_or_insert_default().hard);
        let status = self.status.get_or_insert_default();
        resource_list(&mut status.hard);
        resource_list(&mut status.used);
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        self.spec.iter().for_each(|spec| quota::spec(errors, &Path::new("spec"), spec));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let scopes = |quota: &Self| quota.spec.as_ref().and_then(|spec| spec.scopes.clone()).unwrap_or_default();
        validation::immutable(errors, &Path::new("spec").child("scopes"), &scopes(self), &scopes(old));
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        self.status.iter().for_each(|status| quota::status(errors, status));
    }

    fn warnings(&self, old: Option<&Self>, features: &Features) -> Vec<String> {
        let hard = self
            .spec
            .as_ref()
            .and_then(|spec| spec.hard.as_ref())
            .filter(|_| old.is_none() && features.includes(changes::QUOTA_LIMIT_WARNING));
        let entry = |name: String| Some((api::quantity::parse(&hard?.get(&name)?.0).ok()?, name));
        let warning = |resource: &str| {
            let bare = || entry(resource.to_owned()).filter(|_| matches!(resource, "cpu" | "memory"));
            let (request, request_name) = entry(format!("requests.{resource}")).or_else(bare)?;
            let (limit, limit_name) = entry(format!("limits.{resource}"))?;
            (request > limit).then(|| format!("ResourceQuota {request_name} ({request}) should be less than {limit_name} ({limit})"))
        };
        ["cpu", "memory", "storage", "ephemeral-storage"].into_iter().filter_map(warning).collect()
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Request", "string"), column("Limit", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let status = self.status.clone().unwrap_or_default();
        let (mut requests, mut limits) = (Vec::new(), Vec::new());
        for (resource, hard) in status.hard.iter().flatten() {
            let used = status.used.as_ref().and_then(|used| used.get(resource)).map_or("0", |amount| &amount.0);
            let list = if resource.starts_with("limits") { &mut limits } else { &mut requests };
            list.push(format!("{resource}: {used}/{}", hard.0));
        }
        vec![name(&self.metadata), json!(requests.join(", ")), json!(limits.join(", ")), age(&self.metadata, now)]
    }
}
