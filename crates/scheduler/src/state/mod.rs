//! The cluster as plugins see it: nodes with what their pods take, pods with what they ask for, the queue of pods to place. No I/O.

pub mod affinity;
pub mod budgets;
pub mod cache;
pub mod counts;
pub mod devices;
pub mod groups;
pub mod journal;
pub mod names;
pub mod node;
pub mod nominations;
pub mod order;
pub mod owners;
pub mod pod;
pub mod pod_affinity;
pub mod queue;
pub mod resources;
pub mod selection;
pub mod sparse;
pub mod spread;
pub mod tally;
pub mod topology;
pub mod volumes;

pub use cache::Cache;
pub use node::NodeInfo;
pub use pod::PodInfo;
pub use queue::Queue;
pub use resources::Resources;
