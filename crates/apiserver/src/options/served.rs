//! Which built-in APIs are served: `--runtime-config`, and feature gates for what is not stable (apiserver/pkg/server/resourceconfig).

use api::features::{Features, boolean};
use api::release::Release;
use kinds::{KindInfo, Row};

/// Where the server keeps objects of its own.
const NEEDED: &[&str] = &[
    "v1",
    "apiextensions.k8s.io/v1",
    "apiregistration.k8s.io/v1",
    "discovery.k8s.io/v1",
    "flowcontrol.apiserver.k8s.io/v1",
    "networking.k8s.io/v1",
    "rbac.authorization.k8s.io/v1",
    "scheduling.k8s.io/v1",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Stable,
    Beta,
    Alpha,
}

fn stage(version: &str) -> Stage {
    match version {
        version if version.contains("alpha") => Stage::Alpha,
        version if version.contains("beta") => Stage::Beta,
        _ => Stage::Stable,
    }
}

/// The rows to serve.
pub fn rows(config: &[String], features: &Features) -> Result<Vec<&'static dyn Row>, String> {
    let config = config
        .iter()
        .map(|pair| pair.trim())
        .filter(|pair| !pair.is_empty())
        .map(|pair| setting(pair, features.release()))
        .collect::<Result<Vec<_>, _>>()?;
    if let [("api/all", false)] = config[..] {
        return Err("invalid key with only api/all=false".into());
    }
    let is_on = |info: &KindInfo| {
        let (version, stage) = (info.api_version(), stage(info.version));
        // What is said of less holds against what is said of more.
        let of = |key: &str| config.iter().rev().find(|(name, _)| *name == key).map(|(_, value)| *value);
        let class = match stage {
            Stage::Stable => "api/ga",
            Stage::Beta => "api/beta",
            Stage::Alpha => "api/alpha",
        };
        let resource = format!("{version}/{}", info.resource);
        let keys = [resource.as_str(), version.as_str(), class, "api/all"];
        let replaces_one = || replaced_by(info, features.release()).iter().any(|old| of(old) == Some(true));
        keys.into_iter().find_map(of).unwrap_or_else(|| stage == Stage::Stable || replaces_one())
    };
    let rows: Vec<_> = kinds::releases::rows(features).into_iter().filter(|row| is_on(row.info())).collect();
    if let Some(missing) = NEEDED.iter().find(|needed| !rows.iter().any(|row| row.info().api_version() == **needed)) {
        return Err(format!("{missing} is disabled, but the API server needs it. Add {missing}=true"));
    }
    Ok(rows)
}

/// If components read the kind in this version: its group versions that the release does not have. Enabling one of those enables
/// this one, or the scheduler would wait for PodGroups without end once the cluster's version has changed.
fn replaced_by(info: &KindInfo, release: Release) -> Vec<String> {
    let version = info.api_version();
    let is_read = api::versions::VERSIONED.iter().any(|kind| kind.kind == info.kind && kind.api_version(release) == Some(version.as_str()));
    let others = kinds::rows().iter().map(|row| row.info()).filter(|other| is_read && other.kind == info.kind);
    others.filter(|other| !kinds::releases::has(release, other)).map(KindInfo::api_version).collect()
}

/// `apps/v1=false`; without a value it is true. `api/v1` is the core group.
fn setting(pair: &str, release: Release) -> Result<(&str, bool), String> {
    let (key, text) = pair.split_once('=').unwrap_or((pair, "true"));
    let value = boolean(if text.is_empty() { "true" } else { text }).ok_or_else(|| format!("invalid value of {key}: {text}"))?;
    if matches!(key, "api/all" | "api/ga" | "api/beta" | "api/alpha" | "api/legacy") {
        return Ok((key, value));
    }
    let key = key.strip_prefix("api/").unwrap_or(key);
    let parts: Vec<&str> = key.split('/').collect();
    let (group, version) = match parts[..] {
        ["v1"] => ("", "v1"),
        ["v1", _] => ("", "v1"),
        [group, version] | [group, version, _] => (group, version),
        _ => return Err(format!("runtime-config invalid key {key}")),
    };
    let mut known = kinds::rows().iter().map(|row| row.info()).filter(|info| info.group == group).peekable();
    if known.peek().is_none() {
        return Err(format!("unknown api groups {group}"));
    }
    // A version that is gone can be switched off, as scripts do for years.
    let known: Vec<&KindInfo> = known.filter(|info| info.version == version).collect();
    if value && known.is_empty() {
        return Err(format!("group version {group}/{version} that has not been registered"));
    }
    // Not an error: the flag would keep the API server from starting once the cluster's version has changed.
    if value && !known.iter().any(|info| kinds::releases::has(release, info)) {
        tracing::warn!("--runtime-config: Kubernetes {release} does not have {key}");
    }
    Ok((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn served(config: &str, features: &str) -> Result<Vec<String>, String> {
        served_in(36, config, features)
    }

    fn served_in(minor: u8, config: &str, features: &str) -> Result<Vec<String>, String> {
        let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let rows = rows(&list(config), &Features::parse(Release::of(minor), &list(features)).unwrap())?;
        Ok(rows.iter().map(|row| format!("{}/{}", row.info().api_version(), row.info().resource)).collect())
    }

    #[test]
    fn alpha_and_beta_are_off_unless_asked_for() {
        let stable = served("", "").unwrap();
        assert!(stable.iter().all(|name| !name.contains("alpha") && !name.contains("beta")), "{stable:?}");
        let all = Release::all().flat_map(|release| served_in(release.minor(), "api/all=true", "AllAlpha=true,AllBeta=true").unwrap());
        assert_eq!(all.collect::<std::collections::BTreeSet<_>>().len(), kinds::rows().len());
        let more = |config: &str, features: &str| {
            let served = served(config, features).unwrap();
            let mut more: Vec<String> = served.into_iter().filter(|name| !stable.contains(name)).collect();
            more.sort();
            more
        };
        assert_eq!(more("storage.k8s.io/v1beta1=true", ""), ["storage.k8s.io/v1beta1/volumeattributesclasses"]);
        assert_eq!(more("networking.k8s.io/v1beta1/ipaddresses=true", ""), ["networking.k8s.io/v1beta1/ipaddresses"]);
        assert_eq!(more("scheduling.k8s.io/v1alpha2=true", ""), [""; 0]);
        let group = ["scheduling.k8s.io/v1alpha2/podgroups", "scheduling.k8s.io/v1alpha2/workloads"];
        assert_eq!(more("scheduling.k8s.io/v1alpha2", "GenericWorkload=true"), group);
        assert!(more("api/beta=true", "").iter().all(|name| name.contains("beta")));
        assert_eq!(
            more("api/beta=true,networking.k8s.io/v1beta1=false", "").iter().filter(|name| name.starts_with("networking")).count(),
            0
        );
    }

    #[test]
    fn gated_kinds_need_their_gate() {
        for (minor, resource, gate) in [
            (34, "v1alpha1/podcertificaterequests", "PodCertificateRequest"),
            (34, "v1alpha1/storageversionmigrations", "StorageVersionMigrator"),
            (35, "v1alpha1/workloads", "GenericWorkload"),
            (36, "v1beta1/clustertrustbundles", "ClusterTrustBundle"),
            (36, "v1beta2/devicetaintrules", "DRADeviceTaintRules"),
            (36, "v1beta1/leasecandidates", "CoordinatedLeaderElection"),
            (36, "v1alpha3/resourcepoolstatusrequests", "DRAResourcePoolStatus"),
            (36, "v1alpha1/storageversions", "StorageVersionAPI"),
            (37, "v1beta1/podgroups", "GenericWorkload"),
            (37, "v1alpha3/compositepodgroups", "CompositePodGroup"),
            (37, "v1alpha1/evictionrequests", "EvictionRequestAPI"),
        ] {
            let is_served =
                |value| served_in(minor, "api/all=true", &format!("{gate}={value}")).unwrap().iter().any(|name| name.ends_with(resource));
            assert_eq!([true, false].map(is_served), [true, false], "{resource}");
        }
    }

    #[test]
    fn versions_follow_the_release() {
        let raised = served_in(37, "scheduling.k8s.io/v1alpha2", "GenericWorkload=true").unwrap();
        assert!(raised.iter().any(|name| name == "scheduling.k8s.io/v1beta1/podgroups"));
        for (config, resource, expected) in [
            ("", "/v1/mutatingadmissionpolicies", [false, false, true, true]),
            ("", "/v1/clustertrustbundles", [false, false, false, true]),
            ("networking.k8s.io/v1beta1", "/v1beta1/ipaddresses", [true, true, true, false]),
        ] {
            let is_served = |minor| served_in(minor, config, "").unwrap().iter().any(|name| name.ends_with(resource));
            assert_eq!([34, 35, 36, 37].map(is_served), expected, "{resource}");
        }
    }

    #[test]
    fn what_cannot_be_is_refused() {
        let check = |config: &str, expected: &str| assert_eq!(served(config, "").unwrap_err(), expected, "{config}");
        check("api/all=false", "invalid key with only api/all=false");
        check("apps", "runtime-config invalid key apps");
        check("sea.example.com/v1=true", "unknown api groups sea.example.com");
        check("apps/v2=true", "group version apps/v2 that has not been registered");
        check("apps/v1=maybe", "invalid value of apps/v1: maybe");
        check("v1=false", "v1 is disabled, but the API server needs it. Add v1=true");
        assert!(!served("apps/v1=false,apps/v1beta1=false", "").unwrap().iter().any(|name| name.starts_with("apps/")));
    }
}
