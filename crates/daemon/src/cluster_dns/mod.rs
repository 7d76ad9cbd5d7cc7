//! The API objects of built-in DNS. They step aside for the user's own DNS, and return when that is uninstalled.

pub mod objects;
pub mod pods;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::core::v1::{Pod, Service};
use base::{Backoff, Tasks};
use client::{Api, Client, Informer, Selection};
use controllers::built_in::NAMESPACE;
use node_state::Installation;
use tokio::sync::Notify;

/// Runs on each control plane, after [`objects::ensure`].
pub fn start(node: Arc<Installation>, admin: Client, tasks: &Tasks) -> Result<()> {
    let address = node.networking().service_addresses(10)?[0];
    let services = Informer::start(&Api::<Service>::namespaced(admin.clone(), NAMESPACE), Selection::new("", ""), tasks);
    let foreign = Selection::new("", format!("k8s-app=kube-dns,!{}", pods::LABEL));
    let foreign = Informer::start(&Api::<Pod>::namespaced(admin.clone(), NAMESPACE), foreign, tasks);
    let changed = Arc::new(Notify::new());
    let (of_services, of_pods) = (changed.clone(), changed.clone());
    services.on_change(move |_| of_services.notify_one());
    foreign.on_change(move |_| of_pods.notify_one());
    tasks.spawn_critical("DNS objects", async move {
        tokio::join!(services.synced(), foreign.synced());
        let (mut was_replaced, mut backoff) = (None, Backoff::new(Duration::from_secs(1), Duration::from_secs(60)));
        loop {
            let is_replaced = !foreign.is_empty() || services.list().iter().any(|service| objects::is_replacement(service, address));
            if let Err(error) = switch(&node, &admin, was_replaced, is_replaced).await {
                tracing::warn!("cannot update the objects of cluster DNS; retrying: {error:#}");
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            was_replaced = Some(is_replaced);
            backoff.reset();
            changed.notified().await;
        }
    });
    Ok(())
}

async fn switch(node: &Installation, admin: &Client, was_replaced: Option<bool>, is_replaced: bool) -> Result<()> {
    if was_replaced == Some(is_replaced) {
        return Ok(());
    }
    if was_replaced == Some(true) && node.config.has(node_state::config::Addon::Coredns) {
        objects::ensure(admin, node).await?;
    }
    // Ours go before the user's are ready, because those may have an anti-affinity to the label.
    if pods::are_needed(node) && !is_replaced {
        pods::deploy(admin, node, was_replaced == Some(true)).await
    } else {
        pods::remove(admin).await
    }
}
