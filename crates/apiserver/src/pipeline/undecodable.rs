//! Stored objects that do not decode: the error that names them, and their deletion (upstream: registry/generic/registry/corrupt_obj_deleter.go).

use api::meta::v1::DeleteOptions;
use api::{FieldErrors, Path, StatusError};
use bytes::Bytes;
use store::{KeyRange, Kv, RangeRequest};

use super::call::Call;
use super::stages::Step;
use super::update::{MODIFIED, conflict};
use super::{select, write};
use crate::cache::{Entry, is_unreadable, store_error};
use crate::changes::UNSAFE_DELETE_IN_STORAGE;
use crate::effects::Claims;
use crate::table::Resource;

const OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";
const VERB: &str = "unsafe-delete-ignore-read-errors";

/// One such object fails a whole list, so the error must say which it is.
pub fn error(resource: &Resource, entry: &Entry, cause: impl std::fmt::Display) -> StatusError {
    let (kind, key) = (resource.info().kind, &entry.key);
    StatusError::internal(format!("the stored {kind} {key} cannot be decoded: {cause}. A cluster administrator can delete it by name"))
}

pub fn is_forced(options: &DeleteOptions) -> bool {
    options.ignore_store_read_error_with_cluster_breaking_potential == Some(true)
}

pub fn check_options(call: &Call, options: &DeleteOptions, errors: &mut FieldErrors) {
    if !is_forced(options) {
        return;
    }
    let others = [
        ("dryRun", options.dry_run.iter().flatten().next().is_some() && !call.core.features.includes(UNSAFE_DELETE_IN_STORAGE)),
        ("propagationPolicy", options.propagation_policy.is_some()),
        ("orphanDependents", options.orphan_dependents.is_some()),
        ("gracePeriodSeconds", options.grace_period_seconds.is_some()),
        ("preconditions", options.preconditions.is_some()),
    ];
    for (other, _) in others.iter().filter(|(_, is_set)| *is_set) {
        errors.invalid(&Path::new(OPTION), true, &format!("cannot be set together with .{other}"));
    }
    if errors.is_empty() && call.verb == "deletecollection" {
        errors.invalid(&Path::new(OPTION), true, "is not allowed with DELETECOLLECTION, try again after removing the option");
    }
}

/// A delete with the option, which must leave a readable object alone.
pub async fn force(call: &Call, step: Step<'_>, options: &DeleteOptions) -> Result<Entry, StatusError> {
    call.authorize_also(VERB).await?;
    if let Some(deleted) = delete(call, Step { is_admitted: true, ..step }, options).await? {
        return Ok(deleted);
    }
    if call.core.features.includes(UNSAFE_DELETE_IN_STORAGE) {
        let storage = format!("StorageError: invalid object, Code: 4, Key: {}, ResourceVersion: 0", call.key(step.name));
        let cause = "unsafe deletion is not allowed because the object is decodable from storage";
        return Err(conflict(call, step.name, &format!("{storage}, AdditionalErrorMsg: {cause}")));
    }
    let mut errors = FieldErrors::default();
    errors.invalid(&Path::new(OPTION), true, "is exclusively used to delete corrupt object(s), try again by removing this option");
    Err(StatusError::invalid(call.info().group, call.info().resource, step.name, &errors))
}

/// Removes the object if it does not decode. Finalizers and admission are skipped, hence the extra verb. `None`: this way of deleting does not apply.
pub async fn delete(call: &Call, step: Step<'_>, options: &DeleteOptions) -> Result<Option<Entry>, StatusError> {
    let (name, collection) = (step.name, select::collection(call)?);
    let key = call.key(name);
    let found = call.source()?.storage.range(RangeRequest::new(KeyRange::one(key.clone()))).await.map_err(|error| store_error(&error))?;
    let Some(kv) = found.kvs.into_iter().next() else { return Err(call.not_found(name)) };
    if collection.row.decode(&kv.value).is_ok() && collection.entry(name, kv.mod_revision, kv.value.clone()).is_ok() {
        return Ok(None);
    }
    // The right encryption key would bring the object back intact, and preconditions cannot be checked.
    if !is_forced(options) && (is_unreadable(&kv.value) || options.preconditions.is_some()) {
        return Ok(None);
    }
    if !step.is_admitted {
        call.authorize_also(VERB).await?;
    }
    call.record.annotate("apiserver.k8s.io/unsafe-delete-ignore-read-error", "");
    call.record.warn([format!("{name:?} cannot be decoded: its deletion skips finalizers and admission")]);
    if !step.dry_run {
        write::remove(call, name, kv.mod_revision, &Claims::default()).await?.ok_or_else(|| conflict(call, name, MODIFIED))?;
        tracing::warn!(key, user = %call.user.name, "deleted an object that cannot be decoded");
    }
    let metadata = serde_json::json!({"name": name, "namespace": call.namespace()});
    let stub = serde_json::json!({"apiVersion": collection.row.info().api_version(), "kind": call.info().kind, "metadata": metadata});
    write::unwritten(call, name, Bytes::from(stub.to_string()), kv.mod_revision).map(Some)
}
