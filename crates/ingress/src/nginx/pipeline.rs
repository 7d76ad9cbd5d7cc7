//! Serves a request that matched an Ingress, in the order of nginx's phases.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::{SET_COOKIE, STRICT_TRANSPORT_SECURITY};
use http::{Method, StatusCode};
use http_body::Body;

use super::balancing::Balancing;
use super::redirects::{Rewritten, ToHttps};
use super::response::error_headers;
use super::snippet::{self, Effects, Snippet, Stage};
use super::{ClientAuth, Policy};
use crate::action::{Redirect, Share};
use crate::exchange::{Exchange, missing_backend};
use crate::external_name::{self, ExternalName};
use crate::proxy_protocol::Proxied;
use crate::response::{Reply, empty, plain, redirect};
use crate::routes::Backend;
use crate::state::View;
use crate::upstream::Failure;
use crate::{headers, hosts};

const ACME_PREFIX: &str = "/.well-known/acme-challenge";

/// One path of an Ingress, with what the other Ingresses of its host add.
pub struct Location {
    pub policy: Arc<Policy>,
    /// Its backend is the action's second share.
    pub canary: Option<Arc<Policy>>,
    pub client_auth: Vec<Arc<ClientAuth>>,
    pub server_snippets: Vec<Arc<Snippet>>,
    pub is_closed: bool,
}

impl Location {
    pub fn new(policy: &Arc<Policy>) -> Self {
        let client_auth = policy.client_auth.iter().cloned().collect();
        let server_snippets = policy.snippets.server.iter().cloned().collect();
        Self { policy: policy.clone(), canary: None, client_auth, server_snippets, is_closed: policy.closed.is_some() }
    }

    pub fn snippets(&self) -> impl Iterator<Item = &Snippet> {
        self.policy.snippets.iter().chain(self.server_snippets.iter().map(|snippet| &**snippet))
    }

    pub fn allows_passthrough(&self, peer: IpAddr, proxied: Option<Proxied>) -> bool {
        let real_ip = self.policy.global.as_ref().and_then(|global| global.real_ip.as_ref());
        let client = real_ip.map_or(peer, |real_ip| real_ip.stream_client(peer, proxied));
        !self.is_closed
            && self.client_auth.is_empty()
            && !self.snippets().any(Snippet::restricts)
            && self.policy.access.allows_address(client)
    }

    fn external_name<'v>(&self, view: &'v View, share: &Share) -> Option<(&'v Backend, &'v ExternalName)> {
        self.policy.global.as_ref().and_then(|_| view.external_names.get_key_value(share.backend.as_ref().ok()?))
    }

    /// An affinity cookie takes precedence over the canary's header and cookie, and those over its weight.
    fn choose<'a>(&'a self, request: &Exchange<'a>) -> Option<(&'a Share, &'a Balancing)> {
        let (action, headers, own) = (&*request.route.action, &request.head.headers, &self.policy.balancing);
        let (Some(Policy { canary: Some(canary), balancing, .. }), [main, other]) = (self.canary.as_deref(), &action.shares[..]) else {
            return Some((action.share()?, own));
        };
        let inherits = canary.is_sticky && matches!(own, Balancing::Cookie(_));
        let choices = [(main, own), (other, if inherits { own } else { balancing })];
        let bound = choices.into_iter().find(|(share, rule)| share.backend.as_ref().is_ok_and(|to| rule.is_bound_to(to, headers)));
        let is_ready = self.external_name(request.view, other).is_some()
            || request.targets(other).is_ok_and(|(_, targets)| !targets.addresses.is_empty());
        let is_selected = || canary.selects(headers).unwrap_or_else(|| action.share().is_some_and(|share| std::ptr::eq(share, other)));
        Some(if is_ready { bound.unwrap_or_else(|| choices[usize::from(is_selected())]) } else { choices[0] })
    }
}

pub async fn serve<'a>(location: &'a Location, request: &mut Exchange<'a>) -> Reply {
    let (location, mut snippets) = snippet::run(location, request);
    let policy = &*location.policy;
    if !policy.logs_access {
        request.delivery.record.log = None;
    }
    let mut response = respond(location, request, &mut snippets).await;
    if policy.response.intercepts(response.status()) && !location.is_closed {
        response = Box::pin(policy.response.error_page(request, response.status())).await.unwrap_or(response);
    }
    let sets_cookies = response.status().as_u16() < 400 || policy.access.external.as_ref().is_some_and(|auth| auth.always_sets_cookie);
    let headers = response.headers_mut();
    for cookie in request.auth_cookies.drain(..).filter(|_| sets_cookies) {
        headers.append(SET_COOKIE, cookie);
    }
    policy.cors.iter().for_each(|cors| cors.apply(&request.head.headers, headers));
    if let Some(hsts) = policy.global.as_ref().and_then(|global| global.hsts.as_ref()).filter(|_| request.downstream.is_tls) {
        headers.insert(STRICT_TRANSPORT_SECURITY, hsts.clone());
    }
    for (name, value) in &policy.response.headers {
        headers.insert(name, value.clone());
    }
    snippets.edit_response(Stage::Output, request, &mut response).map_or_else(Failure::response, |()| response)
}

async fn respond<'a>(location: &'a Location, request: &mut Exchange<'a>, snippets: &mut Effects<'a>) -> Reply {
    let policy = &*location.policy;
    // The rule's path decides, not the request's: otherwise this prefix would be a way past any Ingress's authentication.
    let is_acme = request.route.source.path.starts_with(ACME_PREFIX);
    if let Some(response) = respond_locally(location, request, snippets, is_acme) {
        return response;
    }
    let target = match snippets.target.take().map(Rewritten::Target).or_else(|| policy.redirects.rewrite(request)) {
        Some(Rewritten::Redirect(url)) => return redirect(StatusCode::FOUND, &url),
        Some(Rewritten::Target(target)) => Some(target),
        None => None,
    };
    if let Some(rejection) = policy.proxy.max_body.and_then(|limit| request.limit_body(limit)) {
        return rejection;
    }
    match policy.limits.admit(request.client, request.delivery.record.started) {
        Ok(permit) => request.delivery.permit = permit,
        Err(status) => return plain(status, "too many requests from this address"),
    }
    if let Err(failure) = snippets.edit_request(Stage::Input, request) {
        return failure.response();
    }
    if policy.access.is_restricted() || snippets.allows(request.client).is_some() {
        let rejection = Box::pin(policy.access.check(request, snippets, is_acme)).await;
        snippets.set_auth_variables(request);
        if let Some(rejection) = rejection {
            return rejection;
        }
    }
    proxy(location, request, snippets, target).await.unwrap_or_else(Failure::response)
}

fn respond_locally(location: &Location, request: &mut Exchange<'_>, snippets: &mut Effects<'_>, is_acme: bool) -> Option<Reply> {
    let policy = &*location.policy;
    if location.is_closed {
        return Some(plain(StatusCode::FORBIDDEN, "an access restriction cannot be enforced; see the events of the Ingress"));
    }
    match request.route.captures(request.head.uri.path()) {
        _ if snippets.response.is_some() => {}
        Some(captures) => request.captures = captures,
        None => return Some(plain(StatusCode::URI_TOO_LONG, "the path is too costly to match")),
    }
    if request.head.method == Method::OPTIONS
        && policy.cors.as_ref().is_some_and(|cors| cors.allowed_origin(&request.head.headers).is_some())
    {
        return Some(empty(StatusCode::NO_CONTENT));
    }
    if let Some(response) = snippets.response.take() {
        return location.client_auth.iter().find_map(|auth| auth.check(request)).or(Some(*response));
    }
    if let Some((code, url)) = &policy.redirects.fixed {
        return Some(redirect(*code, &url.expand(request)));
    }
    if !request.is_tls && !is_acme && requires_https(policy, request) {
        let (scheme, port) = (Some("https".into()), Some(request.state.https_port));
        return Some(request.redirect(&Redirect { scheme, port, code: StatusCode::PERMANENT_REDIRECT, ..Redirect::default() }));
    }
    location.client_auth.iter().filter(|_| !is_acme).find_map(|auth| auth.check(request))
}

fn requires_https(policy: &Policy, request: &Exchange<'_>) -> bool {
    // ingress-nginx also redirects a TLS host that has only the default certificate.
    let mut listed = policy.ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten()).flat_map(|tls| tls.hosts.iter().flatten());
    match policy.redirects.to_https {
        ToHttps::Never => false,
        ToHttps::Always => true,
        ToHttps::WithCertificate => {
            request.state.certificates.has(request.state.https_port, &request.host)
                || (policy.global.is_some() && listed.any(|host| hosts::common(&hosts::pattern(host), &request.host).is_some()))
        }
    }
}

/// Returns the current view if it buffered: pods may have been replaced during the upload.
async fn buffer(policy: &Policy, request: &mut Exchange<'_>) -> Result<Option<Arc<View>>, Failure> {
    // A gRPC stream may never end, and `appProtocol` selects gRPC without an annotation.
    if !policy.proxy.buffers_requests || request.body.is_end_stream() || request.header("content-type").starts_with("application/grpc") {
        return Ok(None);
    }
    Box::pin(request.buffer_body()).await?;
    Ok(Some(request.state.view.read().clone()))
}

async fn proxy<'a>(
    location: &'a Location,
    request: &mut Exchange<'a>,
    snippets: &Effects<'a>,
    target: Option<String>,
) -> Result<Reply, Failure> {
    let policy = &*location.policy;
    let Some((share, balancing)) = location.choose(request) else { return Ok(missing_backend(StatusCode::SERVICE_UNAVAILABLE)) };
    request.record_backend(share);
    let current = buffer(policy, request).await?;
    let view = current.as_deref().unwrap_or(request.view);
    let (external, mut hop, mut pool) = (location.external_name(view, share), None, policy.proxy.pool.as_ref());
    let resolved;
    let mut chosen = match external {
        Some((backend, name)) => {
            hop = Some(external_name::next_hop(&request.head.headers)?);
            resolved = Box::pin(name.targets(request.state, view)).await?;
            Some((backend, &resolved))
        }
        None => share.backend.as_ref().ok().and_then(|backend| view.targets.get_key_value(backend)),
    };
    if let Some(default) = policy.response.default_backend.as_ref().and_then(|backend| view.targets.get_key_value(backend))
        && chosen.is_none_or(|(_, targets)| targets.addresses.is_empty())
    {
        let description = error_headers(request, StatusCode::SERVICE_UNAVAILABLE);
        request.head.headers.extend(description);
        (chosen, pool) = (Some(default), None);
    }
    let Some((backend, targets)) = chosen else { return Ok(missing_backend(StatusCode::SERVICE_UNAVAILABLE)) };
    for (name, template) in &policy.proxy.headers {
        let value = template.expand(request);
        headers::set(&mut request.head.headers, name, &value);
    }
    (request.delivery.idle_timeout, request.delivery.bandwidth) = (policy.proxy.idle_timeout, policy.limits.bandwidth);
    let (preferred, fails_over) = balancing.preferred(backend, targets, request).map_or((None, true), |(pod, others)| (Some(pod), others));
    let pods = preferred.into_iter().chain(targets.in_turn().filter(move |pod| fails_over && Some(*pod) != preferred));
    snippets.edit_request(Stage::ToBackend, request)?;
    hop.into_iter().for_each(|(name, value)| headers::set(&mut request.head.headers, name, &value));
    let (mut response, pod) = request.proxy(target, targets, pool, pods).await?;
    snippets.edit_response(Stage::FromBackend, request, &mut response)?;
    policy.response.rewrite(request, response.headers_mut());
    if let Balancing::Cookie(affinity) = balancing
        && preferred != Some(pod)
        && let Some(cookie) = affinity.cookie(backend, targets, pod, request)
    {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}
