//! `featureGates`, and the settings that depend on a gate.

use api::features::{Features, Gate};
use api::release::Release;
use serde_json::Value;

use super::ConfigError;
use super::fields::FIELDS;

/// Upstream refuses most of these without their gate. Nodes have started with them, so they are ignored with a warning.
const GATED: &[(&str, Gate)] = &[
    ("crashLoopBackOff.maxContainerRestartPeriod", Gate::KubeletCrashLoopBackOffMax),
    ("enableSystemLogQuery", Gate::NodeLogQuery),
    ("imageMaximumGCAge", Gate::ImageMaximumGCAge),
    ("memoryReservationPolicy", Gate::MemoryQoS),
    ("memoryThrottlingFactor", Gate::MemoryQoS),
    ("serverTLSBootstrap", Gate::RotateKubeletServerCertificate),
    ("topologyManagerPolicyOptions", Gate::TopologyManagerPolicyOptions),
];

/// Reads the gates of a whole configuration, and resets the settings whose gate is off.
pub fn apply(release: Release, whole: &mut Value) -> Result<Features, ConfigError> {
    let given: Vec<String> =
        whole["featureGates"].as_object().into_iter().flatten().map(|(name, is_on)| format!("{name}={is_on}")).collect();
    let features = Features::parse(release, &given).map_err(|cause| ConfigError::Invalid(format!("featureGates: {cause}")))?;
    for warning in features.warnings() {
        tracing::warn!("{warning}");
    }
    for field in FIELDS {
        let Some((setting, gate)) = GATED.iter().find(|(name, gate)| *name == field.name && !features.has(*gate)) else { continue };
        let value = setting.split('.').fold(&mut *whole, |value, part| &mut value[part]);
        if std::mem::replace(value, field.default()) != field.default() {
            tracing::warn!("{setting} is ignored: it requires feature gate {gate}");
        }
    }
    Ok(features)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Given, Options};

    #[test]
    fn a_setting_needs_its_gate() {
        let config = json!({"crashLoopBackOff": {"maxContainerRestartPeriod": "5s"}, "enableSystemLogQuery": true, "imageMaximumGCAge": "1h",
            "memoryReservationPolicy": "TieredReservation", "memoryThrottlingFactor": 0.5, "serverTLSBootstrap": true,
            "topologyManagerPolicyOptions": {"prefer-closest-numa-nodes": "true"}});
        for (setting, gate) in GATED {
            let is_default = |is_on: bool| {
                let given = Given::of(&config).unwrap().with(&json!({"featureGates": {gate.name(): is_on}})).unwrap();
                let settings = Options { given, emulated_version: Release::of(34), ..Options::default() }.resolve().unwrap();
                let value = setting.split('.').fold(&settings.effective, |value, part| &value[part]);
                FIELDS.iter().any(|field| field.name == *setting && field.default() == *value)
            };
            assert_eq!([is_default(true), is_default(false)], [false, true], "{setting}");
        }
    }
}
