//! VolumeBinding: a pod goes where its volumes are, and claims that wait for a pod get a volume on the pod's node before it is bound
//! (pkg/scheduler/framework/plugins/volumebinding).

mod score;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use api::Quantity;
use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::selector::Selector;
use api::storage::v1::StorageClass;
use api::volumes::{self, BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE, annotate, annotation, volume_name, volume_spec};

use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreBind, PreFilter, Refusal, Rejection, VolumeWrite};
use crate::state::affinity::NodeAffinity;
use crate::state::volumes::{Promise, Volumes};
use crate::state::{Cache, NodeInfo, PodInfo};

const ELSEWHERE: &str = "node(s) didn't match PersistentVolume's node affinity";
const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
const VANISHED: &str = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)";
const NO_ROOM: &str = "node(s) did not have enough free storage";
/// The code of a refusal has a bit for each.
const REASONS: [&str; 4] = [ELSEWHERE, NO_VOLUME, VANISHED, NO_ROOM];

#[derive(Default)]
pub struct VolumeBinding {
    /// Scores by the percentage of capacity that the pod's claims use. Empty without the gate StorageCapacityScoring.
    pub shape: Vec<(i64, i64)>,
}

/// What the claims of a pod need of its node.
#[derive(Default)]
struct Needs {
    /// Where the volumes of bound claims are; `None` for one that is gone.
    bound: Vec<Option<NodeAffinity>>,
    waiting: Vec<Waiting>,
}

/// A claim that is bound only when its pod has a node.
struct Waiting {
    claim: Arc<PersistentVolumeClaim>,
    /// The volumes that would do, the best first, and where they are.
    volumes: Vec<(Arc<PersistentVolume>, NodeAffinity)>,
    class: Arc<StorageClass>,
    /// Where its driver has room for it, and how many bytes, if the driver tells.
    room: Option<Vec<(Selector, i64)>>,
    /// The node that it has been given, though the API may not say so yet.
    promised: Option<Arc<str>>,
}

/// The topologies with enough capacity for the claim; `None` where nobody counts it (hasEnoughCapacity in binder.go).
fn room(claim: &PersistentVolumeClaim, class: &StorageClass, known: &Volumes) -> Option<Vec<(Selector, i64)>> {
    known.drivers.get("", &class.provisioner).filter(|driver| driver.spec.storage_capacity == Some(true))?;
    let wanted = volumes::requested(claim).unwrap_or_default();
    let bytes = |amount: &Quantity| api::quantity::parse(&amount.0).map_or(0, |amount| amount.value());
    let name = class.metadata.name.as_deref().unwrap_or_default();
    let all = known.capacities.list().into_iter().filter(|capacity| capacity.storage_class_name == name);
    let enough = all.filter(|capacity| {
        capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref()).is_some_and(|limit| bytes(limit) >= wanted)
    });
    // Without a topology no node has access.
    let offers = enough.filter_map(|capacity| {
        Some((Selector::from_label_selector(capacity.node_topology.as_ref()?).ok()?, capacity.capacity.as_ref().map_or(0, bytes)))
    });
    Some(offers.collect())
}

fn place(volume: &PersistentVolume) -> NodeAffinity {
    NodeAffinity::required(volume_spec(volume).node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref()))
}

impl Needs {
    /// The error is why no node can do.
    fn new(pod: &PodInfo, cluster: &Cache) -> Result<Self, String> {
        let (mut needs, known) = (Self::default(), &cluster.volumes);
        let promises = known.promises.lock();
        let promises: Vec<&Promise> = promises.iter().filter(|promise| cluster.is_placed(&promise.pod)).collect();
        let taken: HashSet<&str> = promises.iter().filter_map(|promise| promise.volume.as_deref()).collect();
        let mut is_unbound = false;
        for (name, own) in &pod.claims {
            let Some(claim) = known.claims.get(&pod.key.namespace, name) else {
                return Err(match own {
                    true => format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"),
                    false => format!("persistentvolumeclaim {name:?} not found"),
                });
            };
            let volume = volume_name(claim);
            if volumes::phase(claim) == "Lost" {
                return Err(format!(
                    "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {:?}",
                    volume.unwrap_or_default()
                ));
            }
            if claim.metadata.deletion_timestamp.is_some() {
                return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
            }
            if *own && !volumes::is_owned_by(claim, &pod.pod.metadata) {
                return Err(format!("PVC {}/{name} was not created for pod {} (pod is not owner)", pod.key.namespace, pod.key));
            }
            let class = volumes::class_of(claim).and_then(|class| known.classes.get("", class));
            let delayed = class.filter(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"));
            match (volume, delayed) {
                (Some(volume), _) if annotation(&claim.metadata, BIND_COMPLETED).is_some() => {
                    needs.bound.push(known.volumes.get(volume).map(|volume| place(volume)));
                }
                // Two volumes of the pod name it.
                (None, Some(_)) if needs.waiting.iter().any(|other| Arc::ptr_eq(&other.claim, claim)) => {}
                (None, Some(class)) => {
                    let all = known.volumes.bindable(client::key_of(&**claim));
                    let meant = volumes::meant_for(claim, &all).map(|volume| vec![volume]);
                    let mut fitting = meant.unwrap_or_else(|| volumes::candidates(claim, &all));
                    let own = promises.iter().find(|promise| promise.claim.name == *name && promise.claim.namespace == pod.key.namespace);
                    fitting.retain(|volume| match own {
                        Some(own) => own.volume == volume.metadata.name,
                        None => !taken.contains(volume.metadata.name.as_deref().unwrap_or_default()),
                    });
                    // Unlike the controller's choice, this one goes by size alone.
                    fitting.sort_by_cached_key(|volume| volumes::capacity(volume));
                    let volumes = fitting.into_iter().map(|volume| (volume.clone(), place(volume))).collect();
                    let (room, promised) = (room(claim, class, known), own.map(|own| own.node.clone()));
                    needs.waiting.push(Waiting { claim: claim.clone(), volumes, class: class.clone(), room, promised });
                }
                _ => is_unbound = true,
            }
        }
        // It may pass by itself, so what is wrong with another claim is told first.
        if is_unbound {
            return Err("pod has unbound immediate PersistentVolumeClaims".into());
        }
        needs.waiting.sort_by_key(|waiting| volumes::requested(&waiting.claim));
        Ok(needs)
    }

    /// What is to be written so that the claims get volumes on this node, or why they cannot.
    fn writes(&self, node: &NodeInfo) -> Result<Vec<VolumeWrite>, &'static str> {
        self.reaches_bound(node)?;
        self.for_waiting(node)
    }

    fn reaches_bound(&self, node: &NodeInfo) -> Result<(), &'static str> {
        if self.bound.iter().any(Option::is_none) {
            return Err(VANISHED);
        }
        if self.bound.iter().flatten().all(|place| place.required_holds(&node.name, node.labels())) { Ok(()) } else { Err(ELSEWHERE) }
    }

    fn for_waiting(&self, node: &NodeInfo) -> Result<Vec<VolumeWrite>, &'static str> {
        let here = |affinity: &NodeAffinity| affinity.required_holds(&node.name, node.labels());
        let (mut writes, mut taken) = (Vec::new(), Vec::new());
        for Waiting { claim, volumes, class, room, promised } in &self.waiting {
            let selected = annotation(&claim.metadata, SELECTED_NODE);
            let free =
                volumes.iter().find(|(volume, affinity)| selected.is_none() && here(affinity) && !taken.contains(&&volume.metadata.name));
            if let Some((volume, _)) = free {
                taken.push(&volume.metadata.name);
                if volume_spec(volume).claim_ref.as_ref().is_none_or(|reference| reference.uid != claim.metadata.uid) {
                    writes.push(VolumeWrite::Volume(Box::new(claimed(volume, claim))));
                }
            } else if selected.or(promised.as_deref()).is_some_and(|selected| *selected != *node.name) || !provisions(class, node) {
                return Err(NO_VOLUME);
            } else if selected.is_none() && room.as_ref().is_some_and(|room| !room.iter().any(|(place, _)| place.matches(node.labels()))) {
                return Err(NO_ROOM);
            } else if selected.is_none() {
                let mut claim = PersistentVolumeClaim::clone(claim);
                annotate(&mut claim.metadata, SELECTED_NODE, &node.name);
                writes.push(VolumeWrite::Claim(Box::new(claim)));
            }
        }
        Ok(writes)
    }
}

fn claimed(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> PersistentVolume {
    let mut volume = volume.clone();
    if volume_spec(&volume).claim_ref.is_none() {
        annotate(&mut volume.metadata, BOUND_BY_CONTROLLER, "yes");
    }
    volume.spec.get_or_insert_default().claim_ref = Some(client::object_ref(claim));
    volume
}

/// Whether the class makes volumes for this node.
fn provisions(class: &StorageClass, node: &NodeInfo) -> bool {
    let allowed = class.allowed_topologies.as_deref().unwrap_or_default();
    let labels = node.labels();
    !matches!(class.provisioner.as_str(), "" | "kubernetes.io/no-provisioner")
        && (allowed.is_empty()
            || allowed.iter().any(|term| {
                let mut wanted = term.match_label_expressions.iter().flatten();
                wanted.all(|wanted| labels.get(&wanted.key).is_some_and(|value| wanted.values.contains(value)))
            }))
}

impl Filter for Needs {
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        let bit = |reason| 1 << REASONS.iter().position(|known| *known == reason).unwrap_or_default();
        match self.reaches_bound(node).err().map_or(0, bit) | self.for_waiting(node).err().map_or(0, bit) {
            0 => Ok(()),
            code => Err(Refusal::last(code)),
        }
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        REASONS.iter().enumerate().filter(|(at, _)| code & (1 << at) != 0).map(|(_, reason)| (*reason).into()).collect()
    }
}

impl Plugin for VolumeBinding {
    fn name(&self) -> &'static str {
        "VolumeBinding"
    }

    fn points(&self) -> Points {
        let points = Points::PRE_FILTER.and(Points::FILTER).and(Points::RESERVE).and(Points::PRE_BIND);
        if self.shape.is_empty() { points } else { points.and(Points::PRE_SCORE).and(Points::SCORE) }
    }

    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        if pod.claims.is_empty() {
            return false;
        }
        let Ok(needs) = Needs::new(pod, cluster) else { return false };
        scores
            .iter_mut()
            .zip(nodes)
            .for_each(|(score, place)| *score = score::by_capacity(&needs.waiting, cluster.at(*place), &self.shape));
        true
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        if pod.claims.is_empty() {
            return PreFilter::Skip;
        }
        match Needs::new(pod, cluster) {
            Err(reason) => PreFilter::Reject(Rejection::final_(reason)),
            Ok(needs) => PreFilter::Ask(Box::new(needs)),
        }
    }

    /// The next pod is placed long before anything is written for this one.
    fn reserve(&self, pod: &PodInfo, node: &NodeInfo, cluster: &Cache) -> Result<(), Rejection> {
        if pod.claims.is_empty() || base::simulation::injected_bug("volume-promised-twice") {
            return Ok(());
        }
        let known = &cluster.volumes;
        let waits = |key: &client::ObjectKey| known.claims.get(&key.namespace, &key.name).is_some_and(|claim| volume_name(claim).is_none());
        known.promises.lock().retain(|promise| promise.pod != pod.uid && cluster.is_placed(&promise.pod) && waits(&promise.claim));
        let writes =
            Needs::new(pod, cluster).map_err(Rejection::final_)?.writes(node).map_err(|cause| Rejection::final_(cause.to_owned()))?;
        let promises = writes.into_iter().filter_map(|write| {
            let (claim, volume) = match write {
                VolumeWrite::Claim(claim) => (claim.metadata.name?, None),
                VolumeWrite::Volume(volume) => (volume.spec?.claim_ref?.name?, volume.metadata.name),
                _ => return None,
            };
            Some(Promise {
                pod: pod.uid.clone(),
                claim: client::ObjectKey::new(&*pod.key.namespace, claim),
                node: node.name.clone(),
                volume,
            })
        });
        known.promises.lock().extend(promises);
        Ok(())
    }

    fn pre_bind(&self, pod: &PodInfo, node: &NodeInfo, cluster: &Cache) -> PreBind {
        if pod.claims.is_empty() {
            return PreBind::Ready;
        }
        let needs = match Needs::new(pod, cluster) {
            Ok(needs) => needs,
            Err(cause) => return PreBind::Fail(cause),
        };
        match needs.writes(node) {
            Err(cause) => PreBind::Fail(cause.into()),
            Ok(_) if needs.waiting.is_empty() => PreBind::Ready,
            Ok(writes) => PreBind::Wait(writes),
        }
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::VOLUMES).and(Events::POD_LEFT)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::ClaimChanged(claim) => {
                let is = |name: &String| claim.metadata.name.as_ref() == Some(name);
                claim.metadata.namespace.as_ref() == Some(&pod.key.namespace) && pod.claims.iter().any(|(name, _)| is(name))
            }
            ClusterEvent::VolumesChanged | ClusterEvent::NodeAdded(_) => true,
            // It was never bound: what it was promised is free again.
            ClusterEvent::PodLeft(gone) => gone.node_name().is_none() && !gone.claims.is_empty(),
            ClusterEvent::NodeUpdated { old, new } => old.metadata.labels != new.metadata.labels,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests;
