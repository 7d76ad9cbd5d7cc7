//! Refuses a rollback to 0.3.0 while the configuration has something that it would ignore or reject.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use node_state::Installation;
use steps::components::has_arg;

pub fn check(node: &Installation, previous: &Path) -> Result<()> {
    let shown =
        Command::new(previous).args(["config", "show"]).args(node.layout.flags()).output().context("running the previous binary")?;
    let error = String::from_utf8_lossy(&shown.stderr);
    let problems = [
        (!node.sources.drop_ins.is_empty(), "config.yaml.d"),
        (node.sources.text.lines().any(|line| line.contains('\r')), "CR line ends"),
        (has_arg(&node.config.kube_apiserver_arg, "service-account-issuer"), "a custom service-account-issuer"),
        (node.has_managed_runtime() && node_runtime::containerd::has_rewrites(&node.layout), "rewrite in registries.yaml"),
        (!shown.status.success(), error.trim().trim_start_matches("Error: ")),
    ];
    let found: String = problems.iter().filter(|(applies, _)| *applies).flat_map(|(_, problem)| ["\n  - ", problem]).collect();
    ensure!(found.is_empty(), "cannot roll back. Change what the previous version does not support, and run `oxikube up` first:{found}");
    Ok(())
}
