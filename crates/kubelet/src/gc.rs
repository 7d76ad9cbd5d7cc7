//! Keeps the disk clean: has logs rotated, removes old dead containers and sandboxes, unused images (pkg/kubelet/kuberuntime/kuberuntime_gc.go,
//! pkg/kubelet/images/image_gc_manager.go).

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::EventType;
use container_api::cri as pb;
use serve::traces::Kind;
use tokio::time::Instant;

use crate::context::Context;
use crate::disks::Disks;
use crate::pods::Workers;
use crate::rotation;
use crate::run_blocking;
use crate::runtime::{ContainerRecord, RuntimePod, State};

/// How often containers and images are looked through.
/// Logs are not measured more often, whatever the settings say.
const LOG_PERIOD: Duration = Duration::from_secs(1);
const CONTAINER_PERIOD: Duration = Duration::from_secs(60);
const IMAGE_PERIOD: Duration = Duration::from_secs(300);

pub async fn run(context: Arc<Context>, workers: Workers) {
    let mut logs = tokio::time::interval(context.settings.config.container_log_monitor_interval.max(LOG_PERIOD));
    let mut containers = tokio::time::interval(CONTAINER_PERIOD);
    let mut image_ticks = tokio::time::interval(IMAGE_PERIOD);
    for ticks in [&mut logs, &mut containers, &mut image_ticks] {
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The first tick comes at once; a start has more important things to do.
        ticks.reset();
    }
    loop {
        tokio::select! {
            _ = logs.tick() => rotation::all(&context, &workers).await,
            _ = containers.tick() => context.traces.root(Kind::Internal, "Containers/GarbageCollect").scope(remove_dead(&context, &workers)).await,
            _ = image_ticks.tick() => context.traces.root(Kind::Internal, "Images/GarbageCollect").scope(image_tick(&context)).await,
        }
    }
}

/// Dead containers but the newest of each name, and empty dead sandboxes but the newest: what nobody looks at any more.
fn superfluous(pod: &RuntimePod) -> (Vec<&ContainerRecord>, Vec<&str>) {
    let mut seen = HashSet::new();
    let dead = pod.containers.iter().filter(|record| record.state == State::Exited);
    let containers: Vec<&ContainerRecord> = dead.filter(|record| !seen.insert(record.name.as_str())).collect();
    // A sandbox takes its containers with it, and one that has done its work would run again.
    let is_needed =
        |id: &str| pod.containers.iter().any(|record| record.sandbox == id && !containers.iter().any(|gone| gone.id == record.id));
    let dead = pod.sandboxes.iter().skip(1).filter(|sandbox| !sandbox.ready);
    let sandboxes = dead.map(|sandbox| sandbox.id.as_str()).filter(|id| !is_needed(id)).collect();
    (containers, sandboxes)
}

async fn remove_dead(context: &Context, workers: &Workers) {
    for shared in workers.all() {
        let pod = shared.runtime();
        let (containers, sandboxes) = superfluous(&pod);
        for record in containers {
            if let Err(error) = context.cri.remove_container(&record.id).await {
                tracing::warn!(container = record.id, %error, "cannot remove a dead container");
                continue;
            }
            let log = PathBuf::from(&record.log_path);
            run_blocking(move || remove_logs(log)).await;
        }
        for id in sandboxes {
            if let Err(error) = context.cri.remove_sandbox(id).await {
                tracing::warn!(sandbox = id, %error, "cannot remove a dead sandbox");
            }
        }
    }
    let logs = context.settings.config.pod_logs_dir.clone();
    run_blocking(move || remove_dangling_links(&logs)).await;
}

/// Of a dead container, the rotated ones too.
fn remove_logs(log: PathBuf) {
    for file in rotation::rotated(&log).unwrap_or_default().into_iter().chain([log]) {
        if let Err(error) = std::fs::remove_file(&file) {
            tracing::debug!(log = %file.display(), %error, "cannot remove a dead container's log");
        }
    }
}

/// Links to logs that are gone.
fn remove_dangling_links(logs: &Path) {
    let Some(folder) = logs.parent().map(|parent| parent.join("containers")) else { return };
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for path in entries.filter_map(Result::ok).map(|entry| entry.path()) {
        let ours = std::fs::read_link(&path).is_ok_and(|target| target.starts_with(logs));
        if !ours || path.exists() {
            continue;
        }
        if let Err(error) = std::fs::remove_file(&path) {
            tracing::debug!(link = %path.display(), %error, "cannot remove a dangling log link");
        }
    }
}

async fn image_tick(context: &Context) {
    let disk = match Disks::measure(context).await {
        Ok(disks) => disks.images,
        Err(error) => return tracing::warn!(error, "image garbage collection failed"),
    };
    let percent = |part: i32| disk.capacity / 100 * u64::try_from(part).unwrap_or(0);
    let used = disk.capacity - disk.available;
    if used < percent(context.settings.config.image_gc_high_threshold_percent) {
        images(context, 0).await;
        return;
    }
    let wanted = used.saturating_sub(percent(context.settings.config.image_gc_low_threshold_percent));
    let freed = images(context, wanted).await;
    if freed < wanted {
        let note = format!(
            "Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, but only found {freed} bytes eligible to free."
        );
        context.node_event(EventType::Warning, "FreeDiskSpaceFailed", note);
    }
}

/// When each image was first seen and last used, by its id.
#[derive(Debug, Default)]
pub struct ImageUse(HashMap<String, (Instant, Option<Instant>)>);

/// The images to remove for `wanted` bytes: unused ones, the longest unused first, none younger than `min_age`. Those that nobody has used for `max_age`
/// go in any case.
fn to_remove(
    list: &[pb::Image],
    used: &HashSet<String>,
    uses: &mut ImageUse,
    now: Instant,
    (min_age, max_age): (Duration, Option<Duration>),
    wanted: u64,
) -> Vec<(String, u64)> {
    uses.0.retain(|id, _| list.iter().any(|image| image.id == *id));
    for image in list {
        let entry = uses.0.entry(image.id.clone()).or_insert((now, None));
        let names = std::iter::once(&image.id).chain(&image.repo_tags).chain(&image.repo_digests);
        if image.pinned || names.into_iter().any(|name| used.contains(name)) {
            entry.1 = Some(now);
        }
    }
    let mut unused: Vec<(&pb::Image, Option<Instant>, Instant)> =
        list.iter().filter_map(|image| uses.0.get(&image.id).map(|(first, last)| (image, *last, *first))).collect();
    unused.retain(|(_, last, first)| *last != Some(now) && now.duration_since(*first) >= min_age);
    unused.sort_by_key(|(_, last, first)| (last.unwrap_or(*first), *first));
    let mut left = wanted;
    let mut out = Vec::new();
    for (image, last, first) in unused {
        if left == 0 && max_age.is_none_or(|age| now.duration_since(last.unwrap_or(first)) <= age) {
            break;
        }
        out.push((image.id.clone(), image.size));
        left = left.saturating_sub(image.size);
    }
    out
}

/// The names of the images that containers run or mount.
fn used_by(containers: Vec<pb::Container>) -> HashSet<String> {
    let names = containers.into_iter().flat_map(|container| {
        let mounted = container.annotations.into_iter().filter(|(name, _)| name.starts_with(crate::runtime::labels::MOUNTED_IMAGE));
        mounted.map(|(_, id)| id).chain([container.image_ref, container.image_id, container.image.unwrap_or_default().image])
    });
    names.filter(|name| !name.is_empty()).collect()
}

async fn look(context: &Context, wanted: u64) -> Result<Vec<(String, u64)>, crate::runtime::CriError> {
    let (list, containers) = tokio::try_join!(context.cri.list_images(), context.cri.list_containers(None))?;
    let mut used = used_by(containers);
    used.extend(context.cri.pinned_images().await?);
    // The pause image is in no container; runtimes that do not pin it would lose it.
    used.extend(list.iter().flat_map(|image| &image.repo_tags).filter(|tag| tag.contains("pause")).cloned());
    let now = base::clock::monotonic();
    let config = &context.settings.config;
    let ages = (config.image_minimum_gc_age, Some(config.image_maximum_gc_age).filter(|age| !age.is_zero()));
    Ok(to_remove(&list, &used, &mut context.image_use.lock(), now, ages, wanted))
}

/// Removes unused images until `wanted` bytes are free; returns how many became free.
pub async fn images(context: &Context, wanted: u64) -> u64 {
    let chosen = match look(context, wanted).await {
        Ok(chosen) => chosen,
        Err(error) => {
            tracing::warn!(%error, "cannot list images");
            return 0;
        }
    };
    let mut freed = 0;
    for (id, size) in chosen {
        match context.cri.remove_image(&id).await {
            Ok(()) => {
                tracing::info!(image = id, bytes = size, "an unused image is removed");
                freed += size;
            }
            Err(error) => tracing::warn!(image = id, %error, "cannot remove an unused image"),
        }
    }
    freed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn images_in_use_or_young_stay() {
        let image = |id: &str, size: u64| pb::Image { id: id.into(), size, repo_tags: vec![format!("{id}:1")], ..Default::default() };
        let list = [image("a", 10), image("b", 10), image("c", 10)];
        let used = HashSet::from(["a:1".to_owned()]);
        let mut uses = ImageUse::default();
        let ages = (Duration::from_secs(120), Some(Duration::from_secs(600)));
        assert!(to_remove(&list, &used, &mut uses, base::clock::monotonic(), ages, 100).is_empty());
        tokio::time::advance(Duration::from_secs(121)).await;
        let chosen = to_remove(&list, &used, &mut uses, base::clock::monotonic(), ages, 15);
        let mut ids: Vec<&str> = chosen.iter().map(|(id, _)| id.as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids, ["b", "c"]);
        assert!(to_remove(&list, &used, &mut uses, base::clock::monotonic(), ages, 0).is_empty());
        tokio::time::advance(Duration::from_secs(480)).await;
        assert_eq!(to_remove(&list, &used, &mut uses, base::clock::monotonic(), ages, 0).len(), 2, "nobody has used them for ten minutes");
    }

    #[test]
    fn a_dead_sandbox_stays_for_a_container_that_stays() {
        let sandbox = |id: &str| {
            let status = pb::PodSandboxStatus { id: id.into(), state: pb::PodSandboxState::SandboxNotready.into(), ..Default::default() };
            crate::runtime::SandboxRecord::from_status(status, false)
        };
        let dead = |name: &str, sandbox: &str| ContainerRecord {
            id: format!("{name}-{sandbox}"),
            name: name.into(),
            sandbox: sandbox.into(),
            state: State::Exited,
            ..ContainerRecord::from_status(Default::default())
        };
        let containers = vec![dead("a", "3"), dead("a", "2"), dead("done", "1")];
        let pod = RuntimePod { sandboxes: ["3", "2", "1"].map(sandbox).into(), containers };
        let (containers, sandboxes) = superfluous(&pod);
        assert_eq!(containers.iter().map(|record| record.id.as_str()).collect::<Vec<_>>(), ["a-2"]);
        assert_eq!(sandboxes, ["2"]);
    }

    #[test]
    fn an_image_that_is_mounted_is_in_use() {
        let annotations =
            [(format!("{}data", crate::runtime::labels::MOUNTED_IMAGE), "mounted".into()), ("other".into(), "x".into())].into();
        let container = pb::Container { image_ref: "run".into(), annotations, ..pb::Container::default() };
        assert_eq!(used_by(vec![container]), HashSet::from(["run".to_owned(), "mounted".to_owned()]));
    }
}
