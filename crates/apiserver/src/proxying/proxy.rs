//! `proxy` of pods, services and nodes: any HTTP request to a port inside the cluster.

use std::net::IpAddr;

use api::core::v1::{Node, Pod};
use api::{Reason, StatusError};
use http::header::{HOST, HeaderValue, LOCATION};
use http::{Method, Request, Response, StatusCode};

use super::dial::Target;
use super::endpoints::{self, is_allowed};
use super::forward;
use super::through::{Through, forwarded};
use crate::auth::PeerAddress;
use crate::effects::bootstrap::advertised;
use crate::pipeline::Call;
use crate::transport::body::{Body, RequestBody};

pub async fn serve(call: &Call, mut request: Request<RequestBody>) -> Result<Response<Body>, StatusError> {
    let is_upgrade = stream::upgrade::requested(request.headers()).is_some();
    if let Some(redirect) = to_the_root(call).filter(|_| !is_upgrade) {
        return Ok(redirect);
    }
    let wanted = Wanted::parse(call.name())?;
    let target = match call.info().resource {
        "pods" => pod(call, &wanted).await?,
        "services" => service(call, &wanted).await?,
        _ => node(call, &wanted, is_upgrade).await?,
    };
    let path = if call.path.rest.is_empty() { "/" } else { call.path.rest.as_str() };
    let uri = call.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    *request.uri_mut() = uri.parse().map_err(StatusError::internal)?;
    let prefix = call.uri.path().strip_suffix(call.path.rest.as_str()).unwrap_or_default();
    let own_host = call.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = own_host.or(call.uri.authority().map(|authority| authority.as_str())).unwrap_or_default();
    let through = Through::new(prefix, host, target.authority());
    let client = request.extensions().get::<PeerAddress>().map(|peer| peer.0.ip());
    forwarded(request.headers_mut(), &format!("{prefix}{path}"), client);
    let answer = forward::relay(&call.core, &target, request, Some(host)).await;
    let answer = answer
        .map_err(|error| StatusError::new(Reason::ServiceUnavailable, format!("error trying to reach service: {}", error.message())))?;
    Ok(through.answer(&call.method, answer))
}

/// Relative links of a page below `.../proxy` without a slash would lead elsewhere (proxyRedirectsforRootPath in util/proxy/upgradeaware.go).
fn to_the_root(call: &Call) -> Option<Response<Body>> {
    if !call.path.rest.is_empty() || !matches!(call.method, Method::GET | Method::HEAD) {
        return None;
    }
    let query = call.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let location = HeaderValue::from_str(&format!("{}/{query}", call.uri.path())).ok()?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}

fn check_address(address: &str) -> Result<(), StatusError> {
    if address.parse().is_ok_and(is_allowed) { Ok(()) } else { Err(StatusError::bad_request("address not allowed")) }
}

/// `[SCHEME:]NAME[:PORT]`.
#[derive(Debug, PartialEq, Eq)]
struct Wanted {
    is_https: bool,
    name: String,
    port: String,
}

impl Wanted {
    fn parse(text: &str) -> Result<Self, StatusError> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts.as_slice() {
            [name] => ("", *name, ""),
            [name, port] => ("", *name, *port),
            [scheme, name, port] => (*scheme, *name, *port),
            _ => return Err(StatusError::bad_request(format!("invalid proxy request {text:?}"))),
        };
        if !matches!(scheme, "" | "http" | "https") || name.is_empty() {
            return Err(StatusError::bad_request(format!("invalid proxy request {text:?}")));
        }
        Ok(Self { is_https: scheme == "https", name: name.to_owned(), port: port.to_owned() })
    }

    fn number(&self) -> Option<u16> {
        self.port.parse().ok()
    }
}

fn target(call: &Call, host: String, port: u16, is_https: bool) -> Target {
    let kubelets = &call.core.kubelets;
    kubelets.reach(host, port, is_https.then(|| kubelets.unverified.clone()))
}

async fn pod(call: &Call, wanted: &Wanted) -> Result<Target, StatusError> {
    let pod: Pod = call.core.objects.read(call.namespace(), &wanted.name).await?.ok_or_else(|| call.not_found(&wanted.name))?;
    let ip = pod.status.and_then(|s| s.pod_ip).unwrap_or_default();
    check_address(&ip)?;
    let containers = pod.spec.map(|s| s.containers).unwrap_or_default();
    let mut ports = containers.iter().flat_map(|c| c.ports.iter().flatten());
    let port = match (wanted.number(), wanted.port.as_str()) {
        (Some(number), _) => number,
        (None, "") => ports.next().and_then(|p| u16::try_from(p.container_port).ok()).unwrap_or(if wanted.is_https { 443 } else { 80 }),
        (None, name) => {
            let found = ports.find(|p| p.name.as_deref() == Some(name)).and_then(|p| u16::try_from(p.container_port).ok());
            found.ok_or_else(|| StatusError::bad_request(format!("the pod has no port {name:?}")))?
        }
    };
    Ok(target(call, ip, port, wanted.is_https))
}

async fn service(call: &Call, wanted: &Wanted) -> Result<Target, StatusError> {
    let (host, port) = endpoints::of_service(&call.core.objects, call.namespace(), &wanted.name, &wanted.port)?;
    Ok(target(call, host, port, wanted.is_https))
}

/// The kubelet, or another port of the node.
async fn node(call: &Call, wanted: &Wanted, is_upgrade: bool) -> Result<Target, StatusError> {
    let node: Node = call.core.objects.read(None, &wanted.name).await?.ok_or_else(|| call.not_found(&wanted.name))?;
    let kubelet = call.core.kubelets.target(&node)?;
    let port = if wanted.port.is_empty() { Some(kubelet.port) } else { wanted.number() };
    let port = port.ok_or_else(|| StatusError::bad_request(format!("{:?} is not a port number", wanted.port)))?;
    if port != kubelet.port {
        let ip = resolve(&kubelet.host, is_allowed).await?;
        return Ok(target(call, ip.to_string(), port, wanted.is_https));
    }
    // A kubelet upgrades only exec, attach and port-forward, and sees our credentials instead of the caller's.
    if is_upgrade {
        super::authorize_stream(call).await?;
    }
    // On a host without a routable address, the API server and its kubelet share a local one.
    let is_ours = |ip: IpAddr| advertised(&call.core.options).map_or(ip.is_loopback(), |own| own == ip);
    resolve(&kubelet.host, |ip| is_allowed(ip) || is_ours(ip)).await?;
    Ok(kubelet)
}

/// The host's first address, provided that all of them are allowed.
async fn resolve(host: &str, allows: impl Fn(IpAddr) -> bool) -> Result<IpAddr, StatusError> {
    let found = tokio::net::lookup_host((host, 0)).await;
    let found = found.map_err(|cause| StatusError::bad_request(format!("the node's address {host:?}: {cause}")))?;
    let found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
    found.first().copied().filter(|_| found.iter().all(|ip| allows(*ip))).ok_or_else(|| StatusError::bad_request("address not allowed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<(bool, &str, &str)>) {
        let seen = Wanted::parse(text).ok();
        let expected = expected.map(|(is_https, name, port)| Wanted { is_https, name: name.into(), port: port.into() });
        assert_eq!(seen, expected, "{text}");
    }

    #[test]
    fn addresses_that_may_be_named() {
        let check = |ip: &str, expected: bool| assert_eq!(check_address(ip).is_ok(), expected, "{ip}");
        check("10.244.0.5", true);
        check("fd00::5", true);
        for ip in
            ["", "localhost", "127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::", "224.0.0.1", "ff02::1", "fe80::1", "255.255.255.255"]
        {
            check(ip, false);
        }
    }

    #[test]
    fn names() {
        check("a", Some((false, "a", "")));
        check("a:80", Some((false, "a", "80")));
        check("https:a:web", Some((true, "a", "web")));
        check("ftp:a:1", None);
        check("a:b:c:d", None);
    }
}
