//! Carries out what preemption decided: victims are told why and deleted, and the pod is not tried before that.

use std::sync::Arc;

use base::clock;

use crate::preemption::Room;
use crate::scheduler::Shared;
use crate::state::PodInfo;

impl Shared {
    pub(crate) async fn drive_away(&self, pod: &PodInfo, room: &Room) {
        self.metrics.preempted(room.victims.len());
        for other in self.less_important_guests(pod, &room.node) {
            self.outcomes.forget_nomination(&other).await;
        }
        // The last one goes when the pod may be woken again: its end is the event that wakes it.
        let Some(last) = room.victims.len().checked_sub(1) else { return self.release(pod) };
        let evictions = (0..last).map(|at| self.evict(room.victim(at), pod));
        let mut done = futures::future::join_all(evictions).await.into_iter().all(|done| done);
        self.release(pod);
        done &= self.evict(room.victim(last), pod).await;
        if !done {
            // No event may come: the pod is tried again without one.
            self.state.lock().queue.retry(&pod.uid, clock::monotonic());
            self.wake.notify_one();
        }
    }

    async fn evict(&self, (victim, node): (&PodInfo, &str), pod: &PodInfo) -> bool {
        if self.state.lock().call_off(&victim.uid, node) {
            self.changes.send_modify(|count| *count += 1);
            return true;
        }
        self.outcomes.evict(victim, pod, node).await
    }

    fn release(&self, pod: &PodInfo) {
        self.state.lock().queue.release(&pod.uid, clock::monotonic());
        self.wake.notify_one();
    }

    /// Pods that were promised the node may not fit there any more: they look for another one.
    fn less_important_guests(&self, pod: &PodInfo, node: &str) -> Vec<Arc<PodInfo>> {
        let mut state = self.state.lock();
        let guests = state.cluster.nominations().on(node).iter().filter(|other| other.priority < pod.priority).cloned().collect::<Vec<_>>();
        guests.iter().for_each(|other| state.cluster.forget_nomination(&other.uid));
        guests
    }
}
