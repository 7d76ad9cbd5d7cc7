//! The scheduler against a slow and obvious model of upstream's documentation: random clusters and pods, and after each placement the same nodes, scores,
//! victims and messages. `SCHEDULER_WORLDS=10000` tries more of them, `SCHEDULER_SEED=7` one alone.

mod model;
mod model_scores;
mod storage;
mod worlds;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::core::v1::Pod;
use api::meta::v1::ObjectMeta;
use client::Delta;
use rand::{Rng, SeedableRng, rngs::StdRng};

use self::model::World;
use crate::config::ConfigFile;
use crate::cycle::{Attempt, Chance, decide};
use crate::profile::Profile;
use crate::state::{Cache, PodInfo};

/// What both sides say about one pod.
#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    /// Nodes that do, with their scores.
    scores: BTreeMap<String, i64>,
    message: Option<String>,
    /// Where room can be made: the names of the pods that have to go, and how many of them a budget protects.
    rooms: BTreeMap<String, (Vec<String>, usize)>,
}

fn by_scheduler(profile: &Profile, cluster: &mut Cache, pod: &Arc<PodInfo>) -> Verdict {
    let mut verdict = Verdict::default();
    let (mut start, mut zero) = (0, || 0);
    let mut chance = Chance { start: &mut start, random: &mut zero };
    if let Ok(mut attempt) = Attempt::new(profile, cluster, pod, &mut chance) {
        let nodes = attempt.feasible();
        let scores = attempt.scores(&nodes, &[]);
        verdict.scores = nodes.iter().zip(scores).map(|(place, score)| (attempt.cluster.at(*place).name.to_string(), score)).collect();
    }
    if let Err(no_fit) = decide(profile, cluster, pod, &mut chance, None) {
        let victims = |pods: &[Arc<PodInfo>]| pods.iter().map(|pod| pod.key.name.clone()).collect();
        verdict.message = Some(no_fit.message);
        verdict.rooms = no_fit.rooms.iter().map(|room| (room.node.clone(), (victims(&room.victims), room.violations))).collect();
    }
    // Nobody binds the pod: what was reserved for it is free again.
    cluster.devices.pending.lock().clear();
    cluster.volumes.promises.lock().clear();
    verdict
}

fn load(world: &World) -> Cache {
    let mut cluster = Cache::default();
    // Some pods are known before their nodes.
    let (early, late) = world.pods.split_at(world.pods.len() / 3);
    early.iter().for_each(|pod| cluster.set_pod(&Arc::new(pod.into())));
    world.nodes.iter().for_each(|node| cluster.set_node(&Arc::new(node.clone())));
    late.iter().for_each(|pod| cluster.set_pod(&Arc::new(pod.into())));
    world.namespaces.iter().for_each(|namespace| cluster.set_namespace(namespace));
    world.services.iter().for_each(|service| cluster.owners.service_changed(&Delta::Added(Arc::new(service.clone()))));
    world.budgets.iter().for_each(|budget| cluster.budgets.changed(&Delta::Added(Arc::new(budget.clone()))));
    world.storage.load(&mut cluster);
    world.promised.iter().for_each(|(pod, node)| cluster.nominate(&Arc::new(PodInfo::new(Arc::new(pod.into()))), node));
    cluster
}

fn bound(pod: &Pod, node: &str) -> Pod {
    let mut pod = pod.clone();
    pod.spec.get_or_insert_default().node_name = Some(node.to_owned());
    pod
}

/// One cluster that changes: pods come to the best node or leave, labels of nodes change.
fn check(seed: u64) {
    let profile = ConfigFile::default().profiles(&Default::default()).unwrap().remove(0);
    let mut random = StdRng::seed_from_u64(seed);
    let mut world = worlds::world(&mut random);
    let mut cluster = load(&world);
    let mut last: Option<Pod> = None;
    for step in 0..6 {
        let mut pod = worlds::pod(&mut random, &format!("new-{step}"));
        // Of a kind there is seldom one alone.
        if let Some(twin) = last.filter(|_| random.random_bool(0.4)) {
            let metadata = ObjectMeta { labels: twin.metadata.labels, ..pod.metadata };
            // Which of two pods goes is anybody's choice when they started at once.
            pod = Pod { metadata, status: pod.status, ..twin };
        }
        last = Some(pod.clone());
        let info = Arc::new(PodInfo::new(Arc::new((&pod).into())));
        let (ours, wanted) = (by_scheduler(&profile, &mut cluster, &info), world.verdict(&pod));
        assert_eq!(ours, wanted, "seed {seed}, step {step}: {}", serde_json::to_string(&pod).unwrap());
        if let Some((node, _)) = wanted.scores.iter().max_by_key(|(_, score)| **score) {
            cluster.assume(info, node);
            world.pods.push(bound(&pod, node));
        }
        if !world.pods.is_empty() && random.random_bool(0.4) {
            let gone = world.pods.swap_remove(random.random_range(0..world.pods.len()));
            cluster.remove_pod(gone.metadata.uid.as_deref().unwrap());
        }
        if random.random_bool(0.3) {
            let at = random.random_range(0..world.nodes.len());
            let name = world.nodes[at].metadata.name.clone().unwrap();
            world.nodes[at] = worlds::node(&mut random, &name);
            cluster.set_node(&Arc::new(world.nodes[at].clone()));
        }
    }
}

#[test]
fn decides_as_the_model_does() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    match number("SCHEDULER_SEED") {
        Some(seed) => check(seed),
        None => (0..number("SCHEDULER_WORLDS").unwrap_or(300)).for_each(check),
    }
}
