//! Deletes pods that nobody else will: finished ones beyond a limit, those of vanished nodes, unscheduled ones that are to go (pkg/controller/podgc).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Node;
use client::known::KnownPod;
use client::{Api, Client, Informer, WorkQueue};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::common::{batch, nodes, pods, taints};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};
use crate::tainteviction::{BY_NODE, by_node};

const INTERVAL: Duration = Duration::from_secs(20);
/// How long a node must be missing before its pods go.
const QUARANTINE: Duration = Duration::from_secs(40);
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Indexes the pods that may be collected whatever their node's state, and the nodes that are out of service.
const BY_STATE: &str = "gc state";
const FINISHED: &str = "finished";
const UNSCHEDULED: &str = "unscheduled and terminating";

pub struct PodGc {
    pods: Informer<KnownPod>,
    nodes: Informer<Node>,
    client: Client,
    threshold: usize,
    /// Nodes that pods name and that are not in the cache, and since when.
    missing: Mutex<HashMap<String, Instant>>,
    /// Nodes that may have gone missing since the last pass.
    suspects: Arc<Mutex<HashSet<String>>>,
}

#[derive(Debug, Default)]
struct Plan {
    delete: Vec<Arc<KnownPod>>,
    /// Nodes to look up in the API before their pods go.
    missing: HashSet<String>,
}

/// `threshold` of zero keeps all finished pods.
fn plan(all: &[Arc<KnownPod>], nodes: &HashMap<String, Arc<Node>>, threshold: usize) -> Plan {
    let mut plan = Plan::default();
    let mut finished: Vec<&Arc<KnownPod>> = all.iter().filter(|pod| pods::is_finished(pod)).collect();
    if threshold > 0 && finished.len() > threshold {
        finished.sort_by_key(|pod| (pod.metadata.creation_timestamp.as_ref().map(|time| time.0), pod.metadata.name.clone()));
        finished.truncate(finished.len() - threshold);
        plan.delete.extend(finished.into_iter().cloned());
    }
    for pod in all {
        match pod.node_name() {
            None if pods::is_terminating(pod) => plan.delete.push(pod.clone()),
            None => {}
            Some(name) => match nodes.get(name) {
                None => {
                    plan.missing.insert(name.to_owned());
                }
                Some(node) if pods::is_terminating(pod) && is_out_of_service(node) => plan.delete.push(pod.clone()),
                Some(_) => {}
            },
        }
    }
    plan
}

fn orphaned(pod: &KnownPod) -> Value {
    pods::disrupted(pod, "DeletionByPodGC", "PodGC: node no longer exists", base::clock::now())
}

fn is_out_of_service(node: &Node) -> bool {
    taints::of(node).iter().any(|taint| taint.key == OUT_OF_SERVICE) && !nodes::is_ready(node)
}

impl PodGc {
    pub fn new(context: &Context, threshold: usize) -> Self {
        let (pods, nodes) = (context.informer::<KnownPod>(), context.informer::<Node>());
        pods.index(BY_NODE, by_node).index(BY_STATE, |pod| {
            let states = [(FINISHED, pods::is_finished(pod)), (UNSCHEDULED, pod.node_name().is_none() && pods::is_terminating(pod))];
            states.into_iter().filter(|(_, applies)| *applies).map(|(state, _)| state.to_owned()).collect()
        });
        nodes.index(BY_STATE, |node| Vec::from_iter(is_out_of_service(node).then(|| OUT_OF_SERVICE.to_owned())));
        Self {
            pods,
            nodes,
            client: context.client("pod-garbage-collector"),
            threshold,
            missing: Mutex::default(),
            suspects: Arc::default(),
        }
    }

    /// The pods that a pass may delete.
    fn candidates(&self) -> Vec<Arc<KnownPod>> {
        let mut nodes = std::mem::take(&mut *self.suspects.lock());
        nodes.extend(self.missing.lock().keys().cloned());
        nodes.retain(|name| self.nodes.get(None, name).is_none());
        nodes.extend(self.nodes.by_index(BY_STATE, OUT_OF_SERVICE).iter().filter_map(|node| node.metadata.name.clone()));
        let mut pods = self.pods.by_index(BY_STATE, UNSCHEDULED);
        pods.extend(nodes.iter().flat_map(|name| self.pods.by_index(BY_NODE, name)));
        if self.threshold > 0 && self.pods.count_by_index(BY_STATE, FINISHED) > self.threshold {
            pods.extend(self.pods.by_index(BY_STATE, FINISHED));
        }
        let mut seen = HashSet::new();
        pods.retain(|pod| seen.insert(client::key_of(&**pod)));
        pods
    }

    /// Nodes that have been missing for long enough and that the API does not have either.
    async fn gone(&self, missing: &HashSet<String>) -> HashSet<String> {
        let now = base::clock::monotonic();
        let ripe: Vec<String> = {
            let mut since = self.missing.lock();
            since.retain(|name, _| missing.contains(name));
            missing.iter().filter(|&name| now >= *since.entry(name.clone()).or_insert(now) + QUARANTINE).cloned().collect()
        };
        let nodes = Api::<Node>::all(self.client.clone());
        let mut gone = HashSet::new();
        for name in ripe {
            match nodes.get_opt(&name).await {
                Ok(None) => _ = gone.insert(name),
                Ok(Some(_)) => {}
                Err(error) => tracing::warn!(node = name, %error, "cannot tell whether a node is gone"),
            }
        }
        gone
    }

    /// What fails is left to the next pass: as an error it would hold up all other pods, for longer each time.
    async fn sweep(&self, pods: &[Arc<KnownPod>]) {
        let nodes =
            pods.iter().filter_map(|pod| pod.node_name()).filter_map(|name| Some((name.to_owned(), self.nodes.get(None, name)?))).collect();
        let plan = plan(pods, &nodes, self.threshold);
        let gone = self.gone(&plan.missing).await;
        let mut doomed: Vec<(&KnownPod, bool)> = plan.delete.iter().map(|pod| (&**pod, false)).collect();
        doomed.extend(pods.iter().filter(|pod| pod.node_name().is_some_and(|name| gone.contains(name))).map(|pod| (&**pod, true)));
        let delete = async |index: usize| {
            let (pod, is_orphan) = doomed[index];
            if let Err(error) = self.delete(pod, is_orphan.then(|| orphaned(pod))).await {
                tracing::warn!(pod = %client::key_of(pod), %error, "cannot delete a pod");
            }
        };
        batch::paced(doomed.len(), delete).await;
    }

    /// What has not ended fails first: there may be a finalizer, and nobody else who says so. `condition`: why.
    async fn delete(&self, pod: &KnownPod, condition: Option<Value>) -> Result<()> {
        let key = client::key_of(pod);
        let api = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        tracing::info!(pod = %key, "garbage collecting a pod");
        if !pods::is_finished(pod) {
            let conditions: Vec<Value> = condition.into_iter().collect();
            let status = json!({"phase": "Failed", "observedGeneration": pod.metadata.generation, "conditions": conditions});
            let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": status});
            match api.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(patch)).await.map_err(Error::from) {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        let only_this = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
        let now = DeleteParams { grace_period_seconds: Some(0), ..DeleteParams::default() }.preconditions(only_this);
        match api.delete(&key.name, &now).await.map_err(Error::from) {
            Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error),
            _ => Ok(()),
        }
    }
}

impl Controller for PodGc {
    type Key = &'static str;

    fn name(&self) -> &'static str {
        "pod-garbage-collector-controller"
    }

    fn watch(&self, queue: &WorkQueue<&'static str>) {
        queue.add("all");
        let (suspects, nodes) = (self.suspects.clone(), self.nodes.clone());
        self.pods.on_change(move |delta| {
            let [old, new] = [delta.old(), delta.current()].map(|pod| pod.and_then(|pod| pod.node_name()));
            if let Some(name) = new.filter(|name| old != new && nodes.get(None, name).is_none()) {
                suspects.lock().insert(name.to_owned());
            }
        });
        let suspects = self.suspects.clone();
        self.nodes.on_change(move |delta| {
            if delta.current().is_none() {
                suspects.lock().extend(delta.object().metadata.name.clone());
            }
        });
    }

    async fn synced(&self) {
        self.pods.synced().await;
        self.nodes.synced().await;
    }

    async fn reconcile(&self, _: &&'static str) -> Result<Next> {
        self.sweep(&self.candidates()).await;
        Ok(Next::After(INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use client::script::{Script, status};

    use super::*;
    use crate::context::{Clients, Scripted};

    #[tokio::test]
    async fn pods_are_told_why_they_go() {
        let scripted = Scripted::new();
        let pod = scripted.pod();
        PodGc::new(&scripted.context, 0).delete(&pod, Some(orphaned(&pod))).await.expect("no error");
        scripted.was_disrupted("DeletionByPodGC", "PodGC: node no longer exists");
    }

    fn pod(name: &str, node: Option<&str>, phase: &str, deleting: bool, created: &str) -> Arc<KnownPod> {
        let deleted = deleting.then_some("2026-01-01T00:00:00Z");
        let pod = json!({"metadata": {"name": name, "deletionTimestamp": deleted, "creationTimestamp": format!("2026-01-0{created}T00:00:00Z")},
            "spec": {"nodeName": node, "containers": []}, "status": {"phase": phase}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn plans() {
        let node = |taint: &str| {
            Arc::new(serde_json::from_value::<Node>(json!({"spec": {"taints": [{"key": taint, "effect": "NoExecute"}]}})).expect("a node"))
        };
        let nodes = HashMap::from([("good".to_owned(), node("other")), ("off".to_owned(), node(OUT_OF_SERVICE))]);
        let pods = [
            pod("running", Some("good"), "Running", true, "1"),
            pod("orphan", Some("gone"), "Running", false, "1"),
            pod("unscheduled", None, "Pending", true, "1"),
            pod("waiting", None, "Pending", false, "1"),
            pod("stranded", Some("off"), "Running", true, "1"),
            pod("newer", Some("good"), "Succeeded", false, "3"),
            pod("older", Some("good"), "Failed", false, "2"),
        ];
        let check = |threshold: usize, expected: &[&str]| {
            let plan = plan(&pods, &nodes, threshold);
            let names: Vec<_> = plan.delete.iter().map(|pod| pod.metadata.name.as_deref().unwrap_or_default()).collect();
            assert_eq!(names, expected);
            assert_eq!(plan.missing, HashSet::from(["gone".to_owned()]));
        };
        check(0, &["unscheduled", "stranded"]);
        check(1, &["older", "unscheduled", "stranded"]);
        check(2, &["unscheduled", "stranded"]);
    }

    #[tokio::test]
    async fn a_pod_that_cannot_be_deleted_holds_up_no_other() {
        let script = Script::new([status(403, "Forbidden").to_string(), "{}".to_owned()]);
        script.code(0, 403);
        let own = script.client();
        let context = Context::new(Clients::per_controller(Script::new([]).client(), move |_| own.clone()), base::Tasks::new());
        PodGc::new(&context, 0).sweep(&["a", "b"].map(|name| pod(name, None, "Failed", true, "1"))).await;
        let requests = script.requests();
        assert!(requests.len() == 2 && requests[1].contains("/pods/b"), "{requests:?}");
    }
}
