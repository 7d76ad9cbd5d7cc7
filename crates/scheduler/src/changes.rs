//! What upstream's scheduler changed between releases without a feature gate.

use api::release::Change;

/// Nodes that satisfy an earlier `firstAvailable` alternative score higher.
pub const SCORES_DEVICE_ALTERNATIVES: Change = Change::since(35);
/// NodeResourcesBalancedAllocation scores the change in balance, not the resulting balance.
pub const SCORES_BALANCE_CHANGE: Change = Change::since(36);
/// The FailedScheduling message names the node chosen for preemption.
pub const REPORTS_PREEMPTION: Change = Change::since(37);
/// The condition PodGroupScheduled is named PodGroupInitiallyScheduled.
pub const INITIALLY_SCHEDULED: Change = Change::since(37);
/// DeviceTaintRules are served without `--runtime-config`, so startup can wait for them.
pub const TAINT_RULES_SERVED: Change = Change::since(37);
