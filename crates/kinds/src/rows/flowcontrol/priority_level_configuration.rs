//! PriorityLevelConfiguration.

use api::features::Features;
use api::flowcontrol::v1::{PriorityLevelConfiguration, PriorityLevelConfigurationSpec};
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use super::level_rules;
use crate::defaults::{set, set_number};
use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::shown;

impl Kind for PriorityLevelConfiguration {
    const INFO: KindInfo = KindInfo {
        singular: "prioritylevelconfiguration",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.flowcontrol.v1.PriorityLevelConfiguration",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = &mut self.spec;
        if let Some(exempt) = &mut spec.exempt {
            set(&mut exempt.nominal_concurrency_shares, 0);
            set(&mut exempt.lendable_percent, 0);
        } else if spec.type_ == "Exempt" {
            let exempt = spec.exempt.get_or_insert_default();
            exempt.nominal_concurrency_shares = Some(0);
            exempt.lendable_percent = Some(0);
        }
        if let Some(limited) = &mut spec.limited {
            set(&mut limited.nominal_concurrency_shares, 30);
            set(&mut limited.lendable_percent, 0);
            if let Some(queuing) = &mut limited.limit_response.queuing {
                set_number(&mut queuing.hand_size, 8);
                set_number(&mut queuing.queues, 64);
                set_number(&mut queuing.queue_length_limit, 50);
            }
        }
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let spec = &self.spec;
        let is_exempt = self.metadata.name.as_deref() == Some("exempt");
        level_rules::spec(errors, &Path::new("spec"), spec, is_exempt);
        fixed(errors, self.metadata.name.as_deref().unwrap_or_default(), spec);
        conditions(errors, self);
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        conditions(errors, self);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Type", "string"),
                column("NominalConcurrencyShares", "string"),
                column("Queues", "string"),
                column("HandSize", "string"),
                column("QueueLengthLimit", "string"),
                AGE,
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let spec = self.spec.clone();
        let number = |value: Option<i32>| value.map_or_else(|| json!(crate::printing::NONE), Value::from);
        let limited = spec.limited.unwrap_or_default();
        let shares = number(limited.nominal_concurrency_shares);
        let queuing = limited.limit_response.queuing.unwrap_or_default();
        vec![
            name(&self.metadata),
            json!(spec.type_),
            shares,
            number(queuing.queues),
            number(queuing.hand_size),
            number(queuing.queue_length_limit),
            age(&self.metadata, now),
        ]
    }
}

/// What the levels of every cluster are. How much the exempt one lends is the administrator's.
fn fixed(errors: &mut FieldErrors, name: &str, spec: &PriorityLevelConfigurationSpec) {
    let Some(mut fixed) = super::defaults::fixed_level(name) else { return };
    let mut but = "";
    if name == super::defaults::EXEMPT {
        fixed.exempt.clone_from(&spec.exempt);
        but = " except the 'spec.exempt' field";
    }
    if fixed != *spec {
        errors.invalid(&Path::new("spec"), &shown(spec), &format!("spec of '{name}'{but} must equal the fixed value"));
    }
}

fn conditions(errors: &mut FieldErrors, level: &PriorityLevelConfiguration) {
    let conditions = level.status.iter().flat_map(|status| status.conditions.iter().flatten());
    super::condition_types(errors, conditions.map(|condition| condition.type_.as_str()));
}
