//! Spans in OpenTelemetry's own form, sent in batches (opentelemetry-proto: collector/trace/v1).

use std::time::Duration;

use http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};

use super::{Exporter, Span};

const BATCH: usize = 512;
const EVERY: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);
const METHOD: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const ERROR: i32 = 2;

#[derive(Clone, PartialEq, prost::Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Answer {}

#[derive(Clone, PartialEq, prost::Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scopes: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Record>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct AnyValue {
    #[prost(oneof = "Scalar", tags = "1, 3")]
    value: Option<Scalar>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Scalar {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, repeated, tag = "13")]
    links: Vec<Link>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Link {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

fn attribute(key: &str, value: Scalar) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

impl From<Span> for Record {
    fn from(span: Span) -> Self {
        Self {
            trace_id: span.own.trace.to_be_bytes().to_vec(),
            span_id: span.own.span.to_be_bytes().to_vec(),
            parent_span_id: span.parent.map(|parent| parent.span.to_be_bytes().to_vec()).unwrap_or_default(),
            name: span.name,
            kind: span.kind as i32,
            start_time_unix_nano: span.begun,
            end_time_unix_nano: span.ended,
            attributes: span.attributes.into_iter().map(|(key, value)| attribute(key, value)).collect(),
            links: span
                .link
                .map(|link| Link { trace_id: link.trace.to_be_bytes().to_vec(), span_id: link.span.to_be_bytes().to_vec() })
                .into_iter()
                .collect(),
            status: span.has_failed.then_some(Status { code: ERROR }),
        }
    }
}

fn request(resource: &[(&str, String)], spans: Vec<Span>) -> Request {
    let resource = Resource { attributes: resource.iter().map(|(key, value)| attribute(key, Scalar::Text(value.clone()))).collect() };
    let scopes = vec![ScopeSpans { spans: spans.into_iter().map(Record::from).collect() }];
    Request { resources: vec![ResourceSpans { resource: Some(resource), scopes }] }
}

async fn send(channel: &Channel, request: Request) -> Result<tonic::Response<Answer>, tonic::Status> {
    let call = async {
        let mut client = tonic::client::Grpc::new(channel.clone());
        client.ready().await.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
        wire::unary(&mut client, tonic::Request::new(request), PathAndQuery::from_static(METHOD)).await
    };
    tokio::time::timeout(TIMEOUT, call).await.map_err(|_| tonic::Status::deadline_exceeded("the collector does not respond"))?
}

impl Exporter {
    /// Sends spans until every `Tracer` is dropped. `dial` connects to the collector, and `resource` describes this process.
    pub async fn run(mut self, dial: wire::Dial, resource: Vec<(&'static str, String)>) {
        let channel = wire::grpc_lazily(&Endpoint::from_static("http://collector"), dial);
        let mut is_healthy = true;
        loop {
            let mut spans = Vec::new();
            if self.spans.recv_many(&mut spans, BATCH).await == 0 {
                return;
            }
            let end = base::clock::monotonic() + EVERY;
            while spans.len() < BATCH && matches!(tokio::time::timeout_at(end, self.spans.recv_many(&mut spans, BATCH)).await, Ok(1..)) {}
            let sent = send(&channel, request(&resource, spans)).await;
            // Once, not for each batch.
            if let Err(error) = &sent
                && is_healthy
            {
                tracing::warn!(collector = ?self.collector, %error, "traces cannot be sent: they are dropped until the collector answers");
            }
            is_healthy = sent.is_ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::super::{Context, Kind};
    use super::*;

    #[test]
    fn spans_have_their_form() {
        let parent = Context { trace: 1, span: 3, is_sampled: true };
        let mut span = Span { parent: Some(parent), ..Span::begin(parent.child(), Kind::Server, "GET".into()) };
        span.set_http(&http::Method::GET, http::StatusCode::SERVICE_UNAVAILABLE);
        let read = Request::decode(request(&[], vec![span]).encode_to_vec().as_slice()).unwrap();
        let record = &read.resources[0].scopes[0].spans[0];
        assert_eq!((record.trace_id.len(), record.span_id.len(), record.parent_span_id.last()), (16, 8, Some(&3)));
        assert_eq!((record.kind, record.status.as_ref().unwrap().code), (2, ERROR));
    }
}
