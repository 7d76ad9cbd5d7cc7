//! Scores a node by the share of its storage that a pod's unbound claims would use (KEP-4049).

use std::collections::BTreeMap;

use api::volumes;

use super::Waiting;
use crate::plugins::shares::on_curve;
use crate::state::NodeInfo;

/// Requested and available bytes, by StorageClass.
type Usage<'a> = BTreeMap<Option<&'a str>, (i128, i128)>;

/// The mean over the classes. Provisioning capacity counts only if no claim gets an existing volume.
pub(super) fn by_capacity(claims: &[Waiting], node: &NodeInfo, shape: &[(i64, i64)]) -> i64 {
    let (mut existing, mut provisioned, mut taken) = (Usage::new(), Usage::new(), Vec::new());
    for waiting in claims {
        let (class, requested) = (waiting.class.metadata.name.as_deref(), i128::from(volumes::requested(&waiting.claim).unwrap_or(0)));
        let mut local = waiting.volumes.iter().filter(|(_, affinity)| affinity.required_holds(&node.name, node.labels()));
        let offers = waiting.room.iter().flatten().filter(|(topology, _)| topology.matches(node.labels()));
        if let Some((volume, _)) = local.find(|(volume, _)| !taken.contains(&&volume.metadata.name)) {
            taken.push(&volume.metadata.name);
            let usage = existing.entry(class).or_default();
            *usage = (usage.0 + requested, usage.1 + i128::from(volumes::capacity(volume).unwrap_or(0)));
        } else if let Some(capacity) = offers.map(|(_, bytes)| *bytes).max() {
            let usage = provisioned.entry(class).or_default();
            *usage = (usage.0 + requested, capacity.into());
        }
    }
    let usage = if existing.is_empty() { provisioned } else { existing };
    let percentages = usage.values().map(|(requested, capacity)| (requested * 100).checked_div(*capacity).unwrap_or(100).clamp(0, 100));
    let sum: i64 = percentages.map(|percentage| on_curve(shape, percentage as i64)).sum();
    (sum as f64 / usage.len().max(1) as f64).round() as i64
}
