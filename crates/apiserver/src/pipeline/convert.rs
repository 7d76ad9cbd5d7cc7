//! Between what is stored, what is sent and what arrives: versions of a kind, YAML, protobuf.

use std::borrow::Cow;
use std::sync::Arc;

use api::StatusError;
use bytes::Bytes;
use kinds::Object;
use serde_json::Value;

use super::undecodable;
use crate::cache::Entry;
use crate::callouts::Callouts;
use crate::table::Resource;

/// A stored object in the version of the resource. Where a webhook converts, `ready` has asked it.
pub fn from_stored(resource: &Resource, value: Value) -> Value {
    if resource.is_converted() { resource.row.from_stored(value) } else { value }
}

/// An object of the resource in the version that is stored. Checked: what the other version could not read must never be stored.
pub async fn to_stored(callouts: &Callouts, resource: &Resource, mut value: Value) -> Result<Value, StatusError> {
    let Some(collection) = resource.collection.as_ref().filter(|_| resource.is_converted()) else { return Ok(value) };
    let owner = stored_version(resource);
    if let Some(converter) = &resource.converter {
        let converted = Box::pin(converter.convert(callouts, &owner, vec![value])).await?;
        value = converted.into_iter().next().unwrap_or_default();
    }
    let stored = resource.row.to_stored(value);
    if stored["apiVersion"] != owner || stored["kind"] != collection.row.info().kind {
        return Err(StatusError::internal(format!("{} cannot be converted to {owner}", resource.api_version)));
    }
    collection.row.from_value(&stored).map_err(StatusError::internal)?;
    Ok(stored)
}

/// `apps/v1`: of what a write stores.
fn stored_version(resource: &Resource) -> String {
    match resource.info().stored_as {
        Some(("", version, _)) => version.to_owned(),
        Some((group, version, _)) => format!("{group}/{version}"),
        None => resource.api_version.clone(),
    }
}

#[derive(serde::Deserialize)]
struct Versioned<'a> {
    #[serde(rename = "apiVersion", borrow, default)]
    api_version: Cow<'a, str>,
}

fn has_version(json: &[u8], wanted: &str) -> bool {
    serde_json::from_slice::<Versioned<'_>>(json).is_ok_and(|versioned| versioned.api_version == wanted)
}

/// Whether the object was stored in a version that is no longer the one to store: the next write renews it, though it may change nothing.
pub fn is_stale(resource: &Resource, stored: &[u8]) -> bool {
    resource.is_converted() && !has_version(stored, &stored_version(resource))
}

/// Stored objects in the version of the resource, where a webhook makes it; all at once. Others are converted when they are sent.
pub async fn ready(callouts: &Callouts, resource: &Resource, mut entries: Vec<Arc<Entry>>) -> Result<Vec<Arc<Entry>>, StatusError> {
    let Some(converter) = &resource.converter else { return Ok(entries) };
    let others: Vec<usize> = (0..entries.len()).filter(|index| !has_version(&entries[*index].value(), &resource.api_version)).collect();
    let objects = others.iter().map(|index| &entries[*index]);
    let objects = objects.map(|entry| serde_json::from_slice(&entry.json()).map_err(|cause| undecodable::error(resource, entry, cause)));
    let mut objects: Vec<Value> = objects.collect::<Result<_, _>>()?;
    objects.iter_mut().for_each(|object| resource.row.default_stored(object));
    let converted = converter.convert(callouts, &resource.api_version, objects).await?;
    let names = resource.row.selectable_names().into();
    for (index, mut object) in others.into_iter().zip(converted) {
        if let Some(meta) = object["metadata"].as_object_mut() {
            meta.remove("resourceVersion");
        }
        let bytes = serde_json::to_vec(&object).map_err(StatusError::internal)?;
        let changed = Entry::parse(&entries[index].key, entries[index].revision, bytes.into(), &*resource.row, &names);
        entries[index] = Arc::new(changed.map_err(StatusError::internal)?);
    }
    Ok(entries)
}

/// One of them.
pub async fn ready_one(callouts: &Callouts, resource: &Resource, entry: Entry) -> Result<Entry, StatusError> {
    if resource.converter.is_none() {
        return Ok(entry);
    }
    // Boxed: what waits for a webhook is large, and nearly every request passes here.
    let found = Box::pin(ready(callouts, resource, vec![Arc::new(entry)])).await?.pop();
    found.and_then(Arc::into_inner).ok_or_else(|| StatusError::internal("a converted object was lost"))
}

/// An object of one version of a resource in another one.
pub async fn between(callouts: &Callouts, from: &Resource, to: &Resource, mut value: Value) -> Result<Value, StatusError> {
    // Not through the storage version, which may lack fields that both of these have.
    if to.converter.is_none() && matches!(to.row, kinds::RowRef::Defined(_)) {
        value["apiVersion"] = to.api_version.as_str().into();
        return Ok(from_stored(to, value));
    }
    let Some(converter) = &to.converter else { return Ok(from_stored(to, to_stored(callouts, from, value).await?)) };
    let converted = converter.convert(callouts, &to.api_version, vec![value]).await?;
    Ok(from_stored(to, converted.into_iter().next().unwrap_or_default()))
}

/// The typed object, in the resource's version, with its resourceVersion.
pub fn decode(resource: &Resource, entry: &Entry) -> Result<Box<dyn Object>, StatusError> {
    let json = super::encode::full(resource, entry)?;
    resource.row.decode(&json).map_err(|cause| undecodable::error(resource, entry, cause))
}

pub fn to_yaml(json: &[u8]) -> Result<Bytes, StatusError> {
    let value: Value = serde_json::from_slice(json).map_err(StatusError::internal)?;
    yaml::text(&value).map(Bytes::from).map_err(StatusError::internal)
}

/// The JSON of a YAML text, and what it has twice (`line 3: key "a" already set in map`): of these the last one counts.
pub fn from_yaml(body: &[u8]) -> Result<(Bytes, Vec<String>), StatusError> {
    let bad = |error: &dyn std::fmt::Display| StatusError::bad_request(format!("error converting YAML to JSON: {error}"));
    let text = std::str::from_utf8(body).map_err(|error| bad(&error))?;
    let (value, repeated) = yaml::last_wins(text).map_err(|error| bad(&error))?;
    Ok((serde_json::to_vec(&value).map_err(StatusError::internal)?.into(), repeated))
}

/// An object or list of a kind that has a protobuf form.
pub fn to_protobuf(json: &[u8]) -> Result<Bytes, StatusError> {
    kinds::proto::from_json(json).map(Bytes::from).map_err(StatusError::internal)
}

pub fn from_protobuf(bytes: &[u8]) -> Result<Bytes, StatusError> {
    let bad = |error| StatusError::bad_request(format!("the body is not Kubernetes protobuf: {error}"));
    kinds::proto::to_json(bytes).map(Bytes::from).map_err(bad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_of_two_keys_counts_and_both_are_told() {
        let (json, repeated) = from_yaml(b"data:\n  a: 1\n  a: 2\nkind: A\nlist:\n- b: 1\n  b: 2\nkind: B\n").unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), serde_json::json!({"data": {"a": 2}, "kind": "B", "list": [{"b": 2}]}));
        let expected =
            ["line 3: key \"a\" already set in map", "line 7: key \"b\" already set in map", "line 8: key \"kind\" already set in map"];
        assert_eq!(repeated, expected);
        assert_eq!(from_yaml(b"a: 1\nb: yes\n").unwrap().1, Vec::<String>::new());
        assert!(from_yaml(b"a: [").is_err());
    }

    #[test]
    fn the_first_of_several_documents_counts() {
        assert_eq!(from_yaml(b"# one\n---\na: 1\n--- # two\nb: 2\n").unwrap().0, r#"{"a":1}"#);
    }
}
