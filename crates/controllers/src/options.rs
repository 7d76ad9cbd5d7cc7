//! The flags of kube-controller-manager, with upstream's names and defaults (cmd/kube-controller-manager/app/options).

mod names;

use std::path::PathBuf;
use std::time::Duration;

use api::features::Features;
use api::release::Release;
use base::flags::{Flags, Further, Table};
use clap::{ArgAction, Args};
use ipnet::IpNet;
use serve::flags::CertificateFiles;

pub use self::names::FOR_JOINING;
use self::names::{CONTROLLERS, FOR_CLOUDS, GATED, full_name};

const CLOUD: &str = "use an external cloud-controller-manager";
const WATCHED: &str = "changes are watched";
const RECYCLER: &str = "volumes are not recycled: use the reclaim policy Delete";
const AT_ONCE: &str = "changes are batched while the previous update is written";

/// Flags of upstream that mean nothing here. docs/reference/controllers.md lists them.
#[derive(Clone, Debug, Default)]
pub struct Taken;

impl Table for Taken {
    const IGNORED: &[Flags] = &[serve::flags::IGNORED, IGNORED];
    const REFUSED: &[Flags] = &[serve::flags::REFUSED, REFUSED];
}

const IGNORED: Flags = &[
    ("attach-detach-reconcile-sync-period", &["1m0s", "1m"], WATCHED),
    ("concurrent-service-syncs", &["1"], CLOUD),
    ("concurrent-validating-admission-policy-status-syncs", &["5"], "the API server checks the types of policies when they are written"),
    ("configure-cloud-routes", &["true"], CLOUD),
    ("controller-start-interval", &["0s"], "controllers start at once"),
    ("disable-attach-detach-reconcile-sync", &["false"], WATCHED),
    ("enable-dynamic-provisioning", &["true"], "external provisioners watch claims themselves"),
    ("enable-leader-migration", &["false"], CLOUD),
    ("endpoint-updates-batch-period", &["0s"], AT_ONCE),
    ("endpointslice-updates-batch-period", &["0s"], AT_ONCE),
    ("external-cloud-volume-plugin", &[""], CLOUD),
    ("flex-volume-plugin-dir", &[], "there are no FlexVolumes: use a CSI driver"),
    ("leader-migration-config", &[""], CLOUD),
    ("min-resync-period", &[], WATCHED),
    ("mirroring-endpointslice-updates-batch-period", &["0s"], AT_ONCE),
    ("namespace-sync-period", &[], WATCHED),
    ("node-sync-period", &[], WATCHED),
    ("pv-recycler-increment-timeout-nfs", &[], RECYCLER),
    ("pv-recycler-minimum-timeout-hostpath", &[], RECYCLER),
    ("pv-recycler-minimum-timeout-nfs", &[], RECYCLER),
    ("pv-recycler-pod-template-filepath-hostpath", &[], RECYCLER),
    ("pv-recycler-pod-template-filepath-nfs", &[], RECYCLER),
    ("pv-recycler-timeout-increment-hostpath", &[], RECYCLER),
    ("pvclaimbinder-sync-period", &[], WATCHED),
    ("route-reconciliation-period", &[], CLOUD),
];

const REFUSED: Flags = &[
    ("cidr-allocator-type", &["RangeAllocator"], "cloud CIDR allocation is not supported"),
    ("enable-hostpath-provisioner", &["false"], "the local-path StorageClass provisions directories for claims"),
];

#[derive(Args, Clone, Debug)]
pub struct Options {
    #[command(flatten)]
    pub command_line: serve::CommandLine<Options>,
    /// Path to the kubeconfig file with authorization and API server location information.
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Sent with every request; only the kubeconfig's server is used when empty.
    #[arg(long, default_value = "")]
    pub master: String,
    /// Requests per second to the API server; 0 for no limit.
    #[arg(long, default_value_t = 0.0)]
    pub kube_api_qps: f32,
    /// Which controllers run: `*` for all that are on by default, `NAME` for one, `-NAME` without one.
    #[arg(long, value_delimiter = ',', default_value = "*")]
    pub controllers: Vec<String>,
    /// The address on which to serve health checks and metrics.
    #[arg(long, default_value = "0.0.0.0")]
    pub bind_address: std::net::IpAddr,
    /// The port on which to serve health checks and metrics; 0 for none.
    #[arg(long, default_value_t = 10257)]
    pub secure_port: u16,
    #[command(flatten)]
    pub certificate: CertificateFiles,
    /// Run only as the elected leader.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    pub leader_elect: bool,
    #[arg(long, default_value = "15s", value_parser = base::duration::parse)]
    pub leader_elect_lease_duration: Duration,
    #[arg(long, default_value = "10s", value_parser = base::duration::parse)]
    pub leader_elect_renew_deadline: Duration,
    #[arg(long, default_value = "2s", value_parser = base::duration::parse)]
    pub leader_elect_retry_period: Duration,
    #[arg(long, default_value = "leases", value_parser = ["leases"])]
    pub leader_elect_resource_lock: String,
    #[arg(long, default_value = "kube-controller-manager")]
    pub leader_elect_resource_name: String,
    #[arg(long, default_value = "kube-system")]
    pub leader_elect_resource_namespace: String,
    /// Give every controller the identity of its own service account.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    pub use_service_account_credentials: bool,
    /// The CA bundle that is published to every namespace.
    #[arg(long)]
    pub root_ca_file: Option<PathBuf>,
    /// Private key for signing the tokens in kubernetes.io/service-account-token Secrets; without it they stay empty.
    #[arg(long)]
    pub service_account_private_key_file: Option<PathBuf>,
    /// CA certificate for signing CertificateSigningRequests; without it nothing is signed.
    #[arg(long)]
    pub cluster_signing_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_key_file: Option<PathBuf>,
    /// CA certificate for this signer only, instead of --cluster-signing-cert-file.
    #[arg(long)]
    pub cluster_signing_kubelet_serving_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_kubelet_serving_key_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_kubelet_client_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_kubelet_client_key_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_kube_apiserver_client_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_kube_apiserver_client_key_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_legacy_unknown_cert_file: Option<PathBuf>,
    #[arg(long)]
    pub cluster_signing_legacy_unknown_key_file: Option<PathBuf>,
    /// Maximum validity of signed certificates.
    #[arg(long, default_value = "8760h", value_parser = base::duration::parse)]
    pub cluster_signing_duration: Duration,
    #[arg(long, default_value = "kubernetes")]
    pub cluster_name: String,
    /// Pod CIDRs, one per IP family.
    #[arg(long, value_delimiter = ',')]
    pub cluster_cidr: Vec<IpNet>,
    /// Virtual IPs for LoadBalancer Services, instead of the addresses of nodes.
    #[arg(skip)]
    pub load_balancer_pool: Vec<api::virtual_ip::IpRange>,
    /// Service CIDRs.
    #[arg(long, value_delimiter = ',')]
    pub service_cluster_ip_range: Vec<IpNet>,
    /// Allocate pod CIDRs to nodes from the cluster CIDR.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    pub allocate_node_cidrs: bool,
    /// Mask size of a node's pod CIDR; defaults to 24 for IPv4 and 64 for IPv6.
    #[arg(long)]
    pub node_cidr_mask_size: Option<u8>,
    #[arg(long)]
    pub node_cidr_mask_size_ipv4: Option<u8>,
    #[arg(long)]
    pub node_cidr_mask_size_ipv6: Option<u8>,
    /// How often node heartbeats are checked.
    #[arg(long, default_value = "5s", value_parser = base::duration::parse)]
    pub node_monitor_period: Duration,
    /// How long a node may be unresponsive before it is marked unhealthy.
    #[arg(long, default_value = "50s", value_parser = base::duration::parse)]
    pub node_monitor_grace_period: Duration,
    /// How long a starting node may be unresponsive before it is marked unhealthy.
    #[arg(long, default_value = "1m", value_parser = base::duration::parse)]
    pub node_startup_grace_period: Duration,
    /// Nodes per second from which pods are evicted in a healthy zone.
    #[arg(long, default_value_t = 0.1)]
    pub node_eviction_rate: f64,
    /// Nodes per second from which pods are evicted in an unhealthy zone.
    #[arg(long, default_value_t = 0.01)]
    pub secondary_node_eviction_rate: f64,
    /// Zones up to this size count as small: no evictions while they are unhealthy.
    #[arg(long, default_value_t = 50)]
    pub large_cluster_size_threshold: usize,
    /// The share of not ready nodes that makes a zone unhealthy.
    #[arg(long, default_value_t = 0.55)]
    pub unhealthy_zone_threshold: f32,
    /// Finished pods that may exist before the oldest are deleted; 0 for no limit.
    #[arg(long, default_value_t = 12500)]
    pub terminated_pod_gc_threshold: usize,
    #[arg(long, default_value_t = 100)]
    pub max_endpoints_per_slice: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_deployment_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_replicaset_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_rc_syncs: usize,
    #[arg(long, default_value_t = 2)]
    pub concurrent_daemonset_syncs: usize,
    #[arg(long, default_value_t = 1)]
    pub concurrent_disruption_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_job_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_cron_job_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_ttl_after_finished_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_statefulset_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_endpoint_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_service_endpoint_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_resource_quota_syncs: usize,
    /// Interval between full recalculations of quota usage.
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    pub resource_quota_sync_period: Duration,
    #[arg(long, default_value_t = 5)]
    pub concurrent_horizontal_pod_autoscaler_syncs: usize,
    /// How often each HorizontalPodAutoscaler evaluates its metrics.
    #[arg(long, default_value = "15s", value_parser = base::duration::parse)]
    pub horizontal_pod_autoscaler_sync_period: Duration,
    /// Stabilization window for scaling down.
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    pub horizontal_pod_autoscaler_downscale_stabilization: Duration,
    /// How far the usage-to-target ratio may deviate from 1 without scaling.
    #[arg(long, default_value_t = 0.1)]
    pub horizontal_pod_autoscaler_tolerance: f64,
    /// Period after a pod starts in which its CPU samples may be skipped.
    #[arg(long, default_value = "5m", value_parser = base::duration::parse)]
    pub horizontal_pod_autoscaler_cpu_initialization_period: Duration,
    /// How long after its start a pod that becomes not ready counts as one that was never ready.
    #[arg(long, default_value = "30s", value_parser = base::duration::parse)]
    pub horizontal_pod_autoscaler_initial_readiness_delay: Duration,
    #[arg(long, default_value_t = 10)]
    pub concurrent_namespace_syncs: usize,
    #[arg(long, default_value_t = 20)]
    pub concurrent_gc_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub concurrent_ephemeralvolume_syncs: usize,
    #[arg(long, default_value_t = 1)]
    pub concurrent_serviceaccount_token_syncs: usize,
    #[arg(long, default_value_t = 10)]
    pub concurrent_resource_claim_syncs: usize,
    #[arg(long, default_value_t = 8)]
    pub concurrent_device_taint_eviction_syncs: usize,
    #[arg(long, default_value_t = 5)]
    pub mirroring_concurrent_service_endpoint_syncs: usize,
    /// How many addresses a mirrored slice has at most.
    #[arg(long, default_value_t = 1000)]
    pub mirroring_max_endpoints_per_subset: usize,
    /// Do not detach volumes from a node that has been unhealthy for six minutes, unless it has the out-of-service taint.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    pub disable_force_detach_on_timeout: bool,
    /// Enable the garbage collector. Must match the API server's flag.
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    pub enable_garbage_collector: bool,
    /// How long the token of a Secret may be unused before it is marked, and then before it is deleted.
    #[arg(long, default_value = "8760h", value_parser = base::duration::parse)]
    pub legacy_service_account_token_clean_up_period: Duration,
    /// Kubernetes release whose behaviour and feature gates to use.
    #[arg(long, value_parser = Release::emulated, default_value_t)]
    pub emulated_version: Release,
    /// Feature gates: NAME=true,...
    #[arg(long, value_delimiter = ',')]
    pub feature_gates: Vec<String>,
    #[command(flatten)]
    pub log: base::logging::LogOptions,
    #[command(flatten)]
    pub further: Further<Taken>,
}

impl Options {
    /// Whether a controller is wanted (`IsControllerEnabled` in staging/src/k8s.io/controller-manager).
    pub fn runs(&self, name: &str, by_default: bool) -> bool {
        let mut star = false;
        for wanted in &self.controllers {
            match wanted.as_str() {
                "*" => star = true,
                other if full_name(other) == name => return true,
                other if other.strip_prefix('-').map(full_name) == Some(name) => return false,
                _ => {}
            }
        }
        star && by_default
    }

    /// The names in `--controllers`, older ones in full.
    fn named(&self) -> impl Iterator<Item = &str> {
        self.controllers.iter().filter(|name| *name != "*").map(|name| full_name(name.strip_prefix('-').unwrap_or(name)))
    }

    /// A name in `--controllers` that no controller has.
    pub fn unknown_controller(&self) -> Option<&str> {
        self.named().find(|name| ![CONTROLLERS, FOR_JOINING, FOR_CLOUDS].iter().any(|list| list.contains(name)))
    }

    /// The feature gates that a controller needs and that are off.
    pub fn lacks(&self, name: &str) -> Vec<&'static str> {
        let features = self.features().unwrap_or_default();
        let needed = GATED.iter().find(|(controller, _)| *controller == name).map_or(&[][..], |(_, needed)| needed);
        needed.iter().copied().filter(|gate| !features.has(*gate)).map(|gate| gate.name()).collect()
    }

    pub fn features(&self) -> Result<Features, String> {
        Features::parse(self.emulated_version, &self.feature_gates).map_err(|error| format!("--feature-gates: {error}"))
    }

    /// For `/flagz`, `/statusz` and the feature metrics. Invalid gates are reported at startup, not here.
    pub fn diagnostics(&self) -> serve::Diagnostics {
        serve::Diagnostics::new("kube-controller-manager", self.features().unwrap_or_default(), self.command_line.flags())
    }

    /// Refuses what asks for something that is not there.
    pub fn check(&self) -> Result<(), String> {
        self.features()?;
        self.further.check()
    }

    /// The names of the flags that were given and do nothing.
    pub fn idle(&self) -> Vec<&'static str> {
        let set = [("master", !self.master.is_empty()), ("cluster-name", self.cluster_name != "kubernetes")];
        let own = set.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name);
        let of_clouds = FOR_CLOUDS.iter().copied().filter(|cloud| self.controllers.iter().any(|name| full_name(name) == *cloud));
        own.chain(of_clouds).chain(self.further.ignored()).collect()
    }

    /// Refuses ranges that are not one per family, and masks that the ranges have no use for (cmd/kube-controller-manager/app/core.go: setNodeCIDRMaskSizes).
    pub fn check_families(&self) -> Result<(), &'static str> {
        let is_dual = match &self.cluster_cidr[..] {
            [_] => false,
            [one, two] if one.addr().is_ipv4() != two.addr().is_ipv4() => true,
            _ => return Err("--cluster-cidr takes one CIDR, or one of IPv4 and one of IPv6"),
        };
        let is_v6 = self.cluster_cidr[0].addr().is_ipv6();
        let of_family = [self.node_cidr_mask_size_ipv4, self.node_cidr_mask_size_ipv6].map(|size| size.is_some());
        match (self.node_cidr_mask_size.is_some(), of_family) {
            (true, _) if is_dual => Err("usage of --node-cidr-mask-size is not allowed with dual-stack clusters"),
            (true, [true, _] | [_, true]) => {
                Err("usage of --node-cidr-mask-size-ipv4 and --node-cidr-mask-size-ipv6 is not allowed if --node-cidr-mask-size is set")
            }
            (_, [true, _]) if is_v6 && !is_dual => {
                Err("usage of --node-cidr-mask-size-ipv4 is not allowed for a single-stack IPv6 cluster")
            }
            (_, [_, true]) if !is_v6 && !is_dual => {
                Err("usage of --node-cidr-mask-size-ipv6 is not allowed for a single-stack IPv4 cluster")
            }
            _ => Ok(()),
        }
    }

    /// The mask of a node's range of this family.
    pub fn node_mask(&self, cluster: &IpNet) -> u8 {
        match cluster {
            IpNet::V4(_) => self.node_cidr_mask_size_ipv4.or(self.node_cidr_mask_size).unwrap_or(24),
            IpNet::V6(_) => self.node_cidr_mask_size_ipv6.or(self.node_cidr_mask_size).unwrap_or(64),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }

    fn parse(flags: &str) -> Options {
        let flags = std::iter::once("test").chain(flags.split_whitespace());
        Command::try_parse_from(flags).unwrap_or_else(|error| panic!("{error}")).options
    }

    #[test]
    fn flags_as_kubeadm_writes_them() {
        let options = parse(
            "--allocate-node-cidrs=true --bind-address=127.0.0.1 --cluster-cidr=10.244.0.0/16 --cluster-name=kubernetes --controllers=*,bootstrapsigner,tokencleaner \
             --kubeconfig=/etc/kubernetes/controller-manager.conf --leader-elect=true --use-service-account-credentials=true --service-cluster-ip-range=10.96.0.0/12",
        );
        assert!(options.allocate_node_cidrs && options.leader_elect && options.use_service_account_credentials);
        assert_eq!(options.node_mask(&options.cluster_cidr[0]), 24);
        assert!(!parse("--leader-elect=false").leader_elect && parse("--leader-elect").leader_elect);
    }

    #[test]
    fn node_masks_of_two_families() {
        let check = |flags: &str, expected: Result<&[u8], &str>| {
            let options = parse(flags);
            let masks =
                options.check_families().map(|()| options.cluster_cidr.iter().map(|cidr| options.node_mask(cidr)).collect::<Vec<_>>());
            match expected {
                Ok(expected) => assert_eq!(masks.as_deref(), Ok(expected), "{flags}"),
                Err(part) => assert!(masks.is_err_and(|error| error.contains(part)), "{flags}"),
            }
        };
        check("--cluster-cidr=10.0.0.0/16,fd00::/48", Ok(&[24, 64]));
        check("--cluster-cidr=fd00::/48,10.0.0.0/16 --node-cidr-mask-size-ipv4=25 --node-cidr-mask-size-ipv6=60", Ok(&[60, 25]));
        check("--cluster-cidr=fd00::/56 --node-cidr-mask-size=66", Ok(&[66]));
        check("--cluster-cidr=10.0.0.0/16,10.1.0.0/16", Err("one of IPv4 and one of IPv6"));
        check("--cluster-cidr=10.0.0.0/16,fd00::/48 --node-cidr-mask-size=24", Err("not allowed with dual-stack"));
        check("--cluster-cidr=fd00::/48 --node-cidr-mask-size-ipv4=24", Err("single-stack IPv6"));
    }

    #[test]
    fn each_flag_is_described() {
        let page = include_str!("../../../docs/reference/controllers.md");
        let all = [Taken::IGNORED, Taken::REFUSED].into_iter().flatten().copied().flatten();
        let missing: Vec<_> = all.filter(|(name, _, why)| !page.contains(&format!("| `--{name}` | {why}"))).collect();
        assert!(missing.is_empty(), "docs/reference/controllers.md lacks {missing:?}");
    }

    #[test]
    fn flags_that_do_nothing_are_named() {
        assert!(parse("--cluster-name=kubernetes").idle().is_empty());
        assert_eq!(parse("--master=https://a --cert-dir=/pki").idle(), ["master", "cert-dir"]);
        assert!(parse("--cidr-allocator-type=CloudAllocator").check().is_err());
        assert!(parse("--feature-gates=Nope=true").check().is_err_and(|error| error.contains("unrecognized feature gate: Nope")));
    }

    #[test]
    fn which_controllers_run() {
        let check = |flag: &str, name: &str, by_default: bool, expected: bool| {
            assert_eq!(parse(&format!("--controllers={flag}")).runs(name, by_default), expected)
        };
        check("*", "a", true, true);
        check("*", "a", false, false);
        check("*,a", "a", false, true);
        check("*,-a", "a", true, false);
        check("b", "a", true, false);
        check("*,tokencleaner", "token-cleaner-controller", false, true);
        check("*,-job", "job-controller", true, false);
        check("*,-attachdetach", "persistentvolume-attach-detach-controller", true, false);
    }

    #[test]
    fn names_are_known() {
        let check = |flag: &str, unknown: Option<&str>| {
            assert_eq!(parse(&format!("--controllers={flag}")).unknown_controller(), unknown);
        };
        check("*,bootstrapsigner,-ttl,service-lb-controller", None);
        check("*,-service,-route,-cloud-node-lifecycle,node-route-controller", None);
        assert_eq!(parse("--controllers=*,route,-cloud-node-lifecycle").idle(), ["node-route-controller"]);
        check("*,jobs", Some("jobs"));
        check("*,selinux-warning-controller,-podgroup-protection-controller", None);
        assert!(GATED.iter().all(|(name, _)| CONTROLLERS.contains(name)));
        let lacks = |flags: &str| parse(flags).lacks("storageversion-garbage-collector-controller");
        assert_eq!((lacks(""), lacks("--feature-gates=StorageVersionAPI=true")), (vec!["StorageVersionAPI"], vec![]));
        // The manager starts none that the list does not have.
        let started = include_str!("manager.rs").split("starter.start").skip(1).filter_map(|text| text.split('"').nth(1));
        for name in started {
            assert!(CONTROLLERS.contains(&name) || FOR_JOINING.contains(&name), "{name}");
        }
    }
}
