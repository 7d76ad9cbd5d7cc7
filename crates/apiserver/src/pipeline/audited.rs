//! Where all requests pass: who asks, whether they may, and what of it the audit log is told (apiserver/pkg/endpoints/filters).

use std::borrow::Cow;
use std::sync::Arc;

use api::StatusError;
use api::meta::v1::Status;
use bytes::Bytes;
use codec::Codec;
use futures::FutureExt;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_TYPE, Entry, HeaderMap, HeaderValue};
use http::request::Parts;
use http::{HeaderName, Response, StatusCode};
use http_body_util::BodyExt;
use serde_json::Value;

use super::{Core, call, convert, route, sub};
use crate::audit::{AUDIT_ID, Audit, Outcome, Stage, Trail};
use crate::auth::{ANONYMOUS, Attributes, Other, PeerCertificates, UserInfo};
use crate::record::Record;
use crate::transport::body::Body;
use crate::transport::held::Held;
use crate::transport::query::Query;
use crate::transport::response;
use crate::transport::tls::GoAway;

/// What a request is about, as far as its first line tells.
pub struct Asked {
    /// `None`: no resource.
    pub path: Option<route::Path>,
    pub query: Query,
    /// For authorization.
    pub verb: Cow<'static, str>,
}

impl Asked {
    pub fn of(parts: &Parts) -> Self {
        let (path, query) = (route::parse(parts.uri.path()), Query::parse(parts.uri.query()));
        let verb = match &path {
            Some(path) => verb(parts, path, &query).into(),
            None => parts.method.as_str().to_ascii_lowercase().into(),
        };
        Self { path, query, verb }
    }

    /// Whether the answer lasts as long as the client wants.
    pub fn is_long(&self) -> bool {
        self.path.as_ref().is_some_and(|path| self.verb == "watch" || path.subresource.as_deref().is_some_and(sub::is_connect))
    }

    pub fn attributes<'a>(&'a self, user: &'a UserInfo, raw: &'a str) -> Attributes<'a> {
        if let Some(path) = &self.path {
            return call::attributes(path, &self.verb, user, raw, &self.query);
        }
        Attributes::of_path(user, &self.verb, raw)
    }
}

/// The verb for authorization and dispatch.
pub fn verb(parts: &Parts, path: &route::Path, query: &Query) -> &'static str {
    match route::verb(&parts.method, path, query) {
        "watch" if path.subresource.as_deref().is_some_and(sub::is_connect) => "get",
        verb => verb,
    }
}

/// Whom the request acts as, once that is known and, where the policy wants it, written down.
pub async fn identify(core: &Core, parts: &mut Parts, asked: &Asked, record: &Arc<Record>) -> Result<Arc<UserInfo>, StatusError> {
    let Some(audit) = &core.audit else {
        let user = authenticate(core, parts).await?;
        let other = impersonate(core, parts, asked, &user).await?;
        return Ok(other.map_or(user, |other| other.user));
    };
    let received = base::clock::now();
    let attempted = attempted(parts);
    let user = match authenticate(core, parts).await {
        Ok(user) => user,
        Err(error) => {
            follow(audit, parts, asked, Arc::default(), received, record);
            if let Some(trail) = record.trail() {
                trail.answered(Outcome::failure(error.code(), attempted, None), None);
                record.report(Stage::ResponseStarted).await;
                trail.end();
            }
            return Err(error);
        }
    };
    follow(audit, parts, asked, user.clone(), received, record);
    let Some(trail) = record.trail() else {
        let other = impersonate(core, parts, asked, &user).await?;
        return Ok(other.map_or(user, |other| other.user));
    };
    if !record.report(Stage::RequestReceived).await {
        trail.end();
        return Err(StatusError::internal("failed to store audit event"));
    }
    if trail.is_long {
        parts.extensions.insert(Held::new(End { record: record.clone(), tasks: core.tasks.clone() }));
    }
    if trail.wants_response() {
        // What is packed cannot be written down.
        parts.headers.remove(ACCEPT_ENCODING);
    }
    let other = impersonate(core, parts, asked, &user).await?;
    if let Some(other) = &other {
        trail.impersonates(other.clone());
    }
    Ok(other.map_or(user, |other| other.user))
}

/// Permission to impersonate someone for reads must not extend to that user's exec sessions, which also begin with a GET.
async fn impersonate(core: &Core, parts: &Parts, asked: &Asked, user: &UserInfo) -> Result<Option<Other>, StatusError> {
    let attributes = asked.attributes(user, parts.uri.path());
    let Some(other) = core.auth.authenticator.impersonate(parts, &attributes).await? else { return Ok(None) };
    let is_stream = match (attributes.group, attributes.resource, attributes.subresource) {
        ("", "pods", "exec" | "attach" | "portforward") => true,
        ("", "nodes", "proxy") => stream::upgrade::requested(&parts.headers).is_some(),
        _ => false,
    };
    if is_stream && core.features.has(crate::proxying::STREAMS_NEED_CREATE) {
        core.auth.authenticator.impersonate(parts, &Attributes { verb: "create", ..attributes }).await?;
    }
    Ok(Some(other))
}

/// Also moves the request's connection out of the limit on unauthenticated connections.
async fn authenticate(core: &Core, parts: &mut Parts) -> Result<Arc<UserInfo>, StatusError> {
    let user = core.auth.authenticator.authenticate(parts).await;
    let is_authenticated = user.as_ref().is_ok_and(|user| user.name != ANONYMOUS);
    if !is_authenticated && let Some(GoAway(connection)) = parts.extensions.get::<GoAway>() {
        connection.cancel();
    }
    let user = user?;
    if let Some(connection) = parts.extensions.remove::<connections::Connection>().filter(|_| is_authenticated) {
        connection.authenticated_as(&user.name);
    }
    Ok(user)
}

fn follow(audit: &Arc<Audit>, parts: &Parts, asked: &Asked, user: Arc<UserInfo>, received: jiff::Timestamp, record: &Record) {
    let attributes = asked.attributes(&user, parts.uri.path());
    if let Some(trail) = Trail::new(audit, parts, &attributes, user.clone(), received, asked.is_long()) {
        record.follow(trail);
    }
}

/// By what somebody tried to say who they are (filters/authn_audit.go).
fn attempted(parts: &Parts) -> String {
    let scheme = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).and_then(|value| value.trim().split_once(' '));
    let scheme = scheme.map(|(scheme, _)| scheme.to_ascii_lowercase()).unwrap_or_default();
    let tried = [
        ("basic", scheme == "basic"),
        ("bearer", scheme == "bearer"),
        ("x509", parts.extensions.get::<PeerCertificates>().is_some_and(|peer| !peer.0.is_empty())),
    ];
    let tried: Vec<&str> = tried.into_iter().filter(|(_, is_tried)| *is_tried).map(|(name, _)| name).collect();
    match tried.as_slice() {
        [] => "Authentication failed, no credentials provided".into(),
        tried => format!("Authentication failed, attempted: {}", tried.join(", ")),
    }
}

/// Whether the caller may do what the request asks for; what decided is kept.
pub async fn authorize(core: &Core, asked: &Attributes<'_>, record: &Record) -> Result<(), StatusError> {
    let decision = core.auth.authorizer.authorize(asked).await;
    record.annotate("authorization.k8s.io/decision", if decision.is_allowed() { "allow" } else { "forbid" });
    record.annotate("authorization.k8s.io/reason", decision.reason());
    if decision.is_allowed() { Ok(()) } else { Err(crate::auth::forbidden(asked, decision.reason())) }
}

/// The end of a request whose handling panicked.
pub async fn panicked(record: &Record, panic: Box<dyn std::any::Any + Send>) -> Response<Body> {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let cause = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no reason is known".into());
    tracing::error!(cause, "handling a request panicked");
    if let Some(trail) = record.trail() {
        trail.answered(Outcome::failure(500, format!("APIServer panic'd: {cause}"), Some("InternalError")), None);
        record.report(Stage::Panic).await;
        trail.end();
    }
    response::text(500, "This request caused apiserver to panic. Look in the logs for details.\n")
}

/// Notes the answer. One that streams is followed to its end; `held` knows that of a connection that has changed its protocol.
pub async fn answered(core: &Core, record: &Arc<Record>, response: Response<Body>, held: Option<Held>) -> Response<Body> {
    let Some(trail) = record.trail() else { return response };
    let (mut parts, mut body) = response.into_parts();
    if let Ok(id) = HeaderValue::from_str(&trail.id) {
        parts.headers.insert(HeaderName::from_static(AUDIT_ID), id);
    }
    if trail.has_ended() {
        return Response::from_parts(parts, body);
    }
    if trail.wants_response() && !trail.is_long && matches!(body, Body::Chunks(_)) {
        match body.collect().await {
            Ok(whole) => body = whole.to_bytes().into(),
            Err(error) => return response::status(&StatusError::internal(error)),
        }
    }
    let (code, mut object) = (parts.status.as_u16(), None);
    if let Body::Full(Some(bytes)) = &body {
        object = told(&parts.headers, bytes, trail.wants_response());
    }
    let status = object.as_ref().filter(|object| object["kind"] == "Status");
    let status = status.and_then(|status| Status::decode_value(status).ok());
    trail.answered(status.map_or_else(|| Outcome::of(code), |status| Outcome::told(code, status)), object);
    if trail.is_long {
        record.report(Stage::ResponseStarted).await;
    }
    if matches!(body, Body::Full(_)) {
        if parts.status != StatusCode::SWITCHING_PROTOCOLS {
            record.report(Stage::ResponseComplete).await;
            trail.end();
        }
        return Response::from_parts(parts, body);
    }
    let held = held.unwrap_or_else(|| Held::new(End { record: record.clone(), tasks: core.tasks.clone() }));
    Response::from_parts(parts, body.holding(held))
}

/// Gives the answer an `Audit-Id`: that of its events, of the client, or a new one.
pub fn name(response: &mut Response<Body>, given: Option<HeaderValue>) {
    if let Entry::Vacant(place) = response.headers_mut().entry(AUDIT_ID) {
        let given = given.filter(|id| !id.is_empty());
        let id = given.or_else(|| {
            HeaderValue::from_str(
                uuid::Builder::from_random_bytes(rand::random()).into_uuid().hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()),
            )
            .ok()
        });
        if let Some(id) = id {
            // An answer never has so many headers that there is no place.
            _ = place.try_insert(id);
        }
    }
}

/// The object of an answer as JSON. Unless all are wanted, only a Status is looked at.
fn told(headers: &HeaderMap, bytes: &Bytes, is_wanted: bool) -> Option<Value> {
    let start = &bytes[..bytes.len().min(100)];
    if !is_wanted && !start.windows(6).any(|word| word == b"Status") {
        return None;
    }
    let media = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let json = match media.split(';').next().unwrap_or_default() {
        "application/json" => bytes.clone(),
        "application/yaml" => convert::from_yaml(bytes).ok()?.0,
        "application/vnd.kubernetes.protobuf" => convert::from_protobuf(bytes).ok()?,
        _ => return None,
    };
    // Documents that are no objects are not kept, as in upstream.
    serde_json::from_slice(&json).ok().filter(|value: &Value| value.get("kind").is_some())
}

/// Writes down the end of an answer when it is dropped: sent whole, or given up by the client.
struct End {
    record: Arc<Record>,
    tasks: base::Tasks,
}

impl Drop for End {
    fn drop(&mut self) {
        if self.record.trail().is_none_or(Trail::has_ended) {
            return;
        }
        let record = self.record.clone();
        let mut report = Box::pin(async move {
            record.report(Stage::ResponseComplete).await;
        });
        // Files take it at once; only a server has to be waited for.
        if (&mut report).now_or_never().is_none() {
            self.tasks.spawn("apiserver-audit-end", report);
        }
    }
}
