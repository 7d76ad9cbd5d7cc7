//! What the kernel counts beyond CPU time and memory: network interfaces, swap, and of a cgroup its caches, disks and waits for CPU time. Reads files, keeps
//! nothing.

use std::path::{Path, PathBuf};

const GROUPS: &str = "/sys/fs/cgroup";
/// Memory limits of version 1 from here on are none (cAdvisor's maxMemorySize).
const UNLIMITED: u64 = 1 << 62;
/// Those that cAdvisor passes over, and our own: the host's ends of pods' links are no traffic of the node.
const IGNORED_LINKS: [&str; 5] = ["lo", "veth", "docker", "nerdctl", "oxi"];

fn text(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

/// Of lines `NAME VALUE`.
fn field(text: &str, name: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix([' ', ':'])).map_or(0, |rest| {
        let first = rest.split_whitespace().next();
        first.map_or(0, number)
    })
}

/// When the machine started, in Unix seconds.
pub fn boot_time() -> i64 {
    i64::try_from(field(&text("/proc/stat"), "btime")).unwrap_or(0)
}

/// `(used, available)` swap in bytes.
pub fn swap() -> (u64, u64) {
    let memory = text("/proc/meminfo");
    let (total, free) = (field(&memory, "SwapTotal"), field(&memory, "SwapFree"));
    (total.saturating_sub(free) * 1024, free * 1024)
}

/// What went one way over a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub name: String,
    pub received: Traffic,
    pub sent: Traffic,
}

/// The links of a process's network, by a file like `/proc/PID/net/dev`.
pub fn links(file: impl AsRef<Path>) -> Vec<Link> {
    parse_links(&text(file))
}

fn parse_links(text: &str) -> Vec<Link> {
    let link = |line: &str| {
        let (name, rest) = line.split_once(':')?;
        let name = name.trim();
        let counts: Vec<u64> = rest.split_whitespace().map(number).collect();
        let traffic = |at: usize| {
            let part = counts.get(at..at + 4)?;
            Some(Traffic { bytes: part[0], packets: part[1], errors: part[2], dropped: part[3] })
        };
        let is_ignored = IGNORED_LINKS.iter().any(|prefix| name.starts_with(prefix));
        (!is_ignored).then_some(Link { name: name.to_owned(), received: traffic(0)?, sent: traffic(8)? })
    };
    text.lines().filter_map(link).collect()
}

/// What a cgroup did on one disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// `/dev/sda`.
    pub device: String,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub reads: u64,
    pub writes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    pub user_ns: u64,
    pub system_ns: u64,
    /// Of the CPU quota: how many there were, in how many of them it was used up, and how long that held the group up.
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_ns: u64,
    pub cache_bytes: u64,
    pub swap_bytes: u64,
    pub mapped_bytes: u64,
    pub disks: Vec<DiskUse>,
    pub bounds: Bounds,
    pub processes: u64,
    pub threads: u64,
    pub peak_bytes: u64,
    /// How often memory was asked for that the limit did not leave, and how many processes were killed for want of it.
    pub refusals: u64,
    pub oom_kills: u64,
}

/// What a cgroup may use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Of the CPU, in microseconds of each period.
    pub quota_us: Option<u64>,
    pub period_us: u64,
    pub shares: u64,
    pub memory_bytes: Option<u64>,
}

/// The cgroups of this host, of either version.
pub struct Groups {
    root: PathBuf,
    is_unified: bool,
}

impl Default for Groups {
    fn default() -> Self {
        Self::at(GROUPS)
    }
}

impl Groups {
    pub fn at(root: impl Into<PathBuf>) -> Self {
        let root = root.into();
        Self { is_unified: root.join("cgroup.controllers").exists(), root }
    }

    fn folder(&self, controller: &str, path: &str) -> PathBuf {
        let root = if self.is_unified { self.root.clone() } else { self.root.join(controller) };
        root.join(path.trim_start_matches('/'))
    }

    /// A file that only cgroup v2 has.
    pub fn unified_file(&self, path: &str, name: &str) -> Option<String> {
        self.is_unified.then(|| std::fs::read_to_string(self.folder("", path).join(name)).ok())?
    }

    /// The groups right below this one.
    fn below(&self, path: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.folder("memory", path)).into_iter().flatten().filter_map(Result::ok);
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        folders.map(|entry| format!("{path}/{}", entry.file_name().to_string_lossy())).collect()
    }

    /// The group of a container: runtimes name it after the container's id, with something around it where systemd makes it.
    pub fn of_container(&self, pod: &str, id: &str) -> Option<String> {
        self.below(pod).into_iter().find(|path| !id.is_empty() && path[pod.len()..].contains(id))
    }

    /// The links of a pod, as any process in it sees them.
    pub fn links_of_pod(&self, pod: &str) -> Vec<Link> {
        let processes = self.below(pod).into_iter().map(|group| text(self.folder("memory", &group).join("cgroup.procs")));
        let first = processes.filter_map(|list| list.lines().next().map(str::to_owned)).next();
        first.map(|process| links(format!("/proc/{process}/net/dev"))).unwrap_or_default()
    }

    /// Those in the group and in the groups right below it: a pod's are in its containers.
    /// The processes in the containers of a pod's cgroup.
    pub fn pids(&self, pod: &str) -> Vec<i32> {
        let lists: String = self.below(pod).iter().map(|group| text(self.folder("memory", group).join("cgroup.procs"))).collect();
        lists.lines().filter_map(|line| line.parse().ok()).collect()
    }

    fn processes(&self, path: &str) -> u64 {
        let groups = std::iter::once(path.to_owned()).chain(if path == "/" { Vec::new() } else { self.below(path) });
        groups.map(|group| text(self.folder("memory", &group).join("cgroup.procs")).lines().count() as u64).sum()
    }

    pub fn counts(&self, path: &str) -> GroupCounts {
        let file = |controller: &str, name: &str| text(self.folder(controller, path).join(name));
        let (cpu, memory) = (file("cpu", "cpu.stat"), file("memory", "memory.stat"));
        let counts =
            GroupCounts { periods: field(&cpu, "nr_periods"), throttled_periods: field(&cpu, "nr_throttled"), ..GroupCounts::default() };
        let counts = GroupCounts { processes: self.processes(path), threads: number(&file("pids", "pids.current")), ..counts };
        if self.is_unified {
            let (events, maximum) = (file("memory", "memory.events"), file("cpu", "cpu.max"));
            let (quota, period) = maximum.split_once(' ').unwrap_or_default();
            return GroupCounts {
                user_ns: field(&cpu, "user_usec") * 1000,
                system_ns: field(&cpu, "system_usec") * 1000,
                throttled_ns: field(&cpu, "throttled_usec") * 1000,
                cache_bytes: field(&memory, "file"),
                swap_bytes: number(&file("memory", "memory.swap.current")),
                mapped_bytes: field(&memory, "file_mapped"),
                disks: unified_disks(&file("io", "io.stat")),
                bounds: Bounds {
                    quota_us: quota.parse().ok(),
                    period_us: number(period),
                    shares: shares(number(&file("cpu", "cpu.weight"))),
                    memory_bytes: file("memory", "memory.max").trim().parse().ok(),
                },
                peak_bytes: number(&file("memory", "memory.peak")),
                refusals: field(&events, "max"),
                oom_kills: field(&events, "oom_kill"),
                ..counts
            };
        }
        GroupCounts {
            user_ns: number(&file("cpuacct", "cpuacct.usage_user")),
            system_ns: number(&file("cpuacct", "cpuacct.usage_sys")),
            throttled_ns: field(&cpu, "throttled_time"),
            cache_bytes: field(&memory, "total_cache"),
            swap_bytes: field(&memory, "total_swap"),
            mapped_bytes: field(&memory, "total_mapped_file"),
            disks: split_disks(&file("blkio", "blkio.throttle.io_service_bytes"), &file("blkio", "blkio.throttle.io_serviced")),
            bounds: Bounds {
                quota_us: file("cpu", "cpu.cfs_quota_us").trim().parse().ok(),
                period_us: number(&file("cpu", "cpu.cfs_period_us")),
                shares: number(&file("cpu", "cpu.shares")),
                memory_bytes: Some(number(&file("memory", "memory.limit_in_bytes"))).filter(|limit| *limit < UNLIMITED),
            },
            peak_bytes: number(&file("memory", "memory.max_usage_in_bytes")),
            refusals: number(&file("memory", "memory.failcnt")),
            oom_kills: field(&file("memory", "memory.oom_control"), "oom_kill"),
            ..counts
        }
    }
}

/// CPU shares by the weight that runtimes make of them.
fn shares(weight: u64) -> u64 {
    if weight == 0 { 0 } else { 2 + (weight - 1) * 262_142 / 9999 }
}

/// `8:0` to `/dev/sda`.
fn device(number: &str) -> String {
    let event = text(format!("/sys/dev/block/{number}/uevent"));
    event.lines().find_map(|line| line.strip_prefix("DEVNAME=")).map_or_else(String::new, |name| format!("/dev/{name}"))
}

/// Lines `8:0 rbytes=1 wbytes=2 rios=3 wios=4`.
fn unified_disks(text: &str) -> Vec<DiskUse> {
    let disk = |line: &str| {
        let (id, rest) = line.split_once(' ')?;
        let count = |name: &str| rest.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map_or(0, number);
        let (read_bytes, written_bytes, reads, writes) = (count("rbytes"), count("wbytes"), count("rios"), count("wios"));
        Some(DiskUse { device: device(id), read_bytes, written_bytes, reads, writes })
    };
    text.lines().filter_map(disk).collect()
}

/// Lines `8:0 Read 1`, once for bytes and once for operations.
fn split_disks(bytes: &str, operations: &str) -> Vec<DiskUse> {
    let count = |text: &str, id: &str, what: &str| field(text, &format!("{id} {what}"));
    let ids = bytes.lines().filter_map(|line| line.split_once(" Read ")).map(|(id, _)| id);
    let disk = |id: &str| DiskUse {
        device: device(id),
        read_bytes: count(bytes, id, "Read"),
        written_bytes: count(bytes, id, "Write"),
        reads: count(operations, id, "Read"),
        writes: count(operations, id, "Write"),
    };
    ids.map(disk).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, files: &[(&str, &str)]) {
        for (path, text) in files {
            let path = root.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
    }

    #[test]
    fn links_without_those_of_others() {
        let text = "Inter-|   Receive  |  Transmit\n face |bytes packets errs drop fifo frame compressed multicast|bytes packets\n\
            \x20   lo: 9 9 9 9 0 0 0 0 9 9 9 9 0 0 0 0\n  eth0:1234 5 6 7 0 0 0 0 89 10 11 12 0 0 0 0\nveth0: 1 1 1 1 0 0 0 0 1 1 1 1 0 0 0 0\n";
        let received = Traffic { bytes: 1234, packets: 5, errors: 6, dropped: 7 };
        let sent = Traffic { bytes: 89, packets: 10, errors: 11, dropped: 12 };
        assert_eq!(parse_links(text), [Link { name: "eth0".into(), received, sent }]);
    }

    #[test]
    fn both_versions_of_groups_say_the_same() {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        write(
            old.path(),
            &[
                ("cpu/pod/abc/cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_time 5000\n"),
                ("cpuacct/pod/abc/cpuacct.usage_user", "7000\n"),
                ("cpuacct/pod/abc/cpuacct.usage_sys", "8000\n"),
                ("memory/pod/abc/memory.stat", "cache 1\ntotal_cache 4096\ntotal_swap 2\ntotal_mapped_file 3\n"),
                ("blkio/pod/abc/blkio.throttle.io_service_bytes", "0:0 Read 11\n0:0 Write 12\n0:0 Total 23\nTotal 23\n"),
                ("blkio/pod/abc/blkio.throttle.io_serviced", "0:0 Read 1\n0:0 Write 2\nTotal 3\n"),
                ("cpu/pod/abc/cpu.cfs_quota_us", "20000\n"),
                ("cpu/pod/abc/cpu.cfs_period_us", "100000\n"),
                ("cpu/pod/abc/cpu.shares", "1024\n"),
                ("memory/pod/abc/memory.limit_in_bytes", "9223372036854771712\n"),
                ("memory/pod/abc/memory.max_usage_in_bytes", "5000\n"),
                ("memory/pod/abc/memory.failcnt", "6\n"),
                ("memory/pod/abc/memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 1\n"),
                ("memory/pod/abc/cgroup.procs", "11\n12\n"),
                ("pids/pod/abc/pids.current", "3\n"),
            ],
        );
        write(
            new.path(),
            &[
                ("cgroup.controllers", "cpu memory"),
                ("pod/cri-abc.scope/cpu.stat", "user_usec 7\nsystem_usec 8\nnr_periods 10\nnr_throttled 4\nthrottled_usec 5\n"),
                ("pod/cri-abc.scope/memory.stat", "file 4096\nfile_mapped 3\n"),
                ("pod/cri-abc.scope/memory.swap.current", "2\n"),
                ("pod/cri-abc.scope/cpu.max", "20000 100000\n"),
                ("pod/cri-abc.scope/cpu.weight", "39\n"),
                ("pod/cri-abc.scope/memory.max", "max\n"),
                ("pod/cri-abc.scope/memory.peak", "5000\n"),
                ("pod/cri-abc.scope/memory.events", "low 0\nhigh 0\nmax 6\noom 1\noom_kill 1\n"),
                ("pod/cri-abc.scope/cgroup.procs", "11\n12\n"),
                ("pod/cri-abc.scope/pids.current", "3\n"),
                ("pod/cri-abc.scope/io.stat", "0:0 rbytes=11 wbytes=12 rios=1 wios=2 dbytes=0 dios=0\n"),
            ],
        );
        let expected = GroupCounts {
            user_ns: 7000,
            system_ns: 8000,
            periods: 10,
            throttled_periods: 4,
            throttled_ns: 5000,
            cache_bytes: 4096,
            swap_bytes: 2,
            mapped_bytes: 3,
            disks: vec![DiskUse { device: String::new(), read_bytes: 11, written_bytes: 12, reads: 1, writes: 2 }],
            bounds: Bounds { quota_us: Some(20_000), period_us: 100_000, shares: 1024, memory_bytes: None },
            processes: 2,
            threads: 3,
            peak_bytes: 5000,
            refusals: 6,
            oom_kills: 1,
        };
        for root in [old.path(), new.path()] {
            let groups = Groups::at(root);
            let path = groups.of_container("/pod", "abc").unwrap();
            let mut counts = groups.counts(&path);
            // A weight holds less than the shares that it was made of.
            counts.bounds.shares = counts.bounds.shares.next_multiple_of(1024);
            assert_eq!(counts, expected, "{path}");
            assert_eq!((groups.of_container("/pod", "xyz"), groups.of_container("/none", "abc")), (None, None));
        }
    }
}
