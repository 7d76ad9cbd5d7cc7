//! The one pipeline: authenticate, authorize, limit, then a function per verb. Must not know single kinds.

mod audited;
mod body;
mod call;
mod certificates;
pub mod cluster_id;
mod components;
pub(crate) mod convert;
mod create;
mod defaults;
mod delete;
mod encode;
mod frames;
mod get;
mod limits;
mod list;
mod options;
mod ownership;
mod patch;
mod pieces;
mod review;
pub mod route;
mod secrets_encryption;
mod select;
mod stages;
mod sub;
mod undecodable;
mod update;
mod watch;
mod write;

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::{Reason, StatusError};
use futures::FutureExt;
use http::{Method, Request, Response};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use audited::Asked;
pub use call::Call;
pub use convert::between;
pub use delete::purge;
pub use stages::{Step, admit};
pub use write::now;

use crate::admission::Admission;
use crate::aggregation::Aggregation;
use crate::audit::{AUDIT_ID, Audit};
use crate::auth::{Attributes, Auth, UserInfo};
use crate::cache::{Cache, Objects};
use crate::callouts::Callouts;
use crate::definitions::Tables;
use crate::effects::{Effects, Leases};
use crate::fairness::{self, Assignment, Fairness, Width};
use crate::metrics::{Course, Labels, Metrics};
use crate::options::Options;
use crate::recent_clients::{self, RecentClients};
use crate::record::Record;
use crate::storage::{Storage, rotation};
use crate::table::Resource;
use crate::traces::Traces;
use crate::transport::body::{Body, RequestBody};
use crate::transport::edge::Edge;
use crate::transport::held::Held;
use crate::transport::negotiate::{Media, Shape, View};
use crate::transport::query::Query;
use crate::transport::response::{self, method_not_allowed, not_in_group};
use crate::transport::websocket;

/// All that requests share.
pub struct Core {
    pub options: Options,
    pub features: api::features::Features,
    /// The store of all that is in no other.
    pub storage: Arc<Storage>,
    pub rotation: rotation::Rotation,
    pub table: Arc<Tables>,
    pub cache: Arc<Cache>,
    pub objects: Objects,
    pub auth: Auth,
    /// `None`: nothing is written down.
    pub audit: Option<Arc<Audit>>,
    /// `None`: requests leave no traces.
    pub traces: Option<Traces>,
    pub admission: Admission,
    pub callouts: Arc<Callouts>,
    pub aggregation: Arc<Aggregation>,
    pub effects: Effects,
    pub leases: Leases,
    pub metrics: Metrics,
    pub edge: Edge,
    pub diagnostics: serve::Diagnostics,
    /// `None` if the APIServerIdentity gate is off.
    pub identity: Option<crate::identity::ServerIdentity>,
    pub peers: crate::aggregation::Peers,
    pub recent_clients: RecentClients,
    pub fairness: Arc<Fairness>,
    pub pace: fairness::Pace,
    pub discovery: crate::discovery::Discovery,
    pub health: crate::discovery::health::Health,
    pub kubelets: crate::proxying::Kubelets,
    pub usage: crate::resource_metrics::Usage,
    /// Streams that outlive their request.
    pub tasks: base::Tasks,
    /// Open connections.
    pub connections: tokio_util::task::TaskTracker,
    /// Cancelled when the server stops: watches end, connections take no more requests.
    pub stop: CancellationToken,
}

/// Answers one request. Never fails: an error is a Status.
pub async fn handle(core: Arc<Core>, request: Request<RequestBody>) -> Response<Body> {
    let started = base::clock::monotonic();
    let (audit_id, origin) = (request.headers().get(AUDIT_ID).cloned(), core.edge.origin(&request));
    if let Some(mut response) = Edge::preflight(request.method(), origin.as_ref()) {
        core.edge.finish(origin, &mut response);
        return response;
    }
    let trace = core.traces.as_ref().map(|traces| (traces, Traces::begin(&request)));
    let mut seen = Seen::default();
    let record = Arc::new(Record::default());
    let served = AssertUnwindSafe(serve(&core, request, &mut seen, &record)).catch_unwind().await;
    let mut response = match served {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => response::status(&error),
        Err(panic) => audited::panicked(&record, panic).await,
    };
    if seen.is_pretty {
        response::indent_error(&mut response);
    }
    let mut response = audited::answered(&core, &record, response, seen.held.take()).await;
    let place = std::mem::take(&mut seen.place);
    place.tell(&mut response);
    audited::name(&mut response, audit_id);
    core.edge.finish(origin, &mut response);
    if let Some((traces, begun)) = trace {
        traces.end(begun, seen.is_trusted, &response);
    }
    let is_long = seen.is_long;
    if let Some(labels) = &seen.labels {
        let course = Course {
            code: response.status().as_u16(),
            is_dry_run: seen.is_dry_run,
            is_long,
            is_ended: seen.is_ended,
            took: started.elapsed(),
            waited: seen.waited + record.waited(),
        };
        response = core.metrics.answered(labels, &course, response);
    }
    if is_long { response } else { place.hold(response, core.options.request_timeout, &core.tasks) }
}

async fn serve(
    core: &Arc<Core>,
    request: Request<RequestBody>,
    seen: &mut Seen,
    record: &Arc<Record>,
) -> Result<Response<Body>, StatusError> {
    let (mut parts, body) = request.into_parts();
    if let Some(json) = cluster_id::check(&core.objects, core.options.node_gate.as_deref(), parts.uri.path(), &parts.headers)? {
        return Ok(response::json(200, bytes::Bytes::from(json)));
    }
    let asked = Asked::of(&parts);
    seen.is_pretty = crate::transport::negotiate::is_pretty(&parts.headers, &asked.query);
    let user = audited::identify(core, &mut parts, &asked, record).await?;
    seen.held = Held::of(&parts.extensions);
    seen.is_trusted = core.traces.is_some() && (user.is_in("system:masters") || user.is_in("system:monitoring"));
    let attributes = asked.attributes(&user, parts.uri.path());
    if let Some(refusal) = take_place(core, &asked, &attributes, seen).await {
        return Ok(refusal);
    }
    audited::authorize(core, &attributes, record).await?;
    if asked.path.is_none() {
        time_limit(core, &asked.query)?;
    }
    let Asked { path: Some(path), query, verb: Cow::Borrowed(verb) } = asked else {
        if parts.uri.path() == rotation::PATH {
            return secrets_encryption::serve(core, &parts.method).boxed().await;
        }
        return non_resource(core.clone(), &user, Request::from_parts(parts, body)).await;
    };
    if let Some(extension) = core.aggregation.find(&path.group, &path.version) {
        return extension.serve(core, &user, Request::from_parts(parts, body)).boxed().await;
    }
    let Some(resource) = core.table.now().find(&path.group, &path.version, &path.resource).cloned() else {
        return core.peers.serve(core, &user, &path, Request::from_parts(parts, body)).boxed().await;
    };
    core.recent_clients.record(&resource, &user, &parts);
    seen.labels = Some(Labels::of(&resource, &path, verb));
    seen.is_dry_run = query.has("dryRun");
    if !fits_scope(&resource, &path, verb) {
        return Ok(not_in_group(&path.group));
    }
    let connects = path.subresource.as_deref().is_some_and(sub::is_connect);
    // Its verb for authorization is that of a GET, but nothing is there for it.
    if parts.method == Method::HEAD && !connects {
        return Err(method_not_allowed());
    }
    let view = match View::negotiate(&parts.headers, &query, |media, shape| has_form(&resource, &path, media, shape)) {
        Some(view) => view,
        None if connects => View::JSON,
        None => return Err(response::not_acceptable()),
    };
    let mut call = Call {
        core: core.clone(),
        resource,
        path,
        verb,
        method: parts.method.clone(),
        uri: parts.uri.clone(),
        headers: std::mem::take(&mut parts.headers),
        query,
        user,
        view,
        record: record.clone(),
    };
    if connects {
        seen.is_long = true;
        parts.headers.clone_from(&call.headers);
        let answer = sub::connect(&mut call, Request::from_parts(parts, body)).boxed().await?;
        return Ok(warned(&call, seen, Ok(answer)));
    }
    if verb == "watch" {
        seen.is_long = true;
        check_verb(&call)?;
        let websocket = websocket::Asked::take(&call.headers, &mut parts)?;
        let answer = watch::watch(&call, websocket).boxed().await;
        return Ok(warned(&call, seen, answer));
    }
    let limit = time_limit(core, &call.query)?;
    let _count = core.metrics.count_inflight(verb);
    let answered = tokio::time::timeout(limit, dispatch(&mut call, body)).await;
    seen.is_ended = answered.is_err();
    Ok(warned(&call, seen, answered.unwrap_or_else(|_| Err(timed_out(verb)))))
}

/// The answer with its warnings, a refusal too: they may say what led to it.
fn warned(call: &Call, seen: &Seen, answer: Result<Response<Body>, StatusError>) -> Response<Body> {
    let mut response = answer.unwrap_or_else(|error| response::status(&error));
    let deprecated = call.info().deprecated;
    if let Some(labels) = seen.labels.as_ref().filter(|_| deprecated.is_some()) {
        call.core.metrics.outdated(labels);
    }
    let warnings = call.record.warnings();
    response::warn(&mut response, deprecated.into_iter().chain(warnings.iter().map(String::as_str)));
    response
}

/// Waits until the request may run; the answer for one that may not.
async fn take_place(core: &Core, asked: &Asked, attributes: &Attributes<'_>, seen: &mut Seen) -> Option<Response<Body>> {
    // Streams that no list begins hold no seat.
    if asked.is_long() && asked.verb != "watch" {
        return None;
    }
    let came = base::clock::monotonic();
    let entered = core.fairness.enter(attributes, |most| width(core, attributes, &asked.query, most)).await;
    seen.waited = came.elapsed();
    seen.is_ended = entered.is_err();
    seen.place = entered.unwrap_or_else(|place| place);
    if !seen.is_ended {
        return None;
    }
    if let (Some(path), Cow::Borrowed(verb)) = (&asked.path, &asked.verb)
        && let Some(resource) = core.table.now().find(&path.group, &path.version, &path.resource)
    {
        seen.labels = Some(Labels::of(resource, path, verb));
    }
    Some(seen.place.refusal())
}

/// How many seats the request takes; what other servers do costs this one little.
fn width(core: &Core, asked: &Attributes<'_>, query: &Query, most: usize) -> Width {
    if !asked.is_resource || asked.verb == "get" {
        return Width::ONE;
    }
    let table = core.table.now();
    let resource = table.find(asked.group, asked.version, asked.resource);
    resource
        .and_then(|resource| resource.collection.as_ref())
        .map_or(Width::ONE, |held| Width::of(asked, query, held, most, &core.features))
}

/// A function per verb. Each is boxed by itself: together they would make every request as large as the largest.
async fn dispatch(call: &mut Call, body: RequestBody) -> Result<Response<Body>, StatusError> {
    let bytes = match call.verb {
        "get" | "list" => bytes::Bytes::new(),
        _ => body::read(body).await?,
    };
    if matches!(call.verb, "create" | "update" | "patch") {
        options::check(call)?;
    }
    if call.path.subresource.is_some() {
        return sub::serve(call, &bytes).boxed().await;
    }
    check_verb(call)?;
    if call.resource.collection.is_none() {
        return review::serve(call, &bytes).boxed().await;
    }
    if defaults::is_candidate(call) { defaults::serve(call, &bytes).boxed().await } else { by_verb(call, &bytes).await }
}

async fn by_verb(call: &mut Call, bytes: &bytes::Bytes) -> Result<Response<Body>, StatusError> {
    match call.verb {
        "get" => get::get(call).boxed().await,
        "list" => list::list(call).boxed().await,
        "create" => create::create(call, bytes).boxed().await,
        "update" => update::update(call, bytes).boxed().await,
        "patch" => patch::patch(call, bytes).boxed().await,
        "delete" => delete::delete(call, bytes).boxed().await,
        "deletecollection" => delete::delete_collection(call, bytes).boxed().await,
        _ => Err(method_not_allowed()),
    }
}

fn check_verb(call: &Call) -> Result<(), StatusError> {
    // A create has no name in its path, and an update has one.
    let misplaced = (call.verb == "create" && call.path.name.is_some())
        || (matches!(call.verb, "update" | "patch") && call.path.name.is_none())
        || (matches!(call.verb, "create" | "deletecollection") && call.info().is_namespaced() && call.path.namespace.is_none());
    let reviews = call.resource.collection.is_none() && call.verb == "create";
    if call.verb == "create" && create::is_ending(call) {
        return Err(StatusError::new(api::Reason::MethodNotAllowed, create::ENDING));
    }
    if call.info().verbs.contains(&call.verb) && (!misplaced || reviews) { Ok(()) } else { Err(method_not_allowed()) }
}

/// What can be sent of a resource or part of it. Reviews and calls (binding, eviction, token) have no Table: who accepts nothing else gets 406, as upstream,
/// where their storage converts to none.
fn has_form(resource: &Resource, path: &route::Path, media: Media, shape: Shape) -> bool {
    let is_known = |api_version: &str, kind: &str| media != Media::Protobuf || kinds::proto::is_known(api_version, kind);
    match shape {
        Shape::Object => is_known(&resource.api_version, resource.info().kind),
        Shape::Metadata => is_known("meta.k8s.io/v1", "PartialObjectMetadata"),
        Shape::Table(_) => {
            let is_call = path.subresource.as_deref().is_some_and(|part| matches!(part, "binding" | "eviction" | "token"));
            media != Media::Protobuf && resource.info().verbs.contains(&"list") && !is_call
        }
    }
}

/// Namespaced kinds are below a namespace, except for lists of all; others never are.
fn fits_scope(resource: &Resource, path: &route::Path, verb: &str) -> bool {
    match (resource.info().is_namespaced(), &path.namespace) {
        (true, None) => path.name.is_none() && matches!(verb, "list" | "watch" | "create" | "deletecollection"),
        (false, Some(_)) => false,
        _ => true,
    }
}

/// What the client asks for by `timeout=30s`, but never more than --request-timeout (apiserver/pkg/endpoints/filters/request_deadline.go).
fn time_limit(core: &Core, query: &Query) -> Result<Duration, StatusError> {
    let longest = Some(core.options.request_timeout).filter(|limit| !limit.is_zero()).unwrap_or(Duration::MAX);
    let Some(text) = query.text("timeout") else { return Ok(longest) };
    let asked = base::duration::parse(text)
        .map_err(|reason| StatusError::bad_request(format!("invalid timeout specified in the request URL, parse error: {reason}")))?;
    Ok(if asked.is_zero() { longest } else { asked.min(longest) })
}

fn timed_out(verb: &str) -> StatusError {
    StatusError::new(Reason::Timeout, format!("Timeout: request did not complete within the allotted timeout: {verb}"))
}

/// Paths that name no resource: discovery, health, metrics, version, keys.
async fn non_resource(core: Arc<Core>, user: &UserInfo, request: Request<RequestBody>) -> Result<Response<Body>, StatusError> {
    // Apart: a body cannot be shared while others are waited for.
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    // Its description is the other server's too.
    if let Some(extension) = core.aggregation.find_path(path.strip_prefix("/openapi/v3").unwrap_or(path)) {
        return extension.serve(&core, user, Request::from_parts(parts, body)).boxed().await;
    }
    if let Some(rest) = path.strip_prefix("/debug/flags") {
        let bytes = body::read(body).boxed().await?;
        return Ok(crate::discovery::pages::debug_flags(&core, &parts.method, rest, &bytes));
    }
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        return Err(method_not_allowed());
    }
    if path == recent_clients::PATH {
        return Ok(response::json(200, serde_json::to_vec(&core.recent_clients.report()).map_err(StatusError::internal)?));
    }
    // Our kubectl caches the list, to fail over when this server is down.
    let servers = core.identity.as_ref().filter(|_| path == "/api").and_then(|identity| identity.server_list(&core.objects));
    let mut response = crate::discovery::serve(core, Request::from_parts(parts, ())).boxed().await?;
    response.headers_mut().extend(servers.map(|list| (http::HeaderName::from_static("oxikube-api-servers"), list)));
    Ok(response)
}

/// What is learnt about a request while it is served, for the metrics and the audit log.
#[derive(Default)]
struct Seen {
    labels: Option<Labels>,
    is_pretty: bool,
    is_dry_run: bool,
    is_long: bool,
    /// The server gave the request up, or did not begin it.
    is_ended: bool,
    /// Whether the user may have others trace what he does.
    is_trusted: bool,
    /// For a seat.
    waited: Duration,
    held: Option<Held>,
    place: Assignment,
}

impl Labels {
    pub fn of(resource: &Resource, path: &route::Path, verb: &str) -> Self {
        let info = resource.info();
        let part = path.subresource.as_deref().and_then(|name| info.subresources.iter().find(|part| part.name == name));
        let scope = match (&path.name, &path.namespace) {
            (Some(_), _) => "resource",
            (None, Some(_)) => "namespace",
            (None, None) => "cluster",
        };
        Self {
            verb: metric_verb(verb),
            group: info.group,
            version: info.version,
            resource: info.resource,
            subresource: part.map(|part| part.name).unwrap_or_default(),
            scope,
            component: "apiserver",
        }
    }
}

fn metric_verb(verb: &str) -> &'static str {
    match verb {
        "get" => "GET",
        "list" => "LIST",
        "watch" => "WATCH",
        "create" => "POST",
        "update" => "PUT",
        "patch" => "PATCH",
        "delete" => "DELETE",
        "deletecollection" => "DELETECOLLECTION",
        _ => "OTHER",
    }
}

/// The text at a pointer of a value; empty where there is none.
fn text<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}
