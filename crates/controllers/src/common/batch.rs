//! Many equal writes, a few at first and then more, so that a server that refuses is not flooded.

use std::future::Future;

use futures::future::join_all;
use futures::{StreamExt, stream};

/// No more calls are under way: the server's queues take 300 of one user, and refuse the rest.
const AT_ONCE: usize = 128;

/// Runs all `total` calls, whatever becomes of them; what they give is in their order.
pub async fn all<F: Future>(total: usize, mut call: impl FnMut(usize) -> F) -> Vec<F::Output> {
    let mut results = Vec::with_capacity(total);
    for first in (0..total).step_by(AT_ONCE) {
        results.extend(join_all((first..total.min(first + AT_ONCE)).map(&mut call)).await);
    }
    results
}

/// Runs all calls, a few at a time. For background work, which should share the datastore's commits but not crowd out other requests.
pub async fn paced<F: Future>(total: usize, call: impl FnMut(usize) -> F) -> Vec<F::Output> {
    stream::iter(0..total).map(call).buffered(16).collect().await
}

/// Runs `total` calls in batches of 1, 2, 4, ... and stops after a batch with a failure (`slowStartBatch` in pkg/controller/replicaset). Returns how many
/// succeeded and the first failure.
pub async fn slow_start<E, F: Future<Output = Result<(), E>>>(total: usize, call: impl FnMut(usize) -> F) -> (usize, Option<E>) {
    start_with(1, total, call).await
}

/// The same from a larger first batch on, where earlier calls have shown that the server takes them.
pub async fn start_with<E, F: Future<Output = Result<(), E>>>(
    first: usize,
    total: usize,
    mut call: impl FnMut(usize) -> F,
) -> (usize, Option<E>) {
    let (mut done, mut size) = (0, first.max(1));
    let mut next = 0;
    while next < total {
        let end = total.min(next + size.min(AT_ONCE));
        let results = join_all((next..end).map(&mut call)).await;
        done += results.iter().filter(|result| result.is_ok()).count();
        if let Some(error) = results.into_iter().find_map(Result::err) {
            return (done, Some(error));
        }
        (next, size) = (end, size.saturating_mul(2));
    }
    (done, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stops_after_the_batch_with_a_failure() {
        let check = async |total: usize, fails_at: usize| {
            slow_start(total, async |index| if index == fails_at { Err(index) } else { Ok(()) }).await
        };
        assert_eq!(check(10, 99).await, (10, None));
        assert_eq!(check(10, 0).await, (0, Some(0)));
        assert_eq!(check(10, 3).await, (6, Some(3)), "batches 0, 1-2, 3-6");
        let (done, failure) = start_with(4, 10, async |index| if index == 5 { Err(index) } else { Ok(()) }).await;
        assert_eq!((done, failure), (9, Some(5)), "batches 0-3, 4-9");
    }

    #[tokio::test]
    async fn few_are_under_way_at_once() {
        let (now, most) = (std::cell::Cell::new(0), std::cell::Cell::new(0));
        let call = async |index| {
            now.set(now.get() + 1);
            most.set(most.get().max(now.get()));
            tokio::task::yield_now().await;
            now.set(now.get() - 1);
            index
        };
        assert_eq!(all(500, call).await, (0..500).collect::<Vec<_>>());
        assert_eq!(start_with(500, 500, async |index| Ok::<_, ()>(_ = call(index).await)).await, (500, None));
        assert_eq!(most.get(), AT_ONCE);
    }
}
