//! Looks for the cluster that a machine is to join, as `kubeadm join` does, and for what its nodes have in common. Writes nothing.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use api::core::v1::{ConfigMap, Node};
use client::Api;
use ipnet::IpNet;
pub use kubeadm::discovery::url;
use kubeadm::discovery::{Advice, Believed, cluster_info, credentials, of_file};
use kubeadm::token::{Token, hash_of_authority};
use pki::Kubeconfig;
use serde::Deserialize;

use crate::joining::Common;
use crate::node::Networking;
use crate::options::{JoinOptions, NodeOptions};
use crate::per_family::PerFamily;

const PATIENCE: Duration = Duration::from_secs(10);
const ADVICE: Advice = Advice { line: "oxikube token", status: "oxikube status" };

/// A cluster that is believed.
pub struct Found {
    pub endpoint: String,
    pub ca_pem: String,
    /// With the token: for the kubelet's first request.
    pub credentials: Kubeconfig,
    pub networking: Networking,
    /// What the first `oxikube up` was told.
    pub common: Common,
}

impl Found {
    /// A node's options: unless it is told, its pods are on the cluster's network.
    pub fn with_network(&self, told: &NodeOptions) -> NodeOptions {
        NodeOptions { network: told.network.or(self.common.network), ..told.clone() }
    }
}

/// Looks for the cluster and whether a node `name` can join it. All that is wrong is told at once.
pub async fn discover(options: &JoinOptions, server: &str, name: &str) -> Result<Found, Vec<anyhow::Error>> {
    if let Some(path) = &options.discovery_file {
        let believed = of_file(path, options.token.as_deref().unwrap_or_default()).map_err(|error| vec![error])?;
        return inside(believed, name).await.map_err(|error| vec![error]);
    }
    let mut faults = Vec::new();
    let mut keep = |result: Result<()>| faults.extend(result.err());
    let url = url(server);
    let token = match &options.token {
        Some(token) => {
            token.parse::<Token>().map_err(|why| anyhow!("--token: {why}. On the cluster's machine, `oxikube token` prints one"))
        }
        None => Err(anyhow!("--token is needed. On the cluster's machine, `oxikube token` prints the whole line")),
    };
    if options.discovery_token_ca_cert_hash.is_empty() && !options.discovery_token_unsafe_skip_ca_verification {
        keep(Err(anyhow!(
            "--discovery-token-ca-cert-hash is needed, so that no other server is believed. On the cluster's machine, `oxikube token` prints it. \
             To do without: --discovery-token-unsafe-skip-ca-verification"
        )));
    }
    let (url, token) = match (url, token) {
        (Ok(url), Ok(token)) => (url, token),
        (url, token) => {
            keep(url.map(drop));
            keep(token.map(drop));
            return Err(faults);
        }
    };
    let info = match cluster_info(&url, &token, ADVICE).await {
        Ok(info) => info,
        Err(error) => {
            keep(Err(error));
            return Err(faults);
        }
    };
    faults.extend(info.faults(&token, &url, &options.discovery_token_ca_cert_hash, ADVICE));
    if !faults.is_empty() {
        return Err(faults);
    }
    // The server that the cluster is known by may be gone; the one that was typed answers.
    if url != info.endpoint {
        client::servers::know(&info.endpoint, &[url.trim_start_matches("https://").to_owned()]);
    }
    let credentials = credentials(&info.endpoint, &info.ca_pem, &token);
    inside(Believed { endpoint: info.endpoint, ca_pem: info.ca_pem, credentials }, name).await.map_err(|error| vec![error])
}

/// By which name the cluster at `server` is known now, if it is the one with this authority. For a node that is in it already.
pub async fn name_of(options: &JoinOptions, server: &str, ca_pem: &str) -> Result<Option<String>> {
    let own = hash_of_authority(ca_pem)?;
    let (url, Some(token)) = (url(server)?, &options.token) else { return Ok(None) };
    if !options.discovery_token_ca_cert_hash.iter().any(|hash| hash.eq_ignore_ascii_case(&own)) {
        return Ok(None);
    }
    let token = token.parse::<Token>().map_err(|why| anyhow!("--token: {why}"))?;
    let info = cluster_info(&url, &token, ADVICE).await?;
    match info.faults(&token, &url, &options.discovery_token_ca_cert_hash, ADVICE).into_iter().next() {
        Some(fault) => Err(fault),
        None => Ok(Some(info.endpoint)),
    }
}

/// The part of kubeadm's ClusterConfiguration that a node needs.
#[derive(Deserialize)]
struct Configuration {
    networking: ConfiguredNetworking,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfiguredNetworking {
    dns_domain: String,
    pod_subnet: String,
    service_subnet: String,
}

/// Believing the authority only.
async fn inside(Believed { endpoint, ca_pem, credentials }: Believed, name: &str) -> Result<Found> {
    let client = kubeadm::discovery::connect(&credentials).await?;
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
    let map = tokio::time::timeout(PATIENCE, maps.get("kubeadm-config")).await.map_err(anyhow::Error::from).and_then(|found| Ok(found?));
    let map =
        map.with_context(|| format!("the cluster says that its API server is {endpoint}; that does not answer with its configuration"))?;
    let mut data = map.data.unwrap_or_default();
    let common = Common::read(&data);
    let text = data.remove("ClusterConfiguration").context("the ConfigMap kube-system/kubeadm-config has no ClusterConfiguration")?;
    let known: Configuration =
        yaml::read(&text).map_err(anyhow::Error::msg).context("the ClusterConfiguration of kube-system/kubeadm-config")?;
    let taken = Api::<Node>::all(client).get_opt(name).await.context("asking whether the node's name is free")?;
    if taken.is_some_and(|node| is_ready(&node)) {
        bail!(
            "the cluster has a node {name} already, and it is Ready. Give this machine another name with --node-name; if that node is gone for good: kubectl delete node {name}"
        );
    }
    let ConfiguredNetworking { dns_domain, pod_subnet, service_subnet } = known.networking;
    let ranges = |what: &str, text: &str| text.parse::<PerFamily<IpNet>>().map_err(|error| anyhow!("the cluster's {what} range: {error}"));
    let networking = Networking { service_cidr: ranges("Service", &service_subnet)?, pod_cidr: ranges("pod", &pod_subnet)?, dns_domain };
    Ok(Found { endpoint, ca_pem, credentials, networking, common })
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
