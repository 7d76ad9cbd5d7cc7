//! The memory of a process. RSS would count the binary's shared pages once for every process that maps them.

use anyhow::{Context, Result};

pub struct Memory {
    pub pss_mb: f64,
    pub anonymous_mb: f64,
}

impl Memory {
    pub fn of(pid: i32) -> Result<Self> {
        let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).with_context(|| format!("process {pid} has exited"))?;
        let megabytes = |label: &str| -> Result<f64> {
            let line = text.lines().find_map(|line| line.strip_prefix(label)).with_context(|| format!("no {label} line"))?;
            Ok(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
        };
        Ok(Self { pss_mb: megabytes("Pss:")?, anonymous_mb: megabytes("Anonymous:")? })
    }

    pub fn print(&self, what: &str) {
        println!("{what:<52} {:>10.2} MB PSS, {:.2} MB anonymous", self.pss_mb, self.anonymous_mb);
    }
}
