//! Reads the facts about the host that `plan` decides on. Changes nothing.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use anyhow::{Context, Result};
use node_state::layout::Layout;
use node_state::report::Report;
use node_state::{Installation, identity, ownership};
use steps::fingerprints::inputs;
use steps::{binary, credentials};

use crate::plan::{Contents, Host, PeerAddress, Process};

/// `desired`: the existing node with its new configuration.
pub async fn host(layout: &Layout, desired: Option<&Installation>) -> Result<Host> {
    let pki = |name: &str| layout.pki().join(name).exists();
    Ok(Host {
        layout: layout.clone(),
        hostname: identity::hostname(),
        standalone: contents(&layout.store(), &["checkpoint", "wal"])?,
        member: contents(&layout.etcd(), &["member"])?,
        has_ca: pki("ca.crt"),
        // Only a started control plane has these; a CA that the operator provides does not.
        pki_in_use: layout.cluster_id_file().exists() || (pki("kubelet.crt") && pki("ca.key") && !layout.has_cluster()),
        has_credentials: layout.kubelet_conf().exists(),
        has_bootstrap_token: layout.bootstrap_conf().exists(),
        credentials_expired: credentials::kubelet_certificate_expired(layout, base::clock::now()),
        standing: Default::default(),
        peer_address: desired.map_or(PeerAddress::Unchanged, peer_address),
        restore_interrupted: layout.restore_marker().exists(),
        removal_interrupted: layout.removal_marker().exists(),
        neighbor: steps::neighbors::other_run_directory_user(layout),
        collision: ownership::collision(layout),
        has_workloads: node_runtime::containerd::was_left(layout) || layout.guest_file().exists() || !ownership::volumes(layout).is_empty(),
        has_private_credentials: desired.is_some_and(|node| node.private_kubeconfig().exists()),
        binary_changed: steps::backups::automatic::binary_changed(layout),
        serves_snapshots: steps::backups::automatic::is_online(layout),
        process: process(layout, desired).await,
    })
}

fn peer_address(node: &Installation) -> PeerAddress {
    if !node.is_etcd_member() || !credentials::has_moved(node, "etcd/peer").unwrap_or(false) {
        return PeerAddress::Unchanged;
    }
    let certificate = pki::files::read_required(&node.layout.pki().join("etcd/peer.crt")).and_then(|pem| pki::Certificate::from_pem(&pem));
    let previous = certificate.ok().and_then(|certificate| certificate.ip_addresses.into_iter().find(|ip| !ip.is_loopback()));
    let is_same_host = node_state::epoch::Record::read(node).is_ok_and(|record| record.host.is_some() && !record.is_from_other_host());
    let has_left = |previous: IpAddr| {
        UdpSocket::bind((previous, 0)).is_ok() || steps::epoch::running(node, &[(previous, node.config.etcd_client_port).into()]).is_empty()
    };
    match previous.filter(|previous| is_same_host && has_left(*previous)) {
        Some(previous) => other_source(node, previous).map_or(PeerAddress::Moved(previous), PeerAddress::OtherSource),
        None => PeerAddress::Doubtful,
    }
}

/// The source address of this host's route to another member, if that is not the node's. Connecting a UDP socket sends nothing.
fn other_source(node: &Installation, previous: IpAddr) -> Option<IpAddr> {
    let own = node.address().ok()?;
    let source = |member: SocketAddr| {
        let socket = UdpSocket::bind(if member.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" }).ok()?;
        socket.connect(member).and_then(|()| socket.local_addr()).ok().map(|address| address.ip())
    };
    let others = steps::epoch::last_known(node).control_planes.into_iter().filter(|member| ![own, previous].contains(&member.ip()));
    others.filter_map(source).find(|source| *source != own)
}

/// `marks`: entries of which a datastore has at least one. The datastore checks its own integrity when it opens.
fn contents(directory: &Path, marks: &[&str]) -> Result<Contents> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Contents::Empty),
        entries => entries.and_then(Iterator::collect::<Result<Vec<_>, _>>).with_context(|| format!("reading {}", directory.display()))?,
    };
    let names: Vec<String> = entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    let is_filled = |name: &str| std::fs::read_dir(directory.join(name)).map_or(true, |mut entries| entries.next().is_some());
    if names.iter().any(|name| marks.contains(&name.as_str()) && is_filled(name)) {
        return Ok(Contents::Datastore);
    }
    let is_harmless = |name: &str| matches!(name, "lost+found" | "lock") || name.ends_with(".tmp") || marks.contains(&name);
    Ok(names.into_iter().find(|name| !is_harmless(name)).map_or(Contents::Empty, Contents::Unrecognized))
}

async fn process(layout: &Layout, desired: Option<&Installation>) -> Option<Process> {
    let pid = kubeadm::daemon::running(&layout.pid_file(), "oxikube").filter(|pid| *pid != rustix::process::getpid())?;
    let mut outdated = Vec::new();
    if let (Some(node), Ok(report)) = (desired, Report::fetch(layout).await) {
        outdated = report.outdated(&inputs(node));
        outdated.extend(layout.fallback_file().exists().then(|| "the configuration that failed at the last start".into()));
        // As upstream's, the kubelet registers only when it starts.
        if report.readiness == node_state::report::Readiness::Ready && steps::probe::is_unregistered(node).await {
            outdated.push("registration of the deleted Node".into());
        }
        // The cause may have been outside the files, such as a missing CA certificate.
        if outdated.is_empty() && steps::managed_runtime::confirm(node).is_err() {
            outdated.push("containerd configuration".into());
        }
    }
    // A process that was killed a moment ago is gone by now.
    kubeadm::daemon::running(&layout.pid_file(), "oxikube").map(|_| Process { other_binary: binary::runs_other_binary(pid), outdated })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_datastore_is_recognized() {
        let of = |files: &[&str]| {
            let directory = tempfile::tempdir().unwrap();
            files.iter().for_each(|name| node_state::layout::write(&directory.path().join("store").join(name), b"x").unwrap());
            contents(&directory.path().join("store"), &["checkpoint", "wal"]).unwrap()
        };
        assert_eq!([of(&[]), of(&["lost+found/a", "lock"])], [Contents::Empty, Contents::Empty]);
        assert_eq!(of(&["wal/1.wal"]), Contents::Datastore);
        assert_eq!(of(&["member/checkpoint"]), Contents::Unrecognized("member".into()));
    }
}
