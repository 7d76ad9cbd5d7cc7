//! What upstream's controllers changed between releases without a feature gate.

use api::release::Change;

/// With HPAScaleToZero, each rescale sets the condition ScaledToZero.
pub const SCALED_TO_ZERO_CONDITION: Change = Change::since(36);
/// A storage version migration updates the status of its CustomResourceDefinition.
pub const MIGRATION_UPDATES_CRD: Change = Change::since(36);
/// A Job asks for a PodGroup in `spec.scheduling`. Earlier, its parallelism and completion mode decided.
pub const JOB_SCHEDULING_FIELD: Change = Change::since(37);
/// A StatefulSet with the strategy OnDelete advances `status.currentRevision`.
pub const ON_DELETE_COMPLETES: Change = Change::since(37);
/// Only bound PersistentVolumeClaims get the condition Unused.
pub const UNUSED_ONLY_IF_BOUND: Change = Change::since(37);
