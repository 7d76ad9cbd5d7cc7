//! Serves a request that matched an Ingress, in the order of nginx's phases.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::{SET_COOKIE, STRICT_TRANSPORT_SECURITY};
use http::{Method, StatusCode};

use super::balancing::Balancing;
use super::redirects::{Rewritten, ToHttps};
use super::response::error_headers;
use super::{ClientAuth, Policy};
use crate::action::{Redirect, Share};
use crate::exchange::{Exchange, missing_backend};
use crate::response::{Reply, empty, plain, redirect};
use crate::{headers, hosts};

const ACME_PREFIX: &str = "/.well-known/acme-challenge";

/// One path of an Ingress, with what the other Ingresses of its host add.
pub struct Location {
    pub policy: Arc<Policy>,
    /// Its backend is the action's second share.
    pub canary: Option<Arc<Policy>>,
    pub client_auth: Vec<Arc<ClientAuth>>,
    pub is_closed: bool,
}

impl Location {
    pub fn new(policy: &Arc<Policy>) -> Self {
        let client_auth = policy.client_auth.iter().cloned().collect();
        Self { policy: policy.clone(), canary: None, client_auth, is_closed: policy.closed.is_some() }
    }

    pub fn allows_passthrough(&self, peer: IpAddr) -> bool {
        // No header names the client of a TLS stream that a load balancer relays.
        let real_ip = self.policy.global.as_ref().and_then(|global| global.real_ip.as_ref());
        let client = if real_ip.is_some_and(|real_ip| real_ip.is_balancer(peer)) { super::real_ip::UNKNOWN } else { peer };
        !self.is_closed && self.client_auth.is_empty() && self.policy.access.allows_address(client)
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
        let is_ready = request.targets(other).is_ok_and(|(_, targets)| !targets.addresses.is_empty());
        let is_selected = || canary.selects(headers).unwrap_or_else(|| action.share().is_some_and(|share| std::ptr::eq(share, other)));
        Some(if is_ready { bound.unwrap_or_else(|| choices[usize::from(is_selected())]) } else { choices[0] })
    }
}

pub async fn serve<'a>(location: &'a Location, request: &mut Exchange<'a>) -> Reply {
    let policy = &*location.policy;
    if !policy.logs_access {
        request.delivery.record.log = None;
    }
    let mut response = respond(location, request).await;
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
    response
}

async fn respond<'a>(location: &'a Location, request: &mut Exchange<'a>) -> Reply {
    let policy = &*location.policy;
    // The rule's path decides, not the request's: otherwise this prefix would be a way past any Ingress's authentication.
    let is_acme = request.route.source.path.starts_with(ACME_PREFIX);
    if let Some(response) = respond_locally(location, request, is_acme) {
        return response;
    }
    let target = match policy.redirects.rewrite(request) {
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
    if policy.access.is_restricted()
        && let Some(rejection) = Box::pin(policy.access.check(request, is_acme)).await
    {
        return rejection;
    }
    proxy(location, request, target).await
}

fn respond_locally(location: &Location, request: &mut Exchange<'_>, is_acme: bool) -> Option<Reply> {
    let policy = &*location.policy;
    if location.is_closed {
        return Some(plain(StatusCode::FORBIDDEN, "an access restriction cannot be enforced; see the events of the Ingress"));
    }
    match request.route.captures(request.head.uri.path()) {
        Some(captures) => request.captures = captures,
        None => return Some(plain(StatusCode::URI_TOO_LONG, "the path is too costly to match")),
    }
    if request.head.method == Method::OPTIONS
        && policy.cors.as_ref().is_some_and(|cors| cors.allowed_origin(&request.head.headers).is_some())
    {
        return Some(empty(StatusCode::NO_CONTENT));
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

async fn proxy<'a>(location: &'a Location, request: &mut Exchange<'a>, target: Option<String>) -> Reply {
    let policy = &*location.policy;
    let Some((share, balancing)) = location.choose(request) else { return missing_backend(StatusCode::SERVICE_UNAVAILABLE) };
    request.record_backend(share);
    let (mut chosen, mut pool) = (request.targets(share), policy.proxy.pool.as_ref());
    if let Some(default) = policy.response.default_backend.as_ref().and_then(|backend| request.view.targets.get_key_value(backend))
        && !chosen.is_ok_and(|(_, targets)| !targets.addresses.is_empty())
    {
        let description = error_headers(request, StatusCode::SERVICE_UNAVAILABLE);
        request.head.headers.extend(description);
        (chosen, pool) = (Ok(default), None);
    }
    let (backend, targets) = match chosen {
        Ok(chosen) => chosen,
        Err(status) => return missing_backend(status),
    };
    for (name, template) in &policy.proxy.headers {
        let value = template.expand(request);
        headers::set(&mut request.head.headers, name, &value);
    }
    (request.delivery.idle_timeout, request.delivery.bandwidth) = (policy.proxy.idle_timeout, policy.limits.bandwidth);
    let (preferred, fails_over) = balancing.preferred(backend, targets, request).map_or((None, true), |(pod, others)| (Some(pod), others));
    let pods = preferred.into_iter().chain(targets.in_turn().filter(move |pod| fails_over && Some(*pod) != preferred));
    let (mut response, pod) = match request.proxy(target, targets, pool, pods).await {
        Ok(served) => served,
        Err(failure) => return failure.response(),
    };
    policy.response.rewrite(request, response.headers_mut());
    if let Balancing::Cookie(affinity) = balancing
        && preferred != Some(pod)
        && let Some(cookie) = affinity.cookie(backend, targets, pod, request)
    {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}
