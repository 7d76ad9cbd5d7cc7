//! `--feature-gates`: which of upstream's features are enabled in one release.

mod gate;
#[cfg(test)]
mod support_tests;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use gate::{Gate, Spec, Support};

use crate::release::{Change, Release};

/// Gates that upstream removed by merging them into another.
const MERGED: &[(Gate, Gate)] = &[(Gate::GangScheduling, Gate::GenericWorkload), (Gate::WorkloadAwarePreemption, Gate::GenericWorkload)];

/// In no served release, but oxikube 0.3.0 accepted it.
const LEGACY: &str = "LegacySidecarContainers";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GateError {
    #[error("component not registered: {0}")]
    Component(String),
    #[error("missing bool value for {0}")]
    NoValue(String),
    #[error("invalid value of {name}={text}, err: strconv.ParseBool: parsing {text:?}: invalid syntax")]
    Value { name: String, text: String },
    #[error("unrecognized feature gate: {0}")]
    Unknown(String),
    #[error("unrecognized feature gate: {0} is newer than Kubernetes {1}")]
    TooNew(Gate, Release),
    #[error("cannot set feature gate {0} to false, feature is locked to true")]
    Locked(Gate),
}

/// A release and the state of its gates. Cloning it and reading a gate are cheap.
#[derive(Clone, PartialEq, Eq)]
pub struct Features {
    release: Release,
    /// By `Gate as usize`.
    requested: Arc<[bool]>,
    warnings: Arc<[String]>,
}

impl Default for Features {
    fn default() -> Self {
        Self::of(Release::DEFAULT)
    }
}

impl std::fmt::Debug for Features {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.release, self.changed().collect::<Vec<_>>())
    }
}

impl Features {
    /// The defaults of a release.
    pub fn of(release: Release) -> Self {
        Self { release, requested: Gate::all().map(|gate| gate.default_in(release)).collect(), warnings: Arc::default() }
    }

    /// Parses items such as `A=true` and `kube:B=false`.
    pub fn parse(release: Release, given: &[String]) -> Result<Self, GateError> {
        let settings = given.iter().filter(|pair| !pair.trim().is_empty()).map(|pair| setting(pair));
        let mut settings: BTreeMap<&str, bool> = settings.collect::<Result<_, _>>()?;
        let (mut features, mut warnings) = (Self::of(release), Vec::new());
        for (name, stage) in [("AllAlpha", "alpha"), ("AllBeta", "beta")] {
            let Some(value) = settings.remove(name) else { continue };
            let gates = Gate::all().filter(|gate| gate.spec(release).is_some_and(|spec| spec.stage == stage && !spec.is_locked));
            features = gates.fold(features, |features, gate| features.with(gate, value));
        }
        for (name, value) in settings {
            match Gate::named(name).map(|gate| (gate, gate.spec(release))) {
                None if name != LEGACY => return Err(GateError::Unknown(name.into())),
                Some((gate, None)) if !gate.is_removed_in(release) => return Err(GateError::TooNew(gate, release)),
                // Upstream refuses the settings that only warn here, but nodes have started with them since 0.3.0.
                None | Some((_, None)) => warnings.push(format!("feature gate {name} is ignored: Kubernetes {release} no longer has it")),
                Some((gate, Some(spec))) if spec.is_locked && value != spec.default => {
                    if spec.stage == "ga" {
                        return Err(GateError::Locked(gate));
                    }
                    warnings.push(format!("feature gate {name} is ignored: it is locked to {}", spec.default));
                }
                Some((gate, Some(spec))) => {
                    if value && spec.default && gate.support() == Support::Unsupported {
                        warnings.extend(gate.warning(value));
                    }
                    features = features.with(gate, value);
                }
            }
        }
        warnings.extend(features.changed().filter_map(|(gate, value)| gate.warning(value)));
        warnings.extend(features.unmet_dependencies());
        Ok(Self { warnings: warnings.into(), ..features })
    }

    /// Sets one gate without the checks of [`Self::parse`].
    #[must_use]
    pub fn with(mut self, gate: Gate, value: bool) -> Self {
        let merged = MERGED.iter().filter(|(old, new)| *new == gate && old.is_removed_in(self.release)).map(|(old, _)| *old);
        for gate in merged.chain([gate]) {
            Arc::make_mut(&mut self.requested)[gate as usize] = value;
        }
        self
    }

    pub fn release(&self) -> Release {
        self.release
    }

    pub fn includes(&self, change: Change) -> bool {
        self.release.includes(change)
    }

    /// Whether the gate is enabled. A gate is off before its first release, and keeps its last default after its removal.
    /// An unsupported gate can be enabled too: the API server then stores its fields for the programs that implement it.
    #[inline]
    pub fn has(&self, gate: Gate) -> bool {
        self.requested[gate as usize]
    }

    /// For `kubernetes_feature_enabled`: the name and stage of each gate of the release, and whether the feature really acts.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        Gate::all().filter_map(|gate| {
            let acts = match gate.support() {
                Support::Unsupported => false,
                Support::AlwaysOn => true,
                Support::Implemented | Support::NotApplicable => self.has(gate),
            };
            Some((gate.name(), gate.spec(self.release)?.stage, acts))
        })
    }

    /// The gates of the release that differ from their defaults.
    pub fn changed(&self) -> impl Iterator<Item = (Gate, bool)> {
        Gate::all()
            .map(|gate| (gate, self.has(gate)))
            .filter(|(gate, value)| gate.spec(self.release).is_some_and(|spec| spec.default != *value))
    }

    /// One sentence for each setting that does not do what it asks for. Components log them at startup.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    fn unmet_dependencies(&self) -> impl Iterator<Item = String> {
        Gate::all().filter(|gate| self.has(*gate)).flat_map(move |gate| {
            let missing = gate.spec(self.release).into_iter().flat_map(|spec| spec.needs).filter(|other| !self.has(**other));
            missing.map(move |other| format!("feature gate {gate} is enabled, but depends on {other}, which is disabled"))
        })
    }
}

fn setting(pair: &str) -> Result<(&str, bool), GateError> {
    let pair = match pair.trim().split_once(':') {
        Some(("kube", pair)) => pair,
        Some((component, _)) => return Err(GateError::Component(component.into())),
        None => pair.trim(),
    };
    let (name, text) = pair.split_once('=').ok_or_else(|| GateError::NoValue(pair.into()))?;
    Ok((name.trim(), boolean(text.trim()).ok_or_else(|| GateError::Value { name: name.into(), text: text.into() })?))
}

/// As Go's strconv.ParseBool.
pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(minor: u8, given: &str) -> Result<Features, GateError> {
        Features::parse(Release::of(minor), &given.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn gates_follow_the_release_and_the_flag() {
        for (minor, given, gate, expected) in [
            (36, "", Gate::GenericWorkload, false),
            (36, "kube:GenericWorkload=true", Gate::GenericWorkload, true),
            (36, "AllAlpha=true", Gate::GenericWorkload, true),
            (34, "AllAlpha=true", Gate::GenericWorkload, false),
            (36, "GenericWorkload=F,AllAlpha=true", Gate::GenericWorkload, false),
            (36, "AllAlpha=true", Gate::ClusterTrustBundle, false),
            (36, "AllBeta=true", Gate::ClusterTrustBundle, true),
            (37, "", Gate::ClusterTrustBundle, true),
            (37, "", Gate::SidecarContainers, true),
            (36, "GenericWorkload=true", Gate::GangScheduling, false),
            (37, "GenericWorkload=true", Gate::GangScheduling, true),
            (36, "AllowServiceExternalIPs=false", Gate::AllowServiceExternalIPs, false),
            (36, "GitRepoVolumeDriver=true", Gate::GitRepoVolumeDriver, false),
        ] {
            assert_eq!(parse(minor, given).unwrap().has(gate), expected, "1.{minor} {given}");
        }
    }

    #[test]
    fn invalid_settings_are_refused() {
        for (given, expected) in [
            ("MyOwn=true", "unrecognized feature gate: MyOwn"),
            ("HPAGeneration=true", "unrecognized feature gate: HPAGeneration is newer than Kubernetes 1.36"),
            ("WatchList", "missing bool value for WatchList"),
            ("WatchList=yes", "invalid value of WatchList=yes, err: strconv.ParseBool: parsing \"yes\": invalid syntax"),
            ("SidecarContainers=false", "cannot set feature gate SidecarContainers to false, feature is locked to true"),
            ("wardle:A=true", "component not registered: wardle"),
        ] {
            assert_eq!(parse(36, given).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn settings_without_effect_warn() {
        for (given, expected) in [
            ("CBORServingAndStorage=true", "CBORServingAndStorage is not supported"),
            ("WindowsCPUAndMemoryAffinity=true", "does not apply"),
            ("TopologyAwareHints=true", "no longer has it"),
            ("LegacySidecarContainers=false", "no longer has it"),
            ("GitRepoVolumeDriver=true", "locked to false"),
            ("GangScheduling=true", "depends on GenericWorkload"),
        ] {
            assert!(parse(36, given).unwrap().warnings().concat().contains(expected), "{given}");
        }
        assert!(Release::all().all(|release| parse(release.minor(), "WatchList=true").unwrap().warnings().is_empty()));
    }

    #[test]
    fn an_unsupported_gate_is_reported_as_off() {
        assert!(parse(36, "AllAlpha=true").unwrap().all().any(|row| row == ("CBORServingAndStorage", "alpha", false)));
    }
}
