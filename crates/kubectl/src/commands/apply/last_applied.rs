//! `kubectl apply view-last-applied`, `set-last-applied` and `edit-last-applied`.

use anyhow::{Result, anyhow};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::changes::{DRY_RUN, DryRun, Patch, RECORD, VALIDATE, Writer, manager, report};
use crate::command::{Call, Command, Completes};
use crate::commands::edit::{self, Mode};
use crate::failure::{is_not_found, together, with_source};
use crate::files::{self, FILENAME, Strictness};
use crate::flags::Flag;
use crate::last_applied as annotation;
use crate::objects::{self, ALL, SELECTOR, Wanted};
use crate::output::{self, say, write, yaml};
use crate::parse;

pub static VIEW: Command = Command {
    name: "view-last-applied",
    about: "View the latest last-applied-configuration annotations of a resource/object",
    examples: "# See what was applied to a deployment the last time\nkubectl apply view-last-applied deployment/web",
    usage: "(TYPE [NAME | -l label] | TYPE/NAME | -f FILENAME)",
    flags: &[files::FLAGS, &[ALL, SELECTOR, Flag::text("output", "yaml or json").short('o').default("yaml")]],
    completes: Completes::Objects,
    run: Some(|call| Box::pin(view(call))),
    ..Command::EMPTY
};

pub static SET: Command = Command {
    name: "set-last-applied",
    about: "Set the last-applied-configuration annotation on a live object to match the contents of a file",
    examples: "# Note a file as what was applied, and change nothing else\nkubectl apply set-last-applied -f deploy.yaml",
    usage: "-f FILENAME",
    flags: &[&[FILENAME, DRY_RUN, Flag::switch("create-annotation", "Also for objects that have no such annotation yet")], output::FLAGS],
    run: Some(|call| Box::pin(set(call))),
    ..Command::EMPTY
};

pub static EDIT: Command = Command {
    name: "edit-last-applied",
    about: "Edit latest last-applied-configuration annotations of a resource/object",
    examples: "# Edit what counts as applied to a deployment\nkubectl apply edit-last-applied deployment/web",
    usage: "(RESOURCE/NAME | -f FILENAME)",
    flags: &[files::FLAGS, output::FLAGS, &[manager("kubectl-client-side-apply"), RECORD, VALIDATE, edit::LINE_ENDINGS]],
    completes: Completes::Objects,
    run: Some(|call| Box::pin(edit::run(call, Mode::LastApplied))),
    ..Command::EMPTY
};

async fn view(call: Call) -> Result<()> {
    let given = &call.given;
    let session = call.session().await?;
    // With a namespace on the command line, a kind alone means all its objects.
    let all = given.on("all") || session.namespace_is_given && given.arguments.len() == 1 && !given.arguments[0].contains('/');
    let wanted = Wanted { arguments: &given.arguments, selector: given.text("selector"), all, latest: true, ..Wanted::default() };
    let picked = objects::pick(&call, wanted).await?;
    let mut texts = Vec::new();
    for item in &picked.items {
        match annotation::text(&item.object) {
            Some(text) => texts.push((item, text)),
            None => {
                let Some(source) = &item.source else { continue };
                let missing = format!("no last-applied-configuration annotation found on resource: {}\n", item.name);
                return Err(anyhow!("error when {missing} {source:?}: <nil>"));
            }
        }
    }
    together(picked.errors)?;
    for (item, text) in texts {
        let text = match given.text("output") {
            "json" => serde_json::from_str(text).map(|_: IgnoredAny| indented(text)).map_err(|error| error.to_string()),
            "yaml" => parse::one(text.as_bytes()).map(|value| yaml::text(&value)),
            other => return Err(call.misuse(format!("Unexpected -o output mode: {other}, the flag 'output' must be one of yaml|json"))),
        };
        write(&text.map_err(|error| anyhow!("last-applied-configuration annotation of {}: {error}", item.quoted()))?);
    }
    Ok(())
}

/// JSON with line breaks, and otherwise letter by letter as it was.
fn indented(text: &str) -> String {
    let (mut out, mut depth, mut is_text, mut is_escaped, mut is_fresh) = (String::new(), 0, false, false, false);
    for letter in text.chars() {
        if is_text {
            out.push(letter);
            is_text = is_escaped || letter != '"';
            is_escaped = !is_escaped && letter == '\\';
            continue;
        }
        let line = |depth: usize| format!("\n{}", "  ".repeat(depth));
        if matches!(letter, '}' | ']') {
            depth -= usize::from(depth > 0);
            if !is_fresh {
                out.push_str(&line(depth));
            }
        } else if is_fresh && !letter.is_whitespace() {
            out.push_str(&line(depth));
        }
        out.push(letter);
        is_fresh = matches!(letter, '{' | '[');
        depth += usize::from(is_fresh);
        match letter {
            '"' => is_text = true,
            ',' => out.push_str(&line(depth)),
            ':' => out.push(' '),
            _ => {}
        }
    }
    out
}

async fn set(call: Call) -> Result<()> {
    let given = &call.given;
    let session = call.session().await?;
    let writer = Writer { session, dry_run: DryRun::of(given)?, manager: "", validation: "", subresource: "" };
    let picked = objects::from_files(&call, Strictness::Plain, false).await?;
    let mut changes = Vec::new();
    for mut item in picked.items {
        let configuration = item.object.clone();
        if let Err(error) = item.refresh(session).await {
            let place = format!("retrieving current configuration of:\n{}\nfrom server for:", item.described());
            return Err(if is_not_found(&error) { error } else { with_source(&place, item.source.as_deref(), error) });
        }
        let original = annotation::original(&item.object)?;
        if original.is_null() && !given.on("create-annotation") {
            return Err(anyhow!(
                "no last-applied-configuration annotation found on resource: {}, to create the annotation, run the command with --create-annotation",
                item.name
            ));
        }
        if original == configuration {
            say(&format!("set-last-applied {}: no changes required.", item.name));
        } else {
            changes.push((item, configuration));
        }
    }
    together(picked.errors)?;
    for (item, configuration) in changes {
        let object = if writer.dry_run == DryRun::Client { item.object } else { note(&writer, &item, &configuration).await? };
        report(given, &object, "configured", writer.dry_run)?;
    }
    Ok(())
}

/// Writes a configuration into the annotation of a live object.
pub async fn note(writer: &Writer<'_>, item: &objects::Item, configuration: &Value) -> Result<Value> {
    let text = output::json::compact(configuration) + "\n";
    let patch = json!({"metadata": {"annotations": {annotation::ANNOTATION: text}}});
    writer.patch(&item.resource, &item.namespace, &item.name, Patch::Merge, patch.to_string().into()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_its_letters() {
        let text = "{\"a\":\"\\u003c{\\\"\",\"b\":[],\"c\":{\"d\":[1,2]}}\n";
        assert_eq!(
            indented(text),
            "{\n  \"a\": \"\\u003c{\\\"\",\n  \"b\": [],\n  \"c\": {\n    \"d\": [\n      1,\n      2\n    ]\n  }\n}\n"
        );
    }
}
