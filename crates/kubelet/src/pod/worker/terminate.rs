//! The end of a pod: stops its containers, releases what it holds, and completes its deletion.

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Pod;

use super::{Desired, Next, Phase, SHORT_RETRY, Shared, Worker};
use crate::context::Context;
use crate::pod::{described, is_static, kill, sandbox_config, uid};
use crate::{files, paths, run_blocking, runtime};

/// Continues an eviction, preemption or shutdown that a previous kubelet began. Otherwise the pod's containers would be restarted.
pub async fn resume_termination(context: &Context, shared: &Shared) {
    let path = paths::verdict(&context.settings.root_dir, uid(&shared.pod()));
    if let Ok(Some((verdict, grace))) = run_blocking(move || files::restore(&path)).await {
        shared.stop_with(verdict, grace);
    }
}

impl Worker {
    pub(super) async fn terminate(&mut self, desired: &Desired) -> Next {
        let pod = &desired.pod;
        self.prober.keep_only_readiness();
        let runtime = match self.inspect(pod).await {
            Ok(runtime) => runtime,
            Err(next) => return next,
        };
        if runtime.has_running() {
            self.save_verdict(desired).await;
        }
        self.prober.sync(pod, &runtime);
        if !desired.removed {
            self.publish(pod, &runtime);
        }
        let grace = match &desired.verdict {
            Some((_, Some(grace))) => *grace,
            _ if pod.spec.is_none() => kill::recorded_grace(&runtime),
            _ => kill::pod_grace(pod),
        };
        let context = self.context.clone();
        let killed = tokio::select! {
            killed = kill::pod(&context, pod, &runtime, grace) => killed,
            never = self.keep_reporting() => match never {},
        };
        if let Err(cause) = killed {
            tracing::warn!(pod = described(pod), cause, "cannot stop the pod; retrying");
            self.context.event(pod, None, client::EventType::Warning, "FailedKillPod", format!("error killing pod: {cause}"));
            return Next::Wait(SHORT_RETRY);
        }
        let runtime = match self.inspect(pod).await {
            Ok(runtime) if runtime.has_running() => return Next::Wait(SHORT_RETRY),
            Ok(runtime) => runtime,
            Err(next) => return next,
        };
        self.prober.stop();
        self.terminal = true;
        crate::devices::release(&self.context, uid(pod));
        self.context.cpus.release(uid(pod)).await;
        self.context.memory.keep_only(|other| other != uid(pod)).await;
        if !desired.removed {
            self.publish(pod, &runtime);
        }
        // After the final status, which a node shutdown flushes as soon as all pods have ended.
        self.shared.end();
        self.phase = Phase::Terminated;
        Next::Again
    }

    /// The API learns the verdict only after the containers have stopped. A failure is not fatal: pods must be evicted from a full disk.
    async fn save_verdict(&self, desired: &Desired) {
        let Some(verdict) = desired.verdict.clone().filter(|_| self.verdict.is_some() && !is_static(&desired.pod)) else { return };
        let path = paths::verdict(&self.context.settings.root_dir, uid(&desired.pod));
        let _shield = self.context.shields.raise(uid(&desired.pod)).await;
        if let Err(error) = run_blocking(move || files::checkpoint(&path, &serde_json::to_vec(&verdict)?)).await {
            tracing::warn!(pod = described(&desired.pod), %error, "cannot checkpoint the reason for stopping a pod");
        }
    }

    /// Load balancers drain a terminating pod by its readiness, so the status stays current throughout the grace period.
    async fn keep_reporting(&mut self) -> std::convert::Infallible {
        loop {
            self.shared.wake.notified().await;
            let Desired { pod, removed, .. } = self.shared.desired();
            if !removed && let Ok(runtime) = self.inspect(&pod).await {
                self.prober.sync(&pod, &runtime);
                self.publish(&pod, &runtime);
            }
        }
    }

    /// Releases claims and volumes. The error says when to retry.
    async fn release(&self, desired: &Desired) -> Result<(), Next> {
        let pod = &desired.pod;
        if self.context.claims.needs_unprepare(uid(pod)) {
            let unprepared = crate::claims::unprepare(&self.context, pod).await;
            if !desired.removed {
                self.publish(pod, &self.shared.runtime());
            }
            if let Err(cause) = unprepared {
                tracing::warn!(pod = described(pod), cause, "cannot unprepare the pod's resource claims; retrying");
                return Err(Next::Wait(SHORT_RETRY));
            }
        }
        if self.mounted.is_worked_on() {
            return Err(Next::Wait(Duration::from_millis(100)));
        }
        let Err(cause) = crate::volumes::tear_down(&self.context, uid(pod)).await else { return Ok(()) };
        tracing::warn!(pod = described(pod), cause, "cannot unmount the pod's volumes; retrying");
        // Staging belongs to the node and must not keep a replacement pod from being created.
        if !desired.removed
            && pod.metadata.deletion_timestamp.is_some()
            && crate::csi::is_only_staged(&self.context, uid(pod)).await
            && let Err(error) = self.finish_in_api(pod, true).await
        {
            tracing::warn!(pod = described(pod), error = crate::objects::api_text(&error), "cannot complete the pod's deletion; retrying");
        }
        Err(Next::Wait(SHORT_RETRY))
    }

    /// Nothing runs: volumes and cgroups go, then the API object, then what the runtime still keeps.
    pub(super) async fn clean_up(&mut self, desired: &Desired) -> Next {
        let pod = &desired.pod;
        if let Err(next) = self.release(desired).await {
            return next;
        }
        self.context.objects.forget(uid(pod));
        self.context.tokens.forget(uid(pod));
        self.context.certificates.forget(uid(pod));
        self.context.cgroups.remove_pod(pod).await;
        let deleted = pod.metadata.deletion_timestamp.is_some();
        if !desired.removed
            && let Err(error) = self.finish_in_api(pod, deleted).await
        {
            tracing::warn!(pod = described(pod), error = crate::objects::api_text(&error), "cannot write the pod's final status; retrying");
            return Next::Wait(SHORT_RETRY);
        }
        let stays = !desired.removed && !deleted;
        // An evicted pod has to give back its layers and logs. How its containers ended is in the API by now.
        let is_evicted = self.context.statuses.get(uid(pod)).is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
        if stays && !is_evicted {
            self.phase = Phase::Finished;
            return Next::Again;
        }
        if let Err(error) = self.remove_from_runtime().await {
            tracing::warn!(pod = described(pod), %error, "cannot remove the pod's containers; retrying");
            return Next::Wait(SHORT_RETRY);
        }
        let (context, of_pod) = (self.context.clone(), pod.clone());
        run_blocking(move || remove_dirs(&context, &of_pod)).await;
        *self.shared.runtime.write() = Arc::default();
        if stays {
            self.phase = Phase::Finished;
            return Next::Again;
        }
        self.context.statuses.forget(uid(pod));
        let of_pod = ("pod_uid".to_owned(), uid(pod).to_owned());
        self.context.probe_totals.lock().retain(|labels, _| !labels.contains(&of_pod));
        Next::Done
    }

    async fn finish_in_api(&self, pod: &Pod, deleted: bool) -> Result<(), kube::Error> {
        if is_static(pod) {
            return Ok(());
        }
        self.context.statuses.write(uid(pod)).await?;
        if deleted { crate::status_manager::delete(&self.context.client, pod).await } else { Ok(()) }
    }

    async fn remove_from_runtime(&self) -> Result<(), runtime::CriError> {
        let runtime = self.shared.runtime();
        for record in &runtime.containers {
            self.context.cri.remove_container(&record.id).await?;
        }
        for sandbox in &runtime.sandboxes {
            self.context.cri.remove_sandbox(&sandbox.id).await?;
        }
        Ok(())
    }
}

fn remove_dirs(context: &Context, pod: &Pod) {
    let logs = sandbox_config::log_directory(&context.settings.config.pod_logs_dir, pod);
    for folder in [paths::pod(&context.settings.root_dir, uid(pod)), logs] {
        if let Err(error) = trash::remove(&folder) {
            tracing::warn!(%error, "cannot remove a pod's directory");
        }
    }
}
