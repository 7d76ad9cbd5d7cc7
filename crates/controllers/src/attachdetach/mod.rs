//! persistentvolume-attach-detach-controller: asks drivers to attach volumes to the nodes of the pods that need them, by VolumeAttachments which a driver's
//! own attacher serves.

mod plan;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{AttachedVolume, Node, PersistentVolume, PersistentVolumeClaim};
use api::storage::v1::{CSIDriver, VolumeAttachment};
use api::volumes::{volume_name, volume_spec};
use client::known::KnownPod;
use client::{Api, Client, Delta, EventType, Informer, Recorder, WorkQueue};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::common::pods::BY_CLAIM;
use crate::common::{nodes, pods, taints};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};
use crate::tainteviction::{BY_NODE, by_node};
use plan::{Plan, Wanted, volume_of};

const SERVICE_ACCOUNT: &str = "attachdetach-controller";
const BY_VOLUME: &str = "volume";

/// How long a node that is not healthy may take to unmount (upstream's ReconcilerMaxWaitForUnmountDuration).
const UNMOUNT: Duration = Duration::from_secs(360);
/// How often a node looks again for a volume that another one has: mostly the end of its attachment is seen before.
const LOOK_AGAIN: Duration = Duration::from_secs(30);
/// How long an attacher may ignore an attachment before the pods get an event (upstream's csiTimeout).
const ATTACH_TIMEOUT_SECONDS: i64 = 120;

/// What is not to be said, or asked, twice.
#[derive(Default)]
struct Memory {
    /// `--disable-force-detach-on-timeout`.
    never_times_out: bool,
    /// Nodes that wait for a volume which another one has.
    waiting: HashMap<String, HashSet<String>>,
    /// Since when an attachment is not needed and still mounted.
    mounted: HashMap<String, Instant>,
    /// What a node had mounted when it was last seen: its machine may outlive the object.
    in_use: HashMap<String, Vec<String>>,
    /// The last failure of an attachment that was told.
    failures: HashMap<String, String>,
    /// Volumes with the node that gets them, until the cache shows the attachment: two nodes may ask at the same time.
    given: HashMap<String, String>,
}

impl Memory {
    /// Whether the volume goes to another node; if not, it goes to this one.
    fn is_given_to_other(&mut self, volume: &str, node: &str) -> bool {
        self.given.entry(volume.to_owned()).or_insert_with(|| node.to_owned()) != node
    }

    fn in_use(&mut self, name: &str, node: Option<&Node>) -> Vec<String> {
        let known = self.in_use.entry(name.to_owned()).or_default();
        if let Some(node) = node {
            *known = node.status.as_ref().and_then(|status| status.volumes_in_use.clone()).unwrap_or_default();
        }
        known.clone()
    }

    /// Whether a node will never unmount an attachment: an admin says so, or it had its time and is not healthy, or gone.
    fn is_given_up(&self, node: Option<&Node>, id: &str, now: Instant) -> bool {
        if node.is_some_and(|node| taints::of(node).iter().any(|taint| taint.key == "node.kubernetes.io/out-of-service")) {
            return true;
        }
        !self.never_times_out && !node.is_some_and(nodes::is_ready) && self.mounted.get(id).is_some_and(|&since| now >= since + UNMOUNT)
    }

    /// Starts and ends the times of a node's attachments; returns when the next one is over.
    fn time(&mut self, here: &[Arc<VolumeAttachment>], plan: &Plan, now: Instant) -> Option<Duration> {
        // One that is to be removed keeps its time, as the removal may fail.
        let ids = here.iter().filter_map(|attachment| attachment.metadata.name.as_ref());
        for id in ids.filter(|id| !plan.mounted.contains(id) && !plan.remove.contains(id)) {
            self.mounted.remove(id);
        }
        let ends = plan.mounted.iter().map(|id| *self.mounted.entry(id.clone()).or_insert(now) + UNMOUNT);
        ends.map(|end| if end > now { end - now } else { UNMOUNT }).min()
    }
}

/// A value of `BY_CLAIM`.
fn claim_key(namespace: Option<&str>, name: &str) -> String {
    format!("{}/{name}", namespace.unwrap_or_default())
}

fn is_pending(attachment: &VolumeAttachment) -> bool {
    attachment.metadata.deletion_timestamp.is_none() && !attachment.status.as_ref().is_some_and(|status| status.attached)
}

fn attach_failure(attachment: &VolumeAttachment, now: jiff::Timestamp) -> Option<String> {
    if let Some(error) = attachment.status.as_ref().and_then(|status| status.attach_error.as_ref()) {
        return Some(error.message.clone().unwrap_or_default());
    }
    let age = now.as_second() - attachment.metadata.creation_timestamp.as_ref()?.0.as_second();
    let (driver, volume) = (&attachment.spec.attacher, volume_of(attachment));
    (is_pending(attachment) && age >= ATTACH_TIMEOUT_SECONDS)
        .then(|| format!("timed out waiting for external-attacher of {driver} CSI driver to attach volume {volume}"))
}

pub struct AttachDetach {
    nodes: Informer<Node>,
    pods: Informer<KnownPod>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    drivers: Informer<CSIDriver>,
    attachments: Informer<VolumeAttachment>,
    client: Client,
    recorder: Recorder,
    memory: Arc<Mutex<Memory>>,
}

impl AttachDetach {
    pub fn new(context: &Context, never_times_out: bool) -> Self {
        let (pods, attachments) = (context.informer::<KnownPod>(), context.informer::<VolumeAttachment>());
        pods.index(BY_NODE, by_node);
        pods.index(BY_CLAIM, pods::by_claim);
        attachments.index(BY_NODE, |attachment| vec![attachment.spec.node_name.clone()]);
        attachments.index(BY_VOLUME, |attachment| vec![volume_of(attachment).to_owned()]);
        Self {
            nodes: context.informer(),
            pods,
            claims: context.informer(),
            volumes: context.informer(),
            drivers: context.informer(),
            attachments,
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            memory: Arc::new(Mutex::new(Memory { never_times_out, ..Memory::default() })),
        }
    }

    fn is_attachable(&self, volume: &PersistentVolume) -> bool {
        let Some(csi) = &volume_spec(volume).csi else { return false };
        self.drivers.get(None, &csi.driver).is_none_or(|driver| driver.spec.attach_required != Some(false))
    }

    /// The volumes that the node's pods need.
    fn wanted(&self, node: &str) -> Vec<Wanted> {
        let mut wanted: BTreeMap<String, Wanted> = BTreeMap::new();
        for pod in self.pods.by_index(BY_NODE, node).into_iter().filter(|pod| !pods::is_finished(pod)) {
            for (claim, _) in pod.claims() {
                let claim = self.claims.get(pod.metadata.namespace.as_deref(), &claim);
                let volume = claim.and_then(|claim| self.volumes.get(None, volume_name(&claim)?));
                if let Some(volume) = volume.filter(|volume| self.is_attachable(volume)) {
                    let name = volume.metadata.name.clone().unwrap_or_default();
                    wanted.entry(name).or_insert_with(|| Wanted { volume, users: Vec::new() }).users.push(pod.clone());
                }
            }
        }
        wanted.into_values().collect()
    }

    fn tell(&self, wanted: &[Wanted], volume: &str, kind: EventType, reason: &str, note: &str) {
        for pod in wanted.iter().filter(|wanted| wanted.volume.metadata.name.as_deref() == Some(volume)).flat_map(|wanted| &wanted.users) {
            self.recorder.event(&client::object_ref(&**pod), kind, reason, "", note);
        }
    }

    fn tell_of_taken(&self, node: &str, wanted: &[Wanted], plan: &Plan) {
        for volume in &plan.taken {
            if !self.memory.lock().waiting.entry(volume.clone()).or_default().insert(node.to_owned()) {
                continue;
            }
            let holders = self.attachments.by_index(BY_VOLUME, volume);
            let uses = |pod: &Arc<KnownPod>| {
                let claims = pod.claims().filter_map(|(name, _)| self.claims.get(pod.metadata.namespace.as_deref(), &name));
                claims.into_iter().any(|claim| volume_name(&claim) == Some(volume))
            };
            let users = holders.iter().flat_map(|holder| self.pods.by_index(BY_NODE, &holder.spec.node_name)).filter(uses);
            let names: Vec<String> = users.filter_map(|pod| pod.metadata.name.clone()).collect();
            let cause = match names.as_slice() {
                [] => "Volume is already exclusively attached to one node and can't be attached to another".to_owned(),
                names => format!("Volume is already used by pod(s) {}", names.join(", ")),
            };
            let note = format!("Multi-Attach error for volume {volume:?} {cause}");
            self.tell(wanted, volume, EventType::Warning, "FailedAttachVolume", &note);
        }
    }

    fn tell_of_failures(&self, wanted: &[Wanted], here: &[Arc<VolumeAttachment>]) {
        for attachment in here {
            let name = attachment.metadata.name.clone().unwrap_or_default();
            let Some(cause) = attach_failure(attachment, base::clock::now()) else {
                self.memory.lock().failures.remove(&name);
                continue;
            };
            if self.memory.lock().failures.insert(name, cause.clone()).as_ref() != Some(&cause) {
                let volume = volume_of(attachment);
                let note = format!("AttachVolume.Attach failed for volume {volume:?} : {cause}");
                self.tell(wanted, volume, EventType::Warning, "FailedAttachVolume", &note);
            }
        }
    }

    /// The kubelet mounts what is in its node's status, so that comes before a detachment, and after an attachment.
    async fn show(&self, node: &Node, attached: &[AttachedVolume]) -> Result<Vec<String>> {
        let shown = node.status.as_ref().and_then(|status| status.volumes_attached.clone()).unwrap_or_default();
        let new = |volume: &&AttachedVolume| !shown.iter().any(|old| old.name == volume.name);
        let fresh: Vec<String> = attached.iter().filter(new).map(|volume| volume.name.clone()).collect();
        if fresh.is_empty() && shown.len() == attached.len() {
            return Ok(fresh);
        }
        let patch = json!({"status": {"volumesAttached": if attached.is_empty() { None } else { Some(attached) }}});
        let name = node.metadata.name.as_deref().unwrap_or_default();
        Api::<Node>::all(self.client.clone()).patch_status(name, &PatchParams::default(), &Patch::Merge(&patch)).await?;
        Ok(fresh)
    }

    async fn apply(&self, plan: &Plan) -> Result<()> {
        let api = Api::<VolumeAttachment>::all(self.client.clone());
        for name in &plan.remove {
            match api.delete(name, &DeleteParams::default()).await.map_err(Error::from) {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => drop(self.memory.lock().mounted.remove(name)),
            }
        }
        for attachment in &plan.create {
            match api.create(&PostParams::default(), attachment).await.map_err(Error::from) {
                Err(error) if !error.is_already_exists() => {
                    self.memory.lock().given.remove(volume_of(attachment));
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Controller for AttachDetach {
    /// A node's name.
    type Key = String;

    fn name(&self) -> &'static str {
        "persistentvolume-attach-detach-controller"
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        let on = queue.clone();
        self.pods.on_change(move |delta| {
            let pod = delta.object();
            if let Some(node) = pod.node_name().filter(|_| pod.claims().next().is_some()) {
                on.add(node.to_owned());
            }
        });
        let on = queue.clone();
        self.nodes.on_change(move |delta| {
            let in_use = |node: &Node| node.status.as_ref().and_then(|status| status.volumes_in_use.clone()).unwrap_or_default();
            let same = match delta {
                Delta::Updated { old, new } => in_use(old) == in_use(new) && taints::of(old) == taints::of(new),
                Delta::Added(node) => in_use(node).is_empty(),
                Delta::Deleted(_) => false,
            };
            if !same {
                on.add(delta.object().metadata.name.clone().unwrap_or_default());
            }
        });
        // A cache may hear of a pod before it hears of what its claim was bound to.
        let users = |pods: &Informer<KnownPod>, queue: &WorkQueue<String>, claim: String| {
            pods.by_index(BY_CLAIM, &claim).iter().filter_map(|pod| pod.node_name()).for_each(|node| queue.add(node.to_owned()));
        };
        let (on, pods) = (queue.clone(), self.pods.clone());
        self.claims.on_change(move |delta| {
            let claim = delta.object();
            if delta.old().is_none_or(|old| volume_name(old) != volume_name(claim)) {
                users(&pods, &on, claim_key(claim.metadata.namespace.as_deref(), claim.metadata.name.as_deref().unwrap_or_default()));
            }
        });
        let (on, pods) = (queue.clone(), self.pods.clone());
        self.volumes.on_change(move |delta| {
            let claim = volume_spec(delta.object()).claim_ref.as_ref().filter(|_| delta.old().is_none());
            if let Some(claim) = claim {
                users(&pods, &on, claim_key(claim.namespace.as_deref(), claim.name.as_deref().unwrap_or_default()));
            }
        });
        let (on, nodes) = (queue.clone(), self.nodes.clone());
        self.drivers.on_change(move |delta| {
            let [old, new] =
                [delta.old(), delta.current()].map(|driver| driver.and_then(|driver| driver.spec.attach_required) != Some(false));
            if old != new {
                nodes.list().iter().filter_map(|node| node.metadata.name.clone()).for_each(|node| on.add(node));
            }
        });
        let (on, memory) = (queue.clone(), self.memory.clone());
        self.attachments.on_change(move |delta| {
            let attachment = delta.object();
            on.add(attachment.spec.node_name.clone());
            memory.lock().given.remove(volume_of(attachment));
            if matches!(delta, Delta::Deleted(_)) {
                memory.lock().mounted.remove(attachment.metadata.name.as_deref().unwrap_or_default());
                let waiting = memory.lock().waiting.remove(volume_of(attachment));
                waiting.into_iter().flatten().for_each(|node| on.add(node));
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.nodes.synced(), self.pods.synced(), self.claims.synced(), self.volumes.synced());
        tokio::join!(self.drivers.synced(), self.attachments.synced());
    }

    async fn reconcile(&self, name: &String) -> Result<Next> {
        let node = self.nodes.get(None, name);
        let here = self.attachments.by_index(BY_NODE, name);
        let wanted = self.wanted(name);
        if wanted.is_empty() && here.is_empty() {
            self.memory.lock().in_use.remove(name);
            return Ok(Next::Done);
        }
        let with_volumes: Vec<_> = here.iter().map(|one| (one.clone(), self.volumes.get(None, volume_of(one)))).collect();
        let elsewhere = |volume: &str| {
            let is_attached = self.attachments.by_index(BY_VOLUME, volume).iter().any(|other| other.spec.node_name != *name);
            is_attached || self.memory.lock().is_given_to_other(volume, name)
        };
        let now = base::clock::monotonic();
        let in_use = self.memory.lock().in_use(name, node.as_deref());
        let force = |id: &str| self.memory.lock().is_given_up(node.as_deref(), id, now);
        let plan = plan::plan((name, &in_use), &wanted, &with_volumes, elsewhere, force);
        let unmount = self.memory.lock().time(&here, &plan, now);
        if let Some(node) = &node {
            let fresh = self.show(node, &plan.attached).await?;
            for wanted in &wanted {
                let Some(csi) = &volume_spec(&wanted.volume).csi else { continue };
                if fresh.contains(&plugins::volumes::unique_name(&csi.driver, &csi.volume_handle)) {
                    let volume = wanted.volume.metadata.name.as_deref().unwrap_or_default();
                    let note = format!("AttachVolume.Attach succeeded for volume {volume:?} ");
                    self.tell(std::slice::from_ref(wanted), volume, EventType::Normal, "SuccessfulAttachVolume", &note);
                }
            }
        }
        self.apply(&plan).await?;
        self.tell_of_taken(name, &wanted, &plan);
        self.tell_of_failures(&wanted, &here);
        let again = (!plan.taken.is_empty() || here.iter().any(|attachment| is_pending(attachment))).then_some(LOOK_AGAIN);
        Ok(again.into_iter().chain(unmount).min().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_gets_a_volume_that_two_ask_for_at_once() {
        let mut memory = Memory::default();
        assert!(!memory.is_given_to_other("v", "a") && memory.is_given_to_other("v", "b") && !memory.is_given_to_other("v", "a"));
        memory.given.remove("v");
        assert!(!memory.is_given_to_other("v", "b"));
    }

    #[test]
    fn each_attachment_has_its_own_time_to_be_unmounted() {
        let (mut memory, start) = (Memory::default(), base::clock::monotonic());
        let at = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let here = ["a", "b"].map(|id| {
            let mut attachment = VolumeAttachment::default();
            attachment.metadata.name = Some(id.into());
            Arc::new(attachment)
        });
        let unneeded = |ids: &[&str]| Plan { mounted: ids.iter().map(|&id| id.to_owned()).collect(), ..Plan::default() };
        let silent = Node::default();
        assert_eq!(memory.time(&here, &unneeded(&["a"]), at(0)), Some(UNMOUNT));
        assert_eq!(memory.time(&here, &unneeded(&["a", "b"]), at(5)), Some(Duration::from_secs(60)));
        assert!(memory.is_given_up(Some(&silent), "a", at(6)) && !memory.is_given_up(Some(&silent), "b", at(6)));
        // Wanted again, then not.
        memory.time(&here, &unneeded(&["b"]), at(6));
        memory.time(&here, &unneeded(&["a", "b"]), at(7));
        assert!(!memory.is_given_up(Some(&silent), "a", at(12)) && memory.is_given_up(Some(&silent), "a", at(13)));
    }

    #[test]
    fn a_missing_attacher_is_reported_after_two_minutes() {
        let failure = |attached: bool, age: i64| {
            let attachment = json!({"metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}, "status": {"attached": attached},
                "spec": {"attacher": "d", "nodeName": "n", "source": {"persistentVolumeName": "v"}}});
            attach_failure(&serde_json::from_value(attachment).unwrap(), jiff::Timestamp::from_second(age).unwrap())
        };
        assert_eq!((failure(false, 119), failure(true, 120)), (None, None));
        assert_eq!(failure(false, 120).unwrap(), "timed out waiting for external-attacher of d CSI driver to attach volume v");
    }

    #[test]
    fn a_deleted_node_has_time_to_unmount() {
        let (mut memory, now) = (Memory::default(), base::clock::monotonic());
        let node: Node = serde_json::from_value(json!({"status": {"volumesInUse": ["v"]}})).unwrap();
        memory.in_use("n", Some(&node));
        assert_eq!(memory.in_use("n", None), ["v"]);
        memory.time(&[], &Plan { mounted: vec!["a".into()], ..Plan::default() }, now);
        assert!(!memory.is_given_up(None, "a", now) && memory.is_given_up(None, "a", now + UNMOUNT));
    }

    #[test]
    fn without_the_timeout_only_the_taint_forces_a_detach() {
        let now = Instant::now();
        let memory = Memory { never_times_out: true, mounted: [("a".into(), now)].into(), ..Memory::default() };
        let fenced = serde_json::from_value(json!({"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service"}]}})).unwrap();
        assert_eq!([None, Some(&fenced)].map(|node| memory.is_given_up(node, "a", now + UNMOUNT)), [false, true]);
    }
}
