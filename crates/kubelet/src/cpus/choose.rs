//! Which CPUs a container gets for itself, so that they are close to one another and large gaps stay for others (takeByTopology in
//! pkg/kubelet/cm/cpumanager/cpu_assignment.go). Pure.

use std::collections::{BTreeMap, BTreeSet};

use host::cpus::Cpu;

use super::Wishes;

type Set = BTreeSet<usize>;
/// What groups CPUs: a core, a socket, a node of memory.
type Level = fn(&Cpu) -> usize;

/// Whole nodes and sockets first, then whole cores, then what is left of cores that others use already. `None` if there are not so many.
pub fn take(all: &[Cpu], free: &Set, count: usize) -> Option<Set> {
    pack(all, free, count, false)
}

pub fn with_wishes(all: &[Cpu], free: &Set, count: usize, wishes: Wishes) -> Option<Set> {
    let unit = if wishes.full_cores { per_core(all) } else { 1 };
    let distributed = if wishes.across_numa && count.is_multiple_of(unit) { distribute(all, free, count / unit, unit) } else { None };
    distributed.or_else(|| pack(all, free, count, wishes.by_cache))
}

/// Equal shares, counted in `unit` CPUs, of as few NUMA nodes as possible. Taking from the emptiest nodes keeps the host balanced.
fn distribute(all: &[Cpu], free: &Set, units: usize, unit: usize) -> Option<Set> {
    let mut nodes = groups(all, free, &[|cpu| cpu.node]);
    nodes.sort_by_key(|cpus| std::cmp::Reverse(cpus.len()));
    let over = |nodes: &[Vec<usize>]| {
        let mut shares = vec![units / nodes.len() * unit; nodes.len()];
        for _ in 0..units % nodes.len() {
            let emptiest = (0..nodes.len()).rev().max_by_key(|at| nodes[*at].len().saturating_sub(shares[*at]))?;
            shares[emptiest] += unit;
        }
        nodes
            .iter()
            .zip(shares)
            .try_fold(Set::new(), |taken, (cpus, share)| Some(&taken | &take(all, &cpus.iter().copied().collect(), share)?))
    };
    (1..=nodes.len()).find_map(|width| over(&nodes[..width]))
}

fn pack(all: &[Cpu], free: &Set, count: usize, by_cache: bool) -> Option<Set> {
    let (node, socket, core): (Level, Level, Level) = (|cpu| cpu.node, |cpu| cpu.socket, |cpu| cpu.core);
    let number = |level: Level| all.iter().map(level).collect::<Set>().len();
    let outer = if number(socket) >= number(node) { [node, socket] } else { [socket, node] };
    let (mut left, mut taken) = (free.clone(), Set::new());
    if left.len() < count {
        return None;
    }
    let cores = [outer[0], outer[1], core];
    take_whole(all, &outer[..1], count, &mut left, &mut taken);
    take_whole(all, &outer[1..], count, &mut left, &mut taken);
    if by_cache {
        let caches: [Level; 2] = [node, |cpu| cpu.cache];
        take_whole(all, &caches, count, &mut left, &mut taken);
        if let Some(cache) = groups(all, &left, &caches).into_iter().find(|cpus| taken.len() + cpus.len() >= count) {
            left = cache.into_iter().collect();
        }
    }
    take_whole(all, &cores, count, &mut left, &mut taken);
    let rest: Vec<usize> = groups(all, &left, &cores).into_iter().flatten().collect();
    taken.extend(rest.into_iter().take(count - taken.len()));
    Some(taken)
}

/// Takes the groups of the innermost level that are entirely free, up to `count` CPUs in all.
fn take_whole(all: &[Cpu], levels: &[Level], count: usize, left: &mut Set, taken: &mut Set) {
    let level = levels[levels.len() - 1];
    for group in groups(all, left, levels) {
        let is_whole = group
            .first()
            .and_then(|first| all.iter().find(|cpu| cpu.id == *first))
            .is_some_and(|first| all.iter().filter(|cpu| level(cpu) == level(first)).all(|cpu| group.contains(&cpu.id)));
        if is_whole && taken.len() + group.len() <= count {
            left.retain(|cpu| !group.contains(cpu));
            taken.extend(group);
        }
    }
}

/// The free CPUs by the innermost level; those groups come first whose outer ones have the least left.
fn groups(all: &[Cpu], left: &Set, levels: &[Level]) -> Vec<Vec<usize>> {
    let mut found: BTreeMap<Vec<(usize, usize)>, Vec<usize>> = BTreeMap::new();
    for cpu in all.iter().filter(|cpu| left.contains(&cpu.id)) {
        let size = |level: &Level| all.iter().filter(|other| left.contains(&other.id) && level(other) == level(cpu)).count();
        found.entry(levels.iter().map(|level| (size(level), level(cpu))).collect()).or_default().push(cpu.id);
    }
    found.into_values().collect()
}

/// Threads of a core.
pub fn per_core(all: &[Cpu]) -> usize {
    all.len() / all.iter().map(|cpu| cpu.core).collect::<Set>().len().max(1)
}

/// Those of the free CPUs whose whole core is free.
pub fn on_free_cores(all: &[Cpu], free: &Set) -> Set {
    let used: Set = all.iter().filter(|cpu| !free.contains(&cpu.id)).map(|cpu| cpu.core).collect();
    all.iter().filter(|cpu| !used.contains(&cpu.core)).map(|cpu| cpu.id).collect()
}

#[cfg(test)]
pub mod tests {
    use host::cpus::CpuSet;

    use super::*;

    /// Threads are numbered as Linux does it: first those of all cores, then their siblings.
    pub fn machine(sockets: usize, cores: usize) -> Vec<Cpu> {
        let place = |id: usize| {
            let core = id % (sockets * cores);
            Cpu { id, core, socket: core % sockets, node: core % sockets, cache: 0 }
        };
        (0..sockets * cores * 2).map(place).collect()
    }

    #[test]
    fn close_together() {
        let check = |all: &[Cpu], free: &str, count: usize, expected: &str| {
            let taken = take(all, &free.parse::<CpuSet>().unwrap().0, count);
            assert_eq!(taken.map_or_else(|| "-".to_owned(), |taken| CpuSet(taken).to_string()), expected, "{count} of {free}");
        };
        // Cores are (0,4), (1,5), (2,6), (3,7).
        let one = machine(1, 4);
        check(&one, "0-7", 1, "0");
        check(&one, "0-7", 2, "0,4");
        check(&one, "0-7", 3, "0-1,4");
        check(&one, "1-7", 1, "4");
        check(&one, "1-7", 2, "1,5");
        check(&one, "0-7", 8, "0-7");
        check(&one, "0-6", 8, "-");
        check(&one, "3,4,5", 2, "4-5");
        // Sockets are (0,2,4,6,8,10) and (1,3,5,7,9,11).
        let two = machine(2, 3);
        check(&two, "0-11", 6, "0,2,4,6,8,10");
        check(&two, "1-11", 6, "1,3,5,7,9,11");
        check(&two, "1-11", 2, "2,8");
        check(&two, "0-11", 8, "0-2,4,6-8,10");
    }

    #[test]
    fn whole_cores() {
        let all = machine(1, 4);
        assert_eq!(per_core(&all), 2);
        assert_eq!(CpuSet(on_free_cores(&all, &"1-7".parse::<CpuSet>().unwrap().0)).to_string(), "1-3,5-7");
    }

    #[test]
    fn options_spread_over_numa_nodes_or_pack_into_caches() {
        let all: Vec<Cpu> = (0..16).map(|id| Cpu { id, core: id / 2, socket: id / 8, node: id / 8, cache: id / 4 }).collect();
        let (spread, cache) = (Wishes { across_numa: true, ..Wishes::default() }, Wishes { by_cache: true, ..Wishes::default() });
        for (wishes, free, count, expected) in [
            (Wishes::default(), "0-15", 10, "0-9"),
            (spread, "0-15", 10, "0-4,8-12"),
            (Wishes { full_cores: true, ..spread }, "0-15", 10, "0-5,8-11"),
            (spread, "2-15", 4, "8-11"),
            (spread, "6-15", 10, "6-15"),
            (Wishes::default(), "2-15", 4, "2-5"),
            (cache, "2-15", 4, "4-7"),
            (cache, "2-15", 3, "4-6"),
            (cache, "2-5", 4, "2-5"),
        ] {
            let taken = with_wishes(&all, &free.parse::<CpuSet>().unwrap().0, count, wishes).unwrap();
            assert_eq!(CpuSet(taken).to_string(), expected, "{count} of {free}, {wishes:?}");
        }
    }
}
