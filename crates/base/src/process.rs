//! What the kernel counts of this process, under the names of Prometheus' client libraries. Reads /proc only; what cannot be read is left out.

use std::fs;

use crate::scrape::{Family, Kind};

/// What the kernel counts processor time in, on every architecture that Linux still has.
const TICKS_PER_SECOND: f64 = 100.0;

pub struct Measure {
    pub name: &'static str,
    pub help: &'static str,
    pub is_counter: bool,
    pub value: f64,
}

pub fn measures() -> Vec<Measure> {
    let (cpu, started) = times().unzip();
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

/// Processor time and time of the start, both in seconds.
fn times() -> Option<(f64, f64)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let boot = field(&fs::read_to_string("/proc/stat").ok()?, "btime")?;
    let (user, kernel, started) = parse_stat(&stat)?;
    Some(((user + kernel) as f64 / TICKS_PER_SECOND, boot as f64 + started as f64 / TICKS_PER_SECOND))
}

/// The fields utime, stime and starttime of proc(5), in ticks; the name before them may hold anything.
fn parse_stat(stat: &str) -> Option<(u64, u64, u64)> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse().ok();
    Some((number(11)?, number(12)?, number(19)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process() {
        assert_eq!(parse_stat("1 (a) b) S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20"), Some((11, 12, 19)));
        assert_eq!(parse_stat("1 (a"), None);
        let text = text();
        for name in ["process_cpu_seconds_total", "process_start_time_seconds", "process_resident_memory_bytes", "process_open_fds"] {
            assert!(text.lines().any(|line| line.starts_with(&format!("{name} "))), "{name}: {text}");
        }
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"));
    }
}
