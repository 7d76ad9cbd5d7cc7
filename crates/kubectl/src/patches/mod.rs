//! Makes patches: what must change in a live object so that it is as a file says, while what others have set there stays. Strategic ones for kinds of
//! Kubernetes itself, JSON merge patches for all others. Pure functions of objects.

mod conflicts;
pub mod json;
pub mod strategic;

use anyhow::{Result, anyhow};
use kinds::patch::{json_merge, strategic_merge};
use serde_json::{Map, Value};

use crate::changes::Patch;
use crate::output::yaml;
use crate::resources::Resource;

type Object = Map<String, Value>;

/// The built-in type of a kind, as its OpenAPI definition is called.
pub fn schema_of(resource: &Resource) -> Option<&'static str> {
    schema_named(&resource.group, &resource.version, &resource.kind)
}

/// The same by name. A server may serve versions that are older than the table: their lists merge alike.
pub fn schema_named(group: &str, version: &str, kind: &str) -> Option<&'static str> {
    let alike = || kinds::rows().iter().copied().find(|row| row.info().group == group && row.info().kind == kind);
    kinds::find_kind(group, version, kind).or_else(alike).map(|row| row.info().schema)
}

/// What turns one state of an object into another.
pub fn between(resource: &Resource, old: &Value, new: &Value) -> Result<(Patch, Value)> {
    let (kind, patch) = match schema_of(resource) {
        Some(schema) => (Patch::Strategic, strategic::between(old, new, schema)?),
        None => (Patch::Merge, json::between(old, new)),
    };
    check_identity(&patch)?;
    Ok((kind, patch))
}

/// What brings the live object to the state in a file. `original` is what was applied the last time: what it had and the file no longer has, goes.
pub fn towards(resource: &Resource, original: &Value, modified: &Value, live: &Value, overwrites: bool) -> Result<(Patch, Value)> {
    let Some(schema) = schema_of(resource) else {
        let patch = json::towards(original, modified, live);
        check_identity(&patch)?;
        return Ok((Patch::Merge, patch));
    };
    let patch = strategic::towards(original, modified, live, schema)?;
    if !overwrites {
        let others = strategic::between(original, live, schema)?;
        if conflicts::has(&patch, &others, schema) {
            return Err(anyhow!(
                "patch:\n{}\nconflicts with changes made from original to current:\n{}\n",
                yaml::text(&patch),
                yaml::text(&others)
            ));
        }
    }
    Ok((Patch::Strategic, patch))
}

/// Does here what the server would do with a patch.
pub fn apply(resource: &Resource, object: &Value, kind: Patch, patch: &Value) -> Result<Value> {
    let patched = match kind {
        Patch::Strategic => {
            let schema = schema_of(resource).ok_or_else(|| {
                anyhow!("cannot apply strategic merge patch for {}, Kind={} locally, try --type merge", go_version(resource), resource.kind)
            })?;
            strategic_merge(object, patch, schema)
        }
        _ => json_merge(object, patch.to_string().as_bytes()),
    };
    patched.map_err(|error| anyhow!("{error}"))
}

/// `/v1`, `apps/v1`: as Go writes a group and version.
pub fn go_version(resource: &Resource) -> String {
    format!("{}/{}", resource.group, resource.version)
}

fn check_identity(patch: &Value) -> Result<()> {
    let changes = patch.get("apiVersion").is_some() || patch.get("kind").is_some() || patch["metadata"].get("name").is_some();
    if changes { Err(anyhow!("At least one of apiVersion, kind and name was changed")) } else { Ok(()) }
}
