//! One HTTP request of a probe or hook: no certificate check, redirects followed on the same host only (pkg/probe/http).

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::core::v1::HTTPHeader;
use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt;
use outbound::{Cause, Client, Proxies, Redirects};

/// What of a body is read.
const MAX_BODY: usize = 10 << 10;
const MAX_STRICT_BODY: usize = 16 << 20;

/// Where and what to ask.
#[derive(Clone, Debug)]
pub struct Target {
    pub tls: bool,
    pub host: String,
    pub port: u16,
    pub path: String,
    pub headers: Vec<HTTPHeader>,
    pub user_agent: String,
    /// The kubelet itself believes the answer: the server shows a certificate of an authority that this machine knows, and the body comes whole or not at all.
    pub strict: bool,
}

impl Target {
    pub fn url(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let slash = if self.path.starts_with('/') { "" } else { "/" };
        format!("{scheme}://{host}:{}{slash}{}", self.port, self.path)
    }
}

#[derive(Clone, Debug)]
pub struct Answer {
    pub status: u16,
    pub body: String,
}

/// As upstream, probes and hooks ignore the proxy variables and do not verify the pod's certificate.
static PROBES: LazyLock<Client> = LazyLock::new(|| {
    let tls = Arc::new(pki::tls::unverified_client_config(None).expect("no certificate that could be wrong"));
    Client::builder("kubelet").proxies(Proxies::Direct).redirects(Redirects::SameHost).tls(tls).build()
});

/// Asks within `timeout`, redirects included.
pub async fn get(target: &Target, timeout: Duration) -> Result<Answer, String> {
    let failed = |cause: &dyn std::fmt::Display| format!("Get {:?}: {cause}", target.url());
    let request = request(target).map_err(|error| failed(&error))?;
    let answer = if target.strict { download(target, request, timeout).await } else { probe(request, timeout).await };
    answer.map_err(|cause| match cause {
        Cause::Timeout => failed(&"context deadline exceeded (Client.Timeout exceeded while awaiting headers)"),
        other => failed(&other),
    })
}

async fn download(target: &Target, request: Request<Bytes>, timeout: Duration) -> Result<Answer, Cause> {
    let redirects = if target.tls { Redirects::HttpsOnly } else { Redirects::Any };
    let client = Client::builder(&target.user_agent).redirects(redirects).timeout(timeout).build();
    let response = client.fetch(request, MAX_STRICT_BODY).await.map_err(|error| error.cause)?;
    Ok(Answer { status: response.status().as_u16(), body: String::from_utf8_lossy(response.body()).into_owned() })
}

/// The status decides; a long or broken body is truncated.
async fn probe(request: Request<Bytes>, timeout: Duration) -> Result<Answer, Cause> {
    let exchange = async {
        let mut response = PROBES.with_timeout(timeout).send(request).await.map_err(|error| error.cause)?;
        let mut body = Vec::new();
        while body.len() < MAX_BODY
            && let Some(Ok(frame)) = response.frame().await
        {
            body.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        body.truncate(MAX_BODY);
        Ok(Answer { status: response.status().as_u16(), body: String::from_utf8_lossy(&body).into_owned() })
    };
    tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(Cause::Timeout))
}

fn request(target: &Target) -> http::Result<Request<Bytes>> {
    let mut builder = Request::get(target.url());
    let host = builder.uri_ref().and_then(|uri| uri.authority()).map(ToString::to_string).unwrap_or_default();
    for (name, value) in [("host", host.as_str()), ("user-agent", target.user_agent.as_str()), ("accept", "*/*")] {
        if !target.headers.iter().any(|header| header.name.eq_ignore_ascii_case(name)) {
            builder = builder.header(name, value);
        }
    }
    for header in &target.headers {
        match (header.name.to_lowercase().as_str(), header.value.as_str()) {
            // An empty value only removes the default.
            ("host" | "accept", "") => {}
            (name, value) => builder = builder.header(name, value),
        }
    }
    // Each probe must show that the server still accepts connections.
    builder.header("connection", "close").body(Bytes::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(path: &str) -> Target {
        Target {
            tls: false,
            host: "10.0.0.1".into(),
            port: 80,
            path: path.into(),
            headers: vec![],
            user_agent: "kube-probe/1.36".into(),
            strict: false,
        }
    }

    #[test]
    fn urls_and_headers() {
        assert_eq!(target("x").url(), "http://10.0.0.1:80/x");
        let mut custom = target("/a?b=c");
        custom.headers = vec![HTTPHeader { name: "host".into(), value: "h".into() }, HTTPHeader { name: "X-A".into(), value: "1".into() }];
        let request = request(&custom).unwrap();
        assert_eq!(request.uri(), "http://10.0.0.1:80/a?b=c");
        assert_eq!(request.headers()["host"], "h");
        assert_eq!(request.headers()["x-a"], "1");
        assert_eq!(request.headers()["user-agent"], "kube-probe/1.36");
    }
}
