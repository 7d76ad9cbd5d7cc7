//! Finds and prints the stored objects and the recent clients that another Kubernetes version would break.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use api::features::Features;
use api::release::Release;
use apiserver::{Stored, recent_clients};
use kinds::releases::{self, Loss};
use node_state::Installation;
use serde_json::Value;
use steps::{components, say};
use store::Kv;

use crate::plan::version::Impact;

const SHOWN: usize = 50;

/// `node`: this control plane, at the version that the cluster leaves.
pub async fn survey(node: &Installation, kv: &dyn Kv, target: Release) -> Result<Impact> {
    let (from, to) = (components::apiserver(node)?.features(), components::apiserver(&node.with_release(target))?.features());
    let (mut impact, mut count) = (Impact::default(), 0);
    steps::stored_objects::for_each(node, kv, |inspector, stored| {
        match inspector.inspect(&stored.key, &stored.value) {
            Stored::Object { json, .. } => {
                count += 1;
                examine(&serde_json::from_slice(&json)?, &to, &mut impact);
            }
            Stored::Undecodable(cause) => impact.unchecked.push(format!("{}: {cause}", stored.key.escape_ascii())),
            Stored::NeedsKms => impact.unchecked.push(format!("{}: encrypted by a KMS plugin", stored.key.escape_ascii())),
            Stored::Unserved { .. } | Stored::Bookkeeping | Stored::Foreign => {}
        }
        Ok(())
    })
    .await?;
    if components::has_arg(&node.config.kube_apiserver_arg, "etcd-servers-overrides") {
        impact.unchecked.push("the resources that etcd-servers-overrides stores elsewhere".into());
    }
    say!("Checked {count} stored objects.");
    clients(node, &from, &to, &mut impact).await?;
    print(&format!("Objects with fields that {target} does not have"), &impact.lost);
    print(&format!("Objects that {target} keeps, but does not serve"), &impact.unserved);
    print(&format!("Clients of APIs that {target} does not serve"), &impact.clients);
    print("Not checked", &impact.unchecked);
    Ok(impact)
}

fn examine(object: &Value, target: &Features, impact: &mut Impact) {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let title = || format!("{} {}", text("/kind"), [text("/metadata/namespace"), text("/metadata/name")].join("/").trim_start_matches('/'));
    match releases::loss(object, target) {
        // The controller manager publishes this one in every cluster that has the kind.
        Some(Loss::Kind) if text("/spec/signerName") == "kubernetes.io/kube-apiserver-serving" => {}
        Some(Loss::Kind) => impact.unserved.push(title()),
        Some(Loss::Fields(mut paths)) => {
            // Kubelets and controllers compute these again, and a user could not remove them.
            let is_derived = matches!(text("/kind"), "Node" | "Pod" | "HorizontalPodAutoscaler") || text("/apiVersion") == "apps/v1";
            paths.retain(|path| !(is_derived && path.starts_with("status.")));
            impact.lost.extend((!paths.is_empty()).then(|| format!("{}: {}", title(), paths.join(", "))));
        }
        None => {}
    }
}

/// Each API server remembers its own clients, since its start.
async fn clients(node: &Installation, from: &Features, to: &Features, impact: &mut Impact) -> Result<()> {
    let members = steps::agent::members(node).await?;
    let addresses = members.iter().filter(|member| member.witness().is_none()).filter_map(|member| member.address());
    let (removed, mut config) = (releases::removed(from, to), client::config(&node.kubeconfig()).await?);
    for address in addresses.chain(members.is_empty().then_some(node.address()?)) {
        let server = SocketAddr::new(address, node.config.apiserver_bind_port).to_string();
        config.cluster_url = format!("https://{server}").parse()?;
        let request = http::Request::get(recent_clients::PATH).body(Vec::new())?;
        let text = client::pinned(config.clone(), server.clone())?.request_text(request).await.with_context(|| server.clone())?;
        let report: recent_clients::Report = serde_json::from_str(&text)?;
        say!("Checked the clients of {server} since {:.0}.", report.since.0);
        impact.unchecked.extend(report.is_truncated.then(|| format!("some clients of {server}, which has too many to remember")));
        // Kubelets change their version with the cluster.
        for client in report.clients.iter().filter(|client| !client.user.starts_with("system:node:")) {
            let used = removed
                .iter()
                .find(|kind| kind.group == client.group && kind.version == client.version && kind.resource == client.resource);
            impact.clients.extend(used.map(|kind| {
                format!(
                    "{} ({}): {} {}, last at {:.0}",
                    client.user,
                    client.user_agent,
                    kind.api_version(),
                    kind.resource,
                    client.last_seen.0
                )
            }));
        }
    }
    Ok(())
}

fn print(title: &str, lines: &[String]) {
    if !lines.is_empty() {
        say!("{title}:");
    }
    // Tenants choose these names.
    lines.iter().take(SHOWN).for_each(|line| say!("  {}", line.replace(char::is_control, " ")));
    if lines.len() > SHOWN {
        say!("  and {} more", lines.len() - SHOWN);
    }
}
