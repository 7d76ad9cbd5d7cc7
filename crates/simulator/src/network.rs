//! The network between clients and API servers: a load balancer that delays and loses requests, responses and watch events.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::kube::client::Body as RequestBody;
use client::patience::Patient;
use client::{Client, InProcessUser};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use rand::seq::IndexedRandom;
use tower::{BoxError, ServiceExt};

use crate::history::{Actor, Entry};
use crate::process::{Host, Process, Role};
use crate::world::{now, sleep_until, world};

type Body = StreamBody<BoxStream<'static, Result<Frame<Bytes>, BoxError>>>;

const EXPIRED: &str = concat!(r#"{"type":"ERROR","object":{"status":"Failure","message":"too old","reason":"Expired","code":410}}"#, "\n");

tokio::task_local! {
    /// The sender of the request that an API server's task is handling.
    pub static ACTOR: Actor;
}

/// The faults on a host's outgoing connections. Those of an API server lead to the datastore.
#[derive(Default)]
pub struct Conditions {
    pub lossy_until: Duration,
    pub slow_until: Duration,
    pub partitioned_until: Duration,
    pub stalls: Vec<Stall>,
}

/// Holds back the watch events of one resource.
#[derive(Clone, Copy)]
pub struct Stall {
    pub resource: &'static str,
    pub until: Duration,
    /// The events are then dropped, and the watch ends with 410 Gone.
    pub expires: bool,
}

impl Host {
    pub async fn latency(&self) {
        let is_slow = now() < self.state.lock().network.slow_until;
        let limit = if is_slow && rand::random_ratio(1, 3) {
            1500
        } else if rand::random_ratio(1, 8) && world().is_warm {
            100
        } else {
            3
        };
        sleep_until(now() + Duration::from_millis(rand::random_range(0..=limit))).await;
    }

    pub fn loses(&self, percent: u32) -> bool {
        let network = &self.state.lock().network;
        now() < network.partitioned_until || (now() < network.lossy_until && rand::random_ratio(percent, 100))
    }

    /// `path` is that of the watch; a datastore watch has none and covers all resources.
    pub fn stall(&self, path: Option<&str>) -> Stall {
        let network = &self.state.lock().network;
        let applies = |stall: &Stall| now() < stall.until && path.is_none_or(|path| path.ends_with(stall.resource));
        network.stalls.iter().copied().find(applies).unwrap_or(Stall { resource: "", until: network.partitioned_until, expires: false })
    }
}

pub fn connect(process: &'static Process, user: &str, group: &str) -> Client {
    let name: Arc<str> = user.rsplit(':').next().unwrap_or(user).into();
    let service = tower::service_fn(move |request: Request<RequestBody>| {
        let is_eviction = request.uri().path().ends_with("/eviction");
        send(Actor { is_eviction, ..Actor::new(process, name.clone()) }, request)
    });
    client::in_process(Patient(service), InProcessUser::new(user, &[group, "system:authenticated"]))
}

async fn send(actor: Actor, request: Request<RequestBody>) -> Result<Response<Body>, BoxError> {
    let path = request.uri().path();
    let (is_read, is_event) = (request.method() == Method::GET, path.contains("/events"));
    if is_event && matches!(*request.method(), Method::POST | Method::PATCH) && !world().stores_events {
        let event = futures::stream::iter([Ok(Frame::data(Bytes::from_static(br#"{"metadata":{},"involvedObject":{}}"#)))]);
        return Ok(Response::new(StreamBody::new(event.boxed())));
    }
    if is_read || is_event || path.contains("/leases") {
        return exchange(actor, request).await;
    }
    let text = format!("{actor}: {} {path}", request.method());
    world().last_mutation = (now(), text.clone());
    let result = exchange(actor.clone(), request).await;
    let (outcome, is_unknown) = match &result {
        Ok(response) if response.status().is_success() => return result,
        // A datastore error is a timeout; 500 is the refusal of a webhook.
        Ok(response) => (response.status().to_string(), response.status().as_u16() > 500),
        Err(error) => (error.to_string(), true),
    };
    if is_unknown {
        world().checker.outcome_unknown(&actor);
    }
    world().record(Entry::Failed(format!("{text}: {outcome}")));
    result
}

fn choose_server() -> Option<(&'static Process, apiserver::Service)> {
    let world = world();
    let running = world.hosts(&[Role::ApiServer]).into_iter().filter_map(Host::process);
    let ready: Vec<_> = running.filter_map(|server| Some((server, server.state.lock().service.clone()?))).collect();
    // Only the first server is part of every scenario.
    if world.is_warm { ready.choose(&mut rand::rng()).cloned() } else { ready.first().cloned() }
}

async fn exchange(actor: Actor, request: Request<RequestBody>) -> Result<Response<Body>, BoxError> {
    let (host, uri) = (actor.process.host, request.uri().clone());
    let loss = if request.method() == Method::GET { 3 } else { 25 };
    host.latency().await;
    if world().slow_methods.contains(&request.method().as_str()) && uri.path().contains("/pods") {
        let delay = if request.method() == Method::DELETE { 400..800 } else { 50..300 };
        tokio::time::sleep(Duration::from_millis(rand::random_range(delay))).await;
    }
    let (server, service) = choose_server().filter(|_| actor.process.is_alive() && !host.loses(3)).ok_or("connection refused")?;
    let (sender, receiver) = tokio::sync::oneshot::channel();
    server.spawn(ACTOR.scope(actor, async move { drop(sender.send(service.oneshot(request).await)) }));
    let response = receiver.await.map_err(|_| "connection reset")??;
    host.latency().await;
    if host.loses(loss) {
        return Err("response lost".into());
    }
    let (head, body) = response.into_parts();
    let mut chunks = body.map_err(Into::<BoxError>::into).into_data_stream().boxed();
    if head.status.is_success() && uri.query().is_some_and(|query| query.contains("watch=true")) {
        chunks = chunks.then(move |chunk| deliver_event(host, uri.clone(), chunk)).take_until(server.tasks.stopping()).boxed();
    }
    Ok(Response::from_parts(head, StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data)).boxed())))
}

async fn deliver_event(host: &Host, uri: http::Uri, chunk: Result<Bytes, BoxError>) -> Result<Bytes, BoxError> {
    let stall = host.stall(Some(uri.path()));
    sleep_until(stall.until).await;
    host.latency().await;
    match () {
        () if stall.expires => Ok(EXPIRED.into()),
        () if host.loses(2) => Err("connection reset".into()),
        () => chunk,
    }
}
