//! How much the pods of a namespace may do, from its labels and the configuration file (pod-security-admission/api/helpers.go).

use std::collections::BTreeMap;
use std::fmt;

use api::release::Release;
use api::{FieldErrors, Path};
use serde::Deserialize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "privileged" => Some(Self::Privileged),
            "baseline" => Some(Self::Baseline),
            "restricted" => Some(Self::Restricted),
            _ => None,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

pub const PREFIX: &str = "pod-security.kubernetes.io/";
const NO_LEVEL: &str = "must be one of privileged, baseline, restricted";
const NO_VERSION: &str = "must be \"latest\" or \"v1.x\"";

/// `restricted:latest`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub level: Level,
    /// The minor version whose rules were asked for; `None`: the latest.
    pub minor: Option<u32>,
}

impl Policy {
    /// The rules that are evaluated: `latest` and later versions mean those of the served release.
    pub fn within(self, release: Release) -> Self {
        Self { minor: Some(self.minor.unwrap_or(u32::MAX).min(release.minor().into())), ..self }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            Some(minor) => write!(f, "{}:v1.{minor}", self.level.as_str()),
            None => write!(f, "{}:latest", self.level.as_str()),
        }
    }
}

/// `None`: it is no version.
fn version(text: &str) -> Option<Option<u32>> {
    if text == "latest" {
        return Some(None);
    }
    let digits = text.strip_prefix("v1.").filter(|digits| digits.bytes().all(|b| b.is_ascii_digit()))?;
    digits.parse().ok().map(Some)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policies {
    pub enforce: Policy,
    pub audit: Policy,
    pub warn: Policy,
}

impl Policies {
    /// What the labels say, and the defaults where they say nothing. Labels that cannot be read count as the strictest level where pods are
    /// refused, and as none where they are only spoken of; validation does not let them in.
    pub fn of(labels: &BTreeMap<String, String>, defaults: Self) -> Self {
        if !labels.keys().any(|key| key.starts_with(PREFIX)) {
            return defaults;
        }
        let label = |name: &str| labels.get(&format!("{PREFIX}{name}")).map(String::as_str);
        let mut policies = defaults;
        let levels = ["enforce", "audit", "warn"].map(|mode| label(mode).map(Level::parse));
        let versions = ["enforce-version", "audit-version", "warn-version"].map(|mode| label(mode).map(|text| version(text).flatten()));
        let modes = [&mut policies.enforce, &mut policies.audit, &mut policies.warn];
        for ((policy, (level, version)), otherwise) in
            modes.into_iter().zip(levels.into_iter().zip(versions)).zip([Level::Restricted, Level::Privileged, Level::Privileged])
        {
            policy.level = level.map_or(policy.level, |level| level.unwrap_or(otherwise));
            policy.minor = version.unwrap_or(policy.minor);
        }
        // Who writes a Deployment is told at once what its pods will be refused for.
        if levels[2].is_none() && levels[0].flatten().is_some_and(|level| level > policies.warn.level) {
            policies.warn.level = policies.enforce.level;
            policies.warn.minor = versions[2].unwrap_or(policies.enforce.minor);
        }
        policies
    }

    /// Whether nothing is forbidden and nothing spoken of.
    pub fn is_open(&self) -> bool {
        [self.enforce, self.audit, self.warn].iter().all(|policy| policy.level == Level::Privileged)
    }

    /// Those that the labels ask for: `enforce=restricted:latest, warn=...`.
    pub fn asked(&self, labels: &BTreeMap<String, String>) -> String {
        let modes = [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)];
        let asked =
            modes.iter().filter(|(mode, policy)| policy.level != Level::Privileged && labels.contains_key(&format!("{PREFIX}{mode}")));
        asked.map(|(mode, policy)| format!("{mode}={policy}")).collect::<Vec<_>>().join(", ")
    }
}

pub fn validate(labels: &BTreeMap<String, String>) -> FieldErrors {
    let mut errors = FieldErrors::default();
    let path = Path::new("metadata").child("labels");
    for mode in ["enforce", "audit", "warn"] {
        let (level, of) = (format!("{PREFIX}{mode}"), format!("{PREFIX}{mode}-version"));
        if let Some(text) = labels.get(&level).filter(|text| Level::parse(text).is_none()) {
            errors.invalid(&path.key(&level), text, NO_LEVEL);
        }
        if let Some(text) = labels.get(&of).filter(|text| version(text).is_none()) {
            errors.invalid(&path.key(&of), text, NO_VERSION);
        }
    }
    errors
}

/// The plugin's part of `--admission-control-config-file`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Configuration {
    /// As the labels have it, without their prefix.
    defaults: BTreeMap<String, String>,
    pub exemptions: Exemptions,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Exemptions {
    pub usernames: Vec<String>,
    pub namespaces: Vec<String>,
    pub runtime_classes: Vec<String>,
}

impl Configuration {
    pub fn check(&self) -> Result<(), String> {
        let mut errors = FieldErrors::default();
        let path = Path::new("defaults");
        for (name, text) in self.defaults.iter().filter(|(_, text)| !text.is_empty()) {
            match name.as_str() {
                "enforce" | "audit" | "warn" if Level::parse(text).is_none() => errors.invalid(&path.child(name), text, NO_LEVEL),
                "enforce-version" | "audit-version" | "warn-version" if version(text).is_none() => {
                    errors.invalid(&path.child(name), text, NO_VERSION);
                }
                "enforce" | "audit" | "warn" | "enforce-version" | "audit-version" | "warn-version" => {}
                _ => errors.forbidden(&path.child(name), "unknown field"),
            }
        }
        errors.0.first().map_or(Ok(()), |error| Err(error.to_string()))
    }

    /// For namespaces without labels. Each mode is what it says: warnings follow the level that is enforced only where a label sets that.
    pub fn defaults(&self) -> Policies {
        let text = |name: &str| self.defaults.get(name).map_or("", String::as_str);
        let policy = |mode: &str| Policy {
            level: Level::parse(text(mode)).unwrap_or_default(),
            minor: version(text(&format!("{mode}-version"))).flatten(),
        };
        Policies { enforce: policy("enforce"), audit: policy("audit"), warn: policy("warn") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(list: &[(&str, &str)]) -> BTreeMap<String, String> {
        list.iter().map(|(key, value)| (format!("{PREFIX}{key}"), (*value).to_owned())).collect()
    }

    #[test]
    fn labels_and_defaults_make_the_policy() {
        let check = |list: &[(&str, &str)], expected: [&str; 3]| {
            let defaults = Configuration { defaults: [("audit".to_owned(), "baseline".to_owned())].into(), ..Configuration::default() };
            let found = Policies::of(&labels(list), defaults.defaults());
            assert_eq!([found.enforce, found.audit, found.warn].map(|policy| policy.to_string()), expected, "{list:?}");
        };
        check(&[], ["privileged:latest", "baseline:latest", "privileged:latest"]);
        check(&[("enforce", "restricted")], ["restricted:latest", "baseline:latest", "restricted:latest"]);
        check(&[("enforce", "restricted"), ("enforce-version", "v1.30")], ["restricted:v1.30", "baseline:latest", "restricted:v1.30"]);
        check(&[("enforce", "baseline"), ("warn", "privileged")], ["baseline:latest", "baseline:latest", "privileged:latest"]);
        check(&[("enforce", "?"), ("audit", "?"), ("warn", "?")], ["restricted:latest", "privileged:latest", "privileged:latest"]);
    }

    #[test]
    fn labels_are_checked() {
        let check = |list: &[(&str, &str)], expected: usize| assert_eq!(validate(&labels(list)).0.len(), expected, "{list:?}");
        check(&[("enforce", "baseline"), ("enforce-version", "v1.30"), ("warn-version", "latest")], 0);
        check(&[("enforce", "lax"), ("audit-version", "v1."), ("warn-version", "1.30")], 3);
    }
}
