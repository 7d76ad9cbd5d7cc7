//! Settings that contradict one another, in upstream's words (pkg/kubelet/apis/config/validation). What a single field may hold is in `fields.rs`.

use std::time::Duration;

use api::features::{Features, Gate};
use host::cgroups::Version;
use host::cpus::CpuSet;

use super::config::{Enforced, KubeletConfiguration, ReservationPolicy, SwapBehavior};

const ENFORCE: &str = "enforceNodeAllocatable (--enforce-node-allocatable)";

pub fn check(config: &KubeletConfiguration, features: &Features) -> Result<(), String> {
    images(config)?;
    period(config, features)?;
    enforced(config)?;
    if let Some(factor) = config.memory_throttling_factor.filter(|factor| *factor <= 0.0 || *factor > 1.0) {
        return Err(format!("memoryThrottlingFactor {factor} must be greater than 0 and less than or equal to 1.0"));
    }
    if let Some(tracing) = &config.tracing {
        tracing.build().map_err(|error| format!("tracing.{error}"))?;
    }
    shutdown(config, features)
}

/// What this host's cgroups cannot do.
pub fn host(config: &KubeletConfiguration, version: Version) -> Result<(), String> {
    if version == Version::V1 && !config.single_process_oom_kill {
        return Err("singleProcessOOMKill must not be explicitly set to false when using cgroup v1".into());
    }
    if version == Version::V1 && (config.memory_throttling_factor.is_some() || config.memory_reservation_policy != ReservationPolicy::None)
    {
        tracing::warn!("memoryThrottlingFactor and memoryReservationPolicy have no effect on this host: they need cgroup v2");
    }
    if version == Version::V1 && config.memory_swap.swap_behavior == SwapBehavior::LimitedSwap {
        tracing::warn!("pods use no swap on this host: memorySwap.swapBehavior LimitedSwap needs cgroup v2");
    }
    Ok(())
}

fn images(config: &KubeletConfiguration) -> Result<(), String> {
    let (least, most) = (config.image_minimum_gc_age, config.image_maximum_gc_age);
    if !most.is_zero() && most <= least {
        let (least, most) = (base::duration::format(least), base::duration::format(most));
        return Err(format!("imageMaximumGCAge {most} must be greater than imageMinimumGCAge {least}"));
    }
    Ok(())
}

/// CPUs that pods do not count on.
pub fn reserved_cpus(config: &KubeletConfiguration) -> Result<Option<CpuSet>, String> {
    let text = &config.reserved_system_cpus;
    if text.is_empty() {
        return Ok(None);
    }
    if !(config.system_reserved_cgroup.is_empty() && config.kube_reserved_cgroup.is_empty()) {
        let others = "systemReservedCgroup (--system-reserved-cgroup) or kubeReservedCgroup (--kube-reserved-cgroup)";
        return Err(format!("can't use reservedSystemCPUs (--reserved-cpus) with {others}"));
    }
    text.parse().map(Some).map_err(|cause| format!("unable to parse reservedSystemCPUs (--reserved-cpus) {text}, error: {cause}"))
}

fn period(config: &KubeletConfiguration, features: &Features) -> Result<(), String> {
    let period = config.cpu_cfs_quota_period;
    let text = format!("cpuCFSQuotaPeriod (--cpu-cfs-quota-period) {}", base::duration::format(period));
    if period != Duration::from_millis(100) && !features.has(Gate::CustomCPUCFSQuotaPeriod) {
        return Err(format!("{text} requires feature gate CustomCPUCFSQuotaPeriod"));
    }
    if !(Duration::from_millis(1)..=Duration::from_secs(1)).contains(&period) {
        return Err(format!("{text} must be between 1ms and 1sec, inclusive"));
    }
    Ok(())
}

fn enforced(config: &KubeletConfiguration) -> Result<(), String> {
    let all = &config.enforce_node_allocatable;
    for (place, one) in all.iter().enumerate() {
        let name = one.name();
        if all[..place].contains(one) {
            return Err(format!("duplicated enforcements {name:?} in {ENFORCE}"));
        }
        if *one == Enforced::None && all.len() > 1 {
            return Err(format!("{ENFORCE} may not contain additional enforcements when {name:?} is specified"));
        }
        if let Some(other) = one.whole().filter(|other| all.contains(other)) {
            return Err(format!("both {:?} and {name:?} cannot be specified together in {ENFORCE}", other.name()));
        }
        let group = match one {
            Enforced::None | Enforced::Pods => None,
            Enforced::SystemReserved | Enforced::SystemReservedCompressible => {
                Some(("systemReservedCgroup (--system-reserved-cgroup)", &config.system_reserved_cgroup))
            }
            Enforced::KubeReserved | Enforced::KubeReservedCompressible => {
                Some(("kubeReservedCgroup (--kube-reserved-cgroup)", &config.kube_reserved_cgroup))
            }
        };
        if let Some((field, _)) = group.filter(|(_, group)| group.is_empty()) {
            return Err(format!("{field} must be specified when {name:?} included in {ENFORCE}"));
        }
        if *one != Enforced::None && !config.cgroups_per_qos {
            return Err(format!("cgroupsPerQOS (--cgroups-per-qos) must be set to true when {name:?} contained in {ENFORCE}"));
        }
    }
    Ok(())
}

fn shutdown(config: &KubeletConfiguration, features: &Features) -> Result<(), String> {
    let (all, critical) = (config.shutdown_grace_period, config.shutdown_grace_period_critical_pods);
    let by_priority = config.shutdown_grace_period_by_pod_priority.as_ref().is_some_and(|stages| !stages.is_empty());
    let by_time = !(all.is_zero() && critical.is_zero());
    if by_time && !features.has(Gate::GracefulNodeShutdown) {
        return Err("specifying shutdownGracePeriod or shutdownGracePeriodCriticalPods requires feature gate GracefulNodeShutdown".into());
    }
    if by_priority && !features.has(Gate::GracefulNodeShutdownBasedOnPodPriority) {
        return Err("Specifying shutdownGracePeriodByPodPriority requires feature gate GracefulNodeShutdownBasedOnPodPriority".into());
    }
    if by_priority && by_time {
        return Err("Cannot specify both shutdownGracePeriodByPodPriority and shutdownGracePeriod at the same time".into());
    }
    let text = base::duration::format;
    if critical > all {
        return Err(format!("shutdownGracePeriodCriticalPods {} must be <= shutdownGracePeriod {}", text(critical), text(all)));
    }
    for (name, period) in [("shutdownGracePeriod", all), ("shutdownGracePeriodCriticalPods", critical)] {
        if !period.is_zero() && period < Duration::from_secs(1) {
            return Err(format!("{name} {} must be either zero or otherwise >= 1 sec", text(period)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::options::{Given, Options};

    #[test]
    fn whole_containers_end_with_cgroup_v2_only() {
        let config = |value: Value| crate::options::config::decode(&Given::of(&value).unwrap().whole(&Given::default())).unwrap();
        let one = config(json!({"singleProcessOOMKill": true}));
        let whole = config(json!({"singleProcessOOMKill": false}));
        assert_eq!((host(&one, Version::V1), host(&one, Version::V2), host(&whole, Version::V2)), (Ok(()), Ok(()), Ok(())));
        assert!(host(&whole, Version::V1).unwrap_err().contains("singleProcessOOMKill must not be explicitly set to false"));
    }

    #[test]
    fn contradictions() {
        let check = |configuration: Value, part: &str| {
            let options = Options { given: Given::of(&configuration).unwrap(), ..Options::default() };
            let error = options.resolve().map(|_| ()).map_err(|error| error.to_string());
            match part {
                "" => assert_eq!(error, Ok(()), "{configuration}"),
                _ => assert!(error.as_ref().is_err_and(|error| error.contains(part)), "{configuration}: {error:?}"),
            }
        };
        check(json!({"imageMaximumGCAge": "3m"}), "");
        check(json!({"imageMaximumGCAge": "2m"}), "imageMaximumGCAge 2m0s must be greater than imageMinimumGCAge 2m0s");
        check(json!({"tracing": {"samplingRatePerMillion": -1}}), "tracing.samplingRatePerMillion: Invalid value");
        check(json!({"memoryThrottlingFactor": 2, "featureGates": {"MemoryQoS": true}}), "memoryThrottlingFactor 2 must be");
        check(
            json!({"cpuCFSQuotaPeriod": "5ms", "featureGates": {"CustomCPUCFSQuotaPeriod": false}}),
            "(--cpu-cfs-quota-period) 5ms requires feature gate CustomCPUCFSQuotaPeriod",
        );
        let gate = json!({"CustomCPUCFSQuotaPeriod": true});
        check(json!({"cpuCFSQuotaPeriod": "5ms", "featureGates": gate}), "");
        check(json!({"cpuCFSQuotaPeriod": "2s", "featureGates": gate}), "2s must be between 1ms and 1sec, inclusive");
        check(json!({"memorySwap": {"swapBehavior": "UnlimitedSwap"}}), "memorySwap.swapBehavior: unknown variant `UnlimitedSwap`");
        check(json!({"reservedSystemCPUs": "0-1"}), "");
        check(json!({"reservedSystemCPUs": "a"}), "unable to parse reservedSystemCPUs (--reserved-cpus) a");
        check(json!({"reservedSystemCPUs": "0", "kubeReservedCgroup": "/a"}), "can't use reservedSystemCPUs (--reserved-cpus) with");
        check(json!({"enforceNodeAllocatable": ["none"], "cgroupsPerQOS": false}), "");
        check(json!({"cgroupsPerQOS": false}), "must be set to true when \"pods\" contained");
        check(json!({"enforceNodeAllocatable": ["pods", "none"]}), "may not contain additional enforcements when \"none\"");
        check(json!({"enforceNodeAllocatable": ["pods", "pods"]}), "duplicated enforcements \"pods\"");
        check(json!({"enforceNodeAllocatable": ["kube-reserved"]}), "kubeReservedCgroup (--kube-reserved-cgroup) must be specified");
        let both = json!({"enforceNodeAllocatable": ["system-reserved", "system-reserved-compressible"], "systemReservedCgroup": "/a"});
        check(both, "both \"system-reserved\" and \"system-reserved-compressible\" cannot be specified together");
        check(json!({"enforceNodeAllocatable": ["nodes"]}), "enforceNodeAllocatable: unknown variant `nodes`");
        check(json!({"shutdownGracePeriod": "5s", "shutdownGracePeriodCriticalPods": "10s"}), "10s must be <= shutdownGracePeriod 5s");
        check(json!({"shutdownGracePeriod": "500ms"}), "shutdownGracePeriod 500ms must be either zero or otherwise >= 1 sec");
        let stages = json!([{"priority": 0, "shutdownGracePeriodSeconds": 1}]);
        check(json!({"shutdownGracePeriod": "5s", "shutdownGracePeriodByPodPriority": stages}), "Cannot specify both");
        check(
            json!({"shutdownGracePeriod": "5s", "featureGates": {"GracefulNodeShutdown": false}}),
            "requires feature gate GracefulNodeShutdown",
        );
    }
}
