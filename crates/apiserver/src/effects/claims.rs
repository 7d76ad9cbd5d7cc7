//! What Services hold, as keys of the store that are compared, written and deleted in the same transaction as the Service: so no two API servers give out one
//! address or node port. An address is an IPAddress, as upstream has them; node ports have keys of their own.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::core::v1::Service;
use api::networking::v1::IPAddress;
use bytes::Bytes;
use kinds::Kind;
use serde_json::json;
use store::{Compare, DeleteRequest, KeyRange, Kv, KvError, Op, PutRequest, RangeRequest, Txn};

use super::families::{V4, V6};
use super::services::Numbers;
use crate::cache::{Objects, ROOT};

const PORTS: &str = "/registry/nodeports/";
/// Who manages an IPAddress; upstream's own allocator signs so, and cleans up what bears it.
const MANAGED_BY: (&str, &str) = ("ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io");
/// etcd takes 128 operations in a transaction. A Service with more node ports holds the others in its server's memory alone.
const MOST: usize = 100;

/// What a write of a Service adds and removes beside it.
#[derive(Clone, Debug, Default)]
pub struct Claims {
    taken: Vec<(Bytes, Bytes)>,
    given_up: Vec<Bytes>,
    /// A key that must still have this revision.
    unchanged: Option<(Bytes, i64)>,
}

impl Claims {
    pub fn new(service: &Service, taken: &Numbers, given_up: &Numbers) -> Self {
        let place = (service.metadata.namespace.as_deref().unwrap_or_default(), service.metadata.name.as_deref().unwrap_or_default());
        let taken = keys(taken).take(MOST).map(|(key, claim)| (key.into(), claim.value(place))).collect();
        Self { taken, given_up: keys(given_up).take(MOST / 4).map(|(key, _)| key.into()).collect(), unchanged: None }
    }

    /// Of a Service that goes.
    pub fn given_up(service: &Service) -> Self {
        Self { taken: Vec::new(), given_up: keys(&Numbers::of(service)).take(MOST).map(|(key, _)| key.into()).collect(), unchanged: None }
    }

    /// Claims nothing, but makes the write depend on another key.
    pub fn while_unchanged(key: Bytes, revision: i64) -> Self {
        Self { unchanged: Some((key, revision)), ..Self::default() }
    }

    pub fn can_conflict(&self) -> bool {
        !self.taken.is_empty() || self.unchanged.is_some()
    }

    /// Nobody else has what is taken.
    pub fn compares(&self) -> impl Iterator<Item = Compare> {
        self.taken
            .iter()
            .filter(|_| !base::simulation::injected_bug("allocation-not-compared"))
            .map(|(key, _)| Compare::mod_revision(key.clone(), 0))
            .chain(self.unchanged.iter().map(|(key, revision)| Compare::mod_revision(key.clone(), *revision)))
    }

    pub fn operations(&self) -> impl Iterator<Item = Op> {
        let puts = self.taken.iter().map(|(key, value)| Op::Put(PutRequest::new(key.clone(), value.clone())));
        puts.chain(self.given_up.iter().cloned().map(delete))
    }
}

fn delete(key: Bytes) -> Op {
    Op::Delete(DeleteRequest { range: KeyRange::one(key), prev_kv: false })
}

#[derive(Clone, Copy)]
enum Claim {
    Address(IpAddr),
    Port,
}

fn keys(numbers: &Numbers) -> impl Iterator<Item = (String, Claim)> {
    let addresses = numbers.addresses.iter().map(|ip| (format!("{ROOT}{}/{ip}", IPAddress::INFO.resource), Claim::Address(*ip)));
    addresses.chain(numbers.ports.iter().map(|port| (format!("{PORTS}{port}"), Claim::Port)))
}

impl Claim {
    /// `place`: the Service's namespace and name.
    fn value(self, (namespace, name): (&str, &str)) -> Bytes {
        let Self::Address(ip) = self else { return format!("{namespace}/{name}").into() };
        let family = if ip.is_ipv4() { V4 } else { V6 };
        let object = json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "IPAddress",
            "metadata": {
                "name": ip,
                "uid": uuid::Uuid::new_v4(),
                "creationTimestamp": crate::pipeline::now(),
                "labels": {"ipaddress.kubernetes.io/ip-family": family, MANAGED_BY.0: MANAGED_BY.1},
            },
            "spec": {"parentRef": {"resource": "services", "namespace": namespace, "name": name}},
        });
        object.to_string().into()
    }
}

/// Addresses that anybody holds, by their IPAddress.
pub fn addresses(objects: &Objects) -> Vec<IpAddr> {
    let all = objects.entries::<IPAddress>(None, |_| true);
    all.iter().filter_map(|entry| entry.name().parse().ok()).collect()
}

/// Writes the claims that are missing (Services of releases that had none, an IPAddress that somebody deleted), removes those whose Service has gone.
pub async fn repair(kv: &Arc<dyn Kv>, objects: &Objects) -> Result<(), KvError> {
    let root = format!("{ROOT}{}/", Service::INFO.storage_prefix);
    let mut wanted = BTreeMap::new();
    let mut revisions = BTreeMap::new();
    for entry in objects.entries::<Service>(None, |_| true) {
        tokio::task::coop::consume_budget().await;
        let Some(service) = objects.decode_entry::<Service>(&entry) else { continue };
        revisions.insert(entry.key.to_string(), entry.revision);
        wanted.extend(keys(&Numbers::of(&service)).take(MOST).map(|(key, claim)| (key, (entry.key.to_string(), claim))));
    }
    let held = held(kv, objects).await?;
    let missing = wanted.iter().filter(|(key, _)| !held.contains_key(*key));
    for (key, (owner, claim)) in missing {
        let put = Op::Put(PutRequest::new(key.clone(), claim.value(owner.split_once('/').unwrap_or_default())));
        only_if(kv, &[(key, 0), (&format!("{root}{owner}"), revisions[owner])], put).await?;
    }
    for (key, (owner, revision)) in held.iter().filter(|(key, _)| !wanted.contains_key(*key)) {
        let seen = revisions.get(owner).copied().unwrap_or(0);
        only_if(kv, &[(key, *revision), (&format!("{root}{owner}"), seen)], delete(key.clone().into())).await?;
    }
    Ok(())
}

/// The claims that there are: key, owner, revision. What others than this allocator hold is theirs.
async fn held(kv: &Arc<dyn Kv>, objects: &Objects) -> Result<BTreeMap<String, (String, i64)>, KvError> {
    let ours = objects.entries::<IPAddress>(None, |entry| entry.label(MANAGED_BY.0) == Some(MANAGED_BY.1));
    let mut held = BTreeMap::new();
    for entry in ours {
        tokio::task::coop::consume_budget().await;
        let Some(parent) = objects.decode_entry::<IPAddress>(&entry).map(|address| address.spec.parent_ref) else { continue };
        let owner = format!("{}/{}", parent.namespace.unwrap_or_default(), parent.name);
        held.insert(format!("{ROOT}{}/{}", IPAddress::INFO.resource, entry.key), (owner, entry.revision));
    }
    for kv in kv.range(RangeRequest::new(KeyRange::prefix(PORTS))).await?.kvs {
        held.insert(String::from_utf8_lossy(&kv.key).into_owned(), (String::from_utf8_lossy(&kv.value).into_owned(), kv.mod_revision));
    }
    Ok(held)
}

/// Whoever changes one of the keys meanwhile knows better.
async fn only_if(kv: &Arc<dyn Kv>, unchanged: &[(&str, i64)], operation: Op) -> Result<(), KvError> {
    let compare = unchanged.iter().map(|(key, revision)| Compare::mod_revision((*key).to_owned(), *revision)).collect();
    kv.txn(Txn { compare, success: vec![operation], failure: Vec::new() }).await.map(drop)
}
