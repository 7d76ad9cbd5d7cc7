//! `kubectl apply`.

mod applyset;
mod last_applied;
pub mod patcher;
pub mod prune;
pub mod server_side;

pub use last_applied::note;

use anyhow::{Result, anyhow};
use serde_json::Value;

use self::applyset::ApplySet;
use self::patcher::{Force, Patcher};
use super::delete;
use crate::changes::{DRY_RUN, DryRun, RECORD, VALIDATE, Writer, manager, record, report, validation};
use crate::command::{Call, Command};
use crate::failure::{is_not_found, together, with_source};
use crate::files::{self, Strictness};
use crate::flags::{Flag, Given};
use crate::last_applied as annotation;
use crate::objects::{Item, SELECTOR, selected_from_files};
use crate::output::{self, Format};
use crate::patches::json::drop_nulls;
use crate::typed;

/// What `diff` takes as well.
pub const SERVER_SIDE: &[Flag] = &[
    manager("kubectl-client-side-apply"),
    SELECTOR,
    Flag::switch("server-side", "Use server-side apply, which tracks field ownership"),
    Flag::switch("force-conflicts", "With --server-side: take ownership of conflicting fields"),
    Flag::each("prune-allowlist", "Kinds to prune instead of the usual ones, as <group/version/kind>"),
];

pub static APPLY: Command = Command {
    name: "apply",
    about: "Apply a configuration to a resource by file name or stdin",
    long: "Apply the configuration in files, creating objects that do not exist. Fields set by others are kept; fields removed from \
     a file are deleted.",
    examples: "# Apply what a file describes\nkubectl apply -f ./pod.yaml\n\n# Apply a kustomization\nkubectl apply -k dir/\n\n# Apply what another \
               program prints\ncat pod.json | kubectl apply -f -\n\n# Apply, and delete what was applied before with this label and is gone from the \
               file\nkubectl apply --prune -f manifest.yaml -l app=web",
    usage: "(-f FILENAME | -k DIRECTORY)",
    flags: &[
        files::FLAGS,
        output::FLAGS,
        delete::FLAGS,
        SERVER_SIDE,
        &[
            DRY_RUN,
            RECORD,
            VALIDATE,
            Flag::switch("all", "With --prune: all objects that were applied, whatever their labels"),
            Flag::text(
                "applyset",
                "With --prune: the object that tracks what was applied, as [RESOURCE[.GROUP]/]NAME; a Secret by default",
            ),
            Flag::switch("openapi-patch", "Ignored: patches are calculated from built-in schemas").default("true"),
            Flag::switch("overwrite", "Overwrite conflicting live values with those in the file").default("true"),
            Flag::switch("prune", "Delete objects that were applied before and are in no file now. With -l, --all or --applyset"),
            Flag::text("subresource", "With --server-side: the subresource to apply"),
            Flag::switch("wait", "With --force: wait until a deleted object is gone"),
        ],
    ],
    commands: &[&last_applied::EDIT, &last_applied::SET, &last_applied::VIEW],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// The manager that a request names: upstream's default depends on who merges.
pub fn manager_of(given: &Given) -> &str {
    if given.on("server-side") && !given.has("field-manager") { server_side::MANAGER } else { given.text("field-manager") }
}

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    if !given.arguments.is_empty() {
        return Err(call.misuse(format!("Unexpected args: [{}]", given.arguments.join(" "))));
    }
    let dry_run = DryRun::of(given)?;
    files::require(given)?;
    let validation = validation(given)?;
    check(given, dry_run)?;
    let cascade = delete::cascade(given)?;
    let session = call.session().await?;
    let writer = Writer { session, dry_run, manager: manager_of(given), validation, subresource: given.text("subresource") };
    let mut set = ApplySet::load(given, writer).await?;
    let kinds = if given.on("prune") && set.is_none() { prune::kinds(session, given.list("prune-allowlist")).await? } else { Vec::new() };
    let force = Force { cascade, grace: given.number("grace-period"), timeout: given.time("timeout") };
    let patcher = Patcher { writer, overwrites: given.on("overwrite"), is_locked: false, force: given.on("force").then_some(force) };
    let strictness = if validation == "Ignore" { Strictness::Plain } else { Strictness::Validated };

    let mut picked = selected_from_files(&call, strictness, given.text("selector")).await?;
    if picked.items.is_empty() && picked.errors.is_empty() {
        return Err(anyhow!("no objects passed to apply"));
    }
    let prints_objects = output::format(given)?.is_some_and(|format| !matches!(format, Format::Name));
    if let Some(set) = &mut set {
        set.enroll(&mut picked.items).await?;
    }
    // What is wrong with files counts as one failure.
    let (mut errors, mut applied) = (Vec::from_iter(together(picked.errors).err()), Vec::new());
    for mut item in picked.items {
        record(&call, &mut item.object);
        let result = if given.on("server-side") {
            server_side::apply(&writer, &mut item, given.on("force-conflicts")).await.map(|()| "serverside-applied")
        } else {
            one(&patcher, &mut item).await
        };
        match result {
            Ok(done) => {
                if item.object["metadata"]["deletionTimestamp"].is_string() && done != "created" {
                    notice!("Warning: Detected changes to resource {} which is currently being deleted.", item.name);
                }
                if !prints_objects {
                    report(given, &item.object, done, dry_run)?;
                }
                applied.push(item);
            }
            Err(error) => errors.push(error),
        }
    }
    together(errors)?;
    let uids = applied.iter().filter_map(|item| item.object["metadata"]["uid"].as_str().map(str::to_owned)).collect();
    // The one that is named counts even when the files have nothing left in it.
    let named = given.text("namespace").to_owned();
    let namespaces = applied.iter().map(|item| item.namespace.clone()).chain([named]).filter(|namespace| !namespace.is_empty()).collect();
    if prints_objects {
        let mut objects: Vec<Value> = applied.into_iter().map(|item| item.object).collect();
        if objects.len() == 1 {
            report(given, &objects.remove(0), "", dry_run)?;
        } else {
            typed::print(given, &typed::list(objects), "", dry_run)?;
        }
    }
    if let Some(set) = set {
        delete_leftovers(&call, &writer, set.leftovers(&uids).await?, force).await?;
        set.commit().await?;
    } else if given.on("prune") {
        prune::warn(session, given.list("prune-allowlist"));
        delete_leftovers(&call, &writer, prune::leftovers(session, &kinds, &namespaces, given.text("selector"), &uids).await?, force)
            .await?;
    }
    Ok(())
}

/// Flags that do not go together.
fn check(given: &Given, dry_run: DryRun) -> Result<()> {
    let (server_side, all, selector) = (given.on("server-side"), given.on("all"), given.text("selector"));
    let prunes_by_selector = given.on("prune") && given.some("applyset").is_none();
    Err(anyhow!(if given.on("force-conflicts") && !server_side {
        "--force-conflicts only works with --server-side"
    } else if dry_run == DryRun::Client && server_side {
        "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)"
    } else if given.on("force") && server_side {
        "--force cannot be used with --server-side"
    } else if given.on("force") && dry_run == DryRun::Server {
        "--dry-run=server cannot be used with --force"
    } else if all && !selector.is_empty() {
        "cannot set --all and --selector at the same time"
    } else if prunes_by_selector && !all && selector.is_empty() {
        "all resources selected for prune without explicitly passing --all. To prune all resources, pass the --all flag. If you did not mean to prune all \
         resources, specify a label selector"
    } else if prunes_by_selector && server_side {
        "--prune is in alpha and doesn't currently work on objects created by server-side apply"
    } else if !given.text("subresource").is_empty() && !server_side {
        "--subresource can only be specified for --server-side"
    } else {
        return Ok(());
    }))
}

/// Client-side apply of one object, which is the server's afterwards.
async fn one(patcher: &Patcher<'_>, item: &mut Item) -> Result<&'static str> {
    let source = item.source.clone();
    let source = source.as_deref();
    if let Some(prefix) = item.object["metadata"]["generateName"].as_str().filter(|_| item.name.is_empty()) {
        return Err(anyhow!("from {prefix}: cannot use generate name with apply"));
    }
    let writer = &patcher.writer;
    let mut modified = item.object.clone();
    annotation::annotate(&mut modified);
    let live = match writer.get(&item.resource, &item.namespace, &item.name).await {
        Ok(live) => live,
        Err(error) if is_not_found(&error) => {
            // The server would make an empty label or selector of them.
            drop_nulls(&mut modified);
            item.object = match writer.dry_run {
                DryRun::Client => modified,
                _ => writer
                    .create(&item.resource, &item.namespace, modified)
                    .await
                    .map_err(|error| with_source("creating", source, error))?,
            };
            return Ok("created");
        }
        Err(error) => {
            let place = format!("retrieving current configuration of:\n{}\nfrom server for:", item.described());
            return Err(with_source(&place, source, error));
        }
    };
    if live["metadata"]["annotations"].get(annotation::ANNOTATION).is_none() {
        notice!(
            "Warning: resource {} is missing the {} annotation which is required by kubectl apply. kubectl apply should only be used on resources created \
             declaratively by either kubectl create --save-config or kubectl apply. The missing annotation will be patched automatically.",
            item.plural_name(),
            annotation::ANNOTATION
        );
    }
    let (is_changed, object) = patcher.bring(item, &modified, live).await?;
    item.object = object;
    Ok(if is_changed { "configured" } else { "unchanged" })
}

async fn delete_leftovers(
    call: &Call,
    writer: &Writer<'_>,
    leftovers: Vec<(crate::resources::Resource, Value)>,
    force: Force,
) -> Result<()> {
    for (kind, object) in leftovers {
        let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default();
        if writer.dry_run != DryRun::Client {
            let grace = Some(force.grace).filter(|grace| *grace >= 0);
            match writer.delete(&kind, text("namespace"), text("name"), grace, force.cascade).await {
                // It may have gone with an owner or a definition that was pruned first.
                Err(error) if !is_not_found(&error) => return Err(error),
                _ => {}
            }
        }
        report(&call.given, &object, "pruned", writer.dry_run)?;
    }
    Ok(())
}
