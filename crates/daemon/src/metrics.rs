//! The health and metrics endpoints of the scheduler, the controller manager and the datastore. They are independent of leader election,
//! so that followers are scraped too, and a port in use is a warning, not a startup error.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use base::scrape::{Family, Kind};
use base::{Boxed, Tasks};
use client::Client;
use controllers::built_in::Component;
use futures::FutureExt;
use node_state::Installation;
use node_state::report::{Check, State};
use parking_lot::Mutex;
use serve::flags::CertificateFiles;
use serve::secure::{Metrics, Page, ServeError};
use steps::components::has_arg;

use crate::scrape_targets::{DATASTORE_URL, Listener, Target};
use crate::supervisor::Supervisor;

const RETRY: Duration = Duration::from_secs(3);

/// The endpoint of a component that runs under leader election.
pub struct Endpoint<'a> {
    pub component: Component,
    /// Its name in the supervisor.
    pub name: &'static str,
    /// The operator's flags for the component.
    pub args: &'a [String],
    pub address: SocketAddr,
    pub certificate: CertificateFiles,
    pub client: Client,
    pub diagnostics: serve::Diagnostics,
}

/// The metrics of the component's current run, if it runs on this node.
#[derive(Clone, Default)]
pub struct Source(Arc<Mutex<Option<Metrics>>>);

struct Detach(Source);

impl Drop for Detach {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

impl Source {
    /// Serves `metrics` until `tasks` stop.
    pub fn attach(&self, metrics: Metrics, tasks: &Tasks) {
        *self.0.lock() = Some(metrics);
        let detach = Detach(self.clone());
        tasks.spawn("metrics", async move {
            let _detach = detach;
            std::future::pending().await
        });
    }

    fn encode(&self, component: &str, page: Page, out: &mut serve::Exposition) -> std::fmt::Result {
        const GAUGE: &str = "leader_election_master_status";
        let current = self.0.lock().clone();
        if page == Page::Component {
            let is_leader = u8::from(current.is_some()).into();
            out.add_text(&Family::single(GAUGE, Kind::GAUGE, "1 on the leader, 0 on standby.", &[("name", component)], is_leader))?;
        }
        current.map_or(Ok(()), |metrics| metrics(page, out))
    }
}

impl Endpoint<'_> {
    pub async fn start(self, node: &Installation, supervisor: &Supervisor) -> Result<(Source, Option<Target>)> {
        let (Self { component: kind, name, args, mut address, mut certificate, client, diagnostics }, source) = (self, Source::default());
        if address.port() == 0 {
            return Ok((source, None));
        }
        let (component, is_explicit) = (kind.label().1, has_arg(args, "bind-address"));
        // As with kubeadm and k3s.
        if !is_explicit {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        certificate.client_ca_file.get_or_insert_with(|| node.layout.pki().join("ca.crt"));
        let (served, reporter) = (source.clone(), supervisor.clone());
        let report = supervisor.report();
        // The endpoint outlives a crashed component, so the scrape must fail for an alert to fire.
        let metrics: Metrics = Arc::new(move |page, out| {
            let has_failed = report.borrow().components.iter().any(|own| own.name == component && matches!(own.state, State::Failed));
            if has_failed { Err(std::fmt::Error) } else { served.encode(component, page, out) }
        });
        let server = serve::Secure { metrics, client, certificate, diagnostics };
        let target = Target::new(kind, address, is_explicit, Listener::Tls(Arc::new(server.clone())));
        let start = move |tasks: Tasks| {
            let (server, serving) = (server.clone(), tasks.clone());
            let bind = move || {
                let (server, tasks) = (server.clone(), serving.clone());
                async move {
                    match server.start(address, component, &tasks).await {
                        Err(ServeError::Listen { cause, .. }) if cause.kind() == ErrorKind::AddrInUse => Ok(Port::InUse),
                        result => anyhow::Ok(result.map(|_| Port::Bound)?),
                    }
                }
                .boxed()
            };
            let warning =
                format!("{component} metrics are not served: {address} is in use. Free it, or set --{component}-arg secure-port=PORT");
            listen(Box::new(bind), warning, reporter.clone(), tasks)
        };
        supervisor.start(name, start).await?;
        Ok((source, target))
    }
}

/// `urls`: comma-separated.
pub async fn serve_datastore(frontend: Arc<etcd::Frontend>, urls: Option<&str>, supervisor: &Supervisor, tasks: &Tasks) -> Result<()> {
    for url in urls.unwrap_or(DATASTORE_URL).split(',').filter(|url| !url.is_empty()).map(str::to_owned) {
        let warning = format!("datastore metrics are not served: {url} is in use. Free it, or set --etcd-arg listen-metrics-urls=URL");
        let frontend = frontend.clone();
        let bind = move || {
            let (frontend, url) = (frontend.clone(), url.clone());
            async move {
                match frontend.listen_metrics(&url).await {
                    Ok(()) => Ok(Port::Bound),
                    Err(etcd::Error::Bind { source, .. }) if source.kind() == ErrorKind::AddrInUse => Ok(Port::InUse),
                    Err(error) => bail!("--etcd-arg listen-metrics-urls: {error}"),
                }
            }
            .boxed()
        };
        listen(Box::new(bind), warning, supervisor.clone(), tasks.clone()).await?;
    }
    Ok(())
}

pub async fn serve_ingress(handler: serve::plain::Handler, address: SocketAddr, supervisor: &Supervisor, tasks: &Tasks) -> Result<()> {
    if address.port() == 0 {
        return Ok(());
    }
    let serving = tasks.clone();
    let bind = move || {
        let (handler, tasks) = (handler.clone(), serving.clone());
        async move {
            match serve::plain::bind(address).await {
                Ok(listener) => tasks.spawn_critical("ingress-metrics", serve::plain::serve(listener, handler)),
                Err(error) if error.kind() == ErrorKind::AddrInUse => return Ok(Port::InUse),
                Err(error) => bail!("--ingress-metrics-address {address}: {error}"),
            }
            Ok(Port::Bound)
        }
        .boxed()
    };
    let warning = format!("ingress metrics are not served: {address} is in use. Free it, or set --ingress-metrics-address");
    listen(Box::new(bind), warning, supervisor.clone(), tasks.clone()).await
}

#[derive(PartialEq)]
enum Port {
    Bound,
    InUse,
}

type Bind = Box<dyn Fn() -> Boxed<'static, Result<Port>> + Send + Sync>;

/// While the port is in use, shows `warning` in `oxikube status` and retries in the background.
async fn listen(bind: Bind, warning: String, supervisor: Supervisor, tasks: Tasks) -> Result<()> {
    if bind().await? == Port::Bound {
        supervisor.update(|report| _ = report.checks.remove(&warning));
        return Ok(());
    }
    tracing::warn!("{warning}");
    supervisor.publish(&warning, vec![Check::warning("metrics", &warning)]);
    tasks.spawn("metrics port", async move {
        while !matches!(bind().await, Ok(Port::Bound)) {
            tokio::time::sleep(RETRY).await;
        }
        supervisor.update(|report| _ = report.checks.remove(&warning));
    });
    Ok(())
}
