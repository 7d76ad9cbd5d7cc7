//! resourceclaim-controller: makes the claims on devices that pods want from templates, and frees what ended pods had (pkg/controller/resourceclaim).

mod plan;

use std::sync::Arc;

use api::meta::v1::ObjectMeta;
use api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate};
use api::scheduling::v1beta1::PodGroup;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, Object, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;

use crate::common::pods;
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result, is_namespace_terminating, text};
pub(crate) use plan::used as claim_names;
use plan::{Free, claims_of, made_for};

const SERVICE_ACCOUNT: &str = "resource-claim-controller";
const BY_CLAIM: &str = "resourceclaim";
const BY_TEMPLATE: &str = "resourceclaimtemplate";
/// Index of claims by the UIDs of their owners and consumers.
const BY_USER: &str = "user";

/// A value of `BY_CLAIM`.
fn claim_key(namespace: Option<&str>, name: &str) -> String {
    format!("{}/{name}", namespace.unwrap_or_default())
}

fn by_user(claim: &ResourceClaim) -> Vec<String> {
    let consumers = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten()).map(|user| &user.uid);
    claim.metadata.owner_references.iter().flatten().map(|owner| &owner.uid).chain(consumers).cloned().collect()
}

/// The claims that a pod or group owns or has reserved.
fn related(claims: &Informer<ResourceClaim>, user: &ObjectMeta) -> impl Iterator<Item = Arc<ResourceClaim>> {
    claims.by_index(BY_USER, user.uid.as_deref().unwrap_or_default()).into_iter().filter(|claim| claim.metadata.namespace == user.namespace)
}

fn by_claim(pod: &KnownPod) -> Vec<String> {
    plan::used(pod).map(|claim| claim_key(pod.metadata.namespace.as_deref(), claim)).collect()
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    Pod(ObjectKey),
    Group(ObjectKey),
    Claim(ObjectKey),
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Pod(key) => write!(f, "pod {key}"),
            Self::Group(key) => write!(f, "pod group {key}"),
            Self::Claim(key) => write!(f, "claim {key}"),
        }
    }
}

pub struct ResourceClaims {
    pods: Informer<KnownPod>,
    claims: Informer<ResourceClaim>,
    templates: Informer<ResourceClaimTemplate>,
    /// With the feature gate DRAWorkloadResourceClaims: pods of a group may share claims.
    groups: Option<Informer<PodGroup>>,
    client: Client,
    recorder: Recorder,
}

impl ResourceClaims {
    pub fn new(context: &Context, with_groups: bool) -> Self {
        let pods = context.informer::<KnownPod>();
        pods.index(BY_CLAIM, by_claim);
        pods.index(BY_TEMPLATE, |pod| claims_of(pod).map(|(_, template)| claim_key(pod.metadata.namespace.as_deref(), template)).collect());
        Self {
            groups: with_groups.then(|| context.informer()),
            pods,
            claims: context.informer().index(BY_USER, by_user).clone(),
            templates: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: Recorder::new(context.client(SERVICE_ACCOUNT), "resource_claim", ""),
        }
    }

    /// Makes the claims that the pod still lacks, and names them in its status.
    async fn serve(&self, pod: &KnownPod, key: &ObjectKey) -> Result<()> {
        let mut named = Vec::new();
        for (name, template) in claims_of(pod) {
            let is_there = |claim: &str| self.claims.get(Some(&key.namespace), claim).is_some_and(|claim| made_for(&claim, pod).is_some());
            if plan::shown(pod).any(|(known, claim)| known == name && claim.is_none_or(is_there)) {
                continue;
            }
            let claim = match self.group_with(pod, name, template) {
                Some(group) => related(&self.claims, &group.metadata)
                    .find(|claim| plan::made_for_group(claim, &group) == Some(name))
                    .ok_or_else(|| Error::Retry(format!("PodResourceClaim {name}: the pod's group has no claim of this name yet")))?,
                None => match related(&self.claims, &pod.metadata).find(|claim| made_for(claim, pod) == Some(name)) {
                    Some(claim) => claim,
                    None => self.make(pod, &key.namespace, name, template).await?,
                },
            };
            if !plan::shown(pod).any(|shown| shown == (name, claim.metadata.name.as_deref())) {
                named.push(json!({"name": name, "resourceClaimName": claim.metadata.name}));
            }
        }
        if !named.is_empty() {
            let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": {"resourceClaimStatuses": named}});
            let api = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
            match api.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(&patch)).await.map_err(Error::from) {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        // With a status that was just written the pod comes again, and names the right claims then.
        if named.is_empty() { self.reserve(pod, key).await } else { Ok(()) }
    }

    async fn reserve(&self, pod: &KnownPod, key: &ObjectKey) -> Result<()> {
        let api = Api::<ResourceClaim>::namespaced(self.client.clone(), &key.namespace);
        let names: Vec<&str> = plan::used(pod).collect();
        for name in names {
            let Some(claim) = self.claims.get(Some(&key.namespace), name).filter(|claim| plan::is_to_reserve(claim, pod)) else { continue };
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            let user = ResourceClaimConsumerReference { api_group: None, resource: "pods".into(), name: key.name.clone(), uid };
            let mut claim = ResourceClaim::clone(&claim);
            claim.status.get_or_insert_default().reserved_for.get_or_insert_default().push(user);
            api.replace_status(name, &PostParams::default(), &claim).await?;
        }
        Ok(())
    }

    /// The pod's group, if it has this very claim for all of its pods.
    fn group_with(&self, pod: &KnownPod, name: &str, template: &str) -> Option<Arc<PodGroup>> {
        let of = pod.spec.as_ref()?.scheduling_group.as_ref()?.pod_group_name.as_ref()?;
        let group = self.groups.as_ref()?.get(pod.metadata.namespace.as_deref(), of)?;
        let is_shared = plan::claims_of_group(&group).any(|shared| shared == (name, template));
        is_shared.then_some(group)
    }

    /// Makes the claims that the group still lacks, and names them in its status.
    async fn serve_group(&self, group: &PodGroup, key: &ObjectKey) -> Result<()> {
        let mut named = Vec::new();
        for (name, template) in plan::claims_of_group(group) {
            let claim = match related(&self.claims, &group.metadata).find(|claim| plan::made_for_group(claim, group) == Some(name)) {
                Some(claim) => claim,
                None => self.make(group, &key.namespace, name, template).await?,
            };
            let mut shown = group.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
            if !shown.any(|shown| shown.name == name && shown.resource_claim_name == claim.metadata.name) {
                named.push(json!({"name": name, "resourceClaimName": claim.metadata.name}));
            }
        }
        if !named.is_empty() {
            let patch = json!({"metadata": {"uid": group.metadata.uid}, "status": {"resourceClaimStatuses": named}});
            let api = Api::<PodGroup>::namespaced(self.client.clone(), &key.namespace);
            match api.patch_status(&key.name, &PatchParams::default(), &Patch::Strategic(&patch)).await.map_err(Error::from) {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    async fn make<K: Object<DynamicType = ()>>(&self, of: &K, namespace: &str, name: &str, template: &str) -> Result<Arc<ResourceClaim>> {
        let about = client::object_ref(of);
        let failed = |cause: String| {
            let note = format!("PodResourceClaim {name}: {cause}");
            self.recorder.event(&about, EventType::Warning, "FailedResourceClaimCreation", "", note.clone());
            Error::Retry(note)
        };
        let found = self.templates.get(Some(namespace), template);
        let found = found.ok_or_else(|| failed(format!("resource claim template {template:?} not found")))?;
        let api = Api::<ResourceClaim>::namespaced(self.client.clone(), namespace);
        match api.create(&PostParams::default(), &plan::claim(of, name, &found)).await {
            Ok(claim) => {
                // The next look must find it, or it would make another one.
                self.claims.seen(client::meta::revision_of(&claim.metadata)).await;
                Ok(Arc::new(claim))
            }
            Err(error) if is_namespace_terminating(&error) => Err(error.into()),
            Err(error) => Err(failed(text(&error))),
        }
    }

    /// Whether the pod still needs its claims.
    async fn is_user(&self, namespace: &str, name: &str, uid: &str) -> Result<bool> {
        let uses = |pod: &KnownPod| pod.metadata.uid.as_deref() == Some(uid) && !pods::is_finished(pod);
        match self.pods.get(Some(namespace), name) {
            Some(pod) if pod.metadata.uid.as_deref() == Some(uid) => Ok(uses(&pod)),
            // The cache may not know the newest pod, and its devices must not go to another one.
            _ => Ok(Api::<KnownPod>::namespaced(self.client.clone(), namespace).get_opt(name).await?.is_some_and(|pod| uses(&pod))),
        }
    }

    async fn tidy(&self, claim: &ResourceClaim, key: &ObjectKey) -> Result<()> {
        let mut left = Vec::new();
        for user in claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten()) {
            let needs_it = match (user.resource.as_str(), &self.groups) {
                ("pods", _) => self.is_user(&key.namespace, &user.name, &user.uid).await?,
                ("podgroups", Some(_)) => {
                    let group = Api::<PodGroup>::namespaced(self.client.clone(), &key.namespace).get_opt(&user.name).await?;
                    group.is_some_and(|group| group.metadata.uid.as_ref() == Some(&user.uid))
                }
                _ => true,
            };
            if needs_it {
                left.push(user.clone());
            }
        }
        let api = Api::<ResourceClaim>::namespaced(self.client.clone(), &key.namespace);
        let owner = plan::owner(claim);
        let is_over = match owner {
            Some(owner) => !self.is_user(&key.namespace, &owner.name, &owner.uid).await?,
            None => false,
        };
        let done = match plan::free(claim, left, is_over) {
            Free::Nothing => return Ok(()),
            Free::Status(claim) => api.replace_status(&key.name, &PostParams::default(), &claim).await.map(drop),
            Free::LetGo(claim) => api.replace(&key.name, &PostParams::default(), &claim).await.map(drop),
            Free::Delete => {
                let same = Preconditions { uid: claim.metadata.uid.clone(), resource_version: None };
                api.delete(&key.name, &DeleteParams { preconditions: Some(same), ..DeleteParams::default() }).await
            }
        };
        match done.map_err(Error::from) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

impl Controller for ResourceClaims {
    type Key = Key;

    fn name(&self) -> &'static str {
        "resourceclaim-controller"
    }

    fn watch(&self, queue: &WorkQueue<Key>) {
        let (on, claims) = (queue.clone(), self.claims.clone());
        self.pods.on_change(move |delta| {
            let pod = delta.object();
            let names_claims = pod.spec.as_ref().is_some_and(|spec| spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()));
            // The scheduler made one for its extended resources.
            let has_own = pod.status.as_ref().is_some_and(|status| status.extended_resource_claim_status.is_some());
            if !names_claims && !has_own {
                return;
            }
            let key = client::key_of(&**pod);
            if delta.current().is_some_and(|pod| pods::is_active(pod)) {
                return on.add(Key::Pod(key));
            }
            related(&claims, &pod.metadata).for_each(|claim| on.add(Key::Claim(client::key_of(&*claim))));
        });
        let (on, pods) = (queue.clone(), self.pods.clone());
        self.claims.on_change(move |delta| {
            let (claim, key) = (delta.object(), client::key_of(&**delta.object()));
            let users = pods.by_index(BY_CLAIM, &claim_key(Some(&key.namespace), &key.name));
            // What was made from a template is made again.
            let is_gone = delta.current().is_none();
            users.iter().filter(|pod| is_gone || plan::is_to_reserve(claim, pod)).for_each(|pod| on.add(Key::Pod(client::key_of(&**pod))));
            if !is_gone {
                on.add(Key::Claim(key));
            } else if let Some(group) = claim.metadata.owner_references.iter().flatten().find(|owner| owner.kind == "PodGroup") {
                on.add(Key::Group(ObjectKey::new(key.namespace, group.name.clone())));
            }
        });
        if let Some(groups) = &self.groups {
            let (on, claims) = (queue.clone(), self.claims.clone());
            groups.on_change(move |delta| {
                let (group, key) = (delta.object(), client::key_of(&**delta.object()));
                if delta.current().is_some() {
                    return on.add(Key::Group(key));
                }
                related(&claims, &group.metadata).for_each(|claim| on.add(Key::Claim(client::key_of(&*claim))));
            });
        }
        let (on, pods) = (queue.clone(), self.pods.clone());
        self.templates.on_change(move |delta| {
            let Some(template) = delta.current() else { return };
            let key = client::key_of(&**template);
            pods.by_index(BY_TEMPLATE, &key.to_string()).iter().for_each(|pod| on.add(Key::Pod(client::key_of(&**pod))));
        });
    }

    async fn synced(&self) {
        tokio::join!(self.pods.synced(), self.claims.synced(), self.templates.synced());
        if let Some(groups) = &self.groups {
            groups.synced().await;
        }
    }

    async fn reconcile(&self, key: &Key) -> Result<Next> {
        match key {
            Key::Pod(key) => {
                if let Some(pod) = self.pods.get_key(key).filter(|pod| pods::is_active(pod)) {
                    self.serve(&pod, key).await?;
                }
            }
            Key::Group(key) => {
                if let Some(group) = self.groups.as_ref().and_then(|groups| groups.get_key(key)) {
                    self.serve_group(&group, key).await?;
                }
            }
            Key::Claim(key) => {
                if let Some(claim) = self.claims.get_key(key) {
                    self.tidy(&claim, key).await?;
                }
            }
        }
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use base::Tasks;
    use client::Informers;
    use client::script::{Script, event};
    use serde_json::Value;

    use super::*;
    use crate::context::Clients;

    /// The requests for a pod, with this claim in the cache. `answer` is what the first one gets.
    async fn served(pod: &Value, claim: &Value, answer: &Value) -> Vec<String> {
        let (script, tasks) = (Script::new([answer.to_string()]), Tasks::new());
        let own = script.client();
        let context = Context::new(Clients::per_controller(Script::new([]).client(), move |_| own.clone()), tasks.clone());
        let meta = json!({"resourceVersion": "1", "annotations": {"k8s.io/initial-events-end": "true"}});
        let end = event("BOOKMARK", json!({"kind": "ResourceClaim", "apiVersion": "resource.k8s.io/v1", "metadata": meta}));
        let caches = Informers::new(Script::new([[event("ADDED", claim.clone()), end].concat()]).client(), tasks);
        let controller = ResourceClaims { claims: caches.of().index(BY_USER, by_user).clone(), ..ResourceClaims::new(&context, false) };
        controller.claims.synced().await;
        controller.serve(&serde_json::from_value(pod.clone()).unwrap(), &ObjectKey::new("n", "p")).await.unwrap();
        script.requests()
    }

    fn pod(claim: Value) -> Value {
        json!({"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"containers": [], "resourceClaims": [claim]}})
    }

    fn claim() -> Value {
        let owners = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true}]);
        let meta = json!({"name": "c", "namespace": "n", "uid": "c1", "resourceVersion": "1", "ownerReferences": owners,
            "annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"}});
        json!({"kind": "ResourceClaim", "apiVersion": "resource.k8s.io/v1", "metadata": meta, "spec": {}})
    }

    #[tokio::test]
    async fn a_claim_that_was_made_again_is_named() {
        let mut pod = pod(json!({"name": "gpu", "resourceClaimTemplateName": "t"}));
        pod["status"] = json!({"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "deleted"}]});
        assert_eq!(by_claim(&serde_json::from_value(pod.clone()).unwrap()), ["n/deleted"]);
        let requests = served(&pod, &claim(), &pod).await;
        assert!(requests.len() == 1 && requests[0].contains(r#""resourceClaimName":"c""#), "{requests:?}");
        pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"] = "c".into();
        assert!(served(&pod, &claim(), &pod).await.is_empty());
    }

    #[tokio::test]
    async fn a_claim_is_reserved_for_a_pod_that_was_not_scheduled() {
        let (mut pod, mut claim) = (pod(json!({"name": "gpu", "resourceClaimName": "c"})), claim());
        claim["status"] = json!({"allocation": {}});
        assert!(served(&pod, &claim, &claim).await.is_empty());
        pod["spec"]["nodeName"] = "a".into();
        let requests = served(&pod, &claim, &claim).await;
        let is_reserved = |request: &String| request.contains("/resourceclaims/c/status") && request.contains("reservedFor");
        assert!(requests.len() == 1 && is_reserved(&requests[0]), "{requests:?}");
        for status in [json!({}), json!({"allocation": {}, "reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}]})] {
            claim["status"] = status;
            assert!(served(&pod, &claim, &claim).await.is_empty());
        }
    }
}
