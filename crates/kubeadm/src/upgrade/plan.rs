//! `kubeadm upgrade plan`: which parts have another version than this program, and what stands in the way. Changes nothing.

use std::path::PathBuf;

use anyhow::{Context, Result};
use api::core::v1::Node;
use api::release::Release;
use clap::Args;
use client::{Api, Client, ResourceExt};
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::config::{KUBERNETES_VERSION, to_yaml};
use crate::connection;
use crate::printed::Printed;
use crate::text::{print, say, table};
use crate::uploaded::cluster_configuration;

/// Kubelets may be this many minor versions older than the API server, and none newer (https://kubernetes.io/releases/version-skew-policy/).
const KUBELETS_BEHIND: i64 = 3;

#[derive(Debug, clap::Args)]
pub struct Plan {
    /// The version to upgrade to; by default the next minor version, up to kubeadm's
    version: Option<String>,
    /// The kubeconfig file to use when talking to the cluster
    #[arg(long, default_value = connection::ADMIN)]
    kubeconfig: PathBuf,
    /// A kubeadm configuration file with an UpgradeConfiguration
    #[arg(long)]
    config: Option<PathBuf>,
    /// Print the cluster's configuration, too
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    print_config: Option<bool>,
    #[command(flatten)]
    printed: Printed,
    #[command(flatten)]
    _idle: Idle,
}

/// A plan checks nothing that could be ignored, and knows no pre-release versions.
#[derive(Debug, Args)]
struct Idle {
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_experimental_upgrades: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_release_candidate_upgrades: Option<bool>,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    etcd_upgrade: Option<bool>,
    #[arg(long, hide = true, value_delimiter = ',')]
    ignore_preflight_errors: Vec<String>,
}

/// A part of the cluster: its name, its node, its version.
type Part = (String, String, String);

pub async fn run(options: Plan) -> Result<()> {
    let wanted = super::check_version(options.version.as_deref().unwrap_or_default())?;
    let told = super::configuration(options.config.as_deref())?.plan;
    let (client, is_text) = (connection::connect(&options.kubeconfig).await?, options.printed.is_text());
    if is_text {
        say!("[upgrade/config] Reading configuration from the \"kubeadm-config\" ConfigMap in namespace \"kube-system\"...");
    }
    let cluster = cluster_configuration(&client).await?;
    if is_text && options.print_config.or(told.print_config) == Some(true) {
        print(&to_yaml(&cluster)?);
    }
    let next = Release::all().find(|release| *release > cluster.release() && *release <= Release::DEFAULT);
    let target = wanted.or(next).unwrap_or(cluster.release()).git_version();
    let (configured, server) = (cluster.kubernetes_version, version_of(&client).await?);
    if !is_text {
        let mut parts = vec![("kube-apiserver".to_owned(), String::new(), server)];
        parts.extend(kubelets(&client).await?);
        return options.printed.objects("UpgradePlan", vec![as_output(&parts, target)]);
    }
    say!("[upgrade/versions] Cluster version: {}", server.trim_start_matches('v'));
    say!("[upgrade/versions] kubeadm version: {KUBERNETES_VERSION}\n");
    let mut parts = vec![("kube-apiserver".to_owned(), String::new(), server), ("kubeadm-config".to_owned(), String::new(), configured)];
    parts.extend(kubelets(&client).await?);
    print(&plan(&parts, target));
    let obstacles = [obstacles(&parts, target), removed_apis(&client, target).await?].concat();
    if !obstacles.is_empty() {
        say!("\nProblems that block the upgrade:\n{}", obstacles.iter().map(|line| format!("  - {line}")).collect::<Vec<_>>().join("\n"));
    }
    Ok(())
}

/// As upstream tells it to programs: nothing where all have this version.
fn as_output(parts: &[Part], target: &str) -> Value {
    let others = parts.iter().filter(|(.., version)| version != target);
    let component = |(name, node, version): &Part| {
        let mut told = json!({ "name": name, "currentVersion": version, "newVersion": target });
        if !node.is_empty() {
            told["nodeName"] = node.as_str().into();
        }
        told
    };
    let components: Vec<Value> = others.map(component).collect();
    let upgrade = json!({ "description": "a version that this binary serves", "components": components });
    json!({ "availableUpgrades": if components.is_empty() { Vec::new() } else { vec![upgrade] }, "configVersions": [] })
}

async fn kubelets(client: &Client) -> Result<Vec<Part>> {
    let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await.context("listing nodes")?;
    let part = |node: &Node| {
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        ("kubelet".to_owned(), node.name_any(), info.map(|info| info.kubelet_version.clone()).unwrap_or_default())
    };
    Ok(nodes.iter().map(part).collect())
}

/// Versions in the cluster that do not go together with this one.
pub async fn in_the_way(client: &Client, target: &str) -> Result<Vec<String>> {
    let mut parts = vec![("kube-apiserver".to_owned(), String::new(), version_of(client).await?)];
    parts.extend(kubelets(client).await?);
    Ok(obstacles(&parts, target))
}

async fn version_of(client: &Client) -> Result<String> {
    let text =
        client.request_text(http::Request::get("/version").body(Vec::new())?).await.context("asking the API server for its version")?;
    let version: Value = serde_json::from_str(&text).context("the API server's version")?;
    Ok(version["gitVersion"].as_str().unwrap_or_default().to_owned())
}

fn plan(parts: &[Part], target: &str) -> String {
    let others: Vec<&Part> = parts.iter().filter(|(.., version)| version != target).collect();
    if others.is_empty() {
        return format!(
            "All parts of the cluster have this version, {target}: there is nothing to upgrade but this binary itself, by: kubeadm upgrade apply\n"
        );
    }
    let mut rows = vec![["COMPONENT", "NODE", "CURRENT", "TARGET"].map(str::to_owned).to_vec()];
    rows.extend(others.into_iter().map(|(part, node, version)| vec![part.clone(), node.clone(), version.clone(), target.to_owned()]));
    format!("{}\nYou can now apply the upgrade by executing the following command:\n\n\tkubeadm upgrade apply {target}\n", table(&rows))
}

fn minor(version: &str) -> Option<i64> {
    let mut numbers = version.trim_start_matches('v').split('.');
    (numbers.next()? == "1").then_some(())?;
    numbers.next()?.parse().ok()
}

/// Versions that may not work together.
fn obstacles(parts: &[Part], target: &str) -> Vec<String> {
    let Some(to) = minor(target) else { return Vec::new() };
    let of = |(part, node, version): &Part| {
        let from = minor(version)?;
        match part.as_str() {
            "kubelet" if from > to => Some(format!("the kubelet of {node} is {version}, newer than the API server would be")),
            "kubelet" if to - from > KUBELETS_BEHIND => Some(format!(
                "the kubelet of {node} is {version}: an API server {target} supports none that is more than {KUBELETS_BEHIND} minor versions older. Upgrade it first"
            )),
            "kube-apiserver" if to - from > 1 => {
                Some(format!("{part} is {version}: minor versions are upgraded one at a time, v1.{} is the next", from + 1))
            }
            "kube-apiserver" if from > to => {
                Some(format!("{part} is {version}, newer than {target}: a minor version downgrade loses the newer fields"))
            }
            _ => None,
        }
    };
    parts.iter().filter_map(of).collect()
}

/// Versions of APIs that clients still ask for and that the target version has no more. The API server counts them.
async fn removed_apis(client: &Client, target: &str) -> Result<Vec<String>> {
    let request = http::Request::get("/metrics").body(Vec::new())?;
    let metrics = client.request_text(request).await.context("asking the API server which deprecated APIs are in use")?;
    Ok(asked_for(&metrics, target))
}

/// Out of the metric `apiserver_requested_deprecated_apis`.
fn asked_for(metrics: &str, target: &str) -> Vec<String> {
    let lines = metrics.lines().filter_map(|line| line.strip_prefix("apiserver_requested_deprecated_apis{"));
    let found = lines.filter_map(|line| {
        let (labels, value) = line.split_once('}')?;
        let label = |name: &str| {
            labels.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"')).unwrap_or_default()
        };
        let gone = minor(label("removed_release"))?;
        (value.trim() != "0" && gone <= minor(target)?).then(|| {
            let group = if label("group").is_empty() { String::new() } else { format!("{}/", label("group")) };
            format!(
                "a client uses {} of {group}{}, which v{} no longer serves",
                label("resource"),
                label("version"),
                label("removed_release")
            )
        })
    });
    let mut found: Vec<String> = found.collect();
    found.sort();
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(part: &str, node: &str, version: &str) -> Part {
        (part.into(), node.into(), version.into())
    }

    #[test]
    fn only_other_versions_are_listed() {
        assert!(plan(&[part("kubelet", "a", KUBERNETES_VERSION)], KUBERNETES_VERSION).contains("nothing to upgrade"));
        let text = plan(&[part("kubelet", "a", KUBERNETES_VERSION), part("kubelet", "b", "v1.35.2")], KUBERNETES_VERSION);
        assert_eq!(
            text.lines().nth(1).map(|line| line.split_whitespace().collect::<Vec<_>>()),
            Some(vec!["kubelet", "b", "v1.35.2", KUBERNETES_VERSION])
        );
        assert!(text.contains("kubeadm upgrade apply v"));
    }

    #[test]
    fn for_programs() {
        let told = as_output(&[part("kubelet", "a", KUBERNETES_VERSION), part("kubelet", "b", "v1.35.2")], KUBERNETES_VERSION);
        assert_eq!(told["availableUpgrades"][0]["components"].as_array().unwrap().len(), 1);
        assert_eq!(told["availableUpgrades"][0]["components"][0]["nodeName"], "b");
        assert_eq!(as_output(&[], KUBERNETES_VERSION)["availableUpgrades"], json!([]));
    }

    #[test]
    fn what_stands_in_the_way() {
        let check = |name: &str, version: &str, words: &str| {
            let found = obstacles(&[part(name, "a", version)], "v1.36.0");
            assert_eq!(found.len(), usize::from(!words.is_empty()), "{name} {version}: {found:?}");
            assert!(found.iter().all(|line| line.contains(words)), "{found:?}");
        };
        check("kubelet", "v1.33.1", "");
        check("kubelet", "v1.32.1", "Upgrade it first");
        check("kubelet", "v1.37.0", "newer");
        check("kube-apiserver", "v1.35.9", "");
        check("kube-apiserver", "v1.34.9", "v1.35 is the next");
        let metrics = "apiserver_requested_deprecated_apis{group=\"policy\",removed_release=\"1.25\",resource=\"podsecuritypolicies\",subresource=\"\",version=\"v1beta1\"} 1\n\
            apiserver_requested_deprecated_apis{group=\"x\",removed_release=\"1.40\",resource=\"y\",subresource=\"\",version=\"v1\"} 1\n";
        assert_eq!(asked_for(metrics, "v1.36.0"), ["a client uses podsecuritypolicies of policy/v1beta1, which v1.25 no longer serves"]);
    }
}
