//! What upstream changed between releases without a feature gate.

use api::release::Change;

/// 1.34 has the library, but new expressions may use one only from the next release on.
pub const CEL_LIST_EXTENSIONS: Change = Change::since(35);
pub const PREFER_CLOSE_DEPRECATED: Change = Change::since(35);
pub const QUOTA_LIMIT_WARNING: Change = Change::since(35);
pub const DRIVER_CASE_WARNING: Change = Change::since(35);
pub const TAINT_EFFECT_NONE: Change = Change::since(35);
/// Before, devices had to be in the same ResourceSlice as their counters.
pub const COUNTERS_IN_OWN_SLICE: Change = Change::since(35);
/// See `validation::wording`.
pub const MESSAGES_1_35: Change = Change::since(35);
pub const MESSAGES_1_36: Change = Change::since(36);
pub const EXTERNAL_IPS_DEPRECATED: Change = Change::since(36);
pub const INIT_RESIZE_POLICY_CHECKED: Change = Change::since(36);
/// Before, the gates for suspended Jobs needed the Suspended condition.
pub const UNSTARTED_JOB_MUTABLE: Change = Change::since(36);
pub const MESSAGES_1_37: Change = Change::since(37);
/// The Workload API became v1beta1: gangs can be resized, and templates can be nested.
pub const WORKLOAD_V1BETA1: Change = Change::since(37);
/// Cost estimates know that names are short.
pub const CEL_NAME_LENGTH: Change = Change::since(37);
pub const TEMPLATE_NEEDS_IMAGE_REFERENCE: Change = Change::since(37);
/// Each changed field is reported, instead of the whole spec.
pub const STATEFUL_SET_IMMUTABLE_FIELDS: Change = Change::since(37);
pub const NO_SECRETS_COLUMN: Change = Change::since(35);
pub const NODE_ARCHITECTURE_CELL: Change = Change::since(36);
pub const DEFAULT_INGRESS_CLASS_CELL: Change = Change::since(36);
pub const CRD_COLUMNS: Change = Change::since(37);
pub const STORAGE_VERSION_REQUIRES_METADATA: Change = Change::since(36);
