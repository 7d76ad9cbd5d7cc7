//! The node's part of a volume expansion, as the claim's status records it for external-resizer (KEP-1790). Pure.

use api::Quantity;
use api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::driver::failed;
use super::state::is_final;
use crate::pod::resources::units;

const PENDING: &str = "FileSystemResizePending";
const NODE_ERROR: &str = "NodeResizeError";
const IN_PROGRESS: &str = "NodeResizeInProgress";

#[derive(Clone, Debug)]
pub struct Expansion {
    pub claim: PersistentVolumeClaim,
    pub capacity: Quantity,
}

fn conditions(claim: &PersistentVolumeClaim) -> impl Iterator<Item = &PersistentVolumeClaimCondition> {
    claim.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

impl Expansion {
    /// `None` unless the claim is waiting for a node to expand it to the volume's `capacity`.
    pub fn of(claim: &PersistentVolumeClaim, capacity: &Quantity) -> Option<Self> {
        let is_due = match claim.status.as_ref().and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage")) {
            Some(state) => state == "NodeResizePending" || state == IN_PROGRESS,
            // Older resizers set only the condition.
            None => conditions(claim).any(|condition| condition.type_ == PENDING && condition.status == "True"),
        };
        is_due.then(|| Self { claim: claim.clone(), capacity: capacity.clone() })
    }

    /// The merge patch for the outcome of NodeExpandVolume.
    pub fn patch(&self, error: Option<&Status>) -> Value {
        let without = |types: &[&str]| -> Vec<Value> {
            conditions(&self.claim)
                .filter(|condition| !types.contains(&condition.type_.as_str()))
                .map(|condition| json!(condition))
                .collect()
        };
        let status = match error {
            None => json!({
                "capacity": {"storage": self.capacity},
                "conditions": without(&[PENDING, NODE_ERROR, "Resizing", "ControllerResizeError"]),
                "allocatedResourceStatuses": {"storage": null},
            }),
            Some(error) if is_final(error) => {
                let message = format!("failed to expand pvc with {}", failed(error.clone()));
                let mut conditions = without(&[NODE_ERROR]);
                conditions
                    .push(json!({"type": NODE_ERROR, "status": "True", "message": message, "lastTransitionTime": crate::pod::api_now()}));
                let state = if self.is_infeasible(error) { "NodeResizeInfeasible" } else { IN_PROGRESS };
                json!({"conditions": conditions, "allocatedResourceStatuses": {"storage": state}})
            }
            Some(_) => json!({"allocatedResourceStatuses": {"storage": IN_PROGRESS}}),
        };
        json!({"status": status})
    }

    /// Giving up lets the resizer start again, which the user asks for by changing the request after a failure.
    fn is_infeasible(&self, error: &Status) -> bool {
        let requested = self.claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
        let has_failed_before = conditions(&self.claim).any(|condition| condition.type_ == NODE_ERROR);
        matches!(error.code(), Code::InvalidArgument | Code::OutOfRange | Code::NotFound)
            || has_failed_before && units(requested) != units(Some(&self.capacity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expansion(requested: &str, state: &str) -> Option<Expansion> {
        let conditions = [PENDING, NODE_ERROR, "ModifyingVolume"].map(|type_| json!({"type": type_, "status": "True"}));
        let claim = json!({"spec": {"resources": {"requests": {"storage": requested}}},
            "status": {"conditions": conditions, "allocatedResourceStatuses": {"storage": state}}});
        Expansion::of(&serde_json::from_value(claim).unwrap(), &Quantity("9Gi".into()))
    }

    #[test]
    fn failures_are_recorded_and_success_clears_them() {
        assert!(expansion("9Gi", "NodeResizeInfeasible").is_none() && expansion("9Gi", "ControllerResizeInProgress").is_none());
        for (requested, code, state) in [
            ("9Gi", Code::OutOfRange, "NodeResizeInfeasible"),
            ("9Gi", Code::PermissionDenied, IN_PROGRESS),
            ("5Gi", Code::PermissionDenied, "NodeResizeInfeasible"),
            ("5Gi", Code::DeadlineExceeded, IN_PROGRESS),
        ] {
            let patch = expansion(requested, IN_PROGRESS).unwrap().patch(Some(&Status::new(code, "")));
            assert_eq!(patch["status"]["allocatedResourceStatuses"]["storage"], state, "{requested} {code:?}");
        }
        let patch = expansion("9Gi", "NodeResizePending").unwrap().patch(None);
        assert_eq!(patch["status"]["conditions"], json!([{"type": "ModifyingVolume", "status": "True"}]));
    }
}
