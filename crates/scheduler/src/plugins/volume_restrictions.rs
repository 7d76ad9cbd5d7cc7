//! VolumeRestrictions: a claim with access mode ReadWriteOncePod is for one pod at a time, and a disk that a pod names itself for one writer on a node.

use std::borrow::Cow;

use api::core::v1::Volume;

use crate::framework::{ClusterEvent, Events, Filter, Plugin, Points, PreFilter, Refusal};
use crate::state::{Cache, NodeInfo, PodInfo};

pub struct VolumeRestrictions;

fn mounts(pod: &PodInfo, claim: &str) -> bool {
    pod.claims.iter().any(|(name, _)| name == claim)
}

const DISK: u32 = 0;
const CLAIM: u32 = 1;

fn disks(pod: &PodInfo) -> impl Iterator<Item = &Volume> {
    let volumes = pod.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter(|v| v.gce_persistent_disk.is_some() || v.aws_elastic_block_store.is_some() || v.iscsi.is_some() || v.rbd.is_some())
}

/// One of Amazon's is not even shared for reading.
fn conflict(one: &Volume, other: &Volume) -> bool {
    let is_written = |a: Option<bool>, b: Option<bool>| a != Some(true) || b != Some(true);
    let google = one.gce_persistent_disk.as_ref().zip(other.gce_persistent_disk.as_ref());
    let amazon = one.aws_elastic_block_store.as_ref().zip(other.aws_elastic_block_store.as_ref());
    google.is_some_and(|(a, b)| a.pd_name == b.pd_name && is_written(a.read_only, b.read_only))
        || amazon.is_some_and(|(a, b)| a.volume_id == b.volume_id)
        || one.iscsi.as_ref().zip(other.iscsi.as_ref()).is_some_and(|(a, b)| a.iqn == b.iqn && is_written(a.read_only, b.read_only))
        || one.rbd.as_ref().zip(other.rbd.as_ref()).is_some_and(|(a, b)| {
            let is_one_cluster = a.monitors.iter().any(|monitor| b.monitors.contains(monitor));
            is_one_cluster && a.pool == b.pool && a.image == b.image && is_written(a.read_only, b.read_only)
        })
}

fn share_a_disk(one: &PodInfo, other: &PodInfo) -> bool {
    disks(one).any(|own| disks(other).any(|theirs| conflict(own, theirs)))
}

/// Claims that are for one pod alone, and how often they are taken.
struct Exclusive<'a> {
    pod: &'a PodInfo,
    has_disks: bool,
    claims: Vec<&'a str>,
    users: i64,
}

impl Filter for Exclusive<'_> {
    fn test(&self, node: &NodeInfo, _cluster: &Cache) -> Result<(), Refusal> {
        if self.has_disks && node.pods.iter().any(|other| share_a_disk(self.pod, other)) {
            return Err(Refusal::resolvable(DISK));
        }
        if self.users > 0 { Err(Refusal::resolvable(CLAIM)) } else { Ok(()) }
    }

    fn reasons(&self, code: u32) -> Vec<Cow<'static, str>> {
        let claim = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod";
        vec![if code == DISK { "node(s) had no available disk" } else { claim }.into()]
    }

    fn pod_moved(&mut self, pod: &PodInfo, _node: &NodeInfo, _cluster: &Cache, by: i64) {
        if pod.key.namespace == self.pod.key.namespace {
            self.users += by * self.claims.iter().filter(|claim| mounts(pod, claim)).count() as i64;
        }
    }
}

impl Plugin for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    fn points(&self) -> Points {
        Points::PRE_FILTER.and(Points::FILTER)
    }

    fn waits_for(&self) -> Events {
        Events::NODES.and(Events::POD_LEFT)
    }

    fn may_help(&self, event: &ClusterEvent<'_>, pod: &PodInfo) -> bool {
        match event {
            ClusterEvent::PodLeft(gone) => {
                gone.key.namespace == pod.key.namespace && pod.claims.iter().any(|(claim, _)| mounts(gone, claim))
                    || share_a_disk(pod, gone)
            }
            ClusterEvent::NodeAdded(_) => disks(pod).next().is_some(),
            _ => false,
        }
    }

    fn pre_filter<'a>(&'a self, pod: &'a PodInfo, cluster: &mut Cache) -> PreFilter<'a> {
        let namespace = &pod.key.namespace;
        let for_one_pod = |name: &&str| {
            let claim = cluster.volumes.claims.get(namespace, name);
            claim.is_some_and(|claim| api::volumes::spec(claim).access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod"))
        };
        let claims: Vec<&str> = pod.claims.iter().map(|(name, _)| name.as_str()).filter(for_one_pod).collect();
        let has_disks = disks(pod).next().is_some();
        if claims.is_empty() && !has_disks {
            return PreFilter::Skip;
        }
        let users = claims.iter().map(|name| i64::from(cluster.users_of_claim(namespace, name))).sum();
        PreFilter::Ask(Box::new(Exclusive { pod, has_disks, claims, users }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::Delta;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_disk_has_one_writer_on_a_node() {
        let pod = |kind: &str, source: &serde_json::Value, is_read_only: bool| {
            let mut volume = json!({"name": "v", kind: source});
            volume[kind]["readOnly"] = is_read_only.into();
            let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [], "volumes": [volume]}});
            PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap()))
        };
        let fits = |asks: PodInfo, there: PodInfo| {
            let (mut cluster, mut node) = (Cache::default(), NodeInfo::default());
            node.add_pod(Arc::new(there));
            let PreFilter::Ask(filter) = VolumeRestrictions.pre_filter(&asks, &mut cluster) else { panic!("it has a disk") };
            filter.test(&node, &cluster).is_ok()
        };
        let iscsi = |iqn: &str| json!({"iqn": iqn, "lun": 0, "targetPortal": "t"});
        for (kind, same, other) in [
            ("gcePersistentDisk", json!({"pdName": "a"}), json!({"pdName": "b"})),
            ("awsElasticBlockStore", json!({"volumeID": "a"}), json!({"volumeID": "b"})),
            ("iscsi", iscsi("a"), iscsi("b")),
            ("rbd", json!({"image": "i", "monitors": ["a", "b"]}), json!({"image": "i", "monitors": ["c"]})),
        ] {
            assert!(!fits(pod(kind, &same, true), pod(kind, &same, false)), "{kind}");
            assert!(fits(pod(kind, &same, false), pod(kind, &other, false)), "{kind}");
            assert_eq!(fits(pod(kind, &same, true), pod(kind, &same, true)), kind != "awsElasticBlockStore", "{kind}");
        }
    }

    #[test]
    fn one_pod_at_a_time() {
        let pod = |name: &str, namespace: &str, node: &str| {
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
            let pod = json!({"metadata": {"name": name, "namespace": namespace, "uid": name},
                "spec": {"nodeName": node, "containers": [], "volumes": volumes}});
            Arc::new(serde_json::from_value(pod).unwrap())
        };
        let check = |mode: &str, namespace: &str, wanted: bool| {
            let mut cluster = Cache::default();
            let claim = json!({"metadata": {"name": "c", "namespace": "n"}, "spec": {"accessModes": [mode]}});
            cluster.volumes.claims.changed(&Delta::Added(Arc::new(serde_json::from_value(claim).unwrap())));
            cluster.set_pod(&pod("other", namespace, "a"));
            let asks = PodInfo::new(pod("p", "n", ""));
            let free = match VolumeRestrictions.pre_filter(&asks, &mut cluster) {
                PreFilter::Ask(filter) => filter.test(&NodeInfo::default(), &Cache::default()).is_ok(),
                _ => true,
            };
            assert_eq!(free, wanted, "{mode} {namespace}");
        };
        check("ReadWriteOncePod", "n", false);
        check("ReadWriteOncePod", "m", true);
        check("ReadWriteOnce", "n", true);
    }
}
