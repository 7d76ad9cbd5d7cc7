//! Asks the kubelets what they use, as long as somebody wants to know it.

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Node;
use futures::StreamExt;
use hashbrown::HashMap;
use http::Request;
use http_body_util::{BodyExt, Empty, Limited};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::points::{self, Of, PodName, Point, RESOLUTION_MS, Track, Used};
use crate::cache::Entry;
use crate::pipeline::Core;
use crate::proxying::forward;
use crate::transport::body::request_body;

const RESOLUTION: Duration = Duration::from_millis(RESOLUTION_MS.unsigned_abs());
/// Whoever asks first waits for two looks, the second so long after the first.
const SECOND_LOOK: Duration = Duration::from_secs(2);
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// When nobody has asked for so long, the kubelets are left alone.
const IDLE: Duration = Duration::from_secs(300);
/// Of one kubelet.
const TIMEOUT: Duration = Duration::from_secs(5);
const AT_ONCE: usize = 50;
const MAX_TEXT: usize = 64 * 1024 * 1024;

#[derive(Default)]
pub struct Usage {
    seen: Mutex<Seen>,
    /// How many rounds are done: 0, 1, or 2 for all that follow.
    rounds: watch::Sender<u8>,
}

#[derive(Default)]
struct Seen {
    /// When somebody last wanted to know; `None` while nobody does.
    wanted: Option<Instant>,
    nodes: HashMap<String, Of<Track>>,
    /// Why a kubelet does not answer.
    failed: HashMap<String, String>,
}

impl Usage {
    /// Begins to ask the kubelets unless that goes on already, and waits until there is something to tell.
    pub async fn ready(core: &Arc<Core>) {
        let mut rounds = core.usage.rounds.subscribe();
        let was_wanted = core.usage.seen.lock().wanted.replace(base::clock::monotonic());
        if was_wanted.is_none() {
            core.tasks.spawn("apiserver-usage", follow(core.clone()));
        }
        _ = tokio::time::timeout(LONGEST_WAIT, rounds.wait_for(|done| *done > 1)).await;
    }

    pub fn node(&self, name: &str) -> Option<Used> {
        self.seen.lock().nodes.get(name)?.node?.used()
    }

    /// By container. `None` until all of them are known: an autoscaler would take a part of the pod for the whole.
    pub fn pod(&self, node: &str, pod: &PodName) -> Option<Vec<(String, Used)>> {
        let seen = self.seen.lock();
        let containers = seen.nodes.get(node)?.pods.get(pod)?;
        containers.iter().map(|(name, track)| Some((name.clone(), track.used()?))).collect()
    }

    /// Whether to stop. What was seen is forgotten then: it would be old when it is wanted again.
    fn is_idle(&self) -> bool {
        let mut seen = self.seen.lock();
        let is_idle = seen.wanted.is_none_or(|at| at.elapsed() > IDLE);
        if is_idle {
            *seen = Seen::default();
            self.rounds.send_replace(0);
        }
        is_idle
    }

    fn take(&self, node: &str, answer: Result<Of<Point>, String>) {
        let mut seen = self.seen.lock();
        match answer {
            Ok(points) => {
                let next = seen.nodes.remove(node).unwrap_or_default().next(points);
                seen.nodes.insert(node.to_owned(), next);
                seen.failed.remove(node);
            }
            Err(cause) => {
                if seen.failed.get(node) != Some(&cause) {
                    tracing::warn!(node, cause, "cannot get resource usage from the kubelet");
                }
                seen.nodes.remove(node);
                seen.failed.insert(node.to_owned(), cause);
            }
        }
    }
}

async fn follow(core: Arc<Core>) {
    loop {
        ask_all(&core).await;
        let mut done = 0;
        core.usage.rounds.send_modify(|rounds| {
            *rounds = (*rounds + 1).min(2);
            done = *rounds;
        });
        tokio::time::sleep(if done < 2 { SECOND_LOOK } else { RESOLUTION }).await;
        if core.usage.is_idle() {
            return;
        }
    }
}

async fn ask_all(core: &Arc<Core>) {
    let nodes = core.objects.entries::<Node>(None, |_| true);
    let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
    {
        let mut seen = core.usage.seen.lock();
        let exists = |name: &str| nodes.binary_search_by(|node| node.name().cmp(name)).is_ok();
        seen.nodes.retain(|name, _| exists(name));
        seen.failed.retain(|name, _| exists(name));
    }
    let one = |entry: Arc<Entry>| async move {
        let Some(node) = core.objects.decode_entry::<Node>(&entry).filter(|node| !is_lost(node)) else { return };
        let answer = tokio::time::timeout(TIMEOUT, ask(core, &node)).await;
        core.usage.take(&name(&node), answer.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}"))));
    };
    futures::stream::iter(nodes).for_each_concurrent(AT_ONCE, one).await;
}

/// Whether the node has not been heard of for some time: others need not wait for it.
fn is_lost(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
}

async fn ask(core: &Arc<Core>, node: &Node) -> Result<Of<Point>, String> {
    let target = core.kubelets.target(node).map_err(|error| error.to_string())?;
    let request = Request::get("/metrics/resource").body(request_body(Empty::new())).map_err(|error| error.to_string())?;
    let response = forward::send(&core.tasks, &target, request).await.map_err(|error| error.to_string())?;
    let status = response.status();
    if !status.is_success() {
        return Err(format!("it answers {status}: {}", forward::text(response).await.trim()));
    }
    let body = Limited::new(response.into_body(), MAX_TEXT).collect().await.map_err(|error| error.to_string())?;
    Ok(points::parse(&String::from_utf8_lossy(&body.to_bytes()), base::clock::now().as_millisecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_some_minutes_without_questions_it_ends() {
        let usage = Usage::default();
        usage.seen.lock().wanted = Some(base::clock::monotonic());
        usage.rounds.send_replace(2);
        usage.take("n", Ok(Of::default()));
        tokio::time::advance(IDLE).await;
        assert!(!usage.is_idle());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(usage.is_idle());
        assert_eq!((usage.seen.lock().nodes.len(), *usage.rounds.borrow()), (0, 0), "what is old is not told later");
    }

    #[test]
    fn a_pod_is_told_whole_or_not_at_all() {
        let usage = Usage::default();
        let look = |at_ms: i64, containers: &[&str]| {
            let samples = |container: &&str| {
                let of = format!("{{container=\"{container}\",namespace=\"n\",pod=\"p\"}}");
                format!("container_cpu_usage_seconds_total{of} 1\ncontainer_memory_working_set_bytes{of} 2\n")
            };
            usage.take("node", Ok(points::parse(&containers.iter().map(samples).collect::<String>(), at_ms)));
            usage.pod("node", &("n".into(), "p".into())).map(|used| used.len())
        };
        assert_eq!(look(15_000, &["a"]), None);
        assert_eq!(look(30_000, &["a", "b"]), None, "there is one point of b");
        assert_eq!(look(45_000, &["a", "b"]), Some(2));
    }
}
