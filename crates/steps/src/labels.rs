//! `--node-label` and `--node-taint`. The kubelet sets them only when it registers, so later changes are applied to the Node here.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use api::core::v1::{Node, Taint};
use apiserver::admission::is_forbidden_label;
use client::{Api, Client};
use kube::api::{Patch, PatchParams};
use node_state::config::{Addon, Config};
use node_state::{Installation, notes};
use serde_json::{Value, json};

/// The port of cluster DNS on the node; the Service kube-dns maps 53 to it.
pub const DNS_PORT: u16 = 10053;

fn labels(config: &Config) -> Result<BTreeMap<String, String>> {
    let labels = kubelet::options::labels(&config.node_label).context("--node-label")?;
    for (key, value) in &labels {
        if let Some(problem) = api::names::qualified_name(key).into_iter().chain(api::names::label_value(value)).next() {
            bail!("--node-label {key}={value}: {problem}");
        }
    }
    Ok(labels)
}

pub fn taints(config: &Config) -> Result<Vec<Taint>> {
    kubelet::options::taints(&config.node_taint).context("--node-taint")
}

/// The labels that a kubelet may register with. A control plane sets the others as an administrator.
pub fn for_kubelet(node: &Installation) -> Result<Vec<String>> {
    let (restricted, own): (Vec<_>, Vec<_>) = labels(&node.config)?.into_iter().partition(|(key, _)| is_forbidden_label(key));
    if let Some((key, value)) = restricted.first() {
        let name = node.name();
        ensure!(
            node.is_control_plane(),
            "--node-label {key}: a worker may not set this label. Use: kubectl label node {name} {key}={value}"
        );
    }
    Ok(own.into_iter().map(|(key, value)| format!("{key}={value}")).collect())
}

/// Fails until the kubelet has registered. `previous`: the configuration that was applied last.
pub async fn apply(client: &Client, node: &Installation, previous: Option<&Config>) -> Result<()> {
    let nodes = Api::<Node>::all(client.clone());
    let current = nodes.get_opt(node.name()).await?.context("the kubelet has not registered the node")?;
    let removed = previous.map(labels).transpose()?.into_iter().flatten().map(|(key, _)| (key, Value::Null));
    let mut wanted: BTreeMap<_, _> = removed.chain(labels(&node.config)?.into_iter().map(|(key, value)| (key, json!(value)))).collect();
    if node.is_control_plane() {
        wanted.insert("node-role.kubernetes.io/control-plane".into(), json!(""));
    }
    if node.identity.joined.is_some() {
        let port = node.config.has(Addon::Coredns).then(|| DNS_PORT.to_string());
        wanted.insert(controllers::NODE_DNS_LABEL.into(), json!(port));
    }
    wanted.insert(ingress::ENABLED_LABEL.into(), json!(node.config.ingress.then_some("true")));
    wanted.retain(|key, value| *value != json!(current.metadata.labels.as_ref().and_then(|labels| labels.get(key))));
    let mut patch = json!({ "metadata": { "labels": wanted } });
    let present = current.spec.and_then(|spec| spec.taints).unwrap_or_default();
    let changed = with_changes(&present, &previous.map(taints).transpose()?.unwrap_or_default(), &taints(&node.config)?);
    if changed != present && node.is_control_plane() {
        patch["metadata"]["resourceVersion"] = json!(current.metadata.resource_version);
        patch["spec"] = json!({ "taints": changed });
    } else if changed != present {
        notes::tell(&node.layout, "A worker may not change its taints after it has registered. Apply the change with `kubectl taint`.");
    }
    if !wanted.is_empty() || patch.get("spec").is_some() {
        nodes.patch(node.name(), &PatchParams::default(), &Patch::Merge(&patch)).await.context("labelling the node")?;
    }
    Ok(())
}

/// Applies only the difference, so that a startup taint that its owner has removed does not come back.
fn with_changes(present: &[Taint], old: &[Taint], new: &[Taint]) -> Vec<Taint> {
    let added: Vec<&Taint> = new.iter().filter(|taint| !old.contains(taint) && !present.contains(taint)).collect();
    let gone = || old.iter().filter(|taint| !new.contains(taint)).chain(added.iter().copied());
    let is_kept = |taint: &&Taint| new.contains(taint) || !gone().any(|other| (&other.key, &other.effect) == (&taint.key, &taint.effect));
    present.iter().filter(is_kept).chain(added.iter().copied()).cloned().collect()
}

/// Tells the control plane that this node serves cluster DNS.
pub fn dns_label() -> String {
    format!("{}={DNS_PORT}", controllers::NODE_DNS_LABEL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_taints_are_touched() {
        let parse =
            |text: &str| kubelet::options::taints(&text.split(' ').map(|it| format!("{it}:NoSchedule")).collect::<Vec<_>>()).unwrap();
        let changed = with_changes(&parse("admin a=1 gone"), &parse("startup a=1 gone"), &parse("startup a=2"));
        assert_eq!(changed, parse("admin a=2"));
    }
}
