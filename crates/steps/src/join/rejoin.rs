//! A join command on a host that is already a node: finds out what the node lacks, and sets a former member's data aside.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result, bail};
use api::core::v1::Node;
use client::Api;
use node_state::config::Config;
use node_state::epoch::{Epoch, Fence, Record, State, includes, is_displaced};
use node_state::{Installation, layout};

use super::certificates::{self, Purpose};
use super::discovery::{self, Found};
use crate::epoch::{last_known, peers, rules};

/// How an existing node relates to its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// Nothing is known against it.
    #[default]
    Member,
    Fenced(Fence),
    /// A worker whose CA, certificates or epoch are not those of the cluster in the join command.
    Outdated,
    /// A cloned worker that joins under a new name.
    Clone,
    /// A control plane that is no etcd member of the cluster in the join command.
    Removed,
}

#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "{0} serves an older epoch of this cluster, which has been restored or recovered since. Use a join command from the current control \
         plane. To move this node anyway, run `oxikube leave` first"
    )]
    OlderEpoch(String),
    #[error("{0} is a restored copy of this control plane's cluster. To replace the original with it, first run `oxikube take-over` there")]
    Copy(String),
    #[error("node {0} is registered at {1}. Choose another --node-name, or, if that host is gone: kubectl delete node {0}")]
    NameInUse(String, IpAddr),
}

pub fn internal_address(node: &Node) -> Option<IpAddr> {
    node.status.as_ref()?.addresses.iter().flatten().find(|address| address.type_ == "InternalIP")?.address.parse().ok()
}

/// Changes nothing. `url`: that of the join command, if there is one. Scripts and units repeat it with an expired token or while the cluster is
/// down, so a failed discovery is no error for a node that may still work.
pub async fn standing(node: &Installation, request: &Config, url: Option<&str>) -> Result<Standing> {
    let fence = Record::read(node)?.fence;
    let is_superseded = matches!(fence, Some(Fence::Superseded { .. }));
    let name = request.node_name.clone().or_else(|| fence.as_ref().map(|_| node_state::identity::hostname()));
    let unchanged = fence.filter(|_| is_superseded).map_or(Standing::Member, Standing::Fenced);
    let Some(url) = url.filter(|_| request.control_plane == node.is_control_plane()) else { return Ok(unchanged) };
    if !node.is_control_plane() && is_displaced(node) && name.is_some_and(|name| name != node.name()) {
        client::servers::unpin(&node.endpoint()?);
        return Ok(Standing::Clone);
    }
    if is_superseded {
        discovery::wait_for_restart(request, url).await;
    } else if is_current(node, url).await? {
        return Ok(unchanged);
    }
    let found = match discover(node, request, url).await {
        Ok(found) if found.settings.id == node.identity.cluster_id => found,
        Err(error) if is_superseded => return Err(error),
        _ => return Ok(unchanged),
    };
    check_epoch(node, &found, url)?;
    let own = last_known(node);
    if !node.is_control_plane() {
        let is_same = found.epoch.is_none_or(|epoch| epoch.number == own.number) && found.ca_pem.trim() == trusted(node)?.trim();
        return Ok(if is_same && has_certificates(node) { unchanged } else { Standing::Outdated });
    }
    let is_running = kubeadm::daemon::running(&node.layout.pid_file(), "oxikube").is_some();
    Ok(match found.epoch {
        _ if is_superseded => Standing::Removed,
        Some(epoch) if includes(&epoch.control_planes, node.address()?) => unchanged,
        Some(Epoch { state, number, .. })
            if number != own.number && node.identity.initialized && (state == State::Copy || (state == State::Pending && is_running)) =>
        {
            bail!(Refusal::Copy(url.into()))
        }
        Some(_) => Standing::Removed,
        None => unchanged,
    })
}

fn trusted(node: &Installation) -> Result<String> {
    Ok(pki::files::read(&node.layout.pki().join("ca.crt"))?.unwrap_or_default())
}

/// A leftover token means that an earlier repair was interrupted.
fn has_certificates(node: &Installation) -> bool {
    certificates::is_valid(node, Purpose::Client) && !node.layout.bootstrap_conf().exists()
}

/// The usual case, which needs no token.
async fn is_current(node: &Installation, url: &str) -> Result<bool> {
    let Ok(statement) = peers::ask_at(node, client::servers::authority(url).context("the server's address")?).await else {
        return Ok(false);
    };
    let (epoch, address) = (statement.map(|statement| statement.epoch), node.address()?);
    if node.is_control_plane() {
        return Ok(epoch.is_none_or(|epoch| includes(&epoch.control_planes, address)));
    }
    // A restore in the middle of a rotation leaves a second CA.
    let has_one_ca = pki::certificate::bundle_from_pem(&trusted(node)?)?.len() == 1;
    let is_accepted = async { discovery::settings(&crate::probe::connect(&node.kubeconfig()).await?).await };
    Ok(epoch.is_none_or(|epoch| epoch.number == last_known(node).number)
        && has_one_ca
        && has_certificates(node)
        && is_accepted.await.is_ok())
}

/// Discovers the cluster at `url`, whichever epoch it is in.
pub(super) async fn discover(node: &Installation, request: &Config, url: &str) -> Result<Found> {
    client::servers::unpin(&node.endpoint()?);
    // Otherwise the request could go to any server that the node knows.
    client::servers::know(url, client::servers::authority(url).as_slice());
    discovery::discover(request, url, None).await.map_err(|problems| crate::preflight::combine("cannot verify the cluster", &problems))
}

pub(super) fn check_epoch(node: &Installation, found: &Found, url: &str) -> Result<(), Refusal> {
    match &found.epoch {
        Some(target) if !rules::may_move(&last_known(node), target) => Err(Refusal::OlderEpoch(url.into())),
        _ => Ok(()),
    }
}

/// A former member's own Node may still look Ready. But a restore on another host has taken the name of the node that was backed up.
pub(super) async fn check_name(node: &Installation, found: &Found) -> Result<()> {
    let registered = Api::<Node>::all(kubeadm::discovery::connect(&found.credentials).await?).get_opt(node.name()).await?;
    match registered.as_ref().and_then(internal_address) {
        Some(address) if address != node.address()? => Err(Refusal::NameInUse(node.name().into(), address).into()),
        _ => Ok(()),
    }
}

/// Moves a former member's datastore to `replaced/`, with a copy of the keys that decrypt it. Until the join completes, the node stays fenced.
pub(super) async fn set_aside(former: &Installation, found: &Found) -> Result<()> {
    let layout = &former.layout;
    let by = found.epoch.as_ref().map(|epoch| epoch.control_planes.clone()).unwrap_or_default();
    Record::update(former, |record| record.fence = Some(Fence::Superseded { by, member_id: former.identity.member_id.clone() }))?;
    if kubeadm::daemon::running(&layout.pid_file(), "oxikube").is_some_and(|pid| pid != rustix::process::getpid()) {
        crate::unit::stop(layout, crate::unit::STOP_TIMEOUT).await?;
    }
    let kept = layout.replaced().join(base::clock::now().strftime("%Y-%m-%dT%H%M%S%.3fZ").to_string());
    let target = |path: &Path| kept.join(path.strip_prefix("/").unwrap_or(path));
    crate::backups::create_private(&kept)?;
    let mut keys = backup::Files::default();
    keys.add(&layout.pki())?;
    keys.0.iter().try_for_each(|(path, file)| pki::files::write(&target(path), &file.content, file.mode))?;
    for directory in [layout.store(), layout.etcd()].iter().filter(|directory| directory.exists()) {
        crate::backups::create_private(&target(directory))?;
        // Entries are moved, and by `mv`, because the directory may be another disk.
        for entry in std::fs::read_dir(directory)?.flatten().filter(|entry| entry.file_name() != "lost+found") {
            let moved =
                std::process::Command::new("mv").arg("-T").args([entry.path(), target(&entry.path())]).output().context("running mv")?;
            anyhow::ensure!(moved.status.success(), "{}", String::from_utf8_lossy(&moved.stderr).trim());
        }
    }
    // These would act on the new epoch: the one turns encryption on, and the other replaces the CAs.
    layout::remove(&node_state::installation::encryption::key_file(layout))?;
    layout::remove(&layout.pki().join(crate::ca_rotation::files::JOURNAL))?;
    say!("This node's previous datastore is kept in {}. Its volumes stay in place.", kept.display());
    Ok(())
}
