//! `kubectl api-resources` and `kubectl api-versions`.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use serde_json::{Map, Value, json};

use crate::command::{Call, Command, Completes};
use crate::flags::{Flag, Given};
use crate::output::tabs::Tabs;
use crate::output::{self, json as gojson, kyaml, say, yaml};
use crate::resources::Resource;

pub static API_RESOURCES: Command = Command {
    name: "api-resources",
    about: "Print the supported API resources on the server",
    examples: "# All kinds that the server serves\nkubectl api-resources\n\n# Those that are in namespaces and can be listed, by name\nkubectl \
               api-resources --namespaced --verbs=list -o name",
    flags: &[&[
        Flag::text("output", "Output format: json, kyaml, name, wide or yaml").short('o'),
        Flag::switch("no-headers", "Do not print headers"),
        Flag::text("api-group", "Only the resources of this API group"),
        Flag::switch("namespaced", "Only resources that are in namespaces; with =false only those that are not").default("true"),
        Flag::list("verbs", "Only resources that have all these verbs"),
        Flag::list("categories", "Only resources that are in all these categories"),
        Flag::text("sort-by", "The order: name or kind"),
    ]],
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(resources(call))),
    ..Command::EMPTY
};

async fn resources(call: Call) -> Result<()> {
    call.expect_no_arguments()?;
    let given = &call.given;
    let (format, sort_by) = (given.text("output"), given.text("sort-by"));
    if !matches!(format, "" | "wide" | "name" | "json" | "yaml" | "kyaml") {
        return Err(anyhow!(
            "unable to match a printer suitable for the output format {format:?}, allowed formats are: json,kyaml,name,wide,yaml"
        ));
    }
    if !matches!(sort_by, "" | "name" | "kind") {
        return Err(anyhow!("--sort-by accepts only name or kind"));
    }
    let mut found: Vec<&Resource> = Vec::new();
    for resource in call.session().await?.resources().await?.iter().filter(|resource| is_wanted(resource, given)) {
        // The version that the server prefers stands first.
        if !found.iter().any(|known| (&known.group, &known.plural) == (&resource.group, &resource.plural)) {
            found.push(resource);
        }
    }
    let key = |resource: &&Resource| match sort_by {
        "name" => resource.plural.clone(),
        "kind" => resource.kind.clone(),
        _ => resource.group.clone(),
    };
    found.sort_by_key(|resource| (key(resource), resource.plural.clone()));
    match format {
        "name" => found.iter().for_each(|resource| say(&resource.full_name())),
        "json" => say(&gojson::ordered(&list(&found), "    ", ORDER)),
        "yaml" => output::write(&yaml::text(&list(&found))),
        "kyaml" => output::write(&kyaml::ordered(&list(&found), ORDER)),
        _ => output::write(&table(&found, format == "wide", !given.on("no-headers"))),
    }
    Ok(())
}

fn is_wanted(resource: &Resource, given: &Given) -> bool {
    !resource.verbs.is_empty()
        && (!given.has("api-group") || resource.group == given.text("api-group"))
        && (!given.has("namespaced") || resource.is_namespaced == given.on("namespaced"))
        && given.list("verbs").iter().all(|verb| resource.can(verb))
        && given.list("categories").iter().all(|category| resource.categories.contains(category))
}

fn table(found: &[&Resource], is_wide: bool, has_headers: bool) -> String {
    let mut text = String::new();
    if has_headers {
        text += "NAME\tSHORTNAMES\tAPIVERSION\tNAMESPACED\tKIND";
        text += if is_wide { "\tVERBS\tCATEGORIES\n" } else { "\n" };
    }
    for resource in found {
        let mut cells = vec![
            resource.plural.clone(),
            resource.shorts.join(","),
            resource.api_version(),
            resource.is_namespaced.to_string(),
            resource.kind.clone(),
        ];
        if is_wide {
            cells.extend([resource.verbs.join(","), resource.categories.join(",")]);
        }
        text += &(cells.join("\t") + "\n");
    }
    Tabs::table().lay_out(&text)
}

const ORDER: &[&str] = &[
    "name",
    "singularName",
    "namespaced",
    "group",
    "version",
    "kind",
    "apiVersion",
    "groupVersion",
    "resources",
    "verbs",
    "shortNames",
    "categories",
];

fn list(found: &[&Resource]) -> Value {
    let item = |resource: &&Resource| {
        let mut item = json!({
            "name": resource.plural,
            "singularName": resource.singular,
            "namespaced": resource.is_namespaced,
            "kind": resource.kind,
            "version": resource.version,
            "verbs": resource.verbs,
        });
        let optional = [
            ("group", Value::from(resource.group.as_str())),
            ("shortNames", json!(resource.shorts)),
            ("categories", json!(resource.categories)),
        ];
        let is_empty = |value: &Value| *value == "" || *value == json!([]);
        let optional: Map<String, Value> =
            optional.into_iter().filter(|(_, value)| !is_empty(value)).map(|(name, value)| (name.into(), value)).collect();
        item.as_object_mut().into_iter().for_each(|item| item.extend(optional.clone()));
        item
    };
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "", "resources": found.iter().map(item).collect::<Vec<_>>()})
}

pub static API_VERSIONS: Command = Command {
    name: "api-versions",
    about: "Print the supported API versions on the server, in the form of \"group/version\"",
    completes: Completes::Nothing,
    run: Some(|call| Box::pin(versions(call))),
    ..Command::EMPTY
};

async fn versions(call: Call) -> Result<()> {
    call.expect_no_arguments()?;
    let versions: BTreeSet<String> = call.session().await?.resources().await?.iter().map(Resource::api_version).collect();
    versions.iter().for_each(|version| say(version));
    Ok(())
}
