//! Bodies of HTTP/2 requests that are answered without being read, as refusals are. Such a stream is reset if the client still sends, and curl 7.88 then
//! reports an error and not the answer. So the rest of the body is waited for, briefly.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;

const PATIENCE: Duration = Duration::from_millis(100);

/// The pipeline gets one clone, the connection keeps another.
#[derive(Clone)]
pub struct Kept(Arc<Mutex<Incoming>>);

impl Kept {
    pub fn new(body: Incoming) -> Self {
        Self(Arc::new(Mutex::new(body)))
    }

    /// Throws away what is left, unless somebody still reads it.
    pub async fn finish(self) {
        let Some(mut rest) = Arc::into_inner(self.0).map(Mutex::into_inner).filter(|rest| !rest.is_end_stream()) else { return };
        // The answer goes out either way.
        _ = tokio::time::timeout(PATIENCE, async { while let Some(Ok(_)) = rest.frame().await {} }).await;
    }
}

impl Body for Kept {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut *self.0.lock()).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.lock().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().size_hint()
    }
}
