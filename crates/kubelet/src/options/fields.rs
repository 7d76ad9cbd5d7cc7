//! The settings that a KubeletConfiguration (kubelet.config.k8s.io/v1beta1) has, each with the flag that says the same. A row is all that a setting needs to
//! be read, checked and laid over the file; `config.rs` has those that act in their types. docs/reference/kubelet.md lists the others.

use super::shape::Shape::{self, *};

#[derive(Clone, Copy, Debug)]
pub enum Effect {
    Acts,
    /// Taken without an effect, for this reason; the log names it.
    Idle(&'static str),
    /// It asks for what is not there, which stops the start.
    Refused(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Its path in the file.
    pub name: &'static str,
    /// Empty where there is none.
    pub flag: &'static str,
    pub shape: Shape,
    /// Upstream's, as a command line has it; empty for nothing (pkg/kubelet/apis/config/v1beta1/defaults.go).
    default: &'static str,
    pub effect: Effect,
}

impl Field {
    pub fn default(&self) -> serde_json::Value {
        // A test parses them all.
        if self.default.is_empty() { self.shape.nothing() } else { self.shape.parse(self.default).unwrap_or_default() }
    }
}

const fn acts(name: &'static str, flag: &'static str, shape: Shape, default: &'static str) -> Field {
    Field { name, flag, shape, default, effect: Effect::Acts }
}

const fn idle(name: &'static str, flag: &'static str, shape: Shape, default: &'static str, why: &'static str) -> Field {
    Field { name, flag, shape, default, effect: Effect::Idle(why) }
}

const fn refused(name: &'static str, flag: &'static str, shape: Shape, default: &'static str, why: &'static str) -> Field {
    Field { name, flag, shape, default, effect: Effect::Refused(why) }
}

const PORT: Shape = Number(0, 65_535);
const ANY: i64 = i32::MAX as i64;
const SOME: Shape = Number(0, ANY);
const PERCENT: Shape = Number(0, 100);
const PROFILING: &str = "there is no profiling";
const LOG: &str = "logs are written unbuffered to one stream";
const IPTABLES: &str = "nothing on the node looks for the kubelet's chains";

pub const FIELDS: &[Field] = &[
    refused("enableServer", "enable-server", Switch, "true", "logs, exec and metrics go through the kubelet's server"),
    acts("staticPodPath", "pod-manifest-path", Text, ""),
    acts("syncFrequency", "sync-frequency", Time, "1m"),
    acts("fileCheckFrequency", "file-check-frequency", Time, "20s"),
    acts("httpCheckFrequency", "http-check-frequency", Time, "20s"),
    acts("staticPodURL", "manifest-url", Text, ""),
    acts("staticPodURLHeader", "manifest-url-header", Headers, ""),
    acts("address", "address", Text, "0.0.0.0"),
    acts("port", "port", Count(0, 65_535), "10250"),
    acts("readOnlyPort", "read-only-port", PORT, "0"),
    acts("tlsCertFile", "tls-cert-file", Text, ""),
    acts("tlsPrivateKeyFile", "tls-private-key-file", Text, ""),
    acts("tlsCipherSuites", "tls-cipher-suites", List, ""),
    acts("tlsMinVersion", "tls-min-version", Text, ""),
    refused("tlsCurvePreferences", "", Other, "", "the curves are X25519, P-256 and P-384"),
    acts("rotateCertificates", "rotate-certificates", Switch, "false"),
    acts("serverTLSBootstrap", "rotate-server-certificates", Switch, "false"),
    acts("authentication.x509.clientCAFile", "client-ca-file", Text, ""),
    acts("authentication.webhook.enabled", "authentication-token-webhook", Switch, "true"),
    acts("authentication.webhook.cacheTTL", "authentication-token-webhook-cache-ttl", Time, "2m"),
    acts("authentication.anonymous.enabled", "anonymous-auth", Switch, "false"),
    acts("authorization.mode", "authorization-mode", Text, "Webhook"),
    acts("authorization.webhook.cacheAuthorizedTTL", "authorization-webhook-cache-authorized-ttl", Time, "5m"),
    acts("authorization.webhook.cacheUnauthorizedTTL", "authorization-webhook-cache-unauthorized-ttl", Time, "30s"),
    acts("registryPullQPS", "registry-qps", SOME, "5"),
    acts("registryBurst", "registry-burst", Count(0, ANY), "10"),
    acts("imagePullCredentialsVerificationPolicy", "", Text, "NeverVerifyPreloadedImages"),
    acts("preloadedImagesVerificationAllowlist", "", List, ""),
    idle("eventRecordQPS", "event-qps", SOME, "50", "the API server does its own rate limiting"),
    idle("eventBurst", "event-burst", Count(0, ANY), "100", "the API server does its own rate limiting"),
    acts("enableDebuggingHandlers", "enable-debugging-handlers", Switch, "true"),
    idle("enableContentionProfiling", "contention-profiling", Switch, "false", PROFILING),
    acts("healthzPort", "healthz-port", PORT, "10248"),
    acts("healthzBindAddress", "healthz-bind-address", Text, "127.0.0.1"),
    acts("oomScoreAdj", "oom-score-adj", Number(-1000, 1000), "-999"),
    acts("clusterDomain", "cluster-domain", Text, ""),
    acts("clusterDNS", "cluster-dns", List, ""),
    idle(
        "streamingConnectionIdleTimeout",
        "streaming-connection-idle-timeout",
        Time,
        "4h",
        "the container runtime decides: stream_idle_timeout of containerd",
    ),
    acts("nodeStatusUpdateFrequency", "node-status-update-frequency", Time, "10s"),
    acts("nodeStatusReportFrequency", "", Time, "5m"),
    acts("nodeLeaseDurationSeconds", "", Count(0, ANY), "40"),
    acts("imageMinimumGCAge", "minimum-image-ttl-duration", Time, "2m"),
    acts("imageMaximumGCAge", "", Time, "0s"),
    acts("imageGCHighThresholdPercent", "image-gc-high-threshold", PERCENT, "85"),
    acts("imageGCLowThresholdPercent", "image-gc-low-threshold", PERCENT, "80"),
    idle("volumeStatsAggPeriod", "volume-stats-agg-period", Time, "1m", "volume stats are computed on demand"),
    idle("kubeletCgroups", "kubelet-cgroups", Text, "", "the service manager sets the kubelet's cgroup"),
    refused("systemCgroups", "system-cgroups", Text, "", "processes of the system stay in the cgroups that they are in"),
    acts("cgroupRoot", "cgroup-root", Text, ""),
    acts("cgroupsPerQOS", "cgroups-per-qos", Switch, "true"),
    acts("cgroupDriver", "cgroup-driver", Text, ""),
    acts("cpuManagerPolicy", "cpu-manager-policy", Text, "none"),
    acts("cpuManagerPolicyOptions", "cpu-manager-policy-options", Pairs('='), ""),
    acts("cpuManagerReconcilePeriod", "cpu-manager-reconcile-period", Time, "10s"),
    acts("singleProcessOOMKill", "", Switch, ""),
    acts("memoryManagerPolicy", "memory-manager-policy", Text, "None"),
    acts("reservedMemory", "reserved-memory", Reservations, ""),
    acts("topologyManagerPolicy", "topology-manager-policy", Text, "none"),
    acts("topologyManagerScope", "topology-manager-scope", Text, "container"),
    acts("topologyManagerPolicyOptions", "topology-manager-policy-options", Pairs('='), ""),
    refused("qosReserved", "qos-reserved", Pairs('='), "", "memory is not reserved per QoS class"),
    acts("runtimeRequestTimeout", "runtime-request-timeout", Time, "2m"),
    idle("hairpinMode", "hairpin-mode", Text, "promiscuous-bridge", "the network plugin decides"),
    acts("maxPods", "max-pods", Count(0, ANY), "110"),
    acts("podCIDR", "pod-cidr", Text, ""),
    acts("podPidsLimit", "pod-max-pids", Number(-1, i64::MAX), "-1"),
    acts("resolvConf", "resolv-conf", Other, ""),
    refused("runOnce", "runonce", Switch, "false", "the kubelet runs until it is stopped"),
    acts("cpuCFSQuota", "cpu-cfs-quota", Switch, "true"),
    acts("cpuCFSQuotaPeriod", "cpu-cfs-quota-period", Time, "100ms"),
    acts("nodeStatusMaxImages", "node-status-max-images", Number(-1, ANY), "50"),
    idle("maxOpenFiles", "max-open-files", Count(0, i64::MAX), "1000000", "the limit is always raised to 1048576, or to the hard limit"),
    idle("contentType", "kube-api-content-type", Text, "application/vnd.kubernetes.protobuf", "components use JSON"),
    idle("kubeAPIQPS", "kube-api-qps", SOME, "50", "the API server does its own rate limiting"),
    idle("kubeAPIBurst", "kube-api-burst", Count(0, ANY), "100", "the API server does its own rate limiting"),
    acts("serializeImagePulls", "serialize-image-pulls", Switch, ""),
    acts("maxParallelImagePulls", "", Number(1, ANY), ""),
    acts(
        "evictionHard",
        "eviction-hard",
        Pairs('<'),
        "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%",
    ),
    acts("evictionSoft", "eviction-soft", Pairs('<'), ""),
    acts("evictionSoftGracePeriod", "eviction-soft-grace-period", Pairs('='), ""),
    acts("evictionPressureTransitionPeriod", "eviction-pressure-transition-period", Time, "5m"),
    acts("evictionMaxPodGracePeriod", "eviction-max-pod-grace-period", Number(-ANY, ANY), "0"),
    acts("evictionMinimumReclaim", "eviction-minimum-reclaim", Pairs('='), ""),
    acts("mergeDefaultEvictionSettings", "", Switch, "false"),
    acts("podsPerCore", "pods-per-core", SOME, "0"),
    refused("enableControllerAttachDetach", "enable-controller-attach-detach", Switch, "true", "volumes are attached by the controller"),
    acts("protectKernelDefaults", "protect-kernel-defaults", Switch, "false"),
    idle("makeIPTablesUtilChains", "make-iptables-util-chains", Switch, "true", IPTABLES),
    idle("iptablesMasqueradeBit", "", SOME, "14", IPTABLES),
    idle("iptablesDropBit", "", SOME, "15", IPTABLES),
    acts("featureGates", "feature-gates", Switches, ""),
    acts("failSwapOn", "fail-swap-on", Switch, "true"),
    acts("memorySwap.swapBehavior", "", Text, "NoSwap"),
    acts("containerLogMaxSize", "container-log-max-size", Text, "10Mi"),
    acts("containerLogMaxFiles", "container-log-max-files", Number(2, ANY), "5"),
    idle("containerLogMaxWorkers", "", Number(1, ANY), "1", "logs are rotated one after another"),
    acts("containerLogMonitorInterval", "", Time, "10s"),
    idle("configMapAndSecretChangeDetectionStrategy", "", Text, "Watch", "objects are read when a pod needs them"),
    acts("systemReserved", "system-reserved", Pairs('='), ""),
    acts("kubeReserved", "kube-reserved", Pairs('='), ""),
    acts("reservedSystemCPUs", "reserved-cpus", Text, ""),
    idle("showHiddenMetricsForVersion", "", Text, "", "no metric is hidden"),
    acts("systemReservedCgroup", "system-reserved-cgroup", Text, ""),
    acts("kubeReservedCgroup", "kube-reserved-cgroup", Text, ""),
    acts("enforceNodeAllocatable", "enforce-node-allocatable", List, "pods"),
    acts("allowedUnsafeSysctls", "allowed-unsafe-sysctls", List, ""),
    idle(
        "volumePluginDir",
        "volume-plugin-dir",
        Text,
        "/usr/libexec/kubernetes/kubelet-plugins/volume/exec/",
        "there are no FlexVolumes: use a CSI driver",
    ),
    acts("providerID", "provider-id", Text, ""),
    idle("kernelMemcgNotification", "kernel-memcg-notification", Switch, "false", "memory is polled every 10s"),
    acts("logging.format", "logging-format", Text, "text"),
    idle("logging.flushFrequency", "log-flush-frequency", Other, "", LOG),
    acts("logging.verbosity", "", SOME, "0"),
    idle("logging.vmodule", "vmodule", Other, "", "the variable OXIKUBE_LOG sets the log level"),
    idle("logging.options", "", Other, "", LOG),
    acts("enableSystemLogHandler", "", Switch, "true"),
    acts("enableSystemLogQuery", "", Switch, "false"),
    acts("shutdownGracePeriod", "", Time, "0s"),
    acts("shutdownGracePeriodCriticalPods", "", Time, "0s"),
    acts("shutdownGracePeriodByPodPriority", "", Other, ""),
    acts("crashLoopBackOff.maxContainerRestartPeriod", "", Time, "5m"),
    idle("enableProfilingHandler", "", Switch, "true", PROFILING),
    idle("enableDebugFlagsHandler", "", Switch, "true", "the flag --v sets the log level"),
    acts("seccompDefault", "seccomp-default", Switch, "false"),
    acts("memoryThrottlingFactor", "", Other, ""),
    acts("memoryReservationPolicy", "", Text, "None"),
    refused("defaultPodSysctls", "", Pairs('='), "", "pods get only the sysctls in their own spec"),
    acts("registerWithTaints", "register-with-taints", Taints, ""),
    acts("registerNode", "register-node", Switch, "true"),
    acts("tracing", "", Other, ""),
    acts("localStorageCapacityIsolation", "local-storage-capacity-isolation", Switch, "true"),
    acts("containerRuntimeEndpoint", "container-runtime-endpoint", Text, "unix:///run/containerd/containerd.sock"),
    acts("imageServiceEndpoint", "image-service-endpoint", Text, ""),
    acts("failCgroupV1", "fail-cgroupv1", Switch, "false"),
    refused("userNamespaces.idsPerPod", "", Number(65_536, ANY), "65536", "each pod has 65536 user IDs"),
    acts("podLogsDir", "", Text, "/var/log/pods"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_can_be_read() {
        for field in FIELDS.iter().filter(|field| !field.default.is_empty()) {
            assert!(field.shape.parse(field.default).is_ok(), "{}", field.name);
        }
    }

    #[test]
    fn what_does_not_act_is_described() {
        let page = include_str!("../../../../docs/reference/kubelet.md");
        let line = |field: &&Field| {
            let flag = if field.flag.is_empty() { String::new() } else { format!("`--{}`", field.flag) };
            match field.effect {
                Effect::Acts => None,
                Effect::Idle(why) => Some(format!("| `{}` | {flag} | {why} |", field.name)),
                Effect::Refused(why) => {
                    let taken = if field.default.is_empty() { String::new() } else { format!("`{}`", field.default) };
                    Some(format!("| `{}` | {flag} | {why} | {taken} |", field.name))
                }
            }
        };
        let missing: Vec<_> = FIELDS.iter().filter_map(|field| line(&field)).filter(|line| !page.contains(line)).collect();
        assert!(missing.is_empty(), "docs/reference/kubelet.md lacks:\n{}", missing.join("\n"));
    }
}
