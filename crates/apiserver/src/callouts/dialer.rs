//! Opens the connections of outbound requests, through the egress proxy of their network.

use std::io;

use outbound::{Builder, Cause, Proxies};

use super::{Callouts, Destination};
use crate::Objects;
use crate::egress::Network;
use crate::proxying::endpoints;

impl Callouts {
    /// Connects to the host of each URL.
    pub(super) fn dial_hosts(&self, builder: Builder, network: Network) -> Builder {
        let egress = self.egress.clone();
        builder.dialer(move |host, port| {
            let egress = egress.clone();
            async move { egress.connect(network, &host, port).await }
        })
    }

    /// A Service is never reached through `HTTPS_PROXY`: a proxy outside the cluster could not resolve its name.
    pub(super) fn dial_place(&self, builder: Builder, place: &Destination) -> Builder {
        let Destination::Service { namespace, name, port } = place.clone() else { return self.dial_hosts(builder, Network::ControlPlane) };
        let (objects, egress) = (self.objects.clone(), self.egress.clone());
        builder.proxies(Proxies::Direct).dialer(move |_, _| {
            let (resolved, egress) = (address(&objects, &namespace, &name, port), egress.clone());
            async move {
                let (host, port) = resolved.map_err(io::Error::other)?;
                egress.connect(Network::Cluster, &host, port).await.map_err(|error| {
                    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
                    io::Error::other(Cause::Dial { address, reason: outbound::describe_io(&error) })
                })
            }
        })
    }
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
