//! What decisions need beside pods, nodes and volumes: labels of namespaces, who owns pods, disruption budgets.

use std::sync::Arc;

use api::apps::v1::{ReplicaSet, StatefulSet};
use api::core::v1::{Namespace, ReplicationController, Service};
use api::policy::v1::PodDisruptionBudget;
use api::resource::v1beta2::DeviceTaintRule;
use api::scheduling::v1beta1::PodGroup;
use client::{Delta, Informer, Informers, Object};

use crate::framework::ClusterEvent;
use crate::scheduler::Shared;
use crate::state::Cache;
use crate::state::owners::Controller;

/// Informers that go on for as long as this is held.
pub(crate) struct Followed {
    _namespaces: Informer<Namespace>,
    _services: Informer<Service>,
    _controllers: (Informer<ReplicationController>, Informer<ReplicaSet>, Informer<StatefulSet>),
    _budgets: Informer<PodDisruptionBudget>,
}

fn follow<K: Object<DynamicType = ()>>(
    shared: &Arc<Shared>,
    informers: &Informers,
    changed: impl Fn(&mut Cache, &Delta<K>) + Send + Sync + 'static,
) -> Informer<K> {
    let informer = informers.of::<K>();
    let shared = shared.clone();
    informer.on_change(move |delta| changed(&mut shared.state.lock().cluster, delta));
    informer
}

/// Of a controller only the selector is read.
fn controllers<K: Controller<DynamicType = ()>>(shared: &Arc<Shared>, informers: &Informers, trim: fn(&mut K)) -> Informer<K> {
    informers.trimmed::<K>(trim);
    follow::<K>(shared, informers, |cluster, delta| cluster.owners.controller_changed(delta))
}

/// PodGroups, which are not served everywhere: nobody waits for them, but their pods do.
pub(crate) fn groups(shared: &Arc<Shared>, informers: &Informers) -> Informer<PodGroup> {
    let (informer, shared) = (informers.of::<PodGroup>(), shared.clone());
    informer.on_change(move |delta| shared.state.lock().group_changed(delta));
    informer
}

/// Taints of devices that drivers do not know of.
pub(crate) fn taint_rules(shared: &Arc<Shared>, informers: &Informers) -> Informer<DeviceTaintRule> {
    let (informer, shared) = (informers.of::<DeviceTaintRule>(), shared.clone());
    informer.on_change(move |delta| {
        let mut state = shared.state.lock();
        state.cluster.devices.rules.changed(delta);
        state.wake_others(&ClusterEvent::VolumesChanged);
    });
    informer
}

/// Returns when all of it is known, so that the first pods are placed by it.
pub(crate) async fn start(shared: &Arc<Shared>, informers: &Informers) -> Followed {
    let namespaces = follow::<Namespace>(shared, informers, |cluster, delta| match delta.current() {
        Some(namespace) => cluster.set_namespace(namespace),
        None => cluster.remove_namespace(delta.object().metadata.name.as_deref().unwrap_or_default()),
    });
    let services = follow::<Service>(shared, informers, |cluster, delta| cluster.owners.service_changed(delta));
    let replication = controllers::<ReplicationController>(shared, informers, |object| {
        object.spec.iter_mut().for_each(|spec| spec.template = None);
    });
    let sets = controllers::<ReplicaSet>(shared, informers, |object| object.spec.template = None);
    let stateful = controllers::<StatefulSet>(shared, informers, |object| object.spec.template = Default::default());
    let budgets = follow::<PodDisruptionBudget>(shared, informers, |cluster, delta| cluster.budgets.changed(delta));
    tokio::join!(namespaces.synced(), services.synced(), replication.synced(), sets.synced(), stateful.synced(), budgets.synced());
    Followed { _namespaces: namespaces, _services: services, _controllers: (replication, sets, stateful), _budgets: budgets }
}
