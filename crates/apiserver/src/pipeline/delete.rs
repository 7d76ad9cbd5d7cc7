//! DELETE of one object and of a collection: preconditions, grace, finalizers (upstream: registry/rest/delete.go, registry/generic/registry/store.go).

use std::sync::Arc;

use api::core::v1::{Namespace, Pod};
use api::features::Gate;
use api::meta::v1::{DeleteOptions, ObjectMeta, Status, StatusDetails, Time};
use api::{Reason, StatusError};
use bytes::Bytes;
use codec::Codec;
use futures::{FutureExt, StreamExt};
use http::{HeaderValue, Response};
use kinds::Object;

use super::call::Call;
use super::options::{dry_run, invalid};
use super::stages::{self, Step};
use super::update::conflict;
use super::write::{self, Put};
use super::{Core, body, convert, get, list, route, undecodable};
use crate::admission::{Draft, Operation};
use crate::cache::Entry;
use crate::effects::{Claims, Effects};
use crate::table::Resource;
use crate::transport::body::Body;
use crate::transport::negotiate::{Shape, View};
use crate::transport::response::respond;

const ATTEMPTS: usize = 25;
/// Concurrent deletes of one deletecollection, which share a sync of the WAL.
const WORKERS: usize = 16;
const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";
const PODS_STAY: &str = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";

pub async fn delete(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let options = options(call, bytes)?;
    let dry = call.is_dry_run()? || dry_run(call, options.dry_run.iter().flatten().map(String::as_str))?;
    let name = call.name().to_owned();
    let done = delete_one(call, &name, &options, dry).await?;
    let info = call.info();
    if let Deleted::Marked(entry) = &done {
        return get::reply(call, if options.orphan_dependents == Some(false) { 202 } else { 200 }, entry).await;
    }
    let Deleted::Gone(entry, uid) = done else { return Err(StatusError::internal("a delete without an outcome")) };
    if call.info().returns_deleted_object() {
        return get::reply(call, 200, &entry).await;
    }
    let text = |s: &str| (!s.is_empty()).then(|| s.to_owned());
    let details = StatusDetails {
        name: text(&name),
        group: text(info.group),
        kind: text(info.resource),
        uid: text(&uid),
        ..StatusDetails::default()
    };
    let status = Status { status: Some("Success".into()), details: Some(details), ..Status::default() };
    let view = View { shape: Shape::Object, ..call.view };
    Ok(respond(
        200,
        HeaderValue::from_static(view.media.content_type()),
        super::encode::media(crate::transport::status::encode(&status), view)?,
    ))
}

pub async fn delete_collection(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let options = options(call, bytes)?;
    let dry = call.is_dry_run()? || dry_run(call, options.dry_run.iter().flatten().map(String::as_str))?;
    let found = list::find(call).await?;
    let (call, options, entries) = (&*call, &options, &found.entries);
    // The future of a delete takes kilobytes, so each is made only when it starts.
    let mut results =
        futures::stream::iter(0..entries.len()).map(|at| delete_one(call, entries[at].name(), options, dry).boxed()).buffered(WORKERS);
    let mut failure = None;
    while let Some(result) = results.next().await {
        failure = failure.or(result.err().filter(|error| !error.is(Reason::NotFound)));
        tokio::task::coop::consume_budget().await;
    }
    drop(results);
    failure.map_or(Ok(()), Err)?;
    list::reply(call, found).await
}

/// Deletes an object whose definition goes. Admission is not asked: the webhook that guarded it has often gone before.
pub async fn purge(core: &Arc<Core>, resource: &Arc<Resource>, entry: &Entry) -> Result<(), StatusError> {
    let call = Call {
        core: core.clone(),
        resource: resource.clone(),
        path: route::Path { namespace: entry.namespace().map(str::to_owned), ..route::Path::default() },
        verb: "delete",
        method: http::Method::DELETE,
        uri: http::Uri::default(),
        headers: http::HeaderMap::new(),
        query: Default::default(),
        user: Arc::default(),
        view: View::JSON,
        record: Arc::default(),
    };
    let step = Step { is_admitted: true, ..Step::new(Operation::Delete, entry.name(), false) };
    match run_or_discard(&call, step, &DeleteOptions::default()).await {
        Err(error) if !error.is(Reason::NotFound) => Err(error),
        _ => Ok(()),
    }
}

/// From the body, else from the query.
fn options(call: &Call, bytes: &Bytes) -> Result<DeleteOptions, StatusError> {
    let mut options = DeleteOptions::default();
    if !bytes.is_empty() {
        let json = body::json(call, bytes)?;
        call.record.sent(None, || serde_json::from_slice(&json).unwrap_or_default());
        options = DeleteOptions::decode(&json)
            .map_err(|e| StatusError::bad_request(format!("DeleteOptions in version \"v1\" cannot be handled as a DeleteOptions: {e}")))?;
    } else {
        options.grace_period_seconds = call.query.number("gracePeriodSeconds")?;
        options.propagation_policy = call.query.text("propagationPolicy").map(str::to_owned);
        options.orphan_dependents = call.query.has("orphanDependents").then(|| call.query.flag("orphanDependents"));
    }
    if !call.core.features.has(Gate::AllowUnsafeMalformedObjectDeletion) {
        options.ignore_store_read_error_with_cluster_breaking_potential = None;
    }
    check_options(call, &options)?;
    let is_silent = options.propagation_policy.is_none() && options.orphan_dependents.is_none();
    if is_silent && (call.info().group, call.info().resource) == ("batch", "jobs") {
        call.record.warn([PODS_STAY.to_owned()]);
    }
    Ok(options)
}

/// Upstream: ValidateDeleteOptions in apimachinery/pkg/apis/meta/v1/validation.
fn check_options(call: &Call, options: &DeleteOptions) -> Result<(), StatusError> {
    let mut errors = api::FieldErrors::default();
    let path = api::Path::new("propagationPolicy");
    let policy = options.propagation_policy.as_deref();
    if policy.is_some() && options.orphan_dependents.is_some() {
        errors.invalid(&path, policy.unwrap_or_default(), "orphanDependents and deletionPropagation cannot be both set");
    }
    if let Some(policy) = policy.filter(|p| !matches!(*p, "Foreground" | "Background" | "Orphan")) {
        errors.not_supported(&path, policy, &["Foreground", "Background", "Orphan", "nil"]);
    }
    undecodable::check_options(call, options, &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(invalid(call, &errors)) }
}

pub enum Deleted {
    /// It stays until finalizers or grace are over.
    Marked(Entry),
    /// With its uid.
    Gone(Entry, String),
}

async fn run_or_discard(call: &Call, step: Step<'_>, options: &DeleteOptions) -> Result<Deleted, StatusError> {
    if undecodable::is_forced(options) {
        return Box::pin(undecodable::force(call, step, options)).await.map(|entry| Deleted::Gone(entry, String::new()));
    }
    match run(call, step, options).await {
        Err(error) if error.code() == 500 => {
            Box::pin(undecodable::delete(call, step, options)).await?.map(|entry| Deleted::Gone(entry, String::new())).ok_or(error)
        }
        done => done,
    }
}

/// Runs every stage of one delete.
async fn delete_one(call: &Call, name: &str, options: &DeleteOptions, dry_run: bool) -> Result<Deleted, StatusError> {
    run_or_discard(call, Step::new(Operation::Delete, name, dry_run), options).await
}

pub async fn run(call: &Call, step: Step<'_>, options: &DeleteOptions) -> Result<Deleted, StatusError> {
    let Step { name, dry_run, .. } = step;
    for _ in 0..ATTEMPTS {
        let entry = get::read(call, name).await?.ok_or_else(|| call.not_found(name))?;
        let object = convert::decode(&call.resource, &entry)?;
        check_preconditions(call, &entry, object.meta(), options)?;
        let object = Draft::new(call.resource.row.clone(), "", object);
        stages::admit(call, Step { delete: Some(options), ..step }, None, Some(&object)).await?;
        let uid = object.meta().uid.clone().unwrap_or_default();
        match plan(call, object.object(), options) {
            Plan::Wait => return Ok(Deleted::Marked(entry)),
            Plan::Mark(marked) => {
                if let Some(entry) = mark(call, &entry, marked, dry_run).await? {
                    return Ok(Deleted::Marked(entry));
                }
            }
            Plan::Remove if dry_run => return Ok(Deleted::Gone(entry, uid)),
            Plan::Remove => {
                let claims = Effects::claims_of(object.object());
                if let Some(revision) = write::remove(call, name, entry.revision, &claims).await? {
                    call.core.effects.released(object.object());
                    return Ok(Deleted::Gone(entry.at(revision), uid));
                }
            }
            Plan::MarkAndRemove(marked) => {
                let marked = match mark(call, &entry, marked, dry_run).await {
                    // A pod at the datastore's size limit has no room for the marks, and must still be deletable.
                    Err(error) if error.is(Reason::RequestEntityTooLarge) => Some(entry),
                    marked => marked?,
                };
                if let Some(entry) = marked {
                    return if dry_run { Ok(Deleted::Gone(entry, uid)) } else { remove_marked(call, entry, uid).await };
                }
            }
        }
    }
    Err(conflict(call, name, super::update::MODIFIED))
}

/// Stores the object with its deletion marks. `None`: it has changed meanwhile.
async fn mark(call: &Call, entry: &Entry, mut marked: Box<dyn Object>, dry_run: bool) -> Result<Option<Entry>, StatusError> {
    let owners = kinds::apply::take_owners(marked.as_mut());
    let value = write::encode(call, marked.as_ref(), owners.as_ref()).await?;
    if dry_run {
        return write::unwritten(call, entry.name(), value, entry.revision).map(Some);
    }
    let claims = Claims::default();
    let mut put = write::put(call, entry.name(), value, entry.revision, &claims).await;
    if put.as_ref().is_err_and(|error| error.is(Reason::RequestEntityTooLarge)) {
        // Dropping managedFields makes room for the marks.
        put = write::put(call, entry.name(), write::encode(call, marked.as_ref(), None).await?, entry.revision, &claims).await;
    }
    Ok(match put? {
        Put::Stored(entry) => Some(entry),
        Put::Changed | Put::Claimed => None,
    })
}

/// Its kubelet has seen the marks too, and may write a status or remove it first. No finalizer can be added any more.
async fn remove_marked(call: &Call, mut entry: Entry, uid: String) -> Result<Deleted, StatusError> {
    let name = &entry.name().to_owned();
    for _ in 0..ATTEMPTS {
        if let Some(revision) = write::remove(call, name, entry.revision, &Claims::default()).await? {
            return Ok(Deleted::Gone(entry.at(revision), uid));
        }
        match get::read(call, name).await? {
            Some(now) if convert::decode(&call.resource, &now)?.meta().uid.as_ref() == Some(&uid) => entry = now,
            _ => return Ok(Deleted::Gone(entry, uid)),
        }
    }
    Err(conflict(call, name, super::update::MODIFIED))
}

fn check_preconditions(call: &Call, entry: &Entry, meta: &ObjectMeta, options: &DeleteOptions) -> Result<(), StatusError> {
    let Some(wanted) = &options.preconditions else { return Ok(()) };
    let refuse = |cause: &str| Err(StatusError::conflict(call.info().group, call.info().kind, entry.name(), cause));
    let uid = meta.uid.as_deref().unwrap_or_default();
    if let Some(seen) = wanted.uid.as_deref().filter(|seen| *seen != uid) {
        let cause = format!(
            "the UID in the precondition ({seen}) does not match the UID in record ({uid}). The object might have been deleted and then recreated"
        );
        return refuse(&cause);
    }
    let version = entry.revision.to_string();
    if let Some(seen) = wanted.resource_version.as_deref().filter(|seen| *seen != version) {
        let cause = format!(
            "the ResourceVersion in the precondition ({seen}) does not match the ResourceVersion in record ({version}). The object might have been modified"
        );
        return refuse(&cause);
    }
    Ok(())
}

enum Plan {
    /// It is on its way out already.
    Wait,
    /// To be stored so, with its deletion marks.
    Mark(Box<dyn Object>),
    Remove,
    /// A pod goes at once, but with its marks: by them watchers tell a deletion from a loss, and its kubelet knows that there is no grace.
    MarkAndRemove(Box<dyn Object>),
}

/// What a delete does to the object.
fn plan(call: &Call, object: &dyn Object, options: &DeleteOptions) -> Plan {
    let mut marked = object.clone_object();
    if let Some(namespace) = marked.get_mut::<Namespace>() {
        let held = namespace.spec.as_ref().is_some_and(|s| s.finalizers.as_ref().is_some_and(|f| !f.is_empty()));
        if held && namespace.metadata.deletion_timestamp.is_some() {
            return Plan::Wait;
        }
        if held {
            namespace.status.get_or_insert_default().phase = Some("Terminating".into());
        }
    }
    if marked.meta().deletion_timestamp.is_none() {
        call.resource.row.prepare_delete(marked.as_mut(), &write::now());
    }
    if call.core.options.enable_garbage_collector {
        set_finalizers(call, marked.meta_mut(), options);
    }
    let held = write::is_held(marked.as_ref());
    let grace = if call.info().graceful_delete { grace_s(object, options) } else { None };
    let meta = marked.meta_mut();
    if let (Some(grace), Some(deletion)) = (grace, &meta.deletion_timestamp) {
        // A second delete may only shorten what the first one granted.
        match (options.grace_period_seconds, meta.deletion_grace_period_seconds) {
            (_, None) => {}
            (Some(_), Some(granted)) if grace < granted => {
                let (end, now) = (shift(deletion, grace - granted), write::now());
                let is_past = end.as_ref().is_some_and(|end| end.0 < now.0);
                meta.deletion_timestamp = if is_past { Some(now) } else { end };
                meta.deletion_grace_period_seconds = Some(if is_past { grace.min(1) } else { grace });
            }
            (_, Some(granted)) if granted > 0 => return Plan::Wait,
            _ => {}
        }
    } else if let Some(grace) = grace {
        let now = write::now();
        meta.deletion_timestamp = shift(&now, grace);
        meta.deletion_grace_period_seconds = Some(grace);
        meta.generation = meta.generation.filter(|g| *g > 0).map(|g| g + 1);
    } else if held && meta.deletion_timestamp.is_none() {
        meta.deletion_timestamp = Some(write::now());
        meta.deletion_grace_period_seconds = object.get::<Namespace>().is_none().then_some(0);
        meta.generation = meta.generation.filter(|g| *g > 0).map(|g| g + 1);
    }
    let waits = held || grace.is_some() && marked.meta().deletion_grace_period_seconds.unwrap_or(0) > 0;
    if !waits {
        // The delete by which a kubelet ends each pod tells nobody anything new, and is spared a write.
        let is_known = object.meta().deletion_timestamp.is_some() && (is_over(object) || call.user.is_in("system:nodes"));
        return if grace.is_none() || is_known { Plan::Remove } else { Plan::MarkAndRemove(marked) };
    }
    let unchanged = marked.meta() == object.meta() && marked.to_value() == object.to_value();
    if unchanged { Plan::Wait } else { Plan::Mark(marked) }
}

fn shift(time: &Time, seconds: i64) -> Option<Time> {
    time.0.checked_add(jiff::SignedDuration::from_secs(seconds)).ok().map(Time)
}

fn is_over(object: &dyn Object) -> bool {
    let phase = object.get::<Pod>().and_then(|pod| pod.status.as_ref()?.phase.as_deref());
    matches!(phase, Some("Failed" | "Succeeded"))
}

/// How long a pod may take to go (podStrategy.CheckGracefulDelete in registry/core/pod/strategy.go).
fn grace_s(object: &dyn Object, options: &DeleteOptions) -> Option<i64> {
    let pod = object.get::<Pod>()?;
    let spec = pod.spec.as_ref();
    let asked = options.grace_period_seconds.or(spec.and_then(|s| s.termination_grace_period_seconds)).unwrap_or(0);
    let is_bound = spec.and_then(|s| s.node_name.as_deref()).is_some_and(|n| !n.is_empty());
    Some(match asked {
        _ if !is_bound || is_over(object) => 0,
        negative if negative < 0 => 1,
        seconds => seconds,
    })
}

/// The garbage collector's finalizers, as the propagation policy wants them (deletionFinalizersForGarbageCollection).
fn set_finalizers(call: &Call, meta: &mut ObjectMeta, options: &DeleteOptions) {
    let had = |name: &str| meta.finalizers.as_ref().is_some_and(|f| f.iter().any(|x| x == name));
    let info = call.info();
    // batch/v1 jobs and replication controllers orphan by default, for old clients.
    let orphans_by_default = matches!((info.group, info.resource), ("batch", "jobs") | ("", "replicationcontrollers"));
    let (orphan, foreground) = match (options.propagation_policy.as_deref(), options.orphan_dependents) {
        (Some("Orphan"), _) | (None, Some(true)) => (true, false),
        (Some("Foreground"), _) => (false, true),
        (Some(_), _) | (None, Some(false)) => (false, false),
        (None, None) if had(ORPHAN) || had(FOREGROUND) => (had(ORPHAN), had(FOREGROUND)),
        (None, None) => (orphans_by_default, false),
    };
    let mut finalizers = meta.finalizers.take().unwrap_or_default();
    finalizers.retain(|name| name != ORPHAN && name != FOREGROUND);
    for (wanted, name) in [(orphan, ORPHAN), (foreground, FOREGROUND)] {
        if wanted {
            finalizers.push(name.to_owned());
        }
    }
    meta.finalizers = (!finalizers.is_empty()).then_some(finalizers);
}
