//! ttl-controller: tells kubelets by an annotation of their nodes how long they may keep Secrets and ConfigMaps before they ask again; the more nodes, the
//! longer (pkg/controller/ttl).

use std::sync::Arc;

use api::core::v1::Node;
use api::volumes::annotation;
use client::limit::TokenBucket;
use client::{Api, Client, Delta, Informer, WorkQueue};
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;

use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

const ANNOTATION: &str = "node.alpha.kubernetes.io/ttl";
/// From so many nodes, up to so many, so many seconds. The steps overlap, so that a cluster at an edge does not go to and fro.
const STEPS: [(usize, usize, u32); 6] =
    [(0, 100, 0), (90, 500, 15), (450, 1000, 30), (900, 2000, 60), (1800, 10_000, 300), (9000, usize::MAX, 600)];
/// Nodes a second. It is only a hint, and when thousands come there are pods that wait for them. Upstream's client allows 20.
const RATE: u32 = 100;

#[derive(Debug, Default)]
struct Size {
    nodes: usize,
    step: usize,
}

impl Size {
    fn add(&mut self) {
        self.nodes += 1;
        self.step += usize::from(self.nodes > STEPS[self.step].1);
    }

    fn remove(&mut self) {
        self.nodes = self.nodes.saturating_sub(1);
        self.step -= usize::from(self.nodes < STEPS[self.step].0);
    }

    fn seconds(&self) -> u32 {
        STEPS[self.step].2
    }
}

pub struct Ttl {
    nodes: Informer<Node>,
    client: Client,
    size: Arc<Mutex<Size>>,
    pace: Mutex<TokenBucket>,
}

impl Ttl {
    pub fn new(context: &Context) -> Self {
        let pace = Mutex::new(TokenBucket::new(f64::from(RATE), RATE, base::clock::monotonic()));
        Self { nodes: context.informer(), client: context.client("ttl-controller"), size: Arc::default(), pace }
    }
}

impl Controller for Ttl {
    /// A node's name.
    type Key = String;

    fn name(&self) -> &'static str {
        "ttl-controller"
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        let (on, size) = (queue.clone(), self.size.clone());
        self.nodes.on_change(move |delta| {
            match delta {
                Delta::Added(_) => size.lock().add(),
                Delta::Deleted(_) => return size.lock().remove(),
                Delta::Updated { .. } => {}
            }
            on.add(delta.object().metadata.name.clone().unwrap_or_default());
        });
    }

    async fn synced(&self) {
        self.nodes.synced().await;
    }

    async fn reconcile(&self, name: &String) -> Result<Next> {
        let seconds = self.size.lock().seconds().to_string();
        let is_told = |node: Arc<Node>| annotation(&node.metadata, ANNOTATION) == Some(&seconds);
        if self.nodes.get(None, name).is_none_or(is_told) {
            return Ok(Next::Done);
        }
        let wait = self.pace.lock().reserve(base::clock::monotonic());
        tokio::time::sleep(wait).await;
        let patch = json!({"metadata": {"annotations": {ANNOTATION: seconds}}});
        match Api::<Node>::all(self.client.clone())
            .patch_briefly(name, &PatchParams::default(), &Patch::Merge(&patch))
            .await
            .map_err(Error::from)
        {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(Next::Done),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_nodes_ask_less_often() {
        let mut size = Size::default();
        let mut go = |to: usize| {
            while size.nodes != to {
                if size.nodes < to { size.add() } else { size.remove() }
            }
            size.seconds()
        };
        let seen = [0, 100, 101, 95, 90, 89, 501, 5000, 0].map(&mut go);
        assert_eq!(seen, [0, 0, 15, 15, 15, 0, 30, 300, 0]);
    }
}
