//! A whole state that comes from the leader. It is written and read on the thread that receives it, beside the state that there is, which is served and the
//! member's loop with it as before; the loop only puts the one in the place of the other.
//!
//! A crash may part the steps: what came is whole on the disk; then the log says that the state up to its index comes from there; then one rename makes it the
//! checkpoint. Recovery goes on where that stopped (`checkpoint::staged::resume`).

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use raft::eraftpb::{Message, MessageType};
use tokio::sync::oneshot;

use super::chunks::{self, Chunk, Head};
use super::member::Input;
use super::message;
use super::serve::Handle;
use crate::checkpoint::staged::record;
use crate::checkpoint::{Checkpoint, Loaded, Meta, Saved};
use crate::checkpointer::{Checkpointer, Mailbox};
use crate::engine::closed;
use crate::kv::{KeyValue, KvError};
use crate::options::EngineOptions;
use crate::order::Packed;
use crate::recovery;
use crate::state::State;
use crate::watch::Shared;

type Chunks<'a> = &'a mut dyn Iterator<Item = Result<Bytes, KvError>>;

/// A state that is whole on the disk and in memory, and is nobody's yet.
pub(super) struct Staged {
    pub checkpoint: Checkpoint,
    pub meta: Meta,
    pub state: State,
}

/// What became of a state that came.
pub(super) enum Outcome {
    /// It is the member's; this was before.
    Installed(Box<State>),
    Unneeded(Box<Staged>),
    Refused(KvError, Box<Staged>),
}

/// A state that has come whole, for the loop to decide about.
pub(crate) struct Incoming {
    pub(super) message: Message,
    outcome: Outcome,
    reply: oneshot::Sender<Result<Outcome, KvError>>,
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("message", &self.message).finish_non_exhaustive()
    }
}

impl Incoming {
    /// The loop takes nothing now.
    pub fn refuse(self, error: &KvError) {
        let outcome = match self.outcome {
            Outcome::Unneeded(staged) => Outcome::Refused(error.clone(), staged),
            outcome => outcome,
        };
        let _ = self.reply.send(Ok(outcome));
    }

    /// The member has stopped on the way. What came stays: the next life may need it.
    pub(super) fn leave(self, error: &KvError) {
        let _ = self.reply.send(Err(error.clone()));
    }

    /// Raft has taken it, or had no use for it.
    pub(super) fn answer(self) {
        let _ = self.reply.send(Ok(self.outcome));
    }

    /// The state, where it is the one up to `index`. Afterwards comes `installed`.
    pub(super) fn staged(&mut self, index: u64) -> Option<&mut Staged> {
        match &mut self.outcome {
            Outcome::Unneeded(staged) if staged.meta.applied_index == index => Some(staged),
            _ => None,
        }
    }

    pub(super) fn installed(&mut self, old: State) {
        self.outcome = Outcome::Installed(Box::new(old));
    }
}

/// What receives, one state at a time.
pub(crate) struct Receiver {
    member: u64,
    shared: Arc<Shared>,
    mailbox: Arc<Mailbox>,
    /// Of a member that is closed nothing is left.
    checkpointer: Weak<Mutex<Checkpointer>>,
    options: EngineOptions,
    is_busy: AtomicBool,
}

/// Held while a state comes in.
struct Busy<'a>(&'a AtomicBool);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

fn bad(reason: &str) -> KvError {
    KvError::Unavailable(format!("received a corrupt snapshot: {reason}"))
}

impl Receiver {
    pub fn new(
        member: u64,
        shared: Arc<Shared>,
        mailbox: Arc<Mailbox>,
        checkpointer: &Arc<Mutex<Checkpointer>>,
        options: EngineOptions,
    ) -> Self {
        Self { member, shared, mailbox, checkpointer: Arc::downgrade(checkpointer), options, is_busy: AtomicBool::new(false) }
    }

    /// Takes what `from` sends; returns when the member has it, or has no use for it. Blocks on the disk and on the network.
    pub(super) fn receive(&self, member: &Handle, from: u64, chunks: Chunks<'_>) -> Result<(), KvError> {
        if self.is_busy.swap(true, Ordering::AcqRel) {
            return Err(KvError::Unavailable("another snapshot is coming in".into()));
        }
        let _busy = Busy(&self.is_busy);
        let checkpointer = self.checkpointer.upgrade().ok_or_else(closed)?;
        let (message, staged) = self.stage(&checkpointer, from, chunks)?;
        // The loop must not wait for a keeper that is at work.
        let still = self.mailbox.hold_still(&checkpointer);
        let (reply, answer) = oneshot::channel();
        let incoming = Incoming { message, outcome: Outcome::Unneeded(Box::new(staged)), reply };
        member.tell_surely(Input::SnapshotCame(incoming))?;
        let outcome = answer.blocking_recv().unwrap_or_else(|_| Err(closed()))?;
        drop(still);
        // What is large goes here, where nobody waits for it.
        match outcome {
            Outcome::Installed(old) => {
                drop(old);
                let mut checkpointer = checkpointer.lock();
                checkpointer.checkpoint.remove_strays();
                checkpointer.measure(&self.mailbox);
            }
            Outcome::Unneeded(mut staged) => staged.checkpoint.abandon(),
            Outcome::Refused(error, mut staged) => {
                staged.checkpoint.abandon();
                return Err(error);
            }
        }
        Ok(())
    }

    fn stage(&self, checkpointer: &Mutex<Checkpointer>, from: u64, chunks: Chunks<'_>) -> Result<(Message, Staged), KvError> {
        let head = match chunks.next() {
            Some(chunk) => match chunks::open(&chunk?).map_err(|error| bad(error.0))? {
                Chunk::Head(head) => head,
                _ => return Err(bad("its chunks are not in order")),
            },
            None => return Err(bad("it ends too early")),
        };
        let Head { message, revision, compact_revision, leases, extras } = head;
        let message = message::decode(&message, self.member)
            .map_err(|error| KvError::Internal(format!("a snapshot with a message that is none: {error}")))?;
        if message.get_msg_type() != MessageType::MsgSnapshot || message.from != from {
            return Err(KvError::Internal("a snapshot with a message about something else".into()));
        }
        let (mut checkpoint, store) = {
            let mut checkpointer = checkpointer.lock();
            (checkpointer.checkpoint.beside(), checkpointer.saved.store)
        };
        let meta = Meta { store, applied_index: message.get_snapshot().get_metadata().index, revision, compact_revision };
        let saved = Saved { meta, leases, extras };
        let mut versions = Packed::default();
        checkpoint.stage(
            saved.clone(),
            read(chunks).inspect(|version| {
                if let Ok((kv, sub)) = version {
                    versions.push(&record(kv, *sub));
                }
            }),
        )?;
        let loaded = Loaded { saved, versions: vec![versions.in_order()] };
        match recovery::restore(&mut checkpoint, Some(loaded), &self.options, self.shared.now_ms()) {
            Ok(state) => Ok((message, Staged { checkpoint, meta, state })),
            Err(error) => {
                checkpoint.abandon();
                Err(error)
            }
        }
    }
}

#[cfg(any(test, feature = "fuzz"))]
impl Receiver {
    /// What comes to the loop of a state that nobody waits for.
    pub(super) fn unasked(&self, from: u64, chunks: Chunks<'_>) -> Result<Incoming, KvError> {
        let checkpointer = self.checkpointer.upgrade().ok_or_else(closed)?;
        let (message, staged) = self.stage(&checkpointer, from, chunks)?;
        Ok(Incoming { message, outcome: Outcome::Unneeded(Box::new(staged)), reply: oneshot::channel().0 })
    }
}

/// The versions in the chunks after the head; an error where they are not whole.
fn read(chunks: Chunks<'_>) -> impl Iterator<Item = Result<(KeyValue, u32), KvError>> {
    let (mut count, mut over) = (0u64, false);
    let mut batch = Vec::new().into_iter();
    let mut next = move || -> Result<Option<(KeyValue, u32)>, KvError> {
        loop {
            if let Some(version) = batch.next() {
                return Ok(Some(version));
            }
            let chunk = chunks.next().ok_or_else(|| bad("it ends too early"))??;
            match chunks::open(&chunk).map_err(|error| bad(error.0))? {
                Chunk::Versions(versions) => {
                    count += versions.len() as u64;
                    batch = versions.into_iter();
                }
                Chunk::End(all) if all == count && chunks.next().is_none() => return Ok(None),
                _ => return Err(bad("its chunks are not in order")),
            }
        }
    };
    std::iter::from_fn(move || {
        if over {
            return None;
        }
        let version = next().transpose();
        over = !matches!(version, Some(Ok(_)));
        version
    })
}
