//! Finds the route for a request, removes what the client must not control, and serves it.

use std::net::IpAddr;

use connections::Connection;
use http::header::{HOST, HeaderName, HeaderValue, UPGRADE};
use http::uri::Authority;
use http::{Method, Request, Response, StatusCode, Uri, Version};
use http_body_util::{Either, Full};
use hyper::body::Incoming;

use crate::body::RequestBody;
use crate::exchange::{Exchange, missing_backend};
use crate::nginx::{self, ClientCertificate, Variables};
use crate::proxy_protocol::Proxied;
use crate::response::{Delivery, Reply, ResponseBody, plain};
use crate::routes::Question;
use crate::state::{State, View};
use crate::supervised::Spawner;
use crate::telemetry::RequestRecord;
use crate::upstream::Failure;
use crate::{headers, paths};

/// A client's connection.
pub struct Downstream {
    pub connection: Connection,
    pub spawner: Spawner,
    pub peer: IpAddr,
    pub port: u16,
    pub is_tls: bool,
    /// Ingresses are served here, not only Gateways.
    pub has_ingresses: bool,
    /// `None` unless the handshake requested one.
    pub certificate: Option<ClientCertificate>,
    pub proxied: Option<Proxied>,
    pub origin: [(HeaderName, HeaderValue); 4],
}

impl Downstream {
    pub fn new(connection: Connection, spawner: Spawner, peer: IpAddr, port: u16, is_tls: bool, has_ingresses: bool) -> Self {
        Self {
            connection,
            spawner,
            peer,
            port,
            is_tls,
            has_ingresses,
            certificate: None,
            proxied: None,
            origin: headers::origin(peer, port, is_tls),
        }
    }
}

/// A request from the proxy to one of its own routes.
#[derive(Clone, Copy)]
struct Subrequest<'a> {
    client: IpAddr,
    is_tls: bool,
    /// The only namespace that may respond.
    namespace: Option<&'a str>,
}

pub async fn forward(state: &State, downstream: &Downstream, request: Request<Incoming>) -> Response<ResponseBody> {
    let (request, view) = (request.map(RequestBody::new), state.view.read().clone());
    let entry = state.access_log.as_ref().map(|log| log.entry(downstream.peer, &request));
    let mut delivery = Delivery::new(RequestRecord::new(request.method(), request.body(), entry));
    let is_head = request.method() == Method::HEAD;
    let response = serve(route(state, &view, downstream, request, None, &mut delivery)).await;
    delivery.record.status = response.status().as_u16();
    delivery.record.route.get_or_insert_with(|| state.unrouted.clone());
    // hyper omits the body only in HTTP/1.
    response.map(|content| ResponseBody::new(if is_head { Either::Left(Full::default()) } else { content }, delivery))
}

/// Keeps the client's address, so that a tenant cannot borrow the node's to pass a source range.
pub fn subrequest<'a>(
    parent: &'a Exchange<'_>,
    request: Request<RequestBody>,
    is_tls: bool,
    namespace: Option<&'a str>,
) -> base::Boxed<'a, Reply> {
    let (&Exchange { state, view, downstream, client, .. }, record) = (parent, RequestRecord::new(request.method(), request.body(), None));
    Box::pin(async move {
        serve(route(state, view, downstream, request, Some(Subrequest { client, is_tls, namespace }), &mut Delivery::new(record))).await
    })
}

type Routed<'a> = Result<Exchange<'a>, (StatusCode, &'static str)>;

fn route<'a>(
    state: &'a State,
    view: &'a View,
    downstream: &'a Downstream,
    mut request: Request<RequestBody>,
    subrequest: Option<Subrequest<'_>>,
    delivery: &'a mut Delivery,
) -> Routed<'a> {
    let authority = validate(&mut request)?;
    // With a dot at its end it is the same name.
    let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
    let port = subrequest.map_or(downstream.port, |own| if own.is_tls { state.https_port } else { state.http_port });
    let upgrade = take_upgrade(&mut request);
    let (mut head, body) = request.into_parts();
    let question = Question { port, has_ingresses: downstream.has_ingresses, method: &head.method, uri: &head.uri, headers: &head.headers };
    let namespace = subrequest.and_then(|own| own.namespace);
    let route = view.routes.find(&host, &question).filter(|route| namespace.is_none_or(|wanted| route.source.namespace == wanted));
    let route = route.ok_or((StatusCode::NOT_FOUND, "no rule matches this request"))?;
    let forwarded = route.global().and_then(|global| global.real_ip.as_ref()?.client(downstream.peer, downstream.proxied, &head.headers));
    let (client, is_tls) = subrequest.map(|own| (own.client, Some(own.is_tls))).or(forwarded).unwrap_or((downstream.peer, None));
    let (is_tls, is_subrequest) = (is_tls.unwrap_or(downstream.is_tls), subrequest.is_some());
    delivery.record.route = route.metrics.clone().filter(|_| !is_subrequest);
    let variables = route.action.location.as_ref().and_then(|location| location.snippets().next()).map(|_| Box::new(Variables::new(&head)));
    headers::remove_hop_by_hop(&mut head.headers, upgrade.is_some());
    if head.version == Version::HTTP_2 {
        headers::join_cookies(&mut head.headers);
    }
    headers::drop_untrusted(&mut head.headers);
    let (captures, auth_cookies) = Default::default();
    Ok(Exchange {
        state,
        view,
        downstream,
        route,
        delivery,
        head,
        body,
        upgrade,
        authority,
        host,
        client,
        is_tls,
        is_subrequest,
        captures,
        auth_cookies,
        variables,
    })
}

/// Returns the host that the request names.
fn validate(request: &mut Request<RequestBody>) -> Result<Authority, (StatusCode, &'static str)> {
    let authority = request.uri().authority().cloned().or_else(|| request.headers().get(HOST)?.to_str().ok()?.parse().ok());
    let authority =
        authority.filter(|host| !host.as_str().contains('@')).ok_or((StatusCode::BAD_REQUEST, "the request has no valid host"))?;
    if request.method() == Method::CONNECT {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"));
    }
    if headers::has_unsupported_coding(request.headers()) {
        return Err((StatusCode::NOT_IMPLEMENTED, "unsupported Transfer-Encoding"));
    }
    // A backend or an authentication server that does not resolve dot segments would see another path than the one that matched.
    if let (path, true) = paths::plain(request.uri().path()) {
        *request.uri_mut() = with_path(request.uri(), &path).ok_or((StatusCode::BAD_REQUEST, "the path is not valid"))?;
    }
    Ok(authority)
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    // The new path may bring a query of its own.
    let separator = if path.contains('?') { '&' } else { '?' };
    headers::parse_target(&uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}{separator}{query}")))
}

async fn serve(mut routed: Routed<'_>) -> Reply {
    let request = match &mut routed {
        Ok(request) => request,
        Err((status, text)) => return plain(*status, text),
    };
    request.set_forwarding_headers();
    let route = request.route;
    match &route.action.location {
        Some(location) => nginx::serve(location, request).await,
        None => serve_with_filters(request).await.unwrap_or_else(Failure::response),
    }
}

async fn serve_with_filters(request: &mut Exchange<'_>) -> Result<Reply, Failure> {
    let route = request.route;
    let share = route.action.share();
    let filters = [Some(&route.action.filters), share.map(|share| &share.filters)];
    if filters.iter().flatten().any(|filters| filters.is_unknown) {
        return Ok(plain(StatusCode::INTERNAL_SERVER_ERROR, "the rule for this address has a filter that is not supported"));
    }
    if let Some(redirect) = filters.iter().flatten().find_map(|filters| filters.redirect.as_ref()) {
        return Ok(request.redirect(redirect));
    }
    let Some(share) = share else { return Ok(plain(StatusCode::INTERNAL_SERVER_ERROR, "the rule for this address has no backend")) };
    request.record_backend(share);
    let targets = match request.targets(share) {
        Ok((_, targets)) => targets,
        Err(status) => return Ok(missing_backend(status)),
    };
    if let Some(new) = share.filters.path.as_ref().or(route.action.filters.path.as_ref()) {
        request.head.uri = with_path(&request.head.uri, &route.renewed(new, request.head.uri.path())).ok_or(Failure::InvalidPath)?;
    }
    for filters in filters.iter().flatten() {
        filters.request.apply(&mut request.head.headers);
        if let Some(host) = &filters.host {
            request.head.headers.insert(HOST, host.clone());
        }
    }
    filters
        .iter()
        .flatten()
        .flat_map(|filters| &filters.mirrors)
        .filter(|mirror| mirror.is_due())
        .for_each(|mirror| request.mirror(mirror));
    let (mut response, _) = request.proxy(None, targets, None, targets.in_turn()).await?;
    filters.iter().flatten().for_each(|filters| filters.answer.apply(response.headers_mut()));
    Ok(response)
}

/// The client's side of a connection that it wants to use for another protocol.
fn take_upgrade(request: &mut Request<RequestBody>) -> Option<hyper::upgrade::OnUpgrade> {
    let asks = headers::tokens(request.headers()).any(|token| token.eq_ignore_ascii_case("upgrade"));
    // In a tunnel of HTTP/2 further requests would reach the pod, and no rule would see them.
    let is_http2 = |value: &HeaderValue| value.as_bytes().windows(3).any(|word| word.eq_ignore_ascii_case(b"h2c"));
    (asks && request.headers().contains_key(UPGRADE) && !request.headers().get_all(UPGRADE).iter().any(is_http2))
        .then(|| hyper::upgrade::on(request))
}
