//! `kubectl get`.

mod fetch;
mod sort;
mod watch;

use anyhow::{Result, anyhow};
use serde_json::{Value, json};

use crate::command::{Call, Command, Completes};
use crate::failure::{is_not_found, together};
use crate::flags::{Flag, Given};
use crate::output::table::{Look, Printer};
use crate::output::tabs::Tabs;
use crate::output::{self, Format};
use crate::select::{ALL_NAMESPACES, FIELD_SELECTOR, SELECTOR};
use crate::session::Session;
use crate::{files, select};
use fetch::Answer;

pub static GET: Command = Command {
    name: "get",
    about: "Display one or many resources",
    long: "Prints a table of the objects of one or several kinds, or the objects themselves in the format that -o names.",
    examples: "# All pods of the namespace\nkubectl get pods\n\n# Pods and services with more columns\nkubectl get pods,services -o wide\n\n# One object \
               as YAML\nkubectl get deployment/web -o yaml\n\n# The address of each pod\nkubectl get pods -o \
               custom-columns=NAME:.metadata.name,IP:.status.podIP\n\n# What happens to the pods with a label\nkubectl get pods -l app=web --watch",
    usage: "(TYPE[.VERSION][.GROUP] [NAME | -l label] | TYPE[.VERSION][.GROUP]/NAME ...) [flags]",
    flags: &[output::FLAGS, files::FLAGS, FLAGS],
    completes: Completes::Objects,
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

const FLAGS: &[Flag] = &[
    SELECTOR,
    FIELD_SELECTOR,
    ALL_NAMESPACES,
    Flag::switch("watch", "Watch for changes after listing the objects").short('w'),
    Flag::switch("watch-only", "Watch for changes without listing the objects first"),
    Flag::switch("output-watch-events", "Print watch events instead of objects; with --watch or --watch-only"),
    Flag::number("chunk-size", "500", "Fetch large lists in parts of this size; 0 is all at once"),
    Flag::switch("ignore-not-found", "Exit with code 0 if the objects do not exist"),
    Flag::text("raw", "Print the server's response to this path"),
    Flag::text("subresource", "The subresource to fetch, such as status or scale"),
    Flag::text("sort-by", "Sort lists by the field that this JSONPath names"),
    Flag::switch("no-headers", "Do not print headers in tables and custom columns"),
    Flag::list("label-columns", "Labels to show in columns of their own").short('L'),
    Flag::switch("show-labels", "Show all labels in the last column"),
    Flag::switch("show-kind", "Show the kind with each name"),
    Flag::switch("server-print", "Let the server make the tables").default("true"),
];

async fn run(call: Call) -> Result<()> {
    let given = &call.given;
    if let Some(path) = given.some("raw") {
        return raw(&call, path).await;
    }
    let format = output::format_with_tables(given)?;
    if given.has("label-columns") && given.text("output").starts_with("custom-columns") {
        notice!("Warning: --label-columns has no effect with the custom-columns printer");
    }
    if given.on("show-labels") && !matches!(format, None | Some(Format::Wide)) {
        return Err(anyhow!("--show-labels option cannot be used with {} printer", given.text("output")));
    }
    let watches = given.on("watch") || given.on("watch-only");
    if given.on("output-watch-events") && !watches {
        return Err(anyhow!("--output-watch-events option can only be used with --watch or --watch-only"));
    }
    if call.given.arguments.is_empty() && !files::are_given(given) {
        eprintln!(
            "You must specify the type of resource to get. Use \"kubectl api-resources\" for a complete list of supported resources.\n"
        );
        return Err(call.misuse(
            "Required resource not specified.\nUse \"kubectl explain <resource>\" for a detailed description of that resource (e.g. kubectl explain pods).",
        ));
    }
    let session = call.session().await?;
    let (wanted, mut errors) = fetch::wanted(&call).await?;
    if watches {
        together(errors)?;
        return watch::run(session, given, wanted, format.as_ref()).await;
    }
    let sort_by = given.some("sort-by");
    let is_table = matches!(format, None | Some(Format::Wide));
    let is_single = errors.is_empty() && matches!(&wanted[..], [one] if one.name.is_some());
    let mut answers = Vec::new();
    for result in fetch::all(session, given, wanted, is_table).await {
        match result {
            Ok(answer) => answers.push(answer),
            Err(error) if given.on("ignore-not-found") && is_not_found(&error) => {}
            Err(error) => errors.push(error),
        }
    }
    match format {
        Some(format) if !is_table => generic(given, answers, errors, is_single, &format, sort_by),
        _ => tables(session, given, answers, errors, sort_by),
    }
}

async fn raw(call: &Call, path: &str) -> Result<()> {
    let given = &call.given;
    if !given.arguments.is_empty() {
        return Err(anyhow!("arguments may not be passed when --raw is specified"));
    }
    if given.on("watch") || given.on("watch-only") || given.has("selector") {
        return Err(anyhow!("--raw may not be specified with other flags that filter the server request or alter the output"));
    }
    if given.has("output") {
        return Err(anyhow!("--raw and --output are mutually exclusive"));
    }
    if !path.starts_with('/') {
        return Err(anyhow!("--raw must be a valid URL path: parse {path:?}: invalid URI for request"));
    }
    let mut answer = call.session().await?.follow(path, "*/*").await?;
    while let Some(data) = answer.part().await? {
        output::write_bytes(&data);
    }
    Ok(())
}

/// How tables look as the flags say.
fn look(given: &Given) -> Look {
    Look {
        is_wide: given.text("output") == "wide",
        has_headers: !given.on("no-headers"),
        shows_labels: given.on("show-labels"),
        labels: given.list("label-columns").to_vec(),
        has_namespaces: given.on("all-namespaces"),
        kind: None,
    }
}

fn tables(session: &Session, given: &Given, mut answers: Vec<Answer>, mut errors: Vec<anyhow::Error>, sort_by: Option<&str>) -> Result<()> {
    if let Some(path) = sort_by {
        // Of several tables upstream sorts the tables themselves, by fields that they seldom have.
        if answers.len() > 1 {
            sort::objects(&mut answers, path, |answer| &answer.body)?;
        } else if let Some(answer) = answers.first_mut() {
            sort::table(&mut answer.body, path);
        }
    }
    let are_mixed = answers.iter().any(|answer| answer.resource != answers[0].resource);
    let (mut has_printed, mut has_namespaces) = (false, false);
    for group in answers.chunk_by(|a, b| a.resource == b.resource) {
        let resource = &group[0].resource;
        let mut look = look(given);
        // Upstream keeps the column for all tables behind the first that needs it.
        has_namespaces |= resource.is_namespaced;
        look.has_namespaces &= has_namespaces;
        look.kind = (are_mixed || given.on("show-kind")).then(|| resource.kind_name());
        let mut printer = Printer::new(look);
        let text: String = group.iter().map(|answer| printer.text(&answer.body, None)).collect();
        if text.is_empty() {
            continue;
        }
        if has_printed && !given.on("no-headers") {
            output::say("");
        }
        output::write(&Tabs::table().lay_out(&text));
        has_printed = true;
    }
    if !has_printed && !given.on("ignore-not-found") && errors.is_empty() {
        if !given.on("all-namespaces") && answers.iter().all(|answer| answer.resource.is_namespaced) {
            notice!("No resources found in {} namespace.", session.namespace);
        } else {
            eprintln!("No resources found");
        }
    }
    together(std::mem::take(&mut errors))
}

/// One object that is named is printed alone, everything else as a list.
fn generic(
    given: &Given,
    answers: Vec<Answer>,
    mut errors: Vec<anyhow::Error>,
    is_single: bool,
    format: &Format,
    sort_by: Option<&str>,
) -> Result<()> {
    let mut objects: Vec<Value> = answers.into_iter().flat_map(Answer::objects).collect();
    if (is_single && !errors.is_empty()) || (objects.is_empty() && given.on("ignore-not-found")) {
        return together(errors);
    }
    let object = if is_single && objects.len() == 1 {
        objects.remove(0)
    } else {
        if let Some(path) = sort_by {
            sort::objects(&mut objects, path, |object| object)?;
        }
        json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": objects})
    };
    if let Err(error) = output::print(&object, "", format) {
        errors.push(error);
    }
    together(errors)
}

#[cfg(test)]
mod tests {
    use client::script::Script;

    use super::*;
    use crate::resources::tests::discovery;

    /// What it fails with, and the requests behind those for the server's kinds.
    async fn get(line: &str, answers: &[Value]) -> (String, Vec<String>) {
        let script = Script::new(discovery().into_iter().chain(answers.iter().map(Value::to_string)));
        (0..answers.len()).filter(|index| answers[*index]["code"] == 404).for_each(|index| script.code(index + 2, 404));
        let error = Call::scripted(&GET, line, &script).await.err().map(|error| error.to_string());
        (error.unwrap_or_default(), script.requests().split_off(2))
    }

    #[tokio::test]
    async fn what_is_asked_for_and_printed() {
        let none = [json!({"kind": "PodList", "items": []})];
        // The template would fail if the empty list were printed.
        let (error, requests) = get("pods,po --ignore-not-found -o jsonpath={.items[1]}", &none).await;
        assert_eq!((error.as_str(), requests.len()), ("", 1));
        assert_eq!(get("node a -A -o jsonpath={.x}", &[json!({})]).await, (String::new(), vec!["GET /api/v1/nodes/a".to_owned()]));
        assert_eq!(get("pod a -A", &[]).await.0, "a resource cannot be retrieved by name across all namespaces");
    }

    #[tokio::test]
    async fn files_are_read_as_other_commands_read_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "{apiVersion: a/v1, kind: B}\n---\n{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: gone}}";
        std::fs::write(&file, text).unwrap();
        let missing = |message: &str| json!({"code": 404, "reason": "NotFound", "message": message});
        let (error, requests) = get(&format!("-f {}", file.path().display()), &[missing("no pod"), missing("no namespace")]).await;
        assert!(error.contains("resource mapping not found") && error.contains("no namespace"), "{error}");
        assert_eq!(requests, ["GET /api/v1/namespaces/gone/pods/a", "GET /api/v1/namespaces/gone"]);
    }

    #[test]
    fn an_object_is_no_list_for_its_name() {
        let body = json!({"kind": "PriceList", "items": [1]});
        let answer = Answer { resource: crate::chosen::core("PriceList", "pricelists", true), body: body.clone() };
        assert_eq!(answer.objects(), [body]);
    }
}
