//! The parts of the summary that need cgroup v2: pressure stall information (PSI), and the swap of pods and containers.

use serde_json::{Value, json};

use super::{Groups, Summary};

/// From lines such as `some avg10=0.12 avg60=0.05 avg300=0.01 total=3456`. Older kernels have no `full` line for the CPU.
fn parse(text: &str) -> Value {
    let line = |kind: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(kind)).unwrap_or_default();
        let field = |name: &str| line.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();
        let [avg10, avg60, avg300] = ["avg10", "avg60", "avg300"].map(|name| field(name).parse::<f64>().unwrap_or(0.0));
        json!({"total": field("total").parse::<u64>().unwrap_or(0), "avg10": avg10, "avg60": avg60, "avg300": avg300})
    };
    json!({"full": line("full"), "some": line("some")})
}

/// Adds `psi` to the CPU and memory stats, and returns the I/O stats. A kernel without PSI yields nothing, not zeros.
pub fn pressure(groups: &Groups, group: &str, cpu: &mut Value, memory: &mut Value) -> Value {
    let io = groups.unified_file(group, "io.pressure").map(|text| json!({"time": cpu["time"], "psi": parse(&text)}));
    for (stats, file) in [(cpu, "cpu.pressure"), (memory, "memory.pressure")] {
        if let Some(text) = groups.unified_file(group, file) {
            stats["psi"] = parse(&text);
        }
    }
    io.unwrap_or_default()
}

pub fn add_pressure(Summary { node, pods, .. }: &mut Summary, groups: &Groups) {
    let mut cpu = node["cpu"].take();
    let io = pressure(groups, "/", &mut cpu, &mut node["memory"]);
    node["cpu"] = cpu;
    if !io.is_null() {
        node["io"] = io;
    }
    for pod in pods {
        pod.io = pressure(groups, &pod.group, &mut pod.cpu, &mut pod.memory);
        for container in pod.containers.iter_mut().filter(|_| !pod.io.is_null()) {
            if let Some(group) = groups.of_container(&pod.group, &container.id) {
                container.io = pressure(groups, &group, &mut container.cpu, &mut container.memory);
            }
        }
    }
}

pub fn add_swap(summary: &mut Summary, groups: &Groups) {
    let swap = |group: &str| {
        let bytes = |file| groups.unified_file(group, file)?.trim().parse::<u64>().ok();
        let used = bytes("memory.swap.current")?;
        let mut swap = json!({"time": summary.node["swap"]["time"], "swapUsageBytes": used});
        if let Some(limit) = bytes("memory.swap.max") {
            swap["swapAvailableBytes"] = limit.saturating_sub(used).into();
        }
        Some(swap)
    };
    for pod in &mut summary.pods {
        pod.swap = swap(&pod.group).unwrap_or_default();
        for container in &mut pod.containers {
            container.swap = groups.of_container(&pod.group, &container.id).and_then(|group| swap(&group)).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{PodUse, Use};
    use super::*;
    use crate::server::{cadvisor, metrics};

    #[test]
    fn pressure_and_swap_reach_the_summary_and_the_metrics() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| std::fs::write(root.path().join(path), text).unwrap();
        std::fs::create_dir_all(root.path().join("pod/abc")).unwrap();
        write("cgroup.controllers", "");
        write("cpu.pressure", "some avg10=1.50 avg60=0.25 avg300=0.00 total=7\n");
        write("pod/io.pressure", "some avg10=0.00 avg60=0.00 avg300=0.00 total=9\n");
        write("pod/abc/memory.pressure", "some avg10=0.00 total=3500000\nfull avg10=0.00 total=2500000\n");
        write("pod/abc/memory.swap.current", "10\n");
        write("pod/abc/memory.swap.max", "40\n");
        let pod = PodUse { group: "/pod".into(), containers: vec![Use { id: "abc".into(), ..Use::default() }], ..PodUse::default() };
        let (mut summary, groups) = (Summary { pods: vec![pod], ..Summary::default() }, Groups::at(root.path()));
        add_pressure(&mut summary, &groups);
        add_swap(&mut summary, &groups);
        assert_eq!(summary.node["cpu"]["psi"]["some"], json!({"total": 7, "avg10": 1.5, "avg60": 0.25, "avg300": 0.0}));
        assert_eq!((summary.node.get("io"), &json!(summary)["pods"][0]["io"]["psi"]["some"]["total"]), (None, &json!(9)));
        let text = cadvisor::text(&summary, &groups) + &metrics::resource(Ok(&summary));
        let values =
            |name| text.lines().filter(|line| line.starts_with(name)).filter_map(|line| line.split(' ').nth(1)).collect::<Vec<_>>();
        let names = ["container_pressure_memory_stalled", "container_pressure_memory_waiting", "container_swap_limit_bytes"];
        assert_eq!(names.map(values), [["2.5"], ["3.5"], ["40"]]);
    }
}
