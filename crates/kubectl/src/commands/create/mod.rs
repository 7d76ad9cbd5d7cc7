//! `kubectl create`: objects from files, and a command for each kind that people make by hand.

mod config;
mod ingress;
mod rbac;
mod service;
mod small;
mod token;
mod workloads;

pub use rbac::{SUBJECTS, subjects_of};
pub use small::{label_selector, quantities};

use anyhow::{Result, anyhow};
use serde_json::Value;

use super::delete::raw;
use super::edit::{self, Mode};
use crate::changes::{DRY_RUN, DryRun, RECORD, SAVE_CONFIG, VALIDATE, Writer, manager, record, report, validation};
use crate::command::{Call, Command};
use crate::failure::{together, with_source};
use crate::files::{self, Strictness};
use crate::flags::Flag;
use crate::objects::{SELECTOR, selected_from_files};
use crate::resources::Resource;
use crate::{last_applied, output, typed};

pub static CREATE: Command = Command {
    name: "create",
    about: "Create a resource from a file or from stdin",
    examples: "# Create what a file describes\nkubectl create -f ./pod.yaml\n\n# Create what another program prints\ncat pod.json | kubectl create -f -\n\n# \
               Edit it first\nkubectl create -f registry.yaml --edit",
    usage: "-f FILENAME",
    flags: &[
        files::FLAGS,
        COMMON,
        output::FLAGS,
        &[
            SELECTOR,
            RECORD,
            edit::LINE_ENDINGS,
            Flag::switch("edit", "Edit the objects before they are created"),
            Flag::text("raw", "Send POST with the file to this path of the server"),
        ],
    ],
    commands: &[
        &rbac::CLUSTER_ROLE,
        &rbac::CLUSTER_ROLE_BINDING,
        &config::CONFIG_MAP,
        &workloads::CRON_JOB,
        &workloads::DEPLOYMENT,
        &ingress::INGRESS,
        &workloads::JOB,
        &small::NAMESPACE,
        &small::POD_DISRUPTION_BUDGET,
        &small::PRIORITY_CLASS,
        &small::QUOTA,
        &rbac::ROLE,
        &rbac::ROLE_BINDING,
        &config::SECRET,
        &service::SERVICE,
        &small::SERVICE_ACCOUNT,
        &token::TOKEN,
    ],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

/// What all of these commands take.
const COMMON: &[Flag] = &[DRY_RUN, SAVE_CONFIG, VALIDATE, manager("kubectl-create")];

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    if !given.arguments.is_empty() {
        return Err(call.misuse(format!("Unexpected args: [{}]", given.arguments.join(" "))));
    }
    files::require(given)?;
    if let Some(path) = given.some("raw") {
        return raw(&call, http::Method::POST, path).await;
    }
    if given.on("edit") {
        return edit::run(call, Mode::Create).await;
    }
    let validation = validation(given)?;
    let writer = Writer { validation, ..Writer::new(call.session().await?, given)? };
    let strictness = if validation == "Ignore" { Strictness::Plain } else { Strictness::Validated };
    let picked = selected_from_files(&call, strictness, given.text("selector")).await?;
    if picked.items.is_empty() && picked.errors.is_empty() {
        return Err(anyhow!("no objects passed to create"));
    }
    let mut errors = Vec::new();
    for mut item in picked.items {
        last_applied::annotate_if(given.on("save-config"), &mut item.object);
        record(&call, &mut item.object);
        let result = match writer.dry_run {
            DryRun::Client => Ok(item.object),
            _ => writer.create(&item.resource, &item.namespace, item.object).await,
        };
        match result {
            Ok(object) => report(given, &object, "created", writer.dry_run)?,
            Err(error) => errors.push(with_source("creating", item.source.as_deref(), error)),
        }
    }
    errors.extend(picked.errors);
    together(errors)
}

/// The one name that such a command takes; what follows `--` is a program's.
fn name(call: &Call) -> Result<&str> {
    let given = &call.given;
    match (given.before_dashes.unwrap_or(given.arguments.len()), given.arguments.first()) {
        (1, Some(name)) => Ok(name),
        (count, _) => Err(call.misuse(format!("exactly one NAME is required, got {count}"))),
    }
}

/// What follows the name.
fn command_line(call: &Call) -> &[String] {
    call.given.arguments.get(1..).unwrap_or_default()
}

/// Flags that have no default.
fn require(call: &Call, names: &[&str]) -> Result<()> {
    let missing: Vec<String> = names.iter().filter(|name| !call.given.has(name)).map(|name| format!("{name:?}")).collect();
    if missing.is_empty() { Ok(()) } else { Err(anyhow!("required flag(s) {} not set", missing.join(", "))) }
}

/// A kind of Kubernetes itself, which no server has to be asked for.
fn built_in(api_version: &str, kind: &str) -> Result<Resource> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let row = kinds::find_kind(group, version, kind).ok_or_else(|| anyhow!("no matches for kind {kind:?} in version {api_version:?}"))?;
    let info = row.info();
    Ok(Resource {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: kind.to_owned(),
        plural: info.resource.to_owned(),
        singular: kind.to_lowercase(),
        is_namespaced: info.is_namespaced(),
        ..Resource::default()
    })
}

/// Creates an object that flags describe, and prints it. `what` is how errors call it; empty: they say nothing of it.
async fn make(call: &Call, mut object: Value, what: &str) -> Result<()> {
    let given = &call.given;
    let text = |name: &str| object[name].as_str().unwrap_or_default();
    let resource = built_in(text("apiVersion"), text("kind"))?;
    let session = call.session().await?;
    let writer = Writer { validation: validation(given)?, ..Writer::new(session, given)? };
    if resource.is_namespaced && session.namespace_is_given {
        object["metadata"]["namespace"] = session.namespace.clone().into();
    }
    typed::complete(&mut object);
    if given.on("save-config") {
        typed::save(&mut object);
    }
    if writer.dry_run != DryRun::Client {
        object = writer
            .create(&resource, &session.namespace, object)
            .await
            .map_err(|error| if what.is_empty() { error } else { anyhow!("failed to create {what}: {error:#}") })?;
        typed::complete(&mut object);
    }
    typed::print(given, &object, "created", writer.dry_run)
}
