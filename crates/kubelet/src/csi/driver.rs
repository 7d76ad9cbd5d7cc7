//! Drivers come and go: their node's object in the API tells what this node knows of them (pkg/volume/csi/nodeinfomanager).

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Node;
use api::meta::v1::{ObjectMeta, OwnerReference};
use api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use api::volumes::{annotate, annotation};
use client::Api;
use kube::api::{Patch, PatchParams, PostParams};
use plugins::csi::node_client::NodeClient;
use plugins::csi::node_service_capability::Type;
use plugins::csi::node_service_capability::rpc::Type as Capability;
use plugins::csi::{NodeGetCapabilitiesRequest, NodeGetInfoRequest, NodeGetInfoResponse};
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::context::Context;
use crate::objects::{api_text, has_reason};
use crate::runtime::cri::{RpcError, channel};

/// Upstream's csiTimeout.
pub const TIMEOUT: Duration = Duration::from_secs(120);
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// Volume types whose work drivers do today; the scheduler reads it.
const MIGRATED: &str = "storage.alpha.kubernetes.io/migrated-plugins";
const MIGRATED_PLUGINS: &str = "kubernetes.io/aws-ebs,kubernetes.io/azure-disk,kubernetes.io/azure-file,kubernetes.io/cinder,kubernetes.io/gce-pd,kubernetes.io/portworx-volume,kubernetes.io/vsphere-volume";
/// Others write to the same object.
const TRIES: usize = 10;

#[derive(Clone)]
pub struct Driver {
    pub client: NodeClient<Channel>,
    /// It has the volume once for the node before pods get it.
    pub stages: bool,
    pub expands: bool,
    pub gives_group: bool,
    pub knows_single_writers: bool,
    /// Where it tells how full volumes are, if it can.
    pub usage: Option<Channel>,
}

impl Driver {
    #[cfg(test)]
    pub fn played(knows_single_writers: bool) -> Self {
        // Nothing is connected before the first call.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = runtime.block_on(async { NodeClient::new(channel(PathBuf::from("/nowhere"))) });
        Self { client, stages: false, expands: false, gives_group: false, knows_single_writers, usage: None }
    }
}

pub(super) fn failed(status: tonic::Status) -> String {
    RpcError(status).to_string()
}

/// A call that is given up after upstream's time.
pub async fn call<T>(answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, String> {
    with_timeout(answer).await.map_err(failed)
}

/// Like `call`, for callers that need the status code.
pub async fn with_timeout<T>(answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, tonic::Status> {
    match tokio::time::timeout(TIMEOUT, answer).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(tonic::Status::deadline_exceeded("context deadline exceeded")),
    }
}

/// Takes a driver in: from now on its volumes can be mounted here.
pub async fn register(context: &Context, name: &str, versions: &[String], socket: PathBuf) -> Result<(), String> {
    if !versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
        return Err(format!("CSI driver {name}: none of its versions {versions:?} is supported, which 1.x is"));
    }
    let channel = channel(socket);
    let mut client = NodeClient::new(channel.clone());
    let info = call(client.node_get_info(NodeGetInfoRequest {})).await?;
    let capabilities = call(client.node_get_capabilities(NodeGetCapabilitiesRequest {})).await?.capabilities;
    let has = |wanted: Capability| capabilities.iter().any(|one| matches!(&one.r#type, Some(Type::Rpc(rpc)) if rpc.r#type() == wanted));
    let driver = Driver {
        client,
        stages: has(Capability::StageUnstageVolume),
        expands: has(Capability::ExpandVolume),
        gives_group: has(Capability::VolumeMountGroup),
        knows_single_writers: has(Capability::SingleNodeMultiWriter),
        usage: has(Capability::GetVolumeStats).then_some(channel),
    };
    tell_node(context, name, Some(&info)).await?;
    change_csi_node(context, |spec| with_driver(spec, name, Some(&info))).await?;
    context.csi.drivers.write().insert(name.to_owned(), driver);
    tracing::info!(driver = name, "a CSI driver has registered");
    Ok(())
}

pub async fn deregister(context: &Context, name: &str) -> Result<(), String> {
    context.csi.drivers.write().remove(name);
    change_csi_node(context, |spec| with_driver(spec, name, None)).await?;
    tell_node(context, name, None).await?;
    tracing::info!(driver = name, "a CSI driver has deregistered");
    Ok(())
}

/// The node has its object from the start: the scheduler takes its absence for a node that does not know its limits yet.
pub async fn announce(context: &Context) -> Result<(), String> {
    change_csi_node(context, |_| ()).await
}

/// Asks drivers anew how many volumes the node can have, as often as their CSIDriver says (KEP-4876). Runs until the process stops.
pub async fn renew_limits(context: Arc<Context>) {
    let mut asked: HashMap<String, Instant> = HashMap::new();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let now = base::clock::monotonic();
        let drivers: Vec<(String, Driver)> =
            context.csi.drivers.read().iter().map(|(name, driver)| (name.clone(), driver.clone())).collect();
        for (name, driver) in drivers {
            let object = context.csi.objects.get(None, &name);
            let every = object.and_then(|object| u64::try_from(object.spec.node_allocatable_update_period_seconds?).ok());
            // Its registration has just told.
            let last = *asked.entry(name.clone()).or_insert(now);
            if every.is_none_or(|every| now < last + Duration::from_secs(every)) {
                continue;
            }
            asked.insert(name.clone(), now);
            renew_limit(&context, &name, &driver).await;
        }
    }
}

pub(super) async fn renew_limit(context: &Context, name: &str, driver: &Driver) {
    let result = match call(driver.client.clone().node_get_info(NodeGetInfoRequest {})).await {
        Ok(info) => change_csi_node(context, |spec| with_driver(spec, name, Some(&info))).await,
        Err(cause) => Err(cause),
    };
    if let Err(cause) = result {
        tracing::warn!(driver = name, cause, "cannot refresh the node's volume limit");
    }
}

fn with_driver(spec: &mut CSINodeSpec, name: &str, info: Option<&NodeGetInfoResponse>) {
    let Some(info) = info else { return spec.drivers.retain(|driver| driver.name != name) };
    let topology = info.accessible_topology.as_ref().map(|topology| topology.segments.keys().cloned().collect::<Vec<_>>());
    let limit = i32::try_from(info.max_volumes_per_node).ok().filter(|limit| *limit > 0);
    let driver = CSINodeDriver {
        name: name.to_owned(),
        node_id: info.node_id.clone(),
        topology_keys: topology.map(|mut keys| {
            keys.sort();
            keys
        }),
        allocatable: limit.map(|count| VolumeNodeResources { count: Some(count) }),
    };
    // In its place: what has not changed is not written.
    match spec.drivers.iter_mut().find(|known| known.name == name) {
        Some(known) => *known = driver,
        None => spec.drivers.push(driver),
    }
}

async fn change_csi_node(context: &Context, change: impl Fn(&mut CSINodeSpec)) -> Result<(), String> {
    let name = &context.settings.node_name;
    let node = context.node.get(None, name).ok_or_else(|| format!("node {name:?} is not registered yet"))?;
    let api = Api::<CSINode>::all(context.client.clone());
    for _ in 0..TRIES {
        let there = api.get_opt(name).await.map_err(|error| api_text(&error))?;
        let mut wanted = there.clone().unwrap_or_else(|| new_csi_node(&node));
        annotate(&mut wanted.metadata, MIGRATED, MIGRATED_PLUGINS);
        change(&mut wanted.spec);
        let written = match &there {
            Some(there) if *there == wanted => return Ok(()),
            Some(_) => api.replace(name, &PostParams::default(), &wanted).await,
            None => api.create(&PostParams::default(), &wanted).await,
        };
        match written {
            Ok(_) => return Ok(()),
            Err(error) if ["Conflict", "AlreadyExists"].iter().any(|reason| has_reason(&error, reason)) => {}
            Err(error) => return Err(format!("error updating CSINode: {}", api_text(&error))),
        }
    }
    Err("error updating CSINode: others change it all the time".into())
}

fn new_csi_node(node: &Node) -> CSINode {
    let owner = OwnerReference {
        api_version: "v1".into(),
        kind: "Node".into(),
        name: node.metadata.name.clone().unwrap_or_default(),
        uid: node.metadata.uid.clone().unwrap_or_default(),
        ..OwnerReference::default()
    };
    let metadata = ObjectMeta { name: node.metadata.name.clone(), owner_references: Some(vec![owner]), ..ObjectMeta::default() };
    CSINode { metadata, spec: CSINodeSpec { drivers: Vec::new() }, status: None }
}

/// The driver's name for this node in an annotation, and where the node is in labels.
async fn tell_node(context: &Context, driver: &str, info: Option<&NodeGetInfoResponse>) -> Result<(), String> {
    let name = &context.settings.node_name;
    let api = Api::<Node>::all(context.client.clone());
    // Not from the informer, which may lack the driver that registered a moment ago.
    let node = api.get(name).await.map_err(|error| format!("error getting node: {}", api_text(&error)))?;
    let known = annotation(&node.metadata, NODE_IDS).and_then(|text| serde_json::from_str(text).ok());
    let Some(patch) = node_patch(known.unwrap_or_default(), driver, info) else { return Ok(()) };
    let written = api.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
    written.map(drop).map_err(|error| format!("error updating node: {}", api_text(&error)))
}

fn node_patch(known: BTreeMap<String, String>, driver: &str, info: Option<&NodeGetInfoResponse>) -> Option<Value> {
    let mut ids = known.clone();
    match info {
        Some(info) => drop(ids.insert(driver.to_owned(), info.node_id.clone())),
        None => drop(ids.remove(driver)),
    }
    let labels: HashMap<String, String> =
        info.and_then(|info| info.accessible_topology.clone()).map(|topology| topology.segments).unwrap_or_default();
    if ids == known && labels.is_empty() {
        return None;
    }
    let text = if ids.is_empty() { Value::Null } else { json!(json!(ids).to_string()) };
    Some(json!({"metadata": {"annotations": {NODE_IDS: text}, "labels": labels}}))
}

#[cfg(test)]
mod tests {
    use plugins::csi::Topology;

    use super::*;

    #[test]
    fn what_a_node_says_of_its_drivers() {
        let segments = HashMap::from([("example/zone".to_owned(), "a".to_owned())]);
        let info =
            NodeGetInfoResponse { node_id: "n-1".into(), max_volumes_per_node: 16, accessible_topology: Some(Topology { segments }) };
        let mut spec = CSINodeSpec { drivers: Vec::new() };
        for _ in 0..2 {
            with_driver(&mut spec, "d", Some(&info));
        }
        let driver = json!({"name": "d", "nodeID": "n-1", "topologyKeys": ["example/zone"], "allocatable": {"count": 16}});
        assert_eq!(json!(spec), json!({"drivers": [driver]}));
        let patch = node_patch(BTreeMap::new(), "d", Some(&info)).unwrap();
        assert_eq!(patch["metadata"]["annotations"][NODE_IDS], r#"{"d":"n-1"}"#);
        assert_eq!(patch["metadata"]["labels"]["example/zone"], "a");
        with_driver(&mut spec, "d", None);
        assert!(spec.drivers.is_empty());
        let gone = node_patch(BTreeMap::from([("d".to_owned(), "n-1".to_owned())]), "d", None).unwrap();
        assert_eq!(gone["metadata"]["annotations"][NODE_IDS], Value::Null);
        assert_eq!(node_patch(BTreeMap::new(), "d", None), None);
    }
}
