//! Begins an epoch, for a restore or a cloned control plane. `peers` asks other hosts for theirs, and `rules` decides which one prevails.

pub mod peers;
pub mod rules;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Result;
use backup::Files;
use etcd::snapshot::SnapshotFile;
use node_state::Installation;
use node_state::epoch::{Epoch, Record, State, is_displaced, list};

use self::rules::Origin;

/// The datastore key of the [`Epoch`]. It is outside `/registry`, so no API client can write it.
pub const KEY: &str = "/oxikube/epoch";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub fn own_server(node: &Installation) -> Result<SocketAddr> {
    Ok(SocketAddr::new(node.address()?, node.config.apiserver_bind_port))
}

/// The recorded epoch, or for a node that has only run an earlier release, the first one.
pub fn last_known(node: &Installation) -> Epoch {
    Record::read(node).ok().and_then(|record| record.epoch).unwrap_or_else(|| {
        let servers = std::fs::read_to_string(node.layout.servers_file()).unwrap_or_default();
        Epoch { control_planes: servers.lines().filter_map(|server| server.parse().ok()).collect(), ..Epoch::default() }
    })
}

/// The other hosts among `servers` that run an API server or an etcd member. Nothing is verified: a wrong clock or CA must not make a running
/// cluster look lost. Blocks.
pub fn running(node: &Installation, servers: &[SocketAddr]) -> Vec<SocketAddr> {
    let accepts = |address: SocketAddr| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok();
    let others = servers.iter().copied().filter(|server| node.address().ok() != Some(server.ip()));
    let is_running = |server: SocketAddr| accepts(server) || accepts((server.ip(), node.config.etcd_peer_port).into());
    std::thread::scope(|scope| {
        let probes: Vec<_> = others.map(|server| (server, scope.spawn(move || is_running(server)))).collect();
        probes.into_iter().filter_map(|(server, probe)| probe.join().unwrap_or(true).then_some(server)).collect()
    })
}

/// The epoch of `node`, which has the data of `previous` but was not one of its control planes. Blocks.
pub fn on_new_host(node: &Installation, previous: &Epoch) -> Result<Epoch> {
    let origin = Origin::NewHost { is_original_running: !running(node, &rules::originals(previous)).is_empty() };
    Ok(rules::successor(previous, own_server(node)?, origin, base::clock::unix_ms()))
}

/// The epoch that a restore of `snapshot` begins. `existing`: the node that it replaces. Blocks.
pub fn after_restore(node: &Installation, existing: Option<&Installation>, snapshot: &SnapshotFile, files: &Files) -> Result<Epoch> {
    let mut saved = saved_in(snapshot, files, node)?;
    let Some(existing) = existing.filter(|existing| existing.identity.cluster_id == node.identity.cluster_id) else {
        return on_new_host(node, &saved);
    };
    let known = last_known(existing);
    saved.number = saved.number.max(known.number);
    if existing.is_control_plane() && existing.identity.initialized && !is_displaced(existing) {
        return Ok(rules::successor(&Epoch { number: saved.number, ..known }, own_server(node)?, Origin::InPlace, base::clock::unix_ms()));
    }
    saved.control_planes.extend(known.control_planes);
    if let Ok(Record { fence: Some(node_state::epoch::Fence::Superseded { by, .. }), .. }) = Record::read(existing) {
        saved.control_planes.extend(by);
    }
    on_new_host(node, &saved)
}

fn saved_in(snapshot: &SnapshotFile, files: &Files, node: &Installation) -> Result<Epoch> {
    let (mut epoch, mut addresses) = (Epoch::default(), Vec::<IpAddr>::new());
    snapshot.for_each(&mut |key, value| {
        if key == KEY.as_bytes() {
            epoch = serde_json::from_slice(value).unwrap_or_default();
        } else if let Some(address) = key.strip_prefix(b"/registry/masterleases/") {
            addresses.extend(String::from_utf8_lossy(address).parse::<IpAddr>());
        }
    })?;
    if epoch.control_planes.is_empty() {
        // A stopped node of an earlier release has neither an epoch nor a lease.
        let history = files.text(&node.layout.pki().join("apiserver-addresses.json"));
        addresses.extend(history.and_then(|text| serde_json::from_str::<Vec<IpAddr>>(text).ok()?.pop()));
    }
    epoch.control_planes.extend(addresses.into_iter().map(|address| SocketAddr::new(address, node.config.apiserver_bind_port)));
    Ok(epoch)
}

/// What the operator must know about a cluster that has not replaced its original.
pub fn advice(epoch: &Epoch) -> Option<String> {
    let original = list(&epoch.replaces);
    match epoch.state {
        State::Active => None,
        State::Copy => Some(format!(
            "This cluster is a copy of the one at {original}, which was seen running and keeps its nodes. To replace that one, stop it and run \
             `oxikube take-over` here."
        )),
        State::Pending => Some(format!(
            "This cluster has not replaced the one at {original} yet, which would resume if it came back. Unless this is a drill, run \
             `oxikube take-over` here, and the command from `oxikube token` on each worker."
        )),
    }
}
