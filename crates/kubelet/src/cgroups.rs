//! Where pods stand in the cgroup tree and what they may use: `kubepods`, its QoS tiers, one group per pod (pkg/kubelet/cm). Names and values are pure;
//! `host` makes the groups.

pub mod memory_qos;
pub mod mounts;
pub mod tiers;

use std::io;
use std::sync::Arc;

use api::Quantity;
use api::core::v1::Pod;
use api::features::Gate;
use host::cgroups::{Hierarchies, Limits, Usage, Version};
use host::systemd::Systemd;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::Notify;

use crate::context::Machine;
use crate::metrics::{Metrics, Work};
use crate::options::{ConfigError, CpuPolicy, Enforced, Settings, SwapBehavior};
use crate::pod::resources::{self, Rules, qos};
use crate::pod::uid;
use crate::run_blocking;

const KILL_ATTEMPTS: usize = 20;

/// Who makes groups, which decides what they are called. Runtime and kubelet must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    Cgroupfs,
    Systemd,
}

impl Driver {
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "cgroupfs" => Some(Self::Cgroupfs),
            "systemd" => Some(Self::Systemd),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Cgroupfs => "cgroupfs",
            Self::Systemd => "systemd",
        }
    }

    /// The path of a group by its names from the root. systemd's slices carry the names of those above them, with `-` between, so that a name's own
    /// becomes `_`: `/kubepods.slice/kubepods-burstable.slice`.
    fn path(self, names: &[&str]) -> String {
        match self {
            Self::Cgroupfs => format!("/{}", names.join("/")),
            Self::Systemd => {
                let escaped: Vec<String> = names.iter().map(|name| name.replace('-', "_")).collect();
                (1..=escaped.len()).map(|depth| format!("/{}.slice", escaped[..depth].join("-"))).collect()
            }
        }
    }
}

/// What all groups depend on.
struct Shared {
    groups: Hierarchies,
    systemd: Systemd,
    driver: Driver,
    /// The names above `kubepods`.
    root: Vec<String>,
    per_qos: bool,
    cpu_period_us: Option<i64>,
    memory_qos: Option<memory_qos::MemoryQos>,
    /// Pods with exclusive CPUs have no CPU quota.
    exclusive: bool,
    ends_whole: bool,
    swaps: bool,
    limits_pods: bool,
    pod_pids: Option<i64>,
    /// A pod came, went or changed its size.
    changed: Notify,
}

/// The kubelet's part of the tree. Cheap to clone.
#[derive(Clone)]
pub struct Cgroups(Arc<Shared>, Arc<Metrics>);

impl Cgroups {
    pub fn new(settings: &Settings, driver: Driver) -> Self {
        Self::within(settings, driver, Hierarchies::default(), Systemd::default())
    }

    pub fn timed_by(self, meters: Arc<Metrics>) -> Self {
        Self(self.0, meters)
    }

    fn within(settings: &Settings, driver: Driver, groups: Hierarchies, systemd: Systemd) -> Self {
        let shared = Shared {
            memory_qos: settings.memory_qos.filter(|_| groups.version() == Version::V2),
            groups,
            systemd,
            driver,
            root: settings.config.cgroup_root.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect(),
            per_qos: settings.config.cgroups_per_qos,
            cpu_period_us: settings.config.cpu_cfs_quota.then_some(settings.config.cpu_cfs_quota_period.as_micros() as i64),
            exclusive: settings.config.cpu_manager_policy == CpuPolicy::Static
                && settings.features.has(Gate::DisableCPUQuotaWithExclusiveCPUs),
            ends_whole: !settings.config.single_process_oom_kill,
            swaps: settings.config.memory_swap.swap_behavior == SwapBehavior::LimitedSwap,
            limits_pods: settings.config.enforce_node_allocatable.contains(&Enforced::Pods),
            pod_pids: Some(settings.config.pod_pids_limit).filter(|limit| *limit > 0),
            changed: Notify::new(),
        };
        Self(Arc::new(shared), Arc::default())
    }

    fn path(&self, below_root: &[&str]) -> String {
        let names: Vec<&str> = self.0.root.iter().map(String::as_str).chain(below_root.iter().copied()).collect();
        self.0.driver.path(&names)
    }

    /// The group of all pods.
    pub fn node_root(&self) -> String {
        self.path(&["kubepods"])
    }

    /// The parent that the runtime puts the pod's containers in.
    pub fn pod_parent(&self, pod: &Pod) -> String {
        if !self.0.per_qos {
            return self.path(&[]);
        }
        let own = format!("pod{}", uid(pod));
        match qos(pod) {
            "Guaranteed" => self.path(&["kubepods", &own]),
            "Burstable" => self.path(&["kubepods", "burstable", &own]),
            _ => self.path(&["kubepods", "besteffort", &own]),
        }
    }

    pub fn rules(&self, machine: &Machine) -> Rules {
        let unified = self.0.groups.version() == Version::V2;
        Rules {
            memory_capacity: machine.memory_bytes,
            memory_allocatable: resources::units(machine.allocatable.get("memory")),
            memory_qos: self.0.memory_qos,
            cpu_period_us: self.0.cpu_period_us,
            unified,
            ends_whole: self.0.ends_whole,
            swap: self.0.groups.limits_swap(&self.node_root()).then_some(if self.0.swaps && unified { machine.swap_bytes } else { 0 }),
        }
    }

    /// What the pod as a whole may use; a value that one container does not limit is absent (ResourceConfigForPod).
    pub fn pod_limits(&self, pod: &Pod) -> Limits {
        // One that has its own CPUs cannot use more.
        let is_counted = !(self.0.exclusive && crate::cpus::has_exclusive(pod));
        let cpu = resources::pod_limit_milli(pod, "cpu").filter(|milli| *milli > 0 && is_counted);
        let quota = cpu.zip(self.0.cpu_period_us).map(|(milli, period)| resources::cpu_quota(milli, period));
        let memory = resources::pod_limit_milli(pod, "memory").filter(|milli| *milli > 0);
        Limits {
            cpu_shares: Some(resources::cpu_shares(resources::pod_request_milli(pod, "cpu"))),
            cpu_quota_us: quota,
            cpu_period_us: self.0.cpu_period_us.unwrap_or(0),
            memory_bytes: memory.map(|milli| milli / 1000),
            pids: self.0.pod_pids,
            ..self.memory_qos(pod)
        }
    }

    pub fn memory_qos(&self, pod: &Pod) -> Limits {
        self.0.memory_qos.map(|rules| rules.of_pod(pod)).unwrap_or_default()
    }

    /// Makes the tiers. `limits`: CPU in thousandths and memory in bytes that all pods together may use.
    pub async fn set_up(&self, limits: (i64, i64)) -> io::Result<()> {
        if !self.0.per_qos {
            return Ok(());
        }
        let shares = |milli: i64| Some(resources::cpu_shares(milli));
        let memory = self.0.limits_pods.then_some(limits.1);
        self.make(self.node_root(), Limits { cpu_shares: shares(limits.0), memory_bytes: memory, ..Limits::default() }).await?;
        for tier in ["burstable", "besteffort"] {
            self.make(self.path(&["kubepods", tier]), Limits { cpu_shares: shares(0), ..Limits::default() }).await?;
        }
        Ok(())
    }

    /// Keeps the system's and Kubernetes' own processes within what is reserved for them, where `enforceNodeAllocatable` says so. The groups are others'.
    pub async fn keep_reserved(&self, settings: &Settings) -> Result<(), ConfigError> {
        let config = &settings.config;
        let (system, kube) = (
            ("system", &config.system_reserved, &config.system_reserved_cgroup),
            ("kube", &config.kube_reserved, &config.kube_reserved_cgroup),
        );
        for enforced in &config.enforce_node_allocatable {
            let ((whose, reserved, group), with_memory) = match enforced {
                Enforced::None | Enforced::Pods => continue,
                Enforced::SystemReserved => (system, true),
                Enforced::SystemReservedCompressible => (system, false),
                Enforced::KubeReserved => (kube, true),
                Enforced::KubeReservedCompressible => (kube, false),
            };
            let failed = |cause: &str| ConfigError::Invalid(format!("enforceNodeAllocatable: {whose}ReservedCgroup {group:?}: {cause}"));
            if group.is_empty() || !self.0.groups.exists(group) {
                return Err(failed("there is no such cgroup"));
            }
            let amount = |name: &str| reserved.get(name).map(|text| resources::millis(Some(&Quantity(text.clone()))));
            let limits = Limits {
                cpu_shares: amount("cpu").map(resources::cpu_shares),
                memory_bytes: amount("memory").filter(|_| with_memory).map(|milli| milli / 1000),
                ..Limits::default()
            };
            self.limit(group.clone(), limits).await.map_err(|error| failed(&error.to_string()))?;
        }
        Ok(())
    }

    /// Makes the pod's group unless it is there.
    pub async fn ensure_pod(&self, pod: &Pod) -> io::Result<()> {
        let path = self.pod_parent(pod);
        if !self.0.per_qos || self.0.groups.exists(&path) {
            return Ok(());
        }
        self.make(path, self.pod_limits(pod)).await?;
        self.0.changed.notify_one();
        Ok(())
    }

    /// Changes the limits of a pod that runs.
    pub async fn limit_pod(&self, pod: &Pod, limits: Limits) -> io::Result<()> {
        if !self.0.per_qos || limits == (Limits { cpu_period_us: limits.cpu_period_us, ..Limits::default() }) {
            return Ok(());
        }
        self.limit(self.pod_parent(pod), limits).await?;
        self.0.changed.notify_one();
        Ok(())
    }

    /// Removes the pod's group, in whichever tier it is (an orphan's class is not known).
    pub async fn remove_pod(&self, pod: &Pod) {
        if !self.0.per_qos {
            return;
        }
        let own = format!("pod{}", uid(pod));
        for names in [vec!["kubepods", &own], vec!["kubepods", "burstable", &own], vec!["kubepods", "besteffort", &own]] {
            if let Err(error) = self.remove(self.path(&names)).await {
                tracing::warn!(pod = crate::pod::described(pod), %error, "cannot remove a pod's cgroup");
            }
        }
        self.0.changed.notify_one();
    }

    pub fn pod_usage(&self, pod: &Pod) -> io::Result<Usage> {
        self.0.groups.usage(&self.pod_parent(pod))
    }

    pub fn all_pods_usage(&self) -> io::Result<Usage> {
        self.0.groups.usage(&self.node_root())
    }

    pub fn node_usage(&self) -> io::Result<Usage> {
        self.0.groups.usage("/")
    }

    async fn make(&self, path: String, limits: Limits) -> io::Result<()> {
        self.blocking("create", move |shared| {
            if shared.driver == Driver::Systemd {
                shared.systemd.start_slice(unit(&path), &limits, shared.groups.version())?;
            }
            shared.groups.create(&path)?;
            shared.groups.set(&path, &limits)
        })
        .await
    }

    async fn limit(&self, path: String, limits: Limits) -> io::Result<()> {
        self.blocking("update", move |shared| {
            if shared.driver == Driver::Systemd {
                shared.systemd.set(unit(&path), &limits, shared.groups.version())?;
            }
            shared.groups.set(&path, &limits)
        })
        .await
    }

    async fn remove(&self, path: String) -> io::Result<()> {
        self.blocking("destroy", move |shared| {
            if shared.driver == Driver::Systemd && shared.groups.exists(&path) {
                shared.systemd.stop(unit(&path))?;
            }
            // A kubelet or runtime that dies during a container's start leaves `runc init` behind.
            for _ in 0..KILL_ATTEMPTS {
                match shared.groups.remove(&path) {
                    Err(_) if kill_leftovers(&path) => std::thread::sleep(std::time::Duration::from_millis(100)),
                    result => return result,
                }
            }
            shared.groups.remove(&path)
        })
        .await
    }

    /// Files of cgroups answer quickly, systemd takes its time.
    async fn blocking(&self, operation: &str, work: impl FnOnce(&Shared) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let (shared, start) = (self.0.clone(), base::clock::monotonic());
        let done = run_blocking(move || work(&shared)).await;
        self.1.operation(Work::Cgroups, operation, start.elapsed());
        done
    }
}

/// Returns whether the pod's cgroup had any processes.
fn kill_leftovers(pod: &str) -> bool {
    let pids = crate::server::counters::Groups::default().pids(pod).into_iter().filter_map(Pid::from_raw);
    pids.filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).count() > 0
}

/// The name of the slice that stands at a path.
fn unit(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests;
