//! `kubectl diff`.

use std::collections::BTreeSet;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::{Context, Result, anyhow};
use serde_json::Value;

use super::apply::patcher::Patcher;
use super::apply::{SERVER_SIDE, manager_of, prune};
use crate::changes::{DryRun, Patch, Writer, logged};
use crate::command::{Call, Command};
use crate::failure::{Ended, is_conflict, is_not_found, together, words};
use crate::files::{self, Strictness};
use crate::flags::Flag;
use crate::last_applied;
use crate::objects::{Item, selected_from_files};
use crate::output::{json, yaml};
use crate::patches::go_version;

/// How often an object is looked at that changes meanwhile.
const TRIES: usize = 4;

pub static DIFF: Command = Command {
    name: "diff",
    about: "Diff the live version against a would-be applied version",
    long: "Show what apply would change. The command of KUBECTL_EXTERNAL_DIFF compares, or else diff -u -N.\n\nExit codes: 0 where nothing would change, 1 \
           where something would, more when something failed.",
    examples: "# What would change\nkubectl diff -f pod.json",
    usage: "-f FILENAME",
    flags: &[
        files::FLAGS,
        SERVER_SIDE,
        &[
            Flag::number("concurrency", "1", "How many objects to look up at the same time"),
            Flag::switch("prune", "Also show what --prune would delete"),
            Flag::switch("show-managed-fields", "With managedFields"),
            Flag::switch("show-secrets", "Show the values of Secrets"),
        ],
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: Call) -> Result<()> {
    compare(&call).await.map_err(trouble)
}

/// A code of 1 says that there are differences, and nothing else.
pub fn trouble(error: anyhow::Error) -> anyhow::Error {
    if error.is::<Ended>() {
        return error;
    }
    notice!("{}", words(&error).trim_end());
    Ended(2).into()
}

async fn compare(call: &Call) -> Result<()> {
    let given = &call.given;
    files::require(given)?;
    if !given.arguments.is_empty() {
        return Err(call.misuse(format!("Unexpected args: [{}]", given.arguments.join(" "))));
    }
    if given.on("force-conflicts") && !given.on("server-side") {
        return Err(anyhow!("--force-conflicts only works with --server-side"));
    }
    if given.number("concurrency") < 1 {
        return Err(anyhow!("--concurrency must be at least 1"));
    }
    let session = call.session().await?;
    let kinds = if given.on("prune") { prune::kinds(session, given.list("prune-allowlist")).await? } else { Vec::new() };
    let writer = Writer { session, dry_run: DryRun::Server, manager: manager_of(given), validation: "", subresource: "" };
    let picked = selected_from_files(call, Strictness::Plain, given.text("selector")).await?;
    together(picked.errors)?;
    let folders = Folders::create()?;
    let (mut uids, mut namespaces) = (BTreeSet::new(), BTreeSet::new());
    let count = usize::try_from(given.number("concurrency")).unwrap_or(1);
    for items in picked.items.chunks(count) {
        let states = futures::future::join_all(
            items.iter().map(|item| settled(&writer, item, given.on("server-side"), given.on("force-conflicts"))),
        )
        .await;
        for (item, states) in items.iter().zip(states) {
            let (live, merged) = states?;
            uids.extend(live["metadata"]["uid"].as_str().map(str::to_owned));
            namespaces.extend(Some(item.namespace.clone()).filter(|namespace| !namespace.is_empty()));
            let (live, merged) = shown(live, merged, given.on("show-managed-fields"), given.on("show-secrets"));
            folders.write(item, Some(&live), Some(&merged))?;
        }
    }
    if given.on("prune") {
        prune::warn(session, given.list("prune-allowlist"));
    }
    for (resource, object) in prune::leftovers(session, &kinds, &namespaces, given.text("selector"), &uids).await? {
        let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
        let item = Item { resource, namespace: text("namespace"), name: text("name"), object: Value::Null, source: None };
        let (object, _) = shown(object, Value::Null, true, given.on("show-secrets"));
        folders.write(&item, Some(&object), None)?;
    }
    folders.compare()
}

/// Both states of an object, which others may be changing meanwhile.
async fn settled(writer: &Writer<'_>, item: &Item, is_server_side: bool, force: bool) -> Result<(Value, Value)> {
    for _ in 1..TRIES {
        match states(writer, item, is_server_side, force, true).await {
            Err(error) if is_conflict(&error) => {}
            result => return result,
        }
    }
    let text =
        format!("Object ({}, Kind={}: {}) keeps changing, diffing without lock", go_version(&item.resource), item.resource.kind, item.name);
    logged('W', "diff.go:723", &text);
    states(writer, item, is_server_side, force, false).await
}

/// The object as it is, null if it is not, and as it would be.
async fn states(writer: &Writer<'_>, item: &Item, is_server_side: bool, force: bool, is_locked: bool) -> Result<(Value, Value)> {
    let (resource, namespace, name) = (&item.resource, item.namespace.as_str(), item.name.as_str());
    let live = match writer.get(resource, namespace, name).await {
        Ok(live) => live,
        Err(error) if is_not_found(&error) => Value::Null,
        Err(error) => return Err(error),
    };
    let merged = if is_server_side {
        let body = json::compact(&item.object).into();
        writer.patch(resource, namespace, name, Patch::Apply { force }, body).await?
    } else if live.is_null() {
        writer.create(resource, namespace, item.object.clone()).await?
    } else {
        let modified = serde_json::from_str(&last_applied::configuration(&item.object))?;
        let patcher = Patcher { writer: *writer, overwrites: true, is_locked, force: None };
        patcher.bring(item, &modified, live.clone()).await?.1
    };
    Ok((live, merged))
}

/// Both states without what would only disturb. Values of secrets are told apart, not shown.
fn shown(mut live: Value, mut merged: Value, with_managed: bool, with_secrets: bool) -> (Value, Value) {
    for object in [&mut live, &mut merged] {
        if !with_managed && let Some(meta) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            meta.remove("managedFields");
        }
    }
    let is_secret = |object: &Value| object["kind"] == "Secret" && object["apiVersion"] == "v1";
    if (is_secret(&live) || is_secret(&merged)) && !with_secrets {
        let (old, new) = (live.get("data").cloned().unwrap_or_default(), merged.get("data").cloned().unwrap_or_default());
        for (object, own, other, differs) in [(&mut live, &old, &new, "*** (before)"), (&mut merged, &new, &old, "*** (after)")] {
            crate::sanitize::mask_last_applied(object);
            for (key, value) in own.as_object().into_iter().flatten() {
                let is_changed = other.get(key).is_some_and(|other| other != value);
                object["data"][key] = if is_changed { differs } else { "***" }.into();
            }
        }
    }
    (live, merged)
}

/// A folder for each state, with a file for each object.
struct Folders {
    live: tempfile::TempDir,
    merged: tempfile::TempDir,
}

impl Folders {
    fn create() -> Result<Self> {
        Ok(Self { live: crate::files::private_directory("LIVE-")?, merged: crate::files::private_directory("MERGED-")? })
    }

    fn write(&self, item: &Item, live: Option<&Value>, merged: Option<&Value>) -> Result<()> {
        let resource = &item.resource;
        let group = if resource.group.is_empty() { String::new() } else { format!("{}.", resource.group) };
        let name = format!("{group}{}.{}.{}.{}", resource.version, resource.kind, item.namespace, item.name).replace(['/', ':'], "_");
        for (folder, state) in [(self.live.path(), live), (self.merged.path(), merged)] {
            let Some(state) = state else { continue };
            // Upstream writes `null` for a secret that is not there.
            let text = if state.is_null() && resource.kind != "Secret" { String::new() } else { yaml::text(state) };
            let path = folder.join(&name);
            let file = std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o700).open(&path);
            std::io::Write::write_all(&mut file.with_context(|| format!("creating {}", path.display()))?, text.as_bytes())?;
        }
        Ok(())
    }

    /// Runs the program that compares, whose code says whether there are differences.
    fn compare(&self) -> Result<()> {
        let chosen = std::env::var("KUBECTL_EXTERNAL_DIFF").ok().filter(|program| !program.is_empty());
        let line = chosen.unwrap_or_else(|| "diff -u -N".to_owned());
        let mut words = line.split(' ');
        let program = words.next().unwrap_or_default();
        // Upstream hands on plain flags and words, and drops all else.
        let is_plain = |word: &&str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-=".contains(&byte));
        let status =
            std::process::Command::new(program).args(words.filter(is_plain)).arg(self.live.path()).arg(self.merged.path()).status();
        let status = status.map_err(|error| {
            let cause = if error.kind() == std::io::ErrorKind::NotFound {
                "executable file not found in $PATH".to_owned()
            } else {
                error.to_string()
            };
            anyhow!("failed to run {program:?}: {cause}")
        })?;
        match status.code() {
            Some(0) => Ok(()),
            Some(1) => Err(Ended(1).into()),
            Some(code) => {
                notice!("error: failed to run {program:?}: exit status {code}");
                Err(Ended(u8::try_from(code).unwrap_or(2)).into())
            }
            None => Err(anyhow!("failed to run {program:?}: {status}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_told_apart_and_not_shown() {
        let secret = |data: Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"managedFields": []}, "data": data});
        let (live, merged) = shown(secret(json!({"a": "1", "b": "1"})), secret(json!({"a": "2", "b": "1", "c": "1"})), false, false);
        assert_eq!(live["data"], json!({"a": "*** (before)", "b": "***"}));
        assert_eq!(merged["data"], json!({"a": "*** (after)", "b": "***", "c": "***"}));
        assert_eq!(merged["metadata"], json!({}));
    }
}
