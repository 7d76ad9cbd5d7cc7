//! Responses that the proxy generates, and the body wrapper that times, throttles and counts every response.

use std::io::ErrorKind;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{Either, Full};
use tokio::time::Sleep;

use crate::keepalive::UpstreamBody;
use crate::nginx::Permit;
use crate::telemetry::RequestRecord;

type Content = Either<Full<Bytes>, UpstreamBody>;
pub type Reply = Response<Content>;

pub fn empty(status: StatusCode) -> Reply {
    let mut response = Response::new(Either::Left(Full::default()));
    *response.status_mut() = status;
    response
}

pub fn plain(status: StatusCode, text: &str) -> Reply {
    let mut response = empty(status).map(|_| Either::Left(Full::from(format!("{status}: {text}\n"))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

pub fn redirect(status: StatusCode, location: &str) -> Reply {
    let mut response = plain(status, &format!("see {location}"));
    crate::headers::set(response.headers_mut(), LOCATION, location);
    response
}

#[derive(Clone, Copy)]
pub struct Bandwidth {
    pub bytes_per_second: u64,
    /// Bytes that are sent at full speed.
    pub after: u64,
}

/// What lasts until the end of the response body.
pub struct Delivery {
    pub record: RequestRecord,
    pub permit: Option<Permit>,
    pub idle_timeout: Option<Duration>,
    pub bandwidth: Option<Bandwidth>,
}

impl Delivery {
    pub fn new(record: RequestRecord) -> Self {
        Self { record, permit: None, idle_timeout: None, bandwidth: None }
    }
}

pub struct ResponseBody {
    content: Content,
    delivery: Delivery,
    /// Received, but held back by the bandwidth limit.
    pending: Bytes,
    pause: Option<Pin<Box<Sleep>>>,
    silence: Option<Pin<Box<Sleep>>>,
}

impl ResponseBody {
    pub fn new(content: Content, delivery: Delivery) -> Self {
        Self { content, delivery, pending: Bytes::new(), pause: None, silence: None }
    }

    fn next_chunk(&mut self) -> Bytes {
        let mut length = self.pending.len() as u64;
        if let Some(Bandwidth { bytes_per_second, after }) = self.delivery.bandwidth {
            let free = after.saturating_sub(self.delivery.record.sent);
            length = length.min(free + bytes_per_second / 4);
            let pause = Duration::from_secs_f64(length.saturating_sub(free) as f64 / bytes_per_second as f64);
            self.pause = Some(Box::pin(tokio::time::sleep(pause)));
        }
        self.delivery.record.sent += length;
        self.pending.split_to(length as usize)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = <Content as Body>::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
        }
        if self.pending.is_empty() {
            let Poll::Ready(frame) = Pin::new(&mut self.content).poll_frame(context) else {
                let Some(limit) = self.delivery.idle_timeout else { return Poll::Pending };
                ready!(self.silence.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit))).as_mut().poll(context));
                return Poll::Ready(Some(Err(std::io::Error::from(ErrorKind::TimedOut).into())));
            };
            self.silence = None;
            match frame {
                Some(Ok(frame)) if frame.is_data() => self.pending = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }
        Poll::Ready(Some(Ok(Frame::data(self.next_chunk()))))
    }

    fn is_end_stream(&self) -> bool {
        self.pending.is_empty() && self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint().exact().map_or_else(SizeHint::new, |left| SizeHint::with_exact(left + self.pending.len() as u64))
    }
}
