//! How commands get to the writer of a lone store: in groups, while the processors are busy making more of them. A sync costs as much processor time as
//! a request to the API server. Nobody waits for a clock, so a command that is alone loses nothing.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::commit::Proposal;
use crate::kv::KvError;

/// Commands that may wait for the writer; more wait with their senders.
const QUEUE_COMMANDS: usize = 1024;
/// So many do not wait for more: the others shall have work while the disk has.
const ENOUGH: usize = 12;

pub(crate) enum Message {
    Propose(Group),
    Close(oneshot::Sender<Result<(), KvError>>),
}

#[derive(Default)]
pub(crate) struct Group {
    pub proposals: Vec<Proposal>,
    /// Their places in the queue.
    places: Option<OwnedSemaphorePermit>,
    /// How many went before it.
    number: u64,
}

impl Group {
    pub fn is_full(&self) -> bool {
        self.proposals.len() >= ENOUGH
    }
}

pub(crate) type Inbox = mpsc::UnboundedReceiver<Message>;

pub(crate) struct CommitQueue {
    writer: mpsc::UnboundedSender<Message>,
    places: Arc<Semaphore>,
    gathered: Mutex<Group>,
}

/// Sends the group on, also when its own sender gives up.
struct First<'i>(&'i CommitQueue, u64);

impl Drop for First<'_> {
    fn drop(&mut self) {
        self.0.flush(Some(self.1));
    }
}

impl CommitQueue {
    pub fn new() -> (Self, Inbox) {
        let (writer, inbox) = mpsc::unbounded_channel();
        (Self { writer, places: Arc::new(Semaphore::new(QUEUE_COMMANDS)), gathered: Mutex::default() }, inbox)
    }

    pub fn is_closed(&self) -> bool {
        self.writer.is_closed()
    }

    /// The first one lets other tasks run, again and again for as long as that brings more. Without a writer a proposal is dropped, which its sender sees.
    pub async fn send(&self, proposal: Proposal) {
        let Ok(place) = self.places.clone().acquire_owned().await else { return };
        let (came, number) = {
            let mut group = self.gathered.lock();
            match &mut group.places {
                Some(places) => places.merge(place),
                none => *none = Some(place),
            }
            group.proposals.push(proposal);
            (group.proposals.len(), group.number)
        };
        if came >= ENOUGH {
            return self.flush(Some(number));
        }
        if came > 1 {
            return;
        }
        let (_first, mut seen) = (First(self, number), 1);
        loop {
            base::polling::after_others().await;
            let group = self.gathered.lock();
            if group.number != number || group.proposals.len() == seen {
                return;
            }
            seen = group.proposals.len();
        }
    }

    /// `number`: only that group, which may have gone already.
    fn flush(&self, number: Option<u64>) {
        let mut gathered = self.gathered.lock();
        if gathered.proposals.is_empty() || number.is_some_and(|number| number != gathered.number) {
            return;
        }
        let next = Group { number: gathered.number + 1, ..Group::default() };
        let group = std::mem::replace(&mut *gathered, next);
        // Not under the lock: the writer may take this very processor.
        drop(gathered);
        _ = self.writer.send(Message::Propose(group));
    }

    /// After all that was sent before.
    pub fn close(&self, reply: oneshot::Sender<Result<(), KvError>>) -> bool {
        self.flush(None);
        self.writer.send(Message::Close(reply)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::state::Command;

    fn proposal() -> Proposal {
        Proposal { command: Command::Compact(1), encoded: Vec::new(), reply: oneshot::channel().0 }
    }

    /// How many each message has; none for the one that closes.
    fn sizes(inbox: &mut Inbox) -> Vec<usize> {
        let size = |message| if let Message::Propose(group) = message { group.proposals.len() } else { 0 };
        std::iter::from_fn(|| inbox.try_recv().ok()).map(size).collect()
    }

    #[tokio::test]
    async fn those_who_come_together_go_together() {
        let (commit_queue, mut inbox) = CommitQueue::new();
        commit_queue.send(proposal()).await;
        assert_eq!(sizes(&mut inbox), [1]);
        futures::future::join_all((0..ENOUGH + 3).map(|_| commit_queue.send(proposal()))).await;
        assert_eq!(sizes(&mut inbox), [ENOUGH, 3]);
    }

    #[tokio::test]
    async fn those_who_came_go_when_the_first_gives_up_or_the_store_closes() {
        let (commit_queue, mut inbox) = CommitQueue::new();
        let mut first = Box::pin(commit_queue.send(proposal()));
        assert!((&mut first).now_or_never().is_none() && commit_queue.send(proposal()).now_or_never().is_some());
        assert_eq!(sizes(&mut inbox), [0; 0]);
        drop(first);
        assert_eq!(sizes(&mut inbox), [2]);

        let mut first = Box::pin(commit_queue.send(proposal()));
        assert!((&mut first).now_or_never().is_none() && commit_queue.close(oneshot::channel().0));
        first.await;
        assert_eq!(sizes(&mut inbox), [1, 0]);
    }

    #[tokio::test]
    async fn senders_wait_for_a_place_and_hear_of_a_writer_that_is_gone() {
        let (commit_queue, inbox) = CommitQueue::new();
        for _ in 0..QUEUE_COMMANDS {
            commit_queue.send(proposal()).await;
        }
        let (reply, answer) = oneshot::channel();
        let mut late = Box::pin(commit_queue.send(Proposal { reply, ..proposal() }));
        assert!((&mut late).now_or_never().is_none() && commit_queue.gathered.lock().proposals.is_empty());
        drop(inbox);
        late.await;
        assert!(answer.await.is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn nothing_is_left_behind() {
        let (commit_queue, mut inbox) = CommitQueue::new();
        let commit_queue = Arc::new(commit_queue);
        for number in 0..40 {
            let commit_queue = commit_queue.clone();
            tokio::spawn(async move {
                for _ in 0..number * 50 {
                    commit_queue.send(proposal()).await;
                }
            });
        }
        drop(commit_queue);
        let mut count = 0;
        while let Some(Message::Propose(group)) = inbox.recv().await {
            count += group.proposals.len();
        }
        assert_eq!(count, (0..40).sum::<usize>() * 50);
    }
}
