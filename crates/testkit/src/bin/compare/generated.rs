//! Sends each generated mutation as a create, an update and to subresources, and compares verdicts, blamed fields, warnings and results.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

use crate::builtin::Resource;
use crate::mutations::{Generator, Group, at, hash, with};
use crate::recording::{Entry, Recording};
use crate::servers::{MERGE_PATCH, Server};
use crate::{Comparison, items, normalize, text};

/// A status update of an object that already has the group's status.
const NEXT_STATUS: &str = "next-status";
/// In the order in which they run: each needs more of the object to be stored.
const WRITES: &[&str] = &["create", "ephemeralcontainers", "finalize", "approval", "status", NEXT_STATUS, "update", "resize"];
const EPHEMERAL: &str = "spec.ephemeralContainers";
/// The API server itself writes their status, so a stored sample would not last.
const SELF_MANAGED: &[&str] = &["APIService", "CustomResourceDefinition", "FlowSchema"];
const CAUSES: &str = "/body/details/causes";

#[derive(clap::Args)]
pub struct Options {
    /// Selects the generated cases
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Keep upstream's outcomes of generated cases in this file, and reuse them
    #[arg(long)]
    recording: Option<PathBuf>,
    /// Skip the generated cases that agreed when they last ran
    #[arg(long, requires = "recording")]
    failed: bool,
    /// Run only the generated cases whose name contains one of these
    #[arg(long)]
    only: Vec<String>,
}

struct Case<'a> {
    name: String,
    key: u64,
    write: &'a str,
    path: &'a str,
    value: &'a Value,
}

/// `setup` names everything but the request on which upstream's outcome depends.
pub fn run(comparison: &mut Comparison, resources: &[Resource], data: &Path, setup: &str, options: &Options) -> Result<()> {
    let document = comparison.upstream.get("/openapi/v2")?;
    let samples = yaml::value(&std::fs::read_to_string(data.join("samples.yaml"))?).context("samples.yaml")?;
    let mut generator = Generator::new(&document["body"]["definitions"], &samples, options.seed);
    let mut recording = options.recording.as_deref().map(Recording::open).transpose()?.unwrap_or_default();
    let mut total = 0;
    for resource in resources.iter().filter(|resource| resource.name != "v1/Binding") {
        let has_status = resource.schema(&document["body"]["definitions"]).is_some_and(|schema| schema["properties"]["status"].is_object());
        for mut group in generator.groups(resource) {
            if group.object["kind"] == "FlowSchema" {
                // Upstream limits how often it writes the status for one name.
                group.object["metadata"]["name"] = json!(format!("web-{}", hash((&group.path, &group.variant))));
            }
            let mut cases = cases(resource, &group, has_status, setup);
            cases.retain(|case| options.only.is_empty() || options.only.iter().any(|part| case.name.contains(part)));
            cases.retain(|case| !options.failed || recording.get(case.key).is_none_or(|entry| !entry.agreed));
            total += cases.len();
            compare(comparison, resource, &group, &cases, &mut recording)?;
        }
        println!("{total:6} cases after {}", resource.name);
    }
    Ok(())
}

fn cases<'a>(resource: &Resource, group: &'a Group, has_status: bool, setup: &str) -> Vec<Case<'a>> {
    let (kind, base) = (text(&group.object["kind"]), hash((setup, &group.object)));
    let applies = |write: &str, path: &str| match write {
        "create" => !path.starts_with("status.") && !group.path.starts_with(EPHEMERAL),
        _ if !resource.is_stored || matches!(path, "metadata" | "metadata.name") => false,
        // Establishing a CRD takes long, and its schema is validated alike on create and update.
        "update" => !path.starts_with("status.") && !group.path.starts_with(EPHEMERAL) && !path.contains("openAPIV3Schema."),
        "status" => has_status && (path.starts_with("status") || matches!(group.path.as_str(), "" | "metadata")),
        NEXT_STATUS => path.starts_with("status.") && !SELF_MANAGED.contains(&kind),
        "approval" => kind == "CertificateSigningRequest" && path.starts_with("status"),
        "finalize" => kind == "Namespace",
        "resize" => kind == "Pod" && (group.path == "spec" || path.contains("ontainers.0.res") || path.starts_with("spec.resources")),
        _ => path.starts_with(EPHEMERAL),
    };
    let all = WRITES.iter().flat_map(|write| group.mutations.iter().map(move |(path, value)| (*write, path.as_str(), value)));
    let case = |(write, path, value): (&'a str, &'a str, &'a Value)| {
        let name = format!("generated {} #{} {write} {path}: {value}", resource.name, group.variant);
        Case { key: hash((base, &name)), name, write, path, value }
    };
    all.filter(|(write, path, _)| applies(write, path)).map(case).collect()
}

fn compare(comparison: &mut Comparison, resource: &Resource, group: &Group, cases: &[Case<'_>], recording: &mut Recording) -> Result<()> {
    let session = |server| Session { server, resource, object: &group.object, stored: None, has_status: false };
    let (mut our_session, mut upstream_session) = (session(&comparison.ours), session(&comparison.upstream));
    for case in cases {
        let mut ours = our_session.send(case).with_context(|| format!("{}: oxikube", case.name))?;
        let recorded = match recording.get(case.key) {
            Some(entry) => entry.upstream.clone(),
            None => upstream_session.send(case).with_context(|| format!("{}: upstream", case.name))?.to_string(),
        };
        let mut upstream: Value = serde_json::from_str(&recorded)?;
        drop_wording(&mut ours, &mut upstream);
        let agreed = (ours.is_null() && upstream.is_null()) || comparison.report.add(&case.name, &ours, &upstream);
        recording.set(case.key, Entry { upstream: recorded, agreed })?;
    }
    our_session.close().and(upstream_session.close())
}

/// Messages stay only where they help to understand another difference.
fn drop_wording(ours: &mut Value, upstream: &mut Value) {
    if let (Some(Value::Object(ours)), Some(Value::Object(upstream))) = (ours.pointer_mut(CAUSES), upstream.pointer_mut(CAUSES)) {
        ours.retain(|field, _| upstream.remove(field).is_none());
    } else if ours["code"] == upstream["code"] && ours["code"].as_u64() >= Some(400) {
        ours.clone_from(upstream);
    }
}

/// One group's requests to one server. The object is stored when the first case needs it; the cases themselves are dry runs.
struct Session<'a> {
    server: &'a Server,
    resource: &'a Resource,
    object: &'a Value,
    /// Null if the server refused it.
    stored: Option<Value>,
    has_status: bool,
}

impl Session<'_> {
    /// Null if there is nothing to update.
    fn send(&mut self, case: &Case<'_>) -> Result<Value> {
        self.request(case).or_else(|error| {
            // A handler that panics closes the connection. That is an outcome, as long as the server lives.
            self.server.get("/livez/ping").map(|_| json!({"code": 500, "body": {"message": format!("no response: {error}")}}))
        })
    }

    fn request(&mut self, case: &Case<'_>) -> Result<Value> {
        if case.write == "create" {
            return self.resource.dry_run(self.server, &with(self.object, case.path, case.value)).map(outcome);
        }
        let (subresource, added) = match case.write {
            "update" => ("", None),
            NEXT_STATUS => ("status", None),
            "status" | "approval" => (case.write, Some("status")),
            "ephemeralcontainers" => (case.write, Some(EPHEMERAL)),
            other => (other, None),
        };
        self.store(matches!(case.write, NEXT_STATUS | "update" | "resize"))?;
        let url = format!("{}/{subresource}?dryRun=All", self.resource.path(self.object)).replace("/?", "?");
        let mut attempts = 0;
        loop {
            let Some(mut object) = self.stored.clone().filter(Value::is_object) else { return Ok(Value::Null) };
            if let Some(path) = added.filter(|path| !at(self.object, path).is_null()) {
                object = with(&object, path, at(self.object, path));
            }
            let response = self.server.send("PUT", &url, &[], &with(&object, case.path, case.value))?;
            attempts += 1;
            // The server's own controllers write the status of some kinds.
            if response["code"] != 409 || attempts == 4 {
                return Ok(outcome(response));
            }
            self.read()?;
        }
    }

    fn store(&mut self, needs_status: bool) -> Result<()> {
        if self.stored.is_none() {
            let object = if at(self.object, EPHEMERAL).is_null() { self.object } else { &with(self.object, EPHEMERAL, &Value::Null) };
            self.resource.create(self.server, object)?;
            self.read()?;
        }
        if let Some(status) = self.object.get("status").filter(|_| needs_status && !self.has_status) {
            self.server.send(
                "PATCH",
                &format!("{}/status", self.resource.path(self.object)),
                &[MERGE_PATCH],
                &json!({"status": status}),
            )?;
            self.has_status = true;
            self.read()?;
        }
        Ok(())
    }

    fn read(&mut self) -> Result<()> {
        let response = self.server.get(&self.resource.path(self.object))?;
        self.stored =
            Some(if response["code"] == 200 { with(&response["body"], "metadata.managedFields", &Value::Null) } else { Value::Null });
        Ok(())
    }

    fn close(self) -> Result<()> {
        self.stored.filter(Value::is_object).map_or(Ok(()), |stored| self.resource.remove(self.server, &self.resource.path(&stored)))
    }
}

fn outcome(mut response: Value) -> Value {
    let (code, mut body) = (response["code"].take(), response["body"].take());
    if code == 422 {
        let causes = items(&body["details"]["causes"]).iter();
        let causes: Map<_, _> =
            causes.map(|cause| (text(&cause["field"]).to_owned(), json!(format!("{:.200}", text(&cause["message"]))))).collect();
        return json!({"code": code, "body": {"details": {"causes": causes}}});
    }
    if code.as_u64() >= Some(400) {
        return json!({"code": code, "body": {"message": body["message"]}});
    }
    if let Some(Value::Object(metadata)) = body.get_mut("metadata") {
        metadata.retain(|name, _| !matches!(name.as_str(), "managedFields" | "uid" | "resourceVersion" | "creationTimestamp"));
    }
    drop_unset(&mut body);
    normalize::response([("code", code), ("warnings", response["warnings"].take()), ("body", body)].into_iter().collect())
}

/// Null, an empty list and an absent field decode alike.
fn drop_unset(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null() && !field.as_array().is_some_and(Vec::is_empty));
            fields.values_mut().for_each(drop_unset);
        }
        Value::Array(list) => list.iter_mut().for_each(drop_unset),
        _ => {}
    }
}
