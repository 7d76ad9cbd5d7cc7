//! Annotations for the request to the backend: protocol, TLS, timeouts, retries, body size and headers. Pure.

use std::num::NonZeroU32;
use std::time::Duration;

use http::HeaderName;
use http::header::HOST;

use super::guards::Scope;
use super::reader::{Reader, scaled};
use super::snippet::Snippets;
use super::template::Template;
use crate::pool::Backends;
use crate::references::{Data, Kind, pem};
use crate::upstream::{CONNECT_TIMEOUT, Deadline, Protocol, READ_TIMEOUT, Retry, Transport};

const NGINX_BODY_SIZE: u64 = 1 << 20;

pub struct Proxy {
    pub transport: Transport,
    pub is_passthrough: bool,
    pub buffers_requests: bool,
    pub max_body: Option<u64>,
    /// How long a response body or a WebSocket may be silent.
    pub idle_timeout: Option<Duration>,
    pub headers: Vec<(HeaderName, Template)>,
    /// Connections with the TLS settings of `proxy-ssl-*`.
    pub pool: Option<Backends>,
}

impl Proxy {
    pub fn parse(reader: &mut Reader<'_>, snippets: &Snippets) -> Self {
        use Protocol::{Http, Http2, Https};
        let (is_nginx, is_passthrough) = (reader.global.is_some(), reader.is_set("ssl-passthrough"));
        let protocols = [("HTTP", Http), ("AUTO_HTTP", Http), ("HTTPS", Https), ("GRPC", Http2), ("GRPCS", Https)];
        let protocol = is_passthrough.then_some(Https).or(reader.choice("backend-protocol", &protocols));
        let mut seconds = |name| reader.parsed::<NonZeroU32>(name).map(|seconds| Duration::from_secs(seconds.get().into()));
        let idle_timeout = seconds("proxy-read-timeout").or(is_nginx.then_some(READ_TIMEOUT));
        let read = idle_timeout.unwrap_or(READ_TIMEOUT);
        let send = seconds("proxy-send-timeout").unwrap_or(if is_nginx { READ_TIMEOUT } else { read });
        let connect_timeout = seconds("proxy-connect-timeout").unwrap_or(CONNECT_TIMEOUT);
        let size = |text| scaled(text, &[("", 1), ("k", 1 << 10), ("m", 1 << 20), ("g", 1 << 30)]);
        let max_body = reader.with("proxy-body-size", "a size such as 8m", size).or(is_nginx.then_some(NGINX_BODY_SIZE));
        let is_grpc = reader.text("backend-protocol").is_some_and(|name| name.to_ascii_uppercase().starts_with("GRPC"));
        let buffers_requests = reader.choice("proxy-request-buffering", &[("on", true), ("off", false)]).unwrap_or(is_nginx) && !is_grpc;
        // These values describe what the proxy always does.
        for (name, value) in [("proxy-buffering", "off"), ("proxy-http-version", "1.1")] {
            reader.choice(name, &[(value, ())]);
        }
        let headers = [(HOST, "upstream-vhost"), (HeaderName::from_static("x-forwarded-prefix"), "x-forwarded-prefix")];
        Self {
            transport: Transport { protocol, connect_timeout, deadline: Deadline::Idle { send, read }, retry: retry(reader) },
            is_passthrough,
            buffers_requests,
            max_body: max_body.filter(|bytes| *bytes > 0),
            idle_timeout,
            headers: headers.into_iter().filter_map(|(header, name)| Some((header, reader.parsed(name)?))).collect(),
            pool: if protocol == Some(Https) { tls_pool(reader, snippets) } else { None },
        }
    }
}

fn retry(reader: &mut Reader<'_>) -> Retry {
    let default = Retry { on_error: reader.global.is_some(), on_timeout: reader.global.is_some(), ..Retry::default() };
    let mut retry = reader.with("proxy-next-upstream", "conditions such as \"error timeout http_502\"", conditions).unwrap_or(default);
    if let Some(tries) = reader.parsed("proxy-next-upstream-tries").filter(|_| retry.tries > 1) {
        retry.tries = if tries == 0 { usize::MAX } else { tries };
    }
    retry.within = reader.parsed("proxy-next-upstream-timeout").filter(|seconds| *seconds > 0).map(Duration::from_secs);
    retry
}

fn conditions(text: &str) -> Option<Retry> {
    let mut retry = Retry::default();
    for word in text.split_whitespace() {
        match word {
            "off" => retry.tries = 1,
            "error" | "invalid_header" => retry.on_error = true,
            "timeout" => retry.on_timeout = true,
            "non_idempotent" => retry.non_idempotent = true,
            _ => retry.statuses.push(word.strip_prefix("http_")?.parse().ok()?),
        }
    }
    Some(retry)
}

fn tls_pool(reader: &mut Reader<'_>, snippets: &Snippets) -> Option<Backends> {
    let (name, sends_name) = snippets.backend_tls();
    let verifies = reader.text("proxy-ssl-verify").is_some_and(|text| !["off", "false"].contains(&text));
    let (name, has_secret) = (reader.text("proxy-ssl-name").or(name), reader.text("proxy-ssl-secret").is_some());
    let sends_name = reader.choice("proxy-ssl-server-name", &[("on", true), ("off", false)]).unwrap_or(sends_name);
    if verifies && (name.is_none() || !has_secret) {
        reader.close("proxy-ssl-verify", Scope::Paths, "it needs proxy-ssl-secret and proxy-ssl-name");
        return None;
    }
    let secret = if has_secret { reader.object("proxy-ssl-secret", Kind::Secret, Some(Scope::Paths))? } else { name.map(|_| Data::new())? };
    let identity = pem(&secret, "tls.crt").ok().zip(pem(&secret, "tls.key").ok());
    let config = match verifies {
        true => pki::tls::client_config(pem(&secret, "ca.crt").unwrap_or_default(), identity),
        false => pki::tls::unverified_client_config(identity),
    };
    let mut config = config.map_err(|error| reader.close("proxy-ssl-secret", Scope::Paths, error)).ok()?;
    config.enable_sni = sends_name && name.is_some();
    Backends::named(config, name.unwrap_or("backend")).map_err(|error| reader.close("proxy-ssl-name", Scope::Paths, error)).ok()
}
