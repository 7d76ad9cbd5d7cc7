//! device-taint-eviction-controller: deletes pods whose claims have devices with NoExecute taints that they do not tolerate (pkg/controller/devicetainteviction).
//! Taints are the drivers' and those of DeviceTaintRules, whose status tells what became of them.

mod plan;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::resource::v1::{ResourceClaim, ResourceSlice};
use api::resource::v1beta2::DeviceTaintRule;
use client::known::KnownPod;
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder, WorkQueue};
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;

use self::plan::{NO_EXECUTE, Tainted};
use crate::common::eviction_deadlines::EvictionDeadlines;
use crate::common::pods;
use crate::context::Context;
use crate::frame::{Controller, Error, Next, Result};
use crate::tainteviction::disrupt;

pub use plan::results;

const SERVICE_ACCOUNT: &str = "device-taint-eviction-controller";
/// A rule's status is written so often at the most.
const REPORT: Duration = Duration::from_secs(10);

/// Index of slices and allocated claims.
const BY_POOL: &str = "pool";

fn pool(slice: &ResourceSlice) -> String {
    format!("{}/{}", slice.spec.driver, slice.spec.pool.name)
}

fn pools(claim: &ResourceClaim) -> Vec<String> {
    let mut pools: Vec<_> = results(claim).iter().map(|result| format!("{}/{}", result.driver, result.pool)).collect();
    pools.dedup();
    pools
}

pub struct DeviceTaintEviction {
    pods: Informer<KnownPod>,
    claims: Informer<ResourceClaim>,
    slices: Informer<ResourceSlice>,
    /// `None`: the API server has none.
    rules: Option<Informer<DeviceTaintRule>>,
    /// How many pods went because of a rule, by its name.
    evicted: Mutex<HashMap<String, usize>>,
    /// Claims whose tolerations are running out.
    doomed: EvictionDeadlines,
    client: Client,
    recorder: Recorder,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    Claim(ObjectKey),
    Rule(String),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim(key) => write!(f, "claim {key}"),
            Self::Rule(name) => write!(f, "rule {name}"),
        }
    }
}

impl DeviceTaintEviction {
    pub fn new(context: &Context, with_rules: bool) -> Self {
        Self {
            pods: context.informer().index(pods::BY_GROUP, pods::by_group).clone(),
            claims: context.informer().index(BY_POOL, pools).clone(),
            slices: context.informer().index(BY_POOL, |slice| vec![pool(slice)]).clone(),
            rules: with_rules.then(|| context.informer()),
            evicted: Mutex::default(),
            doomed: EvictionDeadlines::default(),
            client: context.client(SERVICE_ACCOUNT),
            recorder: context.recorder(SERVICE_ACCOUNT),
        }
    }

    fn rules(&self) -> Vec<Arc<DeviceTaintRule>> {
        self.rules.iter().flat_map(|rules| rules.list()).collect()
    }

    /// The pods that use the claim and have not ended.
    fn users(&self, claim: &ResourceClaim) -> Vec<Arc<KnownPod>> {
        let mut users = Vec::new();
        for consumer in claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten()) {
            let key = ObjectKey::new(claim.metadata.namespace.clone().unwrap_or_default(), &consumer.name);
            match consumer.resource.as_str() {
                "podgroups" => users.extend(self.pods.by_index(pods::BY_GROUP, &key.to_string())),
                _ => users.extend(self.pods.get_key(&key)),
            }
        }
        users.retain(|pod| pods::is_active(pod) && plan::is_consumer(claim, pod));
        users
    }

    async fn evict(&self, key: &ObjectKey) -> Result<Next> {
        let now = base::clock::now();
        let mut sight = self.doomed.look(key, now);
        let Some(claim) = self.claims.get_key(key) else { return Ok(Next::Done) };
        let slices: Vec<_> = pools(&claim).iter().flat_map(|pool| self.slices.by_index(BY_POOL, pool)).collect();
        let rules = self.rules();
        let Some(left) = (Tainted { slices: &slices, rules: &rules }).left(&claim, &mut sight, now) else { return Ok(Next::Done) };
        self.doomed.keep(key, sight);
        if !left.is_zero() {
            return Ok(Next::After(left));
        }
        for pod in self.users(&claim) {
            self.delete(&pod).await?;
            let guilty = rules.iter().filter(|rule| rule.spec.taint.effect == NO_EXECUTE && plan::concerns(rule, &claim));
            for name in guilty.filter_map(|rule| rule.metadata.name.clone()) {
                *self.evicted.lock().entry(name).or_default() += 1;
            }
        }
        self.doomed.forget(key);
        Ok(Next::Done)
    }

    async fn delete(&self, pod: &KnownPod) -> Result<()> {
        let key = client::key_of(pod);
        let note = format!("Marking for deletion Pod {key}");
        self.recorder.event(&client::object_ref(pod), EventType::Normal, "DeviceTaintManagerEviction", "", note);
        let api = Api::<KnownPod>::namespaced(self.client.clone(), &key.namespace);
        disrupt(&api, pod, "DeletionByDeviceTaintManager", "Device Taint manager: deleting due to NoExecute taint").await
    }

    /// The rule's condition EvictionInProgress.
    async fn report(&self, name: &str) -> Result<Next> {
        let Some(rule) = self.rules.as_ref().and_then(|rules| rules.get(None, name)) else { return Ok(Next::Done) };
        let concerned: Vec<_> = self.claims.list().into_iter().filter(|claim| plan::concerns(&rule, claim)).collect();
        let pods: Vec<_> = concerned.iter().flat_map(|claim| self.users(claim)).collect();
        let evicted = self.evicted.lock().get(name).copied().unwrap_or(0);
        let devices = plan::selected(&rule, &self.slices.list());
        let found = plan::progress(&rule, devices, &concerned, &pods, evicted);
        let Some((is_going_on, reason, message)) = found else { return Ok(Next::Done) };
        let status = if is_going_on { "True" } else { "False" };
        let condition = json!({"type": plan::IN_PROGRESS, "status": status, "reason": reason, "message": message,
            "observedGeneration": rule.metadata.generation, "lastTransitionTime": api::meta::v1::Time(base::clock::now())});
        let patch = Patch::Strategic(json!({"metadata": {"uid": rule.metadata.uid}, "status": {"conditions": [condition]}}));
        let written = Api::<DeviceTaintRule>::all(self.client.clone()).patch_status(name, &PatchParams::default(), &patch).await;
        match written.map_err(Error::from) {
            Err(error) if !error.is_not_found() => Err(error),
            _ if is_going_on => Ok(Next::After(REPORT)),
            _ => Ok(Next::Done),
        }
    }
}

impl Controller for DeviceTaintEviction {
    type Key = Key;

    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn watch(&self, queue: &WorkQueue<Key>) {
        let on = queue.clone();
        self.claims.on_change(move |delta| {
            if let Some(claim) = delta.current().filter(|claim| !results(claim).is_empty()) {
                on.add(Key::Claim(client::key_of(&**claim)));
            }
        });
        let (on, claims) = (queue.clone(), self.claims.clone());
        self.slices.on_change(move |delta| {
            let Some(slice) = delta.current() else { return };
            let tainted =
                slice.spec.devices.iter().flatten().any(|device| device.taints.iter().flatten().any(|taint| taint.effect == NO_EXECUTE));
            if tainted {
                claims.by_index(BY_POOL, &pool(slice)).into_iter().for_each(|claim| on.add(Key::Claim(client::key_of(&*claim))));
            }
        });
        let Some(rules) = &self.rules else { return };
        let (on, claims) = (queue.clone(), self.claims.clone());
        rules.on_change(move |delta| {
            let Some(rule) = delta.current().filter(|rule| delta.old().is_none_or(|old| old.spec != rule.spec)) else { return };
            let concerned = claims.list().into_iter().filter(|claim| plan::concerns(rule, claim));
            concerned.for_each(|claim| on.add(Key::Claim(client::key_of(&*claim))));
            on.add_after(Key::Rule(rule.metadata.name.clone().unwrap_or_default()), Duration::from_secs(1));
        });
    }

    async fn synced(&self) {
        tokio::join!(self.pods.synced(), self.claims.synced(), self.slices.synced());
        if let Some(rules) = &self.rules {
            rules.synced().await;
        }
    }

    async fn reconcile(&self, key: &Key) -> Result<Next> {
        match key {
            Key::Claim(key) => self.evict(key).await,
            Key::Rule(name) => self.report(name).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::Scripted;

    #[tokio::test]
    async fn pods_are_told_why_they_go() {
        let scripted = Scripted::new();
        DeviceTaintEviction::new(&scripted.context, false).delete(&scripted.pod()).await.expect("no error");
        scripted.was_disrupted("DeletionByDeviceTaintManager", "Device Taint manager: deleting due to NoExecute taint");
    }

    #[test]
    fn a_reservation_for_a_group_covers_its_pods_that_use_the_claim() {
        let reserved = json!([{"resource": "podgroups", "name": "g", "uid": "g"}, {"resource": "pods", "name": "p", "uid": "direct"}]);
        let claim = json!({"metadata": {"name": "c"}, "spec": {}, "status": {"reservedFor": reserved}});
        let claim: ResourceClaim = serde_json::from_value(claim).unwrap();
        for (uid, group, name, expected) in
            [("u", "g", "c", true), ("u", "g", "x", false), ("u", "x", "c", false), ("direct", "x", "c", true)]
        {
            let spec = json!({"containers": [], "nodeName": "n", "schedulingGroup": {"podGroupName": group},
                "resourceClaims": [{"name": "gpu", "resourceClaimName": name}]});
            let pod: KnownPod = serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap();
            assert_eq!(plan::is_consumer(&claim, &pod), expected, "{uid} {group} {name}");
        }
    }
}
