//! The server as a whole: puts the parts together, loads the cache, listens. Must not know verbs or kinds.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use api::features::Gate;
use bytes::Bytes;
use http::{Request, Response};
use store::Kv;

use crate::admission::{Admission, AdmissionError};
use crate::aggregation::{self, Aggregation, Peers};
use crate::audit::{self, Audit};
use crate::auth::{Auth, AuthError};
use crate::cache::{Cache, Objects};
use crate::callouts::Callouts;
use crate::compactor;
use crate::definitions::{self, Tables};
use crate::discovery::{Discovery, health::Health};
use crate::effects::bootstrap::KubernetesService;
use crate::effects::{Effects, Leases};
use crate::egress::Egress;
use crate::fairness::{self, Fairness};
use crate::identity::ServerIdentity;
use crate::metrics::{Metrics, Scrape};
use crate::options::Options;
use crate::pipeline::{self, Core};
use crate::proxying::Kubelets;
use crate::recent_clients::RecentClients;
use crate::resource_metrics;
use crate::storage::rotation::Rotation;
use crate::storage::{Storage, StorageOptions};
use crate::table::Table;
use crate::traces::Traces;
use crate::transport::body::{Body, BoxError, RequestBody, request_body};
use crate::transport::edge::Edge;
use crate::transport::tls::{self, TlsError};

/// How long a KMS plugin that runs as a static pod of this process's kubelet may take to start.
const KMS_PATIENCE: std::time::Duration = std::time::Duration::from_secs(180);

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the datastore cannot be read: {0}")]
    Store(#[from] store::KvError),
    #[error(transparent)]
    Auth(#[from] AuthError),
    #[error(transparent)]
    Admission(#[from] AdmissionError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot listen on {address}: {cause}. Stop what uses the port, or choose another with --secure-port")]
    Listen { address: SocketAddr, cause: std::io::Error },
    #[error("{0}")]
    Flags(String),
    #[error("the new encryption settings cannot read the stored object {0}")]
    Undecryptable(String),
    #[error("start-up objects: {0}")]
    Bootstrap(String),
}

/// kube-apiserver. Cheap to clone.
#[derive(Clone)]
pub struct ApiServer {
    core: Arc<Core>,
}

/// The table of kinds, and the store as it shows to them.
pub(crate) fn laid_out(options: &Options, kv: Arc<dyn Kv>) -> Result<(Arc<Table>, Arc<Storage>), StartError> {
    let mut table = Table::new(&options.rows().map_err(StartError::Flags)?);
    if !options.disable_resource_metrics {
        resource_metrics::add_rows(&mut table);
    }
    let table = Arc::new(table);
    let said = StorageOptions {
        prefix: &options.etcd_prefix,
        media_type: options.storage_media_type,
        encryption: options.encryption_provider_config.as_deref(),
        managed_keys: options.managed_keys_file.as_deref().zip(options.auth.service_account_signing_key_file.as_deref()),
    };
    let storage = Storage::new(kv, said, table.clone()).map_err(StartError::Flags)?;
    Ok((table, Arc::new(storage)))
}

impl ApiServer {
    /// Reads flags and files; nothing runs yet.
    pub fn new(options: Options, kv: Arc<dyn Kv>) -> Result<Self, StartError> {
        Self::over(options, kv, Vec::new())
    }

    /// The same, where `--etcd-servers-overrides` asks for further stores: `others` are those of `Options::elsewhere`.
    pub fn over(mut options: Options, kv: Arc<dyn Kv>, others: Vec<Arc<dyn Kv>>) -> Result<Self, StartError> {
        if options.auth.service_account_jwks_uri.is_none() {
            options.auth.service_account_jwks_uri = options.keys_address();
        }
        let (table, storage) = laid_out(&options, kv)?;
        let tables = Arc::new(Tables::new(table.clone()));
        let elsewhere = options.elsewhere().map_err(StartError::Flags)?;
        if elsewhere.len() != others.len() {
            return Err(StartError::Flags("--etcd-servers-overrides: this server has one datastore".into()));
        }
        let others = elsewhere.into_iter().zip(others).map(|(place, kv)| (place.prefixes, Arc::new(storage.beside(kv))));
        let cache = Arc::new(Cache::new(storage.clone(), others.collect(), tables.clone()));
        let objects = Objects { cache: cache.clone(), table };
        let egress = Egress::load(options.egress_selector_config_file.as_deref()).map_err(StartError::Flags)?;
        let features = options.features();
        if !features.has(Gate::RemoteRequestHeaderUID) && !std::mem::take(&mut options.auth.requestheader_uid_headers).is_empty() {
            tracing::warn!("--requestheader-uid-headers is ignored: the RemoteRequestHeaderUID feature gate is disabled");
        }
        let callouts = Arc::new(Callouts::new(objects.clone(), Arc::new(egress), &features));
        let auth = Auth::new(&options.auth, &features, &objects, &callouts)?;
        let mut admission = Admission::new(&options.admission, &objects, &auth, &callouts, &features)?;
        if let Some(isolation) = &options.auth.node_isolation {
            admission.prepend(Box::new(crate::node_isolation::Limits::new(&objects, isolation, &options)));
        }
        if !options.allow_privileged {
            admission.refuse_privileged();
        }
        Self::with(options, storage, tables, auth, admission, callouts)
    }

    /// Everything is allowed to everybody and nothing is admitted or changed: for tests of this crate and others.
    pub fn for_tests(options: Options, kv: Arc<dyn Kv>) -> Result<Self, StartError> {
        let (table, storage) = laid_out(&options, kv)?;
        let tables = Arc::new(Tables::new(table.clone()));
        let cache = Arc::new(Cache::new(storage.clone(), Vec::new(), tables.clone()));
        let callouts = Arc::new(Callouts::new(Objects { cache, table }, Arc::default(), &options.features()));
        Self::with(options, storage, tables, Auth::allow_all(), Admission::default(), callouts)
    }

    fn with(
        options: Options,
        storage: Arc<Storage>,
        table: Arc<Tables>,
        auth: Auth,
        admission: Admission,
        callouts: Arc<Callouts>,
    ) -> Result<Self, StartError> {
        options.check().map_err(StartError::Flags)?;
        let idle = options.idle();
        if !idle.is_empty() {
            tracing::info!(flags = idle.join(","), "these flags have no effect here");
        }
        let features = options.features();
        features.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let aggregation = Arc::new(Aggregation::new(&options, callouts.clone()).map_err(StartError::Flags)?);
        let metrics = Metrics::new();
        let fairness = Fairness::new(&options, &mut metrics.registry.write()).map_err(StartError::Flags)?;
        let peers = Peers::new(&mut metrics.registry.write());
        let audits = audit::AuditMetrics::new(&mut metrics.registry.write());
        {
            let mut registry = metrics.registry.write();
            admission.meters.register(&mut registry);
            callouts.objects().cache.register_metrics(&mut registry);
            let help = "Remaining lifetime of client certificates used for authentication";
            registry.register("apiserver_client_certificate_expiration_seconds", help, auth.certificates_left.clone());
            let help = "Number of times an aggregated API server became unavailable";
            registry.register("aggregator_unavailable_apiservice_total", help, aggregation.losses.clone());
            registry.register_collector(Box::new(Scrape { objects: callouts.objects().clone() }));
            registry.register_collector(Box::new(storage.meters()));
        }
        let core = Core {
            edge: Edge::new(&options.connections).map_err(StartError::Flags)?,
            diagnostics: serve::Diagnostics::new("kube-apiserver", features.clone(), options.command_line.flags()),
            identity: features.has(Gate::APIServerIdentity).then(|| ServerIdentity::new(options.hostname.clone())),
            peers,
            recent_clients: RecentClients::new(&callouts.objects().rows(), &features),
            traces: Traces::load(options.tracing_config_file.as_deref(), callouts.egress().clone()).map_err(StartError::Flags)?,
            audit: Audit::new(&options.audit, &callouts, audits).map_err(StartError::Flags)?,
            objects: callouts.objects().clone(),
            effects: Effects::new(&options).map_err(StartError::Flags)?,
            leases: Leases::new(options.event_ttl),
            metrics,
            fairness: Arc::new(fairness),
            pace: fairness::Pace::default(),
            discovery: Discovery::new(table.clone(), aggregation.clone()),
            aggregation,
            health: Health::new(callouts.objects().cache.sources().count()),
            kubelets: Kubelets::new(&options, callouts.egress().clone()).map_err(StartError::Flags)?,
            usage: resource_metrics::Usage::default(),
            tasks: base::Tasks::new(),
            connections: tokio_util::task::TaskTracker::new(),
            stop: tokio_util::sync::CancellationToken::new(),
            options,
            features,
            rotation: Rotation::new(storage.clone()),
            storage,
            table,
            cache: callouts.objects().cache.clone(),
            auth,
            admission,
            callouts,
        };
        Ok(Self { core: Arc::new(core) })
    }

    /// The server as a tower service, for clients in this process.
    pub fn service(&self) -> Service {
        Service { core: self.core.clone() }
    }

    pub fn client(&self, user: client::InProcessUser) -> kube::Client {
        client::in_process(self.service(), user)
    }

    fn loopback_client(&self) -> kube::Client {
        self.client(client::InProcessUser::new("system:apiserver", &["system:masters", "system:authenticated"]).running("kube-apiserver"))
    }

    pub fn objects(&self) -> Objects {
        self.core.objects.clone()
    }

    pub fn secrets_encryption(&self) -> &Rotation {
        &self.core.rotation
    }

    /// Whether starting waits for a KMS plugin.
    pub fn needs_kms_plugin(&self) -> bool {
        self.core.storage.has_plugins()
    }

    fn maintain_storage(&self, tasks: &base::Tasks) {
        let core = self.core.clone();
        tasks.spawn_restarting("apiserver-key-rotation", move || {
            let core = core.clone();
            async move { core.rotation.run().await }
        });
        if let Some(revisions) = self.core.objects.collection::<api::apps::v1::ControllerRevision>().cloned() {
            let storage = self.core.cache.source(&revisions).storage.clone();
            tasks.spawn("apiserver-repair-revisions", async move { storage.repair_revisions(&revisions).await });
        }
    }

    /// Whether `/readyz` is well.
    pub fn ready(&self) -> bool {
        self.core.health.is_ready()
    }

    /// Loads the cache and starts to follow the store; the service answers from now on. Then makes the objects that must be there.
    pub async fn start(&self, tasks: &base::Tasks) -> Result<(), StartError> {
        self.start_on(tasks, self.core.options.secure_port).await
    }

    fn start_on<'a>(&'a self, tasks: &'a base::Tasks, port: u16) -> base::Boxed<'a, Result<(), StartError>> {
        Box::pin(self.start_inside(tasks, port))
    }

    async fn start_inside(&self, tasks: &base::Tasks, port: u16) -> Result<(), StartError> {
        let core = &self.core;
        if let Some(audit) = &core.audit {
            audit.start(tasks);
        }
        if let Some(traces) = &core.traces {
            traces.start(tasks);
        }
        core.auth.start(tasks);
        core.auth.prepare(tasks).await?;
        core.storage.load_keyring().await?;
        let patience = if core.options.shares_process { KMS_PATIENCE } else { std::time::Duration::ZERO };
        core.storage.prepare_keys(patience).await.map_err(|error| StartError::Flags(format!("--encryption-provider-config: {error}")))?;
        core.cache.load().await?;
        if let Some(cause) = core.storage.undecryptable().filter(|_| core.options.require_decryptable) {
            return Err(StartError::Undecryptable(cause.clone()));
        }
        core.health.cache_synced.store(true, Ordering::Release);
        for (store, source) in core.cache.sources().cloned().enumerate() {
            compactor::start(source.storage.clone(), core.options.etcd_compaction_interval, tasks);
            let follower = core.clone();
            tasks.spawn_critical("apiserver-cache", async move {
                let error = follower.cache.follow(&source).await;
                follower.health.lost(store);
                tracing::error!(%error, "the datastore's watch failed: reads would be stale");
            });
        }
        let (streams, watcher) = (core.tasks.clone(), tasks.clone());
        let guard = core.stop.clone().drop_guard();
        tasks.spawn("apiserver-stop", async move {
            // Dropped when the task is stopped, which is when the server is.
            let _guard = guard;
            watcher.stopping().await;
            streams.stop();
        });
        let (storage, reloads) = (core.storage.clone(), core.options.encryption_provider_config_automatic_reload);
        tasks.spawn("apiserver-encryption-keys", async move { storage.follow_keys(reloads).await });
        self.maintain_storage(tasks);
        core.cache.start_consistency_checks(&core.features, tasks);
        core.effects.start(core.storage.clone(), core.objects.clone(), tasks);
        let client = self.loopback_client();
        crate::effects::bootstrap::system_namespaces(&client).await.map_err(|error| StartError::Bootstrap(error.to_string()))?;
        core.auth.bootstrap(&client, &core.features, tasks).await?;
        core.admission.bootstrap(&client, tasks).await?;
        fairness::defaults(&client, &core.objects).await.map_err(|error| StartError::Bootstrap(error.to_string()))?;
        let mut service = KubernetesService::new(client.clone(), core.storage.clone(), &core.options, port);
        if let Err(error) = service.reconcile().await {
            tracing::warn!(%error, "cannot create the kubernetes service yet");
        }
        core.health.bootstrapped.store(true, Ordering::Release);
        let (keeper, defined) = (client.clone(), core.clone());
        tasks.spawn_restarting("apiserver-definitions", move || definitions::keep(keeper.clone(), defined.clone()));
        let (keeper, configured, fairness) = (client.clone(), core.objects.clone(), core.fairness.clone());
        tasks.spawn_restarting("apiserver-fairness", move || fairness::keep(keeper.clone(), configured.clone(), fairness.clone()));
        let (registrar, aggregation) = (client.clone(), core.aggregation.clone());
        tasks.spawn_restarting("apiserver-aggregation", move || aggregation::keep(registrar.clone(), aggregation.clone()));
        tasks.spawn("apiserver-kubernetes-service", service.keep(core.stop.clone()));
        Ok(())
    }

    /// Takes no more requests: `/readyz` fails, watches end, requests under way are finished, but no longer than `limit`. Call it before the tasks
    /// are stopped, which ends what is left.
    pub fn drain(&self, limit: std::time::Duration) -> base::Boxed<'_, ()> {
        Box::pin(self.end_requests(limit))
    }

    async fn end_requests(&self, limit: std::time::Duration) {
        self.core.health.is_stopping.store(true, Ordering::Release);
        tokio::time::sleep(self.core.options.connections.shutdown_delay_duration).await;
        self.core.stop.cancel();
        self.core.connections.close();
        if tokio::time::timeout(limit, self.core.connections.wait()).await.is_err() {
            tracing::warn!(connections = self.core.connections.len(), "requests are still running after the drain timeout");
        }
        if let Some(audit) = &self.core.audit
            && tokio::time::timeout(limit, audit.flush()).await.is_err()
        {
            tracing::error!("dropped audit events that were not written within the drain timeout");
        }
    }

    /// Starts and listens until `tasks` are told to stop. Returns the address once connections are taken.
    pub fn serve<'a>(&'a self, tasks: &'a base::Tasks) -> base::Boxed<'a, Result<SocketAddr, StartError>> {
        Box::pin(self.listen(tasks))
    }

    async fn listen(&self, tasks: &base::Tasks) -> Result<SocketAddr, StartError> {
        let options = &self.core.options;
        let address = SocketAddr::new(options.bind_address, options.secure_port);
        let config = tls::ServerTls::load(options)?;
        let listener = base::address::listen_with(address, options.connections.permit_port_sharing)
            .map_err(|cause| StartError::Listen { address, cause })?;
        let bound = listener.local_addr().map_err(|cause| StartError::Listen { address, cause })?;
        self.start_on(tasks, bound.port()).await?;
        let core = self.core.clone();
        let connections = tasks.clone();
        tasks.spawn_critical("apiserver-listener", async move { tls::accept(listener, config, core, connections).await });
        self.join_peers(bound.port(), tasks);
        tracing::info!(address = %bound, "kube-apiserver serves");
        Ok(bound)
    }

    /// Publishes this server's identity Lease, and follows those of the others.
    fn join_peers(&self, port: u16, tasks: &base::Tasks) {
        let core = &self.core;
        let Some(identity) = &core.identity else { return };
        identity.start(self.loopback_client(), &core.objects, core.options.peer_address(port), tasks);
        if let Some(ca_file) = core.options.peer_ca() {
            tasks.spawn("apiserver-peers", Peers::follow(core.clone(), ca_file.clone()));
        }
    }
}

/// The pipeline as a tower service over any body.
#[derive(Clone)]
pub struct Service {
    core: Arc<Core>,
}

impl<B> tower::Service<Request<B>> for Service
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.answer(request.map(request_body))
    }
}

impl Service {
    /// Not generic: whoever calls the service would have the whole pipeline made once more.
    fn answer(&self, request: Request<RequestBody>) -> base::Boxed<'static, Result<Response<Body>, Infallible>> {
        let core = self.core.clone();
        // The kubelet may start first, to run a KMS plugin. An empty list from an unloaded cache would make it stop its pods.
        if core.options.shares_process && !core.health.cache_synced.load(Ordering::Acquire) {
            let starting = api::StatusError::new(api::Reason::ServiceUnavailable, "the API server is starting");
            return Box::pin(std::future::ready(Ok(crate::transport::response::status(&starting))));
        }
        Box::pin(async move { Ok(pipeline::handle(core, request).await) })
    }
}
