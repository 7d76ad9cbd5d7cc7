//! `etcd grpc-proxy`: routes each gRPC method. Messages with keys are decoded, and the rest is relayed.

mod backend;
mod cache;
mod feeds;
mod monitoring;
mod namespace;
mod options;
mod registry;
mod watch;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use base::{Boxed, CoreRuntimes, Tasks};
use bytes::BytesMut;
use futures::stream::{self, BoxStream, StreamExt};
use http::{Request, Response, header};
use http_body::Frame;
use http_body_util::{Either, StreamBody};
use hyper::body::Incoming;
use parking_lot::Mutex;
use prost::Message;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use self::backend::{Backend, Caller, PUT, RANGE};
use self::cache::Cache;
use self::feeds::Feeds;
use self::namespace::Keyed;
pub use self::options::Options;
use super::ProxyError;
use crate::pb::{self, v3electionpb as election, v3lockpb as lock};
use crate::server::gateway::schema;
use crate::server::listener::{GrpcBody, Handler, Socket, unimplemented};
use crate::server::{gzip, unary};

pub async fn start(options: Options, tasks: &Tasks) -> Result<String, ProxyError> {
    options.validate()?;
    let (cluster_tls, tls) = (options.cluster_tls()?, options.serving_tls()?);
    let endpoints: Vec<_> = options.addresses.endpoints(cluster_tls.as_ref(), tasks).await?.into_iter().map(|record| record.url).collect();
    let backend = Arc::new(Backend::new(&options, &endpoints, cluster_tls, tasks)?);
    let url = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, options.addresses.listen_addr);
    let mut socket = Socket::bind(&url, tls.as_ref(), false).await?;
    socket.keepalive = options.client_keepalive();
    let address = socket.url.clone();
    let mut sockets = vec![(socket, true)];
    if let Some(url) = &options.metrics_addr {
        sockets.push((Socket::bind(url, tls.as_ref(), false).await?, false));
    }
    let runtimes = CoreRuntimes::new("etcd-proxy", tasks).map_err(crate::Error::Threads)?;
    tasks.spawn_critical("etcd proxy health checks", backend.clone().monitor());
    if !options.endpoints_auto_sync_interval.is_zero() {
        tasks.spawn_critical("etcd proxy endpoint sync", backend.clone().sync_endpoints(options.endpoints_auto_sync_interval));
    }
    let proxy = Arc::new(GrpcProxy { options, backend, cache: Mutex::default(), feeds: Arc::default(), newest_read: AtomicI64::new(0) });
    if !proxy.options.resolver_prefix.is_empty() {
        tasks.spawn_critical("etcd proxy registration", proxy.clone().stay_registered());
    }
    for (socket, serves_grpc) in sockets {
        tasks.spawn_critical(
            "etcd proxy listener",
            socket.serve(runtimes.clone(), Arc::new(Listener { proxy: proxy.clone(), serves_grpc })),
        );
    }
    tracing::info!(address, ?endpoints, "started gRPC proxy");
    Ok(address)
}

struct Listener {
    proxy: Arc<GrpcProxy>,
    serves_grpc: bool,
}

impl Handler for Listener {
    fn handle(self: Arc<Self>, request: Request<Incoming>) -> Boxed<'static, Response<Body>> {
        let is_grpc = request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if is_grpc && self.serves_grpc {
            Box::pin(async move { self.proxy.route(request.map(Either::Left)).await.unwrap_or_else(Status::into_http) })
        } else {
            Box::pin(async move { self.proxy.monitoring(request.uri().path()).await })
        }
    }

    fn max_concurrent_streams(&self) -> u32 {
        self.proxy.options.max_concurrent_streams
    }

    fn tasks(&self) -> &Tasks {
        &self.proxy.backend.tasks
    }
}

pub struct GrpcProxy {
    options: Options,
    backend: Arc<Backend>,
    cache: Mutex<Cache>,
    feeds: Arc<Feeds>,
    /// The highest revision that a read has returned.
    newest_read: AtomicI64,
}

type Outcome = Result<Response<Body>, Status>;

impl GrpcProxy {
    async fn route(self: &Arc<Self>, request: Request<GrpcBody>) -> Outcome {
        let request = gzip::unpack(request, self.options.max_send_bytes)?;
        let (uri, caller) = (request.uri().clone(), Caller::of(request.headers()));
        tracing::debug!(method = uri.path(), "proxying a call");
        match uri.path() {
            RANGE => unary::reply(&self.range(caller, self.decode(request).await?).await?),
            "/etcdserverpb.Watch/Watch" => {
                let decoder = ProstCodec::<pb::WatchRequest, pb::WatchRequest>::default().decoder();
                let requests = Streaming::new_request(decoder, request.into_body(), None, Some(self.options.max_send_bytes));
                Ok(streamed(watch::serve(self.clone(), caller, requests)))
            }
            "/etcdserverpb.Cluster/MemberList" if !self.options.advertise_client_url.is_empty() => {
                let _: pb::MemberListRequest = self.decode(request).await?;
                unary::reply(&self.member_list(&caller).await?)
            }
            "/etcdserverpb.Lease/LeaseTimeToLive" => self.call::<pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse>(request).await,
            "/v3electionpb.Election/Leader" => self.call::<election::LeaderRequest, election::LeaderResponse>(request).await,
            "/v3electionpb.Election/Observe" => self.observe(&caller, self.decode(request).await?).await,
            path => {
                let outcome = self.route_write(path, request).await;
                self.cache.lock().clear();
                outcome
            }
        }
    }

    /// Methods that may change keys or permissions.
    fn route_write(&self, path: &str, request: Request<GrpcBody>) -> Boxed<'_, Outcome> {
        match path {
            PUT => self.call::<pb::PutRequest, pb::PutResponse>(request),
            "/etcdserverpb.KV/DeleteRange" => self.call::<pb::DeleteRangeRequest, pb::DeleteRangeResponse>(request),
            "/etcdserverpb.KV/Txn" => self.call::<pb::TxnRequest, pb::TxnResponse>(request),
            "/v3lockpb.Lock/Lock" => self.call::<lock::LockRequest, lock::LockResponse>(request),
            "/v3lockpb.Lock/Unlock" => self.call::<lock::UnlockRequest, lock::UnlockResponse>(request),
            "/v3electionpb.Election/Campaign" => self.call::<election::CampaignRequest, election::CampaignResponse>(request),
            "/v3electionpb.Election/Proclaim" => self.call::<election::ProclaimRequest, election::ProclaimResponse>(request),
            "/v3electionpb.Election/Resign" => self.call::<election::ResignRequest, election::ResignResponse>(request),
            // Only exact, known paths are relayed: any other might reach keys outside the namespace.
            _ => {
                match path.strip_prefix('/').and_then(|path| path.split_once('/')).and_then(|(service, name)| schema::method(service, name))
                {
                    Some(_) => Box::pin(self.backend.relay(request.map(Body::new))),
                    None => Box::pin(std::future::ready(Err(unimplemented(path)))),
                }
            }
        }
    }

    async fn decode<Q: Message + Default>(&self, request: Request<GrpcBody>) -> Result<Q, Status> {
        Q::decode(unary::read(request.into_body(), self.options.max_send_bytes).await?).map_err(|error| Status::internal(error.to_string()))
    }

    fn call<Q: Keyed, R: Keyed>(&self, request: Request<GrpcBody>) -> Boxed<'_, Outcome> {
        Box::pin(async move {
            let (path, caller) = (request.uri().path_and_query().cloned().ok_or_else(|| unimplemented(""))?, Caller::of(request.headers()));
            unary::reply(&self.backend.call::<Q, R>(path, &caller, self.decode(request).await?).await?)
        })
    }

    async fn range(&self, caller: Caller, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        let revision = |response: &pb::RangeResponse| response.header.map_or(0, |header| header.revision);
        let floor = if self.options.experimental_serializable_ordering { self.newest_read.load(Ordering::Acquire) } else { 0 };
        let stale = if request.serializable { Some(self.cached_range(caller.clone(), request.clone()).await?) } else { None };
        let response = match stale.filter(|response| revision(response) >= floor) {
            Some(response) => response,
            None => self.backend.range(&caller, pb::RangeRequest { serializable: false, ..request }).await?,
        };
        self.newest_read.fetch_max(revision(&response), Ordering::AcqRel);
        Ok(response)
    }

    async fn cached_range(&self, caller: Caller, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        let key = (caller, request.encode_to_vec());
        let generation = match self.cache.lock().get(&key) {
            Ok(response) => return Ok(response),
            Err(generation) => generation,
        };
        let response = self.backend.range(&key.0, request).await?;
        self.cache.lock().insert(key, &response, generation);
        Ok(response)
    }

    async fn observe(&self, caller: &Caller, mut request: election::LeaderRequest) -> Outcome {
        let backend = self.backend.clone();
        request.translate(&backend.namespace);
        let leaders = election::election_client::ElectionClient::new(backend.transport()).observe(caller.request(request)).await;
        let leaders = leaders.map_err(|status| backend.client_error(&status))?.into_inner().map(move |leader| {
            let mut leader = leader.map_err(|status| backend.client_error(&status))?;
            leader.translate(&backend.namespace);
            Ok(leader)
        });
        Ok(streamed(leaders.boxed()))
    }
}

/// A streaming response. The first error ends it.
fn streamed<M: Message + 'static>(messages: BoxStream<'static, Result<M, Status>>) -> Response<Body> {
    let frames = messages.chain(stream::iter([Err(Status::ok(""))])).map(|message| match message {
        Ok(message) => {
            let mut data = BytesMut::new();
            unary::frame(&message, &mut data);
            Frame::data(data.freeze())
        }
        Err(status) => Frame::trailers(unary::trailers(&status)),
    });
    unary::respond(StreamBody::new(frames.map(Ok::<_, Infallible>)))
}
