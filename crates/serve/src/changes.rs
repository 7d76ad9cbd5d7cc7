//! Upstream's changes without a feature gate.

use api::release::Change;

/// `/flagz` and `/statusz` are also served as `config.k8s.io/v1alpha1`.
pub const STRUCTURED_ZPAGES: Change = Change::since(35);
/// They are served as `v1beta1`, and `v1alpha1` is deprecated.
pub const BETA_ZPAGES: Change = Change::since(36);
