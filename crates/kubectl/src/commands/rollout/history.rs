//! `kubectl rollout history`, and what earlier revisions are.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use serde_json::Value;

use super::{SELECTION, objects};
use crate::chosen::{self, Found};
use crate::command::{Call, Command};
use crate::complete;
use crate::describe;
use crate::failure::together;
use crate::fields::{self, Fields};
use crate::flags::Flag;
use crate::output::tabs::Tabs;
use crate::output::{self, say};
use crate::session::Session;

pub static HISTORY: Command = Command {
    name: "history",
    about: "View rollout history",
    long: "Show which revisions there are, or what one of them is.",
    examples: "# The pods of an earlier revision\nkubectl rollout history deployment/web --revision=3",
    usage: "(TYPE NAME | TYPE/NAME) [flags]",
    flags: &[&[Flag::number("revision", "0", "Show the pod template of this revision")], SELECTION[0], SELECTION[1], output::FLAGS],
    completes: complete::ROLLED_OUT,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const CAUSE: &str = "kubernetes.io/change-cause";

async fn run(call: Call) -> Result<()> {
    let revision = call.given.number("revision");
    let session = call.session().await?;
    let mut chosen = objects(&call, session).await?;
    if revision < 0 {
        return Err(anyhow!("revision must be a positive integer: {revision}"));
    }
    for found in &chosen.found {
        if let Err(error) = show(&call, session, found, revision).await {
            chosen.errors.push(error);
        }
    }
    together(chosen.errors)
}

async fn show(call: &Call, session: &Session, found: &Found, revision: i64) -> Result<()> {
    let revisions =
        revisions(session, found).await?.ok_or_else(|| anyhow!("no history viewer has been implemented for {:?}", type_name(found)))?;
    let one = || revisions.get(&revision).ok_or_else(|| anyhow!("unable to find the specified revision"));
    let name = found.resource.object_name(found.name());
    if let Some(format) = output::format(&call.given)? {
        let shown: Vec<&Value> = if revision > 0 { vec![one()?] } else { revisions.values().collect() };
        return shown.into_iter().try_for_each(|object| output::print(object, &name, &format));
    }
    if revisions.is_empty() {
        say(&format!("{name} \nNo rollout history found."));
    } else if revision > 0 {
        say(&format!("{name} with revision #{revision}\n{}", described(found, one()?)));
    } else {
        say(&format!("{name} \n{}", table(&revisions)));
    }
    Ok(())
}

fn table(revisions: &BTreeMap<i64, Value>) -> String {
    let line = |(number, object): (&i64, &Value)| {
        let cause = object["metadata"]["annotations"][CAUSE].as_str().filter(|cause| !cause.is_empty()).unwrap_or("<none>");
        format!("{number}\t{cause}\n")
    };
    Tabs::new(0, 2).lay_out(&format!("REVISION\tCHANGE-CAUSE\n{}", revisions.iter().map(line).collect::<String>()))
}

/// As Go prints the type of an object.
pub fn type_name(found: &Found) -> String {
    if found.resource.group.is_empty() { found.resource.kind.clone() } else { format!("{}.{}", found.resource.kind, found.resource.group) }
}

/// The pod template of a revision, in words.
fn described(found: &Found, revision: &Value) -> String {
    let mut template = template(found, revision);
    if found.resource.kind == "Deployment"
        && let Some(cause) = revision["metadata"]["annotations"][CAUSE].as_str()
    {
        template["metadata"]["annotations"][CAUSE] = cause.into();
    }
    describe::template(&template)
}

/// The pod template that a revision has.
pub fn template(found: &Found, revision: &Value) -> Value {
    if found.resource.kind == "Deployment" {
        return revision["spec"]["template"].clone();
    }
    let mut template = revision["data"]["spec"]["template"].clone();
    if let Some(template) = template.as_object_mut() {
        template.remove("$patch");
    }
    template
}

/// The number that the deployment's controller gave to it or to a replica set.
pub fn revision(object: &Value) -> Option<i64> {
    object["metadata"]["annotations"]["deployment.kubernetes.io/revision"].as_str()?.parse().ok()
}

/// All revisions by number: replica sets, or controller revisions. `None` for kinds that have none.
pub async fn revisions(session: &Session, found: &Found) -> Result<Option<BTreeMap<i64, Value>>> {
    let (kind, plural) = match found.resource.kind.as_str() {
        "Deployment" => ("ReplicaSet", "replicasets"),
        "DaemonSet" | "StatefulSet" => ("ControllerRevision", "controllerrevisions"),
        _ => return Ok(None),
    };
    let selector = fields::selector(found.object.at("spec.selector")).map_err(|error| anyhow!("invalid label selector: {error}"))?;
    let mut resource = chosen::core(kind, plural, true);
    resource.group = "apps".into();
    let all = chosen::matching(session, &resource, found.namespace(), &selector).await?;
    let uid = found.object.at("metadata.uid");
    let owned =
        all.into_iter().map(|found| found.object).filter(|object| fields::controller(object).is_some_and(|owner| owner["uid"] == *uid));
    let number = |object: &Value| if kind == "ReplicaSet" { revision(object) } else { object["revision"].as_i64() };
    Ok(Some(owned.filter_map(|object| Some((number(&object)?, object))).collect()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn revisions_in_a_table() {
        let set = |cause: Value| json!({"metadata": {"annotations": {CAUSE: cause}}});
        let revisions = BTreeMap::from([(2, set("why".into())), (1, set(Value::Null))]);
        assert_eq!(table(&revisions), "REVISION  CHANGE-CAUSE\n1         <none>\n2         why\n");
    }
}
