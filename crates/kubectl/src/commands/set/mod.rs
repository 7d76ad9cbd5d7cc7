//! `kubectl set`: changes of single things that people often change.

mod env;
mod others;
mod pods;

use anyhow::{Result, anyhow};
use serde_json::Value;

use crate::changes::{DRY_RUN, DryRun, Patch, Writer, manager, record};
use crate::command::{Call, Command};
use crate::failure::together;
use crate::flags::Flag;
use crate::objects::{self, ALL, Item, Wanted};
use crate::patches::{schema_of, strategic};
use crate::pods::spec_path;
use crate::typed;

pub static SET: Command = Command {
    name: "set",
    about: "Set specific features on objects",
    usage: "SUBCOMMAND",
    commands: &[&env::ENV, &pods::IMAGE, &pods::RESOURCES, &others::SELECTOR, &pods::SERVICE_ACCOUNT, &others::SUBJECT],
    ..Command::EMPTY
};

const COMMON: &[Flag] =
    &[ALL, DRY_RUN, manager("kubectl-set"), Flag::switch("local", "Modify the file's objects locally, without contacting the server")];
const CONTAINERS: Flag = Flag::text("containers", "Only containers of this name; * stands for any letters").short('c').default("*");

/// The objects that a command is for.
async fn picked(call: &Call, arguments: &[String], selector: &str) -> Result<Vec<Item>> {
    let given = &call.given;
    let (all, local) = (given.on("all"), given.on("local"));
    if local && DryRun::of(given)? == DryRun::Server {
        return Err(anyhow!("cannot specify --local and --dry-run=server - did you mean --dry-run=client?"));
    }
    if all && !selector.is_empty() {
        return Err(anyhow!("cannot set --all and --selector at the same time"));
    }
    let picked = objects::pick(call, Wanted { arguments, selector, all, latest: true, local, ..Wanted::default() }).await?;
    together(picked.errors)?;
    Ok(picked.items)
}

/// Changes each object, sends what is new, and says `done`. An object that stays as it is is passed over, unless the command always speaks.
async fn change(
    call: &Call,
    items: Vec<Item>,
    done: &str,
    always: bool,
    change: &mut (dyn FnMut(&Item, &mut Value) -> Result<()> + Send),
) -> Result<()> {
    let given = &call.given;
    let dry_run = DryRun::of(given)?;
    let mut errors = Vec::new();
    for item in items {
        let Some(schema) = schema_of(&item.resource) else {
            let (version, kind) = (item.resource.api_version(), &item.resource.kind);
            errors.push(anyhow!("no kind {kind:?} is registered for version {version:?} in scheme \"pkg/scheme/scheme.go:28\""));
            continue;
        };
        let mut object = item.object.clone();
        if let Err(error) = change(&item, &mut object) {
            errors.push(error);
            continue;
        }
        record(call, &mut object);
        if object == item.object && !always {
            continue;
        }
        if given.on("local") || dry_run == DryRun::Client {
            typed::complete(&mut object);
            typed::print(given, &object, done, dry_run)?;
            continue;
        }
        let patch = strategic::between(&item.object, &object, schema)?;
        let writer = Writer::new(call.session().await?, given)?;
        match writer.patch(&item.resource, &item.namespace, &item.name, Patch::Strategic, patch.to_string().into()).await {
            Ok(object) => typed::print(given, &object, done, dry_run)?,
            Err(error) => errors
                .push(anyhow!("failed to patch {}: {error:#}", if done.starts_with("env") { "env update to pod template" } else { done })),
        }
    }
    together(errors)
}

/// Where an object describes its pods.
fn pod_spec<'a>(item: &Item, object: &'a mut Value) -> Result<&'a mut Value> {
    let none = || {
        anyhow!(
            "{} the object is not a pod or does not have a pod template: *{}.{}",
            named(item),
            item.resource.version,
            item.resource.kind
        )
    };
    // Upstream changes no template that stands alone.
    let path = spec_path(&item.resource.kind).filter(|_| item.resource.kind != "PodTemplate").ok_or_else(none)?;
    object.pointer_mut(&format!("/{path}")).filter(|spec| spec.is_object()).ok_or_else(none)
}

/// `configmaps/one`. Without a server nobody knows the plural.
fn named(item: &Item) -> String {
    if item.resource.plural.is_empty() { item.singular_name() } else { item.plural_name() }
}

/// The containers whose names fit, those of the main list first.
fn containers<'a>(spec: &'a mut Value, pattern: &'a str) -> Vec<&'a mut Value> {
    let Some(fields) = spec.as_object_mut() else { return Vec::new() };
    let mut lists: Vec<(&String, &mut Value)> =
        fields.iter_mut().filter(|(key, _)| matches!(key.as_str(), "containers" | "initContainers")).collect();
    lists.sort_by_key(|(key, _)| key.len());
    let all = lists.into_iter().flat_map(|(_, list)| list.as_array_mut().into_iter().flatten());
    all.filter(|container| container.is_object() && fits(pattern, container["name"].as_str().unwrap_or_default())).collect()
}

fn fits(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some((start, rest)) => {
            name.strip_prefix(start).is_some_and(|name| (0..=name.len()).any(|at| name.is_char_boundary(at) && fits(rest, &name[at..])))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn containers_are_chosen_by_name() {
        let mut spec = json!({"initContainers": [{"name": "init"}], "containers": [{"name": "a"}, {"name": "ab"}]});
        let mut names =
            |pattern: &str| containers(&mut spec, pattern).iter().map(|one| one["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>();
        assert_eq!(names("*"), ["a", "ab", "init"]);
        assert_eq!(names("a*"), ["a", "ab"]);
        assert_eq!(names("*b"), ["ab"]);
        assert_eq!(names("x"), Vec::<String>::new());
    }
}
