//! Keeps the Endpoints of Services with selectors, for clients that do not know EndpointSlices.

mod plan;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Endpoints, Node, Service};
use client::known::KnownPod;
use client::meta::revision_of;
use client::{Api, Client, Delta, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, PostParams, Preconditions};
use parking_lot::Mutex;

use crate::common::{built_in, services};
use crate::context::Context;
use crate::endpointslice::watch_pods;
use crate::expectations::Expectations;
use crate::frame::{Controller, Error, Next, Result};

const SERVICE_ACCOUNT: &str = "endpoint-controller";
/// How long a worker waits for a cache that is behind before it turns to other keys.
const CATCH_UP: Duration = Duration::from_millis(100);

pub struct EndpointsController {
    services: Informer<Service>,
    pods: Informer<KnownPod>,
    nodes: Informer<Node>,
    endpoints: Informer<Endpoints>,
    client: Client,
    recorder: Recorder,
    written: Expectations,
    /// Services that were seen deleted, with the revision of that, until their Endpoints have been looked at.
    deleted: Arc<Mutex<HashMap<ObjectKey, u64>>>,
}

impl EndpointsController {
    pub fn new(context: &Context) -> Self {
        Self {
            services: context.informer(),
            pods: context.informer(),
            nodes: context.informer(),
            endpoints: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            written: Expectations::default(),
            deleted: Arc::default(),
        }
    }

    /// Endpoints go with the Service of their name, whoever wrote them. The server is asked, not the caches: nobody would make them again.
    async fn follow_deletion(&self, key: &ObjectKey, api: &Api<Endpoints>) -> Result<()> {
        let last = self.deleted.lock().get(key).copied();
        let Some(revision) = last else { return Ok(()) };
        // What was written after the deletion is meant for something else.
        if let Some(endpoints) = api.get_opt(&key.name).await?.filter(|found| revision_of(&found.metadata) < revision)
            && Api::<Service>::namespaced(self.client.clone(), &key.namespace).get_opt(&key.name).await?.is_none()
        {
            delete(api, key, &endpoints).await?;
        }
        let mut deleted = self.deleted.lock();
        if deleted.get(key) == Some(&revision) {
            deleted.remove(key);
        }
        Ok(())
    }
}

/// Only as they were seen.
async fn delete(api: &Api<Endpoints>, key: &ObjectKey, endpoints: &Endpoints) -> Result<()> {
    let only_this = Preconditions { uid: endpoints.metadata.uid.clone(), resource_version: endpoints.metadata.resource_version.clone() };
    match api.delete(&key.name, &DeleteParams::default().preconditions(only_this)).await.map_err(Error::from) {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

impl Controller for EndpointsController {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "endpoints-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let (services, deleted) = (queue.clone(), self.deleted.clone());
        self.services.on_change(move |delta| {
            let key = client::key_of(&**delta.object());
            if let Delta::Deleted(service) = delta {
                deleted.lock().insert(key.clone(), revision_of(&service.metadata));
            }
            services.add(key);
        });
        let endpoints = queue.clone();
        self.endpoints.on_change(move |delta| {
            if let Delta::Deleted(endpoints_object) = delta {
                endpoints.add(client::key_of(&**endpoints_object));
            }
        });
        watch_pods(&self.pods, &self.services, queue);
        built_in::watch(&self.nodes, &self.services, queue);
    }

    async fn synced(&self) {
        self.services.synced().await;
        self.pods.synced().await;
        self.nodes.synced().await;
        self.endpoints.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let revision = self.endpoints.revision();
        if !self.written.seen(key, &self.endpoints) {
            // Changes of Endpoints wake no key, or each write would cost another look at the pods.
            let _either = tokio::time::timeout(CATCH_UP, self.endpoints.seen(revision + 1)).await;
            return Ok(Next::After(Duration::ZERO));
        }
        let api = Api::<Endpoints>::namespaced(self.client.clone(), &key.namespace);
        self.follow_deletion(key, &api).await?;
        let current = self.endpoints.get_key(key);
        let Some(service) = self.services.get_key(key) else {
            // Only what belonged to a Service: others, such as leader election records, are not ours.
            let ours =
                current.filter(|current| current.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(plan::MANAGED_BY)));
            if let Some(endpoints) = ours {
                delete(&api, key, &endpoints).await?;
            }
            return Ok(Next::Done);
        };
        let Some(selector) = services::selector(&service) else { return Ok(Next::Done) };
        let pods = built_in::extend(self.pods.select(&key.namespace, &selector), &service, &self.nodes);
        let Some(new) = plan::plan(&service, &pods, current.as_deref()) else { return Ok(Next::by_size(pods.len())) };
        let written = match current {
            None => api.create(&PostParams::default(), &new).await,
            Some(_) => api.replace(&key.name, &PostParams::default(), &new).await,
        };
        match written.map_err(Error::from) {
            Ok(endpoints) => {
                self.written.changed(key, &endpoints);
                Ok(Next::by_size(pods.len()))
            }
            Err(error) if error.is_namespace_terminating() => Ok(Next::Done),
            Err(error) => {
                if !error.is_conflict() && !error.is_already_exists() {
                    let note = format!("Failed to update endpoint {key}: {error}");
                    self.recorder.event(&client::object_ref(&*service), EventType::Warning, "FailedToUpdateEndpoint", "", note);
                }
                Err(error)
            }
        }
    }
}
