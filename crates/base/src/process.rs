//! The resource usage of processes, from /proc. Metrics have the names of Prometheus' client libraries, and omit what cannot be read.

use std::fs;
use std::time::Duration;

use crate::scrape::{Family, Kind};

/// What the kernel counts processor time in, on every architecture that Linux still has.
const TICK_MS: u64 = 10;

pub struct Measure {
    pub name: &'static str,
    pub help: &'static str,
    pub is_counter: bool,
    pub value: f64,
}

pub fn measures() -> Vec<Measure> {
    let (cpu, started) = usage("self").map(|usage| (usage.cpu.as_secs_f64(), usage.started.as_secs_f64())).unzip();
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |key: &str| field(&status, key).map(|kib| kib as f64 * 1024.0);
    let open = fs::read_dir("/proc/self/fd").map(|files| files.count() as f64).ok();
    let limit = field(&fs::read_to_string("/proc/self/limits").unwrap_or_default(), "Max open files").map(|limit| limit as f64);
    let all = [
        ("process_cpu_seconds_total", "Total user and system CPU time in seconds", cpu),
        ("process_start_time_seconds", "Process start time in seconds since the Unix epoch", started),
        ("process_resident_memory_bytes", "Resident memory in bytes", bytes("VmRSS:")),
        ("process_virtual_memory_bytes", "Virtual memory in bytes", bytes("VmSize:")),
        ("process_open_fds", "Open file descriptors", open),
        ("process_max_fds", "Maximum number of open file descriptors", limit),
    ];
    let measure = |(name, help, value): (&'static str, _, Option<f64>)| {
        Some(Measure { name, help, is_counter: name.ends_with("_total"), value: value? })
    };
    all.into_iter().filter_map(measure).collect()
}

/// As a part of a page of metrics.
pub fn text() -> String {
    let mut text = String::new();
    for Measure { name, help, is_counter, value } in measures() {
        text += &Family::single(name, if is_counter { Kind::COUNTER } else { Kind::GAUGE }, help, &[], value);
    }
    text
}

/// The number after a name.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The usage of one process, without its children.
#[derive(Debug, PartialEq, Eq)]
pub struct Usage {
    pub cpu: Duration,
    /// Since the Unix epoch.
    pub started: Duration,
    pub resident_bytes: u64,
    pub anonymous_bytes: u64,
    pub minor_page_faults: u64,
    pub major_page_faults: u64,
}

/// `process` is a PID or `self`.
pub fn usage(process: &str) -> Option<Usage> {
    let read = |name: &str| fs::read_to_string(format!("/proc/{process}/{name}")).ok();
    let boot = field(&fs::read_to_string("/proc/stat").ok()?, "btime")?;
    parse_usage(&read("stat")?, &read("status")?, Duration::from_secs(boot))
}

fn parse_usage(stat: &str, status: &str, boot: Duration) -> Option<Usage> {
    // The command name may contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    let time = |at: usize| Some(Duration::from_millis(number(at)? * TICK_MS));
    let resident_kib = field(status, "VmRSS:")?;
    Some(Usage {
        cpu: time(11)? + time(12)?,
        started: boot + time(19)?,
        resident_bytes: resident_kib * 1024,
        anonymous_bytes: field(status, "RssAnon:").unwrap_or(resident_kib) * 1024,
        minor_page_faults: number(7)?,
        major_page_faults: number(9)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process() {
        let parse = |stat| parse_usage(stat, "VmRSS:\t 3 kB\nRssAnon:\t 2 kB\n", Duration::from_secs(5));
        let (cpu, started) = (Duration::from_millis(230), Duration::from_millis(5190));
        let expected = Usage { cpu, started, resident_bytes: 3072, anonymous_bytes: 2048, minor_page_faults: 7, major_page_faults: 9 };
        assert_eq!(parse("1 (a) b) S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20"), Some(expected));
        assert_eq!(parse("1 (a"), None);
        let text = text();
        for name in ["process_cpu_seconds_total", "process_start_time_seconds", "process_resident_memory_bytes", "process_open_fds"] {
            assert!(text.lines().any(|line| line.starts_with(&format!("{name} "))), "{name}: {text}");
        }
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"));
    }
}
