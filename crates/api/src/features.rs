//! `--feature-gates`: upstream's names of v1.36 with their stage and default (component-base/featuregate). What reads them
//! knows those that act; of the others the log says that they have no effect.

use std::collections::BTreeMap;

/// Name, stage, `on` or `off`.
const KNOWN: &str = include_str!("features.txt");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Feature {
    name: &'static str,
    stage: &'static str,
    is_on: bool,
}

fn known() -> impl Iterator<Item = Feature> {
    KNOWN.lines().filter_map(|line| {
        let mut words = line.split(' ');
        Some(Feature { name: words.next()?, stage: words.next()?, is_on: words.next()? == "on" })
    })
}

/// What differs from the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    set: BTreeMap<&'static str, bool>,
    /// `AllAlpha` and `AllBeta`, by the stage that they are for.
    stages: BTreeMap<&'static str, bool>,
}

impl Features {
    /// Of `A=true,B=false`, perhaps with `kube:` before a name.
    pub fn parse(given: &[String]) -> Result<Self, String> {
        let mut features = Self::default();
        for pair in given.iter().map(|pair| pair.trim()).filter(|pair| !pair.is_empty()) {
            let pair = match pair.split_once(':') {
                Some(("kube", pair)) => pair,
                Some((component, _)) => return Err(format!("component not registered: {component}")),
                None => pair,
            };
            let (name, text) = pair.split_once('=').ok_or_else(|| format!("missing bool value for {pair}"))?;
            let wanted = boolean(text)
                .ok_or_else(|| format!("invalid value of {name}={text}, err: strconv.ParseBool: parsing {text:?}: invalid syntax"))?;
            match name {
                "AllAlpha" => _ = features.stages.insert("alpha", wanted),
                "AllBeta" => _ = features.stages.insert("beta", wanted),
                _ => {
                    let feature = known().find(|known| known.name == name).ok_or_else(|| format!("unrecognized feature gate: {name}"))?;
                    if feature.stage == "ga" && !wanted {
                        return Err(format!("cannot set feature gate {name} to {wanted}, feature is locked to true"));
                    }
                    features.set.insert(feature.name, wanted);
                }
            }
        }
        Ok(features)
    }

    pub fn has(&self, name: &str) -> bool {
        let Some(feature) = known().find(|known| known.name == name) else { return false };
        *self.set.get(name).or_else(|| self.stages.get(feature.stage)).unwrap_or(&feature.is_on)
    }

    /// Name, stage, and whether it is on.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        known().map(|feature| {
            let said = self.set.get(feature.name).or_else(|| self.stages.get(feature.stage));
            (feature.name, feature.stage, *said.unwrap_or(&feature.is_on))
        })
    }

    /// Names that were set to something else than their default, but for those in `acting`.
    pub fn idle(&self, acting: &[&str]) -> Vec<&'static str> {
        let is_idle =
            |feature: &Feature| self.set.get(feature.name).is_some_and(|set| *set != feature.is_on) && !acting.contains(&feature.name);
        known().filter(is_idle).map(|feature| feature.name).collect()
    }
}

/// As Go's strconv.ParseBool.
pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// As a node declares it in its status.
pub const RESTARTS_ALL: &str = "RestartAllContainersOnContainerExits";
pub const RESIZES_INIT_CONTAINERS: &str = "InPlacePodVerticalScalingInitContainers";
/// Our kubelet's `status.declaredFeatures`, which must be sorted.
pub const DECLARED: [&str; 3] = ["InPlacePodLevelResourcesVerticalScaling", RESIZES_INIT_CONTAINERS, RESTARTS_ALL];

/// What a node must have declared to be given such a pod.
pub fn needed_of_node(spec: &crate::core::v1::PodSpec) -> Vec<&'static str> {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let restarts_all =
        containers.flat_map(|one| one.restart_policy_rules.iter().flatten()).any(|rule| rule.action == "RestartAllContainers");
    let shares_network = spec.host_network == Some(true) && spec.host_users == Some(false);
    restarts_all.then_some(RESTARTS_ALL).into_iter().chain(shares_network.then_some("UserNamespacesHostNetworkSupport")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_their_stage() {
        let check = |given: &str, name: &str, expected: Result<bool, &str>| {
            let given: Vec<String> = given.split(',').map(str::to_owned).collect();
            let seen = Features::parse(&given).map(|features| features.has(name));
            assert_eq!(seen.as_ref().map_err(String::as_str), expected.as_ref().map_err(|error| *error), "{given:?}");
        };
        check("", "WatchList", Ok(true));
        check("", "GenericWorkload", Ok(false));
        check("kube:GenericWorkload=true", "GenericWorkload", Ok(true));
        check("AllAlpha=true", "GenericWorkload", Ok(true));
        check("AllAlpha=true,GenericWorkload=F", "GenericWorkload", Ok(false));
        check("AllAlpha=true", "ClusterTrustBundle", Ok(false));
        check("AllBeta=true", "ClusterTrustBundle", Ok(true));
        check("MyOwn=true", "", Err("unrecognized feature gate: MyOwn"));
        check("WatchList", "", Err("missing bool value for WatchList"));
        check("WatchList=yes", "", Err("invalid value of WatchList=yes, err: strconv.ParseBool: parsing \"yes\": invalid syntax"));
        check("SidecarContainers=true", "SidecarContainers", Ok(true));
        check("SidecarContainers=false", "", Err("cannot set feature gate SidecarContainers to false, feature is locked to true"));
        check("wardle:A=true", "", Err("component not registered: wardle"));
    }

    #[test]
    fn what_does_nothing_is_named() {
        let given = ["WatchList=true", "PodsAPI=true", "ClusterTrustBundle=true"].map(str::to_owned);
        assert_eq!(Features::parse(&given).unwrap().idle(&["ClusterTrustBundle"]), ["PodsAPI"]);
    }
}
