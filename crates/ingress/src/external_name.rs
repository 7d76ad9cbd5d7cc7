//! Backends that are ExternalName Services. A tenant chooses the name and the request leaves from a node, so the name must not lead
//! to a node's own services or past a NetworkPolicy.

use std::net::IpAddr;
use std::sync::Arc;

use api::IntOrString;
use api::core::v1::Service;
use http::HeaderMap;

use crate::resolver::{Resolver, service_of};
use crate::routes::{Backend, Port};
use crate::state::{State, View};
use crate::targets::{Targets, port_of};
use crate::upstream::Failure;

/// On a Service: the namespaces, or `*`, whose ExternalName Services may lead to it despite NetworkPolicies.
const SHARE_ANNOTATION: &str = "oxikube.io/share-with";
/// RFC 8586. A name may lead back to this controller through a load balancer.
const LOOP_HEADER: &str = "cdn-loop";
const LOOP_TOKEN: &str = "oxikube";
const MAX_HOPS: usize = 3;

#[derive(Clone)]
pub enum ExternalName {
    Service(Backend),
    Host(Arc<Resolver>),
}

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error("only the classes of --ingress-nginx-class serve those")]
    Class,
    #[error("disable-svc-external-name is set")]
    Disabled,
    #[error("it has no port {0}")]
    Port(Port),
    #[error("its target {}/{} is missing, has no port {} or is an ExternalName too", .0.namespace, .0.service, .0.port)]
    Target(Backend),
    #[error("it could bypass NetworkPolicies. To allow it: kubectl -n {} annotate service {} {SHARE_ANNOTATION}={from}", .to.namespace, .to.service)]
    NotShared { from: String, to: Backend },
}

pub fn name_of(service: &Service) -> Option<&str> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"))?;
    Some(spec.external_name.as_ref()?.trim_end_matches('.'))
}

pub fn is_shared(service: &Service, namespace: &str) -> bool {
    let list = service.metadata.annotations.as_ref().and_then(|all| all.get(SHARE_ANNOTATION));
    list.is_some_and(|list| list.split(',').any(|name| ["*", namespace].contains(&name.trim())))
}

/// The addresses that kube-proxy forwards to the Service's pods.
pub fn addresses_of(service: &Service) -> Vec<IpAddr> {
    let declared = service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().chain(&spec.external_ips)).flatten();
    let assigned = service.status.iter().filter_map(|status| status.load_balancer.as_ref()?.ingress.as_ref()).flatten();
    declared.chain(assigned.filter_map(|entry| entry.ip.as_ref())).filter_map(|ip| ip.parse().ok()).collect()
}

/// The header that counts one more pass through an oxikube controller.
pub fn next_hop(request: &HeaderMap) -> Result<(&'static str, String), Failure> {
    let values = request.get_all(LOOP_HEADER).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let hops = values.chain([LOOP_TOKEN.into()]).collect::<Vec<_>>().join(", ");
    if hops.matches(LOOP_TOKEN).count() > MAX_HOPS { Err(Failure::Loop) } else { Ok((LOOP_HEADER, hops)) }
}

impl ExternalName {
    /// As in ingress-nginx, the Service need not list the port, and a numeric `targetPort` takes precedence.
    pub fn new(name: &str, service: &Service, wanted: &Port, cluster_domain: &str) -> Result<Self, Refusal> {
        let number = match (port_of(service, wanted).map(|port| (&port.target_port, port.port)), wanted) {
            (Some((&Some(IntOrString::Int(number)), _) | (_, number)), _) | (None, &Port::Number(number)) => u16::try_from(number).ok(),
            _ => None,
        };
        let port = number.ok_or_else(|| Refusal::Port(wanted.clone()))?;
        Ok(service_of(name, port, cluster_domain).map_or_else(|| Self::Host(Arc::new(Resolver::new(name, port))), Self::Service))
    }

    pub async fn targets(&self, state: &State, view: &View) -> Result<Targets, Failure> {
        let mut targets = match self {
            Self::Service(backend) => view.targets.get(backend).ok_or(Failure::NoPods)?.for_one_request(),
            Self::Host(resolver) => {
                let resolved = resolver.resolve().await;
                if resolved.addresses.is_empty() {
                    return Err(Failure::Dns);
                }
                if !resolved.is_outside(state, view) || resolved.addresses.iter().any(|address| view.services.contains(&address.ip())) {
                    return Err(Failure::Forbidden);
                }
                Targets::outside(resolved.addresses.clone())
            }
        };
        targets.addresses.sort_unstable();
        if targets.addresses.iter().any(|address| view.nodes.contains(&address.ip())) { Err(Failure::Forbidden) } else { Ok(targets) }
    }
}
