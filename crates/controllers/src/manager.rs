//! The controller manager: which controllers run with which settings, and only while leading.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::apps::v1::ReplicaSet;
use api::core::v1::{Node, ReplicationController};
use api::features::{Features, Gate};
use api::scheduling::v1beta1::PodGroup;
use base::Tasks;
use client::leader::Ended;
use client::{Common, LeaderElector, LeaderOptions};
use pki::jws::SigningKey;
use prometheus_client::registry::Registry;

use crate::attachdetach::AttachDetach;
use crate::bootstrap::{BootstrapSigner, TokenCleaner};
use crate::certificates::{ApprovingController, CleanerController, PodRequestCleaner, SIGNERS, ServingApprover, Signer, SigningController};
use crate::changes;
use crate::clusterroleaggregation::ClusterRoleAggregation;
use crate::connect::connect;
use crate::context::{Clients, Context};
use crate::cronjob::CronJobController;
use crate::daemonset::DaemonSetController;
use crate::deployment::DeploymentController;
use crate::devicepools::DevicePools;
use crate::devicetaints::DeviceTaintEviction;
use crate::disruption::DisruptionController;
use crate::endpoints::EndpointsController;
use crate::endpointslice::EndpointSliceController;
use crate::endpointslicemirroring::EndpointSliceMirroring;
use crate::ephemeral::EphemeralVolumes;
use crate::frame::{Controller, Metrics, run};
use crate::garbagecollector::GarbageCollector;
use crate::horizontalpodautoscaling::{self, HorizontalPodAutoscaling};
use crate::job::JobController;
use crate::leaderelection::LeaderElection;
use crate::namespace::NamespaceController;
use crate::nodedns::NodeDns;
use crate::nodeipam::{NodeIpam, RangeError, Ranges};
use crate::nodelifecycle::{NodeLifecycle, Rates, Settings};
use crate::options::Options;
use crate::persistentvolume::{ClaimProtection, ClassProtection, Expander, GroupProtection, PersistentVolumeBinder, VolumeProtection};
use crate::podgc::PodGc;
use crate::replicaset::ReplicaSetController;
use crate::resourceclaim::ResourceClaims;
use crate::resourcequota::ResourceQuotaController;
use crate::rootca::{BundlePublisher, RootCaPublisher};
use crate::selinux::SeLinuxWarnings;
use crate::serviceaccount::{LegacyTokenCleaner, ServiceAccountController, TokenController};
use crate::servicecidr::ServiceCidrs;
use crate::servicelb::ServiceLb;
use crate::statefulset::StatefulSetController;
use crate::storageversions::{Migrator, StorageVersionCollector};
use crate::tainteviction::TaintEviction;
use crate::ttl::Ttl;
use crate::ttlafterfinished::TtlAfterFinished;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot read --root-ca-file {path}: {cause}")]
    RootCa { path: String, cause: std::io::Error },
    #[error("--cluster-cidr and --node-cidr-mask-size are incompatible: {0}")]
    Ranges(#[from] RangeError),
    #[error("--allocate-node-cidrs needs --cluster-cidr")]
    NoClusterCidr,
    #[error("{0}")]
    Families(&'static str),
    #[error("cannot sign certificates: {0}")]
    Signer(#[from] pki::Error),
    #[error("--cluster-signing-cert-file and --cluster-signing-key-file must be set together")]
    HalfSigner,
    #[error("cannot specify --cluster-signing-{{cert,key}}-file and other --cluster-signing-*-file flags at the same time")]
    TwoSigners,
    #[error("--service-account-private-key-file: {0}")]
    TokenKey(pki::Error),
    #[error("--controllers: {0:?} is not in the list of known controllers")]
    UnknownController(String),
    #[error("{0}")]
    Flags(String),
    #[error(transparent)]
    Connect(#[from] client::ConnectError),
    #[error(transparent)]
    Serve(#[from] serve::secure::ServeError),
}

/// How the manager ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// It was told to.
    Asked,
    /// Another one leads now: the process should exit and start anew.
    LostLeadership,
}

/// Runs the controller manager as a process of its own: connects as the flags say, serves health and metrics, and fails the tasks when the leadership is
/// lost, so that the process ends and another one begins clean.
pub fn launch<'a>(options: Options, host: &'a str, tasks: &'a Tasks) -> base::Boxed<'a, Result<(), StartError>> {
    Box::pin(start_process(options, host, tasks))
}

async fn start_process(options: Options, host: &str, tasks: &Tasks) -> Result<(), StartError> {
    let idle = options.idle();
    if !idle.is_empty() {
        tracing::info!(flags = idle.join(","), "these flags have no effect here");
    }
    let clients = connect(&options).await?;
    let mut registry = Registry::default();
    let manager = ControllerManager::new(options.clone(), clients.clone(), host, &mut registry)?;
    if options.secure_port != 0 {
        let metrics = serve::secure::metrics_of(registry);
        let server = serve::Secure {
            metrics,
            diagnostics: options.diagnostics(),
            client: clients.root.clone(),
            certificate: options.certificate.clone(),
        };
        server.start(SocketAddr::new(options.bind_address, options.secure_port), host, tasks).await?;
    }
    let group = tasks.clone();
    tasks.spawn_critical("kube-controller-manager", async move {
        let ended = manager.run(group).await;
        tracing::info!(?ended, "the controllers ended");
    });
    Ok(())
}

pub struct ControllerManager {
    options: Options,
    features: Features,
    clients: Clients,
    metrics: Metrics,
    root_ca: Option<String>,
    common: Option<Common>,
    ranges: Vec<Ranges>,
    signers: Vec<Signer>,
    /// Signs the tokens that Secrets ask for.
    token_key: Option<SigningKey>,
    /// Host name and a random part: who holds the Lease.
    identity: String,
    leading: Arc<AtomicBool>,
}

impl ControllerManager {
    /// Checks the options. `host` goes into the identity for leader election.
    pub fn new(options: Options, clients: Clients, host: &str, registry: &mut Registry) -> Result<Self, StartError> {
        let root_ca = match &options.root_ca_file {
            None => None,
            Some(path) => {
                Some(std::fs::read_to_string(path).map_err(|cause| StartError::RootCa { path: path.display().to_string(), cause })?)
            }
        };
        if let Some(unknown) = options.unknown_controller() {
            return Err(StartError::UnknownController(unknown.to_owned()));
        }
        options.check().map_err(StartError::Flags)?;
        let features = options.features().map_err(StartError::Flags)?;
        features.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        if options.allocate_node_cidrs && options.cluster_cidr.is_empty() {
            return Err(StartError::NoClusterCidr);
        }
        if options.allocate_node_cidrs {
            options.check_families().map_err(StartError::Families)?;
        }
        let cidrs = options.cluster_cidr.iter().filter(|_| options.allocate_node_cidrs);
        let ranges =
            cidrs.map(|cidr| Ranges::new(*cidr, options.node_mask(cidr)).map(|all| all.without(&options.service_cluster_ip_range)));
        let ranges = ranges.collect::<Result<_, _>>()?;
        let signers = signers(&options)?;
        let token_key = options.service_account_private_key_file.as_deref().map(token_key).transpose()?;
        let identity = format!("{host}_{:032x}", rand::random::<u128>());
        Ok(Self {
            options,
            clients: clients.for_release(features.clone()),
            features,
            metrics: Metrics::new(registry),
            root_ca,
            common: None,
            ranges,
            signers,
            token_key,
            identity,
            leading: Arc::default(),
        })
    }

    /// Publishes this CA bundle (PEM) instead of a file's.
    pub fn with_root_ca(mut self, bundle: String) -> Self {
        self.root_ca = Some(bundle);
        self
    }

    /// Reads pods and nodes where others of this process do.
    pub fn with_common(mut self, common: Option<Common>) -> Self {
        self.common = common;
        self
    }

    /// Whether the controllers run here. A manager that waits for leadership is healthy, but this says no.
    pub fn leading(&self) -> Arc<AtomicBool> {
        self.leading.clone()
    }

    /// Waits for leadership if so configured, runs the controllers, and returns when the tasks are stopped or the leadership is lost.
    pub fn run(self, tasks: Tasks) -> base::Boxed<'static, Stopped> {
        Box::pin(self.lead(tasks))
    }

    async fn lead(self, tasks: Tasks) -> Stopped {
        if !self.options.leader_elect {
            self.start(&tasks);
            tasks.stopping().await;
            return Stopped::Asked;
        }
        let options = LeaderOptions {
            lease_duration: self.options.leader_elect_lease_duration,
            renew_deadline: self.options.leader_elect_renew_deadline,
            retry_period: self.options.leader_elect_retry_period,
            ..LeaderOptions::new(&self.options.leader_elect_resource_namespace, &self.options.leader_elect_resource_name, &self.identity)
        };
        let mut elector = LeaderElector::new(self.clients.root.clone(), options);
        tokio::select! {
            () = tasks.stopping() => return Stopped::Asked,
            () = elector.acquire() => {}
        }
        let leading = self.leading.clone();
        let controllers = tasks.child();
        self.start(&controllers);
        let ended = elector.hold(&tasks).await;
        controllers.stop();
        leading.store(false, Ordering::Relaxed);
        if ended == Ended::Released { Stopped::Asked } else { Stopped::LostLeadership }
    }

    fn start(self, tasks: &Tasks) {
        let mut context = Context::new(self.clients, tasks.clone());
        context.metrics = self.metrics.clone();
        context.features = self.features.clone();
        match &self.common {
            Some(common) => common.lend(&context.informers),
            None => _ = context.informers.condensed::<Node>(without_lists),
        }
        let starter = Starter { options: &self.options, tasks, metrics: &self.metrics };
        let options = &self.options;
        starter.start("serviceaccount-controller", 1, || ServiceAccountController::new(&context));
        match self.token_key {
            Some(key) => {
                let root_ca = self.root_ca.clone();
                let workers = options.concurrent_serviceaccount_token_syncs;
                starter.start("serviceaccount-token-controller", workers, || TokenController::new(&context, key, root_ca));
            }
            None => tracing::warn!("no Secret gets a service account's token: --service-account-private-key-file is not set"),
        }
        if let Some(bundle) = self.root_ca {
            let ca = bundle.clone();
            starter.start("root-ca-certificate-publisher-controller", 1, || RootCaPublisher::new(&context, bundle));
            starter.start("kube-apiserver-serving-clustertrustbundle-publisher-controller", 1, || BundlePublisher::new(&context, ca));
        }
        starter.start("legacy-serviceaccount-token-cleaner-controller", 1, || {
            LegacyTokenCleaner::new(&context, options.legacy_service_account_token_clean_up_period)
        });
        starter.start("replicaset-controller", options.concurrent_replicaset_syncs, || ReplicaSetController::<ReplicaSet>::new(&context));
        starter.start("replicationcontroller-controller", options.concurrent_rc_syncs, || {
            ReplicaSetController::<ReplicationController>::new(&context)
        });
        starter.start("deployment-controller", options.concurrent_deployment_syncs, || DeploymentController::new(&context));
        starter.start("daemonset-controller", options.concurrent_daemonset_syncs, || DaemonSetController::new(&context));
        let has = |gate| self.features.has(gate);
        let has_groups = has(Gate::GenericWorkload) && api::versions::api_version::<PodGroup>(self.features.release()).is_some();
        starter.start("job-controller", options.concurrent_job_syncs, || {
            JobController::new(&context, has(Gate::WorkloadWithJob) && has_groups)
        });
        starter.start("cronjob-controller", options.concurrent_cron_job_syncs, || CronJobController::new(&context));
        starter.start("ttl-after-finished-controller", options.concurrent_ttl_after_finished_syncs, || TtlAfterFinished::new(&context));
        starter.start("statefulset-controller", options.concurrent_statefulset_syncs, || StatefulSetController::new(&context));
        starter.start("service-cidr-controller", 1, || ServiceCidrs::new(&context));
        starter.start("disruption-controller", options.concurrent_disruption_syncs, || DisruptionController::new(&context));
        starter.start("horizontal-pod-autoscaler-controller", options.concurrent_horizontal_pod_autoscaler_syncs, || {
            HorizontalPodAutoscaling::new(&context, autoscaling_settings(options, &self.features))
        });
        starter.start("endpoints-controller", options.concurrent_endpoint_syncs, || EndpointsController::new(&context));
        starter.start("endpointslice-controller", options.concurrent_service_endpoint_syncs, || {
            EndpointSliceController::new(&context, options.max_endpoints_per_slice)
        });
        starter.start("endpointslice-mirroring-controller", options.mirroring_concurrent_service_endpoint_syncs, || {
            EndpointSliceMirroring::new(&context, options.mirroring_max_endpoints_per_subset)
        });
        starter.start("certificatesigningrequest-approving-controller", 5, || ApprovingController::new(&context));
        if !self.signers.is_empty() {
            starter.start("certificatesigningrequest-signing-controller", 5, || SigningController::new(&context, self.signers));
        }
        starter.start("certificatesigningrequest-cleaner-controller", 1, || CleanerController::new(&context));
        starter.start("podcertificaterequest-cleaner-controller", 1, || PodRequestCleaner::new(&context));
        starter.start_named("kubelet-serving-certificate-approving-controller", || ServingApprover::new(&context));
        starter.start_named("bootstrap-signer-controller", || BootstrapSigner::new(&context));
        starter.start_named("token-cleaner-controller", || TokenCleaner::new(&context));
        starter.start_named("node-dns-controller", || NodeDns::new(&context));
        starter.start("clusterrole-aggregation-controller", 1, || ClusterRoleAggregation::new(&context));
        starter.start("resourcequota-controller", options.concurrent_resource_quota_syncs, || {
            ResourceQuotaController::new(&context, options.resource_quota_sync_period)
        });
        starter.start("namespace-controller", options.concurrent_namespace_syncs, || NamespaceController::new(&context));
        if options.enable_garbage_collector {
            starter.start("garbage-collector-controller", options.concurrent_gc_syncs, || GarbageCollector::new(&context));
        }
        starter.start("pod-garbage-collector-controller", 1, || PodGc::new(&context, options.terminated_pod_gc_threshold));
        starter.start("persistentvolume-binder-controller", 1, || PersistentVolumeBinder::new(&context));
        starter.start("persistentvolume-attach-detach-controller", 10, || {
            AttachDetach::new(&context, options.disable_force_detach_on_timeout)
        });
        starter.start("persistentvolume-expander-controller", 1, || Expander::new(&context));
        starter.start("resourceclaim-controller", options.concurrent_resource_claim_syncs, || {
            ResourceClaims::new(&context, has(Gate::DRAWorkloadResourceClaims) && has_groups)
        });
        starter.start("device-taint-eviction-controller", options.concurrent_device_taint_eviction_syncs, || {
            DeviceTaintEviction::new(&context, has(Gate::DRADeviceTaintRules))
        });
        starter.start("resourcepoolstatusrequest-controller", 1, || DevicePools::new(&context));
        starter.start("leader-election-controller", 2, || LeaderElection::new(&context));
        starter.start("ttl-controller", 1, || Ttl::new(&context));
        starter.start("persistentvolumeclaim-protection-controller", 1, || ClaimProtection::new(&context));
        starter.start("persistentvolume-protection-controller", 1, || VolumeProtection::new(&context));
        starter.start("volumeattributesclass-protection-controller", 1, || ClassProtection::new(&context));
        if has_groups {
            starter.start("podgroup-protection-controller", 1, || GroupProtection::new(&context));
        }
        starter.start("storage-version-migrator-controller", 5, || Migrator::new(&context));
        starter.start("storageversion-garbage-collector-controller", 1, || StorageVersionCollector::new(&context));
        starter.start_named("selinux-warning-controller", || SeLinuxWarnings::new(&context));
        starter.start("ephemeral-volume-controller", options.concurrent_ephemeralvolume_syncs, || EphemeralVolumes::new(&context));
        starter.start("node-lifecycle-controller", 8, || NodeLifecycle::new(&context, lifecycle_settings(options)));
        starter.start("taint-eviction-controller", 8, || TaintEviction::new(&context));
        if !self.ranges.is_empty() {
            starter.start("node-ipam-controller", 8, || NodeIpam::new(&context, self.ranges));
        }
        // Clouds and others give these addresses where they are; only who asks for it by name gets those of nodes.
        if options.runs("service-lb-controller", false) {
            starter.start("service-lb-controller", 1, || ServiceLb::new(&context, &options.load_balancer_pool));
        }
        self.leading.store(true, Ordering::Relaxed);
        tracing::info!("controllers started");
    }
}

/// The CAs of the flags, if they can be used: one for all signers of Kubernetes, or one for each.
fn signers(options: &Options) -> Result<Vec<Signer>, StartError> {
    let duration = options.cluster_signing_duration;
    let pair = |signer: &'static str, certificate: &Option<PathBuf>, key: &Option<PathBuf>| match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(Some(Signer { signer, certificate: certificate.clone(), key: key.clone(), duration })),
        (None, None) => Ok(None),
        _ => Err(StartError::HalfSigner),
    };
    let own = [
        (&options.cluster_signing_kube_apiserver_client_cert_file, &options.cluster_signing_kube_apiserver_client_key_file),
        (&options.cluster_signing_kubelet_client_cert_file, &options.cluster_signing_kubelet_client_key_file),
        (&options.cluster_signing_kubelet_serving_cert_file, &options.cluster_signing_kubelet_serving_key_file),
        (&options.cluster_signing_legacy_unknown_cert_file, &options.cluster_signing_legacy_unknown_key_file),
    ];
    let mut signers = Vec::new();
    for (signer, (certificate, key)) in SIGNERS.iter().zip(own) {
        signers.extend(pair(signer, certificate, key)?);
    }
    if let Some(common) = pair("", &options.cluster_signing_cert_file, &options.cluster_signing_key_file)? {
        if !signers.is_empty() {
            return Err(StartError::TwoSigners);
        }
        signers.extend(SIGNERS.iter().map(|signer| Signer { signer, ..common.clone() }));
    }
    signers.iter().try_for_each(|signer| signer.authority().map(drop))?;
    Ok(signers)
}

/// A node without its lists of images and runtimes, where it has any: no controller reads them.
fn without_lists(whole: &Node) -> Option<Node> {
    whole.status.as_ref().filter(|status| status.images.is_some() || status.runtime_handlers.is_some())?;
    let mut node = whole.clone();
    let status = node.status.as_mut()?;
    (status.images, status.runtime_handlers) = (None, None);
    Some(node)
}

fn token_key(path: &Path) -> Result<SigningKey, StartError> {
    let pem = pki::files::read_required(path).map_err(StartError::TokenKey)?;
    SigningKey::from_pem(&pem).map_err(|error| StartError::TokenKey(error.in_file(path)))
}

fn autoscaling_settings(options: &Options, features: &Features) -> horizontalpodautoscaling::Settings {
    horizontalpodautoscaling::Settings {
        sync_period: options.horizontal_pod_autoscaler_sync_period,
        downscale_stabilization: options.horizontal_pod_autoscaler_downscale_stabilization,
        tolerance: options.horizontal_pod_autoscaler_tolerance,
        cpu_initialization: options.horizontal_pod_autoscaler_cpu_initialization_period,
        readiness_delay: options.horizontal_pod_autoscaler_initial_readiness_delay,
        has_own_tolerances: features.has(Gate::HPAConfigurableTolerance),
        reports_generation: features.has(Gate::HPAGeneration),
        reports_nonzero_scale: features.has(Gate::HPAScaleToZero) && features.includes(changes::SCALED_TO_ZERO_CONDITION),
    }
}

fn lifecycle_settings(options: &Options) -> Settings {
    Settings {
        monitor_period: options.node_monitor_period,
        grace_period: options.node_monitor_grace_period,
        startup_grace_period: options.node_startup_grace_period,
        rates: Rates {
            normal: options.node_eviction_rate,
            secondary: options.secondary_node_eviction_rate,
            large_cluster: options.large_cluster_size_threshold,
            unhealthy_threshold: options.unhealthy_zone_threshold,
        },
    }
}

struct Starter<'a> {
    options: &'a Options,
    tasks: &'a Tasks,
    metrics: &'a Metrics,
}

impl Starter<'_> {
    fn start<C: Controller>(&self, name: &'static str, workers: usize, make: impl FnOnce() -> C) {
        let lacks = self.options.lacks(name);
        if !self.options.runs(name, true) {
            tracing::info!(controller = name, "not started: disabled by --controllers");
        } else if !lacks.is_empty() {
            tracing::debug!(controller = name, features = lacks.join(","), "not started: it needs feature gates that are off");
        } else {
            run(make(), workers, self.tasks, self.metrics);
        }
    }

    /// Those that are off unless `--controllers` names them.
    fn start_named<C: Controller>(&self, name: &'static str, make: impl FnOnce() -> C) {
        if self.options.runs(name, false) {
            self.start(name, 1, make);
        }
    }
}
