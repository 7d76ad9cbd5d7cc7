//! The mixed version proxy (KEP-4020). While API servers differ in version or flags, a request for a built-in resource that only a peer serves is
//! forwarded to it: a 404 would tell controllers that the objects are gone.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::StatusError;
use api::coordination::v1::Lease;
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, Request, Response};
use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};

use super::{Extension, ask};
use crate::auth::UserInfo;
use crate::callouts::{CallError, Destination, Peer, Remote, Trust};
use crate::pipeline::{Core, route};
use crate::table::Table;
use crate::transport::body::{Body, RequestBody};
use crate::transport::response::not_in_group;

/// Prevents a second hop.
const PROXIED: &str = "x-kubernetes-peer-proxied";
const LOCAL_PROFILE: &str = "profile=nopeer";
const LOCAL_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList;profile=nopeer,\
                               application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A resource that a peer serves and this server does not.
struct Extra {
    group: String,
    version: String,
    /// Its entry in aggregated discovery.
    discovery: Value,
}

/// One run of another API server.
struct Server {
    holder: String,
    remote: Arc<Remote>,
    extras: Arc<[Extra]>,
}

pub struct Peers {
    /// The last one has renewed its Lease most recently.
    servers: RwLock<Vec<Server>>,
    rerouted: Family<[(&'static str, String); 4], Counter>,
}

impl Peers {
    pub fn new(registry: &mut Registry) -> Self {
        let peers = Self { servers: RwLock::default(), rerouted: Family::default() };
        registry.register("apiserver_rerouted_request", "Requests that were forwarded to a peer API server", peers.rerouted.clone());
        peers
    }

    /// Follows the identity Leases of the other servers.
    pub async fn follow(core: Arc<Core>, ca_file: PathBuf) {
        let Some(own) = &core.identity else { return };
        let mut previous = Vec::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let current = own.renewed(&core.objects);
            for lease in current.iter().filter(|lease| !previous.contains(*lease) && lease.metadata.name.as_ref() != Some(&own.id)) {
                if let Err(error) = core.peers.refresh(&core, &ca_file, lease).await {
                    tracing::warn!(peer = lease.metadata.name, %error, "cannot fetch the discovery document of a peer API server");
                }
            }
            core.peers.servers.write().retain(|server| current.iter().any(|lease| holder(lease) == server.holder));
            previous = current;
        }
    }

    /// Picks up rotated certificates on each renewal, but fetches discovery only once for each run of the peer.
    async fn refresh(&self, core: &Core, ca_file: &Path, lease: &Lease) -> Result<(), CallError> {
        let (Some(address), holder) = (crate::identity::address(lease), holder(lease).to_owned()) else { return Ok(()) };
        let trust = Trust::Bundle(crate::options::file::read("--peer-ca-file", ca_file).map_err(CallError)?.into_bytes());
        let identity = core.aggregation.identity.read().clone();
        let remote = core.callouts.remote(&Peer { place: Destination::ApiServer(address), trust, identity })?;
        let known = self.servers.read().iter().find(|server| server.holder == holder).map(|server| server.extras.clone());
        let extras = match known {
            Some(extras) => extras,
            None => extras(&ask::get_as(&remote, "/apis", LOCAL_DISCOVERY).await.map_err(CallError)?, &core.table.now()).into(),
        };
        let mut servers = self.servers.write();
        servers.retain(|server| server.holder != holder);
        servers.push(Server { holder, remote, extras });
        Ok(())
    }

    fn find(&self, path: &route::Path) -> Option<Extension> {
        let matches =
            |extra: &Extra| extra.group == path.group && extra.version == path.version && extra.discovery["resource"] == *path.resource;
        let servers = self.servers.read();
        let server = servers.iter().rfind(|server| server.extras.iter().any(matches))?;
        let (group, version) = (path.group.clone(), path.version.clone());
        Some(Extension {
            name: server.holder.clone(),
            group,
            version,
            priority: (0, 0),
            is_available: true,
            remote: Ok(server.remote.clone()),
        })
    }

    /// Responds to an authorized request for a resource that this server does not serve.
    pub async fn serve(
        &self,
        core: &Arc<Core>,
        user: &UserInfo,
        path: &route::Path,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Body>, StatusError> {
        let Some(peer) = self.find(path).filter(|_| !request.headers().contains_key(PROXIED)) else { return Ok(not_in_group(&path.group)) };
        request.headers_mut().insert(PROXIED, HeaderValue::from_static("true"));
        // Headers that `Connection` names are removed before forwarding, and the marker must stay.
        request.headers_mut().remove(http::header::CONNECTION);
        let response = peer.serve(core, user, request).await?;
        let (code, resource) = (response.status().as_str().to_owned(), path.resource.clone());
        self.rerouted.get_or_create(&[("code", code), ("group", peer.group), ("version", peer.version), ("resource", resource)]).inc();
        Ok(response)
    }

    /// Adds the peers' resources to the aggregated `/apis` document. `None` if there are none, or if the client wants only local ones.
    pub fn merge_discovery(&self, headers: &HeaderMap, local: &[u8]) -> Option<Value> {
        let servers = self.servers.read();
        let mut extras: Vec<&Extra> = servers.iter().flat_map(|server| server.extras.iter()).collect();
        if extras.is_empty() || headers.get(ACCEPT)?.to_str().ok()?.contains(LOCAL_PROFILE) {
            return None;
        }
        // A stable order keeps the ETag.
        extras.sort_by_key(|extra| (&extra.group, &extra.version, extra.discovery["resource"].as_str()));
        let mut document: Value = serde_json::from_slice(local).ok()?;
        for Extra { group, version, discovery } in extras {
            let group = entry(&mut document["items"], "/metadata/name", json!({"metadata": {"name": group}, "versions": []}))?;
            let version = entry(&mut group["versions"], "/version", json!({"version": version, "resources": [], "freshness": "Current"}))?;
            entry(&mut version["resources"], "/resource", discovery.clone());
        }
        Some(document)
    }
}

/// The item of `list` that has the same `key` as `default`, which is appended if there is none.
fn entry<'a>(list: &'a mut Value, key: &str, default: Value) -> Option<&'a mut Value> {
    let list = list.as_array_mut()?;
    let index = list.iter().position(|item| item.pointer(key) == default.pointer(key)).unwrap_or(list.len());
    if index == list.len() {
        list.push(default);
    }
    list.get_mut(index)
}

fn holder(lease: &Lease) -> &str {
    lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}

/// Only built-in groups count. CRDs and APIServices are the same on all servers, and a deleted one must not linger.
fn extras(discovery: &Value, local: &Table) -> Vec<Extra> {
    fn items(list: &Value) -> impl Iterator<Item = &Value> {
        list.as_array().into_iter().flatten()
    }
    let mut extras = Vec::new();
    for item in items(&discovery["items"]) {
        let Some(group) = kinds::rows().iter().map(|row| row.info().group).find(|group| item["metadata"]["name"] == *group) else {
            continue;
        };
        for item in items(&item["versions"]) {
            let version = item["version"].as_str().unwrap_or_default();
            let is_missing = |item: &&Value| item["resource"].as_str().is_some_and(|name| local.find(group, version, name).is_none());
            let missing = items(&item["resources"]).filter(is_missing);
            extras.extend(missing.map(|item| Extra { group: group.into(), version: version.into(), discovery: item.clone() }));
        }
    }
    extras
}
