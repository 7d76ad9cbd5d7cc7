//! OpenAPI v2 and v3 of a set of rows, made when asked for: k8s-openapi's schemas, the facts' extensions, and paths from the table.
//! Nothing is kept: a caller that answers often keeps the bytes. kubectl reads these for explain, validation, diff and apply.

mod built_in;
mod custom;
mod definitions;
mod document;
mod gnostic;
mod paths;

use api::features::Features;
use bytes::Bytes;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::row::Row;
use definitions::Definitions;
pub(crate) use definitions::schema_of as schema_name;
use document::Dialect;

/// `/openapi/v2` as JSON.
pub fn v2(rows: &[&dyn Row], features: &Features) -> Value {
    let definitions = Definitions::of(rows, Dialect::V2, features);
    document::v2(rows, definitions, features.release())
}

/// The same as `application/com.github.proto-openapi.spec.v2.v1.0+protobuf`, which kubectl before 1.27 asks for.
pub fn v2_protobuf(document: &Value) -> Bytes {
    gnostic::encode(document).into()
}

/// Changes when a row's part of the documents does. Takes time in proportion to a custom resource's schema, so callers keep it.
pub fn digest(row: &dyn Row) -> [u8; 32] {
    // A built-in kind's schema is this build's.
    let schema = row.openapi().map(|schema| schema.to_string()).unwrap_or_default();
    Sha256::new().chain_update(env!("CARGO_PKG_VERSION")).chain_update(format!("{:?}", row.info())).chain_update(schema).finalize().into()
}

/// `api/v1`, `apis/apps/v1`.
pub fn api_path(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// `/openapi/v3/apis/GROUP/VERSION` (or `/openapi/v3/api/v1`) as JSON. None: no row is of that version.
pub fn v3(rows: &[&dyn Row], group: &str, version: &str, features: &Features) -> Option<Bytes> {
    let rows: Vec<&dyn Row> = of_version(rows, group, version).collect();
    if rows.is_empty() {
        return None;
    }
    let definitions = Definitions::of(&rows, Dialect::V3, features);
    Some(serde_json::to_vec(&document::v3(&rows, definitions, features.release())).expect("a JSON value serializes").into())
}

fn of_version<'r>(rows: &'r [&'r dyn Row], group: &str, version: &str) -> impl Iterator<Item = &'r dyn Row> {
    rows.iter().copied().filter(move |row| row.info().group == group && row.info().version == version)
}

#[cfg(test)]
mod tests;
