//! `kubectl patch`.

use anyhow::{Result, anyhow};
use bytes::Bytes;
use kinds::patch::json_patch;
use serde_json::Value;

use crate::changes::{DRY_RUN, DryRun, Patch, RECORD, Writer, manager, record_at, report};
use crate::command::{Call, Command, Completes};
use crate::failure::{status, together};
use crate::files;
use crate::flags::Flag;
use crate::objects::{self, Item, Wanted};
use crate::output;
use crate::parse;
use crate::patches;

pub static PATCH: Command = Command {
    name: "patch",
    about: "Update fields of a resource",
    long: "Change fields of objects by a strategic merge patch, a JSON merge patch or a JSON patch, each in JSON or YAML.",
    examples: "# Take a node out of scheduling\nkubectl patch node k8s-node-1 -p '{\"spec\":{\"unschedulable\":true}}'\n\n# Change an image by a JSON \
               patch\nkubectl patch pod web --type=json -p '[{\"op\": \"replace\", \"path\": \"/spec/containers/0/image\", \"value\": \"new\"}]'\n\n# Scale \
               through a subresource\nkubectl patch deployment web --subresource=scale --type=merge -p '{\"spec\":{\"replicas\":2}}'",
    usage: "(-f FILENAME | TYPE NAME) [-p PATCH|--patch-file FILE]",
    flags: &[
        files::FLAGS,
        output::FLAGS,
        &[
            DRY_RUN,
            RECORD,
            manager("kubectl-patch"),
            Flag::text("patch", "The patch").short('p'),
            Flag::text("patch-file", "A file with the patch"),
            Flag::text("type", "json, merge or strategic").default("strategic"),
            Flag::switch("local", "Patch the file's objects locally, without contacting the server"),
            Flag::text("subresource", "Subresource to operate on"),
        ],
    ],
    completes: Completes::Objects,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let dry_run = DryRun::of(given)?;
    let (local, inline, file) = (given.on("local"), given.text("patch"), given.text("patch-file"));
    if !inline.is_empty() && !file.is_empty() {
        return Err(anyhow!("cannot specify --patch and --patch-file together"));
    }
    if inline.is_empty() && file.is_empty() {
        return Err(anyhow!("must specify --patch or --patch-file containing the contents of the patch"));
    }
    if local && !given.arguments.is_empty() {
        return Err(anyhow!("cannot specify --local and server resources"));
    }
    if local && dry_run == DryRun::Server {
        return Err(anyhow!("cannot specify --local and --dry-run=server - did you mean --dry-run=client?"));
    }
    let kind = match given.text("type").to_lowercase().as_str() {
        "json" => Patch::Json,
        "merge" => Patch::Merge,
        "strategic" | "" => Patch::Strategic,
        _ => return Err(anyhow!("--type must be one of [json merge strategic], not {:?}", given.text("type"))),
    };
    let patch = match file {
        "" => as_json(inline.as_bytes(), inline)?,
        _ => {
            let text = std::fs::read(file).map_err(|error| anyhow!("unable to read patch file: {}", output::open_error(file, &error)))?;
            as_json(&text, file)?
        }
    };
    let subresource = given.text("subresource");
    let latest = dry_run != DryRun::Client || !files::are_given(given);
    let wanted = Wanted { arguments: &given.arguments, latest, local, ..Wanted::default() };
    let picked = objects::pick(&call, wanted).await?;
    if picked.items.is_empty() && picked.errors.is_empty() {
        return Err(anyhow!("no objects passed to patch"));
    }
    let mut errors = Vec::new();
    for mut item in picked.items {
        let result = if local || dry_run == DryRun::Client {
            here(&item, kind, &patch)
        } else {
            let writer = Writer { subresource, ..Writer::new(call.session().await?, given)? };
            if !subresource.is_empty() {
                item.object = writer.get(&item.resource, &item.namespace, &item.name).await?;
            }
            writer.patch(&item.resource, &item.namespace, &item.name, kind, patch.clone()).await.map_err(|error| {
                let is_unsupported = status(&error).is_some_and(|status| status.reason == "UnsupportedMediaType");
                let (version, name) = (patches::go_version(&item.resource), &item.resource.kind);
                if is_unsupported {
                    anyhow!("{} is not supported by {version}, Kind={name}: {error:#}", kind.content_type())
                } else {
                    error
                }
            })
        };
        output::begin_anew();
        match result {
            // Upstream does not say here that it was a dry run.
            Ok(object) => {
                if !local {
                    record_at(&call, &item.resource.object_path(&item.namespace, &item.name), dry_run).await?;
                }
                report(given, &object, if object == item.object { "patched (no change)" } else { "patched" }, DryRun::No)?;
            }
            Err(error) => errors.push(error),
        }
    }
    errors.extend(picked.errors);
    together(errors)
}

/// The patch as JSON. What begins like an object in JSON is sent as it is, for the server to judge.
fn as_json(text: &[u8], source: &str) -> Result<Bytes> {
    if text.trim_ascii_start().starts_with(b"{") {
        return Ok(Bytes::copy_from_slice(text));
    }
    let value = parse::one(text).map_err(|error| anyhow!("unable to parse {source:?}: {error}"))?;
    Ok(serde_json::to_vec(&value)?.into())
}

/// The patched object, without the server's help.
fn here(item: &Item, kind: Patch, patch: &[u8]) -> Result<Value> {
    if kind != Patch::Json {
        let patch: Value = serde_json::from_slice(patch).map_err(|error| anyhow!("Invalid JSON Patch: {error}"))?;
        return patches::apply(&item.resource, &item.object, kind, &patch);
    }
    let operations: Vec<Value> = serde_json::from_slice(patch).map_err(|error| anyhow!("error decoding patch: {error}"))?;
    operations.iter().try_fold(item.object.clone(), |object, operation| {
        let path = operation["path"].as_str().unwrap_or_default();
        json_patch(&object, format!("[{operation}]").as_bytes()).map_err(|error| {
            if operation["op"] == "replace" && object.pointer(path).is_none() {
                anyhow!("Object to be patched is missing field ({path}: missing value)")
            } else {
                anyhow!("{error}")
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::Resource;

    fn patched(kind: Patch, patch: &str) -> Result<Value, String> {
        let resource = Resource { version: "v1".into(), kind: "ConfigMap".into(), ..Resource::default() };
        let object = json!({"data": {"a": "1"}});
        let item = Item { resource, namespace: String::new(), name: "x".into(), object, source: None };
        as_json(patch.as_bytes(), "p.yaml").and_then(|patch| here(&item, kind, &patch)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_cause_is_told() {
        for (kind, patch, words) in [
            (Patch::Merge, "{a", "Invalid JSON Patch: key must be a string at line 1 column 2"),
            (Patch::Strategic, "a: [", "unable to parse \"p.yaml\": yaml: line 1: did not find expected node content"),
            (Patch::Json, "[{op: replace, path: /no/b, value: x}]", "Object to be patched is missing field (/no/b: missing value)"),
            (
                Patch::Json,
                "[{op: add, path: /data/b, value: x}, {op: test, path: /data/a, value: x}]",
                "testing value /data/a failed: test failed",
            ),
        ] {
            assert_eq!(patched(kind, patch).unwrap_err(), words, "{patch}");
        }
        let wanted = Ok(json!({"data": {"a": "2", "b": "x"}}));
        assert_eq!(patched(Patch::Json, "[{op: replace, path: /data/b, value: x}, {op: replace, path: /data/a, value: '2'}]"), wanted);
        assert_eq!(patched(Patch::Strategic, "data: {a: '2', b: x}"), wanted);
    }
}
