//! The proxy's connection to the cluster: calls on behalf of clients, health checks and failover.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base::Tasks;
use futures::StreamExt;
use http::uri::PathAndQuery;
use http::{HeaderMap, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Incoming;
use parking_lot::RwLock;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tower::Service;

use super::Options;
use super::namespace::{Keyed, Namespace};
use crate::server::unary;
use crate::{ConnectError, Dial, Transport, errors, pb};

pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const PUT: &str = "/etcdserverpb.KV/Put";
const FORWARDED_METADATA: [&str; 4] = ["token", "authorization", "hasleader", "client-api-version"];
const HEALTH_INTERVAL: Duration = Duration::from_secs(3);
pub const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// The credentials and options of a client's call. The proxy has no etcd user of its own.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Caller([Option<http::HeaderValue>; FORWARDED_METADATA.len()]);

impl Caller {
    pub fn of(headers: &HeaderMap) -> Self {
        Self(FORWARDED_METADATA.map(|name| headers.get(name).cloned()))
    }

    pub fn headers(&self) -> HeaderMap {
        let pairs = FORWARDED_METADATA.into_iter().zip(self.0.clone());
        pairs.filter_map(|(name, value)| Some((http::HeaderName::from_static(name), value?))).collect()
    }

    pub fn request<M>(&self, message: M) -> tonic::Request<M> {
        tonic::Request::from_parts(MetadataMap::from_headers(self.headers()), http::Extensions::new(), message)
    }
}

pub struct Backend {
    pub namespace: Namespace,
    pub max_response_bytes: usize,
    pub tasks: Tasks,
    transport: RwLock<Transport>,
    tls: Option<TlsConnector>,
    dial: Dial,
}

impl Backend {
    pub fn new(options: &Options, endpoints: &[String], tls: Option<TlsConnector>, tasks: &Tasks) -> Result<Self, ConnectError> {
        let dial = options.dial();
        let transport = RwLock::new(Transport::new(endpoints, tls.as_ref(), &dial, tasks)?);
        let namespace = Namespace(options.namespace.clone().into());
        Ok(Self { namespace, max_response_bytes: options.max_recv_bytes, tasks: tasks.clone(), transport, tls, dial })
    }

    pub fn transport(&self) -> Transport {
        self.transport.read().clone()
    }

    /// Never repeats a request: a write may have been applied, and clients retry reads themselves.
    pub async fn call<Q: Keyed, R: Keyed>(&self, path: PathAndQuery, caller: &Caller, mut request: Q) -> Result<R, Status> {
        request.translate(&self.namespace);
        let (transport, trace) = self.transport().traced();
        let mut client = tonic::client::Grpc::new(transport.clone()).max_decoding_message_size(self.max_response_bytes);
        let result = wire::unary::<_, R>(&mut client, caller.request(request), path).await.map_err(|status| self.client_error(&status));
        if result.as_ref().is_err_and(|status| status.code() == Code::Unavailable) {
            transport.leave(&trace);
        }
        let mut response = result?.into_inner();
        response.translate(&self.namespace);
        Ok(response)
    }

    pub async fn range(&self, caller: &Caller, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        self.call(PathAndQuery::from_static(RANGE), caller, request).await
    }

    /// A broken connection becomes `Unavailable`, the only code that clients retry.
    pub fn client_error(&self, status: &Status) -> Status {
        let code = if std::error::Error::source(status).is_some() { Code::Unavailable } else { status.code() };
        errors::said_too_large(status, self.max_response_bytes).unwrap_or_else(|| Status::new(code, status.message()))
    }

    /// Relays a gRPC call and its response without decoding them.
    pub async fn relay(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let response = self.transport().call(request).await?;
        if response.body().is_end_stream() {
            return Ok(response.map(|_| Body::empty()));
        }
        let broken = |error: hyper::Error| Frame::trailers(unary::trailers(&Status::unavailable(error.to_string())));
        let frames = |body: Incoming| BodyStream::new(body).map(move |frame| Ok::<_, Infallible>(frame.unwrap_or_else(broken)));
        Ok(response.map(|body| Body::new(StreamBody::new(frames(body)))))
    }

    /// A linearizable read. An authentication error also proves that the member is serving.
    pub async fn check_health(&self) -> Result<(), Status> {
        let (transport, trace) = self.transport().traced();
        let mut client = pb::kv_client::KvClient::new(transport.clone());
        let read = client.range(pb::RangeRequest { key: "health".into(), count_only: true, ..Default::default() });
        let result = tokio::time::timeout(HEALTH_TIMEOUT, read).await;
        match result.unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded"))) {
            Err(status) if !matches!(errors::from_status(&status), store::KvError::Auth(_)) => {
                transport.leave(&trace);
                Err(status)
            }
            _ => Ok(()),
        }
    }

    /// A partitioned member accepts calls, and clients give up before it fails them. Only a health check moves the proxy on.
    pub async fn monitor(self: Arc<Self>) {
        let mut was_healthy = true;
        loop {
            tokio::time::sleep(HEALTH_INTERVAL).await;
            let result = self.check_health().await;
            match &result {
                Err(status) if was_healthy => tracing::warn!(error = status.message(), "endpoint is unhealthy; trying the others"),
                Ok(()) if !was_healthy => tracing::info!("connected to a healthy endpoint"),
                _ => {}
            }
            was_healthy = result.is_ok();
        }
    }

    pub async fn sync_endpoints(self: Arc<Self>, interval: Duration) {
        let mut known = Vec::new();
        loop {
            tokio::time::sleep(interval).await;
            if let Err(status) = self.sync_once(&mut known).await {
                tracing::warn!(error = status.message(), "cannot refresh the endpoints");
            }
        }
    }

    async fn sync_once(&self, known: &mut Vec<String>) -> Result<(), Status> {
        let list = pb::cluster_client::ClusterClient::new(self.transport()).member_list(pb::MemberListRequest::default()).await?;
        let voters = list.into_inner().members.into_iter().filter(|member| !member.is_learner);
        let endpoints: Vec<_> = voters.flat_map(|member| member.client_ur_ls).collect();
        if endpoints != *known {
            let transport = Transport::new(&endpoints, self.tls.as_ref(), &self.dial, &self.tasks);
            *self.transport.write() = transport.map_err(|error| Status::internal(error.to_string()))?;
            tracing::info!(?endpoints, "refreshed the endpoints");
            *known = endpoints;
        }
        Ok(())
    }
}
