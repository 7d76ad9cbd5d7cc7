//! DynamicResources: a pod goes where the devices of its claims are, and free devices become a claim's before the pod is bound (KEP-4381).

mod allocator;
mod extended;
mod offers;
mod readiness;
mod selector;
mod shares;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use api::core::v1::PodExtendedResourceClaimStatus;
use api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim, ResourceClaimConsumerReference};
use api::scheduling::v1beta1::PodGroupResourceClaim;
use parking_lot::Mutex;

use crate::changes;
use crate::cycle::Attempt;
use crate::framework::{
    ClusterEvent, Events, Filter, Plugin, Points, PostFilter, PreBind, PreFilter, Refusal, Rejection, VolumeWrite, normalize,
};
use crate::state::affinity::NodeAffinity;
use crate::state::devices::{claim_id, needed_claims};
use crate::state::{Cache, NodeInfo, PodInfo, groups};
use allocator::{Search, requests_of};
use offers::Slices;
use selector::Selectors;
use shares::Taken;

pub const NAME: &str = "DynamicResources";

/// Keeps a claim while it has devices.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// As many pods may share a claim.
const MOST_USERS: usize = 256;
/// A request may have as many, which is what the first one is worth.
const MOST_ALTERNATIVES: i64 = 8;
const ELSEWHERE: u32 = 0;
const TOO_FEW: u32 = 1;
/// The texts of faults come from here on.
const FAULTS: u32 = 2;

#[derive(Default)]
pub struct DynamicResources {
    selectors: Selectors,
    /// The `earliness` that Filter found for the pod of this cycle, by the node's place: Score need not search again.
    ranks: Mutex<HashMap<u32, i64>>,
}

fn has_claims(pod: &PodInfo) -> bool {
    pod.pod.spec.as_ref().is_some_and(|spec| spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()))
}

fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

fn users(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// The more, the earlier the alternatives that the claim got stand in their lists (KEP-4816); 0 for a claim without such lists.
fn earliness(claim: &ResourceClaim, result: &AllocationResult) -> i64 {
    let given = || result.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    let is_given = |request: &str, one: &str| given().any(|device| device.request.split_once('/') == Some((request, one)));
    let chosen = requests_of(claim)
        .filter_map(|request| request.first_available.iter().flatten().zip(0i64..).find(|(one, _)| is_given(&request.name, &one.name)));
    chosen.map(|(_, at)| MOST_ALTERNATIVES - at).sum()
}

/// A missing class is not an error: the pod is unschedulable until the class is created.
fn check_classes(claim: &ResourceClaim, cluster: &Cache) -> Result<(), String> {
    for request in requests_of(claim) {
        let exact = request.exactly.iter().map(|exact| (request.name.clone(), &exact.device_class_name));
        let others = request.first_available.iter().flatten().map(|one| (format!("{}/{}", request.name, one.name), &one.device_class_name));
        if let Some((name, class)) = exact.chain(others).find(|(_, class)| cluster.devices.classes.get("", class).is_none()) {
            return Err(format!("request {name}: device class {class} does not exist"));
        }
    }
    Ok(())
}

/// What the claims of one pod need of its node.
struct Needs<'a> {
    plugin: &'a DynamicResources,
    /// The `earliness` of claims that have devices.
    rank: i64,
    /// Where the devices are of claims that have some.
    places: Vec<NodeAffinity>,
    open: Vec<Arc<ResourceClaim>>,
    slices: Slices,
    classes: Vec<Arc<DeviceClass>>,
    taken: Taken,
    /// What is wrong with a claim shows only where there are devices to look at.
    faults: RefCell<Vec<String>>,
    pod: &'a PodInfo,
    /// Extended resources for which the pod needs devices where no plugin offers them, with their classes.
    backed: Vec<(&'a str, String)>,
    /// The claim for them, if it is there and has no devices yet.
    own: Option<Arc<ResourceClaim>>,
}

impl<'a> Needs<'a> {
    /// The error is why no node can do.
    fn new(plugin: &'a DynamicResources, pod: &'a PodInfo, cluster: &Cache) -> Result<Self, String> {
        let devices = &cluster.devices;
        let mut claims = devices.of_pod(&pod.pod).map_err(|missing| match &missing.resource_claim_name {
            Some(name) => format!("could not find ResourceClaim \"{}/{name}\"", pod.key.namespace),
            None => format!("pod claim {:?}: ResourceClaim not created yet", missing.name),
        })?;
        let mut backed = extended::backed(pod, cluster);
        let own = if backed.is_empty() { None } else { devices.for_resources(&pod.uid).cloned() };
        claims.extend(own.clone());
        let mut pending = devices.pending.lock();
        // What the API shows, or what no pod waits for any more, is not pending.
        let all = devices.claims.list();
        let is_shown = |id: &str| all.iter().any(|claim| claim_id(claim) == id && allocation(claim).is_some());
        pending.retain(|(claim, pod, _)| cluster.is_placed(pod) && !is_shown(claim));
        let (mut places, mut open, mut rank) = (Vec::new(), Vec::new(), 0);
        for claim in claims {
            let name = claim.metadata.name.as_deref().unwrap_or_default();
            if claim.metadata.deletion_timestamp.is_some() {
                return Err(format!("resourceclaim {name:?} is being deleted"));
            }
            let is_user = users(&claim).iter().any(|user| user.uid == pod.uid);
            if !is_user && users(&claim).len() >= MOST_USERS {
                return Err(format!("resourceclaim {name:?} is used by too many pods"));
            }
            let given = pending.iter().find(|(id, ..)| id == claim_id(&claim)).map(|(.., result)| result);
            let is_own = own.as_ref().is_some_and(|own| Arc::ptr_eq(own, &claim));
            match allocation(&claim).or(given) {
                Some(result) => {
                    places.extend(result.node_selector.as_ref().map(|selector| NodeAffinity::required(Some(selector))));
                    backed.retain(|_| !is_own);
                    rank += earliness(&claim, result);
                }
                None if is_own => {}
                None => open.push(claim),
            }
        }
        open.iter().try_for_each(|claim| check_classes(claim, cluster))?;
        // Chosen, but not there yet.
        if pending.iter().any(|(id, ..)| *id == pod.uid) {
            backed.clear();
        }
        let taken = Taken::new(all.iter().filter_map(|claim| allocation(claim)).chain(pending.iter().map(|(.., result)| result)));
        let (slices, classes) = match open.is_empty() && backed.is_empty() {
            true => (Slices::default(), Vec::new()),
            false => (Slices::new(&devices.slices, &devices.rules), devices.classes.list()),
        };
        Ok(Self { plugin, rank, places, open, slices, classes, taken, faults: RefCell::default(), pod, backed, own })
    }

    /// The claim for extended resources that no plugin of the node offers.
    fn own_claim(&self, node: &NodeInfo) -> Option<ResourceClaim> {
        let lacking: Vec<_> = self.backed.iter().filter(|(name, _)| node.allocatable.get(name) == 0).cloned().collect();
        let spec = self.pod.pod.spec.as_ref().filter(|_| !lacking.is_empty())?;
        let known = self.own.as_deref().cloned();
        Some(known.unwrap_or_else(|| extended::claim(self.pod, extended::wanted(spec, &lacking).requests)))
    }

    /// The devices on this node of each claim that has none yet, by `claim_id`.
    fn choose(&self, node: &NodeInfo) -> Result<Vec<(String, AllocationResult)>, Refusal> {
        if !self.places.iter().all(|place| place.required_holds(&node.name, node.labels())) {
            return Err(Refusal::last(ELSEWHERE));
        }
        let search = Search { slices: &self.slices, classes: &self.classes, selectors: &self.plugin.selectors, taken: &self.taken };
        let own = self.own_claim(node);
        let claims: Vec<&ResourceClaim> = self.open.iter().map(|claim| &**claim).chain(&own).collect();
        match search.allocate(&claims, node) {
            Ok(Some(results)) => Ok(claims.iter().map(|claim| claim_id(claim).to_owned()).zip(results).collect()),
            Ok(None) => Err(Refusal::last(TOO_FEW)),
            Err((claim, cause)) => {
                let fault = format!("claim {}: {cause}", client::key_of(claims[claim]));
                let mut faults = self.faults.borrow_mut();
                let at = faults.iter().position(|known| *known == fault).unwrap_or(faults.len());
                if at == faults.len() {
                    faults.push(fault);
                }
                Err(Refusal::last(FAULTS + u32::try_from(at).unwrap_or(0)))
            }
        }
    }
}

impl Filter for Needs<'_> {
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        let found = self.choose(node)?;
        let rank = self.rank + self.open.iter().zip(&found).map(|(claim, (_, result))| earliness(claim, result)).sum::<i64>();
        if rank > 0 {
            self.plugin.ranks.lock().insert(node.place, rank);
        }
        Ok(())
    }

    fn error(&self) -> Option<String> {
        self.faults.borrow().first().cloned()
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        vec![match code {
            ELSEWHERE => "resourceclaim not available on the node".into(),
            TOO_FEW => "cannot allocate all claims".into(),
            fault => self.faults.borrow().get((fault - FAULTS) as usize).cloned().unwrap_or_default().into(),
        }]
    }
}

/// For whom a claim is reserved: the pod, or its group where that has the same claim for all of its pods (KEP-5729). `at`: the claim's place in the pod.
fn user_of(at: usize, pod: &PodInfo, cluster: &Cache) -> ResourceClaimConsumerReference {
    let wanted = needed_claims(&pod.pod).nth(at);
    let group = groups::of(&pod.pod).and_then(|key| cluster.groups.get(&key)?.object.clone());
    let is_same = |shared: &PodGroupResourceClaim| {
        wanted.is_some_and(|wanted| {
            (&wanted.name, &wanted.resource_claim_name, &wanted.resource_claim_template_name)
                == (&shared.name, &shared.resource_claim_name, &shared.resource_claim_template_name)
        })
    };
    match group.filter(|group| group.spec.resource_claims.iter().flatten().any(is_same)) {
        Some(group) => ResourceClaimConsumerReference {
            api_group: Some("scheduling.k8s.io".into()),
            resource: "podgroups".into(),
            name: group.metadata.name.clone().unwrap_or_default(),
            uid: group.metadata.uid.clone().unwrap_or_default(),
        },
        None => {
            ResourceClaimConsumerReference { api_group: None, resource: "pods".into(), name: pod.key.name.clone(), uid: pod.uid.clone() }
        }
    }
}

/// The next write on the way to a claim that has its devices and knows the pod; `None` at its end.
fn next_write(claim: &ResourceClaim, given: Option<&AllocationResult>, user: ResourceClaimConsumerReference) -> Option<VolumeWrite> {
    let mut changed = claim.clone();
    if allocation(claim).is_none() && !claim.metadata.finalizers.iter().flatten().any(|known| known == FINALIZER) {
        changed.metadata.finalizers.get_or_insert_default().push(FINALIZER.into());
        return Some(VolumeWrite::Devices(Box::new(changed)));
    }
    let status = changed.status.get_or_insert_default();
    if status.allocation.is_none() {
        status.allocation = given.cloned();
    }
    let users = status.reserved_for.get_or_insert_default();
    if !users.iter().any(|known| known.uid == user.uid) {
        users.push(user);
    }
    (changed.status != claim.status).then(|| VolumeWrite::Allocation(Box::new(changed)))
}

impl DynamicResources {
    /// Chooses devices for claims that have none: from now on others must do without them.
    fn give(&self, pod: &PodInfo, node: &NodeInfo, cluster: &Cache) -> Result<(), String> {
        let needs = Needs::new(self, pod, cluster)?;
        let found = needs.choose(node).map_err(|refusal| needs.reasons(refusal.code).join(", "))?;
        let found = found.into_iter().map(|(claim, result)| (claim, pod.uid.clone(), result));
        cluster.devices.pending.lock().extend(found);
        Ok(())
    }
}

/// It names claims, or asks for extended resources that a class stands for.
fn needs_devices(pod: &PodInfo, cluster: &Cache) -> bool {
    has_claims(pod) || !extended::backed(pod, cluster).is_empty()
}

/// The claims that the pod names, and that for its extended resources.
fn claims_of(pod: &PodInfo, cluster: &Cache) -> Vec<Arc<ResourceClaim>> {
    let mut claims = cluster.devices.of_pod(&pod.pod).unwrap_or_default();
    if !extended::backed(pod, cluster).is_empty() {
        claims.extend(cluster.devices.for_resources(&pod.uid).cloned());
    }
    claims
}

/// Which containers have what of the claim for extended resources.
fn shown(claim: &ResourceClaim, pod: &PodInfo, cluster: &Cache) -> Option<VolumeWrite> {
    let mut mappings = extended::wanted(pod.pod.spec.as_ref()?, &extended::backed(pod, cluster)).mappings;
    let requests = claim.spec.as_ref()?.devices.as_ref()?.requests.as_ref()?;
    mappings.retain(|mapping| requests.iter().any(|request| request.name == mapping.request_name));
    let shown = PodExtendedResourceClaimStatus { request_mappings: mappings, resource_claim_name: claim.metadata.name.clone()? };
    Some(VolumeWrite::Shown(pod.key.clone(), pod.uid.clone(), Box::new(shown)))
}

impl Plugin for DynamicResources {
    fn name(&self) -> &'static str {
        NAME
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER).and(Points::POST_FILTER).and(Points::SCORE).and(Points::RESERVE).and(Points::PRE_BIND)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::VOLUMES).and(Events::POD_LEFT)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, _pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::NodeAdded(_) | ClusterEvent::VolumesChanged => true,
            // It was never bound: devices that it was promised are free again, and no claim changes to tell of it.
            ClusterEvent::PodLeft(gone) => gone.node_name().is_none() && (has_claims(gone) || !gone.requests.extended.is_empty()),
            ClusterEvent::NodeUpdated { old, new } => {
                // A device plugin may now provide the extended resource.
                let [before, after] = [old, new].map(|node| node.status.as_ref().map(|status| &status.allocatable));
                old.metadata.labels != new.metadata.labels || before != after
            }
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        if !needs_devices(pod, cluster) {
            return PreFilter::Skip;
        }
        self.ranks.lock().clear();
        match Needs::new(self, pod, cluster) {
            Ok(needs) => PreFilter::Ask(Box::new(needs)),
            Err(cause) => PreFilter::Reject(Rejection::final_(cause)),
        }
    }

    /// Devices of an earlier attempt may keep the pod from nodes where it would fit now.
    fn post_filter(&self, attempt: &mut Attempt<'_>) -> PostFilter {
        let (pod, cluster) = (attempt.pod, &*attempt.cluster);
        let nothing = |message: &str| PostFilter::Nothing { message: message.into(), forget: false };
        if !attempt.has_met(self.name()) {
            // Upstream looks for what PreFilter would have left, and these are its words.
            return PostFilter::Fail("not found".into());
        }
        if !needs_devices(pod, cluster) {
            return nothing("no new claims to deallocate");
        }
        let keeps_away = |claim: &&Arc<ResourceClaim>| {
            let selector = allocation(claim).and_then(|given| given.node_selector.as_ref());
            let place = selector.map(|selector| NodeAffinity::required(Some(selector)));
            let mut refused = attempt.refused_by(self.name(), ELSEWHERE);
            place.is_some_and(|place| refused.any(|node| !place.required_holds(&node.name, node.labels())))
        };
        let claims = claims_of(pod, cluster);
        let is_free = |claim: &&Arc<ResourceClaim>| users(claim).iter().all(|user| user.uid == pod.uid);
        let Some(claim) = claims.iter().filter(is_free).find(keeps_away) else { return nothing("still not schedulable") };
        let write = VolumeWrite::Allocation(Box::new(ResourceClaim { status: None, ..ResourceClaim::clone(claim) }));
        PostFilter::GiveBack { message: "deallocation of ResourceClaim completed".into(), write }
    }

    fn score(&self, pod: &PodInfo, nodes: &[u32], cluster: &mut Cache, scores: &mut [i64]) -> bool {
        if !cluster.features.includes(changes::SCORES_DEVICE_ALTERNATIVES) {
            return false;
        }
        // For a pod without claims the ranks are those of an earlier one.
        let Some(ranks) = has_claims(pod).then(|| self.ranks.lock()).filter(|ranks| !ranks.is_empty()) else { return false };
        for (score, place) in scores.iter_mut().zip(nodes) {
            *score = ranks.get(place).copied().unwrap_or(0);
        }
        normalize(scores, false);
        true
    }

    fn reserve(&self, pod: &PodInfo, node: &NodeInfo, cluster: &Cache) -> Result<(), Rejection> {
        if !needs_devices(pod, cluster) {
            return Ok(());
        }
        self.give(pod, node, cluster).map_err(Rejection::final_)
    }

    fn pre_bind(&self, pod: &PodInfo, node: &NodeInfo, cluster: &Cache) -> PreBind {
        if !needs_devices(pod, cluster) {
            return PreBind::Ready;
        }
        if let Err(cause) = self.give(pod, node, cluster) {
            return PreBind::Fail(cause);
        }
        let pending = cluster.devices.pending.lock();
        let given = |id: &str| pending.iter().find(|(claim, ..)| claim == id).map(|(.., result)| result);
        let claims = claims_of(pod, cluster);
        let is_own = |claim: &ResourceClaim| claim_id(claim) == pod.uid;
        if let Some(result) = given(&pod.uid).filter(|_| !claims.iter().any(|claim| is_own(claim))) {
            return PreBind::Wait(vec![VolumeWrite::New(Box::new(own_claim_for(result, pod, cluster)))]);
        }
        let mut writes = Vec::new();
        for (at, claim) in claims.iter().enumerate() {
            let result = given(claim_id(claim));
            if is_own(claim) && allocation(claim).or(result).is_none() {
                // The node's plugin has what the pod wants.
                continue;
            }
            if let Some(write) = next_write(claim, result, user_of(at, pod, cluster)) {
                writes.extend(shown(claim, pod, cluster).filter(|_| is_own(claim)));
                writes.push(write);
            }
        }
        if !writes.is_empty() {
            return PreBind::Wait(writes);
        }
        let needed = claims.iter().filter(|claim| allocation(claim).is_some());
        match needed.map(|claim| readiness::is_ready(claim)).collect::<Result<Vec<_>, _>>() {
            Ok(ready) if ready.iter().all(|ready| *ready) => PreBind::Ready,
            Ok(_) => PreBind::Wait(Vec::new()),
            Err(cause) => PreBind::Fail(cause),
        }
    }

    fn not_bound(&self, pod: &PodInfo, cluster: &Cache) -> Vec<VolumeWrite> {
        let claims = if needs_devices(pod, cluster) { claims_of(pod, cluster) } else { Vec::new() };
        claims.iter().filter_map(|claim| readiness::given_back(claim, pod)).collect()
    }
}

/// The claim whose devices were chosen before it exists.
fn own_claim_for(result: &AllocationResult, pod: &PodInfo, cluster: &Cache) -> ResourceClaim {
    let wanted = pod.pod.spec.as_ref().map(|spec| extended::wanted(spec, &extended::backed(pod, cluster)));
    let mut requests = wanted.unwrap_or_default().requests;
    let chosen = || result.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    requests.retain(|request| chosen().any(|device| device.request == request.name));
    extended::claim(pod, requests)
}

#[cfg(test)]
mod tests;
