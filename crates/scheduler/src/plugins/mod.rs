//! The plugins, a file each, and the registry with upstream's default order and weights (pkg/scheduler/apis/config/v1/default_plugins.go).

mod balanced_allocation;
mod default_preemption;
pub mod dynamic_resources;
pub mod gang_scheduling;
mod image_locality;
mod inter_pod_affinity;
mod node_affinity;
mod node_declared_features;
mod node_name;
mod node_ports;
mod node_resources_fit;
mod node_unschedulable;
mod node_volume_limits;
mod pod_topology_spread;
mod scheduling_gates;
mod shares;
pub mod taint_toleration;
pub mod topology_placement;
mod volume_binding;
mod volume_restrictions;
mod volume_zone;

pub use self::balanced_allocation::NodeResourcesBalancedAllocation;
pub use self::default_preemption::DefaultPreemption;
pub use self::inter_pod_affinity::InterPodAffinity;
pub use self::node_affinity::NodeAffinity;
pub use self::node_resources_fit::NodeResourcesFit;
pub use self::pod_topology_spread::PodTopologySpread;
pub use self::shares::{Strategy, Weighted};
pub use self::volume_binding::VolumeBinding;
use api::features::{Features, Gate};

use crate::framework::Plugin;

/// The default profile: plugins with the weights of their scores.
pub fn defaults(features: &Features) -> Vec<(Box<dyn Plugin>, i64)> {
    let mut plugins: Vec<(Box<dyn Plugin>, i64)> = vec![
        (Box::new(scheduling_gates::SchedulingGates), 0),
        (Box::new(node_unschedulable::NodeUnschedulable), 0),
        (Box::new(node_name::NodeName), 0),
        (Box::new(taint_toleration::TaintToleration), 3),
        (Box::new(node_affinity::NodeAffinity::default()), 2),
        (Box::new(node_ports::NodePorts), 0),
        (Box::new(node_resources_fit::NodeResourcesFit::default()), 1),
        (Box::new(volume_restrictions::VolumeRestrictions), 0),
        (Box::new(node_volume_limits::NodeVolumeLimits), 0),
        (Box::<VolumeBinding>::default(), 1),
        (Box::new(volume_zone::VolumeZone), 0),
        (Box::new(pod_topology_spread::PodTopologySpread::default()), 2),
        (Box::new(inter_pod_affinity::InterPodAffinity::default()), 2),
        (Box::<dynamic_resources::DynamicResources>::default(), 2),
        (Box::new(default_preemption::DefaultPreemption::default()), 0),
        (Box::new(balanced_allocation::NodeResourcesBalancedAllocation::default()), 1),
        (Box::new(image_locality::ImageLocality), 1),
    ];
    plugins.retain(|(plugin, _)| plugin.name() != dynamic_resources::NAME || features.has(Gate::DynamicResourceAllocation));
    if features.has(Gate::NodeDeclaredFeatures) {
        plugins.push((Box::new(node_declared_features::NodeDeclaredFeatures), 0));
    }
    if features.has(Gate::GenericWorkload) && features.has(Gate::GangScheduling) {
        plugins.push((Box::new(gang_scheduling::GangScheduling), 0));
        if features.has(Gate::TopologyAwareWorkloadScheduling) {
            plugins.push((Box::new(topology_placement::TopologyPlacement), 0));
        }
    }
    plugins
}

/// Points that upstream has as plugins but that the cycle does itself: they cannot be switched off, but a configuration may name them.
pub const BUILT_IN: &[&str] = &["PrioritySort", "DefaultBinder", "PodGroupPodsCount"];

/// Plugins that are there only with their feature gate. A configuration may name them.
pub const ABSENT: &[&str] = &["DynamicResources", "GangScheduling", "NodeDeclaredFeatures", "TopologyPlacementGenerator"];

#[cfg(test)]
mod tests;
