//! Makes the default objects and keeps them (pkg/registry/flowcontrol/ensurer), follows all of them, and moves seats between priority levels.

use std::sync::Arc;
use std::time::Duration;

use api::flowcontrol::v1::{FlowSchema, FlowSchemaCondition, PriorityLevelConfiguration};
use api::meta::v1::{ObjectMeta, Time};
use client::Api;
use codec::Codec;
use kinds::Kind;
use kinds::rows::flowcontrol::defaults::{AUTO_UPDATE, CATCH_ALL, EXEMPT, flow_schemas, priority_levels};
use kube::Client;
use kube::api::PostParams;

use super::plan::Plan;
use super::{Fairness, Queued};
use crate::Objects;

/// How often the defaults are looked after.
const ENSURE_EVERY: Duration = Duration::from_secs(60);
/// How often seats are lent and given back.
const ALLOT_EVERY: Duration = Duration::from_secs(10);

type Levels = Vec<Arc<PriorityLevelConfiguration>>;
type Flows = Vec<Arc<FlowSchema>>;

pub fn all_defaults() -> (Levels, Flows) {
    (priority_levels().into_iter().map(Arc::new).collect(), flow_schemas().into_iter().map(Arc::new).collect())
}

/// What both kinds have.
trait Configured: Kind + Clone {
    fn is_like(&self, other: &Self) -> bool;
    fn like(self, other: Self) -> Self;
}

impl Configured for PriorityLevelConfiguration {
    fn is_like(&self, other: &Self) -> bool {
        self.spec == other.spec
    }

    fn like(self, other: Self) -> Self {
        Self { spec: other.spec, ..self }
    }
}

impl Configured for FlowSchema {
    fn is_like(&self, other: &Self) -> bool {
        self.spec == other.spec
    }

    fn like(self, other: Self) -> Self {
        Self { spec: other.spec, ..self }
    }
}

/// Whether the server may change the object: what somebody has changed and not marked is his.
fn is_kept(meta: &ObjectMeta) -> bool {
    let said = meta.annotations.as_ref().and_then(|all| all.get(AUTO_UPDATE)).and_then(|said| said.parse().ok());
    said.unwrap_or(meta.generation == Some(1))
}

async fn ensure<K>(client: &Client, objects: &Objects, wanted: K) -> Result<(), kube::Error>
where
    K: Configured + Codec + kube::Resource<Scope = k8s_openapi::ClusterResourceScope, DynamicType = ()>,
{
    let (api, name) = (Api::<K>::all(client.clone()), wanted.metadata().name.clone().unwrap_or_default());
    let done = match objects.get::<K>(None, &name) {
        None => api.create(&PostParams::default(), &wanted).await,
        Some(there) if !there.is_like(&wanted) && is_kept(there.metadata()) => {
            api.replace(&name, &PostParams::default(), &K::clone(&there).like(wanted)).await
        }
        Some(_) => return Ok(()),
    };
    match done {
        // Another server was quicker.
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" || status.reason == "Conflict" => Ok(()),
        done => done.map(drop),
    }
}

/// Makes the default objects that are missing.
pub async fn defaults(client: &Client, objects: &Objects) -> Result<(), kube::Error> {
    let levels = priority_levels().into_iter().map(|level| ensure(client, objects, level));
    futures::future::try_join_all(levels).await?;
    futures::future::try_join_all(flow_schemas().into_iter().map(|flow| ensure(client, objects, flow))).await.map(drop)
}

/// Follows the objects for ever.
pub async fn keep(client: Client, objects: Objects, fairness: Arc<Fairness>) {
    let (Some(mut levels), Some(mut flows)) = (objects.subscribe::<PriorityLevelConfiguration>(), objects.subscribe::<FlowSchema>()) else {
        return std::future::pending().await;
    };
    let mut ensures = tokio::time::interval_at(base::clock::monotonic() + ENSURE_EVERY, ENSURE_EVERY);
    let mut allots = tokio::time::interval(ALLOT_EVERY);
    loop {
        if let Fairness::On(queued) = &*fairness {
            queued.renew(&objects);
            queued.tell(&client, &objects).await;
        }
        // Seats alone move without a new plan.
        loop {
            tokio::select! {
                _ = levels.changed() => break,
                _ = flows.changed() => break,
                _ = ensures.tick() => {
                    if let Err(error) = defaults(&client, &objects).await {
                        tracing::warn!(%error, "cannot reconcile the default FlowSchemas and priority levels");
                    }
                }
                _ = allots.tick() => if let Fairness::On(queued) = &*fairness {
                    let plan = queued.plan.read().clone();
                    plan.allot(base::clock::monotonic(), &queued.meters);
                }
            }
        }
    }
}

impl Queued {
    /// Takes the objects as they are now. What must be there and is not, is thought of.
    fn renew(&self, objects: &Objects) {
        let (mut levels, mut flows) = (objects.list::<PriorityLevelConfiguration>(None), objects.list::<FlowSchema>(None));
        let (all_levels, all_flows) = all_defaults();
        complete(&mut levels, all_levels);
        complete(&mut flows, all_flows);
        let before = self.plan.read().clone();
        let plan = Plan::new(&levels, &flows, self.seats, Some(&before), &self.meters);
        *self.plan.write() = Arc::new(plan);
    }

    /// Says in each flow schema whether its priority level exists.
    async fn tell(&self, client: &Client, objects: &Objects) {
        let api: Api<FlowSchema> = Api::all(client.clone());
        for flow in objects.list::<FlowSchema>(None) {
            let Some(wanted) = self.dangling(&flow) else { continue };
            let mut flow = FlowSchema::clone(&flow);
            let conditions = flow.status.get_or_insert_default().conditions.get_or_insert_default();
            conditions.retain(|condition| condition.type_ != wanted.type_);
            conditions.push(wanted);
            let name = flow.metadata.name.clone().unwrap_or_default();
            if let Err(error) = api.replace_status(&name, &PostParams::default(), &flow).await {
                tracing::debug!(%error, name, "the condition of a flow schema is written after its next change");
            }
        }
    }

    /// `None`: it is said already.
    fn dangling(&self, flow: &FlowSchema) -> Option<FlowSchemaCondition> {
        let level = &flow.spec.priority_level_configuration.name;
        let (status, reason, end) = if self.plan.read().has_level(level) {
            ("False", "Found", "it exists")
        } else {
            ("True", "NotFound", "there is no such object")
        };
        let joint = if status == "True" { "but" } else { "and" };
        let message = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {joint} {end}");
        let mut conditions = flow.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_said = conditions.any(|condition| {
            condition.type_ == "Dangling" && condition.status.as_deref() == Some(status) && condition.message.as_ref() == Some(&message)
        });
        (!is_said).then(|| FlowSchemaCondition {
            type_: "Dangling".into(),
            status: Some(status.into()),
            reason: Some(reason.into()),
            message: Some(message),
            last_transition_time: Some(Time(base::clock::now())),
        })
    }
}

/// Adds those of the two fixed ones that are missing.
fn complete<K: Kind>(there: &mut Vec<Arc<K>>, defaults: Vec<Arc<K>>) {
    for default in defaults {
        let name = &default.metadata().name;
        let is_fixed = name.as_deref().is_some_and(|name| [EXEMPT, CATCH_ALL].contains(&name));
        if is_fixed && !there.iter().any(|one| one.metadata().name == *name) {
            there.push(default);
        }
    }
}
