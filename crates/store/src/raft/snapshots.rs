//! Whole states between members, as the member's loop has to do with them: what it can offer to those who are far behind, how long it keeps its log for them,
//! and how the state that came becomes its own. Nothing here takes longer when there is more data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use raft::eraftpb::{Message, Snapshot};

use super::cluster::{Cluster, SECTION};
use super::receiving::Incoming;
use super::records::conf_to_raft;
use super::{OutgoingSnapshot, Transport, chunks, message};
use crate::checkpoint::{Saved, View};
use crate::checkpointer::Checkpointer;
use crate::export::SnapshotReader;
use crate::kv::KvError;
use crate::planted::planted;
use crate::watch::Shared;

/// A view that nobody has taken for so long is let go: it keeps old files alive.
const VIEW_MS: u64 = 600_000;

struct Made {
    view: View,
    snapshot: Snapshot,
    since_ms: u64,
}

/// A member that was sent a state.
struct CatchingUp {
    /// The first entry that it still needs comes after this.
    index: u64,
    /// It has the state.
    arrived: bool,
}

pub(super) struct Snapshots {
    pub checkpointer: Arc<Mutex<Checkpointer>>,
    /// A member wants a snapshot.
    wanted: bool,
    /// A view was asked for and has not come.
    asked: bool,
    made: Option<Made>,
    incoming: Option<Incoming>,
    catching_up: BTreeMap<u64, CatchingUp>,
    /// Who was to get a snapshot that was no longer there.
    failed: Vec<u64>,
}

impl Snapshots {
    pub fn new(checkpointer: Arc<Mutex<Checkpointer>>) -> Self {
        let catching_up = BTreeMap::new();
        Self { checkpointer, wanted: false, asked: false, made: None, incoming: None, catching_up, failed: Vec::new() }
    }

    pub fn want(&mut self) {
        self.wanted = true;
    }

    /// Whether a view must be made for a member that wants a snapshot; said once.
    pub fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.wanted) && !std::mem::replace(&mut self.asked, true)
    }

    /// What can be offered now, from a view that was asked for.
    pub fn made(&mut self, view: Result<View, KvError>, now_ms: u64) -> Option<Snapshot> {
        self.asked = false;
        let made = view.and_then(|view| {
            let mut snapshot = describe(&view.saved)?;
            if planted!(SnapshotAheadOfContent) {
                snapshot.mut_metadata().index += 1;
            }
            Ok(Made { view, snapshot, since_ms: now_ms })
        });
        match made {
            Ok(made) => {
                let snapshot = made.snapshot.clone();
                self.made = Some(made);
                Some(snapshot)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot create a snapshot for another member");
                None
            }
        }
    }

    /// Lets go of what nobody takes; returns whether something was.
    pub fn tidy(&mut self, now_ms: u64) -> bool {
        self.made.take_if(|made| now_ms >= made.since_ms + VIEW_MS).is_some()
    }

    pub fn send(&mut self, message: &Message, transport: &dyn Transport) {
        let made = self.made.as_ref().filter(|made| made.snapshot.get_metadata().index == message.get_snapshot().get_metadata().index);
        let (Some(made), Some(encoded)) = (made, message::encode(message)) else {
            self.failed.push(message.to);
            return;
        };
        let index = made.view.saved.meta.applied_index;
        tracing::info!(to = format_args!("{:x}", message.to), index, "sending a snapshot to a lagging member");
        self.catching_up.insert(message.to, CatchingUp { index, arrived: false });
        transport.send_snapshot(message.to, outgoing(made.view.clone(), encoded));
    }

    pub fn take_failed(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.failed)
    }

    /// A state that was sent has arrived, or has not.
    pub fn sent(&mut self, to: u64, ok: bool) {
        if !ok {
            self.catching_up.remove(&to);
        } else if let Some(member) = self.catching_up.get_mut(&to) {
            member.arrived = true;
        }
    }

    /// The last entry that may leave the log while those who were sent a state still need what follows it: without that, a busy leader would be far ahead of
    /// them again before they have it. Who is nearer than `near` entries needs no such care; `matched` says how far each member is.
    pub fn spared(&mut self, applied: u64, near: u64, matched: impl Fn(u64) -> Option<u64>) -> u64 {
        self.catching_up.retain(|to, member| {
            let known = matched(*to);
            member.index = member.index.max(known.unwrap_or(0));
            known.is_some() && (!member.arrived || member.index + near < applied)
        });
        self.catching_up.values().map(|member| member.index).min().unwrap_or(u64::MAX)
    }

    /// Those who are out of reach, or all, must get another state later.
    pub fn give_up(&mut self, is_reached: impl Fn(u64) -> bool) {
        self.catching_up.retain(|to, _| is_reached(*to));
    }

    /// A state came whole: the message that tells Raft so.
    pub fn came(&mut self, incoming: Incoming) -> Message {
        let message = incoming.message.clone();
        self.incoming = Some(incoming);
        message
    }

    /// Makes what came the state of this member. The log already says so.
    pub fn install(&mut self, shared: &Shared, index: u64) -> Result<(), KvError> {
        let gone = || KvError::Internal("a state is gone that just came".into());
        let incoming = self.incoming.as_mut().ok_or_else(gone)?;
        let staged = incoming.staged(index).ok_or_else(gone)?;
        let mut checkpointer = self.checkpointer.lock();
        staged.checkpoint.take_over(&mut checkpointer.checkpoint)?;
        std::mem::swap(&mut checkpointer.checkpoint, &mut staged.checkpoint);
        checkpointer.saved = staged.meta;
        drop(checkpointer);
        let mut new = std::mem::take(&mut staged.state);
        let mut state = shared.state.write();
        new.auth.keep_settings(&state.auth);
        let old = std::mem::replace(&mut *state, new);
        // Whoever watches goes on from the history of the new state.
        let revision = state.revision;
        let watchers = shared.hub.lock();
        drop(state);
        if !planted!(WatchLostOnSnapshot) {
            shared.hub.rebase(watchers, revision);
        }
        incoming.installed(old);
        self.made = None;
        Ok(())
    }

    /// Nothing will come of what came, at least not in this life.
    pub fn refuse_incoming(&mut self, error: &KvError) {
        if let Some(incoming) = self.incoming.take() {
            incoming.leave(error);
        }
    }

    /// Raft has taken what came, or had no use for it.
    pub fn forget_incoming(&mut self) {
        if let Some(incoming) = self.incoming.take() {
            incoming.answer();
        }
    }
}

/// What Raft must know of a saved state.
fn describe(saved: &Saved) -> Result<Snapshot, KvError> {
    let (_, section) = saved
        .extras
        .iter()
        .find(|(name, _)| name == SECTION)
        .ok_or_else(|| KvError::Internal("a saved state of a member has no members".into()))?;
    let cluster = Cluster::decode(section).map_err(|error| KvError::Corrupt(format!("the section of members: {error}")))?;
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = saved.meta.applied_index;
    metadata.term = cluster.term;
    metadata.set_conf_state(conf_to_raft(&cluster.conf));
    Ok(snapshot)
}

fn outgoing(mut view: View, message: Bytes) -> OutgoingSnapshot {
    view.rewind();
    let size_hint = view.size_bytes();
    let mut begun = None;
    let mut view = Some(view);
    let mut count = 0u64;
    let mut over = false;
    let chunks = std::iter::from_fn(move || {
        if over {
            return None;
        }
        if let Some(view) = view.take() {
            let head = chunks::head(&message, &view.saved);
            begun = Some(SnapshotReader::saved(view));
            return Some(Ok(head));
        }
        let batch = begun.as_mut()?.next_batch();
        over = !matches!(batch, Ok(Some(_)));
        Some(batch.map(|batch| match batch {
            None => chunks::end(count),
            Some(batch) => {
                count += batch.len() as u64;
                chunks::versions(&batch)
            }
        }))
    });
    OutgoingSnapshot { size_hint, chunks: Box::new(chunks) }
}
