//! Another version of this program: a cluster or node that runs goes over to the one that was installed meanwhile, and `oxikube rollback` brings the one before back. Both read and
//! write the same state, so nothing that was written meanwhile is lost either way. Pods go on all the time.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Pid;

use crate::down::{self, State};
use crate::layout::Layout;
use crate::options::{Place, UpOptions};
use crate::{daemon, preflight, unit};

/// What the kernel puts behind the name of a program whose file was replaced.
const REPLACED: &str = " (deleted)";

/// Whether another file was installed where this process's program came from.
fn is_replaced(pid: &str) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|path| path.to_string_lossy().ends_with(REPLACED))
}

/// A process that ends because its program was replaced leaves a copy: the way back.
pub fn leave_copy(layout: &Layout) {
    if !is_replaced("self") {
        return;
    }
    let (own, kept) = (Path::new("/proc/self/exe"), layout.former_program());
    // Whoever changes over has done it before the stop.
    if is_same(own, &kept).unwrap_or(false) {
        return;
    }
    match copy(own, &kept) {
        Ok(()) => tracing::info!(file = %kept.display(), "this program was replaced: `oxikube rollback` brings it back"),
        Err(error) => tracing::error!("this program was replaced and could not be kept for `oxikube rollback`: {error:#}"),
    }
}

fn is_same(one: &Path, other: &Path) -> std::io::Result<bool> {
    let (mut one, mut other) = (std::fs::File::open(one)?, std::fs::File::open(other)?);
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let mut parts = [vec![0; 1 << 20], vec![0; 1 << 20]];
    loop {
        let length = one.read(&mut parts[0])?;
        if length == 0 {
            return Ok(true);
        }
        other.read_exact(&mut parts[1][..length])?;
        if parts[0][..length] != parts[1][..length] {
            return Ok(false);
        }
    }
}

/// Whole or not at all.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let next = to.with_extension("next");
    let folder = to.parent().context("a file in a folder")?;
    std::fs::create_dir_all(folder).with_context(|| format!("making {}", folder.display()))?;
    std::fs::copy(from, &next).with_context(|| format!("copying {} to {}", from.display(), next.display()))?;
    std::fs::set_permissions(&next, std::fs::Permissions::from_mode(0o755))
        .with_context(|| format!("allowing to run {}", next.display()))?;
    // Else a loss of power could leave an empty file where the program was.
    std::fs::File::open(&next).and_then(|file| file.sync_all()).with_context(|| format!("syncing {}", next.display()))?;
    std::fs::rename(&next, to).with_context(|| format!("putting {} in its place", to.display()))
}

/// Ends the running process where another version was installed since it began: true, and the caller starts the new one.
pub async fn take_over(layout: &Layout, running: Pid) -> Result<bool> {
    if !is_replaced(&running.as_raw_nonzero().to_string()) {
        return Ok(false);
    }
    say!("Another version of oxikube was installed since the start: changing over to it. Pods go on.");
    // Not all versions leave a copy themselves.
    copy(&PathBuf::from(format!("/proc/{}/exe", running.as_raw_nonzero())), &layout.former_program())?;
    unit::stop(layout, Duration::from_secs(15)).await?;
    Ok(true)
}

/// `oxikube rollback`.
#[derive(clap::Args, Clone, Debug)]
pub struct RollbackOptions {
    #[command(flatten)]
    pub place: Place,
}

/// Puts the program of before where this one is, and starts it with what was written meanwhile. Done once more it goes forward again.
pub async fn rollback(options: RollbackOptions) -> Result<()> {
    preflight::as_root("rollback")?;
    let layout = options.place.layout();
    let (command, again) = match down::read_state(&layout)? {
        Some(State::Cluster(up)) if up.joined.is_none() => ("up", again(&layout.former_program(), &up)),
        Some(_) => ("join", Vec::new()),
        None => bail!("no cluster was ever started with its state in {}", layout.data.display()),
    };
    let (former, own) = (layout.former_program(), std::env::current_exe().context("finding this program's own file")?);
    if !former.exists() {
        bail!(
            "no version of before is kept in {}: it is when `oxikube up` or `join` changes a running cluster over to a new one. Install the version that you want, then: oxikube {command}",
            former.display()
        );
    }
    let running = daemon::running(&layout.pid_file(), "oxikube");
    exchange(&former, &own)?;
    say!("The program of before is {} again.", own.display());
    if running.is_some() {
        // It sees that it was replaced, and leaves itself as the way forward.
        unit::stop(&layout, Duration::from_secs(15)).await?;
    }
    let mut start = Command::new(&own);
    start.arg0("oxikube").arg(command).args(place(&options.place)).args(again);
    Err(start.exec()).with_context(|| format!("running {}", own.display()))
}

/// How `up` is told to be as it was. The first versions did not know that by themselves.
fn again(program: &Path, up: &UpOptions) -> Vec<OsString> {
    let help = Command::new(program).args(["up", "--help"]).output().map(|output| output.stdout).unwrap_or_default();
    if help.is_empty() || String::from_utf8_lossy(&help).contains("--again") {
        return vec!["--again".into()];
    }
    let told = [
        ("--node-name", Some(up.node.name())),
        ("--node-ip", up.node.node_ip.as_ref().map(ToString::to_string)),
        ("--container-runtime-endpoint", up.node.container_runtime_endpoint.clone()),
        ("--apiserver-bind-port", Some(up.apiserver_bind_port.to_string())),
        ("--kubelet-port", Some(up.node.kubelet_port.to_string())),
        ("--service-cidr", Some(up.service_cidr.to_string())),
        ("--pod-network-cidr", Some(up.pod_network_cidr.to_string())),
        ("--service-dns-domain", Some(up.service_dns_domain.clone())),
    ];
    let given = told.into_iter().filter_map(|(flag, value)| Some([flag.into(), value?.into()]));
    given
        .flatten()
        .chain(up.apiserver_cert_extra_sans.iter().flat_map(|name| ["--apiserver-cert-extra-sans".into(), name.into()]))
        .collect()
}

/// `former` becomes `own`, and what was there `former`.
fn exchange(former: &Path, own: &Path) -> Result<()> {
    let aside = PathBuf::from(format!("{}.newer", former.display()));
    copy(own, &aside)?;
    copy(former, own)?;
    std::fs::rename(&aside, former).with_context(|| format!("keeping the newer version as {}", former.display()))
}

/// The flags that say where a cluster lives.
pub fn place(place: &Place) -> Vec<OsString> {
    let Place { data_dir, run_dir, config_dir } = place;
    [("--data-dir", data_dir), ("--run-dir", run_dir), ("--config-dir", config_dir)]
        .into_iter()
        .flat_map(|(flag, folder)| [flag.into(), folder.clone().into()])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_versions_change_places() {
        let folder = tempfile::tempdir().unwrap();
        let [former, own] = ["former/oxikube", "bin/oxikube"].map(|name| folder.path().join(name));
        for (file, text) in [(&former, "old"), (&own, "new")] {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let read = || [&own, &former].map(|file| std::fs::read_to_string(file).unwrap());
        exchange(&former, &own).unwrap();
        assert_eq!(read(), ["old", "new"]);
        assert_eq!(std::fs::metadata(&own).unwrap().permissions().mode() & 0o777, 0o755);
        exchange(&former, &own).unwrap();
        assert_eq!(read(), ["new", "old"]);
        assert_eq!(std::fs::read_dir(folder.path().join("former")).unwrap().count(), 1);
        assert!(!is_replaced("self"));
        assert!(is_same(&own, &own).unwrap() && !is_same(&own, &former).unwrap());
    }
}
