//! `kubectl edit`, and editing for `create --edit` and `apply edit-last-applied`.

mod editor;

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use serde_json::Value;

use super::apply::note;
use crate::changes::{DryRun, Patch, RECORD, SAVE_CONFIG, VALIDATE, Writer, manager, record, report, validation};
use crate::command::{Call, Command, Completes};
use crate::failure::{Ended, is_invalid, is_not_found, status, together};
use crate::files::{self, Document, Documents, Strictness};
use crate::flags::Flag;
use crate::last_applied;
use crate::objects::{self, Item, Wanted, mapped};
use crate::output::{self, Format, json, say, yaml};
use crate::parse;
use crate::patches;
use crate::typed;

/// What messages call the text in the editor, and what it comes from.
const EDITED: &str = "edited-file";

pub const LINE_ENDINGS: Flag = Flag::switch("windows-line-endings", "End the lines of the file as Windows does");

pub static EDIT: Command = Command {
    name: "edit",
    about: "Edit a resource on the server",
    long: "Open objects of the server in an editor, and send what was changed. The editor is the one of KUBE_EDITOR or EDITOR, or else vi.",
    examples: "# Edit a service\nkubectl edit svc/registry\n\n# Edit it with another editor\nKUBE_EDITOR=nano kubectl edit svc/registry",
    usage: "(RESOURCE/NAME | -f FILENAME)",
    flags: &[
        files::FLAGS,
        output::FLAGS,
        &[
            manager("kubectl-edit"),
            RECORD,
            SAVE_CONFIG,
            VALIDATE,
            LINE_ENDINGS,
            Flag::switch("output-patch", "Print the patch that is sent"),
            Flag::text("subresource", "Subresource to operate on"),
        ],
    ],
    completes: Completes::Objects,
    run: Some(|call| Box::pin(run(call, Mode::Normal))),
    ..Command::EMPTY
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Normal,
    /// The object is created afterwards.
    Create,
    /// What is edited is the annotation.
    LastApplied,
}

pub async fn run(call: Call, mode: Mode) -> Result<()> {
    let given = &call.given;
    let session = call.session().await?;
    let validation = validation(given)?;
    let subresource = if mode == Mode::Normal { given.text("subresource") } else { "" };
    let writer = Writer { session, dry_run: DryRun::No, manager: given.text("field-manager"), validation, subresource };
    let is_json = matches!(output::format(given)?, Some(Format::Json { .. }));
    let editing = Editing { call: &call, writer, mode, is_json };
    if mode == Mode::Create {
        let picked = objects::from_files(&call, Strictness::Plain, false).await?;
        let mut errors = Vec::new();
        for item in picked.items {
            errors.extend(editing.edit(vec![item]).await.err());
        }
        errors.extend(picked.errors);
        return together(errors);
    }
    let picked =
        objects::pick(&call, Wanted { arguments: &given.arguments, all: is_kind_alone(&call), latest: true, ..Wanted::default() }).await?;
    together(picked.errors)?;
    let mut items = picked.items;
    if items.is_empty() {
        return Err(anyhow!("edit cancelled, no objects found"));
    }
    if !subresource.is_empty() {
        for item in &mut items {
            item.object = writer.get(&item.resource, &item.namespace, &item.name).await?;
        }
    }
    if mode == Mode::LastApplied {
        items = applied(items)?;
        if items.is_empty() {
            return Err(anyhow!(
                "no last-applied-configuration annotation found on resources, to create the annotation, use command `kubectl apply set-last-applied \
                 --create-annotation`"
            ));
        }
    }
    if !given.on("show-managed-fields") {
        items.iter_mut().for_each(|item| _ = item.object["metadata"].as_object_mut().map(|meta| meta.remove("managedFields")));
    }
    editing.edit(items).await
}

/// What was applied of each object, where anything was.
fn applied(items: Vec<Item>) -> Result<Vec<Item>> {
    let mut found = Vec::new();
    for item in items {
        let Some(text) = last_applied::text(&item.object) else { continue };
        let mut documents = Documents::default();
        documents.add(text.as_bytes(), EDITED, Strictness::Plain);
        together(documents.errors)?;
        if let Some(Document { object, .. }) = documents.documents.into_iter().next() {
            found.push(Item { object, ..item });
        }
    }
    Ok(found)
}

fn is_kind_alone(call: &Call) -> bool {
    let arguments = &call.given.arguments;
    arguments.len() == 1 && !arguments[0].contains('/') && !files::are_given(&call.given)
}

/// Why the file is opened again.
struct Reason {
    head: String,
    others: Vec<String>,
}

/// What became of the objects of one round.
#[derive(Default)]
struct Results {
    reasons: Vec<Reason>,
    can_retry: bool,
    is_missing: bool,
}

struct Editing<'a> {
    call: &'a Call,
    writer: Writer<'a>,
    mode: Mode,
    is_json: bool,
}

impl Editing<'_> {
    /// Opens the editor until what it leaves can be sent, or nothing changes any more.
    async fn edit(&self, items: Vec<Item>) -> Result<()> {
        let original = self.shown(&items);
        let (mut body, mut reasons, mut file): (String, Vec<Reason>, Option<PathBuf>) = (original.clone(), Vec::new(), None);
        loop {
            let mut text = if self.is_json { body.clone() } else { header(self.mode, &reasons) + &body };
            if self.call.given.on("windows-line-endings") {
                text = text.replace('\n', "\r\n");
            }
            let ending = if self.is_json { ".json" } else { ".yaml" };
            let (edited, path) = editor::edit(&text, ending).inspect_err(|_| preserved(file.as_deref()))?;
            let edited = edited.replace("\r\n", "\n");
            if !reasons.is_empty() && meaning(&edited) == meaning(&body) {
                preserved(Some(&path));
                return Err(anyhow!("Edit cancelled, no valid changes were saved."));
            }
            if let Some(old) = file.replace(path.clone()) {
                _ = std::fs::remove_file(old);
            }
            if let Some(complaint) = self.invalid(&edited) {
                let object = items.first().map(Item::quoted).unwrap_or_default();
                notice!("error: {object} is invalid");
                let complaint = format!("<nil>: Invalid value: \"The edited file failed validation\": {complaint}");
                (body, reasons) =
                    (without_comments(&edited), vec![Reason { head: format!("{object} was not valid"), others: vec![complaint] }]);
                continue;
            }
            let has_lines = edited.lines().any(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'));
            if meaning(&edited) == meaning(&original) || !has_lines {
                _ = std::fs::remove_file(&path);
                notice!("Edit cancelled, {}", if has_lines { "no changes made." } else { "saved file was empty." });
                return Ok(());
            }
            let results = match self.send(&items, &edited).await {
                Ok(results) => results,
                Err(error) => {
                    preserved(Some(&path));
                    return Err(error);
                }
            };
            if results.can_retry {
                notice!("You can run `kubectl replace -f {}` to try this update again.", path.display());
                return Err(Ended(1).into());
            }
            if results.is_missing {
                notice!("The edits you made on deleted resources have been saved to {:?}", path.display());
                return Err(Ended(1).into());
            }
            if results.reasons.is_empty() {
                _ = std::fs::remove_file(&path);
                return Ok(());
            }
            (body, reasons) = (without_comments(&edited), results.reasons);
        }
    }

    /// What `--validate` finds before anything is sent.
    fn invalid(&self, edited: &str) -> Option<String> {
        if self.writer.validation == "Ignore" {
            return None;
        }
        let value = match parse::one(without_comments(edited).as_bytes()) {
            Ok(value) if value.is_object() => value,
            Ok(_) => return Some("invalid object to validate".to_owned()),
            Err(error) => return Some(error),
        };
        let missing: Vec<&str> = ["apiVersion", "kind"].into_iter().filter(|name| value[name].as_str().is_none_or(str::is_empty)).collect();
        match missing.as_slice() {
            [] => None,
            [one] => Some(format!("{one} not set")),
            _ => Some("[apiVersion not set, kind not set]".to_owned()),
        }
    }

    fn shown(&self, items: &[Item]) -> String {
        let object = match items {
            [item] => item.object.clone(),
            _ => typed::list(items.iter().map(|item| item.object.clone()).collect()),
        };
        if self.is_json { json::pretty(&object) + "\n" } else { yaml::text(&object) }
    }

    async fn send(&self, items: &[Item], edited: &str) -> Result<Results> {
        let mut results = Results::default();
        let mut found = Documents::default();
        found.add(edited.as_bytes(), EDITED, Strictness::Plain);
        if let Some(error) = found.errors.first() {
            results.reasons.push(Reason { head: format!("The edited file had a syntax error: {error:#}"), others: Vec::new() });
            return Ok(results);
        }
        let mut changed = Vec::new();
        for Document { object, .. } in found.documents {
            match mapped(self.writer.session, Document { object, source: EDITED.into() }).await {
                Ok(item) => changed.push(Item { source: None, ..item }),
                Err(error) => {
                    results.reasons.push(Reason { head: format!("The edited file had a syntax error: {error:#}"), others: Vec::new() });
                    return Ok(results);
                }
            }
        }
        for mut item in changed {
            if self.mode != Mode::LastApplied && self.call.given.on("save-config") {
                last_applied::annotate(&mut item.object);
            }
            if self.mode != Mode::LastApplied {
                record(self.call, &mut item.object);
            }
            match self.one(items, &item).await {
                Ok(()) => {}
                Err(error) if status(&error).is_some() && self.mode == Mode::Normal => notice!("{}", results.add(&error, &item)),
                Err(error) => return Err(error),
            }
        }
        Ok(results)
    }

    async fn one(&self, items: &[Item], item: &Item) -> Result<()> {
        let given = &self.call.given;
        if self.mode == Mode::Create {
            let object = self.writer.create(&item.resource, &item.namespace, item.object.clone()).await?;
            return report(given, &object, "created", DryRun::No);
        }
        let is_same = |known: &&Item| match item.object["metadata"]["uid"].as_str() {
            Some(uid) => known.object["metadata"]["uid"] == uid,
            None => known.name == item.name && known.resource.kind == item.resource.kind,
        };
        let original = items.iter().find(is_same).ok_or_else(|| {
            let meta = &item.object["metadata"];
            anyhow!("no original object found for {}", json::compact(if meta.is_null() { &item.object } else { meta }))
        })?;
        if original.object == item.object {
            return report(given, &item.object, "skipped", DryRun::No);
        }
        if self.mode == Mode::LastApplied {
            note(&self.writer, item, &item.object).await?;
            return report(given, &item.object, "edited", DryRun::No);
        }
        let (kind, patch) = self.patch(original, item)?;
        if given.on("output-patch") {
            say(&format!("Patch: {}", json::compact(&patch)));
        }
        let patch = serde_json::to_vec(&patch)?.into();
        let object = self.writer.patch(&original.resource, &original.namespace, &original.name, kind, patch).await?;
        report(given, &object, "edited", DryRun::No)
    }

    fn patch(&self, original: &Item, item: &Item) -> Result<(Patch, Value)> {
        patches::between(&item.resource, &original.object, &item.object)
    }
}

impl Results {
    /// Notes a refusal, and gives back what is said of it.
    fn add(&mut self, error: &anyhow::Error, item: &Item) -> String {
        let object = item.quoted();
        if is_invalid(error) {
            let causes = status(error).and_then(|status| status.details.as_ref()).map_or(&[][..], |details| &details.causes);
            let others = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
            self.reasons.push(Reason { head: format!("{object} was not valid"), others });
            return format!("error: {object} is invalid");
        }
        if is_not_found(error) {
            self.is_missing = true;
            return format!("error: {object} could not be found on the server");
        }
        self.can_retry = true;
        format!("error: {object} could not be patched: {error:#}")
    }
}

fn preserved(file: Option<&Path>) {
    if let Some(file) = file.filter(|file| file.exists()) {
        notice!("A copy of your changes has been stored to {:?}", file.display());
    }
}

/// What counts of a text: comments and layout do not.
fn meaning(text: &str) -> Result<Vec<Value>, String> {
    let values: Result<Vec<Value>, String> = parse::values(text.as_bytes()).into_iter().collect();
    values.map_err(|_| without_comments(text))
}

/// Lines that are indented stay: they may be part of a script in a ConfigMap.
fn without_comments(text: &str) -> String {
    text.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line}\n")).collect()
}

fn header(mode: Mode, reasons: &[Reason]) -> String {
    let mut text = match mode {
        Mode::LastApplied => {
            "# Please edit the 'last-applied-configuration' annotations below.\n# Lines beginning with a '#' will be ignored, and an empty file will abort \
             the edit.\n#\n"
        }
        _ => {
            "# Please edit the object below. Lines beginning with a '#' will be ignored,\n# and an empty file will abort the edit. If an error occurs while \
             saving this file will be\n# reopened with the relevant failures.\n#\n"
        }
    }
    .to_owned();
    let lines = |text: &str| text.trim_end().replace('\n', "\n# ");
    for reason in reasons {
        let colon = if reason.others.is_empty() { "" } else { ":" };
        text += &format!("# {}{colon}\n", lines(&reason.head));
        reason.others.iter().for_each(|other| text += &format!("# * {}\n", lines(other)));
        text += "#\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::Resource;

    #[test]
    fn the_file_says_why_it_is_back() {
        let reason = Reason { head: "pods \"a\" was not valid".into(), others: vec!["spec: no\nway".into()] };
        let text = header(Mode::Normal, &[reason]);
        assert!(text.ends_with("relevant failures.\n#\n# pods \"a\" was not valid:\n# * spec: no\n# way\n#\n"), "{text}");
        assert_eq!(meaning("# x\na: 1\n"), meaning("{a: 1}"));
        assert_eq!(without_comments("# x\na: 1 # y\n"), "a: 1 # y\n");
        assert_eq!(without_comments("# x\na: |\n  #!/bin/sh\n"), "a: |\n  #!/bin/sh\n");
    }

    #[test]
    fn annotations_that_cannot_be_read_are_no_missing_ones() {
        let item = |text: &str| {
            let object = json!({"metadata": {"annotations": {last_applied::ANNOTATION: text}}});
            Item { resource: Resource::default(), namespace: String::new(), name: "x".into(), object, source: None }
        };
        let words = |text: &str| applied(vec![item(text)]).unwrap_err().to_string();
        assert_eq!(words("{\"a\": 1"), "error parsing edited-file: unexpected EOF");
        assert_eq!(words("{\"a\": 1}"), "unable to decode \"edited-file\": Object 'Kind' is missing in '{\"a\":1}'");
        let found = applied(vec![item(""), item("{\"kind\": \"A\"}")]).unwrap();
        assert_eq!((found.len(), &found[0].object), (1, &json!({"kind": "A"})));
    }
}
