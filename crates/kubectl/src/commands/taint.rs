//! `kubectl taint`.

use anyhow::{Result, anyhow};
use api::names;
use serde_json::{Value, json};

use crate::changes::{self, DRY_RUN, DryRun, Patch};
use crate::chosen::{self, Found};
use crate::command::{Call, Command, Completes};
use crate::failure::together;
use crate::fields::Fields;
use crate::flags::Flag;
use crate::output;

pub static TAINT: Command = Command {
    name: "taint",
    about: "Update the taints on one or more nodes",
    long: "Change the taints of nodes, which keep pods away that do not tolerate them: key=value:effect, with the effect NoSchedule, PreferNoSchedule or \
           NoExecute. A dash at the end removes them.",
    examples: "# Only for pods that tolerate it\nkubectl taint node node-1 dedicated=db:NoSchedule\n\n# For all again\nkubectl taint node node-1 dedicated-",
    usage: "NODE NAME KEY_1=VAL_1:TAINT_EFFECT_1 ... KEY_N=VAL_N:TAINT_EFFECT_N",
    flags: &[FLAGS, output::FLAGS],
    completes: Completes::Kinds(&["node"]),
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const FLAGS: &[Flag] = &[
    Flag::switch("all", "All nodes of the cluster"),
    DRY_RUN,
    changes::VALIDATE,
    changes::manager("kubectl-taint"),
    Flag::switch("overwrite", "Replace taints with the same key and effect"),
    Flag::text("selector", "All nodes with these labels").short('l'),
];

#[derive(Clone, Debug, PartialEq, Eq)]
struct Taint {
    key: String,
    value: String,
    /// Empty for all effects of the key, where taints are removed.
    effect: String,
}

impl Taint {
    fn is(&self, other: &Value) -> bool {
        other["key"] == *self.key && (self.effect.is_empty() || other["effect"] == *self.effect)
    }
}

#[derive(Debug, Default)]
struct Changes {
    add: Vec<Taint>,
    remove: Vec<Taint>,
}

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    let is_taint = |word: &String| word.contains(['=', ':']) || word.ends_with('-');
    let first = given.arguments.iter().position(is_taint).unwrap_or(given.arguments.len());
    let (resources, taints) = given.arguments.split_at(first);
    if let Some(word) = taints.iter().find(|word| !is_taint(word)) {
        return Err(anyhow!("all resources must be specified before taint changes: {word}"));
    }
    let Some((kind, names)) = resources.split_first() else {
        return Err(anyhow!("one or more resources must be specified as <resource> <name>"));
    };
    if taints.is_empty() {
        return Err(anyhow!("at least one taint update is required"));
    }
    let changes = parse(taints).map_err(|error| call.misuse(error))?;
    let dry_run = DryRun::of(given)?;
    changes::validation(given)?;
    if !["node", "nodes", "no"].contains(&kind.to_lowercase().as_str()) {
        return Err(anyhow!("invalid resource type {kind}, only node types are supported"));
    }
    check(&changes)?;
    let (all, selector) = (given.on("all"), given.text("selector"));
    if all && !selector.is_empty() {
        return Err(anyhow!("setting 'all' parameter with a non empty selector is prohibited"));
    }
    if !all && selector.is_empty() && names.is_empty() {
        return Err(anyhow!("at least one resource name must be specified since 'all' parameter is not set"));
    }
    let session = call.session().await?;
    let (mut nodes, mut errors) = (Vec::new(), Vec::new());
    if all || !selector.is_empty() {
        nodes = chosen::matching(session, &chosen::nodes(), "", selector).await?;
    } else {
        for name in names {
            match chosen::one(session, &chosen::nodes(), name).await {
                Ok(node) => nodes.push(node),
                Err(error) => errors.push(error),
            }
        }
    }
    for node in &mut nodes {
        let result = async {
            let (done, taints) = changed(node, &changes, given.on("overwrite"))?;
            let patch = json!({"spec": {"taints": taints}});
            if dry_run == DryRun::Client {
                node.object["spec"]["taints"] = patch["spec"]["taints"].clone();
            } else {
                node.object = changes::patch(session, &node.path(), Patch::Strategic, &patch, given.text("field-manager"), dry_run).await?;
            }
            changes::report(given, &node.object, done, dry_run)
        };
        if let Err(error) = result.await {
            errors.push(error);
        }
    }
    together(errors)
}

fn parse(words: &[String]) -> Result<Changes> {
    let mut changes = Changes::default();
    for word in words {
        if let Some(word) = word.strip_suffix('-') {
            changes.remove.push(taint(word)?);
            continue;
        }
        let taint = taint(word)?;
        if taint.effect.is_empty() {
            return Err(anyhow!("invalid taint spec: {word}"));
        }
        if changes.add.iter().any(|known| known.key == taint.key && known.effect == taint.effect) {
            return Err(anyhow!("duplicated taints with the same key and effect: {word}"));
        }
        changes.add.push(taint);
    }
    Ok(changes)
}

/// `key=value:effect`, `key:effect` or `key`.
fn taint(word: &str) -> Result<Taint> {
    let invalid = |why: &[String]| anyhow!("invalid taint spec: {word}{}{}", if why.is_empty() { "" } else { ", " }, why.join("; "));
    let (key, value, effect) = match word.split(':').collect::<Vec<_>>().as_slice() {
        [key] => (*key, "", ""),
        [key, effect] => {
            if !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(effect) {
                return Err(anyhow!("invalid taint effect: {effect}, unsupported taint effect"));
            }
            match key.split('=').collect::<Vec<_>>().as_slice() {
                [key] => (*key, "", *effect),
                [key, value] => (*key, *value, *effect),
                _ => return Err(invalid(&[])),
            }
        }
        _ => return Err(invalid(&[])),
    };
    let faults = [names::label_value(value), names::qualified_name(key)];
    if let Some(faults) = faults.iter().find(|faults| !faults.is_empty()) {
        return Err(invalid(faults));
    }
    Ok(Taint { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned() })
}

fn check(changes: &Changes) -> Result<()> {
    let is_both =
        |remove: &&Taint| changes.add.iter().any(|add| add.key == remove.key && (remove.effect.is_empty() || remove.effect == add.effect));
    let both: Vec<String> = changes.remove.iter().filter(is_both).map(|taint| format!("{}={}", taint.key, taint.effect)).collect();
    if both.is_empty() {
        return Ok(());
    }
    Err(anyhow!("can not both modify and remove the following taint(s) in the same command: {}", both.join(", ")))
}

/// What is done to a node, and the taints that it has then; `Null` for none.
fn changed(node: &Found, changes: &Changes, overwrite: bool) -> Result<(&'static str, Value)> {
    let old = node.object.list("spec.taints");
    let known: Vec<&str> = changes.add.iter().filter(|taint| old.iter().any(|old| taint.is(old))).map(|taint| taint.key.as_str()).collect();
    if !known.is_empty() && !overwrite {
        return Err(anyhow!("node {} already has {} taint(s) with same effect(s) and --overwrite is false", node.name(), known.join(",")));
    }
    let new = changes.add.iter().map(|taint| {
        let mut new = json!({"key": taint.key, "effect": taint.effect});
        if !taint.value.is_empty() {
            new["value"] = taint.value.clone().into();
        }
        new
    });
    let kept = old.iter().filter(|old| !changes.add.iter().any(|taint| taint.is(old)));
    let mut taints: Vec<Value> = new.chain(kept.cloned()).collect();
    let is_added = taints.len() != old.len();
    let before = taints.len();
    for taint in &changes.remove {
        let count = taints.len();
        taints.retain(|old| !taint.is(old));
        if taints.len() == count {
            let effect = if taint.effect.is_empty() { String::new() } else { format!(":{}", taint.effect) };
            return Err(anyhow!("taint \"{}{effect}\" not found", taint.key));
        }
    }
    let is_removed = taints.len() != before;
    let done = match (is_added, is_removed) {
        (true, true) => "modified",
        _ if overwrite => "modified",
        (true, false) => "tainted",
        _ => "untainted",
    };
    Ok((done, if taints.is_empty() { Value::Null } else { taints.into() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(words: &str, overwrite: bool) -> Result<(&'static str, String), String> {
        let object = json!({"metadata": {"name": "n"}, "spec": {"taints": [{"key": "a", "value": "b", "effect": "NoSchedule"}]}});
        let node = Found { resource: chosen::nodes(), object };
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        let changes = parse(&words).and_then(|changes| check(&changes).map(|()| changes));
        let done = changes.and_then(|changes| changed(&node, &changes, overwrite)).map_err(|error| error.to_string())?;
        Ok((
            done.0,
            done.1.as_array().into_iter().flatten().map(|taint| format!("{}={}", taint.text("key"), taint.text("value"))).collect(),
        ))
    }

    #[test]
    fn taints_come_and_go() {
        for (words, overwrite, wanted) in [
            ("x:NoExecute", false, Ok(("tainted", "x=a=b"))),
            ("a=c:NoSchedule", true, Ok(("modified", "a=c"))),
            ("a=c:NoSchedule", false, Err("node n already has a taint(s) with same effect(s) and --overwrite is false")),
            ("a-", false, Ok(("untainted", ""))),
            ("a:NoSchedule- x:NoExecute", false, Ok(("modified", "x="))),
            ("x-", false, Err("taint \"x\" not found")),
            ("a=b:NoSchedule a-", false, Err("can not both modify and remove the following taint(s) in the same command: a=")),
            ("a=c:foo", false, Err("invalid taint effect: foo, unsupported taint effect")),
            ("a", false, Err("invalid taint spec: a")),
        ] {
            assert_eq!(change(words, overwrite), wanted.map(|(done, taints)| (done, taints.to_owned())).map_err(str::to_owned), "{words}");
        }
    }
}
