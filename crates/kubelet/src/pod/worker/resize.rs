//! Gives running containers and the pod's cgroup the size that was granted (doPodResizeAction).

use std::sync::Arc;

use api::core::v1::{Container, Pod};
use client::EventType;
use host::cgroups::Limits;

use super::super::plan::Plan;
use super::super::pod_level::inherit;
use super::super::resize::{Cause, Change, Resource, Sizes, change, note};
use super::super::resources::{limit, to_cri, units};
use super::super::{container_at, described, slots, spec, uid};
use super::{Next, RETRY, Worker};
use crate::run_blocking;
use crate::runtime::{ContainerRecord, RuntimePod};

impl Worker {
    /// Memory before CPU, and of each what grows before what shrinks, the pod's group around its containers. What fails is tried again from there.
    pub(super) async fn resize(&mut self, pod: &Arc<Pod>, runtime: &RuntimePod, plan: &Plan) -> Result<(), Next> {
        let resize = self.shared.desired().resize;
        if Sizes::of(pod) != resize.granted {
            // Another size was granted after this step began.
            return Err(Next::Again);
        }
        // A container whose size needs a restart is given it when it starts; only the pod's group is ahead of it.
        if plan.resize.is_empty() && Sizes::of(pod) == resize.given {
            return self.finish_resize(pod).await;
        }
        let containers: Vec<(Container, String)> = plan
            .resize
            .iter()
            .filter_map(|slot| container_at(pod, *slot))
            .filter_map(|(container, _)| Some((container.clone(), runtime.container(&container.name)?.id.clone())))
            .collect();
        let resting = slots(pod).filter_map(|slot| container_at(pod, slot)).map(|(container, _)| container);
        let is_running = |container: &Container| runtime.container(&container.name).is_some_and(ContainerRecord::is_running);
        let resting = resting.filter(|container| !is_running(container) || change(pod, container, &resize.given) == Change::None).collect();
        if let Err(message) = self.try_resize(pod, &containers, resting).await {
            tracing::warn!(pod = described(pod), message, "cannot resize the pod; retrying");
            let before = resize.progress.unwrap_or_default();
            let cause = Cause { reason: "Error".into(), message, generation: before.generation.or(pod.metadata.generation) };
            if before.message != cause.message {
                self.context.event(pod, None, EventType::Warning, "ResizeError", note("error", pod, &cause));
            }
            self.shared.resized(|resize| resize.progress = Some(cause));
            self.remember_size(pod).await;
            self.publish(pod, runtime);
            return Err(Next::Wait(RETRY));
        }
        self.remember_size(pod).await;
        let done = self.shared.desired().resize.given != resize.given;
        // The next look shows what the runtime made of it.
        if done && plan.kill.is_empty() && plan.start.is_empty() { Err(Next::Again) } else { Ok(()) }
    }

    /// `resting`: containers that need no update, or get their size when they start.
    async fn try_resize(&self, pod: &Pod, containers: &[(Container, String)], resting: Vec<Container>) -> Result<(), String> {
        let before = self.shared.desired().resize.given.put_on(pod);
        let (now, next) = (self.context.cgroups.pod_limits(&before), self.context.cgroups.pod_limits(pod));
        self.check_memory(pod, containers, &now, &next).await?;
        let _shield = self.context.shields.raise(uid(pod)).await;
        for resource in Resource::ALL {
            // Containers inherit pod-level limits, so those also advance one resource at a time.
            let mut sizes = Sizes::of(pod);
            sizes.pod = sizes.pod.map(|wanted| resource.taken_from(&self.shared.desired().resize.given.pod.unwrap_or_default(), &wanted));
            let step = sizes.put_on(pod);
            let group = |growing: bool| self.context.cgroups.limit_pod(pod, resource.limits(&now, &next, growing));
            group(true).await.map_err(|error| error.to_string())?;
            for (container, id) in in_order(containers, &before, resource) {
                self.resize_container(&step, container, id, resource).await?;
            }
            group(false).await.map_err(|error| error.to_string())?;
            self.shared.resized(|resize| resize.given.pod = sizes.pod);
        }
        self.context.cgroups.limit_pod(pod, self.context.cgroups.memory_qos(pod)).await.map_err(|error| error.to_string())?;
        self.shared.resized(|resize| {
            resize.given.pod.clone_from(&spec(pod).resources);
            let known = resting.into_iter().filter(|container| resize.granted.containers.contains_key(&container.name));
            let sizes: Vec<_> = known.map(|container| (container.name, container.resources.unwrap_or_default())).collect();
            resize.given.containers.extend(sizes);
        });
        Ok(())
    }

    /// One resource of one container: the others stay as they were given.
    async fn resize_container(&self, pod: &Pod, container: &Container, id: &str, resource: Resource) -> Result<(), String> {
        let sizes = self.shared.desired().resize.given;
        let given = sizes.containers.get(&container.name).cloned().unwrap_or_default();
        let size = resource.taken_from(&given, container.resources.as_ref().unwrap_or(&given));
        let container = Container { resources: Some(size.clone()), ..container.clone() };
        if size == given && change(pod, &container, &sizes) == Change::None {
            return Ok(());
        }
        let rules = self.context.rules();
        let mut resources = to_cri(pod, &container, &rules);
        // Zero would leave a limit that is gone where it is.
        let gone = |name: &str| given.limits.as_ref().is_some_and(|list| list.contains_key(name)) && limit(&container, name).is_none();
        if gone("cpu") {
            (resources.cpu_quota, resources.cpu_period) = (-1, rules.cpu_period_us.unwrap_or(0));
        }
        if gone("memory") {
            resources.memory_limit_in_bytes = -1;
            resources.memory_swap_limit_in_bytes = if rules.unified || rules.swap.is_none() { 0 } else { -1 };
        }
        self.context.cri.update_resources(id, resources).await.map_err(|error| error.to_string())?;
        self.shared.resized(|resize| drop(resize.given.containers.insert(container.name, size)));
        Ok(())
    }

    /// The kernel would make room for a limit below what is used by killing.
    async fn check_memory(&self, pod: &Pod, containers: &[(Container, String)], now: &Limits, next: &Limits) -> Result<(), String> {
        if let Some(bytes) = Resource::Memory.limits(now, next, false).memory_bytes {
            let used = self.context.cgroups.pod_usage(pod).map_err(|error| error.to_string())?.memory_bytes;
            if used > u64::try_from(bytes).unwrap_or(u64::MAX) {
                return Err(format!("attempting to set pod memory limit ({bytes}) below current usage ({used})"));
            }
        }
        if containers.is_empty() {
            return Ok(());
        }
        let stats = self.context.cri.container_stats().await.map_err(|error| error.to_string())?;
        for (container, id) in containers {
            let bytes = u64::try_from(units(limit(&inherit(spec(pod).resources.as_ref(), container), "memory"))).unwrap_or(0);
            let own = stats.iter().find(|stat| stat.attributes.as_ref().is_some_and(|attributes| attributes.id == *id));
            let used = own.and_then(|stat| stat.memory.as_ref()?.usage_bytes).map_or(0, |value| value.value);
            if bytes > 0 && used > bytes {
                return Err(format!(
                    "attempting to set container {:?} memory limit ({bytes}) below current usage ({used})",
                    container.name
                ));
            }
        }
        Ok(())
    }

    /// Everything has its size: whoever asked for it is told.
    async fn finish_resize(&mut self, pod: &Arc<Pod>) -> Result<(), Next> {
        let Some(cause) = self.shared.desired().resize.progress else { return Ok(()) };
        let cause = Cause { message: String::new(), ..cause };
        self.context.event(pod, None, EventType::Normal, "ResizeCompleted", note("completed", pod, &cause));
        self.shared.resized(|resize| drop(resize.progress.take_if(|_| resize.granted == resize.given)));
        self.remember_size(pod).await;
        Err(Next::Again)
    }

    /// Keeps on disk what the next kubelet has to know.
    pub(super) async fn remember_size(&mut self, pod: &Pod) {
        let resize = self.shared.desired().resize;
        if self.saved.as_ref() == Some(&resize) {
            return;
        }
        let path = crate::paths::resize(&self.context.settings.root_dir, uid(pod));
        let fresh = resize.clone();
        match run_blocking(move || fresh.save(&path)).await {
            Ok(()) => self.saved = Some(resize),
            Err(error) => tracing::warn!(pod = described(pod), %error, "cannot checkpoint the pod's allocated resources"),
        }
    }
}

/// Those that shrink come first: they make room for the others.
fn in_order<'a>(containers: &'a [(Container, String)], before: &Pod, resource: Resource) -> Vec<&'a (Container, String)> {
    let sizes = Sizes::of(before);
    let mut out: Vec<&(Container, String)> = containers.iter().collect();
    out.sort_by_key(|(container, _)| {
        let before = Container { resources: sizes.containers.get(&container.name).cloned(), ..Container::default() };
        resource.size(container) > resource.size(&before)
    });
    out
}
