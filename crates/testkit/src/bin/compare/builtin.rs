//! Cases for every built-in kind that both servers have: discovery, each verb, and the validation rules of the `kinds` crate's tests.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use testkit::wait;

use crate::normalize::index_by;
use crate::servers::{MERGE_PATCH, Server};
use crate::{Comparison, files, fixtures, items, text};

const RULES: &str = "crates/kinds/src/rows/tests/rules";
const AGGREGATED: (&str, &str) = ("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList");
const TABLE: (&str, &str) = ("accept", "application/json;g=meta.k8s.io;v=v1;as=Table");
const METADATA: (&str, &str) = ("accept", "application/json;g=meta.k8s.io;v=v1;as=PartialObjectMetadata");
const APPLY: (&str, &str) = ("content-type", "application/apply-patch+yaml");
const JSON_PATCH: (&str, &str) = ("content-type", "application/json-patch+json");
const STRATEGIC_PATCH: (&str, &str) = ("content-type", "application/strategic-merge-patch+json");

pub struct Resource {
    /// `apps/v1/Deployment`.
    pub name: String,
    /// `/apis/apps/v1`.
    root: String,
    collection: String,
    pub fixture: Value,
    pub is_stored: bool,
}

impl Resource {
    pub fn schema<'a>(&self, definitions: &'a Value) -> Option<&'a Value> {
        let is_kind = |id: &Value| ["group", "version", "kind"].map(|key| text(&id[key])).join("/").trim_start_matches('/') == self.name;
        definitions.as_object()?.values().find(|schema| items(&schema["x-kubernetes-group-version-kind"]).iter().any(is_kind))
    }

    pub fn dry_run(&self, server: &Server, object: &Value) -> Result<Value> {
        server.send("POST", &format!("{}?dryRun=All", self.collection), &[], object)
    }

    pub fn path(&self, object: &Value) -> String {
        format!("{}/{}", self.collection, text(&object["metadata"]["name"]))
    }

    /// Waits for the status that the server's own controllers give some kinds.
    pub fn create(&self, server: &Server, object: &Value) -> Result<Value> {
        let created = server.send("POST", &self.collection, &[], object)?;
        let is_final = |condition: &Value| condition["type"] == "Dangling" || condition["reason"] == "InitialNamesAccepted";
        if created["code"] == 201 && matches!(text(&object["kind"]), "CustomResourceDefinition" | "FlowSchema") {
            wait::until(Duration::from_secs(60), &self.name, || {
                let conditions = server.get(&self.path(object))?["body"]["status"]["conditions"].take();
                items(&conditions).iter().any(is_final).then_some(()).context("it has no status yet")
            })?;
        }
        Ok(created)
    }

    /// No controller runs that would remove finalizers.
    pub fn remove(&self, server: &Server, path: &str) -> Result<()> {
        server.send("DELETE", &format!("{path}?gracePeriodSeconds=0"), &[], &Value::Null)?;
        server.send("PATCH", path, &[MERGE_PATCH], &json!({"metadata": {"finalizers": null}}))?;
        if self.name == "v1/Namespace" {
            server.send("PUT", &format!("{path}/finalize"), &[], &changed(server.get(path)?["body"].take(), "spec: {}")?)?;
        }
        server.wait_for(path, 404).map(drop)
    }
}

/// Aggregated discovery, indexed by group, version and resource.
fn aggregated(server: &Server, root: &str) -> Result<Value> {
    let mut response = server.send("GET", root, &[AGGREGATED], &Value::Null)?;
    for group in response["body"]["items"].as_array_mut().into_iter().flatten() {
        for version in group["versions"].as_array_mut().into_iter().flatten() {
            index_by(&mut version["resources"], |resource| text(&resource["resource"]).to_owned());
        }
    }
    index_by(&mut response["body"]["items"], |group| text(&group["metadata"]["name"]).to_owned());
    Ok(response)
}

pub fn resources(comparison: &Comparison) -> Result<Vec<Resource>> {
    let groups = comparison.upstream.get("/apis")?;
    let versions = items(&groups["body"]["groups"]).iter().flat_map(|group| items(&group["versions"]));
    let mut resources = Vec::new();
    for api_version in std::iter::once("v1").chain(versions.map(|version| text(&version["groupVersion"]))) {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let root = format!("/{}/{api_version}", if group.is_empty() { "api" } else { "apis" });
        for listed in items(&comparison.upstream.get(&root)?["body"]["resources"]) {
            let (plural, kind, verbs) = (text(&listed["name"]), text(&listed["kind"]), items(&listed["verbs"]));
            if plural.contains('/') || !verbs.contains(&json!("create")) {
                continue;
            }
            let name = format!("{api_version}/{kind}");
            let mut fixture = fixtures::fixture(group, version, kind).with_context(|| format!("{name} has no fixture"))?;
            (fixture["apiVersion"], fixture["kind"]) = (json!(api_version), json!(kind));
            let collection = format!("{root}{}/{plural}", if listed["namespaced"] == true { "/namespaces/default" } else { "" });
            resources.push(Resource { name, root: root.clone(), collection, fixture, is_stored: verbs.len() > 1 });
        }
    }
    Ok(resources)
}

pub fn discovery(comparison: &mut Comparison, resources: &[Resource]) -> Result<()> {
    for root in ["/api", "/apis"] {
        comparison.case(&format!("discovery {root}"), |server| server.get(root))?;
        comparison.case(&format!("discovery {root} aggregated"), |server| aggregated(server, root))?;
    }
    for root in resources.iter().map(|resource| &resource.root).collect::<BTreeSet<_>>() {
        comparison.case(&format!("discovery {root}"), |server| {
            let mut response = server.get(root)?;
            index_by(&mut response["body"]["resources"], |resource| text(&resource["name"]).to_owned());
            Ok(response)
        })?;
    }
    Ok(())
}

pub fn verbs(comparison: &mut Comparison, resource: &Resource) -> Result<()> {
    let Resource { name, collection, fixture, .. } = resource;
    let (path, none) = (resource.path(fixture), &Value::Null);
    let mut case = |step: &str, method: &str, path: &str, headers: &[(&str, &str)], body: &Value| {
        comparison.case(&format!("verbs {name} {step}"), |server| {
            if step == "create" { resource.create(server, body) } else { server.send(method, path, headers, body) }
        })
    };
    case("create empty", "POST", &format!("{collection}?dryRun=All"), &[], &json!({"metadata": fixture["metadata"]}))?;
    case("get missing", "GET", &path, &[], none)?;
    case("update missing", "PUT", &format!("{path}?dryRun=All"), &[], fixture)?;
    case("apply missing", "PATCH", &format!("{path}?dryRun=All&fieldManager=a"), &[APPLY], fixture)?;
    case("create", "POST", collection, &[], fixture)?;
    if !resource.is_stored {
        return Ok(());
    }
    case("create again", "POST", collection, &[], fixture)?;
    case("table", "GET", &format!("{path}?includeObject=None"), &[TABLE], none)?;
    case("metadata", "GET", &path, &[METADATA], none)?;
    case("list", "GET", &format!("{collection}?fieldSelector=metadata.name={}", text(&fixture["metadata"]["name"])), &[], none)?;
    case("unknown selector", "GET", &format!("{collection}?fieldSelector=a=b"), &[], none)?;
    case("scale", "PATCH", &format!("{path}/scale?dryRun=All"), &[MERGE_PATCH], &json!({"spec": {"replicas": 2}}))?;
    let label = |value: &str| json!({"metadata": {"labels": {"a": value}}});
    case("status", "PATCH", &format!("{path}/status?dryRun=All"), &[MERGE_PATCH], &label("status"))?;
    case("update", "PUT", &format!("{path}?dryRun=All"), &[], fixture)?;
    case("merge patch", "PATCH", &path, &[MERGE_PATCH], &label("merge"))?;
    case("strategic patch", "PATCH", &path, &[STRATEGIC_PATCH], &label("strategic"))?;
    case("JSON patch", "PATCH", &path, &[JSON_PATCH], &json!([{"op": "add", "path": "/metadata/annotations", "value": {"b": "c"}}]))?;
    let applied = changed(fixture.clone(), "metadata.labels.a: applied")?;
    case("apply conflict", "PATCH", &format!("{path}?fieldManager=a"), &[APPLY], &applied)?;
    case("apply", "PATCH", &format!("{path}?fieldManager=a&force=true"), &[APPLY], &applied)?;
    case("delete", "DELETE", &path, &[], none)?;
    [&comparison.ours, &comparison.upstream].into_iter().try_for_each(|server| resource.remove(server, &path))
}

/// The format is described in `rules.rs`, next to the files. Their expected errors are ignored: upstream is the judge here.
pub fn rules(comparison: &mut Comparison, resources: &[Resource]) -> Result<()> {
    for line in files(Path::new(RULES))?.iter().flat_map(|(_, source)| source.lines()) {
        let columns: Vec<&str> = line.split(" | ").collect();
        // A line that names a release or gates is valid input for any server.
        let subject = columns[0].rsplit("] ").next().unwrap_or_default().trim_end_matches(" warns");
        let (kind, write) = subject.split_once(' ').unwrap_or((subject, "create"));
        let Some(resource) = resources.iter().find(|resource| format!("/{}", resource.name).ends_with(&format!("/{kind}"))) else {
            continue;
        };
        match columns[1..] {
            [change, _] => {
                let object = changed(resource.fixture.clone(), change)?;
                comparison.case(&format!("rules {kind} {change}"), |server| resource.dry_run(server, &object))?;
            }
            [before, change, _] => {
                comparison
                    .case(&format!("rules {subject} {before} => {change}"), |server| update(server, resource, write, before, change))?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn update(server: &Server, resource: &Resource, write: &str, before: &str, change: &str) -> Result<Value> {
    let object = changed(resource.fixture.clone(), before)?;
    let (path, created) = (resource.path(&object), resource.create(server, &object)?);
    if created["code"] != 201 {
        return Ok(created);
    }
    if let Some(status) = object.get("status") {
        server.send("PATCH", &format!("{path}/status"), &[MERGE_PATCH], &json!({"status": status}))?;
    }
    let target = if write == "update" { format!("{path}?dryRun=All") } else { format!("{path}/{write}?dryRun=All") };
    let mut response = Value::Null;
    // The server's own controllers write the status of some kinds.
    for _ in 0..5 {
        response = server.send("PUT", &target, &[], &changed(server.get(&path)?["body"].take(), change)?)?;
        if response["code"] != 409 {
            break;
        }
    }
    resource.remove(server, &path)?;
    Ok(response)
}

fn changed(mut object: Value, changes: &str) -> Result<Value> {
    if changes != "-" {
        for (path, value) in yaml::value(&format!("{{{changes}}}"))?.as_object().into_iter().flatten() {
            fixtures::put(&mut object, path, value.clone());
        }
    }
    Ok(object)
}
