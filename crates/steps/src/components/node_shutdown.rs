//! Enables the kubelet's graceful node shutdown by default, which upstream leaves off.

use anyhow::Result;
use serde_json::json;

/// Ubuntu's unattended-upgrades package caps logind's delay at this value.
const GRACE_PERIOD: &str = "30s";
const CRITICAL_PODS: &str = "10s";

pub fn is_supported() -> bool {
    host::systemd::manages_this_host() && host::systemd::system_bus().exists()
}

/// Adds the default periods, unless the operator has set another total, periods by priority, or has disabled the feature gate.
pub fn with_defaults(options: kubelet::Options) -> Result<kubelet::Options> {
    let mut defaults =
        kubelet::Given::of(&json!({ "shutdownGracePeriod": GRACE_PERIOD, "shutdownGracePeriodCriticalPods": CRITICAL_PODS }))?;
    defaults.patch(options.defaults.clone());
    let candidate = kubelet::Options { defaults, ..options.clone() };
    let applies = candidate.resolve().is_ok_and(|settings| settings.effective["shutdownGracePeriod"] == GRACE_PERIOD);
    Ok(if applies { candidate } else { options })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_settings_replace_the_defaults() {
        let check = |configured, expected: &[u32]| {
            let options = kubelet::Options { defaults: kubelet::Given::of(&configured).unwrap(), ..kubelet::Options::default() };
            let stages = with_defaults(options).unwrap().resolve().unwrap().shutdown;
            assert_eq!(stages.iter().map(|stage| stage.seconds).collect::<Vec<_>>(), expected, "{configured}");
        };
        check(json!({}), &[20, 10]);
        check(json!({ "shutdownGracePeriod": "10s" }), &[10, 0]);
        check(json!({ "shutdownGracePeriod": "0s" }), &[]);
        check(json!({ "shutdownGracePeriodByPodPriority": [{ "priority": 0, "shutdownGracePeriodSeconds": 7 }] }), &[7]);
        check(json!({ "featureGates": { "GracefulNodeShutdown": false, "GracefulNodeShutdownBasedOnPodPriority": false } }), &[]);
    }
}
