//! The managers together, on a described host. NUMA node N has CPUs 4N to 4N+3, 8 GiB of memory and the device `gpuN`; node 0 has no device,
//! and reserves CPU 0 and 1 GiB. Node 1 also has 1 GiB of huge pages.

use api::release::Release;
use host::cpus::CpuSet;
use serde_json::{Value, json};

use super::*;
use crate::cpus::Cpus;
use crate::memory::Memory;
use crate::{Given, Options};

struct Host {
    _root: tempfile::TempDir,
    settings: Settings,
    nodes: Vec<NumaNode>,
}

fn host(count: usize, config: Value) -> Host {
    let root = tempfile::tempdir().unwrap();
    let base = json!({"cpuManagerPolicy": "static", "reservedSystemCPUs": "0", "memoryManagerPolicy": "Static",
        "systemReserved": {"memory": "924Mi"}, "reservedMemory": [{"numaNode": 0, "limits": {"memory": "1Gi"}}]});
    let given = Given::of(&base).unwrap().with(&config).unwrap();
    let settings = Options { given, root_dir: Some(root.path().into()), ..Options::default() }.resolve().unwrap();
    let node = |id: usize| {
        let huge = u64::from(id == 1);
        let distances = (0..count).map(|other| (other, if other % 2 == id % 2 { 10 } else { 30 })).collect();
        NumaNode { id, memory_bytes: (8 + huge) << 30, huge_pages: [(2 << 20, 512 * huge)].into(), distances }
    };
    Host { _root: root, settings, nodes: (0..count).map(node).collect() }
}

/// Each container is `CPUS MEMORY [gpu] [huge] [init]`.
fn pod(uid: &str, containers: &[&str]) -> Pod {
    let mut spec = json!({"containers": [], "initContainers": []});
    for (index, text) in containers.iter().enumerate() {
        let words: Vec<&str> = text.split(' ').collect();
        let when = |word: &str, amount: &'static str| if words.contains(&word) { amount } else { "0" };
        let limits = json!({"cpu": words[0], "memory": words[1], "x.io/gpu": when("gpu", "1"), "hugepages-2Mi": when("huge", "1Gi")});
        let list = if words.contains(&"init") { "initContainers" } else { "containers" };
        spec[list].as_array_mut().unwrap().push(json!({"name": index.to_string(), "resources": {"limits": limits}}));
    }
    serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap()
}

impl Host {
    /// From their checkpoints, as after a restart.
    fn managers(&self) -> (Cpus, Memory) {
        let all = (0..self.nodes.len() * 4).map(|id| Cpu { id, core: id, socket: id / 4, node: id / 4, cache: 0 }).collect();
        (Cpus::with_topology(&self.settings, all, 1000).unwrap(), Memory::load(&self.settings, &self.nodes).unwrap())
    }

    /// `CPUS@MEMORY_NODES` of each container and then the devices, or the reason of the rejection.
    async fn admit(&self, uid: &str, containers: &[&str]) -> String {
        let ((cpus, memory), pod) = (self.managers(), pod(uid, containers));
        let gpus = (1..self.nodes.len()).map(|node| (format!("gpu{node}"), vec![node].into())).collect();
        let devices = devices::Draft::with_free_devices(&pod, "x.io/gpu", gpus);
        let mut draft = Draft { cpus: cpus.draft(&pod), memory: memory.draft(&pod), devices };
        if let Err(refusal) = draft.place(&pod, self.settings.topology, &self.nodes).await {
            return refusal.reason().into();
        }
        cpus.commit(uid, draft.cpus).await.unwrap();
        memory.commit(uid, draft.memory).await.unwrap();
        assert!(!cpus.is_missing(&pod) && !memory.is_missing(&pod));
        let placed = (0..containers.len()).map(|index| index.to_string()).map(|name| {
            let own = CpuSet(cpus.told(Some((uid, &name))).into_iter().map(|cpu| cpu as usize).collect());
            format!("{own}@{}", CpuSet(memory.blocks(uid, &name).iter().flat_map(|block| block.nodes.nodes()).collect()))
        });
        placed.chain(draft.devices.chosen.into_iter().flat_map(|(_, ids)| ids)).collect::<Vec<_>>().join(" ")
    }
}

const REJECTED: &str = "TopologyAffinityError";

#[tokio::test]
async fn each_policy_aligns_or_rejects() {
    for (container, expected) in [
        ("2 1Gi gpu", ["1-2@0 gpu1", "4-5@1 gpu1", "4-5@1 gpu1", "4-5@1 gpu1"]),
        ("1 1Gi huge", ["1@1", "4@1", "4@1", "4@1"]),
        ("6 10Gi", ["1-2,4-7@0-1", "1-2,4-7@0-1", "1-2,4-7@0-1", REJECTED]),
        ("6 1Gi gpu", ["1-2,4-7@0 gpu1", "1-2,4-7@1 gpu1", REJECTED, REJECTED]),
        ("0 0", ["@"; 4]),
    ] {
        for (policy, expected) in ["none", "best-effort", "restricted", "single-numa-node"].into_iter().zip(expected) {
            assert_eq!(host(2, json!({"topologyManagerPolicy": policy})).admit("a", &[container]).await, expected, "{policy}: {container}");
        }
    }
}

#[tokio::test]
async fn the_scope_decides_whether_containers_stay_together() {
    for (scope, containers, expected) in [
        ("container", &["2 1Gi", "2 1Gi"][..], "1-2@0 4-5@1"),
        ("pod", &["2 1Gi", "2 1Gi"], "4-5@1 6-7@1"),
        ("pod", &["3 1Gi", "2 1Gi"], REJECTED),
        ("pod", &["4 8Gi gpu init", "2 4Gi gpu", "2 4Gi"], "4-7@1 4-5@1 6-7@1 gpu1 gpu1"),
        ("container", &["4 8Gi init", "1 8Gi"], "4-7@1 4@1"),
    ] {
        let host = host(2, json!({"topologyManagerPolicy": "single-numa-node", "topologyManagerScope": scope}));
        assert_eq!(host.admit("a", containers).await, expected, "{scope}");
    }
}

#[tokio::test]
async fn devices_follow_the_cpus_also_after_an_interrupted_admission() {
    let host = host(3, json!({"topologyManagerPolicy": "restricted"}));
    assert_eq!(host.admit("a", &["4 1Gi"]).await, "4-7@1");
    assert_eq!(host.admit("rejected", &["4 1Gi", "4 1Gi"]).await, REJECTED);
    for _ in 0..2 {
        assert_eq!(host.admit("b", &["4 8Gi gpu"]).await, "8-11@2 gpu2");
    }
}

#[tokio::test]
async fn memory_is_guaranteed_within_disjoint_groups() {
    let host = host(2, json!({}));
    assert_eq!(host.admit("a", &["100m 6Gi"]).await, "@0");
    assert_eq!(host.admit("wide", &["100m 9Gi"]).await, "UnexpectedAdmissionError");
    assert_eq!(host.admit("b", &["100m 2Gi", "100m 1Gi"]).await, "@1 @0");
    host.managers().1.keep_only(|_| false).await;
    assert_eq!(host.admit("wide", &["100m 9Gi"]).await, "@0-1");
    assert_eq!(host.admit("c", &["100m 6Gi"]).await, "@0-1");
    assert_eq!(host.admit("d", &["100m 1Mi"]).await, "UnexpectedAdmissionError");
}

#[test]
fn reservations_must_match_the_host_and_node_allocatable() {
    for (node, limits, expected) in [
        (0, json!({"memory": "2Gi"}), r#"amount "2Gi" of type "memory" is not equal to the value "1Gi""#),
        (2, json!({"memory": "1Gi"}), "NUMA node 2 that does not exist"),
        (0, json!({"memory": "9Gi"}), "not exceed"),
        (0, json!({"memory": "-1"}), "be positive"),
        (0, json!({"cpu": "1"}), r#""cpu" on NUMA node 0"#),
    ] {
        let host = host(2, json!({"reservedMemory": [{"numaNode": node, "limits": limits}]}));
        let error = Memory::load(&host.settings, &host.nodes).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn policy_options_act() {
    let with = |count, options| host(count, json!({"topologyManagerPolicy": "restricted", "topologyManagerPolicyOptions": options}));
    assert_eq!(with(4, json!({})).admit("a", &["8 10Gi"]).await, "4-11@1-2");
    assert_eq!(with(4, json!({"prefer-closest-numa-nodes": "true"})).admit("a", &["8 10Gi"]).await, "4-7,12-15@1,3");
    let starts = |host: &Host| Topology::new(host.settings.topology, host.nodes.clone(), &[]).is_ok();
    let [large, huge] = [9, 17].map(|count| with(count, json!({"max-allowable-numa-nodes": "32"})));
    assert_eq!([&with(9, json!({})), &large, &huge].map(starts), [false, true, false]);
    let features = api::features::Features::of(Release::of(34)).with(api::features::Gate::TopologyManagerPolicyBetaOptions, false);
    assert!(matches!(Policy::read(&large.settings.config, &features), Err(TopologyError::BetaOption(_))));
}
