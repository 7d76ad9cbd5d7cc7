//! What the server says about itself: groups, versions, resources, health, version, metrics, keys. All documents are made from the table,
//! and again when it has changed.

mod documents;
pub mod health;
mod openapi;
pub mod pages;

use std::sync::{Arc, OnceLock};

use api::StatusError;
use api::features::Gate;
use api::release::Release;
use bytes::Bytes;
use http::header::{ETAG, HeaderValue, IF_NONE_MATCH, VARY};
use http::{Request, Response};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};
use store::Kv;

use crate::aggregation::{Aggregation, Merged};
use crate::definitions::Tables;
use crate::pipeline::Core;
use crate::table::Table;
use crate::transport::body::Body;
use crate::transport::negotiate::{Media, View};
use crate::transport::query::Query;
use crate::transport::response::{self, no_such_page};

const PLATFORM: &str = if cfg!(target_arch = "aarch64") { "linux/arm64" } else { "linux/amd64" };
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const AGGREGATED_BETA: &str = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";

/// A document with its ETag.
pub struct Document {
    body: Bytes,
    etag: HeaderValue,
}

impl Document {
    fn new(value: &Value) -> Self {
        let body = Bytes::from(value.to_string());
        let etag = format!("\"{}\"", hex(&Sha256::digest(&body)));
        Self { etag: HeaderValue::from_str(&etag).expect("hex is a header value"), body }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02X}")).collect()
}

pub struct Discovery {
    tables: Arc<Tables>,
    aggregation: Arc<Aggregation>,
    made: Mutex<Arc<Documents>>,
}

/// What is made of one state of the table, and of what other servers offer.
struct Documents {
    table: Arc<Table>,
    merged: Arc<Merged>,
    /// `/api` and `/apis` as one aggregated list each.
    core: OnceLock<Document>,
    groups: OnceLock<Document>,
    openapi: Arc<openapi::OpenApi>,
}

impl Documents {
    fn new(table: Arc<Table>, merged: Merged, previous: Option<&Self>) -> Self {
        let merged = Arc::new(merged);
        let openapi = match previous {
            Some(previous) => previous.openapi.successor(table.clone(), merged.clone()),
            None => openapi::OpenApi::new(table.clone(), merged.clone()),
        };
        Self { core: OnceLock::new(), groups: OnceLock::new(), openapi: Arc::new(openapi), table, merged }
    }

    fn aggregated(&self, path: &str) -> Value {
        let own = documents::aggregated(&self.table, path == "/api");
        if path == "/api" { own } else { self.merged.aggregated(own) }
    }
}

impl Discovery {
    pub fn new(tables: Arc<Tables>, aggregation: Arc<Aggregation>) -> Self {
        Self { made: Mutex::new(Arc::new(Documents::new(tables.now(), Merged::default(), None))), tables, aggregation }
    }

    /// The documents of the table as it is now.
    fn now(&self) -> Arc<Documents> {
        let (table, merged) = (self.tables.now(), self.aggregation.merged());
        let mut made = self.made.lock();
        if !Arc::ptr_eq(&made.table, &table) || *made.merged != merged {
            *made = Arc::new(Documents::new(table, merged, Some(&**made)));
        }
        made.clone()
    }
}

pub async fn serve(core: Arc<Core>, request: Request<()>) -> Result<Response<Body>, StatusError> {
    let (core, request) = (&core, &request);
    let documents = core.discovery.now();
    let path = request.uri().path();
    let query = Query::parse(request.uri().query());
    let path = if path.len() > 1 { path.trim_end_matches('/') } else { path };
    match path {
        "/readyz" => {
            core.health.ask_stores(&core.cache, core.options.etcd_readycheck_timeout).await;
            return Ok(core.health.serve(path, None, &query));
        }
        "/healthz" | "/livez" => return Ok(core.health.serve(path, None, &query)),
        "/flagz" | "/statusz" => return Ok(pages::diagnostics(core, request).await),
        "/version" => return json(request, &query, &version(core.features.release())),
        "/metrics" => {
            for (store, source) in core.cache.sources().enumerate() {
                if let Ok(status) = source.storage.status().await {
                    core.metrics.store_size(store).set(status.db_size);
                }
            }
            return Ok(pages::diagnostics(core, request).await);
        }
        "/metrics/slis" => return Ok(metrics(core.health.metrics().map_err(StatusError::internal)?)),
        "/.well-known/openid-configuration" => return key_document(core.auth.tokens.openid_configuration(), "application/json"),
        "/openid/v1/jwks" => return key_document(core.auth.tokens.jwks(), "application/jwk-set+json"),
        "/" => return json(request, &query, &documents.merged.paths(documents::paths(&documents.table, core.diagnostics.paths()))),
        "/api" | "/apis" if wants_aggregated(request, "v=v2") => {
            let cached = if path == "/api" { &documents.core } else { &documents.groups };
            let document = cached.get_or_init(|| Document::new(&documents.aggregated(path)));
            let with_peers = if path == "/apis" { core.peers.merge_discovery(request.headers(), &document.body) } else { None };
            return Ok(aggregated(request, with_peers.as_ref().map(Document::new).as_ref().unwrap_or(document), AGGREGATED));
        }
        "/api" | "/apis" if !core.features.has(Gate::AggregatedDiscoveryRemoveBetaType) && wants_aggregated(request, "v=v2beta1") => {
            let mut list = documents.aggregated(path);
            list["apiVersion"] = "apidiscovery.k8s.io/v2beta1".into();
            return Ok(aggregated(request, &Document::new(&list), AGGREGATED_BETA));
        }
        "/api" => return json(request, &query, &documents::core_versions(&core.options)),
        "/apis" => return json(request, &query, &documents.merged.groups(documents::groups(&documents.table))),
        _ => {}
    }
    if let Some(page) = path.strip_prefix("/debug/api_priority_and_fairness/") {
        let text = core.fairness.dump(page, query.text("includeRequestDetails").is_some());
        return Ok(text.map_or_else(no_such_page, |text| response::text(200, text)));
    }
    if let Some((root, check)) = path[1..].split_once('/').filter(|(root, _)| matches!(*root, "healthz" | "livez" | "readyz")) {
        if root == "readyz" {
            core.health.ask_stores(&core.cache, core.options.etcd_readycheck_timeout).await;
        }
        return Ok(core.health.serve(&format!("/{root}"), Some(check), &query));
    }
    if path.starts_with("/openapi/") {
        return documents.openapi.serve(request, path).await;
    }
    let (group, found) = if let Some(version) = path.strip_prefix("/api/") {
        ("", documents::resources(&documents.table, "", version))
    } else if let Some(rest) = path.strip_prefix("/apis/") {
        match rest.split_once('/') {
            Some((group, version)) => (group, documents::resources(&documents.table, group, version)),
            None => (rest, documents.merged.group(rest, documents::group(&documents.table, rest))),
        }
    } else {
        return Ok(no_such_page());
    };
    match found {
        Some(document) => json(request, &query, &document),
        None => Ok(response::not_in_group(group)),
    }
}

fn metrics(text: String) -> Response<Body> {
    response::respond(200, HeaderValue::from_static(base::scrape::CONTENT_TYPE), text)
}

fn json(request: &Request<()>, query: &Query, value: &Value) -> Result<Response<Body>, StatusError> {
    let view = View::negotiate(request.headers(), query, |media, _| media != Media::Protobuf).unwrap_or(View::JSON);
    let pretty = if view.pretty { serde_json::to_vec_pretty(value) } else { serde_json::to_vec(value) };
    Ok(response::json(200, pretty.map_err(StatusError::internal)?))
}

fn key_document(document: Option<Bytes>, content_type: &'static str) -> Result<Response<Body>, StatusError> {
    Ok(document.map_or_else(no_such_page, |body| response::respond(200, HeaderValue::from_static(content_type), body)))
}

fn wants_aggregated(request: &Request<()>, version: &str) -> bool {
    let accept = request.headers().get(http::header::ACCEPT).and_then(|v| v.to_str().ok()).unwrap_or_default();
    accept.split(',').any(|clause| {
        let mut parts = clause.split(';').map(str::trim);
        parts.next() == Some("application/json") && {
            let parameters: Vec<&str> = parts.collect();
            ["g=apidiscovery.k8s.io", version, "as=APIGroupDiscoveryList"].iter().all(|p| parameters.contains(p))
        }
    })
}

fn aggregated(request: &Request<()>, document: &Document, media_type: &'static str) -> Response<Body> {
    let fresh = request.headers().get(IF_NONE_MATCH).is_some_and(|tag| *tag == document.etag);
    let kind = HeaderValue::from_static(media_type);
    let mut response =
        if fresh { response::respond(304, kind, Body::empty()) } else { response::respond(200, kind, document.body.clone()) };
    response.headers_mut().insert(ETAG, document.etag.clone());
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    response
}

fn version(release: Release) -> Value {
    serde_json::json!({
        "major": "1",
        "minor": release.minor().to_string(),
        "emulationMajor": "1",
        "emulationMinor": release.minor().to_string(),
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": (release.minor() - 1).to_string(),
        "gitVersion": release.git_version(),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": PLATFORM,
    })
}
