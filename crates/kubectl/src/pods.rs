//! The pods behind other objects, and the containers in them: which one a command means that names none.

use std::cmp::Reverse;
use std::time::Duration;

use anyhow::{Result, anyhow};
use serde_json::Value;

use crate::chosen::{self, Found};
use crate::fields::{self, Fields};
use crate::flags::Flag;
use crate::resources::encoded;
use crate::session::Session;
use crate::watch;

pub const TIMEOUT: Flag =
    Flag::time("pod-running-timeout", "1m0s", "How long to wait until at least one pod is running (like 5s, 2m, or 3h)");
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// What the first pod is wanted for: upstream orders them differently when all else is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum For {
    Logs,
    Sessions,
}

/// The path to where a kind describes its pods.
pub fn spec_path(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "Pod" => "spec",
        "PodTemplate" => "template/spec",
        "CronJob" => "spec/jobTemplate/spec/template/spec",
        "DaemonSet" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => "spec/template/spec",
        _ => return None,
    })
}

/// The label selector of an object's pods.
pub fn selector(found: &Found) -> Result<String> {
    let spec = found.object.at("spec");
    match found.resource.kind.as_str() {
        "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Deployment" | "Job" => {
            fields::selector(spec.at("selector")).map_err(|error| anyhow!("invalid label selector: {error}"))
        }
        "ReplicationController" => Ok(labels(spec.at("selector"))),
        "Service" if spec.pairs("selector").is_empty() => {
            Err(anyhow!("invalid service '{}': Service is defined without a selector", found.name()))
        }
        "Service" => Ok(labels(spec.at("selector"))),
        // Upstream's words for an object that has no pods.
        _ => Err(anyhow!("selector for {} not implemented", found.go_type())),
    }
}

/// `a=b,c=d`.
pub fn labels(map: &Value) -> String {
    map.pairs("").into_iter().map(|(name, value)| format!("{name}={}", value.text(""))).collect::<Vec<_>>().join(",")
}

/// The pods that a selector matches, the best one first. Waits for one where there is none.
pub async fn behind(session: &Session, namespace: &str, selector: &str, limit: Duration, purpose: For) -> Result<Vec<Value>> {
    let resource = chosen::pods();
    let mut pods: Vec<Value> =
        chosen::matching(session, &resource, namespace, selector).await?.into_iter().map(|found| found.object).collect();
    if pods.is_empty() {
        let query = format!("labelSelector={}", encoded(selector));
        pods.push(watch::until(session, &resource.path(namespace), &query, limit, &mut |_, pod| Ok(Some(pod.clone()))).await?);
    }
    pods.sort_by_cached_key(|pod| rank(pod, purpose));
    Ok(pods)
}

/// Assigned, running and ready ones first, then those that have been ready and there for longest.
fn rank(pod: &Value, purpose: For) -> impl Ord + use<> {
    let phase = ["Running", "Unknown", "Pending"].iter().position(|phase| *phase == pod.text("status.phase"));
    let ready = pod.list("status.conditions").iter().find(|one| one["type"] == "Ready" && one["status"] == "True");
    let restarts = pod.list("status.containerStatuses").iter().map(|status| status.number("restartCount")).max().unwrap_or_default();
    // Logs of what restarts tell more, sessions in it last shorter.
    let restarts = if purpose == For::Logs { (Reverse(restarts), 0) } else { (Reverse(0), restarts) };
    let created = pod.text("metadata.creationTimestamp").to_owned();
    let since = ready.map(|ready| ready.text("lastTransitionTime").to_owned());
    let phase = phase.unwrap_or(if purpose == For::Logs { 0 } else { 2 });
    (pod.text("spec.nodeName").is_empty(), phase, ready.is_none(), since, restarts, created)
}

/// The pod itself, or the best one behind another object.
pub async fn for_session(session: &Session, found: &Found, limit: Duration) -> Result<Value> {
    if found.resource.kind == "Pod" {
        return Ok(found.object.clone());
    }
    let selector = selector(found).map_err(|error| anyhow!("cannot attach to {}: {error}", found.go_type()))?;
    Ok(behind(session, found.namespace(), &selector, limit, For::Sessions).await?.remove(0))
}

/// All containers, with what messages add to the names of special ones.
pub fn containers(pod: &Value) -> impl Iterator<Item = (&Value, &'static str)> {
    [("spec.containers", ""), ("spec.ephemeralContainers", " (ephem)"), ("spec.initContainers", " (init)")]
        .into_iter()
        .flat_map(|(field, kind)| pod.list(field).iter().map(move |container| (container, kind)))
}

fn names(pod: &Value) -> String {
    containers(pod).map(|(container, kind)| format!("{}{kind}", container.text("name"))).collect::<Vec<_>>().join(", ")
}

/// The container of that name; without one the default, which is told unless `quiet`.
pub fn container<'a>(pod: &'a Value, name: &str, quiet: bool) -> Result<&'a Value> {
    let find = |name: &str| containers(pod).map(|(container, _)| container).find(|container| container["name"] == name);
    if !name.is_empty() {
        let pod_name = pod.text("metadata.name");
        return find(name).ok_or_else(|| anyhow!("container {name} is not valid for pod {pod_name} out of: {}", names(pod)));
    }
    let wanted = pod["metadata"]["annotations"][DEFAULT_CONTAINER].as_str().unwrap_or_default();
    if !wanted.is_empty() {
        if let Some(found) = find(wanted) {
            return Ok(found);
        }
        if !quiet {
            notice!("Default container name {wanted:?} not found in pod {}", pod.text("metadata.name"));
        }
    }
    let first = pod.list("spec.containers").first();
    let first = first
        .ok_or_else(|| anyhow!("pod {}/{} does not have any containers", pod.text("metadata.namespace"), pod.text("metadata.name")))?;
    if !quiet && containers(pod).nth(1).is_some() {
        notice!("Defaulted container {:?} out of: {}", first.text("name"), names(pod));
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, phase: &str, ready: Option<&str>, restarts: i64) -> Value {
        let conditions = ready.map(|since| json!([{"type": "Ready", "status": "True", "lastTransitionTime": since}]));
        json!({"metadata": {"name": name, "creationTimestamp": "2026-01-01T00:00:00Z"}, "spec": {"nodeName": "n"},
            "status": {"phase": phase, "conditions": conditions, "containerStatuses": [{"restartCount": restarts}]}})
    }

    #[test]
    fn the_best_pod_is_first() {
        let mut pods = [
            pod("pending", "Pending", None, 0),
            pod("young", "Running", Some("2026-01-01T00:00:09Z"), 0),
            pod("broken", "Running", None, 0),
            pod("restarted", "Running", Some("2026-01-01T00:00:05Z"), 2),
            pod("old", "Running", Some("2026-01-01T00:00:05Z"), 0),
        ];
        for (purpose, wanted) in [(For::Logs, "restarted old young broken pending"), (For::Sessions, "old restarted young broken pending")]
        {
            pods.sort_by_cached_key(|pod| rank(pod, purpose));
            assert_eq!(pods.iter().map(|pod| pod.text("metadata.name")).collect::<Vec<_>>().join(" "), wanted);
        }
    }

    #[test]
    fn containers_by_name_and_default() {
        let mut pod = json!({"metadata": {"name": "two"}, "spec": {
            "containers": [{"name": "a"}, {"name": "b"}], "initContainers": [{"name": "first"}]}});
        assert_eq!(container(&pod, "", true).unwrap()["name"], "a");
        assert_eq!(container(&pod, "first", true).unwrap()["name"], "first");
        let error = container(&pod, "nope", true).unwrap_err().to_string();
        assert_eq!(error, "container nope is not valid for pod two out of: a, b, first (init)");
        pod["metadata"]["annotations"] = json!({DEFAULT_CONTAINER: "b"});
        assert_eq!(container(&pod, "", true).unwrap()["name"], "b");
    }
}
