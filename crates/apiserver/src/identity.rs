//! The identity Lease by which each API server is known in `kube-system` (KEP-1965).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::coordination::v1::{Lease, LeaseSpec};
use api::meta::v1::MicroTime;
use client::Api;
use kube::api::{DeleteParams, PostParams, Preconditions};
use sha2::{Digest, Sha256};

use crate::Objects;

const PEER_ADDRESS: &str = "kubernetes.io/peer-advertise-address";
const LABEL: &str = "apiserver.kubernetes.io/identity";
const COMPONENT: &str = "kube-apiserver";
const NAMESPACE: &str = "kube-system";
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const DURATION_SECONDS: i32 = 3600;

#[derive(Clone)]
pub struct ServerIdentity {
    /// The name of the Lease. It survives a restart.
    pub id: String,
    hostname: String,
    /// The Leases as they were stored when this server started.
    inherited: OnceLock<Vec<Arc<Lease>>>,
}

impl ServerIdentity {
    pub fn new(hostname: Option<String>) -> Self {
        let hostname = hostname.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned());
        let mut hash = Sha256::new();
        for part in [hostname.as_str(), COMPONENT] {
            hash.update((part.len() as u16).to_be_bytes());
            hash.update(part);
        }
        let bits = hash.finalize().iter().take(16).fold(0u128, |bits, byte| bits << 8 | u128::from(*byte));
        let base32 = (0..128).step_by(5).map(|at| char::from(b"abcdefghijklmnopqrstuvwxyz234567"[(bits << at >> 123) as usize]));
        Self { id: format!("apiserver-{}", base32.collect::<String>()), hostname, inherited: OnceLock::new() }
    }

    /// Call this once the cache is loaded.
    pub fn start(&self, client: kube::Client, objects: &Objects, address: Option<SocketAddr>, tasks: &base::Tasks) {
        self.inherited.get_or_init(|| leases(objects));
        tasks.spawn("apiserver-identity", self.clone().maintain(client, objects.clone(), address));
    }

    /// Renews this server's Lease, and deletes the expired Leases of others.
    async fn maintain(self, client: kube::Client, objects: Objects, address: Option<SocketAddr>) {
        let api = Api::<Lease>::namespaced(client, NAMESPACE);
        // A new holder tells the peers that this server may now serve other resources.
        let holder = format!("{}_{}", self.id, uuid::Uuid::new_v4());
        loop {
            if let Err(error) = self.renew(&api, &holder, address).await {
                tracing::warn!(%error, "cannot renew the API server's identity Lease");
            }
            for lease in leases(&objects).iter().filter(|lease| is_expired(lease)) {
                let preconditions = Some(Preconditions { resource_version: lease.metadata.resource_version.clone(), uid: None });
                let name = lease.metadata.name.as_deref().unwrap_or_default();
                if let Err(error) = api.delete(name, &DeleteParams { preconditions, ..DeleteParams::default() }).await {
                    tracing::debug!(name, %error, "cannot delete an expired identity Lease");
                }
            }
            tokio::time::sleep(RENEW_INTERVAL).await;
        }
    }

    async fn renew(&self, api: &Api<Lease>, holder: &str, address: Option<SocketAddr>) -> Result<(), kube::Error> {
        let mut lease = api.get_opt(&self.id).await?.unwrap_or_default();
        lease.metadata.name = Some(self.id.clone());
        let labels = lease.metadata.labels.get_or_insert_default();
        labels.insert(LABEL.into(), COMPONENT.into());
        if api::names::label_value(&self.hostname).is_empty() {
            labels.insert("kubernetes.io/hostname".into(), self.hostname.clone());
        }
        lease.metadata.annotations = address.map(|address| BTreeMap::from([(PEER_ADDRESS.to_owned(), address.to_string())]));
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            lease_duration_seconds: Some(DURATION_SECONDS),
            renew_time: Some(MicroTime(base::clock::now())),
            ..LeaseSpec::default()
        });
        // Replacing a Lease creates it if it is missing.
        api.replace(&self.id, &PostParams::default(), &lease).await.map(drop)
    }

    /// The Leases that were renewed since this server started. A restored copy of a cluster has the Leases and the CA of the original, and must send
    /// neither requests nor clients to it.
    pub fn renewed(&self, objects: &Objects) -> Vec<Arc<Lease>> {
        let is_renewed =
            |lease: &Arc<Lease>| self.inherited.get().is_some_and(|inherited| inherited.iter().all(|old| old.spec != lease.spec));
        leases(objects).into_iter().filter(is_renewed).collect()
    }

    /// Their addresses, separated by commas.
    pub fn server_list(&self, objects: &Objects) -> Option<http::HeaderValue> {
        let addresses: Vec<String> = self.renewed(objects).iter().filter_map(|lease| Some(address(lease)?.to_string())).collect();
        addresses.join(",").parse().ok()
    }
}

fn leases(objects: &Objects) -> Vec<Arc<Lease>> {
    let mut leases = objects.list::<Lease>(Some(NAMESPACE));
    leases.retain(|lease| lease.metadata.labels.as_ref().and_then(|labels| labels.get(LABEL)).is_some_and(|label| label == COMPONENT));
    leases
}

pub fn address(lease: &Lease) -> Option<SocketAddr> {
    lease.metadata.annotations.as_ref()?.get(PEER_ADDRESS)?.parse().ok()
}

fn is_expired(lease: &Lease) -> bool {
    let end = |spec: &LeaseSpec| Some(spec.renew_time.as_ref()?.0.as_second() + i64::from(spec.lease_duration_seconds?));
    lease.spec.as_ref().and_then(end).is_none_or(|end| end < base::clock::now().as_second())
}
