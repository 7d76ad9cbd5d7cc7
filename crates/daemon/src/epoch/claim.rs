//! One host per worker. A cloned disk has the node's name and certificate, and so has a moved one. The difference is whether the node's Lease is
//! still being renewed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::coordination::v1::Lease;
use api::core::v1::Node;
use client::{Api, Client, ResourceExt};
use kube::api::{Patch, PatchParams};
use node_state::Installation;
use node_state::epoch::{Fence, Record};
use node_state::report::Stage;
use serde_json::json;
use sha2::{Digest, Sha256};
use steps::join::rejoin::internal_address;

use super::{fence, record};
use crate::supervisor::{Exit, Supervisor};

/// On a Node: a digest of its host's fingerprint.
const ANNOTATION: &str = "oxikube.io/host";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct Claim {
    node: Arc<Installation>,
    client: Client,
    supervisor: Supervisor,
    host: String,
}

/// Returns once this host may act as the node. Runs before any component that writes.
pub async fn acquire(node: &Arc<Installation>, client: &Client, supervisor: &Supervisor) -> Result<()> {
    let known = Record::read(node)?;
    let (host, mut is_contested) = (known.this_host(), known.fence.is_some() || known.is_from_other_host());
    let digest = hex::encode(&Sha256::digest(&host)[..16]);
    let claim = Claim { node: node.clone(), client: client.clone(), supervisor: supervisor.clone(), host: digest };
    // On its usual host a node starts without the API server, for the sake of static pods.
    while let Err(error) = claim.arbitrate(&mut is_contested).await
        && is_contested
    {
        let cause = steps::probe::explain(&error);
        supervisor.waiting(Stage::ApiServer, format!("cannot check whether node {} is running on another host: {cause}", node.name()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    record(node, |record| (record.host, record.fence) = (Some(host), None));
    supervisor.keep("node-claim", move || claim.clone().hold());
    Ok(())
}

impl Claim {
    async fn get(&self) -> Result<Option<Node>> {
        Ok(tokio::time::timeout(TIMEOUT, Api::<Node>::all(self.client.clone()).get_opt(self.node.name())).await??)
    }

    fn names_other_host(&self, object: &Node) -> bool {
        object.annotations().get(ANNOTATION).is_some_and(|holder| *holder != self.host)
    }

    async fn arbitrate(&self, is_contested: &mut bool) -> Result<()> {
        let Some(object) = self.get().await? else { return Ok(()) };
        *is_contested |= self.names_other_host(&object) || self.has_kubelet_elsewhere(&object).await;
        if !*is_contested {
            return Ok(());
        }
        let mut conditions = object.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_lost = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "Unknown");
        if !is_lost && self.is_lease_renewed().await? {
            let address = internal_address(&object).map_or_else(|| "address unknown".into(), |address| address.to_string());
            fence(&self.node, &self.supervisor, Fence::Duplicate { name: self.node.name().into(), address }).await;
        }
        let Some(current) = self.get().await? else { return Ok(()) };
        anyhow::ensure!(current.annotations().get(ANNOTATION) == object.annotations().get(ANNOTATION), "another host has just claimed it");
        self.annotate(&current).await
    }

    /// Finds an original that runs an earlier release, or whose fingerprint was cloned too.
    async fn has_kubelet_elsewhere(&self, object: &Node) -> bool {
        let address = internal_address(object).filter(|address| self.node.addresses().is_ok_and(|own| !own.contains(address)));
        let port = || u16::try_from(object.status.as_ref()?.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port).ok();
        let Some(kubelet) = address.zip(port()) else { return false };
        matches!(tokio::time::timeout(POLL_INTERVAL, tokio::net::TcpStream::connect(kubelet)).await, Ok(Ok(_)))
    }

    /// Watches for two and a half heartbeats. The two hosts' clocks are not compared.
    async fn is_lease_renewed(&self) -> Result<bool> {
        let (leases, name) = (Api::<Lease>::namespaced(self.client.clone(), "kube-node-lease"), self.node.name());
        self.supervisor.waiting(Stage::ApiServer, format!("checking whether node {name} is still running on another host"));
        let first = leases.get_opt(name).await?.and_then(|lease| lease.spec);
        let seconds = first.as_ref().and_then(|spec| spec.lease_duration_seconds).unwrap_or(40);
        for _ in 0..=seconds.saturating_mul(5) / 8 {
            tokio::time::sleep(POLL_INTERVAL).await;
            if leases.get_opt(name).await?.is_some_and(|lease| lease.spec != first) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The resource version lets only one of two clones win.
    async fn annotate(&self, seen: &Node) -> Result<()> {
        let patch = json!({ "metadata": { "resourceVersion": seen.metadata.resource_version, "annotations": { ANNOTATION: self.host } } });
        Api::<Node>::all(self.client.clone()).patch(self.node.name(), &PatchParams::default(), &Patch::Merge(&patch)).await?;
        Ok(())
    }

    /// A clone may take over while this host is cut off. The restart then finds out which of them is running.
    async fn hold(self) {
        let mut backoff = base::Backoff::new(POLL_INTERVAL, CHECK_INTERVAL);
        loop {
            match self.get().await {
                Ok(Some(object)) if self.names_other_host(&object) => {
                    self.supervisor.exit(Exit::Restart("another host has claimed this node".into()));
                }
                Ok(Some(object)) if !object.annotations().contains_key(ANNOTATION) => {
                    if let Err(error) = self.annotate(&object).await {
                        tracing::debug!("cannot claim the Node; retrying: {error:#}");
                    }
                }
                _ => {}
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}
