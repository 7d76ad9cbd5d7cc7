//! High availability: converting a standalone datastore, reconciling etcd's membership, and sharing cluster-wide settings.

pub mod address;
pub mod conversion;
pub mod membership;
pub mod settings;
