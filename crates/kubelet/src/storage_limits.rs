//! Stops pods that fill the node's disk beyond what they may: `sizeLimit` of an emptyDir, ephemeral-storage limits of containers (localStorageEviction in
//! pkg/kubelet/eviction/eviction_manager.go). The verdict is pure.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::Quantity;
use api::core::v1::Pod;
use client::EventType;

use crate::context::Context;
use crate::disks::size_of;
use crate::pod::resources::{is_critical, limit, sum, units};
use crate::pod::status::Verdict;
use crate::pod::worker::Shared;
use crate::pod::{init_containers, is_sidecar, regular_containers, sandbox_config, spec, uid};
use crate::pods::Workers;
use crate::runtime::{ContainerRecord, RuntimePod, labels};
use crate::{paths, run_blocking};

/// How often pods with such limits are measured (upstream's monitoringInterval).
const PERIOD: Duration = Duration::from_secs(10);
/// The time that such a pod gets to end, in seconds.
const GRACE: i64 = 1;
const RESOURCE: &str = "ephemeral-storage";

/// Bytes on disk, by the names of containers and of volumes.
#[derive(Debug, Default)]
struct Usage {
    containers: HashMap<String, u64>,
    volumes: HashMap<String, u64>,
    mounted_files: u64,
}

pub async fn run(context: Arc<Context>, workers: Workers) {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let with_sidecars = context.includes(crate::changes::SIDECARS_HAVE_STORAGE_LIMITS);
    loop {
        ticks.tick().await;
        let limited = |shared: &Arc<Shared>| shared.runtime().has_running() && has_limits(&shared.pod());
        let pods: Vec<Arc<Shared>> = workers.all().into_iter().filter(limited).collect();
        if pods.is_empty() {
            continue;
        }
        let written = written(&context).await;
        for shared in pods {
            let pod = shared.pod();
            let usage = measure(&context, &pod, &shared.runtime(), &written).await;
            let Some((signal, message)) = exceeded(&pod, &usage, with_sidecars) else { continue };
            // One that is slow to end is found again.
            if shared.desired().verdict.is_none() {
                context.cri.meters.evicted(signal);
            }
            tracing::warn!(pod = crate::pod::described(&pod), message, "evicting a pod");
            context.event(&pod, None, EventType::Warning, "Evicted", message.clone());
            shared.stop_with(Verdict::new("Evicted", message), Some(GRACE));
        }
    }
}

fn disk_volumes(pod: &Pod) -> impl Iterator<Item = (&str, Option<&Quantity>)> {
    let volumes = spec(pod).volumes.iter().flatten();
    volumes.filter_map(|volume| {
        let source = volume.empty_dir.as_ref().filter(|source| source.medium.as_deref().unwrap_or_default().is_empty())?;
        Some((volume.name.as_str(), source.size_limit.as_ref().filter(|size| units(Some(size)) > 0)))
    })
}

/// The node cannot do without a critical pod, and a static one would never come back.
fn has_limits(pod: &Pod) -> bool {
    !is_critical(pod) && (disk_volumes(pod).any(|(_, size)| size.is_some()) || sum(pod, |container| units(limit(container, RESOURCE))) > 0)
}

/// In bytes; 0 is none. Unlike with memory, a container without a limit does not lift the pod's. That of an init container alone makes none.
fn pod_limit(pod: &Pod) -> i64 {
    let of = |container: &api::core::v1::Container| units(limit(container, RESOURCE));
    if spec(pod).containers.iter().all(|container| of(container) == 0) {
        return 0;
    }
    sum(pod, of) + units(spec(pod).overhead.as_ref().and_then(|overhead| overhead.get(RESOURCE)))
}

/// What containers wrote to their own layers, by pod and container.
async fn written(context: &Context) -> HashMap<(String, String), u64> {
    let stats = context.cri.container_stats().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot get the containers' disk usage");
        Vec::new()
    });
    let one = |stat: container_api::cri::ContainerStats| {
        let attributes = stat.attributes?;
        let key = (attributes.labels.get(labels::POD_UID)?.clone(), attributes.metadata?.name);
        Some((key, stat.writable_layer?.used_bytes?.value))
    };
    stats.into_iter().filter_map(one).collect()
}

async fn measure(context: &Context, pod: &Pod, runtime: &RuntimePod, written: &HashMap<(String, String), u64>) -> Usage {
    let logs = sandbox_config::log_directory(&context.settings.config.pod_logs_dir, pod);
    let of_volume = |name: &str| paths::volume(&context.settings.root_dir, uid(pod), "kubernetes.io/empty-dir", name);
    let volumes: Vec<(String, PathBuf)> = disk_volumes(pod).map(|(name, _)| (name.to_owned(), of_volume(name))).collect();
    // The pod's limit has no room for an init container that is over.
    let init = init_containers(pod).iter().filter(|container| runtime.container(&container.name).is_some_and(ContainerRecord::is_running));
    let containers = init.chain(regular_containers(pod)).map(|container| {
        let own = written.get(&(uid(pod).to_owned(), container.name.clone())).copied().unwrap_or(0);
        (container.name.clone(), own, logs.join(&container.name))
    });
    let containers: Vec<_> = containers.collect();
    let (root, pod_uid) = (context.settings.root_dir.clone(), uid(pod).to_owned());
    run_blocking(move || Usage {
        mounted_files: crate::disks::mounted_files(&root, &pod_uid),
        containers: containers.into_iter().map(|(name, own, logs)| (name, own + size_of(&logs))).collect(),
        volumes: volumes.into_iter().map(|(name, path)| (name, size_of(&path))).collect(),
    })
    .await
}

/// Why the pod must go, in upstream's words: the signal for `kubelet_evictions`, and the message.
fn exceeded(pod: &Pod, usage: &Usage, with_sidecars: bool) -> Option<(&'static str, String)> {
    let over =
        |used: Option<&u64>, limit: &Quantity| used.is_some_and(|used| i64::try_from(*used).unwrap_or(i64::MAX) > units(Some(limit)));
    for (name, size) in disk_volumes(pod) {
        if let Some(size) = size.filter(|size| over(usage.volumes.get(name), size)) {
            return Some(("emptydirfs.limit", format!("Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ", size.0)));
        }
    }
    let sidecars = init_containers(pod).iter().filter(|container| with_sidecars && is_sidecar(container));
    let limits = sidecars.chain(regular_containers(pod)).filter_map(|container| Some((container, limit(container, RESOURCE)?)));
    let whole = pod_limit(pod);
    let used = usage.containers.values().chain(usage.volumes.values()).sum::<u64>() + usage.mounted_files;
    if whole > 0 && i64::try_from(used).unwrap_or(i64::MAX) > whole {
        let message = format!("Pod ephemeral local storage usage exceeds the total limit of containers {}. ", short(whole));
        return Some(("ephemeralpodfs.limit", message));
    }
    let (container, limit) = limits.into_iter().find(|(container, limit)| over(usage.containers.get(&container.name), limit))?;
    Some(("ephemeralcontainerfs.limit", format!("Container {} exceeded its local ephemeral storage limit {:?}. ", container.name, limit.0)))
}

/// Bytes as quantities show them: `100Mi`.
fn short(bytes: i64) -> String {
    let (mut number, mut unit) = (bytes, 0);
    while number % 1024 == 0 && number > 0 && unit < 4 {
        (number, unit) = (number / 1024, unit + 1);
    }
    format!("{number}{}", ["", "Ki", "Mi", "Gi", "Ti"][unit])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn who_takes_too_much() {
        let check = |volumes: Value, limits: [Option<&str>; 2], used: [u64; 3], wanted: Option<&str>| {
            let container = |name: &str, limit: Option<&str>| {
                let limits = limit.map(|limit| json!({RESOURCE: limit}));
                json!({"name": name, "resources": {"limits": limits}})
            };
            let containers = [container("a", limits[0]), container("b", limits[1])];
            let pod: Pod = serde_json::from_value(json!({"spec": {"containers": containers, "volumes": volumes}})).unwrap();
            let usage = Usage {
                containers: HashMap::from([("a".to_owned(), used[0]), ("b".to_owned(), used[1])]),
                volumes: HashMap::from([("v".to_owned(), used[2])]),
                mounted_files: 0,
            };
            assert_eq!(exceeded(&pod, &usage, true).map(|(_, message)| message).as_deref(), wanted, "{volumes} {limits:?} {used:?}");
        };
        let small = json!([{"name": "v", "emptyDir": {"sizeLimit": "1Ki"}}]);
        check(json!([]), [None, None], [9000, 9000, 0], None);
        check(small.clone(), [None, None], [0, 0, 1024], None);
        check(small, [None, None], [0, 0, 1025], Some("Usage of EmptyDir volume \"v\" exceeds the limit \"1Ki\". "));
        check(json!([{"name": "v", "emptyDir": {"sizeLimit": "1Ki", "medium": "Memory"}}]), [None, None], [0, 0, 2000], None);
        check(
            json!([]),
            [Some("1Ki"), Some("3Ki")],
            [1025, 0, 0],
            Some("Container a exceeded its local ephemeral storage limit \"1Ki\". "),
        );
        let whole = "Pod ephemeral local storage usage exceeds the total limit of containers 4Ki. ";
        check(json!([{"name": "v", "emptyDir": {}}]), [Some("1Ki"), Some("3Ki")], [1, 1, 4096], Some(whole));
    }

    #[test]
    fn critical_and_static_pods_stay() {
        let limited = |priority: i32, source: &str| {
            let pod = json!({"metadata": {"annotations": {(labels::CONFIG_SOURCE): source}},
                "spec": {"priority": priority, "containers": [{"name": "a", "resources": {"limits": {RESOURCE: "1Ki"}}}]}});
            has_limits(&serde_json::from_value(pod).unwrap())
        };
        assert_eq!([limited(0, "api"), limited(2_000_000_000, "api"), limited(0, "file")], [true, false, false]);
    }

    #[test]
    fn sidecars_and_init_containers_add_to_the_pods_limit() {
        let size = |size: &str| json!({"limits": {RESOURCE: size}});
        for (policy, most) in [(Some("Always"), 4096), (None, 3072)] {
            let spec = json!({"initContainers": [{"name": "i", "restartPolicy": policy, "resources": size("3Ki")}],
                "containers": [{"name": "a", "resources": size("1Ki")}]});
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            let goes =
                |used: u64| exceeded(&pod, &Usage { volumes: HashMap::from([("v".to_owned(), used)]), ..Usage::default() }, true).is_some();
            assert_eq!([goes(most), goes(most + 1)], [false, true], "{policy:?}");
        }
    }

    #[test]
    fn the_limit_of_an_init_container_alone_is_not_the_pods() {
        let spec = json!({"initContainers": [{"name": "i", "resources": {"limits": {RESOURCE: "1Ki"}}}], "containers": [{"name": "a"}]});
        let usage = Usage { containers: HashMap::from([("a".to_owned(), 9000)]), ..Usage::default() };
        assert!(exceeded(&serde_json::from_value(json!({"spec": spec})).unwrap(), &usage, true).is_none());
    }

    #[test]
    fn a_sidecar_is_held_to_its_own_limit() {
        let sidecar = json!({"name": "s", "restartPolicy": "Always", "resources": {"limits": {RESOURCE: "1Ki"}}});
        let pod = serde_json::from_value(json!({"spec": {"initContainers": [sidecar], "containers": [{"name": "a"}]}})).unwrap();
        let usage = Usage { containers: HashMap::from([("s".to_owned(), 9000)]), ..Usage::default() };
        assert!(has_limits(&pod) && exceeded(&pod, &usage, true).is_some() && exceeded(&pod, &usage, false).is_none());
    }
}
