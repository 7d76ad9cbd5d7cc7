//! Requests that go on to a kubelet, pod, service or node: log, exec, attach, portforward, proxy. Must not read what it carries.

pub mod dial;
pub mod endpoints;
pub mod forward;
mod html;
mod location;
mod proxy;
mod slowed;
pub mod through;

use api::StatusError;
use api::core::v1::{Node, Pod};
use api::features::Gate;
use base64::Engine;
use bytes::Bytes;
use futures::StreamExt;
use http::header::{HeaderValue, UPGRADE, USER_AGENT};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use stream::forward::port_forward;
use stream::translate::{self, Command};
use stream::upgrade::{self, Upgrade};

pub use dial::Kubelets;
use location::LocationError;

use crate::admission::{Draft, Operation};
use crate::pipeline::{Call, Step, admit as admitted};
use crate::transport::body::{Body, RequestBody, request_body};
use crate::transport::held::Held;
use crate::transport::query::Query;
use crate::transport::websocket::{self, Message};

pub const STREAMS_NEED_CREATE: Gate = Gate::AuthorizePodWebsocketUpgradeCreatePermission;

pub async fn connect(call: &mut Call, request: Request<RequestBody>) -> Result<Response<Body>, StatusError> {
    if matches!(call.subresource(), "exec" | "attach" | "portforward") {
        authorize_stream(call).await?;
    }
    if call.subresource() != "log" {
        admit(call).await?;
    }
    match call.subresource() {
        "proxy" => proxy::serve(call, request).await,
        "log" if call.method != Method::GET => Err(crate::transport::response::method_not_allowed()),
        "log" => log(call, request).await,
        _ => streams(call, request).await,
    }
}

/// A WebSocket handshake is a GET, so without this check read access would be enough to run commands in a container.
async fn authorize_stream(call: &Call) -> Result<(), StatusError> {
    if call.verb == "create" || !call.core.features.has(STREAMS_NEED_CREATE) {
        return Ok(());
    }
    call.authorize_also("create").await
}

/// Admission may change the options of a stream: then they are what the query says from now on.
async fn admit(call: &mut Call) -> Result<(), StatusError> {
    let name = call.name().to_owned();
    let mut options = Draft::options(location::options(call));
    let before = options.json().clone();
    admitted(call, Step::new(Operation::Connect, &name, false), Some(&mut options), None).await?;
    if *options.json() == before {
        return Ok(());
    }
    if call.subresource() == "proxy" {
        return Err(StatusError::internal("ignoring admission changes to the options of a proxied request"));
    }
    let query = location::query_of(options.json());
    let uri = format!("{}?{query}", call.uri.path());
    call.uri =
        uri.parse().map_err(|error| StatusError::internal(format!("admission produced options that do not form a valid URL: {error}")))?;
    call.query = Query::parse(Some(&query));
    Ok(())
}

/// The pod with the kubelet that runs it, and the path there.
async fn kubelet_of(call: &Call) -> Result<(dial::Target, String), LocationError> {
    let name = call.name();
    let pod: Pod = call.core.objects.read(call.namespace(), name).await?.ok_or_else(|| call.not_found(name))?;
    let path = location::kubelet_path(&pod, call.subresource(), &call.query)?;
    let node = pod.spec.as_ref().and_then(|s| s.node_name.clone()).unwrap_or_default();
    let node: Node = call.core.objects.read(None, &node).await?.ok_or_else(|| StatusError::not_found("", "nodes", &node))?;
    Ok((call.core.kubelets.target(&node)?, path))
}

async fn log(call: &Call, request: Request<RequestBody>) -> Result<Response<Body>, StatusError> {
    call.record.warn(location::check_log(call.name(), &call.query)?);
    let websocket = websocket::Asked::take(&call.headers, &mut request.into_parts().0)?;
    let (target, path) = match kubelet_of(call).await {
        // Upstream answers an empty log for a pod that no node has yet.
        Err(LocationError::Unbound(_)) if websocket.is_none() => {
            return Response::builder().status(http::StatusCode::NO_CONTENT).body(Body::empty()).map_err(StatusError::internal);
        }
        Err(LocationError::Unbound(_)) => return log_answer(call, websocket, Body::empty()),
        found => found?,
    };
    let request = Request::builder().uri(&path).body(request_body(http_body_util::Empty::new())).map_err(StatusError::internal)?;
    let response = forward::send(&call.core.tasks, &target, request).await?;
    if !response.status().is_success() {
        let code = response.status().as_u16();
        return Err(forward::as_status(code, &forward::text(response).await, call.info().resource, call.name()));
    }
    log_answer(call, websocket, Body::Proxied(response.into_body().map_err(Into::into).boxed_unsync()))
}

/// Over WebSocket a log is bytes, or base64 for clients that have only text; the first message is empty.
fn log_answer(call: &Call, websocket: Option<websocket::Asked>, body: Body) -> Result<Response<Body>, StatusError> {
    const BASE64: &str = "base64.binary.k8s.io";
    let Some(websocket) = websocket else {
        let mut response = Response::new(body);
        response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        return Ok(response);
    };
    let protocol = websocket.protocol(&["binary.k8s.io", BASE64])?;
    let message = move |bytes: Bytes| match protocol {
        Some(BASE64) => Message::Text(base64::engine::general_purpose::STANDARD.encode(bytes)),
        _ => Message::Binary(bytes),
    };
    let data =
        body.into_data_stream().take_while(|bytes| std::future::ready(bytes.is_ok())).filter_map(|bytes| std::future::ready(bytes.ok()));
    websocket.answer(&call.core.tasks, protocol, futures::stream::iter([Bytes::new()]).chain(data).map(message))
}

/// exec, attach and portforward: new clients speak WebSocket, which is translated; SPDY goes through as it is.
async fn streams(call: &Call, mut request: Request<RequestBody>) -> Result<Response<Body>, StatusError> {
    let (target, path) = kubelet_of(call).await?;
    let gate = if call.subresource() == "portforward" { Gate::PortForwardWebsockets } else { Gate::TranslateStreamCloseWebsocketRequests };
    if upgrade::requested(request.headers()) == Some(Upgrade::WebSocket) && call.core.features.has(gate) {
        let offered = upgrade::values(request.headers(), &upgrade::SEC_WEBSOCKET_PROTOCOL);
        let known = [upgrade::PORT_FORWARD_TUNNEL, upgrade::V5_CHANNEL, upgrade::V4_CHANNEL];
        let known = if call.subresource() == "portforward" { &known[..] } else { &known[1..] };
        if let Some(protocol) = known.iter().copied().find(|p| offered.contains(p)) {
            return translated(call, request, &target, &path, protocol).await;
        }
    }
    *request.uri_mut() = path.parse().map_err(StatusError::internal)?;
    forward::relay(&call.core, &target, request, None).await
}

/// What the channels of a WebSocket are for.
enum Carried {
    Command(Command),
    Ports(Vec<u16>),
    /// SPDY itself.
    Tunnel,
}

impl Carried {
    fn of(call: &Call, protocol: &str) -> Result<Self, StatusError> {
        match (call.subresource(), protocol) {
            ("portforward", upgrade::PORT_FORWARD_TUNNEL) => Ok(Self::Tunnel),
            ("portforward", _) => location::ports(&call.query).map(Self::Ports),
            _ => Ok(Self::Command(Command::from_query(call.uri.query().unwrap_or_default()))),
        }
    }
}

/// Speaks SPDY with the kubelet and, once that stands, WebSocket with the client.
async fn translated(
    call: &Call,
    mut request: Request<RequestBody>,
    target: &dial::Target,
    path: &str,
    protocol: &'static str,
) -> Result<Response<Body>, StatusError> {
    let carried = Carried::of(call, protocol)?;
    let inner = if matches!(carried, Carried::Command(_)) { upgrade::V4_CHANNEL } else { upgrade::PORT_FORWARD };
    // Kubelets meet some clients' habits.
    let agent = request.headers().get(USER_AGENT).cloned().unwrap_or(HeaderValue::from_static("oxikube"));
    let onward = Request::builder()
        .method(Method::POST)
        .header(USER_AGENT, agent)
        .uri(path)
        .header(http::header::CONNECTION, "Upgrade")
        .header(UPGRADE, "SPDY/3.1")
        .header(upgrade::STREAM_PROTOCOL_VERSION, inner)
        .body(request_body(http_body_util::Empty::new()))
        .map_err(StatusError::internal)?;
    let mut answer = forward::send(&call.core.tasks, target, onward).await?;
    if answer.status() != http::StatusCode::SWITCHING_PROTOCOLS {
        let code = answer.status().as_u16();
        return Err(forward::as_status(code, &forward::text(answer).await, call.info().resource, call.name()));
    }
    let response = upgrade::accept_websocket::<()>(request.headers(), Some(protocol))
        .ok_or_else(|| StatusError::bad_request("a WebSocket request needs Sec-WebSocket-Key"))?;
    let ours = hyper::upgrade::on(&mut request);
    let theirs = hyper::upgrade::on(&mut answer);
    let (held, rate) = (Held::of(request.extensions()), call.core.options.connections.max_connection_bytes_per_sec);
    call.core.tasks.spawn("apiserver-stream", async move {
        let _held = held;
        let joined = tokio::try_join!(ours, theirs);
        let (client, runtime) = match joined {
            Ok((client, runtime)) => {
                (hyper_util::rt::TokioIo::new(client), slowed::Slowed::new(hyper_util::rt::TokioIo::new(runtime), rate))
            }
            Err(error) => return tracing::debug!(%error, "an upgrade did not happen"),
        };
        let ended = match carried {
            Carried::Tunnel => translate::tunnel(Box::new(client), Box::new(runtime)).await,
            Carried::Ports(ports) => port_forward(client, runtime, &ports).await,
            Carried::Command(command) => translate::remote_command(Box::new(client), Box::new(runtime), command).await,
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a stream ended");
        }
    });
    Ok(response.map(|()| Body::empty()))
}
