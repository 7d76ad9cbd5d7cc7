//! Pod lifecycle events: tells which pods changed in the runtime. A relist every second finds every change; a stream of events, where the runtime has
//! one, only tells sooner. Must not know pods' specs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use crate::metrics::Work;

use super::{Cri, CriError, labels, owner};

/// Upstream's genericPlegRelistPeriod. It stays beside an event stream: containerd 1.7 gives each event to one listener only, also to one that has gone.
const RELIST: Duration = Duration::from_secs(1);
/// A relist that has not succeeded for so long makes the node not ready (upstream's genericPlegRelistThreshold).
const UNHEALTHY_AFTER: Duration = Duration::from_secs(180);
/// The longest wait before the event stream is opened again. A runtime without one may have been replaced by one that has it.
const REOPEN_AT_MOST: Duration = Duration::from_secs(300);

/// What the runtime holds of one pod, as far as a list tells it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub namespace: String,
    pub name: String,
    /// The root folder of the kubelet that made the sandbox, where it says so.
    pub kubelet_root: Option<String>,
    /// Sandbox or container id, with its state.
    pub parts: Vec<(String, i32)>,
}

/// The last relist, and whether it is recent.
pub struct Pleg {
    cri: Cri,
    seen: Mutex<HashMap<String, Seen>>,
    relisted: Mutex<Instant>,
    kick: Notify,
}

impl Pleg {
    pub fn new(cri: Cri) -> Arc<Self> {
        Arc::new(Self { cri, seen: Mutex::default(), relisted: Mutex::new(base::clock::monotonic()), kick: Notify::new() })
    }

    /// The pods that the runtime held at the last relist, by UID.
    pub fn pods(&self) -> HashMap<String, Seen> {
        self.seen.lock().clone()
    }

    /// The pod was removed from the runtime; the next list will say the same.
    pub fn forget(&self, uid: &str) {
        self.seen.lock().remove(uid);
    }

    /// `Err` says why the runtime's state is not trusted.
    pub fn healthy(&self) -> Result<(), String> {
        let age = self.relisted.lock().elapsed();
        if age < UNHEALTHY_AFTER {
            return Ok(());
        }
        let age = Duration::from_secs(age.as_secs());
        Err(format!(
            "pleg was last seen active {} ago; threshold is {}",
            base::duration::format(age),
            base::duration::format(UNHEALTHY_AFTER)
        ))
    }

    /// Sends the UID of each pod that changed, until the receiver is gone.
    pub async fn run(self: Arc<Self>, changed: mpsc::Sender<String>) {
        // Neither waits for the other: a stream may send its first byte with the first event only (containerd 1.7 and newer).
        tokio::select! {
            SendError(_) = self.relists(&changed) => {}
            SendError(_) = self.events(&changed) => {}
        }
    }

    async fn relists(&self, changed: &mpsc::Sender<String>) -> SendError<String> {
        loop {
            if let Err(gone) = self.relist(changed).await {
                return gone;
            }
            tokio::select! {
                () = tokio::time::sleep(RELIST) => {}
                () = self.kick.notified() => {}
            }
        }
    }

    async fn relist(&self, changed: &mpsc::Sender<String>) -> Result<(), SendError<String>> {
        let start = base::clock::monotonic();
        let listed = self.list().await;
        self.cri.meters.took(Work::Relist, start.elapsed());
        let fresh = match listed {
            Ok(fresh) => fresh,
            Err(error) => {
                tracing::warn!(%error, "cannot list the runtime's pods");
                return Ok(());
            }
        };
        let differing = {
            let mut seen = self.seen.lock();
            let differing = differences(&seen, &fresh);
            *seen = fresh;
            differing
        };
        let last = std::mem::replace(&mut *self.relisted.lock(), base::clock::monotonic());
        self.cri.meters.took(Work::RelistInterval, last.elapsed());
        for uid in differing {
            changed.send(uid).await?;
        }
        Ok(())
    }

    async fn events(&self, changed: &mpsc::Sender<String>) -> SendError<String> {
        let mut backoff = Backoff::new(Duration::from_secs(1), REOPEN_AT_MOST);
        loop {
            let opened = base::clock::monotonic();
            let wait = match self.follow_events(changed).await {
                Ok(gone) => return gone,
                Err(error) if error.code() == Some(tonic::Code::Unimplemented) => REOPEN_AT_MOST,
                Err(error) => {
                    if opened.elapsed() > REOPEN_AT_MOST {
                        backoff.reset();
                    }
                    tracing::debug!(%error, "the runtime's event stream ended, opening it again");
                    backoff.next_delay()
                }
            };
            tokio::time::sleep(wait).await;
        }
    }

    /// `Ok` when nobody listens any more.
    async fn follow_events(&self, changed: &mpsc::Sender<String>) -> Result<SendError<String>, CriError> {
        let mut stream = self.cri.events().await?;
        while let Some(event) = stream.message().await? {
            match event.pod_sandbox_status.and_then(|status| status.metadata) {
                Some(metadata) => {
                    if let Err(gone) = changed.send(metadata.uid).await {
                        return Ok(gone);
                    }
                }
                // The sandbox was gone before the runtime could say whose it was.
                None => self.kick.notify_one(),
            }
        }
        Err(tonic::Status::unavailable("the runtime closed the stream").into())
    }

    async fn list(&self) -> Result<HashMap<String, Seen>, CriError> {
        let (sandboxes, containers) = tokio::try_join!(self.cri.list_sandboxes(None), self.cri.list_containers(None))?;
        let mut pods: HashMap<String, Seen> = HashMap::new();
        let parts = sandboxes
            .into_iter()
            .map(|sandbox| (sandbox.labels, sandbox.id, sandbox.state))
            .chain(containers.into_iter().map(|container| (container.labels, container.id, container.state + 16)));
        for (mut labels, id, state) in parts {
            let Some(uid) = labels.remove(labels::POD_UID) else { continue };
            let seen = pods.entry(uid).or_insert_with(|| Seen {
                namespace: labels.remove(labels::POD_NAMESPACE).unwrap_or_default(),
                name: labels.remove(labels::POD_NAME).unwrap_or_default(),
                kubelet_root: labels.remove(owner::KUBELET_ROOT),
                parts: Vec::new(),
            });
            seen.parts.push((id, state));
        }
        for seen in pods.values_mut() {
            seen.parts.sort_unstable();
        }
        Ok(pods)
    }

    /// Lists and remembers at once: what start-up needs before any pod is decided on.
    pub async fn prime(&self) -> Result<(), CriError> {
        let fresh = self.list().await?;
        *self.seen.lock() = fresh;
        *self.relisted.lock() = base::clock::monotonic();
        Ok(())
    }
}

/// The pods that appeared, changed or vanished.
fn differences(old: &HashMap<String, Seen>, new: &HashMap<String, Seen>) -> Vec<String> {
    let changed = new.iter().filter(|(uid, seen)| old.get(*uid) != Some(seen)).map(|(uid, _)| uid.clone());
    let vanished = old.keys().filter(|uid| !new.contains_key(*uid)).cloned();
    changed.chain(vanished).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_new_changed_and_vanished_pods() {
        let pod = |state: i32| Seen { parts: vec![("a".into(), state)], ..Seen::default() };
        let old = HashMap::from([("same".to_owned(), pod(1)), ("changed".to_owned(), pod(1)), ("gone".to_owned(), pod(1))]);
        let new = HashMap::from([("same".to_owned(), pod(1)), ("changed".to_owned(), pod(2)), ("new".to_owned(), pod(1))]);
        let mut uids = differences(&old, &new);
        uids.sort();
        assert_eq!(uids, ["changed", "gone", "new"]);
    }
}
