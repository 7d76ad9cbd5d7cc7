//! Keeps the APIServices: makes those of this server, and looks after the servers of the others.

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Service;
use api::discovery::v1::EndpointSlice;
use api::meta::v1::ObjectMeta;
use client::Api;
use futures::future::join_all;
use hashbrown::HashMap;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::Client;
use kube::api::{DeleteParams, PostParams};
use parking_lot::Mutex;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::ask::offer_of;
use super::availability::{self, Verdict};
use super::registration::{self, Step};
use super::{Aggregation, Extension, Loss};

/// Servers are asked again after this time, though nothing changed that this one could see.
const RECHECK: Duration = Duration::from_secs(30);
/// The same for those that did not answer.
const RETRY: Duration = Duration::from_secs(2);
/// Many changes at once are one reason to look.
const SETTLE: Duration = Duration::from_millis(100);

/// Ends when the server does.
pub async fn keep(client: Client, aggregation: Arc<Aggregation>) {
    let objects = &aggregation.objects;
    let api: Api<APIService> = Api::all(client.clone());
    let (Some(mut services), Some(mut definitions)) = (objects.subscribe::<APIService>(), objects.subscribe::<CustomResourceDefinition>())
    else {
        return;
    };
    let (Some(mut targets), Some(mut slices)) = (objects.subscribe::<Service>(), objects.subscribe::<EndpointSlice>()) else { return };
    let answered = Answered::default();
    loop {
        for receiver in [&mut services, &mut definitions, &mut targets, &mut slices] {
            receiver.mark_unchanged();
        }
        let published = super::trust::publish(&client, &super::trust::data(&aggregation.trust)).await;
        let is_published = published
            .inspect_err(
                |error| tracing::debug!(%error, "cannot publish ConfigMap kube-system/extension-apiserver-authentication; retrying"),
            )
            .is_ok();
        let is_done = register(&api, &aggregation).await && is_published;
        let extensions = aggregation.extensions();
        let looked_after = join_all(extensions.iter().map(|extension| look_after(&api, &aggregation, extension, &answered))).await;
        let wait = if is_done && looked_after.into_iter().all(|is_well| is_well) { RECHECK } else { RETRY };
        // Where nobody else serves anything, the coming and going of pods is no reason to look.
        let others = async {
            if extensions.is_empty() {
                return std::future::pending::<()>().await;
            }
            tokio::select! {
                () = changed(&mut targets) => {}
                () = changed(&mut slices) => {}
                () = tokio::time::sleep(wait) => {}
            }
        };
        let retry = async { if is_done { std::future::pending::<()>().await } else { tokio::time::sleep(RETRY).await } };
        tokio::select! {
            () = changed(&mut services) => {}
            () = changed(&mut definitions) => {}
            () = others => {}
            () = retry => {}
        }
        tokio::time::sleep(SETTLE).await;
    }
}

/// Of each server that answered: what it was found by, and when.
type Answered = Mutex<HashMap<String, (Vec<i64>, Instant)>>;

async fn changed(receiver: &mut Receiver<()>) {
    if receiver.changed().await.is_err() {
        std::future::pending().await
    }
}

/// Makes this server's own APIServices as they should be; whether all is done.
async fn register(api: &Api<APIService>, aggregation: &Aggregation) -> bool {
    let existing = aggregation.objects.list::<APIService>(None);
    let mut is_done = true;
    for step in registration::plan(&aggregation.objects.rows(), &existing) {
        let done = match &step {
            Step::Create(service) => api.create(&PostParams::default(), service).await.map(drop),
            Step::Update(service) => {
                api.replace(service.metadata.name.as_deref().unwrap_or_default(), &PostParams::default(), service).await.map(drop)
            }
            Step::Delete(name) => api.delete(name, &DeleteParams::default()).await.map(drop),
        };
        is_done &= done.inspect_err(|error| tracing::debug!(%error, "cannot reconcile an APIService yet")).is_ok();
    }
    for service in existing.iter().filter(|service| service.spec.as_ref().is_some_and(|spec| spec.service.is_none())) {
        is_done &= tell(api, service, &availability::local()).await;
    }
    is_done
}

/// Writes the condition where it is new.
async fn tell(api: &Api<APIService>, service: &APIService, verdict: &Verdict) -> bool {
    let Some(changed) = availability::judged(service, verdict, &crate::definitions::now()) else { return true };
    let name = service.metadata.name.as_deref().unwrap_or_default();
    let done = api.replace_status(name, &PostParams::default(), &changed).await;
    done.inspect_err(|error| tracing::debug!(apiservice = name, %error, "cannot write the APIService's condition yet")).is_ok()
}

/// Whether the server answered and that is written down.
async fn look_after(api: &Api<APIService>, aggregation: &Aggregation, extension: &Extension, answered: &Answered) -> bool {
    let objects = &aggregation.objects;
    let Some(service) = objects.get::<APIService>(None, &extension.name) else { return true };
    let Some(wanted) = service.spec.as_ref().and_then(|spec| spec.service.as_ref()) else { return true };
    let (namespace, name) = (wanted.namespace.as_deref().unwrap_or_default(), wanted.name.as_deref().unwrap_or_default());
    let target = objects.get::<Service>(Some(namespace), name);
    let is_its = |entry: &crate::cache::Entry| entry.label("kubernetes.io/service-name").is_some_and(|label| label == name);
    let slices = objects.entries::<EndpointSlice>(Some(namespace), is_its);
    let revision = |meta: &ObjectMeta| meta.resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or(0);
    let mut found_by = vec![revision(&service.metadata), target.as_deref().map_or(0, |target| revision(&target.metadata))];
    found_by.extend(slices.iter().map(|entry| entry.revision));
    let is_recent = |(known, at): &(Vec<i64>, Instant)| *known == found_by && at.elapsed() < RECHECK;
    if answered.lock().get(&extension.name).is_some_and(is_recent) {
        return true;
    }
    let slices: Vec<EndpointSlice> = slices.iter().filter_map(|entry| objects.decode_entry(entry)).collect();
    let verdict = match availability::without_asking(wanted, target.as_deref(), &slices) {
        Some(verdict) => {
            aggregation.note(&extension.name, None);
            verdict
        }
        None => match offer_of(extension).await {
            Ok(offer) => {
                aggregation.note(&extension.name, Some(offer));
                availability::passed()
            }
            Err(cause) => {
                aggregation.note(&extension.name, None);
                ("False", "FailedDiscoveryCheck", cause)
            }
        },
    };
    if verdict.0 != "True" && availability::is_available(&service) {
        aggregation.losses.get_or_create(&Loss { name: extension.name.clone(), reason: verdict.1 }).inc();
    }
    let is_well = tell(api, &service, &verdict).await && verdict.0 == "True";
    if is_well {
        answered.lock().insert(extension.name.clone(), (found_by, base::clock::monotonic()));
    }
    is_well
}
