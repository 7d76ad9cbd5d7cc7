//! Upstream's changes without a feature gate.

use api::release::Change;

/// The roles of nodes and users also cover `events.k8s.io`.
pub const EVENTS_GROUP_IN_ROLES: Change = Change::since(35);
/// The leader election roles no longer cover ConfigMaps.
pub const LEASE_ONLY_LOCKS: Change = Change::since(35);
/// DeviceTaintRules have their own gate.
pub const TAINT_RULES_GATE: Change = Change::since(35);
/// The storage version migrator no longer watches.
pub const MIGRATOR_WITHOUT_WATCH: Change = Change::since(35);

/// The migrator maintains `status.storedVersions` of CRDs.
pub const MIGRATOR_PATCHES_CRDS: Change = Change::since(36);
/// The volume controllers no longer read the Service of the Portworx plugin.
pub const NO_PORTWORX: Change = Change::since(36);
/// The PVC protection controller may set the `Unused` condition.
pub const PVC_PROTECTION_WRITES_STATUS: Change = Change::since(36);
/// PodGroup is a kind of its own.
pub const POD_GROUPS: Change = Change::since(36);
/// The PodResizeValidator admission plugin.
pub const RESIZE_ADMISSION: Change = Change::since(36);

/// The migrator uses merge patches, which cannot create an object.
pub const MIGRATOR_WITHOUT_CREATE: Change = Change::since(37);
/// The node lifecycle controller reads Leases with its own permissions.
pub const NODE_CONTROLLER_READS_LEASES: Change = Change::since(37);
/// Resource pool status counts tainted devices.
pub const POOL_STATUS_READS_TAINTS: Change = Change::since(37);
/// A gang's size can change, and the PodGroupWorkloadExists and JobValidation admission plugins are gone.
pub const MUTABLE_GANGS: Change = Change::since(37);
/// A node may request pod certificates only from the signers that the pod names.
pub const NODE_SIGNER_RESTRICTION: Change = Change::since(37);
/// CSINode has a status subresource.
pub const CSI_NODE_STATUS: Change = Change::since(37);
/// An unsafe delete may be a dry run, and that of a readable object is a conflict.
pub const UNSAFE_DELETE_IN_STORAGE: Change = Change::since(37);
