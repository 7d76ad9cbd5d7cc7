//! The cluster that a command talks to: requests and their answers.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use client::kube::client::Body;
use client::kube::core::Status;
use client::patience::MayBeSilent;
use futures::future::BoxFuture;
use http::{Method, Request, Response, header};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::sync::OnceCell;

use crate::commands::{VERSION, platform};
use crate::failover::Servers;
use crate::failure::Refused;
use crate::flags::{Flag, Given};
use crate::kubeconfig::access::{Access, Pod};
use crate::kubeconfig::credentials::Credentials;
use crate::preferences;
use crate::resources::Resources;
use crate::trace::{self, Trace};
use crate::watch::Lines;

const JSON: &str = "application/json";
/// As upstream's client (client-go/rest/request.go).
const RETRIES: usize = 10;
const NO_ANSWER: &str = "Unable to connect to the server: net/http: request canceled (Client.Timeout exceeded while awaiting headers)";

/// What every command takes.
pub const FLAGS: &[Flag] = &[
    Flag::text("namespace", "The namespace to work in").short('n'),
    Flag::text("kubeconfig", "Path to the kubeconfig file to use for CLI requests."),
    Flag::text("kuberc", "Path to the file of preferences; KUBERC=off turns them off"),
    Flag::text("context", "The name of the kubeconfig context to use"),
    Flag::text("cluster", "The name of the kubeconfig cluster to use"),
    Flag::text("user", "The name of the kubeconfig user to use"),
    Flag::text("server", "The address and port of the API server").short('s'),
    Flag::text("token", "Bearer token for authentication to the API server"),
    Flag::text("as", "The user to impersonate. It can be a service account in a namespace"),
    Flag::each("as-group", "A group to impersonate; can be repeated"),
    Flag::text("as-uid", "The UID to impersonate"),
    Flag::text("certificate-authority", "CA certificate file for verifying the server"),
    Flag::text("client-certificate", "A file with the client's certificate for TLS"),
    Flag::text("client-key", "A file with the client's key for TLS"),
    Flag::switch("insecure-skip-tls-verify", "Do not check the server's certificate, which makes connections insecure"),
    Flag::text("tls-server-name", "Server name for certificate verification; defaults to the server's host"),
    Flag::text("request-timeout", "How long a single request may take (1s, 2m, 3h); zero means no timeout").default("0"),
    Flag::switch("warnings-as-errors", "Exit with a non-zero code if the server returns warnings"),
    Flag::each("as-user-extra", "Extra fields of the impersonated user: key=value; can be repeated"),
    Flag::text("username", "The name for basic authentication to the API server"),
    Flag::text("password", "The password for basic authentication to the API server"),
    Flag::switch("match-server-version", "Require the server version to match the client version"),
    Flag::text("cache-dir", "Where the cluster's API servers are cached for failover; defaults to ~/.kube/cache. Empty disables failover"),
    Flag::text("proxy-url", "The proxy to reach the API server through, instead of the kubeconfig's"),
    Flag::switch("disable-compression", "Ignored: compressed responses are never requested"),
    Flag::number("v", "0", "Log verbosity: 6 logs each request, 7 and 8 add headers, 9 adds responses").short('v'),
];

/// What the server has warned of.
static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Says it unless it was said, and whether it did: each part of a list brings the same.
fn warn(text: String) -> bool {
    let mut said = WARNINGS.lock();
    let is_new = !said.contains(&text);
    if is_new {
        notice!("Warning: {text}");
        said.push(text);
    }
    is_new
}

/// The end of a command for which warnings are errors.
pub fn no_warnings() -> Result<()> {
    match WARNINGS.lock().len() {
        0 => Ok(()),
        1 => Err(anyhow!("1 warning received")),
        count => Err(anyhow!("{count} warnings received")),
    }
}

pub struct Session {
    servers: Servers,
    credentials: Credentials,
    /// The namespace to work in.
    pub namespace: String,
    /// Whether `--namespace` named it.
    pub namespace_is_given: bool,
    /// The server's address, as people know it.
    pub server: String,
    timeout: Option<Duration>,
    verbosity: i64,
    resources: OnceCell<Resources>,
}

impl Session {
    pub async fn open(given: &Given) -> Result<Self> {
        let mut access = Access::of(given, Pod::around().as_ref())?;
        if let Some(program) = access.user["exec"]["command"].as_str() {
            preferences::check_plugin(given, program)?;
        }
        let credentials = Credentials::take(&mut access).await?;
        // Left empty, kube would look at the environment and fail on what it cannot read there.
        access.cluster["proxy-url"] = "none".into();
        let config = client::config_of(&access.cluster, &access.user).await.context("the kubeconfig cannot be used")?;
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        let servers = Servers::open(given, &config, access.proxy.as_ref(), &agent())?;
        let timeout = given.text("request-timeout");
        let is_time = timeout.parse::<u64>().is_ok() || base::duration::parse(timeout).is_ok();
        if !is_time {
            return Err(anyhow!(
                "Invalid timeout value. Timeout must be a single integer in seconds, or an integer followed by a corresponding time unit (e.g. 1s | 2m | 3h)"
            ));
        }
        let timeout = Some(given.time("request-timeout")).filter(|time| !time.is_zero());
        let session = Self {
            servers,
            credentials,
            namespace: access.namespace,
            namespace_is_given: given.some("namespace").is_some(),
            server,
            timeout,
            verbosity: given.number("v"),
            resources: OnceCell::new(),
        };
        if given.on("match-server-version") {
            let theirs = session.get("/version").await?["gitVersion"].as_str().unwrap_or_default().to_owned();
            if api::release::Release::all().all(|release| release.git_version() != theirs) {
                return Err(anyhow!("server version ({theirs}) differs from client version ({VERSION})!"));
            }
        }
        Ok(session)
    }

    /// With a server that only gives the answers of a script.
    #[cfg(test)]
    pub fn scripted(script: &client::script::Script) -> Self {
        Self {
            servers: Servers::fixed(vec![(String::new(), script.client())]),
            credentials: Credentials::default(),
            namespace: "default".into(),
            namespace_is_given: false,
            server: "https://scripted".into(),
            timeout: None,
            verbosity: 0,
            resources: OnceCell::new(),
        }
    }

    /// What the server serves.
    pub async fn resources(&self) -> Result<&Resources> {
        self.resources.get_or_try_init(|| Resources::ask(self)).await
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.json(Method::GET, path, Value::Null).await
    }

    /// Sends an object, if there is one, and reads the answer.
    pub async fn json(&self, method: Method, path: &str, body: Value) -> Result<Value> {
        let body = if body.is_null() { Bytes::new() } else { serde_json::to_vec(&body)?.into() };
        let answer = self.send(method, path, JSON, JSON, body).await?;
        // Whatever else a server may send has no fields to be read.
        let answer: Map<String, Value> = serde_json::from_slice(&answer).with_context(|| format!("reading the response to {path}"))?;
        Ok(answer.into())
    }

    /// Sends bytes, and gives back the whole answer.
    pub async fn send(&self, method: Method, path: &str, accept: &str, content_type: &str, body: Bytes) -> Result<Bytes> {
        let answered = async {
            let response = self.open_answer(method, path, accept, content_type, body).await?;
            let body = response.into_body().collect().await.with_context(|| format!("reading the response to {path}"))?.to_bytes();
            trace::body(self.verbosity, &body);
            Ok(body)
        };
        match self.timeout {
            Some(timeout) => tokio::time::timeout(timeout, answered).await.map_err(|_| anyhow!(NO_ANSWER))?,
            None => answered.await,
        }
    }

    /// Logs and watches for people to look at. They may be silent for any time; only `--request-timeout` ends them.
    pub async fn follow(&self, path: &str, accept: &str) -> Result<Lines> {
        let request = Request::get(path).header(header::ACCEPT, accept).extension(MayBeSilent);
        let answer = Box::pin(self.ask(request.body(Body::empty()).with_context(|| format!("{path:?} is not a path"))?));
        let end = self.timeout.map(|timeout| base::clock::monotonic() + timeout);
        let answer = match end {
            Some(end) => tokio::time::timeout_at(end, answer).await.map_err(|_| anyhow!(NO_ANSWER))?,
            None => answer.await,
        };
        Ok(Lines::new(answer?.into_body()).until(end))
    }

    /// As `send`, for answers that come bit by bit.
    pub async fn open_answer(&self, method: Method, path: &str, accept: &str, content_type: &str, body: Bytes) -> Result<Response<Body>> {
        let request = Request::builder().method(method).uri(path).header(header::ACCEPT, accept);
        let request = if body.is_empty() { request } else { request.header(header::CONTENT_TYPE, content_type) };
        self.ask(request.body(Body::from(body.to_vec())).with_context(|| format!("{path:?} is not a path"))?).await
    }

    /// Any request: those that want another protocol have headers of their own.
    pub async fn ask(&self, request: Request<Body>) -> Result<Response<Body>> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let is_upgrade = request.headers().contains_key(header::UPGRADE);
        let response = self.insist(request).await?;
        for warning in response.headers().get_all(header::WARNING) {
            if let Some(text) = warning.to_str().ok().and_then(warning_text) {
                warn(text);
            }
        }
        if response.status().is_success() || response.status() == http::StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let code = response.status();
        let body = response.into_body().collect().await.with_context(|| format!("reading the response to {path}"))?.to_bytes();
        Err(match serde_json::from_slice::<Status>(&body) {
            Ok(status) if !status.message.is_empty() => Refused(Box::new(status)).into(),
            // The kubelet gives its reason as plain text.
            _ if is_upgrade && !body.is_empty() => {
                anyhow::anyhow!("unable to upgrade connection: {}", String::from_utf8_lossy(&body).trim())
            }
            _ => Refused(Box::new(bare_refusal(code.as_u16(), &method, &path, &String::from_utf8_lossy(&body)))).into(),
        })
    }

    /// A server that is busy says when to come again.
    async fn insist(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        let mut retries = 0;
        loop {
            let (head, body) = request.into_parts();
            let again = body.try_clone().filter(|_| retries < RETRIES).map(|body| Request::from_parts(head.clone(), body));
            request = Request::from_parts(head, body);
            let trace = Trace::of(self.verbosity, &self.server, &request);
            let response = self.pass(request).await;
            trace.answered(response.as_ref().ok());
            let response = response?;
            let after = response.headers().get(header::RETRY_AFTER).filter(|_| matches!(response.status().as_u16(), 429 | 500..));
            let Some((again, seconds)) = again.zip(after.and_then(|after| after.to_str().ok()?.parse::<u32>().ok())) else {
                return Ok(response);
            };
            drop(response);
            tokio::time::sleep(Duration::from_secs(seconds.into())).await;
            (request, retries) = (again, retries + 1);
        }
    }

    /// Sends a request once, with the user's credentials unless it has its own, and gives back whatever the answer is.
    pub fn pass(&self, mut request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>>> {
        Box::pin(async move {
            let is_ours = !request.headers().contains_key(header::AUTHORIZATION);
            if is_ours && let Some(value) = self.credentials.header().await? {
                request.headers_mut().insert(header::AUTHORIZATION, value);
            }
            let response = self.servers.send(request).await.map_err(|error| self.unreachable(&error))?;
            if is_ours && response.status() == http::StatusCode::UNAUTHORIZED {
                self.credentials.forget().await;
            }
            Ok(response)
        })
    }

    fn unreachable(&self, error: &client::kube::Error) -> anyhow::Error {
        let mut cause: &dyn std::error::Error = error;
        while let Some(deeper) = cause.source() {
            cause = deeper;
        }
        let refused = cause.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused);
        let host = self.server.split("://").last().unwrap_or_default();
        if refused {
            anyhow!("The connection to the server {host} was refused - did you specify the right host or port?")
        } else {
            anyhow!("Unable to connect to the server: {cause}")
        }
    }
}

/// How servers and their logs call this program.
fn agent() -> String {
    format!("kubectl/{VERSION} ({}) oxikube/{}", platform(), env!("CARGO_PKG_VERSION"))
}

/// What an answer means that does not say so itself, in the words of upstream's client.
fn bare_refusal(code: u16, method: &Method, path: &str, body: &str) -> Status {
    let (reason, message) = match code {
        401 => ("Unauthorized", "the server has asked for the client to provide credentials".to_owned()),
        403 => (
            "Forbidden",
            Some(body.trim())
                .filter(|body| !body.is_empty())
                .unwrap_or("the server does not allow access to the requested resource")
                .to_owned(),
        ),
        404 => ("NotFound", "the server could not find the requested resource".to_owned()),
        405 => ("MethodNotAllowed", "the server does not allow this method on the requested resource".to_owned()),
        406 => ("NotAcceptable", body.trim().to_owned()),
        429 => ("TooManyRequests", "the server has received too many requests and has asked us to try again later".to_owned()),
        503 => ("ServiceUnavailable", "the server is currently unable to handle the request".to_owned()),
        504 => (
            "Timeout",
            "the server was unable to return a response in the time allotted, but may still be processing the request".to_owned(),
        ),
        500.. => ("InternalError", format!("an error on the server ({:?}) has prevented the request from succeeding", body.trim())),
        _ => ("", format!("the server responded with the status code {code} but did not return more information")),
    };
    Status { status: None, reason: reason.to_owned(), message: message + &asked_for(method, path), code, ..Status::default() }
}

/// ` (get deployments.apps web)` for the path of an object.
fn asked_for(method: &Method, path: &str) -> String {
    let parts: Vec<&str> = path.split('?').next().unwrap_or_default().split('/').skip(1).collect();
    let (group, rest) = match &parts[..] {
        ["api", _, rest @ ..] => ("", rest),
        ["apis", group, _, rest @ ..] => (*group, rest),
        _ => return String::new(),
    };
    let rest = match rest {
        ["namespaces", _, inside @ ..] if !inside.is_empty() => inside,
        rest => rest,
    };
    let Some((plural, names)) = rest.split_first() else { return String::new() };
    let dot = if group.is_empty() { "" } else { "." };
    let name = names.first().map_or_else(String::new, |name| format!(" {name}"));
    format!(" ({} {plural}{dot}{group}{name})", method.as_str().to_lowercase())
}

/// The text of `299 - "text"`.
fn warning_text(header: &str) -> Option<String> {
    let quoted = header.split_once('"')?.1;
    let quoted = quoted.rsplit_once('"').map_or(quoted, |(text, _)| text);
    Some(quoted.replace("\\\"", "\"").replace("\\\\", "\\"))
}

#[cfg(test)]
mod tests {
    use client::script::{Script, status};
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_busy_server_is_asked_again_when_it_says() {
        // How it ends, after how many requests and seconds.
        let check = async |refusals: usize, code: u16, after: Option<u64>| {
            let mut refusal = status(code, "Busy");
            refusal["details"] = json!({"retryAfterSeconds": after});
            let script = Script::new(std::iter::repeat_n(refusal.to_string(), refusals).chain(["{}".to_owned()]));
            (0..refusals).for_each(|index| script.code(index, code));
            let started = base::clock::monotonic();
            let answer = Session::scripted(&script).json(Method::POST, "/api/v1/nodes", json!({"a": 1})).await;
            assert!(script.requests().iter().all(|request| request == r#"POST /api/v1/nodes {"a":1}"#));
            (answer.is_ok(), script.requests().len(), started.elapsed().as_secs())
        };
        assert_eq!(check(2, 429, Some(4)).await, (true, 3, 8));
        assert_eq!(check(11, 503, Some(1)).await, (false, 11, 10));
        assert_eq!(check(1, 429, None).await, (false, 1, 0));
        assert_eq!(check(1, 409, Some(1)).await, (false, 1, 0));
    }

    #[tokio::test]
    async fn only_the_request_timeout_ends_a_silent_watch() {
        for (timeout, ends) in [("0", false), ("5m", true)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let line = format!("--kubeconfig=/dev/null --server={} --request-timeout={timeout}", listener.local_addr().unwrap());
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let session = Session::open(&Given::read(&words, FLAGS.iter().collect()).unwrap()).await.unwrap();
            let server = async {
                let (mut socket, _) = listener.accept().await.unwrap();
                assert!(socket.read(&mut [0; 1000]).await.unwrap() > 0);
                socket.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await.unwrap();
                socket
            };
            let (lines, _socket) = tokio::join!(session.follow("/api/v1/pods?watch=true", JSON), server);
            tokio::time::pause();
            let end = tokio::time::timeout(Duration::from_secs(3600), lines.unwrap().event()).await;
            assert_eq!(end.ok().map(Result::unwrap), ends.then_some(None));
            tokio::time::resume();
        }
    }

    #[test]
    fn a_warning_is_said_once() {
        assert_eq!([warn("once".into()), warn("once".into())], [true, false]);
    }
}
