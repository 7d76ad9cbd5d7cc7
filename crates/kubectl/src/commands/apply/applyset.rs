//! `apply --prune --applyset`: members carry a label, and a parent object lists their kinds and namespaces (KEP-3659).

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::prune;
use crate::changes::{DryRun, Patch, Writer};
use crate::commands::VERSION;
use crate::failure::{is_conflict, is_not_found};
use crate::flags::Given;
use crate::objects::Item;
use crate::resources::Resource;
use crate::session::Session;

const ID: &str = "applyset.kubernetes.io/id";
const PART_OF: &str = "applyset.kubernetes.io/part-of";
const PARENT_TYPE: &str = "applyset.kubernetes.io/is-parent-type";
const TOOLING: &str = "applyset.kubernetes.io/tooling";
const NAMESPACES: &str = "applyset.kubernetes.io/additional-namespaces";
const KINDS: &str = "applyset.kubernetes.io/contains-group-kinds";
/// What kubectl 1.27 wrote instead of `KINDS`.
const RESOURCES: &str = "applyset.kubernetes.io/contains-group-resources";

/// Where members may exist.
#[derive(Default)]
struct Scope {
    kinds: BTreeMap<String, Resource>,
    namespaces: BTreeSet<String>,
}

pub struct ApplySet<'a> {
    writer: Writer<'a>,
    parent: Resource,
    namespace: &'a str,
    name: &'a str,
    id: String,
    previous: Scope,
    desired: Scope,
}

impl<'a> ApplySet<'a> {
    /// Reads and verifies the parent, if `--applyset` names one.
    pub async fn load(given: &'a Given, writer: Writer<'a>) -> Result<Option<Self>> {
        let Some(reference) = given.some("applyset") else { return Ok(None) };
        ensure!(given.on("prune"), "--applyset requires --prune");
        ensure!(!given.on("all"), "--all is incompatible with --applyset");
        ensure!(given.some("selector").is_none(), "--selector is incompatible with --applyset");
        ensure!(given.list("prune-allowlist").is_empty(), "--prune-allowlist is incompatible with --applyset");
        let session = writer.session;
        let (resource, name) = reference.split_once('/').unwrap_or(("secrets", reference));
        ensure!(!name.is_empty(), "invalid parent reference {reference:?}: name cannot be blank");
        let parent = session.resources().await?.find(resource).with_context(|| format!("invalid parent reference {reference:?}"))?.clone();
        ensure!(session.namespace_is_given || !parent.is_namespaced, "namespace is required to use namespace-scoped ApplySet");
        let is_built_in = matches!(group_kind(&parent).as_str(), "Secret" | "ConfigMap");
        ensure!(is_built_in || is_parent_type(session, &parent).await?, "resource {resource:?} is not permitted as an ApplySet parent");

        let namespace = if parent.is_namespaced { session.namespace.as_str() } else { "" };
        let hash = Sha256::digest([name, namespace, &parent.kind, &parent.group].join("."));
        let id = format!("applyset-{}-v1", URL_SAFE_NO_PAD.encode(hash));
        let writer = Writer { manager: "kubectl-applyset", subresource: "", ..writer };
        let mut set = Self { writer, parent, namespace, name, id, previous: Scope::default(), desired: Scope::default() };
        match writer.get(&set.parent, namespace, name).await {
            Err(error) if is_not_found(&error) => ensure!(is_built_in, "custom resource ApplySet parents cannot be created automatically"),
            object => {
                let scope = set.recorded_scope(&object?["metadata"]).await;
                set.previous = scope.map_err(|error| anyhow!("ApplySet parent object {reference:?} {error:#}"))?;
            }
        }
        Ok(Some(set))
    }

    async fn recorded_scope(&self, metadata: &Value) -> Result<Scope> {
        let annotation = |name: &str| metadata["annotations"][name].as_str();
        let missing = |name: &str| format!("already exists and is missing required annotation {name:?}");
        let tooling = annotation(TOOLING).with_context(|| missing(TOOLING))?;
        let tool = tooling.rsplit_once('/').map_or(tooling, |(tool, _)| tool);
        ensure!(tool == "kubectl", "already exists and is managed by tooling {tool:?} instead of \"kubectl\"");
        let id = metadata["labels"][ID].as_str().with_context(|| format!("exists and does not have required label {ID}"))?;
        ensure!(id == self.id, "exists and has incorrect value for label {ID:?} (got: {id}, want: {})", self.id);

        let served = self.writer.session.resources().await?;
        let mut kinds = BTreeMap::new();
        for name in annotation(KINDS).or(annotation(RESOURCES)).with_context(|| missing(KINDS))?.split_terminator(',') {
            let kind = served.iter().find(|kind| group_kind(kind) == name || kind.full_name() == name);
            let kind = kind.with_context(|| format!("lists {name:?} in its {KINDS:?} annotation, but the server has no such kind"))?;
            kinds.insert(group_kind(kind), kind.clone());
        }
        let namespaces = annotation(NAMESPACES).unwrap_or_default().split(',').chain([self.namespace]);
        Ok(Scope { kinds, namespaces: namespaces.filter(|name| !name.is_empty()).map(str::to_owned).collect() })
    }

    /// Labels the objects. The parent covers both old and new members first, so that an interrupted apply orphans nothing.
    pub async fn enroll(&mut self, items: &mut [Item]) -> Result<()> {
        for item in items {
            let labels = &mut item.object["metadata"]["labels"];
            ensure!(labels.is_null() || labels.is_object(), "the labels of {:?} are not a mapping", item.name);
            ensure!(labels.get(PART_OF).is_none(), "ApplySet label {PART_OF:?} already set in input data");
            labels[PART_OF] = self.id.as_str().into();
            self.desired.kinds.insert(group_kind(&item.resource), item.resource.clone());
            self.desired.namespaces.extend(item.resource.is_namespaced.then(|| item.namespace.clone()));
        }
        self.record(&[&self.previous, &self.desired]).await.map_err(|error| anyhow!("failed to update ApplySet: {error:#}"))
    }

    /// The members that have none of these UIDs.
    pub async fn leftovers(&self, applied: &BTreeSet<String>) -> Result<Vec<(Resource, Value)>> {
        let kinds: Vec<_> = self.previous.kinds.values().cloned().collect();
        prune::unapplied(self.writer.session, &kinds, &self.previous.namespaces, &format!("{PART_OF}={}", self.id), applied).await
    }

    /// Narrows the parent to the current members, after pruning.
    pub async fn commit(self) -> Result<()> {
        self.record(&[&self.desired]).await.map_err(|error| anyhow!("apply and prune succeeded, but ApplySet update failed: {error:#}"))
    }

    async fn record(&self, scopes: &[&Scope]) -> Result<()> {
        if self.writer.dry_run == DryRun::Client {
            return Ok(());
        }
        let join = |names: BTreeSet<&String>| names.into_iter().map(String::as_str).collect::<Vec<_>>().join(",");
        let annotations = json!({
            TOOLING: format!("kubectl/{VERSION}"),
            KINDS: join(scopes.iter().flat_map(|scope| scope.kinds.keys()).collect()),
            NAMESPACES: join(scopes.iter().flat_map(|scope| &scope.namespaces).filter(|name| *name != self.namespace).collect()),
        });
        let metadata = json!({"name": self.name, "labels": {ID: self.id}, "annotations": annotations});
        let body = json!({"apiVersion": self.parent.api_version(), "kind": self.parent.kind, "metadata": metadata}).to_string();
        let send = |force| self.writer.patch(&self.parent, self.namespace, self.name, Patch::Apply { force }, body.clone().into());
        match send(false).await {
            Err(error) if is_conflict(&error) => {
                notice!("Warning: taking over the ApplySet's fields from another manager: {error:#}");
                send(true).await.map(drop)
            }
            result => result.map(drop),
        }
    }
}

fn group_kind(resource: &Resource) -> String {
    if resource.group.is_empty() { resource.kind.clone() } else { format!("{}.{}", resource.kind, resource.group) }
}

async fn is_parent_type(session: &Session, resource: &Resource) -> Result<bool> {
    let list = session.get(&format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions?labelSelector={PARENT_TYPE}")).await?;
    Ok(list["items"].as_array().into_iter().flatten().any(|definition| definition["metadata"]["name"] == resource.full_name()))
}
