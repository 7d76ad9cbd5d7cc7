//! Opens the connections of outbound requests, through the egress proxy of their network.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use outbound::{Builder, Cause, Client, Proxies, Redirects};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::Instant;

use super::{Callouts, Destination};
use crate::Objects;
use crate::egress::{Egress, Network};
use crate::proxying::endpoints;

/// How long the connections to an endpoint are kept without a call.
const IDLE: Duration = Duration::from_secs(90);

/// Host and port.
type Endpoint = (String, u16);
type Resolver = Box<dyn Fn() -> Result<Endpoint, Cause> + Send + Sync>;

pub(super) fn builder(tls: Arc<ClientConfig>) -> Builder {
    Client::builder("kube-apiserver-admission").redirects(Redirects::SameOrigin).tls(tls)
}

impl Callouts {
    /// Connects to the host of each URL.
    pub(super) fn dial_hosts(&self, builder: Builder, network: Network) -> Builder {
        let egress = self.egress.clone();
        builder.dialer(move |host, port| {
            let egress = egress.clone();
            async move { egress.connect(network, &host, port).await }
        })
    }

    pub(super) fn dial_place(&self, builder: Builder, place: &Destination) -> Builder {
        match (place, self.resolver(place)) {
            (&Destination::ApiServer(address), _) => {
                dial(builder, self.egress.clone(), Network::ControlPlane, Box::new(move || Ok((address.ip().to_string(), address.port()))))
            }
            (_, Some(resolve)) => dial(builder, self.egress.clone(), Network::Cluster, resolve),
            (_, None) => self.dial_hosts(builder, Network::ControlPlane),
        }
    }

    /// `None` unless `place` is a Service.
    fn resolver(&self, place: &Destination) -> Option<Resolver> {
        let (Destination::Service { namespace, name, port }, objects) = (place.clone(), self.objects.clone()) else { return None };
        Some(Box::new(move || address(&objects, &namespace, &name, port)))
    }

    pub(super) fn balancer(&self, place: &Destination, tls: Arc<ClientConfig>) -> Option<Balancer> {
        Some(Balancer { resolve: self.resolver(place)?, egress: self.egress.clone(), tls, pools: Mutex::default() })
    }
}

/// One connection pool for each endpoint of a Service.
pub(super) struct Balancer {
    resolve: Resolver,
    egress: Arc<Egress>,
    tls: Arc<ClientConfig>,
    /// With the time of the last call.
    pools: Mutex<HashMap<Endpoint, (Client, Instant)>>,
}

impl Balancer {
    pub fn pick(&self) -> Option<Client> {
        let (endpoint, now) = ((self.resolve)().ok()?, base::clock::monotonic());
        let mut pools = self.pools.lock();
        pools.retain(|_, (_, used)| now.duration_since(*used) < IDLE);
        let (client, used) = pools.entry(endpoint.clone()).or_insert_with(|| {
            (dial(builder(self.tls.clone()), self.egress.clone(), Network::Cluster, Box::new(move || Ok(endpoint.clone()))).build(), now)
        });
        *used = now;
        Some(client.clone())
    }
}

/// Bypasses `HTTPS_PROXY`: a proxy outside the cluster could not resolve a Service's name.
fn dial(builder: Builder, egress: Arc<Egress>, network: Network, resolve: Resolver) -> Builder {
    builder.proxies(Proxies::Direct).dialer(move |_, _| {
        let (resolved, egress) = (resolve(), egress.clone());
        async move {
            let (host, port) = resolved.map_err(io::Error::other)?;
            egress.connect(network, &host, port).await.map_err(|error| {
                let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
                io::Error::other(Cause::Dial { address, reason: outbound::describe_io(&error) })
            })
        }
    })
}

/// One of the service's pods; else its own address, behind which this machine's kube-proxy knows who answers.
fn address(objects: &Objects, namespace: &str, name: &str, port: u16) -> Result<(String, u16), Cause> {
    let refused = match endpoints::of_service(objects, Some(namespace), name, &port.to_string()) {
        Ok(found) => return Ok(found),
        Err(error) => error,
    };
    let service = objects.get::<api::core::v1::Service>(Some(namespace), name);
    let service = service.ok_or_else(|| Cause::Transport(format!("service {name:?} not found")))?;
    let spec = service.spec.as_ref();
    if let Some(host) = spec.filter(|spec| spec.type_.as_deref() == Some("ExternalName")).and_then(|spec| spec.external_name.clone()) {
        return Ok((host, port));
    }
    // A selector chooses pods: where none is ready, nobody is behind the address either.
    let is_chosen = spec.is_some_and(|spec| spec.selector.as_ref().is_some_and(|selector| !selector.is_empty()));
    let own = spec.and_then(|spec| spec.cluster_ip.clone()).filter(|ip| !is_chosen && !matches!(ip.as_str(), "" | "None"));
    own.map(|ip| (ip, port)).ok_or_else(|| Cause::Transport(refused.message().to_owned()))
}
