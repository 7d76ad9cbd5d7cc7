//! What runs a member's loop: it waits for inputs or for time to pass and takes turns. And the handle by which everybody else reaches the loop. Knows nothing
//! of Raft.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use super::member::{Input, Replica, refuse};
use super::reads::Read;
use super::receiving::Receiver;
use super::shared_status::SharedStatus;
use super::{MemberOptions, Role, Transport};
use crate::checkpoint::View;
use crate::checkpointer::Mailbox;
use crate::commit::{Answer, Proposal};
use crate::engine::closed;
use crate::kv::KvError;
use crate::options::EngineOptions;
use crate::planted::planted;
use crate::state::Command;
use crate::watch::Shared;

/// Requests and messages that may wait for the loop. More requests wait with their senders, more messages are dropped.
const QUEUE_REQUESTS: usize = 1024;
const QUEUE_MESSAGES: usize = 4096;
/// One turn takes at most so many of each, and about so many bytes of proposals: they are one write to the disk.
const TURN_INPUTS: usize = 1024;
const TURN_BYTES: usize = 2 << 20;
/// A command up to this size may be written by its caller.
const LONE_BYTES: usize = 64 << 10;

type Done = oneshot::Sender<Result<(), KvError>>;
/// Whoever holds the lock may have the member take a turn. Empty when it has ended.
type Seat = Arc<Mutex<Option<Replica>>>;

/// How callers and peers reach a member's loop.
pub(crate) struct Handle {
    requests: mpsc::Sender<Input>,
    messages: mpsc::Sender<Input>,
    /// What must not be lost and is rare: the loop looks here in each turn.
    reports: Arc<Mutex<Vec<Input>>>,
    close: mpsc::Sender<Done>,
    pub shared_status: Arc<SharedStatus>,
    pub checkpointer: Arc<Mailbox>,
    pub transport: Arc<dyn Transport>,
    pub options: MemberOptions,
    pub receiver: Receiver,
    replica: Seat,
    shared: Arc<Shared>,
    /// Each command on its way holds a clone.
    proposed: Arc<()>,
}

impl Handle {
    /// Why the member takes no part any more.
    fn ended(&self) -> KvError {
        self.shared_status.status().stopped.filter(|reason| *reason != KvError::Stopped).unwrap_or_else(closed)
    }

    pub fn check_open(&self) -> Result<(), KvError> {
        if self.requests.is_closed() || self.shared_status.has_stopped() { Err(self.ended()) } else { Ok(()) }
    }

    /// Has something done by the loop.
    pub async fn request<T>(&self, make: impl FnOnce(oneshot::Sender<Result<T, KvError>>) -> Input) -> Result<T, KvError> {
        let (reply, answer) = oneshot::channel();
        self.requests.send(make(reply)).await.map_err(|_| self.ended())?;
        answer.await.map_err(|_| self.ended())?
    }

    /// Has a command go through the log.
    pub async fn propose(&self, command: Command, encoded: Vec<u8>) -> Answer {
        let _proposed = self.proposed.clone();
        let (reply, answer) = oneshot::channel();
        let mut proposal = Proposal { command, encoded, reply };
        if self.options.callers_write && proposal.encoded.len() <= LONE_BYTES {
            // Who else has something to write now comes first: together it is one write.
            tokio::task::yield_now().await;
            match self.write_here(proposal) {
                None => return answer.await.map_err(|_| self.ended())?,
                Some(refused) => proposal = refused,
            }
        }
        self.requests.send(Input::Propose(proposal)).await.map_err(|_| self.ended())?;
        answer.await.map_err(|_| self.ended())?
    }

    fn proposes_one(&self) -> bool {
        Arc::strong_count(&self.proposed) == 2
    }

    /// Has the member take its turn on this thread: for a lone command the disk is quicker than waking the loop's thread and being woken by it. Gives the
    /// command back where that is not so.
    fn write_here(&self, proposal: Proposal) -> Option<Proposal> {
        if !self.proposes_one() || !self.shared_status.is_alone() {
            return Some(proposal);
        }
        let Some(mut seat) = self.replica.try_lock() else { return Some(proposal) };
        let Some(replica) = seat.as_mut().filter(|replica| replica.writes_quickly()) else { return Some(proposal) };
        // An error is the end of the member: the command is answered with it, and the loop meets it at its next turn.
        let turn = AssertUnwindSafe(|| replica.turn(&mut vec![Input::Propose(proposal)], self.shared.now_ms()));
        if catch_unwind(turn).is_err() {
            // Otherwise only the caller's task would end, and the member would keep serving a half-applied write.
            replica.stop(KvError::Internal("a write panicked".into()));
        }
        None
    }

    /// Tells the loop something; `false` when it has too much to do, or has ended.
    pub fn tell(&self, input: Input) -> bool {
        self.messages.try_send(input).is_ok()
    }

    /// The same for what nobody says again: it is heard within a heartbeat, whatever else waits.
    pub fn report(&self, input: Input) {
        if !self.requests.is_closed() {
            self.reports.lock().push(input);
        }
    }

    /// Waits for room, on a thread that may block.
    pub fn tell_surely(&self, input: Input) -> Result<(), KvError> {
        self.messages.blocking_send(input).map_err(|_| self.ended())
    }

    /// See `Engine::read_barrier`.
    pub async fn read_barrier(&self) -> Result<(), KvError> {
        if self.shared_status.is_alone() || planted!(ReadIndexSkipped) {
            return Ok(());
        }
        self.request(|reply| Input::Read(Read::Barrier(reply))).await
    }

    pub async fn close(&self) -> Result<(), KvError> {
        self.hand_over().await;
        let (reply, done) = oneshot::channel();
        if self.close.send(reply).await.is_err() {
            return Ok(());
        }
        done.await.unwrap_or_else(|_| Err(KvError::Unavailable("the datastore ended before it was closed".into())))
    }

    /// A leader that goes does not make the others wait for an election (server/etcdserver/server.go, TryTransferLeadershipOnShutdown).
    async fn hand_over(&self) {
        let status = self.shared_status.status();
        if status.role != Role::Leader || status.stopped.is_some() {
            return;
        }
        let Some(to) = self.shared_status.successor() else { return };
        if let Err(error) = self.request(|reply| Input::Transfer { to, reply }).await {
            tracing::info!(%error, "cannot transfer leadership before stopping");
        }
    }
}

/// A member's loop with its inbox.
pub(crate) struct Loop {
    replica: Seat,
    shared: Arc<Shared>,
    checkpointer: Arc<Mailbox>,
    requests: mpsc::Receiver<Input>,
    messages: mpsc::Receiver<Input>,
    reports: Arc<Mutex<Vec<Input>>>,
    close: mpsc::Receiver<Done>,
    inputs: Vec<Input>,
    bytes: usize,
    /// Asked for views at once, so that time that stands still does so meanwhile, too.
    #[cfg(test)]
    pub keeper_at_hand: Option<Arc<Mutex<crate::checkpointer::Checkpointer>>>,
}

impl Loop {
    pub fn new(replica: Replica, options: &EngineOptions) -> (Self, Handle) {
        let (requests, request_inbox) = mpsc::channel(QUEUE_REQUESTS);
        let (messages, message_inbox) = mpsc::channel(QUEUE_MESSAGES);
        let (close, close_inbox) = mpsc::channel(1);
        let id = replica.options.member_id;
        let receiver =
            Receiver::new(id, replica.shared.clone(), replica.checkpointer.clone(), &replica.snapshots.checkpointer, options.clone());
        let reports = Arc::new(Mutex::new(Vec::new()));
        let handle = Handle {
            receiver,
            requests,
            messages,
            reports: reports.clone(),
            close,
            shared_status: replica.shared_status.clone(),
            checkpointer: replica.checkpointer.clone(),
            transport: replica.transport.clone(),
            options: replica.options.clone(),
            shared: replica.shared.clone(),
            replica: Arc::default(),
            proposed: Arc::default(),
        };
        let this = Self {
            shared: replica.shared.clone(),
            checkpointer: replica.checkpointer.clone(),
            replica: handle.replica.clone(),
            requests: request_inbox,
            messages: message_inbox,
            reports,
            close: close_inbox,
            inputs: Vec::new(),
            bytes: 0,
            #[cfg(test)]
            keeper_at_hand: None,
        };
        *handle.replica.lock() = Some(replica);
        (this, handle)
    }

    fn replica(&self) -> MappedMutexGuard<'_, Replica> {
        MutexGuard::map(self.replica.lock(), |seat| seat.as_mut().expect("only the end of the loop takes it away"))
    }

    /// Serves until the store is closed or its last handle is gone. `healthy` is dropped when the member can go on no more; then only errors are answered.
    pub async fn run(mut self, healthy: oneshot::Sender<()>) {
        let mut healthy = Some(healthy);
        let mut view: Option<oneshot::Receiver<Result<View, KvError>>> = None;
        let alarm = tokio::time::sleep(Duration::ZERO);
        tokio::pin!(alarm);
        let done = loop {
            let has_room = self.replica().has_room();
            tokio::select! {
                biased;
                done = self.close.recv() => break done,
                Some(input) = self.messages.recv() => self.take(input),
                input = self.requests.recv(), if has_room => match input {
                    Some(input) => self.take(input),
                    None => break None,
                },
                made = async { view.as_mut().expect("looked at before").await }, if view.is_some() => {
                    view = None;
                    self.replica().view_made(made.unwrap_or_else(|_| Err(closed())));
                }
                () = &mut alarm => {}
            }
            self.gather();
            if let Err(error) = self.turn(self.shared.now_ms())
                && error != KvError::Removed
            {
                healthy = None;
            }
            if view.is_none() && self.replica().wants_view() {
                view = Some(self.order_view());
            }
            alarm.as_mut().reset(self.shared.epoch + Duration::from_millis(self.replica().next_turn_ms()));
        };
        self.end(done);
        if let Some(healthy) = healthy {
            let _ = healthy.send(());
        }
    }

    /// A turn of a simulation, which has no keeper's thread: what that would give is taken from the keeper itself.
    #[cfg(test)]
    pub fn turn_alone(&mut self, now_ms: u64, checkpointer: &Mutex<crate::checkpointer::Checkpointer>) {
        self.gather();
        // An error is the end of the member, which says so itself.
        let _ = self.turn(now_ms);
        if self.replica().wants_view() {
            self.replica().view_made(view_now(checkpointer));
            let _ = self.turn(now_ms);
        }
    }

    fn order_view(&self) -> oneshot::Receiver<Result<View, KvError>> {
        #[cfg(test)]
        if let Some(checkpointer) = &self.keeper_at_hand {
            let (sender, view) = oneshot::channel();
            let _ = sender.send(view_now(checkpointer));
            return view;
        }
        self.checkpointer.order_view()
    }

    fn end(mut self, done: Option<Done>) {
        self.replica().stop(KvError::Stopped);
        // From here on senders find the channels closed.
        self.requests.close();
        while let Ok(input) = self.requests.try_recv() {
            refuse(input, &closed());
        }
        // The files are let go before the keeper tells that it is so.
        drop(self.replica.lock().take());
        #[cfg(test)]
        drop(self.keeper_at_hand);
        self.checkpointer.order_close(done);
    }

    fn take(&mut self, input: Input) {
        if let Input::Propose(proposal) = &input {
            self.bytes += proposal.encoded.len();
        }
        self.inputs.push(input);
    }

    /// Takes what waits and fits in one turn.
    pub fn gather(&mut self) {
        self.inputs.append(&mut self.reports.lock());
        for _ in 0..TURN_INPUTS {
            let Ok(input) = self.messages.try_recv() else { break };
            self.take(input);
        }
        let mut taken = 0;
        while taken < TURN_INPUTS && self.bytes < TURN_BYTES && self.replica().has_room() {
            let Ok(input) = self.requests.try_recv() else { break };
            self.take(input);
            taken += 1;
        }
    }

    pub fn turn(&mut self, now_ms: u64) -> Result<(), KvError> {
        self.bytes = 0;
        let mut seat = self.replica.lock();
        seat.as_mut().expect("only the end of the loop takes it away").turn(&mut self.inputs, now_ms)
    }
}

#[cfg(test)]
fn view_now(checkpointer: &Mutex<crate::checkpointer::Checkpointer>) -> Result<View, KvError> {
    let mut checkpointer = checkpointer.lock();
    checkpointer.save()?;
    checkpointer.checkpoint.view().ok_or_else(closed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;
    use crate::disk::sim::SimFiles;
    use crate::engine::Engine;
    use crate::kv::{Kv, PutRequest};
    use crate::raft::{Answer, Bootstrap, Member, MessageKind, OutgoingSnapshot};

    struct Nobody;

    impl Transport for Nobody {
        fn send(&self, _: u64, _: Bytes, _: MessageKind) {}
        fn send_snapshot(&self, _: u64, _: OutgoingSnapshot) {}
        fn ask(&self, _: u64, _: Bytes) -> Answer {
            Box::pin(async { Err(KvError::NoLeader) })
        }
        fn members_changed(&self, _: &[Member]) {}
        fn connected_for(&self, _: u64) -> Option<Duration> {
            None
        }
    }

    /// Raft sends nothing to a member any more until it hears what became of the snapshot for it.
    #[tokio::test]
    async fn a_lone_command_is_written_by_its_caller() {
        let options =
            MemberOptions { callers_write: true, ..MemberOptions::new(1, 1, Bootstrap::New(vec![Member { id: 1, ..Member::default() }])) };
        let (files, log_files) = (Arc::new(SimFiles::new()), Arc::new(SimFiles::new()));
        let (engine, work, _keeper) = Engine::member_on(files, log_files, EngineOptions::default(), options, Arc::new(Nobody), 0).unwrap();
        // Nobody runs the loop.
        let put = tokio::time::timeout(Duration::from_secs(10), engine.put(PutRequest::new("k", "v")));
        assert_eq!(put.await.unwrap().unwrap(), 2);
        drop(work);
    }

    #[tokio::test]
    async fn reports_are_heard_whatever_else_waits() {
        let member = |id| Member { id, peer_urls: vec![format!("http://{id}")], ..Member::default() };
        let options = MemberOptions::new(1, 1, Bootstrap::New([1, 2, 3].map(member).to_vec()));
        let (files, log_files) = (Arc::new(SimFiles::new()), Arc::new(SimFiles::new()));
        let (engine, mut work, _keeper) =
            Engine::member_on(files, log_files, EngineOptions::default(), options, Arc::new(Nobody), 0).unwrap();
        for _ in 0..=QUEUE_MESSAGES {
            engine.receive(2, Bytes::new());
        }
        engine.snapshot_sent(2, false);
        work.gather();
        assert!(work.inputs.iter().any(|input| matches!(input, Input::SnapshotSent { to: 2, ok: false })));
    }
}
