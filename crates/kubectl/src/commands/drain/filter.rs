//! Which pods of a node may go.

use anyhow::{Result, anyhow};
use serde_json::Value;

use crate::chosen;
use crate::failure::Refused;
use crate::fields::{self, Fields};
use crate::flags::Given;
use crate::resources::encoded;
use crate::session::Session;

/// What is to be done with a pod.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Goes,
    /// It goes, or stays, and that is said.
    Told(bool, &'static str),
    Stays,
    Forbids(String),
}

#[derive(Debug, Default)]
pub struct Pods {
    pub pods: Vec<Value>,
    pub warnings: String,
    pub errors: Vec<anyhow::Error>,
}

pub async fn pods(session: &Session, given: &Given, node: &str) -> Result<Pods> {
    let mut query = format!("fieldSelector=spec.nodeName%3D{}", encoded(node));
    if let Some(selector) = given.some("pod-selector") {
        if api::selector::Selector::parse(selector).is_err() {
            return Err(anyhow!("--pod-selector=<pod_selector> must be a valid label selector"));
        }
        query += &format!("&labelSelector={}", encoded(selector));
    }
    let (mut warnings, mut errors, mut pods) = (Vec::new(), Vec::new(), Vec::new());
    for pod in list(session, &query, given.number("chunk-size")).await? {
        let is_orphaned = is_orphaned(session, &pod).await?;
        let name = format!("{}/{}", pod.text("metadata.namespace"), pod.text("metadata.name"));
        match judge(&pod, given, is_orphaned) {
            Verdict::Goes => pods.push(pod),
            Verdict::Stays => {}
            Verdict::Told(goes, words) => {
                add(&mut warnings, words, name);
                pods.extend(goes.then_some(pod));
            }
            Verdict::Forbids(words) => add(&mut errors, &words, name),
        }
    }
    let errors = errors.into_iter().map(|(words, pods)| anyhow!("cannot delete {words}: {}", pods.join(", ")));
    let warnings: Vec<String> = warnings.into_iter().map(|(words, pods)| format!("{words}: {}", pods.join(", "))).collect();
    Ok(Pods { pods, warnings: warnings.join("; "), errors: errors.collect() })
}

fn add(groups: &mut Vec<(String, Vec<String>)>, words: &str, pod: String) {
    match groups.iter_mut().find(|(known, _)| known == words) {
        Some((_, pods)) => pods.push(pod),
        None => groups.push((words.to_owned(), vec![pod])),
    }
}

async fn list(session: &Session, query: &str, chunk: i64) -> Result<Vec<Value>> {
    let (path, mut pods, mut next) = (chosen::pods().path(""), Vec::new(), String::new());
    loop {
        let mut answer = session.get(&format!("{path}?{query}&limit={chunk}{next}")).await?;
        if let Value::Array(items) = answer["items"].take() {
            pods.extend(items);
        }
        match answer.text("metadata.continue") {
            "" => return Ok(pods),
            token => next = format!("&continue={}", encoded(token)),
        }
    }
}

/// Whether the pod's daemon set is gone.
async fn is_orphaned(session: &Session, pod: &Value) -> Result<Option<String>> {
    let Some(owner) = fields::controller(pod).filter(|owner| owner["kind"] == "DaemonSet") else { return Ok(None) };
    let path = format!("/apis/apps/v1/namespaces/{}/daemonsets/{}", pod.text("metadata.namespace"), owner.text("name"));
    match session.get(&path).await {
        Ok(_) => Ok(None),
        Err(error) => match error.downcast_ref::<Refused>() {
            Some(Refused(status)) if status.reason == "NotFound" => Ok(Some(status.message.clone())),
            _ => Err(error),
        },
    }
}

fn judge(pod: &Value, given: &Given, orphaned: Option<String>) -> Verdict {
    let ends = given.number("skip-wait-for-delete-timeout");
    if ends > 0 && is_ending_for(pod, ends) {
        return Verdict::Stays;
    }
    let (is_over, force) = (["Succeeded", "Failed"].contains(&pod.text("status.phase")), given.on("force"));
    let mut controller = fields::controller(pod);
    if !is_over && controller.is_some_and(|owner| owner["kind"] == "DaemonSet") {
        match orphaned {
            Some(_) if force => controller = None,
            Some(why) => return Verdict::Forbids(why),
            None if given.on("ignore-daemonsets") => return Verdict::Told(false, "ignoring DaemonSet-managed Pods"),
            None => return Verdict::Forbids("DaemonSet-managed Pods (use --ignore-daemonsets to ignore)".into()),
        }
    }
    if pod["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some() {
        return Verdict::Stays;
    }
    if is_over {
        return Verdict::Goes;
    }
    let has_data = pod.list("spec.volumes").iter().any(|volume| volume.has("emptyDir"));
    if has_data && !given.on("delete-emptydir-data") {
        return Verdict::Forbids("Pods with local storage (use --delete-emptydir-data to override)".into());
    }
    match (controller, force) {
        (Some(_), _) => Verdict::Goes,
        (None, true) => Verdict::Told(true, "deleting Pods that declare no controller"),
        (None, false) => Verdict::Forbids("Pods that declare no controller (use --force to override)".into()),
    }
}

/// Whether a pod has been asked to end more than these seconds ago.
pub fn is_ending_for(pod: &Value, seconds: i64) -> bool {
    let asked: Option<jiff::Timestamp> = pod.text("metadata.deletionTimestamp").parse().ok();
    asked.is_some_and(|asked| base::clock::now().duration_since(asked).as_secs() > seconds)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::drain::DRAIN_FLAGS;

    #[test]
    fn who_may_go() {
        let owned = |kind: &str| json!({"metadata": {"ownerReferences": [{"kind": kind, "name": "x", "controller": true}]}});
        let (set, daemon) = (owned("ReplicaSet"), owned("DaemonSet"));
        let mirror = json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "x"}}});
        let done = json!({"status": {"phase": "Failed"}});
        let data = json!({"spec": {"volumes": [{"emptyDir": {}}]}});
        let forbids = |words: &str| Verdict::Forbids(words.to_owned());
        for (pod, flags, wanted) in [
            (&set, "", Verdict::Goes),
            (&daemon, "", forbids("DaemonSet-managed Pods (use --ignore-daemonsets to ignore)")),
            (&daemon, "--ignore-daemonsets", Verdict::Told(false, "ignoring DaemonSet-managed Pods")),
            (&mirror, "", Verdict::Stays),
            (&done, "", Verdict::Goes),
            (&data, "--force", forbids("Pods with local storage (use --delete-emptydir-data to override)")),
            (&json!({}), "", forbids("Pods that declare no controller (use --force to override)")),
            (&json!({}), "--force", Verdict::Told(true, "deleting Pods that declare no controller")),
        ] {
            let words: Vec<String> = flags.split(' ').filter(|word| !word.is_empty()).map(str::to_owned).collect();
            let given = Given::read(&words, DRAIN_FLAGS.iter().collect()).unwrap();
            assert_eq!(judge(pod, &given, None), wanted, "{pod} {flags}");
        }
        let orphan = json!({"metadata": daemon["metadata"], "spec": data["spec"]});
        let given = Given::read(&["--force".to_owned()], DRAIN_FLAGS.iter().collect()).unwrap();
        assert_eq!(
            judge(&orphan, &given, Some("gone".into())),
            forbids("Pods with local storage (use --delete-emptydir-data to override)")
        );
    }
}
