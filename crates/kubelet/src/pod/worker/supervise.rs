//! Keeps a worker running for each pod: replaces it after a panic, and suspends it while the kubelet is paused.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use client::EventType;
use futures::FutureExt;

use super::{Shared, Worker};
use crate::context::Context;
use crate::pod::{api_now, described, resources, uid};
use crate::stop::pause::DRAIN_TIMEOUT;

/// Returns when the pod is gone. A replacement worker adopts the running containers, as after a kubelet restart.
pub async fn supervise(context: Arc<Context>, shared: Arc<Shared>) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
    let mut worker = Worker::new(context.clone(), shared.clone());
    while AssertUnwindSafe(worker.run_unless_paused()).catch_unwind().await.is_err() {
        let pod = shared.pod();
        tracing::error!(pod = described(&pod), "the pod worker panicked; replacing it");
        context.event(&pod, None, EventType::Warning, "FailedSync", "The kubelet's pod worker panicked and was replaced");
        worker.prober.stop();
        // A pod that was terminating must not start again.
        let Worker { phase, terminal, verdict, mounted, .. } = worker;
        worker = Worker { phase, terminal, verdict, mounted, ..Worker::new(context.clone(), shared.clone()) };
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

impl Worker {
    async fn run_unless_paused(&mut self) {
        let (context, pod_uid) = (self.context.clone(), uid(&self.shared.pod()).to_owned());
        let mut pauses = self.context.pauses.subscribe();
        loop {
            let paused = pauses.wait_for(|count| *count > 0).map(drop);
            tokio::select! {
                biased;
                _ = paused.then(|()| tokio::time::timeout(DRAIN_TIMEOUT, context.shields.lowered(&pod_uid))) => {}
                () = self.run() => return,
            }
            self.prober.stop();
            self.report_not_ready();
            pauses.wait_for(|count| *count == 0).map(drop).await;
        }
    }

    /// Takes the pod out of its Services while its preStop hooks run. Critical pods keep serving the others.
    fn report_not_ready(&self) {
        let pod = self.shared.pod();
        let Some(mut status) = self.context.statuses.get(uid(&pod)).filter(|_| !resources::is_critical(&pod)) else { return };
        for ready in status.conditions.iter_mut().flatten().filter(|condition| condition.type_ == "Ready" && condition.status == "True") {
            ready.status = "False".into();
            ready.reason = Some("NodeShutdown".into());
            ready.last_transition_time = Some(api_now());
        }
        self.context.statuses.set(&pod, status);
    }
}
