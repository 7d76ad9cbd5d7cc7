//! Asking a cluster from outside how far it is: used by `up` and `join` to wait and by `status` to report. Uses a kubeconfig like any client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use api::core::v1::{Node, Service};
use client::Api;
use kube::Client;
use node_state::Installation;
use node_state::config::Addon;
use node_state::report::Stage;

/// A hung server must not hang `up`. One whose store says nothing answers after 2 s that it is not ready.
const PATIENCE: Duration = Duration::from_secs(3);

/// An error and its causes, without the debug dump that the client library adds to API errors.
pub fn explain(error: &anyhow::Error) -> String {
    kubeadm::words(error)
}

pub async fn connect(kubeconfig: &Path) -> Result<Client> {
    ensure!(kubeconfig.exists(), "{} does not exist yet", kubeconfig.display());
    client::from_kubeconfig(kubeconfig, "oxikube", None).await.with_context(|| format!("reading {}", kubeconfig.display()))
}

/// The verbose list of checks.
pub async fn readyz(client: &Client) -> Result<String> {
    let request = http::Request::get("/readyz?verbose").body(Vec::new()).context("a fixed request")?;
    match tokio::time::timeout(PATIENCE, client.request_text(request)).await.context("the API server does not respond")? {
        Err(kube::Error::Api(status)) if status.message.contains("[-]") => {
            let failed: Vec<&str> = status.message.split("[-]").skip(1).filter_map(|check| check.split(' ').next()).collect();
            bail!("the API server is not ready; failing checks: {}", failed.join(", "))
        }
        response => response.context("requesting /readyz"),
    }
}

/// Whether the node's kubelet has reported Ready since the given time.
pub async fn node_ready(client: &Client, name: &str, since: jiff::Timestamp) -> Result<()> {
    let node = tokio::time::timeout(PATIENCE, Api::<Node>::all(client.clone()).get(name))
        .await
        .context("the API server does not respond")?
        .with_context(|| format!("getting node {name}"))?;
    // If the clock was stepped back during boot, the heartbeat cannot be judged.
    let now = base::clock::now();
    let is_fresh = (since.as_second()..=now.as_second()).contains(&ready_since(&node)?.as_second()) || now < since;
    ensure!(is_fresh, "the kubelet has not reported its status yet");
    Ok(())
}

/// The last heartbeat of a node that is Ready.
pub fn ready_since(node: &Node) -> Result<jiff::Timestamp> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let ready = node.status.iter().flat_map(|status| status.conditions.iter().flatten()).find(|condition| condition.type_ == "Ready");
    let ready = ready.with_context(|| format!("node {name} has not reported yet"))?;
    ensure!(ready.status == "True", "node {name} is not Ready: {}", ready.message.as_deref().unwrap_or_default());
    Ok(ready.last_heartbeat_time.as_ref().map(|time| time.0).unwrap_or_default())
}

/// Asks the cluster's DNS service for `kubernetes.default.svc`.
pub async fn dns(client: &Client, domain: &str) -> Result<()> {
    let service = tokio::time::timeout(PATIENCE, Api::<Service>::namespaced(client.clone(), "kube-system").get("kube-dns"))
        .await
        .context("the API server does not respond")?
        .context("getting the service kube-system/kube-dns")?;
    let address: IpAddr = service
        .spec
        .and_then(|s| s.cluster_ip)
        .context("kube-dns has no cluster IP")?
        .parse()
        .context("kube-dns has an invalid cluster IP")?;
    let any: IpAddr = if address.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    let query = query(&format!("kubernetes.default.svc.{domain}"), address.is_ipv6());
    let socket = tokio::net::UdpSocket::bind(SocketAddr::new(any, 0)).await.context("opening a UDP socket")?;
    socket.connect(SocketAddr::new(address, 53)).await.context("reaching cluster DNS")?;
    socket.send(&query).await.context("querying cluster DNS")?;
    let mut answer = [0u8; 512];
    let length = tokio::time::timeout(Duration::from_millis(250), socket.recv(&mut answer))
        .await
        .context("cluster DNS does not respond")?
        .context("reading the cluster DNS response")?;
    ensure!(length > 12 && answer[..2] == query[..2], "unexpected response from cluster DNS");
    let (code, answers) = (answer[3] & 0x0f, u16::from_be_bytes([answer[6], answer[7]]));
    ensure!(code == 0 && answers > 0, "cluster DNS cannot resolve kubernetes.default (rcode {code})");
    Ok(())
}

/// A DNS question for the address of `name`: its A or AAAA record (RFC 1035 section 4, RFC 3596).
fn query(name: &str, is_v6: bool) -> Vec<u8> {
    let id: u16 = (base::clock::unix_ms() & 0xffff) as u16;
    let mut message = Vec::with_capacity(64);
    message.extend_from_slice(&id.to_be_bytes());
    message.extend_from_slice(&[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend_from_slice(label.as_bytes());
    }
    message.extend_from_slice(&[0, 0, if is_v6 { 28 } else { 1 }, 0, 1]);
    message
}

/// Nothing that depends on software which the operator has yet to install is awaited.
pub fn stages(node: &Installation) -> Vec<Stage> {
    if node.is_witness() {
        return vec![Stage::ApiServer];
    }
    let has_dns = node.config.has(Addon::Coredns) && node.config.has(Addon::KubeProxy);
    let stages = [(Stage::ApiServer, true), (Stage::NodeReady, !node.config.has_external_cni()), (Stage::Dns, has_dns)];
    stages.into_iter().filter_map(|(stage, is_awaited)| is_awaited.then_some(stage)).collect()
}

/// Whether the API server responds, and has no Node of this name.
pub async fn is_unregistered(node: &Installation) -> bool {
    let get = async { anyhow::Ok(Api::<Node>::all(connect(&node.kubeconfig()).await?).get_opt(node.name()).await?) };
    !node.is_witness() && matches!(tokio::time::timeout(PATIENCE, get).await, Ok(Ok(None)))
}

/// Probes one stage of a node that has been running for a while.
pub async fn still_ready(node: &Installation, stage: Stage) -> Result<()> {
    let client = connect(&node.kubeconfig()).await?;
    match stage {
        Stage::ApiServer => readyz(&client).await.map(drop),
        Stage::NodeReady => node_ready(&client, node.name(), jiff::Timestamp::UNIX_EPOCH).await,
        Stage::Dns => dns(&client, &node.config.service_dns_domain).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_wire_format() {
        let message = query("a.bc", false);
        assert_eq!(&message[2..], [1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, b'a', 2, b'b', b'c', 0, 0, 1, 0, 1]);
    }
}
