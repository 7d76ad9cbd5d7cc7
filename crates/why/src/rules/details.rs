//! What a finding gets after grouping: container output, and the rollout that preceded it.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::{Context, config, workload};
use crate::object::{Json, Object};
use crate::redact::Secrets;
use crate::report::OUTPUT;
use crate::snapshot::Lookup;
use crate::text::shorten;
use crate::{Change, Finding, Fix};

pub fn add(cx: &Context, finding: &mut Finding) {
    output(cx, finding);
    rollout(cx, finding);
    // The history lookup starts from their current versions. A pod's own changes are made by the system.
    finding.details.suspects.retain(|id| id.kind != "Pod" && cx.resource(&id.kind).is_some() && !matches!(cx.lookup(id), Lookup::Unknown));
}

fn output(cx: &Context, finding: &mut Finding) {
    let Some(pod) = finding.pod().and_then(|id| cx.get(id)) else { return };
    let log = finding.details.log.as_ref().and_then(|request| cx.log(request)).unwrap_or_default();
    let text = [&std::mem::take(&mut finding.details.output), log].join("\n");
    if text.trim().is_empty() {
        return;
    }
    let text = masked(cx, pod, finding.details.started, &text)
        .unwrap_or_else(|| "withheld, because it cannot be masked: a Secret of the pod is unreadable or has changed since".into());
    finding.evidence.extend(text.lines().filter(|line| !line.trim().is_empty()).take(5).map(|line| format!("{OUTPUT}{}", shorten(line))));
}

fn masked(cx: &Context, pod: &Object, started: Option<jiff::Timestamp>, text: &str) -> Option<String> {
    let mut secrets = plain_credentials(cx, pod);
    for reference in config::references(pod).iter().filter(|reference| reference.id.kind == "Secret") {
        if reference.optional && cx.is_missing(&reference.id) {
            continue;
        }
        let secret = cx.get(&reference.id)?;
        // The container may have seen an earlier value.
        if secret.created > started || (secret.last_write() > secret.created && secret.last_write() >= started) {
            return None;
        }
        for encoded in secret.string_map("data").into_values() {
            secrets.add(&BASE64_STANDARD.decode(&encoded).ok()?);
        }
    }
    Some(secrets.mask(text))
}

/// The credentials that a pod gets outside Secrets: in variables, arguments and ConfigMaps.
fn plain_credentials(cx: &Context, pod: &Object) -> Secrets {
    let mut secrets = Secrets::default();
    for container in pod.containers() {
        container.items("env").for_each(|variable| secrets.add_setting(variable.text("name"), variable.text("value")));
        let words: Vec<&str> = container.items("command").chain(container.items("args")).filter_map(|word| word.as_str()).collect();
        secrets.add_setting("", &words.join(" "));
    }
    let ids = config::references(pod).into_iter().map(|reference| reference.id);
    for map in ids.filter(|id| id.kind == "ConfigMap" && id.name != "kube-root-ca.crt").filter_map(|id| cx.get(&id)) {
        map.string_map("data").iter().for_each(|(key, value)| secrets.add_setting(key, value));
    }
    secrets
}

fn rollout(cx: &Context, finding: &mut Finding) -> Option<()> {
    let failing =
        cx.get(finding.chain.iter().rfind(|id| matches!(id.kind.as_str(), "Pod" | "ReplicaSet" | "StatefulSet" | "DaemonSet"))?)?;
    let workload = cx.workload(failing);
    let [.., previous, current] = workload::revisions(cx, workload)?[..] else { return None };
    let hash = ["pod-template-hash", "controller-revision-hash"].iter().find_map(|label| failing.labels.get(*label));
    if hash.is_some_and(|hash| !current.id.name.ends_with(hash)) {
        return None;
    }
    let change = Change::of_rollout(workload, previous, current);
    let mut new_values = change.diff.iter().filter_map(|field| field.after.as_ref());
    let names_cause = new_values.any(|value| *value == finding.cause.name || Some(value) == finding.details.key.as_ref());
    if change.diff.is_empty() || (finding.cause != workload.id && !names_cause) {
        return None;
    }
    // A restart only exposes an earlier change, for example of a ConfigMap, and undoing it repairs nothing.
    finding.details.suspects.retain(|id| *id != workload.id);
    if change.diff.iter().all(|field| field.path.starts_with("spec.template.metadata.annotations")) {
        return None;
    }
    let has_ready_fix = finding.fix.as_ref().and_then(|fix| fix.command.as_ref()).is_some_and(|command| !command.contains(":?}"));
    if previous.int("status.availableReplicas") > 0 && workload.controller.is_none() && !has_ready_fix {
        let revision = workload::revision(previous);
        let fix = Fix::new(format!("Roll back to revision {revision}, whose pods are still available."));
        finding.fix = Some(fix.run("rollout undo", &workload.id, &[&format!("--to-revision={revision}")]));
    } else if let Some(fix) = finding.fix.as_mut().filter(|_| workload.controller.is_none() && !has_ready_fix) {
        fix.description += " If the rollout was the mistake, use `kubectl rollout undo` instead.";
    }
    finding.change = Some(change);
    Some(())
}
