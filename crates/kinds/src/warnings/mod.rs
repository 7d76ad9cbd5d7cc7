//! What a write is warned of: things that are taken as they are, but hardly meant so (pkg/api/*/warnings.go). Must not refuse anything.

pub mod addresses;
mod containers;
pub mod labels;
mod pods;
pub(crate) mod pods_of;
mod status;
pub mod storage;
pub mod volumes;

use api::features::Features;

pub use self::status::of_status;
use crate::row::{Object, Row};

/// All texts for the `Warning` headers of a create, or of an update of `old`.
pub fn of(row: &dyn Row, object: &dyn Object, old: Option<&dyn Object>, features: &Features) -> Vec<String> {
    let (mut found, kind) = (Vec::new(), row.info().kind);
    if let Some(pod) = pods_of::pod_of(object) {
        if old.is_none() {
            pods::name(object.meta(), kind, &mut found);
        }
        // Hardly anything of a pod can change later: its writer was told at its creation.
        let template_changed = old.and_then(pods_of::pod_of).is_some_and(|old| (old.meta, old.spec) != (pod.meta, pod.spec));
        if old.is_none_or(|old| kind != "Pod" && (template_changed || row.spec_changed(object, old))) {
            pods::warn(&pod, &mut found, features);
        }
    }
    found.extend(row.warnings(object, old, features));
    found
}
