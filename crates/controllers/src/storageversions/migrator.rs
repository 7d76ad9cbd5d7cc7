//! storage-version-migrator-controller: writes all objects of a resource once, without a change, so that the store has them in the form of today: another
//! version, another key (pkg/controller/storageversionmigrator).

use std::time::Duration;

use api::meta::v1::{Condition, Time};
use api::storagemigration::v1beta1::StorageVersionMigration;
use client::{Api, Client, Informer, ResourceExt, WorkQueue};
use jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::definition;
use crate::changes;
use crate::common::discovery::{self, Resource};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};

const MANAGER: &str = "storage-version-migrator-controller";
/// A resource that was defined just now may not be served yet.
const PATIENCE_SECONDS: i64 = 60;
const PAGE: u32 = 500;

const RUNNING: (&str, &str) = ("Running", "StorageVersionMigrationInProgress");
const SUCCEEDED: (&str, &str) = ("Succeeded", "StorageVersionMigrationSucceeded");
const FAILED: (&str, &str) = ("Failed", "StorageVersionMigrationFailed");

pub struct Migrator {
    migrations: Informer<StorageVersionMigration>,
    client: Client,
    updates_definitions: bool,
}

/// With the condition on, and `Running` off when the work has ended.
fn conditions(old: &[Condition], (kind, reason): (&str, &str), message: &str, generation: Option<i64>, now: Timestamp) -> Vec<Condition> {
    let condition = |kind: &str, status: &str, reason: &str, message: &str| Condition {
        type_: kind.into(),
        status: status.into(),
        reason: reason.into(),
        message: message.into(),
        observed_generation: generation,
        last_transition_time: Time(now),
    };
    let mut new: Vec<Condition> = old.iter().filter(|known| known.type_ != kind && known.type_ != RUNNING.0).cloned().collect();
    if kind != RUNNING.0 {
        new.push(condition(RUNNING.0, "False", reason, message));
    }
    new.push(condition(kind, "True", reason, message));
    new
}

fn is_over(migration: &StorageVersionMigration) -> bool {
    let conditions = migration.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|known| (known.type_ == SUCCEEDED.0 || known.type_ == FAILED.0) && known.status == "True")
}

impl Migrator {
    pub fn new(context: &Context) -> Self {
        Self {
            migrations: context.informer(),
            client: context.client(MANAGER),
            updates_definitions: context.features.includes(changes::MIGRATION_UPDATES_CRD),
        }
    }

    async fn report(&self, migration: StorageVersionMigration, to: (&str, &str), message: &str) -> Result<StorageVersionMigration> {
        let mut migration = migration;
        let status = migration.status.get_or_insert_default();
        let old = status.conditions.take().unwrap_or_default();
        status.conditions = Some(conditions(&old, to, message, migration.metadata.generation, base::clock::now()));
        let name = migration.metadata.name.clone().unwrap_or_default();
        Ok(Api::all(self.client.clone()).replace_status(&name, &PostParams::default(), &migration).await?)
    }

    /// Page by page. An object that changed meanwhile was written by that.
    async fn rewrite(&self, resource: &Resource) -> Result<()> {
        let mut page = ListParams::default().limit(PAGE);
        loop {
            let list = resource.everywhere(&self.client).list(&page).await?;
            for object in list.items {
                let meta = object.metadata;
                let (name, namespace) = (meta.name.unwrap_or_default(), meta.namespace.unwrap_or_default());
                // Applying it would need the permission to create an object that has been deleted meanwhile.
                let same = Patch::Merge(json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}}));
                let written =
                    resource.in_namespace(&self.client, &namespace).patch(&name, &PatchParams::default(), &same).await.map_err(Error::from);
                match written {
                    Err(error) if !error.is_conflict() && !error.is_not_found() => return Err(error),
                    _ => {}
                }
            }
            match list.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => page = ListParams::default().limit(PAGE).continue_token(&token),
                None => return Ok(()),
            }
        }
    }

    async fn migrate(&self, mut migration: StorageVersionMigration) -> Result<Next> {
        let wanted = &migration.spec.as_ref().map(|spec| spec.resource.clone()).unwrap_or_default();
        let known = discovery::resources(&self.client).await?;
        let Some(resource) = known.iter().find(|known| known.api.group == wanted.group && known.api.plural == wanted.resource) else {
            let age = migration.metadata.creation_timestamp.as_ref().map_or(0, |made| base::clock::now().as_second() - made.0.as_second());
            if age < PATIENCE_SECONDS {
                return Ok(Next::After(Duration::from_secs(10)));
            }
            self.report(migration, FAILED, "resource not found").await?;
            return Ok(Next::Done);
        };
        let status = migration.status.get_or_insert_default();
        if status.resource_version.is_none() && resource.can("list") {
            status.resource_version =
                resource.everywhere(&self.client).list(&ListParams::default().limit(1)).await?.metadata.resource_version;
        }
        let migration = self.report(migration, RUNNING, "").await?;
        let definition = match self.updates_definitions {
            true => definition::begin(&self.client, &resource.title(), &migration.name_any()).await?,
            false => None,
        };
        let (end, message) = match self.rewrite(resource).await {
            Ok(()) => (SUCCEEDED, String::new()),
            Err(Error::Api(kube::Error::Api(status))) if !matches!(status.code, 410 | 429 | 500..) => {
                (FAILED, format!("migration encountered unhandled error: {}", status.message))
            }
            Err(transient) => return Err(transient),
        };
        if let Some(before) = definition {
            definition::finish(&self.client, &before, end == SUCCEEDED).await?;
        }
        self.report(migration, end, &message).await?;
        Ok(Next::Done)
    }
}

impl Controller for Migrator {
    type Key = String;

    fn name(&self) -> &'static str {
        MANAGER
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        let on = queue.clone();
        self.migrations.on_change(move |delta| {
            // The spec is immutable, and a status update of our own must not cut a retry's backoff short.
            if delta.old().is_none() && delta.current().is_some_and(|migration| !is_over(migration)) {
                on.add(delta.object().metadata.name.clone().unwrap_or_default());
            }
        });
    }

    async fn synced(&self) {
        self.migrations.synced().await;
    }

    async fn reconcile(&self, key: &String) -> Result<Next> {
        // The cache may not know yet that it is over. The role allows list, but not get.
        let by_name = ListParams::default().fields(&format!("metadata.name={key}"));
        match Api::<StorageVersionMigration>::all(self.client.clone()).list(&by_name).await?.items.pop() {
            Some(migration) if !is_over(&migration) => self.migrate(migration).await,
            _ => Ok(Next::Done),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_follow_the_work() {
        let shown = |conditions: &[Condition]| conditions.iter().map(|one| format!("{}={}", one.type_, one.status)).collect::<Vec<_>>();
        let running = conditions(&[], RUNNING, "", Some(1), Timestamp::UNIX_EPOCH);
        assert_eq!(shown(&running), ["Running=True"]);
        let ended = conditions(&running, SUCCEEDED, "", Some(1), Timestamp::UNIX_EPOCH);
        assert_eq!(shown(&ended), ["Running=False", "Succeeded=True"]);
        let migration = |conditions: &[Condition]| {
            serde_json::from_value::<StorageVersionMigration>(json!({"status": {"conditions": conditions}})).unwrap()
        };
        assert!(!is_over(&migration(&running)) && is_over(&migration(&ended)));
    }
}
