//! A volume, an address or a port has one owner.

use std::collections::BTreeMap;

use super::{Verdict, require};
use crate::history::Write;
use crate::object::{Object, Objects, text};
use crate::workload::STATIC_CLASS;

/// What no other object of the same kind may hold.
fn holdings(object: &Object) -> Vec<String> {
    let held = match object.kind.as_str() {
        "Service" => vec![("cluster IP", &object.spec["clusterIP"]), ("node port", &object.spec["ports"][0]["nodePort"])],
        "PersistentVolumeClaim" if object.phase() == "Bound" => vec![("volume", &object.spec["volumeName"])],
        // Each simulated node has its own pod network.
        "Pod" if object.phase() == "Running" => {
            vec![(object.node(), &object.status["podIP"]), (object.node(), &object.container()["ports"][0]["hostPort"])]
        }
        _ => Vec::new(),
    };
    held.into_iter().filter(|(_, value)| !value.is_null()).map(|(scope, value)| format!("{scope} {value}")).collect()
}

pub fn check(write: &Write, objects: &Objects) -> Verdict {
    let (object, before) = (&write.object, write.old.as_deref().map(holdings).unwrap_or_default());
    for held in holdings(object).iter().filter(|held| !before.contains(held)) {
        for other in objects.of(&object.kind).filter(|other| other.meta.uid != object.meta.uid) {
            require!(!holdings(other).contains(held), SingleOwner, [object, other], "{object} and {other} both hold {held}");
        }
    }
    Ok(())
}

/// While the scheduler binds a pod's volume, it publishes its choice as `nominatedNodeName`. A node has one static volume, so this identifies the
/// volume. By node: the UIDs of the pod and the claim.
#[derive(Clone, Default)]
pub struct Promises(BTreeMap<String, (String, String)>);

impl Promises {
    pub fn check(&mut self, write: &Write, objects: &Objects) -> Verdict {
        let pod = &write.object;
        let nominated = |pod: &Object| text(&pod.status["nominatedNodeName"]).to_owned();
        // The scheduler may withdraw a promise when something that it involves is deleted.
        if write.is_deletion() || write.is_removal {
            self.0.clear();
        }
        let claim = objects.claim_of(pod).filter(|claim| claim.spec["storageClassName"] == STATIC_CLASS && !claim.is_terminating());
        let Some(claim) = claim.filter(|_| write.begins(|pod| !nominated(pod).is_empty())) else { return Ok(()) };
        let node = nominated(pod);
        if let Some((rival, rival_claim)) = self.0.insert(node.clone(), (pod.meta.uid.clone(), claim.meta.uid.clone()))
            && let Some(rival) = objects.by_uid("Pod", &rival).filter(|rival| rival.is_active() && nominated(rival) == node)
        {
            require!(
                rival_claim == claim.meta.uid,
                SingleOwner,
                [pod, rival, claim],
                "the volume of {node} is promised to {rival} and {pod}"
            );
        }
        Ok(())
    }
}
