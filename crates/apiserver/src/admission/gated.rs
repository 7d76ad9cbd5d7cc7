//! Fields that there are with a feature gate only. Without it they are dropped from new objects, as upstream's strategies do (pkg/registry/scheduling), and
//! their writer is told.

use api::StatusError;
use api::features::Features;
use api::scheduling::v1alpha2::{PodGroup, PodGroupResourceClaim, PodGroupSchedulingConstraints, Workload};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin};

pub struct Gated {
    preemption: bool,
    claims: bool,
    topology: bool,
}

/// What groups of pods and their templates have in common.
struct Fields<'a> {
    disruption_mode: &'a mut Option<String>,
    priority_class_name: &'a mut Option<String>,
    priority: &'a mut Option<i32>,
    resource_claims: &'a mut Option<Vec<PodGroupResourceClaim>>,
    scheduling_constraints: &'a mut Option<PodGroupSchedulingConstraints>,
}

macro_rules! fields {
    ($of:expr) => {
        Fields {
            disruption_mode: &mut $of.disruption_mode,
            priority_class_name: &mut $of.priority_class_name,
            priority: &mut $of.priority,
            resource_claims: &mut $of.resource_claims,
            scheduling_constraints: &mut $of.scheduling_constraints,
        }
    };
}

impl Gated {
    pub fn new(features: &Features) -> Self {
        Self {
            preemption: features.has("WorkloadAwarePreemption"),
            claims: features.has("DRAWorkloadResourceClaims"),
            topology: features.has("TopologyAwareWorkloadScheduling"),
        }
    }

    fn drop_fields(&self, at: &str, fields: Fields<'_>, told: &mut Vec<String>) {
        let mut drop_field = |is_on: bool, was_there: bool, field: &str, gate: &str| {
            if !is_on && was_there {
                told.push(format!("{at}.{field}: dropped: it needs the feature gate {gate}"));
            }
        };
        let preemption = "WorkloadAwarePreemption";
        drop_field(self.preemption, fields.disruption_mode.is_some(), "disruptionMode", preemption);
        drop_field(self.preemption, fields.priority_class_name.is_some(), "priorityClassName", preemption);
        drop_field(self.claims, fields.resource_claims.is_some(), "resourceClaims", "DRAWorkloadResourceClaims");
        drop_field(self.topology, fields.scheduling_constraints.is_some(), "schedulingConstraints", "TopologyAwareWorkloadScheduling");
        if !self.preemption {
            (*fields.disruption_mode, *fields.priority_class_name, *fields.priority) = (None, None, None);
        }
        if !self.claims {
            *fields.resource_claims = None;
        }
        if !self.topology {
            *fields.scheduling_constraints = None;
        }
    }
}

impl Plugin for Gated {
    fn name(&self) -> &'static str {
        "Gated"
    }

    fn group(&self) -> Option<&'static str> {
        Some("scheduling.k8s.io")
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation != Operation::Create || request.info.group != "scheduling.k8s.io" || !request.subresource.is_empty() {
                return Ok(());
            }
            let mut told = Vec::new();
            if let Some(group) = request.get_mut::<PodGroup>() {
                self.drop_fields("spec", fields!(group.spec), &mut told);
            }
            if let Some(workload) = request.get_mut::<Workload>() {
                for (index, template) in workload.spec.pod_group_templates.iter_mut().enumerate() {
                    self.drop_fields(&format!("spec.podGroupTemplates[{index}]"), fields!(template), &mut told);
                }
            }
            request.record.warn(told);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_go_without_their_gate() {
        let spec = json!({"schedulingPolicy": {"basic": {}}, "disruptionMode": "PodGroup", "schedulingConstraints": {"topology": [{"key": "rack"}]}});
        let check = |gates: &[String], wanted: &[&str]| {
            let mut group: PodGroup = serde_json::from_value(json!({"spec": spec})).unwrap();
            let mut told = Vec::new();
            Gated::new(&Features::parse(gates).unwrap()).drop_fields("spec", fields!(group.spec), &mut told);
            assert_eq!(told.iter().filter_map(|text| text.split(':').next()).collect::<Vec<_>>(), wanted);
            assert_eq!(
                (group.spec.disruption_mode.is_none(), group.spec.scheduling_constraints.is_none()),
                (wanted.len() == 2, !wanted.is_empty())
            );
        };
        check(&[], &["spec.disruptionMode", "spec.schedulingConstraints"]);
        check(&["WorkloadAwarePreemption=true".into()], &["spec.schedulingConstraints"]);
        check(&["AllAlpha=true".into()], &[]);
    }
}
