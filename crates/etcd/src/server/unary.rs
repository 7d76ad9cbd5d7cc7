//! gRPC calls of one message each way, for the methods that are called most: one read of the body, one decoded message, one frame and trailers back.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Request, Response};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::listener::GrpcBody;
use super::metrics::Clients;
use crate::errors;

const STATUS: &str = "grpc-status";
/// What stands before each message: whether it is compressed, and its length.
pub const HEADER_BYTES: usize = 5;
/// The largest answer (maxSendBytes in server/etcdserver/api/v3rpc/grpc.go).
const ANSWER_BYTES: usize = i32::MAX as usize;

/// What can be written as one message.
pub trait Reply {
    fn length(&self) -> usize;
    /// Adds just as many bytes.
    fn write(&self, out: &mut BytesMut);
}

impl<M: Message> Reply for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn write(&self, out: &mut BytesMut) {
        self.encode(out).expect("a buffer grows as needed");
    }
}

/// Answers a request by `call`; a message above `limit` bytes is refused.
pub async fn serve<Q, A, F>(
    request: Request<GrpcBody>,
    limit: usize,
    clients: &Clients,
    call: impl FnOnce(tonic::Request<Q>) -> F,
) -> Response<Body>
where
    Q: Message + Default,
    A: Reply,
    F: Future<Output = Result<tonic::Response<A>, Status>>,
{
    let (parts, body) = request.into_parts();
    let message = match read(body, limit).await {
        Ok(message) => message,
        Err(status) => return status.into_http(),
    };
    clients.received.inc_by(message.len() as u64);
    let message = match Q::decode(message) {
        Ok(message) => message,
        Err(error) => return Status::internal(error.to_string()).into_http(),
    };
    let request = tonic::Request::from_parts(MetadataMap::from_headers(parts.headers), parts.extensions, message);
    match call(request).await.and_then(|response| Answer::new(response.get_ref())) {
        Ok(answer) => {
            clients.sent.inc_by(answer.length as u64);
            respond(answer)
        }
        Err(status) => status.into_http(),
    }
}

/// The response of a successful call.
pub fn reply(message: &impl Reply) -> Result<Response<Body>, Status> {
    Answer::new(message).map(respond)
}

/// A response whose body has gRPC's frames.
pub fn respond<B>(body: B) -> Response<Body>
where
    B: http_body::Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Of a message that is not compressed.
pub fn header(length: usize) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = u32::try_from(length).expect("a message has less than 4 GiB").to_be_bytes();
    [0, a, b, c, d]
}

/// Adds a message behind its header.
pub fn frame(message: &impl Reply, out: &mut BytesMut) {
    let length = message.length();
    out.reserve(HEADER_BYTES + length);
    out.put_slice(&header(length));
    message.write(out);
}

/// What the last frame of a call says.
pub fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    // A text that is no header leaves the code.
    if status.add_header(&mut trailers).is_err() {
        trailers.insert(STATUS, HeaderValue::from(i32::from(status.code())));
    }
    trailers
}

/// The one message of a request.
pub async fn read(mut body: GrpcBody, limit: usize) -> Result<Bytes, Status> {
    let mut data = Bytes::new();
    while !http_body::Body::is_end_stream(&body)
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(Status::from_error)?;
        let Ok(part) = frame.into_data() else { continue };
        // Most requests come in one part, which then is not copied.
        data = if data.is_empty() { part } else { joined(data, &part) };
        // More than the message has is wrong in any case.
        let length = announced(&data).unwrap_or(0).max(data.len().saturating_sub(HEADER_BYTES));
        if length > limit {
            return Err(errors::too_large(length, limit));
        }
    }
    let Some(length) = announced(&data) else { return Err(Status::internal("the request has no message")) };
    if data[0] != 0 {
        return Err(Status::internal("grpc: compressed flag set with identity or empty encoding"));
    }
    if data.len() != HEADER_BYTES + length {
        return Err(Status::internal("the request does not contain exactly one complete message"));
    }
    Ok(data.slice(HEADER_BYTES..))
}

/// Both, in a place of their own that has room for more.
fn joined(data: Bytes, part: &[u8]) -> Bytes {
    let mut data = data.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    data.extend_from_slice(part);
    data.freeze()
}

/// The length of a message by its header.
pub fn announced(data: &[u8]) -> Option<usize> {
    let [_, length @ ..] = data.first_chunk::<HEADER_BYTES>()?;
    Some(u32::from_be_bytes(*length) as usize)
}

/// One message, then trailers that say it went well.
struct Answer {
    data: Option<Bytes>,
    /// Of the message.
    length: usize,
    is_over: bool,
}

impl Answer {
    fn new(message: &impl Reply) -> Result<Self, Status> {
        let length = message.length();
        if length > ANSWER_BYTES {
            let text = format!("grpc: trying to send message larger than max ({length} vs. {ANSWER_BYTES})");
            return Err(Status::resource_exhausted(text));
        }
        let mut data = BytesMut::new();
        frame(message, &mut data);
        Ok(Self { data: Some(data.freeze()), length, is_over: false })
    }
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let this = self.get_mut();
        if let Some(data) = this.data.take() {
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if std::mem::replace(&mut this.is_over, true) {
            return Poll::Ready(None);
        }
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(HeaderName::from_static(STATUS), HeaderValue::from_static("0"));
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_over
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{Either, Full};

    use super::*;
    use crate::pb;

    async fn answer(body: Vec<u8>, limit: usize) -> (Option<pb::PutRequest>, Option<Status>) {
        let request = Request::new(Either::Right(Body::new(Full::new(Bytes::from(body)))));
        let clients = Clients::default();
        let echo = async |request: tonic::Request<pb::PutRequest>| Ok(tonic::Response::new(request.into_inner()));
        let response = serve(request, limit, &clients, echo).await;
        if let Some(status) = Status::from_header_map(response.headers()) {
            return (None, Some(status));
        }
        let collected = response.into_body().collect().await.unwrap();
        assert_eq!(collected.trailers().unwrap()[STATUS], "0");
        (Some(pb::PutRequest::decode(&collected.to_bytes()[HEADER_BYTES..]).unwrap()), None)
    }

    fn framed(flag: u8, length: u32, message: &[u8]) -> Vec<u8> {
        [&[flag][..], &length.to_be_bytes(), message].concat()
    }

    #[test]
    fn answers_have_a_limit() {
        struct Long;
        impl Reply for Long {
            fn length(&self) -> usize {
                ANSWER_BYTES + 1
            }
            fn write(&self, _: &mut BytesMut) {
                unreachable!("it is too long")
            }
        }
        let refused = Answer::new(&Long).err().unwrap();
        let text = "grpc: trying to send message larger than max (2147483648 vs. 2147483647)";
        assert_eq!((refused.code(), refused.message()), (tonic::Code::ResourceExhausted, text));
    }

    #[tokio::test]
    async fn one_message_each_way() {
        let put = pb::PutRequest { key: "k".into(), value: vec![7; 300].into(), ..Default::default() };
        let message = put.encode_to_vec();
        let length = message.len() as u32;
        assert_eq!(answer(framed(0, length, &message), 400).await.0, Some(put));
        let code = async |body, limit| answer(body, limit).await.1.unwrap().code();
        assert_eq!(code(framed(0, length, &message), 100).await, tonic::Code::ResourceExhausted);
        for body in [framed(1, length, &message), framed(0, length + 1, &message), framed(0, 2, &[0xff, 0xff]), vec![], vec![0, 0]] {
            assert_eq!(code(body, 400).await, tonic::Code::Internal);
        }
    }
}
