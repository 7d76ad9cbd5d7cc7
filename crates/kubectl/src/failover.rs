//! Reaches another API server of the cluster when the one in the kubeconfig is down. oxikube lists its servers in a response header, and the list is cached
//! on disk for the next command.

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use client::Client;
use client::kube::client::Body;
use client::kube::{Config, Result};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{HeaderMap, Method, Request, Response, header};
use http_body_util::BodyExt;
use outbound::Proxy;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout};

use crate::flags::Given;

const SERVERS: &str = "oxikube-api-servers";
/// Every API server's certificate has this name. A kubelet's, from the same CA, does not.
const SERVER_NAME: &str = "kubernetes.default.svc";
const MAX_SERVERS: usize = 16;
/// How long the current server alone is probed.
const HEAD_START: Duration = Duration::from_secs(1);
/// A server that has been silent for this long is probed again.
const SILENCE: Duration = Duration::from_secs(2);
/// Covers the election that follows the loss of the datastore's leader.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The servers that a session may use.
pub struct Servers {
    /// URLs and clients. The first is the kubeconfig's.
    candidates: Vec<(String, Client)>,
    /// The index in use, and when it last responded.
    current: Mutex<(usize, Option<Instant>)>,
    /// Concurrent requests share one search.
    searching: tokio::sync::Mutex<()>,
    cache: Option<PathBuf>,
}

impl Servers {
    pub fn fixed(candidates: Vec<(String, Client)>) -> Self {
        Self { candidates, current: Mutex::default(), searching: tokio::sync::Mutex::default(), cache: None }
    }

    pub fn open(given: &Given, config: &Config, proxy: Option<&Proxy>, agent: &str) -> anyhow::Result<Self> {
        let connect = |config: Config| {
            let url = config.cluster_url.to_string().trim_end_matches('/').to_owned();
            let proxy = proxy.cloned().or_else(|| Proxy::from_environment(&config.cluster_url));
            anyhow::Ok((url, client::through(proxy, config, agent)?))
        };
        let (mut candidates, cache) = (vec![connect(config.clone())?], cache_file(given, config));
        let named = client::servers::authority(&candidates[0].0);
        let cached = cache.as_ref().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        let addresses = cached.split(',').filter_map(|address| address.parse::<SocketAddr>().ok());
        for address in addresses.filter(|address| named != Some(address.to_string())).take(MAX_SERVERS) {
            let (mut config, Ok(url)) = (config.clone(), format!("https://{address}").parse()) else { continue };
            (config.cluster_url, config.tls_server_name) = (url, Some(SERVER_NAME.into()));
            candidates.push(connect(config)?);
        }
        Ok(Self { cache, ..Self::fixed(candidates) })
    }

    /// Sends the request to a ready server. Only a read is repeated on another: a write without a response may have been applied.
    pub async fn send(&self, request: Request<Body>) -> Result<Response<Body>> {
        if self.candidates.len() == 1 {
            return self.send_to(0, request).await;
        }
        let (index, is_repeatable) = (self.choose().await, is_read(&request));
        let (head, body) = request.into_parts();
        let copy = body.try_clone().filter(|_| is_repeatable).map(|body| Request::from_parts(head.clone(), body));
        let first = self.send_to(index, Request::from_parts(head, body));
        let Some(copy) = copy else { return first.await };
        let other = tokio::select! {
            response = first => {
                let other = if response.is_ok() { index } else { self.choose().await };
                if other == index {
                    return response;
                }
                other
            }
            other = self.successor(index) => other,
        };
        self.send_to(other, copy).await
    }

    async fn send_to(&self, index: usize, request: Request<Body>) -> Result<Response<Body>> {
        // A proxied pod controls the headers of its responses, but nothing else can respond to this path.
        let lists_servers = request.uri().path() == "/api";
        let response = self.candidates[index].1.send(request).await;
        if let Some(response) = response.as_ref().ok().filter(|_| lists_servers) {
            self.remember(response.headers());
        }
        let mut current = self.current.lock();
        if current.0 == index {
            current.1 = response.as_ref().is_ok_and(|response| !response.status().is_server_error()).then(base::clock::monotonic);
        }
        response
    }

    /// Resolves when another server has replaced this one.
    async fn successor(&self, index: usize) -> usize {
        loop {
            sleep(SILENCE).await;
            let chosen = self.choose().await;
            if chosen != index {
                return chosen;
            }
        }
    }

    /// If no server is ready, this keeps the current one, whose error the user then sees.
    async fn choose(&self) -> usize {
        let _searching = self.searching.lock().await;
        let (current, responded) = *self.current.lock();
        if responded.is_some_and(|at| at.elapsed() < SILENCE) {
            return current;
        }
        let chosen = timeout(SEARCH_TIMEOUT, self.search(current)).await.ok().flatten().unwrap_or(current);
        if chosen != current {
            notice!("Warning: {} is not available; using {}", self.candidates[current].0, self.candidates[chosen].0);
        }
        *self.current.lock() = (chosen, Some(base::clock::monotonic()));
        chosen
    }

    async fn search(&self, current: usize) -> Option<usize> {
        let mut probes = FuturesUnordered::from_iter([self.probe(current)]);
        if let Ok(Some(Some(ready))) = timeout(HEAD_START, probes.next()).await {
            return Some(ready);
        }
        probes.extend((0..self.candidates.len()).filter(|index| *index != current).map(|index| self.probe(index)));
        probes.filter_map(std::future::ready).next().await
    }

    /// Resolves when the server is ready, or with `None` if it cannot be reached. One that hides its readiness counts as ready.
    async fn probe(&self, index: usize) -> Option<usize> {
        loop {
            let (head, body) = self.candidates[index].1.send(Request::get("/readyz").body(Body::empty()).ok()?).await.ok()?.into_parts();
            // Frees the connection for the request that follows.
            body.collect().await.ok()?;
            if !head.status.is_server_error() {
                return Some(index);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    fn remember(&self, headers: &HeaderMap) {
        let (Some(file), Some(list)) = (&self.cache, headers.get(SERVERS).map(header::HeaderValue::as_bytes)) else { return };
        // A cluster that never had a second server needs no file.
        let is_current = std::fs::read(file).map_or(!list.contains(&b','), |cached| cached == list);
        let Some(directory) = file.parent().filter(|_| !is_current) else { return };
        let write = || {
            std::fs::create_dir_all(directory)?;
            let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
            temporary.write_all(list)?;
            temporary.persist(file).map_err(std::io::Error::from)
        };
        if let Err(error) = write() {
            tracing::debug!(%error, "cannot cache the list of API servers");
        }
    }
}

/// `exec` and `proxy` use GET too, and have side effects.
fn is_read(request: &Request<Body>) -> bool {
    request.method() == Method::GET
        && !request.headers().contains_key(header::UPGRADE)
        && !request.uri().path().split('/').any(|part| part == "proxy")
}

/// `None` disables failover: with `--server`, and without a CA of the cluster's own to verify the other servers.
fn cache_file(given: &Given, config: &Config) -> Option<PathBuf> {
    let is_verified = config.cluster_url.scheme_str() == Some("https") && !config.accept_invalid_certs;
    let roots = config.root_cert.as_ref().filter(|_| is_verified && !given.has("server"))?;
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = match given.has("cache-dir") {
        true => PathBuf::from(given.some("cache-dir")?),
        false => variable("KUBECACHEDIR").or_else(|| Some(variable("HOME")?.join(".kube/cache")))?,
    };
    let hash = Sha256::new().chain_update(config.cluster_url.to_string()).chain_update(roots.concat()).finalize();
    Some(directory.join("oxikube-servers").join(hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()))
}

#[cfg(test)]
mod tests;
