//! Keeps the status of definitions: establishes them, and has those emptied that are deleted.

use std::sync::Arc;
use std::time::Duration;

use api::meta::v1::ObjectMeta;
use client::Api;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use kube::api::PostParams;

use super::{finalize, name_of, naming};
use crate::cache::{Entry, Objects};
use crate::pipeline::Core;

/// What could not be done is tried again after this time, though nothing changed.
const RETRY: Duration = Duration::from_secs(1);

/// Ends when the server does.
pub async fn keep(client: Client, core: Arc<Core>) {
    let objects = &core.objects;
    let Some(mut changes) = objects.subscribe::<CustomResourceDefinition>() else { return };
    let api: Api<CustomResourceDefinition> = Api::all(client);
    let mut all = Vec::new();
    loop {
        changes.mark_unchanged();
        let entries;
        (entries, all) = outlines(objects, &all);
        let mut is_done = true;
        for (at, entry) in entries.iter().enumerate() {
            let definition = all[at].clone();
            let whole = || objects.decode_entry::<CustomResourceDefinition>(entry).unwrap_or_default();
            let done = match naming::plan(&definition, &all, super::now()) {
                _ if finalize::is_due(&definition) => finalize::step(&core, &api, whole()).await,
                None => Ok(true),
                status => {
                    let wanted = CustomResourceDefinition { status, ..whole() };
                    let written = api.replace_status(name_of(&definition), &PostParams::default(), &wanted).await;
                    // Its names are taken for the next one, though the cache may not know yet.
                    written.map(|written| all[at] = outline(written)).map(|()| true)
                }
            };
            is_done &= done.unwrap_or_else(|error| {
                tracing::debug!(definition = name_of(&definition), %error, "cannot reconcile a CRD yet");
                false
            });
        }
        drop(entries);
        if is_done {
            if changes.changed().await.is_err() {
                return;
            }
        } else {
            // Either is a reason to look again.
            _ = tokio::time::timeout(RETRY, changes.changed()).await;
        }
    }
}

type Outline = Arc<CustomResourceDefinition>;

/// All definitions in the order of their names. Only those are decoded that are newer than what is known: there may be a thousand, of a megabyte each.
fn outlines(objects: &Objects, known: &[Outline]) -> (Vec<Arc<Entry>>, Vec<Outline>) {
    let revision = |known: &Outline| known.metadata.resource_version.as_deref().and_then(|text| text.parse::<i64>().ok());
    let pair = |entry: Arc<Entry>| {
        let found = known.binary_search_by(|known| name_of(known).cmp(entry.name())).ok().map(|at| &known[at]);
        let found = found.filter(|found| revision(found) >= Some(entry.revision)).cloned();
        let found = found.or_else(|| objects.decode_entry(&entry).map(outline))?;
        Some((entry, found))
    };
    objects.entries::<CustomResourceDefinition>(None, |_| true).into_iter().filter_map(pair).unzip()
}

/// Without what is large.
fn outline(mut definition: CustomResourceDefinition) -> Outline {
    (definition.spec.versions, definition.spec.conversion) = (Vec::new(), None);
    definition.metadata = ObjectMeta { annotations: None, managed_fields: None, ..definition.metadata };
    Arc::new(definition)
}
