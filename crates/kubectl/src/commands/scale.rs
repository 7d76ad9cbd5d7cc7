//! `kubectl scale`.

use std::time::Duration;

use anyhow::{Result, anyhow};
use http::Method;
use serde_json::{Value, json};

use crate::changes::{self, DRY_RUN, DryRun, Patch};
use crate::chosen::Found;
use crate::command::{Call, Command};
use crate::complete;
use crate::failure::{is_conflict, together};
use crate::fields::Fields;
use crate::flags::{Flag, Given};
use crate::objects::{self, Wanted};
use crate::session::Session;
use crate::{files, output};

pub static SCALE: Command = Command {
    name: "scale",
    about: "Set a new size for a deployment, replica set, or replication controller",
    long: "Set how many pods a deployment, replica set, stateful set or replication controller has.",
    examples: "# Three pods\nkubectl scale --replicas=3 deployment/web\n\n# Only if there are two now\nkubectl scale --current-replicas=2 --replicas=3 deployment/web",
    usage: "[--resource-version=version] [--current-replicas=count] --replicas=COUNT (-f FILENAME | TYPE NAME)",
    flags: &[FLAGS, files::FLAGS, output::FLAGS],
    completes: complete::SCALED,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const FLAGS: &[Flag] = &[
    Flag::switch("all", "All objects of the kind in the namespace"),
    Flag::number("current-replicas", "-1", "Only if this is the size now; -1 is any"),
    DRY_RUN,
    changes::RECORD,
    Flag::number("replicas", "0", "The new size; required"),
    Flag::text("resource-version", "Only if this is the object's version now"),
    Flag::text("selector", "Only objects with these labels").short('l'),
    Flag::time("timeout", "0s", "How long to wait until there are as many pods; zero does not wait"),
];

/// How often a lost race is run again, and how often the size is looked at.
const AGAIN: Duration = Duration::from_secs(1);

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    if !given.has("replicas") {
        return Err(anyhow!("required flag(s) \"replicas\" not set"));
    }
    if given.number("replicas") < 0 {
        return Err(anyhow!("The --replicas=COUNT flag is required, and COUNT must be greater than or equal to 0"));
    }
    if given.number("current-replicas") < -1 {
        return Err(anyhow!("The --current-replicas must specify an integer of -1 or greater"));
    }
    let dry_run = DryRun::of(given)?;
    let session = call.session().await?;
    let wanted = Wanted { arguments: &given.arguments, selector: given.text("selector"), all: given.on("all"), ..Wanted::default() };
    let mut chosen = objects::found(&call, wanted).await?;
    if !given.text("resource-version").is_empty() && chosen.found.len() > 1 {
        return Err(anyhow!("cannot use --resource-version with multiple resources"));
    }
    if chosen.found.is_empty() && chosen.errors.is_empty() {
        return Err(anyhow!("no objects passed to scale"));
    }
    for found in &mut chosen.found {
        if dry_run != DryRun::Client
            && let Err(error) = scale(session, given, found, dry_run).await
        {
            chosen.errors.push(error);
            break;
        }
        changes::record_at(&call, &found.path(), dry_run).await?;
        if ["", "apps"].contains(&found.resource.group.as_str()) && found.object["spec"].is_object() {
            found.object["spec"]["replicas"] = given.number("replicas").into();
        }
        changes::report(given, &found.object, "scaled", dry_run)?;
    }
    together(chosen.errors)
}

async fn scale(session: &Session, given: &Given, found: &Found, dry_run: DryRun) -> Result<()> {
    let (path, replicas) = (format!("{}/scale", found.path()), given.number("replicas"));
    loop {
        let result = if given.number("current-replicas") == -1 && given.text("resource-version").is_empty() {
            changes::patch(session, &path, Patch::Merge, &json!({"spec": {"replicas": replicas}}), "", dry_run).await
        } else {
            let mut scale = session.get(&path).await?;
            check(given, &scale)?;
            scale["spec"]["replicas"] = replicas.into();
            let query = if dry_run == DryRun::Server { "?dryRun=All" } else { "" };
            session.json(Method::PUT, &format!("{path}{query}"), scale).await
        };
        match result {
            Err(error) if is_conflict(&error) => {
                tokio::time::sleep(AGAIN).await;
            }
            result => {
                result?;
                break;
            }
        }
    }
    let limit = given.time("timeout");
    if limit.is_zero() || dry_run != DryRun::No {
        return Ok(());
    }
    let waited = tokio::time::timeout(limit, wait(session, &path, replicas)).await;
    waited.map_err(|_| anyhow!("timed out waiting for {:?} to be synced", found.name()))?
}

fn check(given: &Given, scale: &Value) -> Result<()> {
    let (expected, now) = (given.number("current-replicas"), scale.number("spec.replicas"));
    if expected != -1 && expected != now {
        return Err(anyhow!("Expected replicas to be {expected}, was {now}"));
    }
    let (expected, now) = (given.text("resource-version"), scale.text("metadata.resourceVersion"));
    if !expected.is_empty() && expected != now {
        return Err(anyhow!("Expected resource version to be {expected}, was {now}"));
    }
    Ok(())
}

async fn wait(session: &Session, path: &str, replicas: i64) -> Result<()> {
    loop {
        let scale = session.get(path).await?;
        // Somebody else may have set another size meanwhile.
        if scale.number("spec.replicas") != replicas || scale.number("status.replicas") == replicas {
            return Ok(());
        }
        tokio::time::sleep(AGAIN).await;
    }
}
