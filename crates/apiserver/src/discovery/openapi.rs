//! `/openapi/v2` and `/openapi/v3`: made when first asked for, kept compressed. A v3 document lasts until a resource in it changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::StatusError;
use bytes::Bytes;
use hashbrown::HashMap;
use http::header::{CONTENT_ENCODING, ETAG, HeaderValue, IF_NONE_MATCH, VARY};
use http::{Request, Response};
use kinds::Row;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::aggregation::{Description, Merged};
use crate::table::{Resource, Table};
use crate::transport::body::Body;
use crate::transport::response::{self, no_such_page};

/// The media type of the answer; clients ask for it by this name or the older one.
/// Upstream: pkg/handler/handler.go of kubernetes/kube-openapi.
const V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const V2_PROTOBUF_OLD: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Form {
    Json,
    Protobuf,
}

struct Packed {
    gzip: Bytes,
    etag: HeaderValue,
}

/// What other servers say of themselves changes without a word, and they may not have answered.
const OTHERS_KEPT: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Kept {
    document: Arc<Packed>,
    until: Option<Instant>,
}

pub struct OpenApi {
    table: Arc<Table>,
    merged: Arc<Merged>,
    made: Mutex<HashMap<(String, Form), Kept>>,
    /// Held while `/openapi/v2` is made: after a new definition many ask at once, and each would take seconds and the memory of all schemas.
    making: Arc<tokio::sync::Mutex<()>>,
}

impl OpenApi {
    pub fn new(table: Arc<Table>, merged: Arc<Merged>) -> Self {
        Self { table, merged, made: Mutex::default(), making: Arc::default() }
    }

    /// For a changed table. Inherits the documents of unchanged group versions.
    pub fn successor(&self, table: Arc<Table>, merged: Arc<Merged>) -> Self {
        let mut made = self.made.lock().clone();
        if !made.is_empty() {
            let (old, new) = (by_document(&self.table), by_document(&table));
            made.retain(|(path, _), _| {
                let both = path.strip_prefix("/openapi/v3/").and_then(|path| old.get(path).zip(new.get(path)));
                both.is_some_and(|(old, new)| old.iter().map(|resource| resource.id).eq(new.iter().map(|resource| resource.id)))
            });
        }
        Self { made: Mutex::new(made), ..Self::new(table, merged) }
    }

    /// `path` without a trailing slash, below `/openapi`.
    pub async fn serve(self: &Arc<Self>, request: &Request<()>, path: &str) -> Result<Response<Body>, StatusError> {
        let accept = request.headers().get(http::header::ACCEPT).and_then(|v| v.to_str().ok()).unwrap_or_default();
        let form = if path == "/openapi/v2" && wants_protobuf(accept) { Form::Protobuf } else { Form::Json };
        let Some(document) = self.document(path.to_owned(), form).await? else { return Ok(no_such_page()) };
        let kind = HeaderValue::from_static(if form == Form::Json { "application/json" } else { V2_PROTOBUF });
        let mut response = if request.headers().get(IF_NONE_MATCH).is_some_and(|tag| *tag == document.etag) {
            response::respond(304, kind, Body::empty())
        } else {
            let encodings = request.headers().get(http::header::ACCEPT_ENCODING).and_then(|v| v.to_str().ok()).unwrap_or_default();
            if encodings.contains("gzip") {
                let mut response = response::respond(200, kind, document.gzip.clone());
                response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
                response
            } else {
                response::respond(200, kind, unpack(&document.gzip)?)
            }
        };
        response.headers_mut().insert(ETAG, document.etag.clone());
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding, Accept"));
        Ok(response)
    }

    async fn document(self: &Arc<Self>, path: String, form: Form) -> Result<Option<Arc<Packed>>, StatusError> {
        let key = (path, form);
        let is_whole = key.0 == "/openapi/v2";
        let turn = if is_whole { Some(self.making.clone().lock_owned().await) } else { None };
        if let Some(found) = self.made.lock().get(&key).filter(|kept| kept.until.is_none_or(|until| base::clock::monotonic() < until)) {
            return Ok(Some(found.document.clone()));
        }
        let has_others = is_whole && !self.merged.is_empty();
        let until = has_others.then(|| base::clock::monotonic() + OTHERS_KEPT);
        // Seconds of work in an unoptimised build: not on a thread that serves others.
        let others = if has_others { self.merged.described().await } else { Vec::new() };
        let this = self.clone();
        let made = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let Some(bytes) = make(&this.table, &this.merged, &key.0, form, &others) else { return Ok(None) };
            let packed = Arc::new(pack(&bytes)?);
            this.made.lock().insert(key, Kept { document: packed.clone(), until });
            Ok(Some(packed))
        });
        made.await.map_err(StatusError::internal)?
    }
}

/// JSON where both are taken: it is what every client reads.
fn wants_protobuf(accept: &str) -> bool {
    let kinds = || accept.split(',').filter_map(|clause| clause.split(';').next()).map(str::trim);
    kinds().any(|kind| kind == V2_PROTOBUF || kind == V2_PROTOBUF_OLD) && kinds().all(|kind| kind != "application/json")
}

fn make(table: &Table, merged: &Merged, path: &str, form: Form, others: &[Description]) -> Option<Bytes> {
    let rows: &[&dyn Row] = &table.all().iter().map(|resource| &*resource.row as &dyn Row).collect::<Vec<_>>();
    match (path, form) {
        ("/openapi/v2", _) => {
            let mut document = kinds::openapi::v2(rows, &table.features);
            others.iter().for_each(|other| other.add_to(&mut document));
            let is_json = form == Form::Json;
            return Some(if is_json { document.to_string().into() } else { kinds::openapi::v2_protobuf(&document) });
        }
        ("/openapi/v3", _) => return Some(merged.openapi(index(table)).to_string().into()),
        _ => {}
    }
    let rest = path.strip_prefix("/openapi/v3/")?;
    if let Some(version) = rest.strip_prefix("api/") {
        return kinds::openapi::v3(rows, "", version, &table.features);
    }
    let (group, version) = rest.strip_prefix("apis/")?.split_once('/')?;
    kinds::openapi::v3(rows, group, version, &table.features)
}

/// The resources of each path below `/openapi/v3`.
fn by_document(table: &Table) -> BTreeMap<String, Vec<&Resource>> {
    let mut documents: BTreeMap<String, Vec<&Resource>> = BTreeMap::new();
    for resource in table.all() {
        documents.entry(kinds::openapi::api_path(resource.info().group, resource.info().version)).or_default().push(resource);
    }
    documents
}

/// `/openapi/v3`: the URL of each document, with a hash that changes when the document does. Reads only new resources' schemas.
fn index(table: &Table) -> Value {
    let (mut paths, features) = (Map::new(), format!("{:?}", table.features));
    for (path, resources) in by_document(table) {
        // Clients cache by URL, and the release and its gates decide what the built-in schemas have.
        let mut hash = Sha256::new_with_prefix(&features);
        for resource in resources {
            hash.update(resource.digest.get_or_init(|| kinds::openapi::digest(&*resource.row)));
        }
        let url = format!("/openapi/v3/{path}?hash={}", super::hex(&hash.finalize()));
        paths.insert(path, json!({"serverRelativeURL": url}));
    }
    json!({"paths": paths})
}

fn pack(bytes: &[u8]) -> Result<Packed, StatusError> {
    use std::io::Write;
    let etag = HeaderValue::from_str(&format!("\"{}\"", super::hex(&Sha256::digest(bytes)))).map_err(StatusError::internal)?;
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).map_err(StatusError::internal)?;
    Ok(Packed { gzip: encoder.finish().map_err(StatusError::internal)?.into(), etag })
}

fn unpack(gzip: &[u8]) -> Result<Bytes, StatusError> {
    use std::io::Read;
    let mut out = Vec::new();
    flate2::read::GzDecoder::new(gzip).read_to_end(&mut out).map_err(StatusError::internal)?;
    Ok(out.into())
}

#[cfg(test)]
mod tests {
    use store::{Event, EventKind, KeyValue};

    use super::*;
    use crate::definitions::{PREFIX, Tables};

    fn write_crd(tables: &Tables, kind: EventKind, group: usize, field: &str) {
        let (name, names) = (format!("boats.g{group}.test"), json!({"plural": "boats", "kind": "Boat"}));
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {field: {"type": "string"}}}});
        let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
        let spec = json!({"group": format!("g{group}.test"), "scope": "Cluster", "names": names, "versions": versions});
        let status = json!({"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]});
        let value = json!({"metadata": {"name": name}, "spec": spec, "status": status}).to_string().into();
        tables.learn(&Event { kind, kv: KeyValue { key: format!("{PREFIX}{name}").into(), value, ..KeyValue::default() }, prev_kv: None });
        tables.publish();
    }

    #[tokio::test]
    async fn work_is_proportional_to_the_changed_crds() {
        let tables = Tables::new(Arc::new(Table::new(&[])));
        let (mut api, mut known) = (Arc::new(OpenApi::new(tables.now(), Arc::default())), Value::Null);
        // Fetches everything. Counts the schemas hashed, the documents built and the URLs changed.
        let mut refresh = async || {
            api = Arc::new(api.successor(tables.now(), Arc::default()));
            let hashed = api.table.all().iter().filter(|resource| resource.digest.get().is_none()).count();
            let index = api.document("/openapi/v3".into(), Form::Json).await.unwrap().unwrap();
            let index: Value = serde_json::from_slice(&unpack(&index.gzip).unwrap()).unwrap();
            let (paths, cached) = (index["paths"].as_object().unwrap(), api.made.lock().len());
            for path in paths.keys() {
                api.document(format!("/openapi/v3/{path}"), Form::Json).await.unwrap().unwrap();
            }
            assert_eq!(api.made.lock().len(), paths.len() + 1, "a deleted CRD's document remains");
            let work =
                [hashed, paths.len() + 1 - cached, paths.iter().filter(|(path, url)| known["paths"][path.as_str()] != **url).count()];
            known = index;
            work
        };
        (0..8).for_each(|group| write_crd(&tables, EventKind::Put, group, "a"));
        assert_eq!(refresh().await, [8; 3]);
        for (kind, group, expected) in [(EventKind::Put, 3, 1), (EventKind::Put, 3, 0), (EventKind::Put, 8, 1), (EventKind::Delete, 0, 0)] {
            write_crd(&tables, kind, group, "b");
            assert_eq!(refresh().await, [expected; 3], "group {group}");
        }
    }

    #[test]
    fn protobuf_by_either_name() {
        let check = |accept: &str, expected: bool| assert_eq!(wants_protobuf(accept), expected, "{accept}");
        check(V2_PROTOBUF, true);
        check(V2_PROTOBUF_OLD, true);
        check("application/com.github.proto-openapi.spec.v2@v1.0+protobuf;q=0.9, text/html", true);
        check("application/json, application/com.github.proto-openapi.spec.v2@v1.0+protobuf", false);
        check("application/json", false);
        check("*/*", false);
        check("", false);
    }

    #[tokio::test]
    async fn those_who_ask_at_once_share_one_document() {
        let api = Arc::new(OpenApi::new(Arc::new(Table::new(&[])), Arc::default()));
        let ask = async || api.document("/openapi/v2".into(), Form::Json).await.unwrap().unwrap();
        let (one, other) = tokio::join!(ask(), ask());
        assert!(Arc::ptr_eq(&one, &other));
    }
}
