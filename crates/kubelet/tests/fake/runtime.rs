//! A container runtime in memory: speaks CRI over pipes, so that tests can pause the time.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use container_api::cri as pb;
use futures::StreamExt;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kubelet::runtime::{Cri, labels};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::broadcast;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

type Body = BoxBody<Bytes, Infallible>;

/// How the runtime behaves when it is asked for its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Events {
    /// As containerd 1.6, and CRI-O unless it is told otherwise.
    Unimplemented,
    /// As containerd 1.7 and newer: not even the headers come before the first event.
    WithTheFirst,
    /// The call hangs.
    Never,
}

/// What the runtime holds and how often it was asked for its events.
#[derive(Default)]
pub struct Held {
    pub sandboxes: Vec<pb::PodSandbox>,
    pub event_calls: u32,
    /// Takes calls and answers none.
    pub silent: bool,
    /// The log that the runtime makes anew when it is told to; without one it cannot.
    pub log: Option<std::path::PathBuf>,
    /// What RuntimeConfig says; runtimes without it do not know the call.
    pub driver: Option<pb::CgroupDriver>,
    /// What containerd shows of its configuration.
    pub config: Option<String>,
}

#[derive(Clone)]
pub struct Fake {
    pub held: Arc<Mutex<Held>>,
    events: Events,
    feed: broadcast::Sender<pb::ContainerEventResponse>,
}

impl Fake {
    pub fn new(events: Events) -> Self {
        Self { held: Arc::default(), events, feed: broadcast::channel(16).0 }
    }

    pub async fn connect(&self) -> Cri {
        let this = self.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let (near, far) = tokio::io::duplex(64 << 10);
            tokio::spawn(this.clone().serve(far));
            async move { Ok::<_, Infallible>(TokioIo::new(near)) }
        });
        let channel: Channel = Endpoint::from_static("http://played").connect_with_connector_lazy(connector);
        Cri::over(channel.clone(), channel, Duration::from_secs(120)).await.expect("the played runtime answers")
    }

    async fn serve(self, io: tokio::io::DuplexStream) {
        let service = hyper::service::service_fn(move |request| {
            let this = self.clone();
            async move { Ok::<_, Infallible>(this.answer(request).await) }
        });
        // It ends when the client goes.
        drop(hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(io), service).await);
    }

    /// A sandbox that appears (or changes its state), without an event for it.
    pub fn put_sandbox(&self, uid: &str, state: pb::PodSandboxState) {
        let mut held = self.held.lock();
        held.sandboxes.retain(|sandbox| sandbox.id != uid);
        let labels = [(labels::POD_UID.to_owned(), uid.to_owned())].into();
        held.sandboxes.push(pb::PodSandbox { id: uid.to_owned(), state: state.into(), labels, ..Default::default() });
    }

    /// An event about a pod; false when nobody listens.
    pub fn tell(&self, uid: &str) -> bool {
        let metadata = Some(pb::PodSandboxMetadata { uid: uid.to_owned(), ..Default::default() });
        let pod_sandbox_status = Some(pb::PodSandboxStatus { metadata, ..Default::default() });
        self.feed.send(pb::ContainerEventResponse { pod_sandbox_status, ..Default::default() }).is_ok()
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        let sent = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        if method == "GetContainerEvents" {
            return self.event_stream().await;
        }
        if self.held.lock().silent {
            return std::future::pending().await;
        }
        // Before each message come a byte for compression and four for its length.
        match self.unary(&method, sent.get(5..).unwrap_or_default()) {
            Ok(message) => grpc(futures::stream::iter([message])),
            Err(status) => refuse(&status),
        }
    }

    async fn event_stream(&self) -> Response<Body> {
        self.held.lock().event_calls += 1;
        match self.events {
            Events::Unimplemented => refuse(&Status::unimplemented("method GetContainerEvents not implemented")),
            Events::Never => std::future::pending().await,
            Events::WithTheFirst => {
                let next = |mut feed: broadcast::Receiver<pb::ContainerEventResponse>| async move {
                    feed.recv().await.ok().map(|event| (event.encode_to_vec(), feed))
                };
                let Some((first, feed)) = next(self.feed.subscribe()).await else { return refuse(&Status::unavailable("stopping")) };
                grpc(futures::stream::iter([first]).chain(futures::stream::unfold(feed, next)))
            }
        }
    }

    fn unary(&self, method: &str, _sent: &[u8]) -> Result<Vec<u8>, Status> {
        let held = self.held.lock();
        Ok(match method {
            "Version" => pb::VersionResponse { runtime_name: "played".into(), ..Default::default() }.encode_to_vec(),
            "ListPodSandbox" => pb::ListPodSandboxResponse { items: held.sandboxes.clone() }.encode_to_vec(),
            "ListContainers" => pb::ListContainersResponse::default().encode_to_vec(),
            "ReopenContainerLog" if held.log.is_some() => {
                held.log.iter().for_each(|log| drop(std::fs::File::create_new(log)));
                pb::ReopenContainerLogResponse::default().encode_to_vec()
            }
            "RuntimeConfig" if held.driver.is_some() => {
                let linux = held.driver.map(|driver| pb::LinuxRuntimeConfiguration { cgroup_driver: driver.into() });
                pb::RuntimeConfigResponse { linux }.encode_to_vec()
            }
            "Status" => {
                let info = held.config.iter().map(|config| ("config".to_owned(), config.clone())).collect();
                pb::StatusResponse { info, ..Default::default() }.encode_to_vec()
            }
            other => return Err(Status::unimplemented(format!("method {other} not implemented"))),
        })
    }
}

fn refuse(status: &Status) -> Response<Body> {
    status.clone().into_http::<tonic::body::Body>().map(|_| BodyExt::boxed(http_body_util::Empty::new()))
}

/// An answer of any number of messages that ends well.
fn grpc(messages: impl futures::Stream<Item = Vec<u8>> + Send + Sync + 'static) -> Response<Body> {
    let frames = messages.map(|message| {
        let mut out = BytesMut::with_capacity(message.len() + 5);
        out.put_u8(0);
        out.put_u32(u32::try_from(message.len()).expect("a short message"));
        out.put_slice(&message);
        Ok(Frame::data(out.freeze()))
    });
    let end = HeaderMap::from_iter([(http::HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
    let body = StreamBody::new(frames.chain(futures::stream::iter([Ok(Frame::trailers(end))])));
    let mut response = Response::new(BodyExt::boxed(body));
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}
