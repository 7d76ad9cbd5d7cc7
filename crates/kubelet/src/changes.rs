//! What upstream's kubelet changed between releases without a feature gate.

use api::features::{Features, Gate};
use api::release::Change;

pub const STRICT_CPU_RESERVATION_IS_STABLE: Change = Change::since(35);
pub const MAX_NUMA_NODES_IS_STABLE: Change = Change::since(35);
pub const UNCORE_CACHE_ALIGNMENT_IS_STABLE: Change = Change::since(36);
pub const CERTIFICATE_REQUESTS_USE_PKCS10: Change = Change::since(36);
pub const MEMORY_RESERVATION_POLICY: Change = Change::since(36);
/// No default throttling factor, `memory.high` for BestEffort containers and whole pods, and stale values are cleared.
pub const MEMORY_QOS_BETA: Change = Change::since(37);
pub const DECIMAL_STORAGE_CAPACITY: Change = Change::since(37);
pub const LOGS_CHECK_THE_METHOD: Change = Change::since(37);
pub const MORE_SAFE_SYSCTLS: Change = Change::since(37);
pub const NODE_EVENTS_HAVE_THE_UID: Change = Change::since(37);
pub const NODE_REPORTS_USER_NAMESPACE: Change = Change::since(37);
pub const PULL_SECRET_EVENT_ON_FAILURE_ONLY: Change = Change::since(37);
pub const SANDBOX_CONDITION_HAS_A_MESSAGE: Change = Change::since(37);
pub const SIDECARS_HAVE_STORAGE_LIMITS: Change = Change::since(37);

/// For fixes that oxikube also has in the releases before their gate.
pub fn is_turned_off(features: &Features, gate: Gate) -> bool {
    gate.spec(features.release()).is_some() && !features.has(gate)
}
