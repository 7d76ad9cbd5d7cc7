//! The summary's `systemContainers`: the kubelet, the container runtime, and all pods together.

use host::cgroups::Usage;
use jiff::Timestamp;

use super::{Stats, Use, counters, memory, time};
use crate::node::info;
use crate::options::Enforced;
use crate::run_blocking;
use crate::runtime::cri::server_pid;

impl Stats {
    /// Omits what cannot be measured, as upstream does.
    pub(super) async fn system_containers(&self) -> Vec<Use> {
        let runtime = server_pid(&self.context.settings.config.container_runtime_endpoint).await;
        let this = self.clone();
        run_blocking(move || {
            let runtime = runtime.and_then(|pid| this.process("runtime", &pid.to_string()));
            [this.process("kubelet", "self"), runtime, this.all_pods()].into_iter().flatten().collect()
        })
        .await
    }

    /// Upstream measures cgroups. Under `oxikube up`, the kubelet and the runtime share one, possibly with a login session.
    fn process(&self, name: &str, pid: &str) -> Option<Use> {
        let process = base::process::usage(pid)?;
        let usage = Usage {
            cpu_ns: process.cpu.as_nanos().try_into().ok()?,
            memory_bytes: process.resident_bytes,
            working_set_bytes: process.resident_bytes,
            rss_bytes: process.anonymous_bytes,
            page_faults: process.minor_page_faults + process.major_page_faults,
            major_page_faults: process.major_page_faults,
        };
        Some(self.system_container(name, Timestamp::UNIX_EPOCH.checked_add(process.started).ok()?, &usage, None))
    }

    fn all_pods(&self) -> Option<Use> {
        let settings = &self.context.settings;
        let usage = self.context.cgroups.all_pods_usage().ok().filter(|_| settings.config.cgroups_per_qos)?;
        let (_, limit) = info::enforced(settings, &self.context.machine.read());
        let limit = u64::try_from(limit).ok().filter(|_| settings.config.enforce_node_allocatable.contains(&Enforced::Pods));
        // The cgroup and its counters outlive the kubelet.
        let mut pods = self.system_container("pods", Timestamp::from_second(counters::boot_time()).ok()?, &usage, limit);
        if self.context.has(api::features::Gate::KubeletPSI) {
            pods.io = super::unified::pressure(&Default::default(), &self.context.cgroups.node_root(), &mut pods.cpu, &mut pods.memory);
        }
        Some(pods)
    }

    fn system_container(&self, name: &str, started: Timestamp, usage: &Usage, limit: Option<u64>) -> Use {
        let now = base::clock::now();
        let cpu = self.cpu(name, now, usage.cpu_ns);
        Use { name: name.into(), start_time: time(started), cpu, memory: memory(usage, limit, now), ..Use::default() }
    }
}
