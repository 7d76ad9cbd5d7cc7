//! Records a migration in the status of its CustomResourceDefinition, so that an old version can be removed afterwards.

use std::time::Duration;

use api::meta::v1::Time;
use client::{Api, Client, ResourceExt};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, CustomResourceDefinitionCondition};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::frame::Result;

/// Time for all API servers to adopt a storage version that has just changed. Before that they would not rewrite any object.
const PROPAGATION: Duration = Duration::from_secs(5);
const MIGRATING: &str = "StorageMigrating";

/// Returns the definition as it is when the migration starts, or `None` for a built-in resource.
pub async fn begin(client: &Client, resource: &str, migration: &str) -> Result<Option<CustomResourceDefinition>> {
    let Some(definition) = Api::all(client.clone()).get_opt(resource).await? else { return Ok(None) };
    let definition = report(client, definition, "True", "MigrationRunning", &format!("Migration {migration} is running")).await?;
    tokio::time::sleep(PROPAGATION).await;
    Ok(Some(definition))
}

pub async fn finish(client: &Client, before: &CustomResourceDefinition, has_succeeded: bool) -> Result<()> {
    let Some(mut now) = Api::<CustomResourceDefinition>::all(client.clone()).get_opt(&before.name_any()).await? else { return Ok(()) };
    let (reason, message) = if !has_succeeded {
        ("MigrationFailed", "The migration has failed")
    } else if (now.uid(), now.metadata.generation) != (before.uid(), before.metadata.generation) {
        ("MigrationSucceeded", "The migration has succeeded but the stored versions have not been updated due to a generation mismatch")
    } else {
        let stored = now.spec.versions.iter().filter(|version| version.storage).map(|version| version.name.clone());
        now.status.get_or_insert_default().stored_versions = Some(stored.collect());
        ("MigrationSucceeded", "The migration has succeeded and the stored versions have been updated")
    };
    report(client, now, "False", reason, message).await.map(drop)
}

async fn report(
    client: &Client,
    mut definition: CustomResourceDefinition,
    status: &str,
    reason: &str,
    message: &str,
) -> Result<CustomResourceDefinition> {
    let conditions = definition.status.get_or_insert_default().conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != MIGRATING);
    conditions.push(CustomResourceDefinitionCondition {
        type_: MIGRATING.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_transition_time: Some(Time(base::clock::now())),
        observed_generation: definition.metadata.generation,
    });
    let patch = json!({"metadata": {"resourceVersion": definition.metadata.resource_version}, "status": definition.status});
    Ok(Api::all(client.clone()).patch_status(&definition.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?)
}
