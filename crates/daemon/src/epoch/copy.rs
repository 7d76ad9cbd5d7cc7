//! A restored cluster that has not replaced its original: keeps it away from the original's nodes, and notices when it takes over.

use anyhow::Result;
use api::core::v1::Node;
use client::{Api, Client, ResourceExt};
use kube::api::{ListParams, Patch, PatchParams};
use node_state::Installation;
use node_state::epoch::{Epoch, State};
use serde_json::json;
use steps::epoch::peers;
use steps::join::rejoin::internal_address;

/// Removes the addresses of all other Nodes, and returns the workers' names. Their kubelets trust this cluster's certificates, so `exec` and
/// image distribution would act on production, and pods would get routes to it. A node that joins reports its address again.
pub async fn detach(admin: &Client, own: &Installation) -> Result<Vec<String>> {
    let (nodes, mut workers) = (Api::<Node>::all(admin.clone()), Vec::new());
    let patch = Patch::Merge(json!({ "status": { "addresses": null } }));
    for node in nodes.list(&ListParams::default()).await?.items {
        let name = node.name_any();
        if internal_address(&node) != Some(own.address()?) {
            nodes.patch_status(&name, &PatchParams::default(), &patch).await?;
        }
        if name != own.name() && !node.labels().contains_key("node-role.kubernetes.io/control-plane") {
            workers.push(name);
        }
    }
    Ok(workers)
}

pub async fn next_state(node: &Installation, epoch: &Epoch, admin: &Client) -> State {
    let is_requested = || std::fs::read_to_string(node.layout.take_over_file()).is_ok_and(|number| number == epoch.number.to_string());
    match epoch.state {
        State::Copy | State::Pending if is_requested() => State::Active,
        State::Pending if has_most_workers(epoch, admin).await => State::Active,
        State::Pending if original_responds(node, epoch).await => State::Copy,
        state => state,
    }
}

/// A majority, so that trying a drill with one worker does not stop production.
async fn has_most_workers(epoch: &Epoch, admin: &Client) -> bool {
    let Some(former) = epoch.former_workers.as_ref().filter(|former| !former.is_empty()) else { return false };
    let Ok(nodes) = Api::<Node>::all(admin.clone()).list(&ListParams::default()).await else { return false };
    nodes.iter().filter(|node| internal_address(node).is_some() && former.contains(&node.name_any())).count() * 2 > former.len()
}

async fn original_responds(node: &Installation, epoch: &Epoch) -> bool {
    let asked: Vec<_> = epoch.replaces.iter().map(|server| peers::ask_at(node, server.to_string())).collect();
    let mut responses = futures::future::join_all(asked).await.into_iter().flatten();
    responses.any(|statement| statement.is_none_or(|statement| statement.epoch.number < epoch.number))
}
