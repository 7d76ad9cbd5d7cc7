//! Differences between Kubernetes releases that have no feature gate of their own.

use api::release::Change;

pub const EXTERNAL_IPS_GATE: Change = Change::since(36);
