//! `oxikube cluster`.

pub mod action;
pub mod copy;
pub mod fidelity;
pub mod kind;
pub mod real;
pub mod rootless;
pub mod simulated;

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, run};
use testkit::wait;
use testkit::workstation::User;

const TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until the command's output contains `expected`.
fn prints(user: &User<'_>, arguments: &str, expected: &str) -> Result<()> {
    wait::until(TIMEOUT, arguments, || {
        let text = user.run(arguments)?;
        ensure!(text.contains(expected), "expected {expected:?} in: {text}");
        Ok(())
    })
}

fn refuses(user: &User<'_>, cases: &[(&str, &str)]) -> Result<()> {
    cases.iter().try_for_each(|(arguments, message)| fails_with(user.run(arguments), message))
}

fn crash(user: &User<'_>, name: &str) -> Result<()> {
    signal(user, name, "-KILL", "Crashed")
}

/// What a reboot does to a cluster, followed by `cluster start`.
fn reboot(user: &User<'_>, name: &str) -> Result<()> {
    let server = user.listed(name)?["server"].clone();
    signal(user, name, "-TERM", "Stopped")?;
    user.run(&format!("cluster start {name}"))?;
    ensure!(user.listed(name)?["server"] == server, "the API server moved from {server}");
    Ok(())
}

fn signal(user: &User<'_>, name: &str, signal: &str, state: &str) -> Result<()> {
    let pid = fs::read_to_string(user.clusters().join(name).join("supervisor.pid"))?;
    run(user.host.command("kill").args([signal, pid.trim()]))?;
    prints(user, "cluster list", state)
}

fn nothing_is_left(user: &User<'_>) -> Result<()> {
    let left: Vec<_> = fs::read_dir(user.clusters())?.collect();
    ensure!(left.is_empty(), "left behind: {left:?}");
    ensure!(!fs::read_to_string(user.home.join(".kube/config"))?.contains("oxikube-"), "a context is left in the kubeconfig");
    Ok(())
}
