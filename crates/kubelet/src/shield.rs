//! Protects operations from the cancellation of a pod worker's step, which a deletion, an eviction or a pause causes.
//!
//! Dropping a gRPC call cancels it in the server: containerd then leaks `runc init`, and a driver's late success races with the teardown.
//! Image pulls, hooks, grace periods and waits for volumes are not shielded, because they may take arbitrarily long.

use tokio::sync::{OwnedRwLockReadGuard, watch};

use crate::locks::NamedLocks;

/// By pod UID.
#[derive(Default)]
pub struct Shields(NamedLocks);

impl Shields {
    /// Defers cancellation until the guard is dropped. Guards must not be nested: a pending cancellation blocks new ones.
    pub async fn raise(&self, pod_uid: &str) -> OwnedRwLockReadGuard<()> {
        self.0.share(pod_uid).await
    }

    /// Resolves at a point where the pod's worker can be cancelled.
    pub async fn lowered(&self, pod_uid: &str) {
        drop(self.0.lock(pod_uid).await);
    }

    /// Resolves once `signal` has changed and the worker can be cancelled. The change stays unseen, because the step may complete first.
    pub async fn interrupted(&self, pod_uid: &str, signal: &watch::Receiver<u64>) {
        drop(signal.clone().changed().await);
        self.lowered(pod_uid).await;
    }

    pub async fn all_lowered(&self) {
        for pod_uid in self.0.names() {
            self.lowered(&pod_uid).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_operation_in_flight_completes_and_the_next_does_not_start() {
        let (shields, mut log) = (Shields::default(), Vec::new());
        let step = async {
            for _ in 0..2 {
                let _shield = shields.raise("pod").await;
                log.push("start");
                tokio::time::sleep(Duration::from_secs(10)).await;
                log.push("end");
            }
        };
        let cancelled = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            shields.lowered("pod").await;
        };
        tokio::select! {
            () = step => {}
            () = cancelled => {}
        }
        assert_eq!(log, ["start", "end"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deletion_during_the_last_operation_of_a_step_is_not_lost() {
        let (shields, (deletions, signal)) = (Shields::default(), watch::channel(0));
        let step = async {
            let _shield = shields.raise("pod").await;
            deletions.send_replace(1);
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        tokio::select! {
            () = step => assert!(signal.has_changed().unwrap()),
            () = shields.interrupted("pod", &signal) => panic!("the shielded step was cancelled"),
        }
    }
}
