//! `rewrite` of `registries.yaml`, which only k3s' fork of containerd implements.
//!
//! containerd is given this loopback server in place of the mirror, and follows its redirects to the rewritten repository. Images and
//! credentials therefore never pass through it, and the order of mirrors and the name of the pulled image stay containerd's business.
//! It uses TLS so that no other local process can take its place.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use http::header::LOCATION;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use node_state::Layout;
use regex::Regex;
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::sign::SingleCertAndKey;

pub(super) const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 10244);

/// A mirror endpoint with rewrites. Its position among them is the first segment of a request's path.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Target {
    pub url: String,
    pub rules: BTreeMap<String, String>,
}

struct Redirector(Vec<(String, Vec<(Regex, String)>)>);

impl Redirector {
    fn new(targets: Vec<Target>) -> Result<Self, regex::Error> {
        let mut compiled = Vec::new();
        for Target { url, rules } in targets {
            let rules = rules.into_iter().map(|(pattern, replacement)| Regex::new(&pattern).map(|pattern| (pattern, replacement)));
            let mut rules = rules.collect::<Result<Vec<_>, _>>()?;
            // A YAML mapping has no order, and a longer pattern is usually the more specific one.
            rules.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.as_str().len()));
            compiled.push((url, rules));
        }
        Ok(Self(compiled))
    }

    /// For `/INDEX/v2/REPOSITORY/{manifests,blobs}/REFERENCE`.
    fn location(&self, uri: &Uri) -> Option<String> {
        let (index, path) = uri.path().strip_prefix('/')?.split_once("/v2/")?;
        let (url, rules) = self.0.get(index.parse::<usize>().ok()?)?;
        let (repository, object) = path.split_at(path.rmatch_indices('/').nth(1)?.0);
        let rule = rules.iter().find(|(pattern, _)| pattern.is_match(repository));
        let repository = rule.map_or(repository.into(), |(pattern, replacement)| pattern.replace_all(repository, replacement.as_str()));
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Some(format!("{url}/{}{object}{query}", repository.trim_matches('/')))
    }

    fn respond(&self, uri: &Uri) -> Response<String> {
        let location = self.location(uri).and_then(|url| HeaderValue::try_from(url).ok());
        let mut response = Response::default();
        *response.status_mut() = if location.is_some() { StatusCode::TEMPORARY_REDIRECT } else { StatusCode::NOT_FOUND };
        response.headers_mut().extend(location.map(|url| (LOCATION, url)));
        response
    }
}

pub(super) fn ca_file(layout: &Layout) -> PathBuf {
    super::generated_directory(layout).join("rewrite-ca.crt")
}

/// The CA's key is dropped at once, so trusting it extends to this server alone.
fn acceptor(layout: &Layout) -> Result<TlsAcceptor> {
    // rcgen's default validity spans centuries, so neither uptime nor a corrected clock ends it.
    let (ca_key, key) = (rcgen::KeyPair::generate()?, rcgen::KeyPair::generate()?);
    let mut ca = rcgen::CertificateParams::default();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    ca.distinguished_name.push(rcgen::DnType::CommonName, "oxikube-registry-rewrite");
    super::write(&ca_file(layout), &ca.self_signed(&ca_key)?.pem())?;
    let certificate = rcgen::CertificateParams::new([ADDRESS.ip().to_string()])?.signed_by(&key, &rcgen::Issuer::new(ca, ca_key))?;
    let identity = SingleCertAndKey::from(pki::tls::certified_key(&certificate.pem(), &key.serialize_pem())?);
    let mut config = pki::tls::server_config(Arc::new(identity), pki::tls::ClientAuth::None)?;
    config.alpn_protocols.clear();
    Ok(Arc::new(config).into())
}

/// Serves the rewrites of the configuration that containerd runs with, if it has any.
pub async fn serve_rewrites(layout: &Layout, tasks: &base::Tasks) -> Result<()> {
    let Some(applied) = super::last_good(layout).filter(|applied| !applied.rewrites.is_empty()) else { return Ok(()) };
    let listener = base::address::listen(ADDRESS.into()).await.with_context(|| format!("listening on {ADDRESS} for registry rewrites"))?;
    let (redirector, acceptor, group) = (Arc::new(Redirector::new(applied.rewrites)?), acceptor(layout)?, tasks.clone());
    tasks.spawn_critical("registry rewrites", async move {
        loop {
            let (stream, _, connection) = connections::Pool::shared().accept(&listener).await;
            let (redirector, handshake) = (redirector.clone(), acceptor.accept(stream));
            let respond = move |request: Request<Incoming>| std::future::ready(Ok::<_, Infallible>(redirector.respond(request.uri())));
            let serve = async move {
                let stream = TokioIo::new(handshake.await.ok()?);
                let mut builder = hyper::server::conn::http1::Builder::new();
                builder.timer(TokioTimer::new()).serve_connection(stream, hyper::service::service_fn(respond)).await.ok()
            };
            // containerd reports a failed connection as a failed pull.
            group.spawn("registry rewrite connection", async move { _ = connection.run(Box::pin(serve)).await });
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_matching_pattern_rewrites_the_repository() {
        let rules = [("(.*)", "cache/$1"), ("^team/(.*)-(?P<v>v.)$", "${v}/$1")].map(|(from, to)| (from.into(), to.into())).into();
        let redirector = Redirector::new(vec![Target { url: "https://m.test/v2".into(), rules }]).unwrap();
        let location = |path: &str| redirector.location(&path.parse().unwrap());
        assert_eq!(location("/0/v2/a/blobs/manifests/1?ns=b").unwrap(), "https://m.test/v2/cache/a/blobs/manifests/1?ns=b");
        assert_eq!(location("/0/v2/team/a-v2/blobs/sha256:1").unwrap(), "https://m.test/v2/v2/a/blobs/sha256:1");
        assert!(["/", "/0/v2/", "/0/v2/a/b", "/1/v2/a/blobs/b"].into_iter().all(|path| location(path).is_none()));
    }
}
