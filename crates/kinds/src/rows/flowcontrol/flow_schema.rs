//! FlowSchema.

use api::features::Features;
use api::flowcontrol::v1::FlowSchema;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::flow_rules;
use crate::defaults::set_number;
use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::shown;

impl Kind for FlowSchema {
    const INFO: KindInfo = KindInfo {
        singular: "flowschema",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.flowcontrol.v1.FlowSchema",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        set_number(&mut self.spec.matching_precedence, 1000);
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let spec = &self.spec;
        let is_exempt = self.metadata.name.as_deref() == Some("exempt");
        flow_rules::spec(errors, &Path::new("spec"), spec, is_exempt);
        let name = self.metadata.name.as_deref().unwrap_or_default();
        if super::defaults::fixed_flow(name).is_some_and(|fixed| fixed != *spec) {
            errors.invalid(&Path::new("spec"), &shown(spec), &format!("spec of '{name}' must equal the fixed value"));
        }
        conditions(errors, self);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        conditions(errors, self);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("PriorityLevel", "string"),
                column("MatchingPrecedence", "string"),
                column("DistinguisherMethod", "string"),
                AGE,
                column("MissingPL", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone();
        let conditions = self.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        let dangling = conditions.iter().find(|condition| condition.type_ == "Dangling");
        let missing = dangling.and_then(|condition| condition.status.as_deref()).unwrap_or("?");
        let method = spec.distinguisher_method.map_or_else(|| crate::printing::NONE.to_owned(), |method| method.type_);
        vec![
            name(&self.metadata),
            json!(spec.priority_level_configuration.name),
            json!(spec.matching_precedence.unwrap_or(0)),
            json!(method),
            age(&self.metadata, now),
            json!(missing),
        ]
    }
}

fn conditions(errors: &mut FieldErrors, schema: &FlowSchema) {
    let conditions = schema.status.iter().flat_map(|status| status.conditions.iter().flatten());
    super::condition_types(errors, conditions.map(|condition| condition.type_.as_str()));
}
