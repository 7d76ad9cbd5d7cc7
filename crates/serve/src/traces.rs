//! OpenTelemetry tracing: the configuration, sampling and trace context that components share.

mod export;

pub use export::Scalar;
use tokio::sync::mpsc;

pub const HEADER: &str = "traceparent";
/// Spans beyond this are dropped, so that a slow collector delays nothing.
const QUEUE: usize = 2048;
const MILLION: u32 = 1_000_000;

/// Upstream's TracingConfiguration.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Configuration {
    endpoint: Option<String>,
    #[serde(default)]
    sampling_rate_per_million: i32,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidConfiguration {
    #[error("samplingRatePerMillion: Invalid value: {0}: sampling rate must be between 0 and one million")]
    Rate(i32),
    #[error("endpoint: Invalid value: {0:?}: must be host:port")]
    Endpoint(String),
}

impl Configuration {
    pub fn build(&self) -> Result<(Tracer, Exporter), InvalidConfiguration> {
        let rate = self.sampling_rate_per_million;
        let rate = u32::try_from(rate).ok().filter(|rate| *rate <= MILLION).ok_or(InvalidConfiguration::Rate(rate))?;
        let endpoint = self.endpoint.as_deref().filter(|endpoint| !endpoint.is_empty()).unwrap_or("localhost:4317");
        let collector = address(endpoint).ok_or_else(|| InvalidConfiguration::Endpoint(endpoint.into()))?;
        let (sender, spans) = mpsc::channel(QUEUE);
        Ok((Tracer { rate, sender }, Exporter { collector, spans }))
    }
}

fn address(endpoint: &str) -> Option<(String, u16)> {
    let authority: http::uri::Authority = endpoint.strip_prefix("http://").unwrap_or(endpoint).trim_end_matches('/').parse().ok()?;
    Some((authority.host().trim_matches(['[', ']']).to_owned(), authority.port_u16()?))
}

#[derive(Clone)]
pub struct Tracer {
    rate: u32,
    sender: mpsc::Sender<Span>,
}

pub struct Exporter {
    /// Host and port.
    pub collector: (String, u16),
    spans: mpsc::Receiver<Span>,
}

impl Tracer {
    /// The root of a new trace, if it is sampled.
    pub fn sample(&self) -> Option<Context> {
        rand::random_ratio(self.rate, MILLION).then(|| Context { trace: rand::random(), span: rand::random(), is_sampled: true })
    }

    /// Ends the span now.
    pub fn record(&self, span: Span) {
        _ = self.sender.try_send(Span { ended: now(), ..span });
    }
}

/// Who asked on whose behalf, as `traceparent` has it (W3C Trace Context).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    trace: u128,
    span: u64,
    pub is_sampled: bool,
}

impl Context {
    pub fn of(headers: &http::HeaderMap) -> Option<Self> {
        Self::parse(headers.get(HEADER)?.to_str().ok()?)
    }

    /// A new span of the same trace.
    #[must_use]
    pub fn child(self) -> Self {
        Self { span: rand::random(), ..self }
    }

    pub fn to_header(self) -> String {
        format!("00-{:032x}-{:016x}-{:02x}", self.trace, self.span, u8::from(self.is_sampled))
    }

    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split('-').collect();
        let &[version, trace, span, flags, ..] = parts.as_slice() else { return None };
        let is_hex = |part: &str, length: usize| part.len() == length && part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        if !is_hex(version, 2) || version == "ff" || !is_hex(trace, 32) || !is_hex(span, 16) || !is_hex(flags, 2) {
            return None;
        }
        let flags = u8::from_str_radix(flags, 16).ok()?;
        let (trace, span) = (u128::from_str_radix(trace, 16).ok()?, u64::from_str_radix(span, 16).ok()?);
        (trace != 0 && span != 0).then_some(Self { trace, span, is_sampled: flags & 1 == 1 })
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Internal = 1,
    Server = 2,
    Client = 3,
}

#[derive(Debug)]
pub struct Span {
    pub own: Context,
    pub parent: Option<Context>,
    /// The trace of a caller that is not trusted to decide on sampling.
    pub link: Option<Context>,
    pub name: String,
    pub kind: Kind,
    pub attributes: Vec<(&'static str, Scalar)>,
    pub has_failed: bool,
    pub begun: u64,
    ended: u64,
}

impl Span {
    pub fn begin(own: Context, kind: Kind, name: String) -> Self {
        Self { own, parent: None, link: None, name, kind, attributes: Vec::new(), has_failed: false, begun: now(), ended: 0 }
    }

    pub fn set_http(&mut self, method: &http::Method, status: http::StatusCode) {
        self.attributes.push(("http.request.method", Scalar::Text(method.to_string())));
        self.attributes.push(("http.response.status_code", Scalar::Number(status.as_u16().into())));
        self.has_failed = status.is_server_error();
    }
}

/// In Unix nanoseconds.
pub fn now() -> u64 {
    u64::try_from(base::clock::now().as_nanosecond()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_are_read() {
        let check = |text: &str, expected: Option<bool>| assert_eq!(Context::parse(text).map(|c| c.is_sampled), expected, "{text}");
        check("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", Some(true));
        check("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00", Some(false));
        check("00-00000000000000000000000000000000-b7ad6b7169203331-01", None);
        check("ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", None);
        check("00-0af7-b7ad6b7169203331-01", None);
        check("", None);
        check(&Context { trace: 1, span: 2, is_sampled: true }.to_header(), Some(true));
    }

    #[test]
    fn endpoints_have_a_host_and_a_port() {
        assert_eq!(address("localhost:4317"), Some(("localhost".into(), 4317)));
        assert_eq!(address("http://[::1]:4317/"), Some(("::1".into(), 4317)));
        assert_eq!(address("collector"), None);
    }
}
