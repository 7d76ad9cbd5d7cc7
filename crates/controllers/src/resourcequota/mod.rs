//! Keeps the usage in the status of ResourceQuotas, to which admission charges what is created (pkg/controller/resourcequota).
//! Admission only adds: what is free again is found here.

mod plan;
mod usage;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::core::v1::ResourceQuota;
use api::quota::Usage;
use base::Tasks;
use client::known::KnownPod;
use client::watch::{Step, follow};
use client::{Api, Client, Delta, Informer, ObjectKey, Selection, WorkQueue};
use parking_lot::Mutex;

use self::plan::Counted;
use self::usage::Counter;
use crate::common::discovery::{self, Metadata, Resource};
use crate::common::{pods, status};
use crate::context::Context;
use crate::expectations::{Expectations, LOOK_AGAIN};
use crate::frame::{Controller, Next, Result};

/// After a correction: what was charged but not yet stored while the objects were counted is there by then.
const COUNT_AGAIN: Duration = Duration::from_secs(10);
const REST_PER_POD: Duration = Duration::from_micros(500);
/// A resource that is not there may come to an aggregated server, without a word.
const DISCOVER_AGAIN: Duration = Duration::from_secs(30);

pub struct ResourceQuotaController {
    quotas: Informer<ResourceQuota>,
    pods: Informer<KnownPod>,
    client: Client,
    counter: Counter,
    own: Expectations,
    sync_period: Duration,
    tasks: Tasks,
    queue: Mutex<WorkQueue<ObjectKey>>,
    /// A watch for every resource but pods that a quota counts. They keep no objects.
    watches: Mutex<HashMap<Counted, Tasks>>,
    /// The quotas that count a resource which is not there; nobody listens for new resources until there is one.
    waiting: OnceLock<Arc<Mutex<BTreeSet<ObjectKey>>>>,
}

impl ResourceQuotaController {
    pub fn new(context: &Context, sync_period: Duration) -> Self {
        let client = context.client("resourcequota-controller");
        Self {
            quotas: context.informer(),
            pods: context.informer(),
            counter: Counter::new(client.clone()),
            client,
            own: Expectations::default(),
            sync_period,
            tasks: context.tasks.clone(),
            queue: Mutex::default(),
            watches: Mutex::default(),
            waiting: OnceLock::new(),
        }
    }

    fn wait_for_resources(&self, key: &ObjectKey) {
        let listen = || {
            let waiting = Arc::new(Mutex::new(BTreeSet::new()));
            let shared = (self.client.clone(), self.queue.lock().clone(), waiting.clone());
            self.tasks.spawn_restarting("quota discovery", move || {
                let (client, queue, waiting) = shared.clone();
                let look = move || std::mem::take(&mut *waiting.lock()).into_iter().for_each(|key| queue.add(key));
                async move { discovery::follow_changes(&client, look).await }
            });
            waiting
        };
        self.waiting.get_or_init(listen).lock().insert(key.clone());
    }

    fn watch_resource(&self, counted: &Counted, resource: &Resource) {
        let mut watches = self.watches.lock();
        if watches.contains_key(counted) {
            return;
        }
        let tasks = self.tasks.child();
        let (api, freed) = (resource.everywhere(&self.client), Freed { quotas: self.quotas.clone(), queue: self.queue.lock().clone() });
        let (freed, of) = (Arc::new(freed), counted.clone());
        tasks.spawn_restarting("quota watch", move || {
            let (api, freed, counted) = (api.clone(), freed.clone(), of.clone());
            async move { follow(&api, &Selection::default(), |step| freed.step(&counted, step)).await }
        });
        watches.insert(counted.clone(), tasks);
    }

    /// Ends the watches that no quota needs any more.
    fn end_watches(&self) {
        let wanted: BTreeSet<Counted> = self.quotas.list().iter().flat_map(|quota| plan::counted(quota)).collect();
        self.watches.lock().retain(|counted, tasks| {
            let is_wanted = wanted.contains(counted);
            if !is_wanted {
                tasks.stop();
            }
            is_wanted
        });
    }
}

/// The spec has changed, or the kubelet has completed a resize.
fn may_have_shrunk(old: &KnownPod, new: &KnownPod) -> bool {
    let is_resizing = |pod: &KnownPod| pod.status.as_ref().is_some_and(|status| status.resizing.is_some());
    old.metadata.generation != new.metadata.generation && new.metadata.deletion_timestamp.is_none() || is_resizing(old) && !is_resizing(new)
}

/// Finds the quotas that have to be counted again.
struct Freed {
    quotas: Informer<ResourceQuota>,
    queue: WorkQueue<ObjectKey>,
}

impl Freed {
    fn look(&self, quotas: &[Arc<ResourceQuota>], counted: &Counted) {
        let concerned = quotas.iter().filter(|quota| plan::counted(quota).contains(counted));
        concerned.for_each(|quota| self.queue.add(client::key_of(&**quota)));
    }

    fn step(&self, counted: &Counted, step: Step<Metadata>) {
        // A Service that gives up its node ports is not deleted for that.
        let may_shrink = counted.0.is_empty() && matches!(counted.1.as_str(), "services" | "persistentvolumeclaims");
        match step {
            // What went before the watch began was not seen.
            Step::Complete => self.look(&self.quotas.list(), counted),
            Step::Deleted(object) => self.look_in(object.metadata.namespace.as_deref(), counted),
            Step::Applied(object) if may_shrink => self.look_in(object.metadata.namespace.as_deref(), counted),
            _ => {}
        }
    }

    fn look_in(&self, namespace: Option<&str>, counted: &Counted) {
        self.look(&self.quotas.list_in(namespace.unwrap_or_default()), counted);
    }
}

impl Controller for ResourceQuotaController {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        *self.queue.lock() = queue.clone();
        let quotas = queue.clone();
        self.quotas.on_change(move |delta| {
            // The charges of admission change the status all the time.
            if delta.old().map(|old| &old.spec) != delta.current().map(|new| &new.spec) {
                quotas.add(client::key_of(&**delta.object()));
            }
        });
        let (freed, pods) = (Freed { quotas: self.quotas.clone(), queue: queue.clone() }, (String::new(), "pods".to_owned()));
        self.pods.on_change(move |delta| {
            let is_free = match delta {
                Delta::Added(_) => false,
                Delta::Updated { old, new } => pods::is_finished(new) && !pods::is_finished(old) || may_have_shrunk(old, new),
                Delta::Deleted(_) => true,
            };
            if is_free {
                freed.look_in(delta.object().metadata.namespace.as_deref(), &pods);
            }
        });
    }

    async fn synced(&self) {
        self.quotas.synced().await;
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        let Some(quota) = self.quotas.get_key(key) else {
            self.own.forget(key);
            self.end_watches();
            return Ok(Next::Done);
        };
        if !self.own.seen(key, &self.quotas) {
            return Ok(Next::After(LOOK_AGAIN));
        }
        let (spec, counted) = (quota.spec.clone().unwrap_or_default(), plan::counted(&quota));
        let (mut known, mut found) = (BTreeSet::new(), Usage::new());
        for counted in &counted {
            let Some(usage) = self.counter.usage(&key.namespace, &spec, counted).await? else { continue };
            api::quota::add_all(&mut found, usage);
            known.insert(counted.clone());
            if (counted.0.as_str(), counted.1.as_str()) != ("", "pods")
                && let Some(resource) = self.counter.resource(counted).await?
            {
                self.watch_resource(counted, &resource);
            }
        }
        let mut next = self.sync_period;
        if known.len() < counted.len() {
            self.wait_for_resources(key);
            next = next.min(DISCOVER_AGAIN);
        }
        let unchanged = || base::simulation::injected_bug("status-always-written").then(|| quota.status.clone()).flatten();
        if let Some(status) = plan::plan(&quota, &known, &found).or_else(unchanged) {
            // With its resource version: a charge since then is not lost, the objects are counted again.
            let new = ResourceQuota { status: Some(status), ..(*quota).clone() };
            status::replace(&Api::namespaced(self.client.clone(), &key.namespace), &self.own, key, &new).await?;
            next = next.min(COUNT_AGAIN);
        }
        self.queue.lock().add_after(key.clone(), next);
        // A recount reads all pods of the namespace from the API, so their deletions are batched.
        Ok(Next::Rest(REST_PER_POD.saturating_mul(u32::try_from(self.pods.len_in(&key.namespace)).unwrap_or(u32::MAX))))
    }
}
