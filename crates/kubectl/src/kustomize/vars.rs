//! `vars`: `$(NAME)` stands for the final value of a resource's field.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use regex::{Captures, Regex};
use serde::Deserialize;
use serde_json::Value;

use super::config::FieldSpec;
use super::paths;
use super::resource::{Gvk, Id, Resource, is_scalar, or, text};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Var {
    name: String,
    objref: ObjectRef,
    fieldref: FieldRef,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct ObjectRef {
    api_version: String,
    group: String,
    version: String,
    kind: String,
    name: String,
    namespace: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct FieldRef {
    field_path: String,
}

/// Marks each variable's source in the layer that declares it, where its name is still unambiguous.
pub fn bind(vars: &[Var], resources: &mut [Resource]) -> Result<()> {
    for Var { name, objref, .. } in vars {
        let gvk = Gvk::new(or(&objref.api_version, &objref.version), &objref.kind);
        let gvk = Gvk { group: or(gvk.group, &objref.group), ..gvk };
        let is_source = |id: Id<'_>| id.gvk == gvk && id.name == objref.name && or(&objref.namespace, id.scope()) == id.scope();
        let sources: Vec<_> = resources.iter_mut().filter(|resource| resource.ids().any(is_source)).collect();
        ensure!(sources.len() < 2, "found {} resId matches for var {name} (unable to disambiguate)", sources.len());
        sources.into_iter().for_each(|source| source.vars.push(name.clone()));
    }
    Ok(())
}

pub fn substitute(resources: &mut [Resource], vars: &[Var], specs: &[FieldSpec]) -> Result<()> {
    // Without variables, `$$` is not an escape.
    if vars.is_empty() {
        return Ok(());
    }
    let unused = vars.iter().map(|var| var.name.as_str()).collect();
    let mut expander = Expander { values: values(resources, vars)?, unused, syntax: Regex::new(r"\$\$|\$\(([^)]*)\)")? };
    for spec in specs {
        for resource in resources.iter_mut().filter(|resource| spec.gvk().selects(Gvk::of(&resource.object))) {
            spec.update(resource, &mut |field| {
                match field {
                    Value::Array(items) => items.iter_mut().for_each(|item| expander.expand(item)),
                    Value::Object(fields) => fields.values_mut().for_each(|value| expander.expand(value)),
                    scalar => expander.expand(scalar),
                }
                Ok(())
            })?;
        }
    }
    if !expander.unused.is_empty() {
        notice!("well-defined vars that were never replaced: {}", Vec::from_iter(expander.unused).join(","));
    }
    Ok(())
}

fn values<'a>(resources: &[Resource], vars: &'a [Var]) -> Result<BTreeMap<&'a str, Value>> {
    let index = Regex::new(r"\[([0-9]+)\]")?;
    let mut values = BTreeMap::new();
    for Var { name, fieldref, .. } in vars {
        let source = resources.iter().find(|resource| resource.vars.contains(name));
        let source = source.with_context(|| format!("var '{name}' cannot be mapped to a field in the set of known resources"))?;
        let path = or(&fieldref.field_path, "metadata.name");
        let value = paths::get(&source.object, &index.replace_all(path, ".$1"));
        let value = value.with_context(|| format!("field {path} specified in var '{name}' not found in {}", source.id()))?;
        ensure!(values.insert(name.as_str(), value.clone()).is_none(), "var '{name}' already encountered");
    }
    values.retain(|_, value| is_scalar(value));
    Ok(values)
}

struct Expander<'a> {
    values: BTreeMap<&'a str, Value>,
    unused: BTreeSet<&'a str>,
    syntax: Regex,
}

impl Expander<'_> {
    fn expand(&mut self, field: &mut Value) {
        let Some(template) = field.as_str() else { return };
        let mut typed = None;
        let expanded = self.syntax.replace_all(template, |found: &Captures<'_>| {
            let Some(name) = found.get(1) else { return "$".to_owned() };
            let Some(value) = self.values.get(name.as_str()) else { return found[0].to_owned() };
            self.unused.remove(name.as_str());
            // A variable on its own keeps its type, so that it can be a port number.
            typed = (&found[0] == template && !value.is_null()).then(|| value.clone());
            text(value)
        });
        *field = typed.unwrap_or_else(|| expanded.into());
    }
}
