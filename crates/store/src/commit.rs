//! The way of a command into the store: through the log, then the state machine, then the watchers, then back to its sender.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLockWriteGuard};
use tokio::sync::oneshot;

use crate::checkpoint::View;
use crate::checkpointer::Mailbox;
use crate::commit_queue::{CommitQueue, Inbox, Message};
use crate::engine::closed;
use crate::index::{Change, Version};
use crate::kv::{KvError, Revision};
use crate::planted::planted;
use crate::raft::proposals::NAME_BYTES;
use crate::raft::serve::Handle;
use crate::reply::Reply;
use crate::state::{Command, Hold, State};
use crate::wal::Wal;
use crate::watch::{Shared, Watchers};

/// Versions that a sweep looks at under one hold of the lock.
const SWEEP_BUDGET: usize = if cfg!(test) { 8 } else { 256 };
/// Commands that are applied under one hold of the lock.
pub(crate) const APPLY_BUDGET: usize = 64;
/// One write to the disk carries at most so many commands and about so many bytes.
const BATCH_COMMANDS: usize = 1024;
const BATCH_BYTES: usize = 2 << 20;

pub(crate) type Answer = Result<Reply, KvError>;

/// Where commands go.
pub(crate) enum Sink {
    /// Applied by their senders: no thread and no waiting, so that a paused clock stands still.
    Memory { shared: Arc<Shared>, turn: Mutex<()>, closed: AtomicBool },
    /// Through the writer's log.
    Log { writer: CommitQueue, checkpointer: Arc<Mailbox> },
    /// Through the log of a cluster.
    Member(Box<Handle>),
}

#[derive(Debug)]
pub(crate) struct Proposal {
    pub command: Command,
    pub encoded: Vec<u8>,
    pub reply: oneshot::Sender<Answer>,
}

impl Sink {
    pub fn memory(shared: Arc<Shared>) -> Self {
        Self::Memory { shared, turn: Mutex::default(), closed: AtomicBool::new(false) }
    }

    pub fn check_open(&self) -> Result<(), KvError> {
        let is_closed = match self {
            Self::Memory { closed, .. } => closed.load(Ordering::Relaxed),
            Self::Log { writer, .. } => writer.is_closed(),
            Self::Member(member) => return member.check_open(),
        };
        if is_closed { Err(closed()) } else { Ok(()) }
    }

    /// Zeros that an encoded command begins with here.
    pub fn room(&self) -> usize {
        if matches!(self, Self::Member(_)) { NAME_BYTES } else { 0 }
    }

    /// The cluster, where there is one.
    pub fn member(&self) -> Option<&Handle> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }

    fn checkpointer(&self) -> Option<&Arc<Mailbox>> {
        match self {
            Self::Memory { .. } => None,
            Self::Log { checkpointer, .. } => Some(checkpointer),
            Self::Member(member) => Some(&member.checkpointer),
        }
    }

    /// Returns when the command is durable and applied.
    pub async fn propose(&self, command: Command, encoded: Vec<u8>) -> Answer {
        self.check_open()?;
        match self {
            Self::Memory { shared, turn, .. } => {
                let _turn = turn.lock();
                apply(shared, vec![command]).0.pop().unwrap_or_else(|| Err(closed()))
            }
            Self::Log { writer, .. } => {
                let (reply, answer) = oneshot::channel();
                writer.send(Proposal { command, encoded, reply }).await;
                answer.await.map_err(|_| closed())?
            }
            Self::Member(member) => member.propose(command, encoded).await,
        }
    }

    /// Removes what is compacted, in small steps. Without `wait` it is only begun where that needs the disk.
    pub async fn sweep(&self, wait: bool) -> Result<(), KvError> {
        match (self, self.checkpointer()) {
            (Self::Memory { shared, .. }, _) => {
                while sweep_step(shared, Revision::MAX, &mut Vec::new()) {
                    tokio::task::yield_now().await;
                }
                Ok(())
            }
            (_, Some(checkpointer)) if wait => checkpointer.order_sweep_and_wait().await.unwrap_or_else(|_| Err(closed())),
            (_, checkpointer) => {
                checkpointer.inspect(|checkpointer| checkpointer.order_sweep());
                Ok(())
            }
        }
    }

    /// Returns when what is applied now is saved, beside the log.
    pub async fn save(&self) -> Result<(), KvError> {
        match self.checkpointer() {
            None => Ok(()),
            Some(checkpointer) => checkpointer.order_checkpoint_and_wait().await.unwrap_or_else(|_| Err(closed())),
        }
    }

    /// Everything as it is now; `None` without a disk.
    pub async fn view(&self) -> Result<Option<View>, KvError> {
        match self.checkpointer() {
            None => Ok(None),
            Some(checkpointer) => checkpointer.order_view().await.unwrap_or_else(|_| Err(closed())).map(Some),
        }
    }

    /// What the saved versions take on the disk; `None` without one.
    pub fn size_bytes(&self) -> Option<u64> {
        self.checkpointer().map(|checkpointer| checkpointer.store_bytes())
    }

    /// Whether the disk is so full that only what makes room is taken.
    pub fn is_short(&self) -> bool {
        self.checkpointer().is_some_and(|checkpointer| checkpointer.is_short())
    }

    pub async fn close(&self) -> Result<(), KvError> {
        match self {
            Self::Memory { closed, .. } => {
                closed.store(true, Ordering::Relaxed);
                Ok(())
            }
            Self::Log { writer, .. } => {
                let (reply, done) = oneshot::channel();
                if !writer.close(reply) {
                    return Ok(());
                }
                done.await.unwrap_or_else(|_| Err(KvError::Unavailable("the datastore ended before it was closed".into())))
            }
            Self::Member(member) => member.close().await,
        }
    }
}

/// The only one who writes to the log.
pub(crate) struct Writer {
    pub shared: Arc<Shared>,
    pub wal: Wal,
    pub checkpointer: Arc<Mailbox>,
    /// Log bytes after which a checkpoint is due.
    pub checkpoint_bytes: u64,
    pub uncheckpointed_bytes: u64,
}

impl Writer {
    /// Serves until the store is closed or its last handle is gone. `healthy` is dropped when the log fails; then only errors are answered.
    pub fn run(mut self, mut messages: Inbox, healthy: oneshot::Sender<()>) {
        let mut healthy = Some(healthy);
        let mut close = None;
        while close.is_none()
            && let Some(first) = messages.blocking_recv()
        {
            if matches!(&first, Message::Propose(group) if group.is_full()) {
                // More are being made. If that is on this very processor they come first, and share the sync; on an idle one this returns at once.
                std::thread::yield_now();
            }
            let mut batch = Vec::new();
            let mut bytes = 0;
            let mut next = Some(first);
            while let Some(message) = next.take() {
                match message {
                    Message::Propose(group) => {
                        bytes += group.proposals.iter().map(|proposal| proposal.encoded.len()).sum::<usize>();
                        batch.extend(group.proposals);
                    }
                    Message::Close(reply) => {
                        close = Some(reply);
                        break;
                    }
                }
                if batch.len() < BATCH_COMMANDS && bytes < BATCH_BYTES {
                    next = messages.try_recv().ok();
                }
            }
            self.commit(batch);
            if self.wal.failed().is_some() {
                healthy = None;
            }
        }
        // From here on senders find the channel closed.
        drop(messages);
        self.checkpointer.order_close(close);
        if let Some(healthy) = healthy {
            let _ = healthy.send(());
        }
    }

    /// Makes a batch durable, applies it, answers.
    pub fn commit(&mut self, batch: Vec<Proposal>) {
        let batch = self.refuse_growth(batch);
        if batch.is_empty() {
            return;
        }
        let mut commands = Vec::with_capacity(batch.len());
        let mut records = Vec::with_capacity(batch.len());
        let mut replies = Vec::with_capacity(batch.len());
        for proposal in batch {
            commands.push(proposal.command);
            records.push(proposal.encoded);
            replies.push(proposal.reply);
        }
        #[cfg(test)]
        if planted!(ApplyBeforeCommit) || planted!(AnswerBeforeCommit) {
            return self.commit_backwards(commands, &records, replies);
        }
        if let Err(error) = self.wal.append(&records) {
            for reply in replies {
                let _ = reply.send(Err(error.clone()));
            }
            return;
        }
        let mut replies = replies.into_iter();
        let mut commands = commands.into_iter().peekable();
        while commands.peek().is_some() {
            let (answers, unread) = apply(&self.shared, commands.by_ref().take(APPLY_BUDGET).collect());
            // Whoever does not wait any more does not mind.
            answers.into_iter().zip(&mut replies).for_each(|(answer, reply)| drop(reply.send(answer)));
            if let Some(error) = unread {
                // What is in the log is done once it can be: after a restart, on a disk that can be read.
                tracing::error!(%error, "cannot apply a log entry: the datastore rejects writes until it is restarted on a healthy disk");
                self.wal.give_up(error.to_string());
                replies.for_each(|reply| drop(reply.send(Err(error.clone()))));
                return;
            }
        }
        self.uncheckpointed_bytes += records.iter().map(|record| record.len() as u64).sum::<u64>();
        if self.uncheckpointed_bytes >= self.checkpoint_bytes {
            self.uncheckpointed_bytes = 0;
            self.checkpointer.order_checkpoint();
        }
    }

    #[cfg(test)]
    fn commit_backwards(&mut self, commands: Vec<Command>, records: &[Vec<u8>], replies: Vec<oneshot::Sender<Answer>>) {
        let (answers, _) = apply(&self.shared, commands);
        let appended = if planted!(ApplyBeforeCommit) { self.wal.append(records) } else { Ok(()) };
        for (reply, answer) in replies.into_iter().zip(answers) {
            let _ = reply.send(appended.clone().and(answer));
        }
        if planted!(AnswerBeforeCommit) {
            let _ = self.wal.append(records);
        }
    }

    /// On a full disk the rest of the log is kept for commands that make room; the others are answered with `NoSpace`. Where the log cannot grow for
    /// another reason all are refused.
    fn refuse_growth(&mut self, batch: Vec<Proposal>) -> Vec<Proposal> {
        let mut room = self.wal.reserve();
        if room == Err(KvError::NoSpace) {
            self.checkpointer.run_short(std::mem::take(&mut self.uncheckpointed_bytes) > 0);
        } else if self.checkpointer.is_short() {
            room = Err(KvError::NoSpace);
        }
        let Err(error) = room else { return batch };
        let mut rest = Vec::with_capacity(batch.len());
        for proposal in batch {
            let grows = proposal.command.grows();
            if grows || error != KvError::NoSpace {
                let _ = proposal.reply.send(Err(error.clone()));
            } else {
                rest.push(proposal);
            }
        }
        rest
    }
}

/// Applies commands in order and tells the watchers. An error: the command after those that were answered cannot be applied, see `State::apply`.
pub(crate) fn apply(shared: &Shared, commands: Vec<Command>) -> (Vec<Answer>, Option<KvError>) {
    let now_ms = shared.now_ms();
    let mut batch = Batch::new(shared);
    let first = batch.held.applied_index + 1;
    let applied = (first..).zip(commands).try_for_each(|(index, command)| batch.apply(index, command, now_ms));
    let (answers, news) = batch.finish();
    news.publish();
    (answers, applied.err())
}

/// Applies entries of a cluster's log, each at its index and of its term; one without a command changes nothing. Otherwise as `apply`, but the watchers are
/// told when the caller says so: whoever waits for an answer comes before them.
pub(crate) fn apply_entries<'a>(
    shared: &'a Shared,
    entries: &mut Vec<(u64, u64, Option<Command>)>,
    now_ms: u64,
) -> (Vec<Answer>, News<'a>, Option<KvError>) {
    let mut batch = Batch::new(shared);
    let applied = entries.drain(..).try_for_each(|(index, term, command)| {
        match command {
            Some(command) => batch.apply(index, command, now_ms)?,
            None => {
                batch.held.applied_index = index;
                batch.answers.push(Ok(Reply::Done));
            }
        }
        batch.held.cluster.term = term;
        Ok(())
    });
    let (answers, news) = batch.finish();
    (answers, news, applied.err())
}

/// Commands that are applied one after the other.
struct Batch<'a> {
    held: Held<'a>,
    answers: Vec<Answer>,
}

/// The state under the writer's lock.
struct Held<'a> {
    shared: &'a Shared,
    state: RwLockWriteGuard<'a, State>,
    /// Of whole commands, not published yet.
    changes: Vec<Change>,
}

impl<'a> Batch<'a> {
    fn new(shared: &'a Shared) -> Self {
        Self { held: Held { shared, state: shared.state.write(), changes: Vec::new() }, answers: Vec::new() }
    }

    fn apply(&mut self, index: u64, command: Command, now_ms: u64) -> Result<(), KvError> {
        let mut applied = State::apply_held(&mut self.held, index, command, now_ms)?;
        self.held.changes.append(&mut applied.changes);
        self.answers.push(applied.result);
        Ok(())
    }

    fn finish(self) -> (Vec<Answer>, News<'a>) {
        let Held { shared, state, changes } = self.held;
        let revision = state.revision;
        // Taken before the state is let go: see the watch module.
        let watchers = shared.hub.lock();
        drop(state);
        (self.answers, News { shared, watchers, changes, revision })
    }
}

/// What everybody can read and the watchers do not know yet. Nobody else can tell them anything meanwhile.
#[must_use]
pub(crate) struct News<'a> {
    shared: &'a Shared,
    watchers: MutexGuard<'a, Watchers>,
    changes: Vec<Change>,
    revision: Revision,
}

impl News<'_> {
    pub fn publish(self) {
        self.shared.hub.publish(self.watchers, self.changes, self.revision);
    }
}

impl Deref for Held<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Held<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Hold for Held<'_> {
    fn breathe(&mut self) {
        let revision = self.state.revision;
        let changes = std::mem::take(&mut self.changes);
        if changes.is_empty() {
            return RwLockWriteGuard::bump(&mut self.state);
        }
        // Whoever sees the commands before this one finds them published.
        let watchers = self.shared.hub.lock();
        RwLockWriteGuard::unlocked_fair(&mut self.state, || self.shared.hub.publish(watchers, changes, revision));
    }
}

/// One small step of removing what is compacted and not newer than `limit`; returns whether there is more to do.
pub(crate) fn sweep_step(shared: &Shared, limit: Revision, removed: &mut Vec<Arc<Version>>) -> bool {
    let mut state = shared.state.write();
    let compacted = state.compact_revision + Revision::from(planted!(CompactedTooMuch));
    state.index.sweep(compacted, limit, SWEEP_BUDGET, removed)
}
