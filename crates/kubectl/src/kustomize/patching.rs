//! `patches`, and the older `patchesStrategicMerge` and `patchesJson6902`.

use anyhow::{Context, Result, anyhow, bail, ensure};
use kinds::patch::json_patch;
use serde_json::{Map, Value};

use super::fields::{Patch, PatchOptions};
use super::loader::Loader;
use super::merge::Merge;
use super::resource::{self, Resource, Style, or, restore};
use super::schema::{OpenApi, Schema};
use super::select::{self, Matcher};
use crate::parse;

/// Whether references follow a name that a JSON patch changes. They do not for `patchesJson6902`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Renames {
    Tracked,
    Untracked,
}

/// Applies a JSON patch, or one or more strategic merge patches.
pub fn apply(patch: &Patch, renames: Renames, resources: &mut Vec<Resource>, loader: &Loader<'_>, openapi: &OpenApi) -> Result<()> {
    ensure!(patch.path.is_empty() != patch.patch.trim().is_empty(), "must specify exactly one of patch and path");
    let source = or(&patch.path, "inline patch");
    let text = if patch.path.is_empty() { patch.patch.trim_end().into() } else { loader.read(&patch.path)? };
    let target = patch.target.as_ref().map(Matcher::new).transpose()?;
    for document in resource::parse_partial(&text).with_context(|| format!("unable to parse SM or JSON patch from {source}"))? {
        if document.object.is_array() {
            let target = target.as_ref().with_context(|| format!("must specify a target for JSON patch: {source}"))?;
            // Unlike resources, JSON patches are YAML 1.1.
            let operations = match &parse::documents(&text, yaml::Dialect::Object)[..] {
                [Ok(only)] => serde_json::to_vec(&only.value)?,
                _ => serde_json::to_vec(&document.object)?,
            };
            for resource in resources.iter_mut().filter(|resource| target.is_patch_target(resource)) {
                json(&operations, renames, resource).with_context(|| format!("applying {source} to {}", resource.id()))?;
            }
            continue;
        }
        document.check_shape().with_context(|| source.to_owned())?;
        for index in targets(&document, target.as_ref(), resources)? {
            let context = format!("applying {source} to {}", resources[index].id());
            strategic(&document, patch.options, &mut resources[index], openapi).context(context)?;
        }
        resources.retain(|resource| !resource.object.is_null());
    }
    Ok(())
}

fn targets(patch: &Resource, target: Option<&Matcher<'_>>, resources: &[Resource]) -> Result<Vec<usize>> {
    if let Some(target) = target {
        return Ok((0..resources.len()).filter(|index| target.is_patch_target(&resources[*index])).collect());
    }
    let id = patch.id();
    let count = match select::by_id(resources, id)[..] {
        [index] => return Ok(vec![index]),
        [] => "no",
        _ => "multiple",
    };
    bail!("no resource matches strategic merge patch \"{id}\": {count} matches for Id {id}; failed to find unique target for patch {id}")
}

fn json(operations: &[u8], renames: Renames, resource: &mut Resource) -> Result<()> {
    if renames == Renames::Tracked {
        resource.remember_id();
    }
    // Patches add annotations without creating the map, because upstream keeps its own state there.
    if resource.object["metadata"]["annotations"].is_null() {
        resource.object["metadata"]["annotations"] = Map::new().into();
    }
    resource.object = json_patch(&resource.object, operations).map_err(|error| anyhow!("{error}"))?;
    resource.style = Style::default();
    resource.check_shape()
}

/// A deleted resource becomes null.
fn strategic(patch: &Resource, options: PatchOptions, resource: &mut Resource, openapi: &OpenApi) -> Result<()> {
    if options.allow_name_change || options.allow_kind_change {
        resource.remember_id();
    }
    let old = |pointer: &str| resource.object.pointer(pointer).cloned().unwrap_or_default();
    let [version, kind, name, namespace] = ["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"].map(old);
    let merge = Merge { style: &resource.style, openapi };
    let Some(mut object @ Value::Object(_)) = merge.value("", Some(resource.object.take()), Some(&patch.object), Schema::Unknown)? else {
        return Ok(());
    };
    // With a target, the identity in the patch is a placeholder.
    restore(&mut object, "apiVersion", &version);
    if !options.allow_kind_change {
        object["kind"] = kind;
    }
    if !options.allow_name_change && !name.is_null() {
        object["metadata"]["name"] = name;
    }
    restore(&mut object["metadata"], "namespace", &namespace);
    resource.object = object;
    resource.style.quoted.extend(patch.style.quoted.iter().cloned());
    Ok(())
}
