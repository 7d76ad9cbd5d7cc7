//! `memory_manager_state`, in upstream's format. Only the assignments are restored: a node's total memory varies from boot to boot.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::pool::{Assignments, Block, Capacity, Pool};
use crate::runtime::labels::fnv1a;
use crate::topology::hints::Mask;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    policy_name: String,
    machine_state: BTreeMap<usize, Node>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    entries: Assignments,
    checksum: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    number_of_assignments: usize,
    memory_map: BTreeMap<String, Table>,
    cells: Mask,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Table {
    total: u64,
    system_reserved: u64,
    allocatable: u64,
    reserved: u64,
    free: u64,
}

fn list(items: impl Iterator<Item = impl Display>) -> String {
    format!("[{}]", items.map(|item| item.to_string()).collect::<Vec<_>>().join(" "))
}

fn map<V>(map: &BTreeMap<impl Display, V>, value: impl Fn(&V) -> String) -> String {
    format!("map{}", list(map.iter().map(|(key, one)| format!("{key}:{}", value(one)))))
}

impl File {
    /// FNV-1a of the text that Go's spew makes of upstream's struct.
    fn sum(&self) -> u32 {
        let table = |Table { total, system_reserved, allocatable, reserved, free }: &Table| {
            let sizes = format!("TotalMemSize:(uint64){total} SystemReserved:(uint64){system_reserved} Allocatable:(uint64){allocatable}");
            format!("<*>{{{sizes} Reserved:(uint64){reserved} Free:(uint64){free}}}")
        };
        let node = |node: &Node| {
            let (count, tables, cells) = (node.number_of_assignments, map(&node.memory_map, table), list(node.cells.nodes()));
            format!(
                "<*>{{NumberOfAssignments:(int){count} MemoryMap:(map[v1.ResourceName]*state.MemoryTable){tables} Cells:([]int){cells}}}"
            )
        };
        let block = |Block { nodes, resource, size }: &Block| {
            format!("{{NUMAAffinity:([]int){} Type:(v1.ResourceName){resource} Size:(uint64){size}}}", list(nodes.nodes()))
        };
        let (policy, nodes) = (&self.policy_name, map(&self.machine_state, node));
        let entries = map(&self.entries, |pod| map(pod, |blocks| list(blocks.iter().map(block))));
        let state = format!("MachineState:(state.NUMANodeMap){nodes} Entries:(state.ContainerMemoryAssignments){entries}");
        fnv1a(format!("(*state.MemoryManagerCheckpoint){{PolicyName:(string){policy} {state} Checksum:(checksum.Checksum)0}}").as_bytes())
    }
}

pub fn load(path: &Path, host: Mask) -> io::Result<Assignments> {
    let file: File = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Assignments::new()),
        read => serde_json::from_slice(&read?)?,
    };
    if file.checksum != 0 && file.checksum != file.sum() {
        return Err(io::Error::other("checkpoint is corrupted"));
    }
    if file.entries.values().flat_map(BTreeMap::values).flatten().any(|block| !host.contains(block.nodes)) {
        return Err(io::Error::other("a container is pinned to a NUMA node that this host does not have"));
    }
    Ok(file.entries)
}

/// Upstream books a group's memory on its nodes in ascending order.
fn node(pool: &Pool, id: usize) -> Node {
    let blocks = || pool.blocks().filter(|block| block.nodes.has(id));
    let cells = blocks().next().map_or_else(|| vec![id].into(), |block| block.nodes);
    let table = |(resource, &Capacity { total, reserved: system_reserved, allocatable }): (&String, &Capacity)| {
        let on_earlier = pool.allocatable(cells.nodes().filter(|other| *other < id).collect(), resource);
        let reserved = pool.used(cells, resource).saturating_sub(on_earlier).min(allocatable);
        (resource.clone(), Table { total, system_reserved, allocatable, reserved, free: allocatable - reserved })
    };
    Node { number_of_assignments: blocks().count(), memory_map: pool.capacity[&id].iter().map(table).collect(), cells }
}

pub fn save(path: &Path, pool: &Pool) -> io::Result<()> {
    let machine_state = pool.capacity.keys().map(|id| (*id, node(pool, *id))).collect();
    let mut file = File { policy_name: "Static".into(), machine_state, entries: pool.assignments.clone(), checksum: 0 };
    file.checksum = file.sum();
    crate::files::checkpoint(path, &serde_json::to_vec(&file)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_checksum_is_upstreams() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |size: u64, host: usize| {
            let table = Table { total: 2048, system_reserved: 512, allocatable: 1536, reserved: 512, free: 1024 };
            let node = Node { number_of_assignments: 0, memory_map: [("memory".into(), table)].into(), cells: Mask::default() };
            let entries = json!({"pod": {"container1": [{"numaAffinity": [0], "type": "memory", "size": size}]}});
            let content = json!({"policyName": "static", "machineState": {"0": node}, "entries": entries, "checksum": 4_215_593_881_u32});
            std::fs::write(&file, content.to_string()).unwrap();
            load(file.path(), vec![host].into()).map(|entries| entries.len()).map_err(|error| error.to_string())
        };
        assert_eq!((read(512, 0), read(513, 0)), (Ok(1), Err("checkpoint is corrupted".into())));
        assert!(read(512, 1).unwrap_err().contains("NUMA node"));
    }
}
