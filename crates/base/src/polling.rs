//! Futures that wake themselves, as hyper's connections do for the body of every request. A runtime takes that for a wish to let others run: it puts the task
//! last and wakes another thread for it, which costs more than a small request. And the opposite: where others should run first.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// After so many rounds others have their turn.
const ROUNDS: usize = 3;

const IDLE: u8 = 0;
const POLLED: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct Wakes {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

/// Lets all run that has come meanwhile. Between making an answer and sending it, that makes a busy server first make several and then send several: the
/// code of each step is then in the processor's caches, which saves about a tenth of the time.
pub async fn after_others() {
    // The first time a task may be run before those that the runtime has just found.
    tokio::task::yield_now().await;
    tokio::task::yield_now().await;
}

/// The same future, which goes on at once when it is woken while it runs. Tokio's `yield_now` still yields: that wakes afterwards.
pub async fn eagerly<F: Future>(future: F) -> F::Output {
    let (mut future, wakes) = (pin!(future), Arc::new(Wakes::default()));
    let waker = Waker::from(wakes.clone());
    poll_fn(|task| {
        wakes.task.register(task.waker());
        for _ in 0..ROUNDS {
            wakes.state.swap(POLLED, Ordering::AcqRel);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() || wakes.state.compare_exchange(POLLED, IDLE, Ordering::AcqRel, Ordering::Acquire).is_ok() {
                return polled;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often its task is polled for a future that wakes itself so many times.
    async fn turns(mut left: usize) -> usize {
        let restless = poll_fn(|task| {
            let Some(fewer) = left.checked_sub(1) else { return Poll::Ready(()) };
            left = fewer;
            task.waker().wake_by_ref();
            Poll::Pending
        });
        let (mut future, mut turns) = (pin!(eagerly(restless)), 0);
        poll_fn(|task| {
            turns += 1;
            future.as_mut().poll(task)
        })
        .await;
        turns
    }

    #[tokio::test]
    async fn it_goes_on_at_once_but_not_for_ever() {
        assert_eq!([turns(0).await, turns(ROUNDS - 1).await, turns(ROUNDS).await, turns(10 * ROUNDS).await], [1, 1, 2, 11]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_wake_of_another_thread_is_lost() {
        let ((ask, asked), (answer, mut answers)) = (std::sync::mpsc::channel(), tokio::sync::mpsc::unbounded_channel());
        std::thread::spawn(move || asked.into_iter().try_for_each(|number| answer.send(number)));
        let talk = async {
            for number in 0..20_000 {
                ask.send(number).unwrap();
                assert_eq!(answers.recv().await, Some(number));
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(120), eagerly(talk)).await.unwrap();
    }
}
