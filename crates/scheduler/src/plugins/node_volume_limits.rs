//! NodeVolumeLimits: a node takes no more volumes of a CSI driver than the driver says there (pkg/scheduler/framework/plugins/nodevolumelimits/csi.go).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use api::volumes::{class_of, volume_name, volume_spec};

use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal};
use crate::state::volumes::Volumes;
use crate::state::{Cache, NodeInfo, PodInfo};

pub struct NodeVolumeLimits;

/// The pod's volumes by driver, each by a name that is its own.
struct Wanted(BTreeMap<String, BTreeSet<String>>);

const FULL: u32 = 0;
/// The code of the pod's first driver. The codes of its other drivers follow.
const MISSING: u32 = 1;

/// Driver and handle; a volume that is still to be made counts by its claim.
fn volume_of(known: &Volumes, namespace: &str, claim: &str) -> Option<(String, String)> {
    let object = known.claims.get(namespace, claim)?;
    match volume_name(object) {
        Some(volume) => handle_of(known, volume),
        None => Some((known.classes.get("", class_of(object)?)?.provisioner.clone(), format!("{namespace}/{claim}"))),
    }
}

fn handle_of(known: &Volumes, volume: &str) -> Option<(String, String)> {
    let csi = volume_spec(known.volumes.get(volume)?).csi.as_ref()?;
    Some((csi.driver.clone(), csi.volume_handle.clone()))
}

fn volumes_of(pod: &PodInfo, known: &Volumes) -> impl Iterator<Item = (String, String)> {
    pod.claims.iter().filter_map(|(claim, _)| volume_of(known, &pod.key.namespace, claim))
}

impl Filter for Wanted {
    fn test(&self, node: &NodeInfo, cluster: &Cache) -> Result<(), Refusal> {
        let known = &cluster.volumes;
        let installed = known.nodes.get("", &node.name).map_or(&[][..], |csi| &csi.spec.drivers);
        for ((driver, wanted), missing) in self.0.iter().zip(MISSING..) {
            let Some(here) = installed.iter().find(|here| here.name == *driver) else {
                let must_be_there = |driver: &api::storage::v1::CSIDriver| driver.spec.prevent_pod_scheduling_if_missing == Some(true);
                match known.drivers.get("", driver) {
                    Some(driver) if must_be_there(driver) => {
                        return Err(Refusal::last(missing));
                    }
                    _ => continue,
                }
            };
            let Some(limit) = here.allocatable.as_ref().and_then(|allocatable| allocatable.count) else { continue };
            let attached = known.attached_to(&node.name).filter_map(|volume| handle_of(known, volume));
            let taken = node.pods.iter().flat_map(|pod| volumes_of(pod, known)).chain(attached).filter(|(of, _)| of == driver);
            let mut all: BTreeSet<String> = taken.map(|(_, handle)| handle).collect();
            let before = all.len();
            all.extend(wanted.iter().cloned());
            if all.len() > before && all.len() > usize::try_from(limit).unwrap_or(0) {
                return Err(Refusal::resolvable(FULL));
            }
        }
        Ok(())
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        match code.checked_sub(MISSING).and_then(|index| self.0.keys().nth(index as usize)) {
            Some(driver) => vec![format!("{driver} CSI driver is not installed on the node").into()],
            None => vec!["node(s) exceed max volume count".into()],
        }
    }
}

impl Plugin for NodeVolumeLimits {
    fn name(&self) -> &'static str {
        "NodeVolumeLimits"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::VOLUMES).and(Events::POD_LEFT)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, _pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::PodLeft(pod) => !pod.claims.is_empty(),
            ClusterEvent::NodeAdded(_) | ClusterEvent::ClaimChanged(_) | ClusterEvent::VolumesChanged => true,
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        let mut wanted: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (driver, handle) in volumes_of(pod, &cluster.volumes) {
            wanted.entry(driver).or_default().insert(handle);
        }
        if wanted.is_empty() { PreFilter::Skip } else { PreFilter::Ask(Box::new(Wanted(wanted))) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::{Delta, Object};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn added<K: Object + DeserializeOwned>(object: Value) -> Delta<K> {
        Delta::Added(Arc::new(serde_json::from_value(object).unwrap()))
    }

    fn pod(claims: &[&str]) -> PodInfo {
        let volumes: Vec<Value> = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect();
        let pod = json!({"metadata": {"name": "p", "namespace": "n"}, "spec": {"containers": [], "volumes": volumes}});
        PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap()))
    }

    #[test]
    fn limits() {
        let mut cluster = Cache::default();
        let known = &mut cluster.volumes;
        let driver = json!({"name": "d", "nodeID": "a", "allocatable": {"count": 2}});
        known.nodes.changed(&added(json!({"metadata": {"name": "a"}, "spec": {"drivers": [driver]}})));
        known.nodes.changed(&added(json!({"metadata": {"name": "bare"}, "spec": {"drivers": []}})));
        known.classes.changed(&added(json!({"metadata": {"name": "c"}, "provisioner": "d"})));
        // Claims 1 to 3 have volumes; that of `late` is still to be made.
        for name in ["1", "2", "3", "late"] {
            let volume = (name != "late").then_some(name);
            let spec = json!({"volumeName": volume, "storageClassName": "c"});
            known.claims.changed(&added(json!({"metadata": {"name": name, "namespace": "n"}, "spec": spec})));
            known.volumes.changed(&added(json!({"metadata": {"name": name}, "spec": {"csi": {"driver": "d", "volumeHandle": name}}})));
        }
        let check = |cluster: &mut Cache, node: &str, there: &[&str], wanted: &[&str], refused: Option<u32>| {
            let mut info = NodeInfo::new(node, 0);
            info.add_pod(Arc::new(pod(there)));
            let pod = pod(wanted);
            let PreFilter::Ask(filter) = NodeVolumeLimits.pre_filter(&pod, cluster) else { panic!("{wanted:?}") };
            assert_eq!(filter.test(&info, cluster).err().map(|refusal| refusal.code), refused, "{node} {there:?} {wanted:?}");
        };
        check(&mut cluster, "a", &["1"], &["2"], None);
        check(&mut cluster, "a", &["1", "2"], &["2"], None);
        check(&mut cluster, "a", &["1", "2"], &["3"], Some(FULL));
        check(&mut cluster, "a", &["1", "2"], &["late"], Some(FULL));
        let spec = json!({"attacher": "d", "nodeName": "a", "source": {"persistentVolumeName": "3"}});
        let attachment = added(json!({"metadata": {"name": "left"}, "spec": spec}));
        cluster.volumes.attachment_changed(&attachment);
        check(&mut cluster, "a", &["1"], &["2"], Some(FULL));
        check(&mut cluster, "a", &["1"], &["3"], None);
        cluster.volumes.attachment_changed(&Delta::Deleted(attachment.object().clone()));
        check(&mut cluster, "a", &["1"], &["2"], None);
        check(&mut cluster, "bare", &[], &["1"], None);
        check(&mut cluster, "unknown", &["1", "2"], &["3"], None);
        let driver = json!({"metadata": {"name": "d"}, "spec": {"preventPodSchedulingIfMissing": true}});
        cluster.volumes.drivers.changed(&added(driver));
        check(&mut cluster, "bare", &[], &["1"], Some(MISSING));
        check(&mut cluster, "unknown", &[], &["1"], Some(MISSING));
        let wanted = Wanted(["c", "d"].map(|driver| (driver.to_owned(), BTreeSet::new())).into());
        let refusal = wanted.test(&NodeInfo::new("bare", 0), &cluster).unwrap_err();
        assert_eq!(wanted.reasons(refusal.code), ["d CSI driver is not installed on the node"]);
        assert!(matches!(NodeVolumeLimits.pre_filter(&pod(&[]), &mut cluster), PreFilter::Skip));
    }
}
