//! Deletes the objects of a deleted definition, then lets it go (apiextensions-apiserver/pkg/controller/finalizer/crd_finalizer.go).

use std::sync::Arc;

use api::StatusError;
use client::Api;
use futures::{FutureExt, StreamExt, TryStreamExt};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kinds::rows::apiextensions::CLEANUP_FINALIZER;
use kube::api::PostParams;

use super::naming::{Moment, set};
use crate::pipeline::{Core, purge};

/// So many objects are deleted in one step, while other definitions wait, and so many of them at once.
const STEP: usize = 1000;
const AT_ONCE: usize = 16;

pub fn is_due(definition: &CustomResourceDefinition) -> bool {
    let finalizers = definition.metadata.finalizers.iter().flatten();
    definition.metadata.deletion_timestamp.is_some() && finalizers.into_iter().any(|name| name == CLEANUP_FINALIZER)
}

/// Whether the definition is free to go; otherwise its condition says why not.
pub async fn step(
    core: &Arc<Core>,
    api: &Api<CustomResourceDefinition>,
    mut definition: CustomResourceDefinition,
) -> Result<bool, kube::Error> {
    let name = super::name_of(&definition).to_owned();
    let (value, reason, message) = match delete_objects(core, &name).await {
        Ok(0) => ("False", "InstanceDeletionCompleted", "removed all instances".to_owned()),
        Ok(_) => ("True", "InstanceDeletionInProgress", "CustomResource deletion is in progress".to_owned()),
        Err(error) => ("True", "InstanceDeletionFailed", format!("could not issue all deletes: {}", error.message())),
    };
    let status = definition.status.get_or_insert_default();
    // Not for another message alone: each write is a reason to try again at once.
    if !status.conditions.iter().flatten().any(|condition| condition.reason.as_deref() == Some(reason)) {
        set(status, "Terminating", value, reason, &message, &Moment { now: super::now(), generation: definition.metadata.generation });
        definition = api.replace_status(&name, &PostParams::default(), &definition).await?;
    }
    if value == "True" {
        return Ok(false);
    }
    definition.metadata.finalizers.get_or_insert_default().retain(|name| name != CLEANUP_FINALIZER);
    api.replace(&name, &PostParams::default(), &definition).await?;
    Ok(true)
}

/// How many there were. Not by their path: no version may be served any more, or somebody else may answer there.
async fn delete_objects(core: &Arc<Core>, name: &str) -> Result<usize, StatusError> {
    core.cache.main().reach_newest().await?;
    let Some(resource) = core.table.stored(name) else { return Ok(0) };
    let Some(collection) = &resource.collection else { return Ok(0) };
    if let Some(cause) = collection.unreadable(|_| true) {
        return Err(StatusError::internal(cause));
    }
    let count = collection.size().0;
    let (found, _) = collection.list("", "", |entry| !entry.is_being_deleted(), STEP);
    let deletes: Vec<_> = found.iter().map(|entry| purge(core, &resource, entry).boxed()).collect();
    let mut deletes = futures::stream::iter(deletes).buffered(AT_ONCE);
    while deletes.try_next().await?.is_some() {}
    Ok(count)
}
