//! `kubectl proxy`: the cluster's API on a local port, with this user's rights.

mod files;
mod filter;

use std::convert::Infallible;
use std::os::unix::fs::FileTypeExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use base::Tasks;
use client::kube::client::Body;
use client::patience::MayBeSilent;
use http::{HeaderMap, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener};

use self::filter::Filter;
use crate::command::{Call, Command, Completes};
use crate::flags::Flag;
use crate::output::say;
use crate::ports;
use crate::session::Session;

pub static PROXY: Command = Command {
    name: "proxy",
    about: "Run a proxy to the Kubernetes API server",
    long: "Serve the cluster's API on this host, with your permissions, to whoever can reach the port.",
    examples: "# The API on http://localhost:8001\nkubectl proxy\n\n# On any free port, with a directory of web pages beside it\nkubectl proxy --port=0 --www=site",
    usage: "[--port=PORT] [--www=static-dir] [--www-prefix=prefix] [--api-prefix=prefix]",
    flags: &[FLAGS],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const FLAGS: &[Flag] = &[
    Flag::text("accept-hosts", "Patterns of hosts that requests may name").default(r"^localhost$,^127\.0\.0\.1$,^\[::1\]$"),
    Flag::text("accept-paths", "Patterns of paths that are served").default("^.*"),
    Flag::text("address", "The address to serve on").default("127.0.0.1"),
    Flag::text("api-prefix", "The path that the API is under").default("/"),
    Flag::switch("append-server-path", "Ignored: the server URL's path is always prepended to requests"),
    Flag::switch("disable-filter", "Disable request filtering. Unsafe: allows cross-site request forgery"),
    Flag::time("keepalive", "0s", "TCP keep-alive interval; zero disables it"),
    Flag::number("port", "8001", "The port; 0 is any free one").short('p'),
    Flag::text("reject-methods", "Patterns of methods that are refused").default("^$"),
    Flag::text("reject-paths", "Patterns of paths that are refused, whatever --accept-paths says")
        .default("^/api/.*/pods/.*/exec,^/api/.*/pods/.*/attach"),
    Flag::text("unix-socket", "Serve on this unix socket").short('u'),
    Flag::text("www", "Also serve the files of this directory").short('w'),
    Flag::text("www-prefix", "The path that the files are under").short('P').default("/static/"),
];

/// The kernel takes no more.
const LONGEST_KEEPALIVE: Duration = Duration::from_secs(32_767);

struct Proxy {
    session: Session,
    filter: Option<Filter>,
    prefix: String,
    files: Option<(String, String)>,
}

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let port = given.number("port");
    if given.has("unix-socket") && given.has("port") && port != 0 {
        return Err(anyhow!("cannot set --unix-socket and --port at the same time"));
    }
    let slashed = |text: &str| if text.ends_with('/') { text.to_owned() } else { format!("{text}/") };
    let proxy = Arc::new(Proxy {
        session: Session::open(given).await?,
        filter: if given.on("disable-filter") { None } else { Some(Filter::new(given)?) },
        prefix: slashed(given.text("api-prefix")),
        files: given.some("www").map(|folder| (slashed(given.text("www-prefix")), folder.to_owned())),
    });
    if given.on("disable-filter") && given.text("unix-socket").is_empty() {
        eprintln!("Request filter disabled, your proxy is vulnerable to XSRF attacks, please be cautious");
    } else if !given.on("disable-filter") && ["reject-paths", "reject-methods"].iter().any(|flag| given.text(flag).is_empty()) {
        eprintln!("Request filter has been relaxed, your proxy may be vulnerable to attacks, please be cautious");
    }
    let tasks = Tasks::new();
    if let Some(path) = given.some("unix-socket") {
        let listener = unix(path)?;
        say(&format!("Starting to serve on {path}"));
        loop {
            let (socket, _) = ports::taken(path, || listener.accept()).await;
            tasks.spawn("connection", serve(socket, proxy.clone()));
        }
    }
    let port = u16::try_from(port).map_err(|_| anyhow!("listen tcp: address {port}: invalid port"))?;
    let address = given.some("address").unwrap_or("[::]");
    let listener = TcpListener::bind((address.trim_matches(['[', ']']), port)).await;
    let listener = listener.map_err(|error| anyhow!("listen tcp {address}:{port}: bind: {}", crate::files::reason(&error)))?;
    let place = listener.local_addr()?.to_string();
    say(&format!("Starting to serve on {place}"));
    loop {
        let (socket, _) = ports::taken(&place, || listener.accept()).await;
        if let Err(error) = tune(&socket, given.time("keepalive")) {
            // It has left already.
            tracing::debug!(%error, "a connection is not watched");
        }
        tasks.spawn("connection", serve(socket, proxy.clone()));
    }
}

fn tune(socket: &TcpStream, interval: Duration) -> rustix::io::Result<()> {
    rustix::net::sockopt::set_tcp_nodelay(socket, true)?;
    if interval.is_zero() {
        return Ok(());
    }
    rustix::net::sockopt::set_socket_keepalive(socket, true)?;
    rustix::net::sockopt::set_tcp_keepidle(socket, interval.min(LONGEST_KEEPALIVE))
}

/// A socket that only this user can open, in the place of one that was left there.
fn unix(path: &str) -> Result<UnixListener> {
    if std::fs::symlink_metadata(path).is_ok_and(|facts| facts.file_type().is_socket()) {
        std::fs::remove_file(path)?;
    }
    let before = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let listener = UnixListener::bind(path).with_context(|| format!("listen unix {path}"));
    rustix::process::umask(before);
    listener
}

async fn serve(socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, proxy: Arc<Proxy>) {
    let service = service_fn(move |request| {
        let proxy = proxy.clone();
        async move { Ok::<_, Infallible>(proxy.answer(request).await) }
    });
    let connection = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service).with_upgrades();
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection ended");
    }
}

fn plain(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{text}\n").into_bytes()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, http::HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

impl Proxy {
    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let path = request.uri().path();
        if let Some((prefix, folder)) = &self.files
            && let Some(name) = path.strip_prefix(prefix.as_str())
        {
            return files::answer(folder, name, path);
        }
        // Patterns are for paths as the API server sees them.
        let Some(rest) = path.strip_prefix(self.prefix.as_str()) else { return plain(StatusCode::NOT_FOUND, "404 page not found") };
        let path = if self.prefix.starts_with("/api") { path.to_owned() } else { format!("/{rest}") };
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        if self.filter.as_ref().is_some_and(|filter| !filter.accepts(request.method().as_str(), &files::decoded(&path), host)) {
            return plain(StatusCode::FORBIDDEN, "Forbidden");
        }
        match self.forward(request, &path).await {
            Ok(response) => response,
            Err(error) => plain(StatusCode::BAD_GATEWAY, &format!("{error:#}")),
        }
    }

    async fn forward(&self, mut request: Request<Incoming>, path: &str) -> Result<Response<Body>> {
        let wants_upgrade = request.headers().contains_key(header::UPGRADE);
        let ours = wants_upgrade.then(|| hyper::upgrade::on(&mut request));
        let (mut parts, body) = request.into_parts();
        let query = parts.uri.query().map_or_else(String::new, |query| format!("?{query}"));
        parts.uri = format!("{path}{query}").parse::<Uri>()?;
        parts.version = http::Version::HTTP_11;
        clean(&mut parts.headers, wants_upgrade);
        parts.headers.remove(header::HOST);
        // Whoever asks knows how long to wait.
        parts.extensions.insert(MayBeSilent);
        let mut response = self.session.pass(Request::from_parts(parts, Body::from(body.collect().await?.to_bytes().to_vec()))).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(ours) = ours
        {
            let theirs = hyper::upgrade::on(&mut response);
            let joined = async move {
                let (ours, theirs) = futures::future::try_join(ours, theirs).await?;
                tokio::io::copy_bidirectional(&mut TokioIo::new(ours), &mut TokioIo::new(theirs)).await?;
                anyhow::Ok(())
            };
            Tasks::new().spawn("upgraded", async move {
                if let Err(error) = joined.await {
                    tracing::debug!(%error, "an upgraded connection ended");
                }
            });
            return Ok(response);
        }
        clean(response.headers_mut(), false);
        Ok(response)
    }
}

/// Headers that concern one connection only.
fn clean(headers: &mut HeaderMap, keep_upgrade: bool) {
    // Transfer-Encoding overrides Content-Length (RFC 9112, 6.3); forwarding the length would truncate the body.
    if headers.remove(header::TRANSFER_ENCODING).is_some() {
        headers.remove(header::CONTENT_LENGTH);
    }
    for name in [header::TE, header::TRAILER, header::PROXY_AUTHENTICATE, header::PROXY_AUTHORIZATION] {
        headers.remove(name);
    }
    if !keep_upgrade {
        headers.remove(header::CONNECTION);
        headers.remove(header::UPGRADE);
    }
}
