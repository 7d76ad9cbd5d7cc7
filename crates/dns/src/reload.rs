//! Where the Corefile comes from: a file, or the ConfigMap `coredns` in kube-system. A changed one is taken at once; of one that is not valid
//! the line is told, and the settings before it stay.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base::Tasks;
use client::{Api, Client, EventType, Informer, Recorder, Selection, object_ref};
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use serve::plain as http;
use tokio::sync::Notify;

use crate::Options;
use crate::corefile::{self, Fault, Settings, Side};
use crate::server::{Shared, side_answer};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "coredns";
const SERVICE: &str = "kube-dns";
/// A metrics endpoint that admits only the clients of DNS.
pub const CLUSTER_METRICS: &str = "cluster metrics";
const KEY: &str = "Corefile";
/// Source: CoreDNS plugin/reload.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// A server that may not read the ConfigMap answers all the same, with the settings of its flags.
const PATIENCE: Duration = Duration::from_secs(5);

/// What is served without a Corefile, as one. `servers` are those for other names, or the file that lists them.
pub fn usual_corefile(domain: &str, ttl: u32, servers: &str) -> String {
    format!(
        ".:53 {{
    errors
    kubernetes {domain} in-addr.arpa ip6.arpa {{
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl {ttl}
    }}
    forward . {servers} {{
        policy sequential
        max_concurrent 1000
    }}
    cache 30
    loop
    reload
    loadbalance
}}
"
    )
}

impl Options {
    pub fn corefile(&self) -> String {
        let servers = if self.upstreams.is_empty() { self.resolv_conf.display().to_string() } else { self.upstreams.join(" ") };
        usual_corefile(self.domain.trim_matches('.'), self.ttl, &servers)
    }
}

pub fn read(text: &str) -> Result<Settings, Fault> {
    let settings = corefile::read(text, &|name| std::env::var(name).ok())?;
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    Ok(settings)
}

/// The pages for health, readiness and metrics that a Corefile asks for.
#[derive(Default)]
struct Sides {
    open: HashMap<(&'static str, SocketAddr), Tasks>,
}

impl Sides {
    async fn set(&mut self, shared: &Arc<Shared>, wanted: &[Side], tasks: &Tasks) {
        let is_wanted = |key: &(&'static str, SocketAddr)| wanted.iter().any(|side| (side.what, side.address) == *key);
        let closed: Vec<_> = self.open.extract_if(|key, _| !is_wanted(key)).collect();
        for (_, tasks) in closed {
            tasks.stop();
            // Its port may be needed below.
            tasks.join().await;
        }
        for Side { what, address, line } in wanted {
            // Flags may have opened it already.
            if self.open.contains_key(&(*what, *address)) || shared.sides.contains(&(*what, *address)) {
                continue;
            }
            match http::bind(*address).await {
                Ok(listener) => {
                    let (own, shared, what) = (tasks.child(), shared.clone(), *what);
                    let clients = shared.clone();
                    let allows: http::Filter = Box::new(move |from| what != CLUSTER_METRICS || clients.allows(from));
                    let handler: http::Handler = Arc::new(move |path: &str| side_answer(&shared, what, path));
                    own.spawn("dns side server", http::serve_to(listener, handler, allows));
                    self.open.insert((what, *address), own);
                }
                Err(error) if *what == CLUSTER_METRICS => tracing::warn!("DNS metrics are not served at {address}: {error}"),
                Err(error) => tracing::warn!("Corefile:{line}: {what} is not served at {address}: {error}"),
            }
        }
    }
}

/// See `Dns::on_node`.
pub struct OnNode {
    pub metrics_port: u16,
    pub services: Informer<Service>,
}

impl OnNode {
    fn adjust(&self, sides: &mut Vec<Side>, own: &[SocketAddr]) {
        let service = self.services.get(Some(NAMESPACE), SERVICE);
        if service.is_none_or(|service| service.spec.as_ref().is_some_and(|spec| spec.selector.is_some())) {
            sides.clear();
        } else if sides.iter().all(|side| side.address.port() != self.metrics_port || side.address.ip().is_loopback()) {
            sides.extend(own.iter().map(|own| Side { what: CLUSTER_METRICS, address: (own.ip(), self.metrics_port).into(), line: 0 }));
        }
    }
}

/// Returns when the first settings hold; goes on in a task.
pub async fn start(shared: &Arc<Shared>, client: &Client, options: &Options, node: Option<OnNode>, tasks: &Tasks) {
    let mut sides = Sides::default();
    if let Some(path) = options.conf.clone() {
        let settings = shared.settings.lock().clone();
        sides.set(shared, &settings.sides, tasks).await;
        tasks.spawn_critical("dns corefile", follow_file(shared.clone(), path, sides, tasks.clone()));
        return;
    }
    let api = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
    let maps = Informer::start(&api, Selection::new(format!("metadata.name={NAME}"), ""), tasks);
    let changed = Arc::new(Notify::new());
    let notify = changed.clone();
    maps.on_change(move |_| notify.notify_one());
    if let Some(node) = &node {
        let notify = changed.clone();
        node.services.on_change(move |delta| {
            if delta.object().metadata.name.as_deref() == Some(SERVICE) {
                notify.notify_one();
            }
        });
    }
    if tokio::time::timeout(PATIENCE, maps.synced()).await.is_err() {
        tracing::warn!("the ConfigMap {NAMESPACE}/{NAME} cannot be read yet; the flags' settings apply until then");
    }
    let mut follower = MapFollower {
        shared: shared.clone(),
        maps,
        sides,
        node,
        usual: options.corefile(),
        text: options.corefile(),
        recorder: Recorder::new(client.clone(), "coredns", ""),
        tasks: tasks.clone(),
    };
    follower.look().await;
    tasks.spawn_critical("dns corefile", async move {
        loop {
            changed.notified().await;
            follower.look().await;
        }
    });
}

struct MapFollower {
    shared: Arc<Shared>,
    maps: Informer<ConfigMap>,
    sides: Sides,
    node: Option<OnNode>,
    /// Without one.
    usual: String,
    /// The one that was looked at last.
    text: String,
    recorder: Recorder,
    tasks: Tasks,
}

impl MapFollower {
    async fn look(&mut self) {
        self.reload();
        let mut sides = self.shared.settings.lock().sides.clone();
        if let Some(node) = &self.node {
            node.adjust(&mut sides, &self.shared.own);
        }
        self.sides.set(&self.shared, &sides, &self.tasks).await;
    }

    fn reload(&mut self) {
        let map = self.maps.get(Some(NAMESPACE), NAME);
        let text = map.as_ref().and_then(|map| map.data.as_ref()?.get(KEY)).unwrap_or(&self.usual);
        if *text == self.text {
            return;
        }
        self.text.clone_from(text);
        match read(text) {
            Ok(settings) => {
                self.shared.take(&settings);
                tracing::info!("the Corefile of the ConfigMap {NAMESPACE}/{NAME} is in effect");
            }
            Err(fault) => {
                self.shared.metrics.failed_reloads.inc();
                tracing::error!("{fault}; keeping the previous configuration");
                if let Some(map) = map {
                    self.recorder.event(&object_ref(map.as_ref()), EventType::Warning, "InvalidCorefile", "Reload", fault.to_string());
                }
            }
        }
    }
}

async fn follow_file(shared: Arc<Shared>, path: PathBuf, mut sides: Sides, tasks: Tasks) {
    let mut seen = times(&shared, &path);
    loop {
        let every = shared.settings.lock().look_every.unwrap_or(LOOK_EVERY);
        tokio::time::sleep(every.max(Duration::from_secs(1))).await;
        let now = times(&shared, &path);
        if now == seen {
            continue;
        }
        seen = now;
        let outcome = std::fs::read_to_string(&path).map_err(|error| error.to_string());
        match outcome.and_then(|text| read(&text).map_err(|fault| fault.to_string())) {
            Ok(settings) => {
                shared.take(&settings);
                sides.set(&shared, &settings.sides, &tasks).await;
                seen = times(&shared, &path);
                tracing::info!(path = %path.display(), "the Corefile is in effect");
            }
            Err(error) => {
                shared.metrics.failed_reloads.inc();
                tracing::error!(path = %path.display(), "{error}; keeping the previous configuration");
            }
        }
    }
}

/// When the Corefile and the files that it names were changed.
fn times(shared: &Shared, path: &Path) -> Vec<Option<SystemTime>> {
    let settings = shared.settings.lock();
    let hosts = settings.servers.iter().filter_map(|server| server.hosts.as_ref()?.file.as_deref());
    let modified = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    std::iter::once(path).chain(hosts).map(modified).collect()
}
