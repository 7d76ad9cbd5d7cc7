//! Brings pod statuses to the API: coalesced, retried, never to a newer pod of the same name (pkg/kubelet/status/status_manager.go).

use std::collections::HashMap;
use std::sync::Arc;

use api::core::v1::{ContainerStatus, Pod, PodStatus};
use client::{Api, Client, Informer, WorkQueue};
use codec::text::{comma, write_name, write_text};
use codec::{Fields, View};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use parking_lot::Mutex;
use plugins::pods::EventType;
use serde_json::value::RawValue;
use tokio::sync::broadcast;

use crate::locks::NamedLocks;
use crate::objects::has_reason;
use crate::pod::{self, status::is_own};

/// How many patches are under way at once.
const WORKERS: usize = 8;

/// A watcher that falls further behind is disconnected.
const WATCH_BUFFER: usize = 512;

/// A pod with its newest status, and what happened to it.
pub type PodEvent = (EventType, Arc<Pod>);

struct Entry {
    pod: Arc<Pod>,
    status: PodStatus,
    sent: Option<PodStatus>,
}

impl Entry {
    fn current(&self) -> Arc<Pod> {
        Arc::new(Pod { metadata: self.pod.metadata.clone(), spec: self.pod.spec.clone(), status: Some(self.status.clone()) })
    }
}

#[derive(Clone)]
pub struct StatusManager {
    events: broadcast::Sender<PodEvent>,
    client: Client,
    pods: Informer<Pod>,
    entries: Arc<Mutex<HashMap<String, Entry>>>,
    queue: Arc<WorkQueue<String>>,
    /// By pod UID: an older status must not overtake the final one.
    writing: Arc<NamedLocks>,
}

impl StatusManager {
    pub fn new(client: Client, pods: Informer<Pod>) -> Self {
        Self {
            events: broadcast::Sender::new(WATCH_BUFFER),
            client,
            pods,
            entries: Arc::default(),
            queue: Arc::new(WorkQueue::new()),
            writing: Arc::default(),
        }
    }

    pub fn start(&self, tasks: &base::Tasks) {
        for _ in 0..WORKERS {
            let this = self.clone();
            tasks.spawn_restarting("pod-status", move || this.clone().work());
        }
    }

    async fn work(self) {
        while let Some(uid) = self.queue.get().await {
            match self.write(&uid).await {
                Ok(()) => self.queue.forget(&uid),
                Err(error) => {
                    tracing::warn!(uid, error = crate::objects::api_text(&error), "cannot write a pod's status; retrying");
                    self.queue.add_rate_limited(uid.clone());
                }
            }
            self.queue.done(&uid);
        }
    }

    /// Takes the status that the API should show; writes it soon when it differs from what was written.
    pub fn set(&self, pod: &Arc<Pod>, status: PodStatus) {
        let uid = pod::uid(pod).to_owned();
        let changed = {
            let mut entries = self.entries.lock();
            match entries.get_mut(&uid) {
                Some(entry) => {
                    let is_modified = self.events.receiver_count() > 0 && (entry.status != status || entry.pod != *pod);
                    entry.pod = pod.clone();
                    let changed = entry.sent.as_ref() != Some(&status);
                    entry.status = status;
                    if is_modified {
                        self.announce(EventType::Modified, entry);
                    }
                    changed
                }
                None => {
                    self.announce(EventType::Added, entries.entry(uid.clone()).or_insert(Entry { pod: pod.clone(), status, sent: None }));
                    true
                }
            }
        };
        if changed {
            self.queue.add(uid);
        }
    }

    /// The status last decided on, which may be newer than the API's.
    pub fn get(&self, uid: &str) -> Option<PodStatus> {
        self.entries.lock().get(uid).map(|entry| entry.status.clone())
    }

    /// Whether the API may show a running pod that this process has not reported on yet.
    pub fn has_stale(&self) -> bool {
        let is_reported = |pod: &Pod| self.entries.lock().get(pod::uid(pod)).is_some_and(|entry| entry.sent.is_some());
        let is_running = |pod: &Pod| pod::api_status(pod).phase.as_deref() == Some("Running") && !pod::is_mirror(pod);
        !self.pods.is_synced() || self.pods.list().iter().any(|pod| is_running(pod) && !is_reported(pod))
    }

    pub fn forget(&self, uid: &str) {
        if let Some(entry) = self.entries.lock().remove(uid) {
            self.announce(EventType::Deleted, &entry);
        }
    }

    /// Called with the entries locked, so that `watch` neither misses nor repeats a change.
    fn announce(&self, kind: EventType, entry: &Entry) {
        if self.events.receiver_count() > 0 {
            drop(self.events.send((kind, entry.current())));
        }
    }

    /// The pod with the status last decided on.
    pub fn pod(&self, uid: &str) -> Option<Arc<Pod>> {
        self.entries.lock().get(uid).map(Entry::current)
    }

    /// All pods in the order of their UIDs, and the changes from then on.
    pub fn watch(&self) -> (Vec<Arc<Pod>>, broadcast::Receiver<PodEvent>) {
        let entries = self.entries.lock();
        let mut pods: Vec<_> = entries.values().map(Entry::current).collect();
        pods.sort_by(|one, other| pod::uid(one).cmp(pod::uid(other)));
        (pods, self.events.subscribe())
    }

    /// Somebody else changed the pod: writes again where its status is not what it should be.
    pub fn reconcile(&self, pod: &Pod) {
        let uid = pod::uid(pod).to_owned();
        let differs = {
            let mut entries = self.entries.lock();
            let Some(entry) = entries.get_mut(&uid) else { return };
            let differs = entry.sent.as_ref() == Some(&entry.status) && !same(pod::api_status(pod), &entry.status);
            if differs {
                entry.sent = None;
            }
            differs
        };
        if differs {
            self.queue.add(uid);
        }
    }

    /// Writes the pod's status now, if it has to be.
    pub async fn write(&self, uid: &str) -> Result<(), kube::Error> {
        let _held = self.writing.lock(uid).await;
        let (target, status, sent) = {
            let entries = self.entries.lock();
            let Some(entry) = entries.get(uid) else { return Ok(()) };
            (entry.pod.clone(), entry.status.clone(), entry.sent.clone())
        };
        let (namespace, name) = (pod::namespace(&target), pod::name(&target));
        let current = self.pods.get(Some(namespace), name);
        // A static pod is shown by its mirror, which has a UID of its own.
        let target_uid = match &current {
            Some(current) if pod::is_static(&target) && pod::is_mirror(current) => pod::uid(current).to_owned(),
            None if pod::is_static(&target) => return Ok(()),
            _ => uid.to_owned(),
        };
        let base = current.as_ref().filter(|current| pod::uid(current) == target_uid);
        let base = possibly_stored(base.and_then(|pod| pod.status.clone()).unwrap_or_default(), sent.unwrap_or_default());
        let patch = status_patch(Some(&base), &status, ("uid", &target_uid));
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        match api.patch_status_briefly(name, &PatchParams::default(), &Patch::Strategic(&patch)).await {
            Ok(_) => {}
            // Gone, or another pod of that name by now: there is nobody to tell.
            Err(error) if has_reason(&error, "NotFound") || has_reason(&error, "Conflict") => {}
            Err(error) => return Err(error),
        }
        if let Some(entry) = self.entries.lock().get_mut(uid) {
            // The status may have changed back to the previous one during the request, which `set` takes for no change.
            if entry.status != status {
                self.queue.add(uid.to_owned());
            }
            entry.sent = Some(status);
        }
        Ok(())
    }
}

/// The informer's copy may lack the conditions of our previous patch, and the next one must still delete them.
fn possibly_stored(mut cached: PodStatus, sent: PodStatus) -> PodStatus {
    let conditions = cached.conditions.get_or_insert_default();
    for condition in sent.conditions.into_iter().flatten() {
        if !conditions.iter().any(|known| known.type_ == condition.type_) {
            conditions.push(condition);
        }
    }
    cached
}

/// Ends the pod's deletion: nothing of it runs any more.
pub async fn delete(client: &Client, pod: &Pod) -> Result<(), kube::Error> {
    let api: Api<Pod> = Api::namespaced(client.clone(), pod::namespace(pod));
    let uid = Some(pod::uid(pod).to_owned());
    let params = DeleteParams {
        grace_period_seconds: Some(0),
        preconditions: Some(Preconditions { uid, resource_version: None }),
        ..DeleteParams::default()
    };
    match api.delete(pod::name(pod), &params).await {
        Ok(_) => Ok(()),
        Err(error) if has_reason(&error, "NotFound") || has_reason(&error, "Conflict") => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether the API shows what it should, other writers' conditions aside.
pub fn same(shown: &PodStatus, wanted: &PodStatus) -> bool {
    let facts = |status: &PodStatus| -> Vec<(String, String, Option<String>)> {
        let own = status.conditions.iter().flatten().filter(|condition| is_own(condition));
        let mut list: Vec<_> = own.map(|c| (c.type_.clone(), c.status.clone(), c.reason.clone())).collect();
        list.sort();
        list
    };
    shown.phase == wanted.phase
        && shown.reason == wanted.reason
        && shown.pod_ip == wanted.pod_ip
        && containers(&shown.container_statuses).eq(containers(&wanted.container_statuses))
        && containers(&shown.init_container_statuses).eq(containers(&wanted.init_container_statuses))
        && facts(shown) == facts(wanted)
}

/// As the API shows them: it writes a state also where there is none.
fn containers(statuses: &Option<Vec<ContainerStatus>>) -> impl Iterator<Item = ContainerStatus> {
    statuses.iter().flatten().cloned().map(|mut status| {
        status.state.get_or_insert_default();
        status.last_state.get_or_insert_default();
        status
    })
}

/// A strategic merge patch that makes the API's status the wanted one, whatever it is now, but keeps conditions of other writers. It is refused
/// unless this field of the metadata has this value.
pub fn status_patch(base: Option<&PodStatus>, wanted: &PodStatus, (field, value): (&str, &str)) -> Box<RawValue> {
    let mut out = String::with_capacity(2048);
    out.extend([r#"{"metadata":{""#, field, "\":"]);
    write_text(&mut out, value);
    out.push_str(r#"},"status":{"conditions":["#);
    let own = || wanted.conditions.iter().flatten().filter(|condition| is_own(condition));
    own().for_each(|condition| write_condition(comma(&mut out), condition));
    let shown = base.iter().flat_map(|base| base.conditions.iter().flatten()).filter(|condition| is_own(condition));
    for over in shown.filter(|old| !own().any(|condition| condition.type_ == old.type_)) {
        comma(&mut out).push_str(r#"{"$patch":"delete","type":"#);
        write_text(&mut out, &over.type_);
        out.push('}');
    }
    out.push(']');
    let wanted: &dyn Fields = wanted;
    // The scheduler and controllers own the claim statuses, and our copy may be stale.
    let stay = ["conditions", "resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"];
    for name in wanted.names() {
        match (name, wanted.get(name)) {
            _ if stay.contains(&name) => {}
            // These lists merge by their key; the marker replaces them.
            ("podIPs" | "hostIPs", View::List(items)) => {
                write_name(&mut out, name).push_str(r#"[{"$patch":"replace"}"#);
                (0..items.len()).for_each(|at| items.item(at).write(comma(&mut out)));
                out.push(']');
            }
            (_, value) => value.write(write_name(&mut out, name)),
        }
    }
    for name in base.into_iter().flat_map(|base| (base as &dyn Fields).names()) {
        if !stay.contains(&name) && matches!(wanted.get(name), View::None) {
            write_name(&mut out, name).push_str("null");
        }
    }
    RawValue::from_string(out + "}}").expect("its parts are JSON")
}

/// Conditions merge field by field, so a reason or message that no longer applies must be cleared explicitly.
fn write_condition(out: &mut String, condition: &dyn Fields) {
    out.push('{');
    for name in condition.names() {
        condition.get(name).write(write_name(out, name));
    }
    for name in ["reason", "message"].into_iter().filter(|name| matches!(condition.get(name), View::None)) {
        write_name(out, name).push_str("null");
    }
    out.push('}');
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_patch_sets_all_and_removes_what_is_gone() {
        let base: PodStatus = serde_json::from_value(json!({"phase": "Pending", "message": "m", "podIP": "1.1.1.1",
            "conditions": [{"type": "PodResizePending", "status": "True"}, {"type": "example.org/gate", "status": "True"}]}))
        .unwrap();
        let wanted: PodStatus = serde_json::from_value(json!({"phase": "Running", "podIP": "2.2.2.2", "podIPs": [{"ip": "2.2.2.2"}],
            "conditions": [{"type": "Ready", "status": "True"}, {"type": "example.org/gate", "status": "True"}]}))
        .unwrap();
        let patch: Value = serde_json::from_str(status_patch(Some(&base), &wanted, ("uid", "u")).get()).unwrap();
        assert_eq!(patch["metadata"]["uid"], "u");
        assert_eq!(patch["status"]["message"], Value::Null);
        assert!(patch["status"].as_object().unwrap().contains_key("message"));
        assert_eq!(patch["status"]["podIPs"][0]["$patch"], "replace");
        let conditions = patch["status"]["conditions"].as_array().unwrap();
        assert_eq!((conditions.len(), &conditions[0]["type"]), (2, &json!("Ready")));
        assert_eq!([conditions[0].get("reason"), conditions[0].get("message")], [Some(&Value::Null); 2]);
        assert_eq!(conditions[1], json!({"$patch": "delete", "type": "PodResizePending"}));
    }

    #[test]
    fn other_writers_conditions_are_no_difference() {
        let shown: PodStatus = serde_json::from_value(
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}, {"type": "x", "status": "True"}]}),
        )
        .unwrap();
        let wanted: PodStatus =
            serde_json::from_value(json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})).unwrap();
        assert!(same(&shown, &wanted));
        assert!(!same(&PodStatus::default(), &wanted));
    }

    #[test]
    fn an_empty_state_is_no_difference() {
        let status = |last: Value| -> PodStatus {
            let container = json!({"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "lastState": last});
            serde_json::from_value(json!({"containerStatuses": [container], "initContainerStatuses": [container]})).unwrap()
        };
        assert!(same(&status(json!({})), &status(Value::Null)));
        assert!(!same(&status(json!({"terminated": {"exitCode": 1}})), &status(Value::Null)));
    }

    #[test]
    fn a_condition_is_deleted_before_the_informer_has_seen_it() {
        let status = |value: Value| serde_json::from_value::<PodStatus>(value).unwrap();
        let sent = status(json!({"conditions": [{"type": "PodResizeInProgress", "status": "True"}]}));
        let wanted = status(json!({"resourceClaimStatuses": [{"name": "stale"}]}));
        let patch = status_patch(Some(&possibly_stored(PodStatus::default(), sent)), &wanted, ("uid", "u"));
        let patch: Value = serde_json::from_str(patch.get()).unwrap();
        assert_eq!(patch["status"], json!({"conditions": [{"$patch": "delete", "type": "PodResizeInProgress"}]}));
    }
}
