//! How full the volumes are that pods have claimed: part of the summary, and `kubelet_volume_stats_...` (pkg/kubelet/metrics/collectors/volume_stats.go).
//! A file system may never answer (NFS without its server), so each is measured on a thread of its own.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Pod, Volume};
use base::scrape::{Family, Kind, labels};
use parking_lot::{Condvar, Mutex};
use plugins::csi::VolumeCondition;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::csi::usage::Question;
use crate::disks::Disk;
use crate::pod::{init_containers, name, namespace, regular_containers, uid};
use crate::runtime::RuntimePod;

/// How long a request waits for measurements, all of them together.
const PATIENCE: Duration = Duration::from_secs(1);
/// A driver is not asked more often, as by upstream's kubelet: some count files or call a cloud.
pub const DRIVER_PERIOD: Duration = Duration::from_secs(60);

pub struct VolumeUse {
    /// The uid.
    pub pod: String,
    /// In the pod.
    name: String,
    namespace: String,
    claim: String,
    folder: String,
    /// Its driver knows better than its file system.
    question: Option<Question>,
    disk: Disk,
    condition: Option<VolumeCondition>,
}

/// By a pod's uid and its name for a volume.
type Drivers<'a> = &'a dyn Fn(&str, &str) -> Option<(String, Question)>;

/// The volumes that a container of the pod has, not yet measured.
pub fn of_pod(pod: &Pod, runtime: &RuntimePod, drivers: Drivers<'_>) -> Vec<VolumeUse> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let found = volumes.filter_map(|volume| {
        let claim = claim_of(pod, volume)?;
        let (target, question) = drivers(uid(pod), &volume.name).unzip();
        Some(VolumeUse {
            claim,
            folder: target.or_else(|| folder(pod, runtime, &volume.name).map(str::to_owned))?,
            question,
            pod: uid(pod).to_owned(),
            name: volume.name.clone(),
            namespace: namespace(pod).to_owned(),
            disk: Disk::default(),
            condition: None,
        })
    });
    found.collect()
}

#[derive(Default)]
struct Gauge {
    folder: String,
    /// What the last measurement that ended has found.
    measured: Option<(Disk, Option<VolumeCondition>)>,
    /// Or why it has found nothing.
    fault: Option<String>,
    /// The next one is not begun before.
    rests_until: Option<Instant>,
    is_busy: bool,
    /// One request has waited for it in vain: others need not.
    is_late: bool,
}

/// The measurements of the node's volumes, at most one under way for each.
#[derive(Default)]
pub struct Gauges {
    all: Mutex<Vec<Gauge>>,
    ended: Condvar,
}

type Look = fn(&Path) -> std::io::Result<Disk>;

impl Gauges {
    /// `volumes` are all of the node. One that is slow keeps its last numbers, one without any is left out. For a thread that may block.
    pub fn measure(self: &Arc<Self>, mut volumes: Vec<VolumeUse>, look: Look) -> Vec<VolumeUse> {
        let mut all = self.all.lock();
        all.retain(|gauge| gauge.is_busy || volumes.iter().any(|volume| volume.folder == gauge.folder));
        for volume in &volumes {
            if !all.iter().any(|gauge| gauge.folder == volume.folder) {
                all.push(Gauge { folder: volume.folder.clone(), ..Gauge::default() });
            }
        }
        let now = base::clock::monotonic();
        for gauge in all.iter_mut().filter(|gauge| !gauge.is_busy && gauge.rests_until.is_none_or(|until| until <= now)) {
            let (this, folder) = (self.clone(), gauge.folder.clone());
            let question = volumes.iter().find(|volume| volume.folder == folder).and_then(|volume| volume.question.clone());
            gauge.rests_until = question.as_ref().map(|_| now + DRIVER_PERIOD);
            // Not one of tokio's threads: the process would wait for it when it stops.
            gauge.is_busy = std::thread::Builder::new().spawn(move || this.read(folder, question, look)).is_ok();
        }
        _ = self.ended.wait_while_for(&mut all, |all| all.iter().any(|gauge| gauge.is_busy && !gauge.is_late), PATIENCE);
        all.iter_mut().for_each(|gauge| gauge.is_late = gauge.is_busy);
        volumes.retain_mut(|volume| {
            let found = all.iter().find(|gauge| gauge.folder == volume.folder).and_then(|gauge| gauge.measured.clone());
            let Some(found) = found else { return false };
            (volume.disk, volume.condition) = found;
            true
        });
        volumes
    }

    fn read(&self, folder: String, question: Option<Question>, look: Look) {
        let found = match question {
            Some(ask) => ask(),
            None => look(Path::new(&folder)).map(|disk| (disk, None)).map_err(|error| error.to_string()),
        };
        let (measured, fault) = (found.as_ref().ok().cloned(), found.err());
        if let Some(gauge) = self.all.lock().iter_mut().find(|gauge| gauge.folder == folder) {
            if let Some(cause) = fault.as_ref().filter(|_| gauge.fault.is_none()) {
                tracing::warn!(folder, cause, "cannot measure a volume; omitting it from the stats");
            }
            *gauge = Gauge { folder, measured, fault, rests_until: gauge.rests_until, ..Gauge::default() };
        }
        self.ended.notify_all();
    }
}

fn claim_of(pod: &Pod, volume: &Volume) -> Option<String> {
    let claimed = volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.clone());
    claimed.or_else(|| volume.ephemeral.as_ref().map(|_| format!("{}-{}", name(pod), volume.name)))
}

/// Where the volume is on the host: as the runtime mounted it. A part of a volume tells of the whole.
fn folder<'r>(pod: &Pod, runtime: &'r RuntimePod, volume: &str) -> Option<&'r str> {
    regular_containers(pod).iter().chain(init_containers(pod)).find_map(|container| {
        let mount = container.volume_mounts.iter().flatten().find(|mount| mount.name == volume)?;
        let mounts = &runtime.container(&container.name)?.mounts;
        mounts.iter().find(|made| made.container_path == mount.mount_path).map(|made| made.host_path.as_str())
    })
}

impl VolumeUse {
    pub fn summary(&self, at: &str) -> Value {
        let disk = &self.disk;
        let mut summary = json!({"time": at, "name": self.name, "pvcRef": {"name": self.claim, "namespace": self.namespace}, "availableBytes": disk.available,
            "capacityBytes": disk.capacity, "usedBytes": disk.used, "inodes": disk.inodes,
            "inodesFree": disk.inodes_free, "inodesUsed": disk.inodes.saturating_sub(disk.inodes_free)});
        if let Some(condition) = &self.condition {
            summary["volumeHealthStats"] = json!({"abnormal": condition.abnormal});
        }
        summary
    }

    /// The event message for a volume that its driver reports as abnormal.
    pub fn health_warning(&self) -> Option<String> {
        let condition = self.condition.as_ref().filter(|condition| condition.abnormal)?;
        Some(format!("Volume {}: {}", self.name, condition.message))
    }
}

/// A claim that several pods use is told once.
pub fn metrics(volumes: &[VolumeUse], out: &mut String) {
    type Count = fn(&Disk) -> u64;
    let families: [(&str, &str, Count); 6] = [
        ("kubelet_volume_stats_available_bytes", "Number of available bytes in the volume", |disk| disk.available),
        ("kubelet_volume_stats_capacity_bytes", "Capacity in bytes of the volume", |disk| disk.capacity),
        ("kubelet_volume_stats_inodes", "Maximum number of inodes in the volume", |disk| disk.inodes),
        ("kubelet_volume_stats_inodes_free", "Number of free inodes in the volume", |disk| disk.inodes_free),
        ("kubelet_volume_stats_inodes_used", "Number of used inodes in the volume", |disk| disk.inodes.saturating_sub(disk.inodes_free)),
        ("kubelet_volume_stats_used_bytes", "Number of used bytes in the volume", |disk| disk.used),
    ];
    for (name, help, count) in families {
        write_gauge(name, help, volumes, |volume| Some(count(&volume.disk)), out);
    }
    if volumes.iter().any(|volume| volume.condition.is_some()) {
        let abnormal = |volume: &VolumeUse| Some(volume.condition.as_ref()?.abnormal.into());
        write_gauge("kubelet_volume_stats_health_status_abnormal", "1 if the volume is unhealthy, otherwise 0", volumes, abnormal, out);
    }
}

fn write_gauge(name: &str, help: &str, volumes: &[VolumeUse], value: impl Fn(&VolumeUse) -> Option<u64>, out: &mut String) {
    let mut family = Family::new(name, Kind::GAUGE, help);
    for (index, volume) in volumes.iter().enumerate() {
        let is_same = |other: &VolumeUse| (&other.namespace, &other.claim) == (&volume.namespace, &volume.claim);
        if let Some(value) = value(volume).filter(|_| !volumes[..index].iter().any(is_same)) {
            family.add(&labels(&[("namespace", &volume.namespace), ("persistentvolumeclaim", &volume.claim)]), value as f64);
        }
    }
    family.write(out);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use container_api::cri as pb;

    use super::*;
    use crate::runtime::ContainerRecord;

    #[test]
    fn claims_are_found_by_their_mounts() {
        let host = tempfile::tempdir().unwrap();
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n"}, "spec": {
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}, {"name": "own", "ephemeral": {}},
                {"name": "tmp", "emptyDir": {}}, {"name": "unused", "persistentVolumeClaim": {"claimName": "d"}}],
            "containers": [{"name": "a", "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "own", "mountPath": "/own"},
                {"name": "tmp", "mountPath": "/tmp"}]}]}}))
        .unwrap();
        let host_path = host.path().display().to_string();
        let mount = |inside: &str| pb::Mount { container_path: inside.into(), host_path: host_path.clone(), ..pb::Mount::default() };
        let metadata = Some(pb::ContainerMetadata { name: "a".into(), attempt: 0 });
        let mounts = ["/data", "/own", "/tmp"].map(mount).into();
        let record = ContainerRecord::from_status(pb::ContainerStatus { metadata, mounts, ..pb::ContainerStatus::default() });
        let found = of_pod(&pod, &RuntimePod { containers: vec![record], ..RuntimePod::default() }, &|_, _| None);
        let found = Arc::new(Gauges::default()).measure(found, Disk::of);
        assert_eq!(found.iter().map(|volume| volume.claim.as_str()).collect::<Vec<_>>(), ["c", "p-own"]);
        let mut text = String::new();
        metrics(&found, &mut text);
        let capacity = found[0].disk.capacity;
        let line = format!("kubelet_volume_stats_capacity_bytes{{namespace=\"n\",persistentvolumeclaim=\"c\"}} {capacity}");
        assert!(text.lines().any(|seen| seen == line), "{line}\n{text}");
        assert_eq!(found[0].summary("t")["pvcRef"], json!({"name": "c", "namespace": "n"}));
    }

    fn a_volume(claim: &str, disk: Disk) -> VolumeUse {
        VolumeUse {
            pod: "u".into(),
            name: "v".into(),
            namespace: "n".into(),
            claim: claim.into(),
            folder: claim.into(),
            question: None,
            condition: None,
            disk,
        }
    }

    #[test]
    fn a_volume_that_hangs_takes_one_thread_and_holds_up_no_other() {
        static SERVER: Mutex<()> = Mutex::new(());
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        fn look(folder: &Path) -> std::io::Result<Disk> {
            if folder.ends_with("hung") {
                ASKED.fetch_add(1, Ordering::SeqCst);
                drop(SERVER.lock());
            }
            Ok(Disk::default())
        }
        let gauges = Arc::new(Gauges::default());
        let told = || {
            let volumes = ["hung", "well"].map(|claim| a_volume(claim, Disk::default()));
            gauges.measure(volumes.into(), look).into_iter().map(|volume| volume.claim).collect::<Vec<_>>()
        };
        let down = SERVER.lock();
        for _ in 0..3 {
            assert_eq!(told(), ["well"]);
        }
        assert_eq!(ASKED.load(Ordering::SeqCst), 1);
        drop(down);
        _ = gauges.ended.wait_while_for(&mut gauges.all.lock(), |all| all[0].is_busy, Duration::from_secs(30));
        assert_eq!(told(), ["hung", "well"]);
    }

    #[test]
    fn blocks_kept_for_root_are_not_used() {
        let volumes = [a_volume("c", Disk { capacity: 100, available: 85, used: 10, ..Disk::default() })];
        let mut text = String::new();
        metrics(&volumes, &mut text);
        assert!(text.ends_with("kubelet_volume_stats_used_bytes{namespace=\"n\",persistentvolumeclaim=\"c\"} 10\n"), "{text}");
        assert_eq!(volumes[0].summary("t")["usedBytes"], 10);
    }

    #[test]
    fn claims_of_init_containers_are_found() {
        let pod: Pod = serde_json::from_value(json!({"spec": {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}],
            "containers": [{"name": "a"}], "initContainers": [{"name": "side", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}}))
        .unwrap();
        let metadata = Some(pb::ContainerMetadata { name: "side".into(), attempt: 0 });
        let mounts = vec![pb::Mount { container_path: "/data".into(), host_path: "/host".into(), ..pb::Mount::default() }];
        let record = ContainerRecord::from_status(pb::ContainerStatus { metadata, mounts, ..pb::ContainerStatus::default() });
        let found = of_pod(&pod, &RuntimePod { containers: vec![record], ..RuntimePod::default() }, &|_, _| None);
        assert_eq!(found.iter().map(|volume| volume.folder.as_str()).collect::<Vec<_>>(), ["/host"]);
    }

    #[test]
    fn a_driver_tells_of_its_volume_and_is_not_asked_at_each_request() {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        let pod: Pod =
            serde_json::from_value(json!({"spec": {"volumes": [{"name": "device", "persistentVolumeClaim": {"claimName": "c"}}],
            "containers": [{"name": "a", "volumeDevices": [{"name": "device", "devicePath": "/dev/x"}]}]}}))
            .unwrap();
        let question: Question =
            Arc::new(|| Ok((Disk { capacity: 7 + ASKED.fetch_add(1, Ordering::SeqCst) as u64, ..Disk::default() }, None)));
        let gauges = Arc::new(Gauges::default());
        for _ in 0..2 {
            let volumes = of_pod(&pod, &RuntimePod::default(), &|_, _| Some(("/target".into(), question.clone())));
            assert_eq!(gauges.measure(volumes, Disk::of)[0].disk.capacity, 7);
        }
    }

    #[test]
    fn volume_health_is_reported() {
        let volumes = [("bad", Some(true)), ("good", Some(false)), ("unknown", None)].map(|(claim, abnormal)| VolumeUse {
            condition: abnormal.map(|abnormal| VolumeCondition { abnormal, message: "I/O error".into() }),
            ..a_volume(claim, Disk::default())
        });
        let mut text = String::new();
        metrics(&volumes, &mut text);
        let prefix = "kubelet_volume_stats_health_status_abnormal{namespace=\"n\",persistentvolumeclaim=";
        assert_eq!(text.lines().filter_map(|line| line.strip_prefix(prefix)).collect::<Vec<_>>(), ["\"bad\"} 1", "\"good\"} 0"]);
        assert_eq!(volumes[0].summary("t")["volumeHealthStats"]["abnormal"], true);
        assert_eq!(volumes.iter().filter_map(VolumeUse::health_warning).collect::<Vec<_>>(), ["Volume v: I/O error"]);
    }

    #[test]
    fn why_a_volume_is_left_out_is_known() {
        let gauges = Arc::new(Gauges::default());
        assert!(gauges.measure(vec![a_volume("c", Disk::default())], |_| Err(std::io::Error::other("stale"))).is_empty());
        assert_eq!(gauges.all.lock()[0].fault.as_deref(), Some("stale"));
    }
}
