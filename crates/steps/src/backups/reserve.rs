//! How much of a disk a backup or a restore must leave to the node.

use std::path::Path;

use kubelet::eviction::thresholds::disk_reserve;
use node_state::{Installation, Layout};
use trash::{Amount, Space};

use crate::components;

/// The default eviction threshold, for a host that has no node yet.
const DEFAULT_BYTES: u64 = 1 << 30;
/// For what pods write until the backup or restore has given up and removed its files.
const HEADROOM_BYTES: u64 = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// A backup with volumes, or on a schedule.
    Routine,
    /// A restore of volumes, which may fill their own disk as they did before.
    Refill,
    /// The datastore at an operator's request, which must also work on a node that is short of space.
    Rescue,
}

/// What must stay free on the disk of `path`: the kubelet's eviction thresholds on the node's disks, and room for pods on the volumes' disk.
pub fn of(path: &Path, layout: &Layout, node: Option<&Installation>, urgency: Urgency) -> trash::Result<Amount> {
    let space = Space::of(path)?;
    let holds = |other: &Path| Space::of(other).is_ok_and(|other| space.is_shared_with(other.capacity.bytes, other.available.bytes));
    let reserve = if [layout.kubelet(), layout.data.join("containerd"), layout.store(), layout.etcd()].iter().any(|own| holds(own)) {
        let settings = node.and_then(|node| components::kubelet(node, &node.addresses().ok()?).ok()?.resolve().ok());
        let default = Amount { bytes: DEFAULT_BYTES, inodes: space.capacity.inodes / 100 };
        let thresholds = settings.map_or(default, |settings| disk_reserve(&settings.eviction, space.capacity));
        Amount { bytes: thresholds.bytes.saturating_add(HEADROOM_BYTES), ..thresholds }
    } else if urgency != Urgency::Refill && holds(&layout.volumes()) {
        for_volumes(space)
    } else {
        Amount::default()
    };
    Ok(if urgency == Urgency::Rescue && !space.has(reserve) { Amount::default() } else { reserve })
}

/// The kubelet does not watch a separate volumes disk, but pods fail when it is full.
pub fn for_volumes(space: Space) -> Amount {
    Amount { bytes: (space.capacity.bytes / 20).min(5 << 30), inodes: space.capacity.inodes / 100 }
}
