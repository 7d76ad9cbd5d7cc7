//! Scales workloads by what their pods use, or by any other number (pkg/controller/podautoscaler).

mod behavior;
mod fetch;
mod plan;
mod replicas;
mod sources;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api::autoscaling::v1::Scale;
use api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use api::selector::Selector;
use client::known::KnownPod;
use client::labels::SelectorIndex;
use client::{Api, Client, Delta, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use codec::Codec;
use futures::future::join_all;
use kube::core::DynamicObject;
use kube::core::discovery::ApiResource;
use parking_lot::Mutex;

pub use self::plan::Settings;
use self::plan::{Course, Plan, Rescale, Snapshot};
use crate::common::{discovery, status};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Next, Result, text};

const SERVICE_ACCOUNT: &str = "horizontal-pod-autoscaler";
/// Somebody else may change the target at the same time.
const TRIES: usize = 5;

/// Those that most autoscalers name: of all others the server is asked.
const KNOWN: &[(&str, &str, &str, &str)] = &[
    ("apps", "v1", "Deployment", "deployments"),
    ("apps", "v1", "ReplicaSet", "replicasets"),
    ("apps", "v1", "StatefulSet", "statefulsets"),
    ("", "v1", "ReplicationController", "replicationcontrollers"),
];

pub struct HorizontalPodAutoscaling {
    autoscalers: Informer<HorizontalPodAutoscaler>,
    pods: Informer<KnownPod>,
    client: Client,
    recorder: Recorder,
    settings: Settings,
    own: Expectations,
    known: Mutex<HashMap<ObjectKey, Known>>,
    selectors: Mutex<SelectorIndex<ObjectKey>>,
}

/// What is remembered of an autoscaler from one look to the next.
#[derive(Clone, Default)]
struct Known {
    memory: behavior::Memory,
    /// Of its target's pods.
    selector: Option<Selector>,
}

impl HorizontalPodAutoscaling {
    pub fn new(context: &Context, settings: Settings) -> Self {
        Self {
            autoscalers: context.informer(),
            pods: context.informer(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
            settings,
            own: Expectations::default(),
            known: Mutex::default(),
            selectors: Mutex::default(),
        }
    }

    /// The target's API, and its scale.
    async fn target(&self, hpa: &HorizontalPodAutoscaler, namespace: &str) -> Result<(Api<DynamicObject>, Scale), String> {
        let target = &hpa.spec.scale_target_ref;
        let group = target.api_version.as_deref().and_then(|version| version.split_once('/')).map_or("", |(group, _)| group);
        let known = KNOWN.iter().find(|(known, _, kind, _)| *known == group && *kind == target.kind);
        let resource = match known {
            Some((group, version, kind, plural)) => ApiResource {
                group: (*group).into(),
                version: (*version).into(),
                api_version: if group.is_empty() { (*version).into() } else { format!("{group}/{version}") },
                kind: (*kind).into(),
                plural: (*plural).into(),
            },
            None => {
                let resources = discovery::resources(&self.client).await.map_err(|error| text(&error))?;
                let found = resources.into_iter().find(|resource| resource.api.group == group && resource.api.kind == target.kind);
                found.ok_or_else(|| fetch::no_match(&target.kind, group))?.api
            }
        };
        let api = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &resource);
        let scale = api.get_scale(&target.name).await.map_err(|error| text(&error))?;
        Ok((api, scale))
    }

    /// Looks at all that the plan needs.
    async fn look<'s>(&self, key: &ObjectKey, hpa: &'s HorizontalPodAutoscaler, scale: &'s Scale) -> Snapshot<'s> {
        let mut seen =
            Snapshot { hpa, scale, pods: Vec::new(), owners: Vec::new(), answers: Vec::new(), memory: self.remembered(key).memory };
        let (Course::Measure, Ok(selector)) = (plan::course(hpa, scale), plan::selector(scale)) else { return seen };
        seen.pods = self.pods.select(&key.namespace, &selector);
        let text = selector.to_string();
        seen.owners = self.owners(key, selector, &seen.pods);
        let specs = hpa.spec.metrics.iter().flatten();
        seen.answers = join_all(specs.map(|spec| fetch::fetch(&self.client, &key.namespace, &text, spec))).await;
        seen
    }

    fn remembered(&self, key: &ObjectKey) -> Known {
        self.known.lock().get(key).cloned().unwrap_or_default()
    }

    /// The autoscalers that have any of these pods. `selector` is that of `key` from now on.
    fn owners(&self, key: &ObjectKey, selector: Selector, pods: &[Arc<KnownPod>]) -> Vec<String> {
        let (mut known, mut index) = (self.known.lock(), self.selectors.lock());
        index.insert(key.clone(), &key.namespace, selector.requirements());
        known.entry(key.clone()).or_default().selector = Some(selector);
        let has_any = |selector: &Selector| pods.iter().any(|pod| selector.matches_opt(pod.metadata.labels.as_ref()));
        let mut owners: BTreeSet<_> = pods.iter().flat_map(|pod| index.candidates(&key.namespace, pod.metadata.labels.as_ref())).collect();
        owners.retain(|other| known.get(other).and_then(|known| known.selector.as_ref()).is_some_and(has_any));
        owners.iter().map(ObjectKey::to_string).collect()
    }

    /// Sets the number; the newest scale is taken when another writer was quicker.
    async fn rescale(&self, api: &Api<DynamicObject>, name: &str, mut scale: Scale, to: i32) -> Result<(), String> {
        for left in (0..TRIES).rev() {
            scale.spec.get_or_insert_default().replicas = Some(to);
            let request = http::Request::put(format!("{}/{name}/scale", api.resource_url()));
            let request = request.header("content-type", "application/json").body(scale.encode()).map_err(|error| error.to_string())?;
            match self.client.request::<serde_json::Value>(request).await {
                Ok(_) => return Ok(()),
                Err(kube::Error::Api(status)) if status.is_conflict() && left > 0 => {
                    scale = api.get_scale(name).await.map_err(|error| text(&error))?;
                }
                Err(error) => return Err(text(&error)),
            }
        }
        Err("too many update conflicts".into())
    }

    async fn apply(&self, key: &ObjectKey, hpa: &HorizontalPodAutoscaler, plan: Plan) -> Result<()> {
        let regarding = client::object_ref(hpa);
        for note in &plan.notes {
            self.recorder.event(&regarding, note.kind, note.reason, "", note.text.as_str());
        }
        self.known.lock().entry(key.clone()).or_default().memory = plan.memory;
        if is_same(hpa.status.as_ref(), &plan.status) {
            return Ok(());
        }
        let new = HorizontalPodAutoscaler { status: Some(plan.status), ..hpa.clone() };
        let written = status::replace(&Api::namespaced(self.client.clone(), &key.namespace), &self.own, key, &new).await;
        if let Err(error) = &written {
            self.recorder.event(&regarding, EventType::Warning, "FailedUpdateStatus", "", error.to_string());
        }
        written
    }
}

/// Nothing and an empty list are one.
fn is_same(old: Option<&HorizontalPodAutoscalerStatus>, new: &HorizontalPodAutoscalerStatus) -> bool {
    let plain = |status: &HorizontalPodAutoscalerStatus| HorizontalPodAutoscalerStatus {
        conditions: status.conditions.clone().filter(|list| !list.is_empty()),
        current_metrics: status.current_metrics.clone().filter(|list| !list.is_empty()),
        current_replicas: status.current_replicas.filter(|count| *count != 0),
        ..status.clone()
    };
    plain(&old.cloned().unwrap_or_default()) == plain(new)
}

impl Controller for HorizontalPodAutoscaling {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler-controller"
    }

    /// A change of the status alone is mostly this controller's own.
    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let queue = queue.clone();
        self.autoscalers.on_change(move |delta| match delta {
            Delta::Updated { old, new } if old.spec == new.spec => {}
            _ => queue.add(client::key_of(&**delta.object())),
        });
    }

    async fn synced(&self) {
        self.autoscalers.synced().await;
        self.pods.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(hpa) = self.autoscalers.get_key(key) else {
            self.known.lock().remove(key);
            self.selectors.lock().remove(key);
            self.own.forget(key);
            return Ok(Next::Done);
        };
        if !self.own.seen(key, &self.autoscalers) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let name = &hpa.spec.scale_target_ref.name;
        let plan = match self.target(&hpa, &key.namespace).await {
            Err(cause) => plan::lost(&hpa, self.remembered(key).memory, &cause, base::clock::now()),
            Ok((api, scale)) => {
                let seen = self.look(key, &hpa, &scale).await;
                let plan = plan::plan(seen, &self.settings, base::clock::now());
                match &plan.rescale {
                    None => plan,
                    Some(Rescale { from, to, why }) => {
                        tracing::info!(autoscaler = %key, from, to, why, "scaling");
                        let outcome = self.rescale(&api, name, scale.clone(), *to).await;
                        plan::settle(plan, outcome, &hpa, &self.settings, base::clock::now())
                    }
                }
            }
        };
        if let Err(error) = self.apply(key, &hpa, plan).await {
            tracing::debug!(autoscaler = %key, %error, "cannot update the status; retrying at the next sync");
        }
        // Failures too come again at the usual pace: each makes events.
        Ok(Next::After(self.settings.sync_period))
    }
}
