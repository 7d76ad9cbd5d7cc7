//! Checks of the cluster, as a client on this node sees it.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use api::core::v1::Node;
use client::{Api, Client, ResourceExt};
use node_state::Installation;
use node_state::report::{Check, Member, Stage};
use steps::probe;

const TIMEOUT: Duration = Duration::from_secs(5);

pub async fn members(node: &Installation, members: &[Member]) -> Vec<Check> {
    let check = async |member: &Member| {
        let role = if member.is_leader {
            "leader"
        } else if member.is_learner {
            "learner"
        } else {
            "follower"
        };
        let title = format!("{} ({}) {}", member.name, member.id, member.client_urls.join(","));
        let reached = tokio::time::timeout(TIMEOUT, kubeadm::members::among(&node.layout.pki(), &member.client_urls)).await;
        let result = reached.ok().and_then(Result::ok).with_context(|| format!("{title} does not respond"));
        Check::of("etcd member", result.map(|_| format!("{title}, {role}")))
    };
    futures::future::join_all(members.iter().map(check)).await
}

pub fn quorum(members: &[Member]) -> Option<Check> {
    let voters: Vec<&Member> = members.iter().filter(|member| !member.is_learner).collect();
    let remedy = match voters.iter().any(|member| member.witness().is_some()) {
        true => "Add a control plane: oxikube token --control-plane",
        false => "Add a third control plane, or a witness: oxikube token --witness",
    };
    (voters.len() == 2).then(|| Check::warning("quorum", format!("etcd has two members, so losing either stops the API. {remedy}")))
}

fn version(own: &Installation, nodes: &[Node]) -> Check {
    let release = |node: &Node| node.status.as_ref()?.node_info.as_ref()?.kubelet_version.parse::<api::release::Release>().ok();
    match nodes.iter().filter(|node| release(node).is_some_and(|release| release != own.release())).count() {
        0 => Check::of("kubernetes", Ok(own.release().to_string())),
        count => Check::warning(
            "kubernetes",
            format!("{}, but {count} node(s) differ. To finish a change, repeat `oxikube upgrade --kubernetes-version`", own.release()),
        ),
    }
}

pub async fn checks(node: &Installation) -> Vec<Check> {
    let ready = async {
        let client = probe::connect(&node.kubeconfig()).await?;
        probe::readyz(&client).await.map(|_| client)
    };
    let client = match ready.await {
        Ok(client) => client,
        Err(error) => return vec![Check::of("api server", Err(error))],
    };
    let mut checks = vec![Check::of("api server", node.api_url())];
    match tokio::time::timeout(TIMEOUT, nodes(node, &client)).await.context("the API server does not respond").flatten() {
        Ok(nodes) => checks.extend(nodes.iter().map(|node| Check::of("node", accepts_pods(node))).chain([version(node, &nodes)])),
        Err(error) => checks.push(Check::of("nodes", Err(error))),
    }
    if probe::stages(node).contains(&Stage::Dns) {
        let query = || probe::dns(&client, &node.config.service_dns_domain);
        // One lost datagram is no failure.
        let result = if query().await.is_ok() { Ok(()) } else { query().await };
        checks.push(Check::of("dns", result.map(|()| "resolves kubernetes.default".into())));
    }
    if node.is_control_plane() {
        checks.push(workloads(&client).await);
    }
    checks
}

/// At most a warning: a broken application must not make its node look failed.
async fn workloads(client: &Client) -> Check {
    const NAME: &str = "workloads";
    const SHOWN: usize = 5;
    let problems = match tokio::time::timeout(TIMEOUT, why::diagnose(client, &why::Query::Cluster)).await {
        Ok(Ok(report)) if report.healthy => return Check::of(NAME, Ok("no problems found".into())),
        Ok(Ok(report)) if report.findings.is_empty() => "some objects could not be read".into(),
        Ok(Ok(report)) => {
            let headlines: String = report.findings.iter().take(SHOWN).map(|finding| finding.headline() + "\n").collect();
            format!("{headlines}{} problem(s) in total", report.findings.len())
        }
        Ok(Err(error)) => format!("not checked: {error}"),
        Err(_) => format!("not checked within {} s", TIMEOUT.as_secs()),
    };
    Check::warning(NAME, format!("{problems}. Run: oxikube why -A"))
}

/// All nodes on a control plane; on a worker, its own.
async fn nodes(node: &Installation, client: &Client) -> Result<Vec<Node>> {
    let api = Api::<Node>::all(client.clone());
    Ok(if node.is_control_plane() { api.list(&Default::default()).await?.items } else { vec![api.get(node.name()).await?] })
}

fn accepts_pods(node: &Node) -> Result<String> {
    probe::ready_since(node)?;
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    match conditions.find(|condition| condition.type_.ends_with("Pressure") && condition.status == "True") {
        Some(condition) => bail!("node {} has {}", node.name_any(), condition.type_),
        None => Ok(node.name_any()),
    }
}
