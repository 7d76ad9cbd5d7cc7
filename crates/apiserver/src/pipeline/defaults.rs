//! Lets a user's object replace one that oxikube supplied as a default, so that scripts and charts for a cluster without it work.
//!
//! A write is first served as usual. If it fails because a default is in its way, it becomes a delete and a create in one datastore
//! write, with the authorization and admission of both. managedFields identify a default, so those of earlier releases need no migration.

use std::sync::Arc;

use api::meta::v1::DeleteOptions;
use api::{FieldErrors, Reason, StatusError};
use bytes::Bytes;
use futures::FutureExt;
use http::Response;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kinds::Object;
use parking_lot::Mutex;
use serde_json::Value;
use store::{KeyRange, Kv, RangeRequest};

use super::body::Validation;
use super::call::Call;
use super::patch::{self, Patch};
use super::stages::{self, Step};
use super::write::{self, Ownership, Put};
use super::{body, by_verb, convert, create, get, limits, ownership, text, update};
use crate::admission::{Draft, Operation};
use crate::cache::{Entry, store_error};
use crate::effects::Effects;
use crate::transport::body::Body;

/// The field manager that creates defaults.
const SUPPLIER: &str = "oxikube";
/// The field manager of the API server's own objects.
const API_SERVER: &str = "kube-apiserver";
/// Objects of built-in add-ons that the manifests of CoreDNS, metrics-server and kube-prometheus contain too: group, kind and name.
const OF_ADD_ONS: [(&str, &str, &str); 8] = [
    ("", "Service", "kube-dns"),
    ("", "ServiceAccount", "coredns"),
    ("rbac.authorization.k8s.io", "ClusterRole", "system:coredns"),
    ("rbac.authorization.k8s.io", "ClusterRoleBinding", "system:coredns"),
    ("rbac.authorization.k8s.io", "ClusterRole", "system:aggregated-metrics-reader"),
    ("apiregistration.k8s.io", "APIService", "v1beta1.metrics.k8s.io"),
    ("", "Service", "kube-controller-manager-prometheus-discovery"),
    ("", "Service", "kube-scheduler-prometheus-discovery"),
];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// A controller may write the default's status meanwhile.
const ATTEMPTS: usize = 5;

fn is_class(call: &Call) -> bool {
    matches!(
        (call.info().group, call.info().resource),
        ("node.k8s.io", "runtimeclasses")
            | ("storage.k8s.io", "storageclasses")
            | ("networking.k8s.io", "ingressclasses")
            | ("gateway.networking.k8s.io", "gatewayclasses")
    )
}

/// The names in `OF_ADD_ONS` of the call's kind and namespace.
fn add_on_names(call: &Call) -> impl Iterator<Item = &'static str> {
    let (info, is_system) = (call.info(), call.namespace().is_none_or(|namespace| namespace == "kube-system"));
    OF_ADD_ONS.iter().filter(move |(group, kind, _)| is_system && (*group, *kind) == (info.group, info.kind)).map(|(.., name)| *name)
}

/// Whether the call may concern a default. The supplier's own creates, at each start, replace nothing.
pub fn is_candidate(call: &Call) -> bool {
    let is_definition = call.info().group == "apiextensions.k8s.io";
    let is_settings = (call.info().group, call.info().resource, call.namespace()) == ("", "configmaps", Some("kube-system"));
    (is_class(call) || is_definition || is_settings || add_on_names(call).next().is_some())
        && !matches!(call.field_manager().as_str(), SUPPLIER | API_SERVER)
}

/// Created by the supplier, and not edited since. Outside `OF_ADD_ONS`, oxikube keeps managing what it applies instead of creating.
fn is_default(call: &Call, json: &[u8]) -> bool {
    let is_supplied = |entry: &Value| match add_on_names(call).next() {
        Some(_) => add_on_names(call).any(|name| name == call.name()) && (entry["manager"] == SUPPLIER || entry["manager"] == API_SERVER),
        None => entry["manager"] == SUPPLIER && entry["operation"] == "Update",
    };
    let object: Value = serde_json::from_slice(json).unwrap_or_default();
    let meta = &object["metadata"];
    let mut writers = meta["managedFields"].as_array().into_iter().flatten().filter(|entry| entry["subresource"] != "status").peekable();
    // oxikube's other ConfigMaps hold its state.
    (object["kind"] != "ConfigMap" || meta["name"] == "coredns")
        && meta["deletionTimestamp"].is_null()
        && meta["finalizers"].is_null()
        && writers.peek().is_some()
        && writers.all(is_supplied)
}

async fn find(call: &Call) -> Result<Option<Entry>, StatusError> {
    Ok(get::read(call, call.name()).await?.filter(|entry| is_default(call, &entry.value())))
}

/// Immutable fields change, which otherwise takes `delete` and `create`. The UID stays, which otherwise takes `update`.
async fn authorize(call: &Call) -> Result<(), StatusError> {
    for verb in ["create", "update", "delete"] {
        call.authorize_also(verb).await?;
    }
    Ok(())
}

/// Helm reads each object of a chart before it writes any, and stops if one exists. CRDs and DNS objects stay visible, because charts look them up.
async fn is_hidden(call: &Call) -> bool {
    let agent = call.headers.get(http::header::USER_AGENT).and_then(|value| value.to_str().ok()?.split('/').next());
    let is_helm = agent.is_some_and(|product| product.split(['-', '_']).any(|word| word.eq_ignore_ascii_case("helm")));
    is_helm
        && (is_class(call) || call.info().group == "apiregistration.k8s.io")
        && !call.name().is_empty()
        && matches!(find(call).await, Ok(Some(_)))
        && authorize(call).await.is_ok()
}

pub async fn serve(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    if is_hidden(call).await {
        // Uninstalling a release that failed before it replaced the default must not delete that.
        if matches!(call.verb, "get" | "delete") {
            return Err(call.not_found(call.name()));
        }
        if let Some(entry) = replace(&mut call.shallow(), bytes).boxed().await? {
            return get::reply(call, 200, &entry).await;
        }
    }
    let error = match by_verb(call, bytes).await {
        Err(error) if is_obstructed(call, &error) => error,
        response => return response,
    };
    let mut named = call.shallow();
    named.path.name = named.path.name.or_else(|| error.0.details.as_ref()?.name.clone());
    match replace(&mut named, bytes).boxed().await {
        Ok(Some(entry)) => get::reply(call, if call.verb == "create" { 201 } else { 200 }, &entry).await,
        Ok(None) => Err(error),
        // The write may have happened.
        Err(cause) if cause.code() >= 500 => Err(cause),
        // Clients that create an object unless it exists depend on the first error.
        Err(cause) => {
            call.record.warn([format!("oxikube's default {} was not replaced: {}", named.name(), cause.message())]);
            Err(error)
        }
    }
}

fn is_obstructed(call: &Call, error: &StatusError) -> bool {
    match call.verb {
        // A Service fails earlier, on its cluster IP.
        "create" => error.is(Reason::AlreadyExists) || (Effects::concern(call.info()) && error.is(Reason::Invalid)),
        "update" | "patch" => error.is(Reason::Invalid) || error.is(Reason::Conflict),
        _ => false,
    }
}

/// `None` if there is no default, or the request does not describe a whole object.
async fn replace(call: &mut Call, bytes: &Bytes) -> Result<Option<Entry>, StatusError> {
    for _ in 0..ATTEMPTS {
        let Some(default) = find(call).await? else { break };
        let Some((mut object, ownership)) = whole_object(call, bytes)? else { break };
        authorize(call).await?;
        let meta = object.meta_mut();
        update::check_place(call, meta)?;
        // Those of an exported default would make the user's object a default.
        meta.managed_fields = None;
        if let Some(entry) = swap(call, &default, object, &ownership).await? {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

type Submitted = (Box<dyn Object>, Ownership);

fn whole_object(call: &mut Call, bytes: &Bytes) -> Result<Option<Submitted>, StatusError> {
    let (manager, validation) = (call.field_manager(), Validation::of(call)?);
    if call.verb != "patch" {
        let object = body::object(call, bytes)?;
        return Ok(Some((body::normal(call, object)?, Ownership::Update(manager))));
    }
    let (value, ownership) = match Patch::read(call, bytes)? {
        Patch::Apply { mut config, .. } => {
            patch::check_config(call, &mut config)?;
            let (value, owners) = ownership::applier(call, &manager)?.apply_to(None, None, &config, false)?;
            (Some(value.into_owned()), Ownership::Applied(Arc::new(Mutex::new(owners))))
        }
        Patch::Merge(patch) | Patch::Strategic(patch) => (last_applied(&patch), Ownership::Update(manager)),
        Patch::Json(_) => return Ok(None),
    };
    value.map(|value| Ok((patch::decode(call, value, validation, Vec::new())?, ownership))).transpose()
}

/// The patch of a client-side apply carries the user's manifest in an annotation.
fn last_applied(patch: &[u8]) -> Option<Value> {
    let patch: Value = serde_json::from_slice(patch).ok().filter(|patch| text(patch, "/metadata/resourceVersion").is_empty())?;
    let manifest = patch["metadata"]["annotations"][LAST_APPLIED].as_str()?;
    let mut object: Value = serde_json::from_str(manifest).ok()?;
    let annotations = object.get_mut("metadata")?.as_object_mut()?.entry("annotations").or_insert_with(|| serde_json::json!({}));
    annotations.as_object_mut()?.insert(LAST_APPLIED.into(), manifest.into());
    Some(object)
}

/// `None` if the default changed meanwhile.
async fn swap(call: &Call, default: &Entry, object: Box<dyn Object>, ownership: &Ownership) -> Result<Option<Entry>, StatusError> {
    let (name, dry_run, options) = (call.name(), call.is_dry_run()?, DeleteOptions::default());
    let old = Draft::new(call.resource.row.clone(), "", convert::decode(&call.resource, default)?);
    if call.verb != "create" {
        update::check_identity(call, default, old.object(), object.as_ref())?;
    }
    stages::admit(call, Step { delete: Some(&options), ..Step::new(Operation::Delete, name, dry_run) }, None, Some(&old)).await?;
    let mut new = create::shaped(call, object, ownership).await?;
    let meta = new.meta_mut();
    update::check_place(call, meta)?;
    write::keep_owned(meta, old.meta());
    (meta.resource_version, meta.generation) = (None, meta.generation.map(|generation| generation + 1));
    // A create is not committed, because the number of objects under a quota stays the same.
    let passed = if Effects::concern(call.info()) {
        // A Service keeps its cluster IP, so its replacement must also be a valid update.
        stages::admit(call, Step::new(Operation::Create, name, dry_run), Some(&mut new.clone()), None).await?;
        stages::check(call, Step::new(Operation::Update, name, dry_run), &mut new, Some(&old)).await?
    } else {
        stages::check(call, Step::new(Operation::Create, name, dry_run), &mut new, None).await?
    };
    keep_custom_resources(call, &mut new, &old).await?;
    let value = write::encode(call, new.object(), new.owners()).await?;
    limits::check_readable(&value, Bytes::new)?;
    if dry_run {
        return write::unwritten(call, name, value, default.revision).map(Some);
    }
    let Put::Stored(entry) = write::put(call, name, value, default.revision, &passed.claims()).await? else { return Ok(None) };
    if Effects::concern(call.info()) {
        passed.commit();
    }
    call.record.annotate("oxikube.io/replaced-default", "true");
    Ok(Some(entry))
}

/// A CRD's objects outlive its replacement, which must therefore also be a valid update. Only an unused CRD may drop its stored versions.
async fn keep_custom_resources(call: &Call, new: &mut Draft, old: &Draft) -> Result<(), StatusError> {
    let Some(previous) = old.object().get::<CustomResourceDefinition>() else { return Ok(()) };
    let prefix = format!("/registry/{}/{}/", previous.spec.group, previous.spec.names.plural);
    let request = RangeRequest { keys_only: true, limit: 1, ..RangeRequest::new(KeyRange::prefix(prefix)) };
    let is_used = !call.source()?.storage.range(request).await.map_err(|error| store_error(&error))?.kvs.is_empty();
    if let Some(definition) = new.object_mut().get_mut::<CustomResourceDefinition>() {
        let added = definition.status.take().and_then(|status| status.stored_versions).unwrap_or_default();
        let stored = definition.status.insert(previous.status.clone().unwrap_or_default()).stored_versions.get_or_insert_default();
        stored.retain(|version| is_used && !added.contains(version));
        stored.extend(added);
    }
    let mut errors = FieldErrors::default();
    kinds::validation::changed(&*call.resource.row, "", new.object(), old.object(), &mut errors, &call.core.features);
    write::invalid(call, call.name(), &errors)?;
    stages::admit(call, Step::new(Operation::Update, call.name(), call.is_dry_run()?), Some(&mut new.clone()), Some(old)).await
}
