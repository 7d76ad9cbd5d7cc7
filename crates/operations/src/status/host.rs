//! Checks of what pods need from this host.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use network::firewall::{self, Mode};
use node_runtime::runtime::Runtime;
use node_state::Installation;
use node_state::report::Check;
use steps::preflight;

/// The kubelet's default eviction threshold under `up`.
const LOW_DISK_BYTES: u64 = 1 << 30;
/// Leaf certificates are renewed earlier than this, so one that gets here needs the operator.
const EXPIRY_WARNING_DAYS: i64 = 28;

pub async fn checks(node: &Installation, is_running: bool) -> Vec<Check> {
    let mut checks = Vec::new();
    if !node.is_witness() {
        let socket = node.runtime_socket();
        let runtime = Runtime::connect(&socket).await.map(|_| socket.display().to_string());
        checks.extend([Check::of("runtime", runtime), Check::of("cgroups", preflight::cgroups())]);
    }
    checks.push(Check::of("disk", disk(&node.layout.data)));
    if is_running && !node.is_witness() && !node.config.has_external_cni() {
        checks.push(Check::of("packet filter", firewall()));
    }
    checks.push(certificates(node, base::clock::now()).unwrap_or_else(|error| Check::of("certificates", Err(error))));
    checks
}

fn disk(data: &Path) -> Result<String> {
    let stat = rustix::fs::statvfs(data).with_context(|| format!("reading the free space of {}", data.display()))?;
    let (free, data) = (stat.f_bavail * stat.f_frsize, data.display());
    ensure!(!stat.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY), "{data} is read-only");
    ensure!(stat.f_files == 0 || stat.f_favail > 0, "{data} has no free inodes");
    ensure!(free >= LOW_DISK_BYTES, "only {} MiB free in {data}; pods need at least 1 GiB", free >> 20);
    Ok(format!("{} GiB free in {data}", free >> 30))
}

/// Other firewalls that drop pod traffic, and whether the node has an exception in them.
fn firewall() -> Result<String> {
    let obstacles = firewall::obstacles(&::host::LinuxNet::here()?, Mode::Look)?;
    if obstacles.is_empty() {
        return Ok("no firewall drops pod traffic".into());
    }
    let text = obstacles.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    if obstacles.iter().all(|obstacle| obstacle.exception.is_ok()) { Ok(text) } else { bail!(text) }
}

/// Reports the CA's expiry, and the certificate in use that expires first.
fn certificates(node: &Installation, now: jiff::Timestamp) -> Result<Check> {
    let pki = |name: &str| node.layout.pki().join(format!("{name}.crt"));
    let mut paths: Vec<PathBuf> = match node.is_control_plane() {
        true => ["apiserver", "apiserver-kubelet-client", "front-proxy-ca", "front-proxy-client", "kubelet"].map(pki).into(),
        false => vec![node.layout.kubelet().join("pki/kubelet-client-current.pem")],
    };
    paths.extend(["etcd/ca", "etcd/server", "etcd/peer"].into_iter().filter(|_| node.is_etcd_member()).map(pki));
    let read = |path: PathBuf| anyhow::Ok((pki::Certificate::from_pem(&pki::files::read_required(&path)?)?.not_after, path));
    let ca = read(pki("ca"))?;
    let (expiry, path) = paths.into_iter().try_fold(ca.clone(), |first, path| read(path).map(|next| first.min(next)))?;
    let message = format!("{} expires on {}, the CA on {}", path.display(), expiry.strftime("%F"), ca.0.strftime("%F"));
    match expiry.as_second() - now.as_second() {
        ..=0 => Err(anyhow!("{} expired on {}", path.display(), expiry.strftime("%F"))),
        left if left < EXPIRY_WARNING_DAYS * 86_400 => Ok(Check::warning("certificates", message)),
        _ => Ok(Check::of("certificates", Ok(message))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_state::report::Health;

    #[test]
    fn certificates_warn_before_they_expire() {
        let directory = tempfile::tempdir().unwrap();
        let node = Installation::example(directory.path(), "");
        steps::credentials::ensure(&node).unwrap();
        let after = |days: i64| {
            certificates(&node, base::clock::now() + jiff::SignedDuration::from_hours(24 * days)).map(|check| check.status).ok()
        };
        assert_eq!([0, 360, 370].map(after), [Some(Health::Ok), Some(Health::Warning), None]);
    }
}
