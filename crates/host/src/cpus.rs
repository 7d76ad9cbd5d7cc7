//! The host's CPUs: which there are, and which of them share a core, a socket and memory. Reads /sys once; decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::Path;
use std::str::FromStr;

const HOST: &str = "/sys/devices/system";

/// Numbers of CPUs in the kernel's notation: `0-3,8`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CpuSet(pub BTreeSet<usize>);

impl FromStr for CpuSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // More than any kernel has: a typing mistake must not fill the memory.
        const MOST: usize = 1 << 16;
        let mut set = BTreeSet::new();
        for part in text.trim().split(',').filter(|part| !part.is_empty()) {
            let number = |text: &str| text.trim().parse::<usize>().ok().filter(|number| *number < MOST);
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (number(first), number(last)) {
                (Some(first), Some(last)) if first <= last => set.extend(first..=last),
                _ => return Err(format!("{part:?} is not a CPU or a CPU range")),
            }
        }
        Ok(Self(set))
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ranges: Vec<(usize, usize)> = Vec::new();
        for cpu in &self.0 {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 == *cpu => *last = *cpu,
                _ => ranges.push((*cpu, *cpu)),
            }
        }
        let texts = ranges.into_iter().map(|(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") });
        f.write_str(&texts.collect::<Vec<_>>().join(","))
    }
}

/// Where one CPU is. A core has the number of its first CPU, since the kernel counts cores anew in each socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cpu {
    pub id: usize,
    pub core: usize,
    pub socket: usize,
    /// Of memory (NUMA).
    pub node: usize,
    /// The first CPU that shares the level 3 cache, or 0 where the kernel reports none.
    pub cache: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumaNode {
    pub id: usize,
    /// Includes the huge pages.
    pub memory_bytes: u64,
    /// The number of pages, by page size in bytes.
    pub huge_pages: BTreeMap<u64, u64>,
    /// By the other node's ID.
    pub distances: BTreeMap<usize, u64>,
}

/// The NUMA nodes that are online. A kernel without NUMA support has none.
pub fn numa_nodes() -> io::Result<Vec<NumaNode>> {
    numa_nodes_at(&Path::new(HOST).join("node"))
}

fn numa_nodes_at(root: &Path) -> io::Result<Vec<NumaNode>> {
    if !root.try_exists()? {
        return Ok(Vec::new());
    }
    let online = read(&root.join("online"))?.parse::<CpuSet>().map_err(io::Error::other)?.0;
    let pool = |entry: std::fs::DirEntry| {
        let kilobytes: u64 = entry.file_name().to_str()?.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        Some((kilobytes * 1024, read(&entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?))
    };
    let node = |&id: &usize| {
        let directory = root.join(format!("node{id}"));
        let (meminfo, distances) = (read(&directory.join("meminfo"))?, read(&directory.join("distance"))?);
        let total = meminfo.split_whitespace().skip_while(|word| *word != "MemTotal:").nth(1).and_then(|text| text.parse::<u64>().ok());
        Ok(NumaNode {
            id,
            memory_bytes: total.ok_or_else(|| io::Error::other(format!("{}/meminfo has no MemTotal", directory.display())))? * 1024,
            huge_pages: std::fs::read_dir(directory.join("hugepages")).into_iter().flatten().flatten().filter_map(pool).collect(),
            distances: online.iter().copied().zip(distances.split_whitespace().map_while(|text| text.parse().ok())).collect(),
        })
    };
    online.iter().map(node).collect()
}

fn read(path: &Path) -> io::Result<String> {
    std::fs::read_to_string(path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// All CPUs that are online.
pub fn topology() -> io::Result<Vec<Cpu>> {
    topology_at(Path::new(HOST))
}

fn topology_at(root: &Path) -> io::Result<Vec<Cpu>> {
    let read = |path: &str| read(&root.join(path));
    let set = |path: &str| read(path)?.parse::<CpuSet>().map_err(io::Error::other);
    // A kernel without NUMA has no such folder.
    let nodes = set("node/online").unwrap_or_default().0;
    let nodes: Vec<(usize, CpuSet)> =
        nodes.into_iter().filter_map(|node| Some((node, set(&format!("node/node{node}/cpulist")).ok()?))).collect();
    let mut cpus: Vec<Cpu> = Vec::new();
    // By socket and the kernel's number of the core.
    let mut cores = BTreeMap::new();
    for id in set("cpu/online")?.0 {
        let number = |file: &str| -> io::Result<i64> {
            let text = read(&format!("cpu/cpu{id}/topology/{file}"))?;
            text.trim().parse().map_err(|_| io::Error::other(format!("cpu{id}/topology/{file} is not a number: {text:?}")))
        };
        // Virtual machines can say -1.
        let (socket, core) = (usize::try_from(number("physical_package_id")?).unwrap_or(0), number("core_id")?);
        let core = *cores.entry((socket, core)).or_insert(id);
        let node = nodes.iter().find(|(_, cpus)| cpus.0.contains(&id)).map_or(0, |(node, _)| *node);
        let cache = set(&format!("cpu/cpu{id}/cache/index3/shared_cpu_list")).unwrap_or_default().0.first().copied().unwrap_or(0);
        cpus.push(Cpu { id, core, socket, node, cache });
    }
    Ok(cpus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets() {
        for (text, expected) in
            [("0-2,4", Some("0-2,4")), ("3,2,1,7", Some("1-3,7")), ("", Some("")), ("1.3", None), ("3-1", None), ("0-99999999", None)]
        {
            assert_eq!(text.parse::<CpuSet>().ok().map(|set| set.to_string()).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_machine_with_two_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("cpu/online", "0-3\n");
        write("node/online", "0-1\n");
        write("node/node0/cpulist", "0,2\n");
        write("node/node1/cpulist", "1,3\n");
        for (id, socket) in [(0, 0), (1, 1), (2, 0), (3, 1)] {
            write(&format!("cpu/cpu{id}/topology/physical_package_id"), &format!("{socket}\n"));
            write(&format!("cpu/cpu{id}/topology/core_id"), "0\n");
            write(&format!("cpu/cpu{id}/cache/index3/shared_cpu_list"), &format!("{socket},{}\n", socket + 2));
            write(&format!("node/node{socket}/meminfo"), &format!("Node {socket} MemTotal:   8192 kB\n"));
            write(&format!("node/node{socket}/distance"), ["10 21\n", "21 10\n"][socket]);
        }
        write("node/node1/hugepages/hugepages-2048kB/nr_hugepages", "3\n");
        let second = NumaNode { id: 1, memory_bytes: 8 << 20, huge_pages: [(2 << 20, 3)].into(), distances: [(0, 21), (1, 10)].into() };
        assert_eq!(numa_nodes_at(&dir.path().join("node")).unwrap()[1..], [second]);
        let found = topology_at(dir.path()).unwrap();
        assert!(found.iter().all(|cpu| cpu.cache == cpu.socket));
        let places: Vec<_> = found.iter().map(|cpu| (cpu.id, cpu.core, cpu.socket, cpu.node)).collect();
        assert_eq!(places, [(0, 0, 0, 0), (1, 1, 1, 1), (2, 0, 0, 0), (3, 1, 1, 1)]);
        assert!(topology_at(&dir.path().join("none")).unwrap_err().to_string().contains("cpu/online"));
    }
}
