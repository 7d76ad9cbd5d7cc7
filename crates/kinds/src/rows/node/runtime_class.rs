//! RuntimeClass.

use api::core::v1::ResourceRequirements;
use api::features::Features;
use api::node::v1::RuntimeClass;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::defaults::resource_list;
use crate::kind::{Column, Kind, KindInfo, Scope};
use crate::printing::{AGE, NAME, age, column, name};
use crate::validation::{immutable, keyed, metadata, required_text, resources, scheduling};
use crate::warnings::labels;

impl Kind for RuntimeClass {
    const INFO: KindInfo = KindInfo {
        singular: "runtimeclass",
        scope: Scope::Cluster,
        schema: "io.k8s.api.node.v1.RuntimeClass",
        unconditional_update: false,
        create_on_update: true,
        ..KindInfo::of::<Self>()
    };

    /// Rounded like a pod's overhead, which admission compares with it.
    fn default_fields(&mut self, _: &Features) {
        if let Some(overhead) = &mut self.overhead {
            resource_list(&mut overhead.pod_fixed);
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        required_text(errors, &Path::new("handler"), &self.handler, names::dns_label);
        if let Some(overhead) = &self.overhead {
            // The rules of a container's limits, whose name the errors have as upstream's.
            let limits = ResourceRequirements { limits: overhead.pod_fixed.clone(), ..Default::default() };
            resources::requirements(errors, &Path::new("overhead"), Some(&limits), &[]);
        }
        if let Some(scheduling) = &self.scheduling {
            let path = Path::new("scheduling");
            metadata::labels(scheduling.node_selector.as_ref(), &path.child("nodeSelector"), errors);
            let (path, list) = (path.child("tolerations"), scheduling.tolerations.as_deref().unwrap_or_default());
            scheduling::tolerations(errors, &path, list, features);
            keyed(errors, &path, Some(list), usize::MAX, |one| (&one.key, &one.operator, &one.value, &one.effect), |_, _, _| {});
        }
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let labels = self.scheduling.iter().flat_map(|scheduling| scheduling.node_selector.iter().flat_map(|labels| labels.keys()));
        labels.filter_map(|label| labels::of_node(label)).map(|text| format!("scheduling.nodeSelector: {text}")).collect()
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("handler"), &self.handler, &old.handler);
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Handler", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        vec![name(&self.metadata), json!(self.handler), age(&self.metadata, now)]
    }
}
