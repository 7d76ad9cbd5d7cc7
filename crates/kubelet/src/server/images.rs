//! `POST /images/...`: the endpoint through which `oxikube image load` reaches a node. It requires `create` on `nodes/proxy`, like exec.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;

use super::answers::{Body, text};

pub const MAX_BODY_BYTES: usize = 2 << 20;

/// Imports images. CRI has no call for that, so the process that embeds the kubelet supplies it.
pub trait ImageReceiver: std::fmt::Debug + Send + Sync {
    /// `path`: the segments after `/images`, or all of them for `/lifecycle`.
    fn handle<'a>(&'a self, path: &'a [&'a str], body: Bytes) -> base::Boxed<'a, (StatusCode, String)>;
}

pub(super) async fn serve(receiver: Option<&dyn ImageReceiver>, path: &[&str], request: Request<Incoming>) -> Response<Body> {
    let Some(receiver) = receiver else { return text(StatusCode::NOT_FOUND, "404 page not found\n") };
    let body = match Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return text(StatusCode::BAD_REQUEST, &format!("failed to read the request body: {error}")),
    };
    let (status, message) = receiver.handle(path, body).await;
    text(status, &message)
}
