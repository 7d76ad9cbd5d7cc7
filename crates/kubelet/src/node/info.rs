//! What the machine is: sizes, identity, addresses. Reads /proc and /sys once, at start.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::LazyLock;

use api::Quantity;
use api::core::v1::{NodeSwapStatus, NodeSystemInfo};
use api::features::{Features, Gate};
use api::quantity::{Amount, Format};
use base::address::outward;
use host::cpus::NumaNode;

use crate::changes::{DECIMAL_STORAGE_CAPACITY, NODE_REPORTS_USER_NAMESPACE, is_turned_off};
use crate::context::Machine;
use crate::disks::Disk;
use crate::options::{ConfigError, Settings};
use crate::pod::resources::{millis, units};
use crate::runtime::cri::RuntimeVersion;

fn read(path: &str) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// `amd64`, `arm64`, ...: Go's name of the architecture.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

pub fn system_info(runtime: &RuntimeVersion, features: &Features) -> NodeSystemInfo {
    let machine_id = Some(read("/etc/machine-id")).filter(|id| !id.is_empty()).unwrap_or_else(|| read("/var/lib/dbus/machine-id"));
    let uuid = Some(read("/sys/class/dmi/id/product_uuid")).filter(|id| !id.is_empty()).unwrap_or_else(|| machine_id.clone());
    let release = read("/etc/os-release");
    let os_image = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).map(|name| name.trim_matches('"').to_owned());
    NodeSystemInfo {
        architecture: architecture().into(),
        boot_id: read("/proc/sys/kernel/random/boot_id"),
        container_runtime_version: format!("{}://{}", runtime.name, runtime.version.trim_start_matches('v')),
        kernel_version: rustix::system::uname().release().to_string_lossy().into_owned(),
        kube_proxy_version: if features.has(Gate::DisableNodeKubeProxyVersion) { "" } else { features.release().git_version() }.into(),
        kubelet_version: features.release().git_version().into(),
        machine_id,
        operating_system: "linux".into(),
        os_image: os_image.unwrap_or_else(|| "Linux".into()),
        swap: Some(swap_bytes()).filter(|bytes| *bytes > 0).map(|bytes| NodeSwapStatus { capacity: Some(bytes) }),
        system_uuid: uuid,
        running_in_user_namespace: (features.has(Gate::KubeletInUserNamespace) && features.includes(NODE_REPORTS_USER_NAMESPACE))
            .then(|| is_user_namespace(&read("/proc/self/uid_map"))),
    }
}

/// The initial namespace maps all IDs to themselves. A kernel without user namespaces has no map.
fn is_user_namespace(uid_map: &str) -> bool {
    !uid_map.is_empty() && uid_map.split_whitespace().ne(["0", "0", "4294967295"])
}

/// The node's addresses: as told, else that of the default route, else the first that is not loopback. `::` asks for the one of IPv6
/// (staging/src/k8s.io/component-helpers/node/util/ips.go: ParseNodeIPArgument).
pub fn addresses(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let invalid = |why: &str| Err(ConfigError::Invalid(why.into()));
    let found = match &settings.node_ips[..] {
        [ip] if ip.is_unspecified() => outward(ip.is_ipv6()),
        [] => outward(false).or_else(|| outward(true)).or_else(|| local_address(&read("/proc/net/fib_trie"))),
        [one, two] if one.is_unspecified() || two.is_unspecified() => {
            return invalid("bad --node-ip: a dual-stack pair cannot include '0.0.0.0' or '::'");
        }
        [one, two] if one.is_ipv4() == two.is_ipv4() => {
            return invalid("bad --node-ip: must contain either a single IP or a dual-stack pair of IPs");
        }
        told @ ([_] | [_, _]) => return Ok(told.iter().map(ToString::to_string).collect()),
        _ => return invalid("bad --node-ip: must contain either a single IP or a dual-stack pair of IPs"),
    };
    match found {
        Some(ip) => Ok(vec![ip.to_string()]),
        None => invalid("this host has no address but loopback; set --node-ip to the address that others reach it by"),
    }
}

/// The first `/32 host LOCAL` entry of fib_trie outside 127/8.
fn local_address(trie: &str) -> Option<IpAddr> {
    let mut last = None;
    for line in trie.lines() {
        if let Some(text) = line.trim().strip_prefix("|-- ") {
            last = text.parse::<IpAddr>().ok();
        } else if line.contains("/32 host LOCAL")
            && let Some(ip) = last.filter(|ip| !ip.is_loopback())
        {
            return Some(ip);
        }
    }
    None
}

/// `(total, available)` memory in bytes.
pub fn memory() -> (u64, u64) {
    let text = read("/proc/meminfo");
    (meminfo(&text, "MemTotal:"), meminfo(&text, "MemAvailable:"))
}

/// As `memory`, for the signal `memory.available`.
pub fn memory_signal(features: &Features) -> (u64, u64) {
    signal_of(&read("/proc/meminfo"), features)
}

/// MemAvailable already excludes the huge page pools.
fn signal_of(text: &str, features: &Features) -> (u64, u64) {
    let pools = if is_turned_off(features, Gate::HugepageAwareEviction) { meminfo(text, "Hugetlb:") } else { 0 };
    (meminfo(text, "MemTotal:"), meminfo(text, "MemAvailable:") + pools)
}

/// The only NUMA node of a kernel without NUMA support.
pub fn whole_host() -> NumaNode {
    let pools = HUGE_PAGES.iter().map(|(size, bytes)| (units(Some(&Quantity(size.clone()))).unsigned_abs(), bytes.unsigned_abs()));
    NumaNode {
        memory_bytes: memory().0,
        huge_pages: pools.map(|(size, bytes)| (size, bytes / size.max(1))).collect(),
        ..NumaNode::default()
    }
}

fn swap_bytes() -> i64 {
    i64::try_from(meminfo(&read("/proc/meminfo"), "SwapTotal:")).unwrap_or(0)
}

fn meminfo(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) * 1024
}

/// The bytes in the kernel's pools of huge pages, by the size of a page (`2Mi`).
pub static HUGE_PAGES: LazyLock<BTreeMap<String, i64>> = LazyLock::new(|| huge_pages(Path::new("/sys/kernel/mm/hugepages")));

fn huge_pages(folder: &Path) -> BTreeMap<String, i64> {
    let pool = |entry: std::fs::DirEntry| {
        let kilobytes: i64 = entry.file_name().to_str()?.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
        let count: i64 = std::fs::read_to_string(entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
        Some((binary(kilobytes * 1024).0, kilobytes * 1024 * count))
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().filter_map(pool).collect()
}

pub fn binary(bytes: i64) -> Quantity {
    Amount::from_milli(bytes.saturating_mul(1000), Format::BinarySi).to_quantity()
}

/// Whether swap is on.
pub fn has_swap() -> bool {
    read("/proc/swaps").lines().count() > 1
}

/// An eviction threshold, `100Mi` or `10%` of the whole, in bytes.
pub fn threshold(text: &str, whole: u64) -> Option<u64> {
    if let Some(percent) = text.strip_suffix('%') {
        let percent: f64 = percent.trim().parse().ok().filter(|percent: &f64| (0.0..=100.0).contains(percent))?;
        return Some((whole as f64 * percent / 100.0) as u64);
    }
    u64::try_from(api::quantity::parse(text).ok()?.value()).ok()
}

/// What of a resource is kept from pods, in thousandths.
pub fn reserved(settings: &Settings, name: &str) -> i64 {
    if let Some(cpus) = settings.reserved_cpus.as_ref().filter(|_| name == "cpu") {
        return i64::try_from(cpus.0.len()).unwrap_or(0) * 1000;
    }
    let all = [&settings.config.kube_reserved, &settings.config.system_reserved];
    all.iter().filter_map(|list| list.get(name)).map(|text| millis(Some(&Quantity(text.clone())))).sum()
}

/// CPU in thousandths and memory in bytes that the kernel lets all pods use together. The eviction threshold is within it, so that the kubelet comes before
/// the kernel (getNodeAllocatableInternalAbsolute).
pub fn enforced(settings: &Settings, machine: &Machine) -> (i64, i64) {
    let left = |name: &str| (millis(machine.capacity.get(name)) - reserved(settings, name)).max(0);
    (left("cpu"), left("memory") / 1000)
}

/// Capacity, and what of it pods may use (pkg/kubelet/cm/node_container_manager_linux.go).
pub fn machine(settings: &Settings) -> Result<Machine, ConfigError> {
    let cpus = read("/proc/cpuinfo").lines().filter(|line| line.starts_with("processor")).count().max(1);
    let (memory, _) = memory();
    crate::files::prepare_root(&settings.root_dir)
        .map_err(|error| ConfigError::Invalid(format!("--root-dir {}: {error}", settings.root_dir.display())))?;
    let disk = Disk::of(&settings.root_dir).map_err(|error| ConfigError::Invalid(format!("--root-dir: {error}")))?.capacity;
    let quantity = |text: String| Quantity(text);
    let per_core = Some(settings.config.pods_per_core.saturating_mul(cpus as i64)).filter(|count| *count > 0);
    let pods = per_core.unwrap_or(i64::MAX).min(settings.config.max_pods);
    let storage = if settings.features.includes(DECIMAL_STORAGE_CAPACITY) { disk.to_string() } else { format!("{}Ki", disk / 1024) };
    let capacity = BTreeMap::from([
        ("cpu".to_owned(), quantity(cpus.to_string())),
        ("memory".to_owned(), quantity(format!("{}Ki", memory / 1024))),
        ("ephemeral-storage".to_owned(), quantity(storage)),
        ("pods".to_owned(), quantity(pods.to_string())),
    ]);
    let reserved = |name: &str| reserved(settings, name);
    let kept = |signal: &str, whole: u64| settings.config.eviction_hard.get(signal).and_then(|text| threshold(text, whole)).unwrap_or(0);
    let left = |whole: u64, name: &str, signal: &str| {
        let reserved = u64::try_from(reserved(name) / 1000).unwrap_or(0);
        whole.saturating_sub(reserved).saturating_sub(kept(signal, whole))
    };
    let cpu_milli = (cpus as i64 * 1000 - reserved("cpu")).max(0);
    let cpu = if cpu_milli % 1000 == 0 { (cpu_milli / 1000).to_string() } else { format!("{cpu_milli}m") };
    let mut capacity = capacity;
    capacity.extend(HUGE_PAGES.iter().map(|(size, bytes)| (format!("hugepages-{size}"), binary(*bytes))));
    if !settings.config.local_storage_capacity_isolation {
        capacity.remove("ephemeral-storage");
    }
    let mut allocatable = capacity.clone();
    allocatable.insert("cpu".into(), quantity(cpu));
    // The pools count as memory, but nothing else can use them.
    let usable = left(memory, "memory", "memory.available").saturating_sub(HUGE_PAGES.values().sum::<i64>().unsigned_abs());
    allocatable.insert("memory".into(), quantity(format!("{}Ki", usable / 1024)));
    allocatable.insert("ephemeral-storage".into(), quantity(left(disk, "ephemeral-storage", "nodefs.available").to_string()));
    let memory_bytes = units(capacity.get("memory"));
    let apparmor = read("/sys/module/apparmor/parameters/enabled").starts_with('Y');
    let selinux = Path::new("/sys/fs/selinux/enforce").exists();
    Ok(Machine { capacity, allocatable, memory_bytes, swap_bytes: swap_bytes(), addresses: addresses(settings)?, apparmor, selinux })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pools_of_huge_pages() {
        let folder = tempfile::tempdir().unwrap();
        for (name, count) in [("hugepages-2048kB", "512\n"), ("hugepages-1048576kB", "0\n"), ("other", "1\n")] {
            std::fs::create_dir(folder.path().join(name)).unwrap();
            std::fs::write(folder.path().join(name).join("nr_hugepages"), count).unwrap();
        }
        let pools: Vec<String> = huge_pages(folder.path()).iter().map(|(size, bytes)| format!("{size} {}", binary(*bytes).0)).collect();
        assert_eq!(pools, ["1Gi 0", "2Mi 1Gi"]);
        assert!(huge_pages(&folder.path().join("none")).is_empty());
    }

    #[test]
    fn thresholds() {
        for (text, expected) in [("10%", Some(100)), ("100", Some(100)), ("1Ki", Some(1024)), ("x", None), ("200%", None)] {
            assert_eq!(threshold(text, 1000), expected, "{text}");
        }
    }

    #[test]
    fn the_first_real_address_is_found() {
        let trie = "  |-- 127.0.0.1\n     /32 host LOCAL\n  |-- 10.1.2.0\n     /24 link UNICAST\n  |-- 10.1.2.3\n     /32 host LOCAL\n";
        assert_eq!(local_address(trie).map(|ip| ip.to_string()).as_deref(), Some("10.1.2.3"));
    }

    #[test]
    fn huge_pages_are_not_available_memory() {
        let available = |features| signal_of("MemTotal: 10 kB\nMemAvailable: 3 kB\nHugetlb: 4 kB\n", &features).1 / 1024;
        let newest = Features::of(api::release::Release::of(37));
        assert_eq!([Features::default(), newest.clone(), newest.with(Gate::HugepageAwareEviction, false)].map(available), [3, 3, 7]);
    }

    #[test]
    fn a_user_namespace_is_detected() {
        assert_eq!(["0   0 4294967295", "", "0 1000 1\n1 100000 65536"].map(is_user_namespace), [false, false, true]);
    }
}
