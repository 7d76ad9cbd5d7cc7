//! The seam of admission: plugins that see every write between decoding and storing.

mod admin_access;
mod always;
mod always_pull_images;
mod anti_affinity;
mod certificates;
mod claim_status;
mod config;
mod default_ingress_class;
mod default_toleration_seconds;
mod described;
mod draft;
mod event_rate_limit;
mod extended_resource_toleration;
mod external_ips;
mod image_policy;
mod ingress_warnings;
mod limit_ranger;
pub(crate) mod manifests;
pub(crate) mod matching;
mod namespace_lifecycle;
mod namespaces;
mod node_restriction;
mod node_selector;
mod options;
mod owner_references;
mod plugins;
mod pod_group_protection;
mod pod_resize;
mod pod_security;
mod pod_topology_labels;
mod priority;
mod privileged;
mod request;
mod resource_quota;
mod rounds;
mod runtime_class;
pub(crate) mod scaled;
mod service_account;
mod storage;
mod taint_nodes_by_condition;
mod templates;
mod toleration_restriction;
mod workloads;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::StatusError;
use api::features::{Features, Gate};
use api::meta::v1::ObjectMeta;
use base::Boxed;
use kinds::Object;
use tokio::time::Instant;

use crate::auth::Auth;
use crate::auth::rbac::Escalation;
use crate::callouts::Callouts;
use crate::metrics::admission::{ADMIT, AdmissionMetrics, Known, VALIDATE};

pub use draft::Draft;
pub use node_restriction::is_forbidden_label;
pub use options::AdmissionOptions;
pub use request::{AdmissionRequest, Operation, WriteOptions};
pub use resource_quota::Charge;
pub use rounds::Rounds;

pub use crate::record::Record;

pub trait Plugin: Send + Sync {
    /// Upstream's name: `NamespaceLifecycle`.
    fn name(&self) -> &'static str;

    /// The group of the only resources that it cares about, if there is one: it is not asked about others.
    fn group(&self) -> Option<&'static str> {
        None
    }

    /// The same for single resources; none means all.
    fn resources(&self) -> &'static [&'static str] {
        &[]
    }

    /// Called once at start: for plugins that write other objects. `client` acts as `system:apiserver`.
    fn connect(&self, _client: &kube::Client, _tasks: &base::Tasks) {}

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            request.was_in_vain = true;
            Ok(())
        })
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            request.was_in_vain = true;
            Ok(())
        })
    }
}

/// 403 as a plugin gives it: `pods "x" is forbidden: CAUSE`.
pub(crate) fn forbid(request: &AdmissionRequest<'_>, cause: impl AsRef<str>) -> StatusError {
    let meta = request.new_object().map(Object::meta);
    let named = || meta.and_then(|m| m.name.as_deref()).filter(|n| !n.is_empty());
    let generated = || meta.and_then(|m| m.generate_name.as_deref()).filter(|n| !n.is_empty());
    let name = Some(request.name).filter(|n| !n.is_empty()).or_else(named).or_else(generated).unwrap_or("Unknown");
    StatusError::forbidden(request.info.group, request.info.resource, name, cause.as_ref())
}

/// The name of the object that one of the annotations marks as default: the newest, then the first by name.
fn newest_default<'a>(objects: impl Iterator<Item = &'a ObjectMeta>, annotations: &[&str]) -> Option<String> {
    let marked = |meta: &&ObjectMeta| {
        let own = meta.annotations.as_ref();
        annotations.iter().any(|key| own.and_then(|a| a.get(*key)).is_some_and(|value| value == "true"))
    };
    let newest = objects.filter(marked).max_by(|a, b| {
        let time = |meta: &ObjectMeta| meta.creation_timestamp.as_ref().map(|t| t.0);
        time(a).cmp(&time(b)).then_with(|| b.name.cmp(&a.name))
    });
    newest.and_then(|meta| meta.name.clone())
}

struct Enabled {
    plugin: Box<dyn Plugin>,
    group: Option<&'static str>,
    resources: &'static [&'static str],
    times: Known,
    /// Most plugins have one of the two steps. For the other one they are asked once, and have no metrics, as with upstream.
    mutates: AtomicBool,
    validates: AtomicBool,
}

impl From<Box<dyn Plugin>> for Enabled {
    fn from(plugin: Box<dyn Plugin>) -> Self {
        Self {
            group: plugin.group(),
            resources: plugin.resources(),
            plugin,
            times: Known::default(),
            mutates: true.into(),
            validates: true.into(),
        }
    }
}

impl Enabled {
    fn cares_about(&self, info: &kinds::KindInfo) -> bool {
        self.group.is_none_or(|group| group == info.group) && (self.resources.is_empty() || self.resources.contains(&info.resource))
    }
}

/// The enabled plugins in upstream's order.
#[derive(Default)]
pub struct Admission {
    plugins: Vec<Enabled>,
    /// Where to look before making start-up objects; `None` in tests.
    objects: Option<crate::Objects>,
    manifests: manifests::ByPlugin,
    pub meters: AdmissionMetrics,
}

impl Admission {
    /// What the flags ask for. `objects` reads namespaces, service accounts, priority classes and so on.
    pub(crate) fn new(
        options: &AdmissionOptions,
        objects: &crate::Objects,
        auth: &Auth,
        callouts: &Arc<Callouts>,
        features: &Features,
    ) -> Result<Self, AdmissionError> {
        let meters = AdmissionMetrics::default();
        let configuration = config::Configuration::load(options, features)?;
        let parts = plugins::Parts {
            options,
            configuration: &configuration,
            features,
            objects,
            authorizer: &auth.authorizer,
            callouts,
            meters: &meters,
        };
        let mut plugins = plugins::make(&parts)?;
        // Not plugins of upstream but parts of its storage: no flag turns them off.
        plugins.insert(0, Box::new(certificates::Requester));
        plugins.insert(0, Box::new(admin_access::AdminAccess(objects.clone())));
        if features.has(Gate::DRAResourceClaimGranularStatusAuthorization) {
            plugins.insert(0, Box::new(claim_status::ClaimStatusAuthorization(auth.authorizer.clone())));
        }
        plugins.insert(0, Box::new(certificates::PodCertificateSigning::new(auth.authorizer.clone())));
        plugins.insert(0, Box::new(manifests::ReservedNames));
        if let Some(check) = options.ingress_check {
            plugins.insert(0, Box::new(ingress_warnings::IngressWarnings { objects: objects.clone(), check }));
        }
        if let Some(rbac) = &auth.rbac {
            plugins.push(Box::new(Escalation::new(rbac.clone(), auth.authorizer.clone())));
        }
        Ok(Self {
            plugins: plugins.into_iter().map(Enabled::from).collect(),
            objects: Some(objects.clone()),
            manifests: configuration.manifests,
            meters,
        })
    }

    /// `server` is the value of the label `apiserver_id_hash`.
    pub(crate) fn manifest_metrics(&self, server: &str) -> String {
        manifests::metrics(&self.manifests, server)
    }

    /// `--allow-privileged=false`.
    pub fn refuse_privileged(&mut self) {
        self.plugins.push(Enabled::from(Box::new(privileged::Privileged) as Box<dyn Plugin>));
    }

    /// Adds a plugin that sees requests before any other changes them.
    pub(crate) fn prepend(&mut self, plugin: Box<dyn Plugin>) {
        self.plugins.insert(0, plugin.into());
    }

    /// Just these, for tests.
    pub fn of(plugins: Vec<Box<dyn Plugin>>) -> Self {
        Self { plugins: plugins.into_iter().map(Enabled::from).collect(), ..Self::default() }
    }

    pub async fn mutate(&self, request: &mut AdmissionRequest<'_>) -> Result<(), StatusError> {
        let started = base::clock::monotonic();
        let mut done = self.round(ADMIT, request, started).await;
        while done.is_ok() && request.rounds.another() {
            done = self.round(ADMIT, request, base::clock::monotonic()).await;
        }
        self.meters.step(ADMIT, request.operation, done.is_err(), started.elapsed());
        done
    }

    pub async fn validate(&self, request: &mut AdmissionRequest<'_>) -> Result<(), StatusError> {
        let started = base::clock::monotonic();
        let done = self.round(VALIDATE, request, started).await;
        self.meters.step(VALIDATE, request.operation, done.is_err(), started.elapsed());
        done
    }

    /// Asks all that have this step, until one refuses, and notes how long each took.
    async fn round(&self, step: &'static str, request: &mut AdmissionRequest<'_>, mut before: Instant) -> Result<(), StatusError> {
        let mutates = step == ADMIT;
        for enabled in &self.plugins {
            let has_step = if mutates { &enabled.mutates } else { &enabled.validates };
            if !has_step.load(Ordering::Relaxed) || !enabled.cares_about(request.info) {
                continue;
            }
            let done = if mutates { enabled.plugin.mutate(request) } else { enabled.plugin.validate(request) }.await;
            let took = base::clock::monotonic().saturating_duration_since(before);
            before += took;
            if std::mem::take(&mut request.was_in_vain) {
                has_step.store(false, Ordering::Relaxed);
            } else {
                self.meters.plugin(enabled.plugin.name(), step, request.operation, done.is_err(), &enabled.times, took);
            }
            done?;
        }
        Ok(())
    }

    /// Runs once when the server is ready: the objects that plugins need (priority classes). `client` acts as `system:apiserver`.
    pub async fn bootstrap(&self, client: &kube::Client, tasks: &base::Tasks) -> Result<(), AdmissionError> {
        self.plugins.iter().for_each(|enabled| enabled.plugin.connect(client, tasks));
        for manifests in self.manifests.values() {
            tasks.spawn("apiserver-admission-manifests", manifests.clone().follow());
        }
        match &self.objects {
            Some(objects) => priority::bootstrap(client, objects).await,
            None => Ok(()),
        }
    }
}

/// The flags name something that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AdmissionError(pub String);
