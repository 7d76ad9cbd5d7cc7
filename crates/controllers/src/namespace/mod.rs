//! Empties namespaces that are being deleted and lets them go (pkg/controller/namespace/deletion).

mod plan;

use std::time::Duration;

use api::core::v1::{Namespace, NamespaceCondition, NamespaceStatus};
use api::meta::v1::ObjectMeta;
use client::known::KnownPod;
use client::{Api, Client, Informer, ResourceExt, WorkQueue};
use kube::api::{DeleteParams, ListParams, PostParams};

use self::plan::Round;
use crate::common::discovery::{self, Metadata, Resource};
use crate::common::{batch, pods};
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result, text};

const FINALIZER: &str = "kubernetes";
/// Larger collections are deleted object by object, so that no request is large or times out.
const PAGE: u32 = 500;

pub struct NamespaceController {
    namespaces: Informer<Namespace>,
    pods: Informer<KnownPod>,
    client: Client,
}

impl NamespaceController {
    pub fn new(context: &Context) -> Self {
        Self { namespaces: context.informer(), pods: context.informer(), client: context.client("namespace-controller") }
    }

    async fn round(&self, namespace: &str) -> Result<Round> {
        let mut round = Round::default();
        let resources = match discovery::resources_and_gaps(&self.client).await {
            Ok((resources, gaps)) => {
                round.gaps = gaps;
                resources
            }
            Err(error) => {
                round.discovery_error = Some(text(&error));
                return Ok(round);
            }
        };
        let mut wanted: Vec<&Resource> =
            resources.iter().filter(|resource| resource.namespaced && resource.can("delete") && resource.can("list")).collect();
        // Pods first, so that nothing they use is taken from under them (KEP-5080).
        wanted.sort_by_key(|resource| !is_pods(resource));
        for resource in wanted {
            if let Err(error) = self.delete_all(resource, namespace, &mut round).await {
                round.delete_errors.push(format!("{}: {}", resource.title(), text(&error)));
            }
            if is_pods(resource) && (!round.remaining.is_empty() || !round.delete_errors.is_empty()) {
                break;
            }
        }
        Ok(round)
    }

    async fn delete_all(&self, resource: &Resource, namespace: &str, round: &mut Round) -> Result<(), kube::Error> {
        let api = resource.in_namespace(&self.client, namespace);
        let mut note = |left: &ObjectMeta| {
            *round.remaining.entry(format!("{}.{}", resource.api.plural, resource.api.group)).or_default() += 1;
            left.finalizers.iter().flatten().for_each(|finalizer| *round.finalizers.entry(finalizer.clone()).or_default() += 1);
        };
        let mut cached = if is_pods(resource) { self.pods.list_in(namespace) } else { Vec::new() };
        round.grace_seconds = cached.iter().filter_map(|pod| pod.spec.as_ref()?.termination_grace_period_seconds).max().unwrap_or(0);
        // Pods take many rounds to terminate. The cache serves those; only the API can say that none is left.
        if cached.len() > PAGE as usize {
            cached.iter().for_each(|pod| note(&pod.metadata));
            // Deleting a finished pod again ends its grace period.
            cached.retain(|pod| {
                needs_delete(&pod.metadata) || pods::is_finished(pod) && pod.metadata.deletion_grace_period_seconds > Some(0)
            });
            // The pods of one owner go together, so that it syncs once for all of them.
            let mut names: Vec<_> = cached.into_iter().map(|pod| pod.name_any()).collect();
            names.sort_unstable();
            return delete_each(&api, &names).await;
        }
        let first = ListParams::default().limit(PAGE);
        let mut page = api.list(&first).await?;
        if !page.items.is_empty() && page.metadata.continue_.as_deref().is_none_or(str::is_empty) && resource.can("deletecollection") {
            api.delete_collection(&DeleteParams::background(), &ListParams::default()).await?;
            page = api.list(&first).await?;
        }
        // All pages come first: the deletions would make the continue token expire.
        let mut names = Vec::new();
        loop {
            page.items.iter().for_each(|object| note(&object.metadata));
            names.extend(page.items.iter().filter(|object| needs_delete(&object.metadata)).map(ResourceExt::name_any));
            let Some(token) = page.metadata.continue_.filter(|token| !token.is_empty()) else { return delete_each(&api, &names).await };
            page = api.list(&first.clone().continue_token(&token)).await?;
        }
    }

    /// Writes phase and conditions if they changed, and returns the namespace as it is then.
    async fn write_status(&self, namespace: Namespace, conditions: Option<Vec<NamespaceCondition>>) -> Result<Namespace> {
        let status = namespace.status.clone().unwrap_or_default();
        if conditions.is_none() && status.phase.as_deref() == Some("Terminating") {
            return Ok(namespace);
        }
        let status = NamespaceStatus { phase: Some("Terminating".into()), conditions: conditions.or(status.conditions) };
        let new = Namespace { status: Some(status), ..namespace };
        let api = Api::<Namespace>::all(self.client.clone());
        Ok(api.replace_status(&new.name_any(), &PostParams::default(), &new).await?)
    }

    /// Takes this controller's finalizer from the specification, which ends the namespace.
    async fn finalize(&self, name: &str, uid: Option<&str>) -> Result<()> {
        let api = Api::<Namespace>::all(self.client.clone());
        let mut namespace = api.get(name).await?;
        let finalizers = namespace.spec.get_or_insert_default().finalizers.get_or_insert_default();
        if namespace.metadata.uid.as_deref() != uid || !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            return Ok(());
        }
        finalizers.retain(|finalizer| finalizer != FINALIZER);
        api.replace_subresource("finalize", name, &Default::default(), &namespace).await?;
        Ok(())
    }
}

impl Controller for NamespaceController {
    type Key = String;

    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn watch(&self, queue: &WorkQueue<String>) {
        let queue = queue.clone();
        let (emptied, namespaces, pods) = (queue.clone(), self.namespaces.clone(), self.pods.clone());
        self.pods.on_change(move |delta| {
            let name = delta.object().metadata.namespace.as_deref().unwrap_or_default();
            let is_terminating = || namespaces.get(None, name).is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some());
            if delta.current().is_none() && is_terminating() && pods.len_in(name) == 0 {
                emptied.add(name.to_owned());
            }
        });
        self.namespaces.on_change(move |delta| {
            // Each round writes the remaining counts to the status, which must not start the next one at once.
            let [old, new] =
                [delta.old(), delta.current()].map(|state| state.map(|state| (&state.metadata.deletion_timestamp, &state.spec)));
            if old != new && new.is_some_and(|(deleted, _)| deleted.is_some()) {
                queue.add(delta.object().name_any());
            }
        });
    }

    async fn synced(&self) {
        self.namespaces.synced().await;
    }

    async fn reconcile(&self, key: &String) -> Result<Next> {
        let Some(namespace) = self.namespaces.get(None, key).filter(|namespace| namespace.metadata.deletion_timestamp.is_some()) else {
            return Ok(Next::Done);
        };
        let waiting = |namespace: &Namespace| {
            namespace.spec.iter().flat_map(|spec| spec.finalizers.iter().flatten()).any(|finalizer| finalizer == FINALIZER)
        };
        if !waiting(&namespace) {
            return Ok(Next::Done);
        }
        let work = async {
            // The cache may still show a namespace that has been removed and created again.
            let (uid, latest) = (namespace.metadata.uid.as_deref(), Api::<Namespace>::all(self.client.clone()).get(key).await?);
            if latest.metadata.uid.as_deref() != uid {
                return Ok(Next::Done);
            }
            let namespace = self.write_status(latest, None).await?;
            let round = self.round(key).await?;
            // One that other finalizers hold must not go on telling of what is gone.
            if !round.is_empty() || is_held_by_others(&namespace) {
                let conditions = plan::conditions(&namespace, &round, base::clock::now());
                self.write_status(namespace, conditions).await?;
            }
            if round.is_empty() {
                self.finalize(key, uid).await?;
                return Ok(Next::Done);
            }
            if let Some(cause) = round.discovery_failure().or_else(|| round.delete_errors.first().cloned()) {
                return Err(Error::Retry(cause));
            }
            // Half of the longest grace period, as upstream; things without one usually go within a second.
            let seconds = u64::try_from(round.grace_seconds / 2 + 1).unwrap_or(1);
            Ok(Next::After(Duration::from_secs(seconds.min(5))))
        };
        match work.await {
            Err(error) if error.is_not_found() => Ok(Next::Done),
            other => other,
        }
    }
}

/// A background deletion also removes the garbage collector's finalizers from an object that is already terminating.
fn needs_delete(meta: &ObjectMeta) -> bool {
    meta.deletion_timestamp.is_none() || meta.finalizers.iter().flatten().any(|name| name == "orphan" || name == "foregroundDeletion")
}

async fn delete_each(api: &Api<Metadata>, names: &[String]) -> Result<(), kube::Error> {
    let delete = async |index: usize| client::api::found(api.delete(&names[index], &DeleteParams::background()).await).map(drop);
    batch::paced(names.len(), delete).await.into_iter().collect()
}

fn is_held_by_others(namespace: &Namespace) -> bool {
    let mut of_spec = namespace.spec.iter().flat_map(|spec| spec.finalizers.iter().flatten());
    !namespace.finalizers().is_empty() || of_spec.any(|finalizer| finalizer != FINALIZER)
}

/// Other groups may have pods of their own, `metrics.k8s.io` does.
fn is_pods(resource: &Resource) -> bool {
    resource.api.group.is_empty() && resource.api.plural == "pods"
}

#[cfg(test)]
mod tests {
    use client::script::{Script, event, initial_events_end};
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stale_cache_does_not_empty_a_recreated_namespace() {
        let old = json!({"metadata": {"name": "n", "uid": "old", "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"finalizers": [FINALIZER]}, "status": {"phase": "Terminating"}});
        let cache = Script::new([event("ADDED", old) + &initial_events_end(5)]);
        let server = Script::new([json!({"metadata": {"name": "n", "uid": "new"}}).to_string()]);
        let client = server.client();
        let clients = crate::Clients::per_controller(cache.client(), move |_| client.clone());
        let controller = NamespaceController::new(&Context::new(clients, base::Tasks::new()));
        let reconciled = tokio::time::timeout(Duration::from_secs(60), async {
            controller.synced().await;
            controller.reconcile(&"n".to_owned()).await
        });
        assert_eq!((reconciled.await.unwrap().unwrap(), server.requests().len()), (Next::Done, 1));
    }
}
