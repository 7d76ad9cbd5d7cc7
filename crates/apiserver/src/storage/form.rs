//! The form of objects at rest. Upstream writes protobuf unless told otherwise, and for a release after a new version of a kind has come it goes on with
//! the old one: both are read. Here JSON is written unless told otherwise: it is what clients are sent.

use std::sync::Arc;

use bytes::Bytes;
use kinds::Row;
use kinds::proto::Envelope;
use serde_json::Value;

use super::legacy::{self, Upgrade};
use crate::cache::{ROOT, unreadable};
use crate::table::Table;

/// In what form objects are written (`--storage-media-type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MediaType {
    #[default]
    Json,
    Protobuf,
}

impl std::str::FromStr for MediaType {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "application/json" => Ok(Self::Json),
            "application/vnd.kubernetes.protobuf" => Ok(Self::Protobuf),
            other => Err(format!("{other:?} is not supported, allowed values: application/json, application/vnd.kubernetes.protobuf")),
        }
    }
}

pub struct Form {
    pub media_type: MediaType,
    pub table: Arc<Table>,
}

#[derive(Debug, thiserror::Error)]
enum FormError {
    #[error(transparent)]
    Proto(#[from] kinds::proto::ProtoError),
    #[error("it is not JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("it is a {found}, and {wanted} is stored here: let an API server that knows both rewrite it")]
    Version { found: String, wanted: String },
}

impl Form {
    /// JSON in the version of the row. What cannot be read stays as it is: whoever reads the key finds it and says so.
    pub fn unpack(&self, key: &[u8], value: Bytes) -> Bytes {
        let Some(row) = self.row(key) else { return value };
        match read(row, &value) {
            Ok(None) => value,
            Ok(Some(json)) => escape_revision(key, &json).unwrap_or(json),
            // Served as it is, it would lose its fields at the next update.
            Err(error @ FormError::Version { .. }) => unreadable(&error.to_string()),
            Err(error) => {
                tracing::error!(key = %String::from_utf8_lossy(key), %error, "cannot read an object in the datastore");
                value
            }
        }
    }

    /// The bytes that are written for JSON.
    pub fn pack(&self, key: &[u8], value: Bytes) -> Bytes {
        let value = self.in_storage_version(key, &value).unwrap_or(value);
        if self.media_type == MediaType::Json || self.row(key).is_none() {
            return escape_revision(key, &value).unwrap_or(value);
        }
        match kinds::proto::from_json(&value) {
            Ok(bytes) => bytes.into(),
            Err(error) => {
                tracing::warn!(key = %String::from_utf8_lossy(key), %error, "an object has no form in protobuf: it is stored as JSON");
                value
            }
        }
    }

    /// `None`: the release stores the kind in the version that the value has.
    fn in_storage_version(&self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        let info = self.row(key)?.info();
        let storage = self.table.find_stored(info.group, info.resource)?.storage_row()?;
        let object = serde_json::from_slice::<Value>(value).ok().filter(|object| object["apiVersion"] == info.api_version())?;
        Some(storage.from_stored(object).to_string().into())
    }

    /// Group and resource of the objects below a key: custom ones are at `GROUP/RESOURCE/`. `None`: it holds no object.
    pub fn resource<'k>(&self, key: &'k [u8]) -> Option<(&'k str, &'k str)> {
        if let Some(row) = self.row(key) {
            return Some((row.info().group, row.info().resource));
        }
        let mut parts = std::str::from_utf8(key).ok()?.strip_prefix(ROOT)?.splitn(3, '/');
        let (group, resource, _) = (parts.next()?, parts.next()?, parts.next()?);
        group.contains('.').then_some((group, resource))
    }

    /// The row that owns the bytes of a key.
    fn row(&self, key: &[u8]) -> Option<&dyn Row> {
        let key = std::str::from_utf8(key).ok()?.strip_prefix(ROOT)?;
        self.table.collection_of(key).map(|(collection, _)| &*collection.row)
    }
}

/// Upstream's controllers compare the data of a ControllerRevision byte for byte with what Go writes, and replace the pods if it differs. `None`: no change.
pub fn escape_revision(key: &[u8], json: &[u8]) -> Option<Bytes> {
    key.strip_prefix(b"/registry/controllerrevisions/")?;
    kinds::go_json::escape(std::str::from_utf8(json).ok()?).map(Bytes::from)
}

/// `None` where nothing is to be done.
fn read(row: &dyn Row, value: &[u8]) -> Result<Option<Bytes>, FormError> {
    if value.is_empty() {
        // Only the key was asked for, or it was deleted.
        return Ok(None);
    }
    let wanted = row.info().api_version();
    if !value.starts_with(kinds::proto::PREFIX) {
        if names_version(value, &wanted) {
            return Ok(None);
        }
        let mut object: Value = serde_json::from_slice(value)?;
        let Some(found) = object["apiVersion"].as_str() else { return Ok(None) };
        return match bring(row, found, &wanted)? {
            Step::Keep => Ok(None),
            Step::Upgrade(upgrade) => {
                object["apiVersion"] = wanted.into();
                upgrade(&mut object);
                finish(object)
            }
            Step::Convert(from) => finish(from.to_stored(object)),
        };
    }
    let envelope = Envelope::open(value)?;
    match bring(row, envelope.api_version, &wanted)? {
        Step::Keep => finish(envelope.value(&wanted)?),
        Step::Upgrade(upgrade) => {
            let mut object = legacy::decode_protobuf(&envelope, &wanted)?;
            upgrade(&mut object);
            finish(object)
        }
        Step::Convert(from) => finish(from.to_stored(envelope.value(envelope.api_version)?)),
    }
}

/// Whether JSON names this version where both servers write it: first, or after the kind. Anything else is looked at closely.
fn names_version(json: &[u8], wanted: &str) -> bool {
    const NAME: &[u8] = b"\"apiVersion\":\"";
    let start = &json[..json.len().min(200)];
    let Some(at) = start.windows(NAME.len()).position(|window| window == NAME) else { return false };
    let is_top = at == 1 || start.starts_with(b"{\"kind\":\"") && !start[1..at].contains(&b'{');
    is_top && start[at + NAME.len()..].strip_prefix(wanted.as_bytes()).is_some_and(|rest| rest.starts_with(b"\""))
}

enum Step {
    Keep,
    /// From a version that is no longer served.
    Upgrade(Upgrade),
    /// From the version of another row.
    Convert(&'static dyn Row),
}

fn bring(row: &dyn Row, found: &str, wanted: &str) -> Result<Step, FormError> {
    if found == wanted {
        return Ok(Step::Keep);
    }
    let info = row.info();
    let (group, version) = found.split_once('/').unwrap_or(("", found));
    if let Some(other) = kinds::find(group, version, info.resource).filter(|other| other.info().stored_as.is_some()) {
        return Ok(Step::Convert(other));
    }
    if let Some(upgrade) = legacy::find(found, info.kind) {
        return Ok(Step::Upgrade(upgrade));
    }
    Err(FormError::Version { found: format!("{found} {}", info.kind), wanted: wanted.to_owned() })
}

/// Without what is not at rest here.
fn finish(mut object: Value) -> Result<Option<Bytes>, FormError> {
    if let Some(meta) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        meta.remove("resourceVersion");
        meta.remove("selfLink");
    }
    if object.get("metadata").is_none() {
        object["metadata"] = Value::Object(serde_json::Map::new());
    }
    Ok(Some(serde_json::to_vec(&object)?.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn form(media_type: MediaType) -> Form {
        Form { media_type, table: Arc::new(Table::new(kinds::rows())) }
    }

    fn seen(key: &str, value: impl Into<Bytes>) -> Value {
        let value = form(MediaType::Json).unpack(key.as_bytes(), value.into());
        serde_json::from_slice(&value).unwrap_or_else(|error| panic!("{key}: {error}"))
    }

    #[test]
    fn protobuf_and_json_are_read() {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "b", "namespace": "a"}, "data": {"k": "v"}});
        let key = "/registry/configmaps/a/b";
        assert_eq!(seen(key, kinds::proto::from_value(&object).unwrap()), object);
        assert_eq!(seen(key, object.to_string()), object);
        let upstream = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"b","namespace":"a"},"data":{"k":"v"}}"#;
        assert_eq!(form(MediaType::Json).unpack(key.as_bytes(), upstream.into()), upstream, "nothing to do, nothing done");
        let spaced = "{\n \"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {}}";
        assert_eq!(form(MediaType::Json).unpack(key.as_bytes(), spaced.into()), spaced);
    }

    #[test]
    fn older_versions_are_brought_up() {
        let check = |key: &str, found: &str, kind: &str, wanted: Option<&str>| {
            let object = json!({"kind": kind, "apiVersion": found, "metadata": {"name": "a", "resourceVersion": "5"}});
            let read = form(MediaType::Json).unpack(key.as_bytes(), object.to_string().into());
            let read: Value = serde_json::from_slice(&read).unwrap();
            assert_eq!(read["apiVersion"], wanted.unwrap_or(found), "{found} {kind}");
            assert_eq!(read["metadata"].get("resourceVersion").is_none(), wanted.is_some_and(|wanted| wanted != found), "{found} {kind}");
        };
        check("/registry/poddisruptionbudgets/a/b", "policy/v1beta1", "PodDisruptionBudget", Some("policy/v1"));
        check("/registry/events/a/b", "events.k8s.io/v1", "Event", Some("v1"));
        check("/registry/horizontalpodautoscalers/a/b", "autoscaling/v1", "HorizontalPodAutoscaler", Some("autoscaling/v2"));
        check("/registry/ingress/a/b", "networking.k8s.io/v1beta1", "Ingress", Some("networking.k8s.io/v1"));
        let unknown = form(MediaType::Json).unpack(b"/registry/secrets/a/b", r#"{"apiVersion":"v9","metadata":{}}"#.into());
        assert!(crate::cache::is_unreadable(&unknown));
        check("/registry/deviceclasses/b", "resource.k8s.io/v1beta1", "DeviceClass", Some("resource.k8s.io/v1"));
        let beta =
            json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "a"}, "spec": {"minAvailable": 1}});
        let bytes = kinds::proto::from_value(&beta).unwrap();
        let at = bytes.windows(9).position(|window| window == b"policy/v1").unwrap();
        // The name of the version is one of the few things in the envelope, and its length is just before it.
        let mut older = bytes[..at].to_vec();
        older.extend_from_slice(b"policy/v1beta1");
        older.extend_from_slice(&bytes[at + 9..]);
        older[at - 1] += 5;
        older[at - 3] += 5;
        assert_eq!(seen("/registry/poddisruptionbudgets/a/b", older), beta);
    }

    #[test]
    fn what_cannot_be_read_stays() {
        for value in [&b"k8s\0\xff"[..], b"{", b"\0"] {
            assert_eq!(form(MediaType::Json).unpack(b"/registry/secrets/a/b", Bytes::from_static(value)), value);
        }
        let allocation = Bytes::from_static(b"k8s\0\x0a");
        assert_eq!(form(MediaType::Json).unpack(b"/registry/ranges/serviceips", allocation.clone()), allocation, "no kind of ours");
    }

    #[test]
    fn keys_name_their_resource() {
        let check =
            |key: &str, expected: Option<(&str, &str)>| assert_eq!(form(MediaType::Json).resource(key.as_bytes()), expected, "{key}");
        check("/registry/secrets/a/b", Some(("", "secrets")));
        check("/registry/deployments/a/b", Some(("apps", "deployments")));
        check("/registry/apiregistration.k8s.io/apiservices/v1.apps", Some(("apiregistration.k8s.io", "apiservices")));
        check("/registry/example.com/things/a/b", Some(("example.com", "things")));
        check("/registry/ranges/serviceips", None);
        check("/registry/masterleases/10.0.0.1", None);
        check("compact_rev_key", None);
    }

    #[test]
    fn protobuf_is_written_when_asked() {
        let object = Bytes::from(r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"b"},"type":"Opaque"}"#);
        assert_eq!(form(MediaType::Json).pack(b"/registry/secrets/a/b", object.clone()), object);
        let stored = form(MediaType::Protobuf).pack(b"/registry/secrets/a/b", object.clone());
        assert!(stored.starts_with(kinds::proto::PREFIX));
        assert_eq!(form(MediaType::Protobuf).unpack(b"/registry/secrets/a/b", stored), object);
        assert_eq!(form(MediaType::Protobuf).pack(b"compact_rev_key", Bytes::from_static(b"7")), "7");
        assert!("application/yaml".parse::<MediaType>().is_err());
    }
}
