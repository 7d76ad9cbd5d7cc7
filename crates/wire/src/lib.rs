//! Connections of any kind as one type, and gRPC clients over them: the code of HTTP/2 is made again for each type of connection, in each crate that names
//! one. Must not know what is said.

#![forbid(unsafe_code)]

mod unary;

use std::io;
use std::path::PathBuf;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::Service;

pub use self::unary::unary;

pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub type Stream = Box<dyn Io>;

/// Opens a connection whenever one is needed.
pub type Dial = Box<dyn Fn() -> BoxFuture<'static, io::Result<Stream>> + Send>;

pub fn unix(socket: PathBuf) -> Dial {
    Box::new(move || UnixStream::connect(socket.clone()).map_ok(|stream| Box::new(stream) as Stream).boxed())
}

/// For a server whose name does not matter.
pub fn unnamed() -> Endpoint {
    Endpoint::from_static("http://localhost")
}

/// Connects at the first call, and again when the connection is lost.
pub fn grpc_lazily(endpoint: &Endpoint, dial: Dial) -> Channel {
    endpoint.connect_with_connector_lazy(connector(dial))
}

/// Connects now.
pub fn grpc(endpoint: Endpoint, dial: Dial) -> BoxFuture<'static, Result<Channel, Error>> {
    async move { endpoint.connect_with_connector(connector(dial)).await }.boxed()
}

fn connector(dial: Dial) -> impl Service<Uri, Response = TokioIo<Stream>, Error = io::Error, Future: Send> + Send {
    tower::service_fn(move |_| dial().map_ok(TokioIo::new))
}
