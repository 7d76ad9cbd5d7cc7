//! Decides which epoch prevails. Pure. A newer number is never enough, because a restore drill has one too.

use std::net::{IpAddr, SocketAddr};

use node_state::epoch::{Epoch, State, includes};

use super::peers::Statement;

/// Bounds the notice, which is sent in a header.
const MAX_REPLACED: usize = 32;

#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// On one of the cluster's control planes.
    InPlace,
    NewHost {
        is_original_running: bool,
    },
}

/// The control planes that may still serve the cluster which `epoch` belongs to, or is a copy of.
pub fn originals(epoch: &Epoch) -> Vec<SocketAddr> {
    epoch.control_planes.iter().chain(epoch.replaces.iter().filter(|_| epoch.state != State::Active)).copied().collect()
}

pub fn successor(previous: &Epoch, own: SocketAddr, origin: Origin, now_ms: i64) -> Epoch {
    let state = match origin {
        Origin::InPlace => previous.state,
        Origin::NewHost { is_original_running: true } => State::Copy,
        Origin::NewHost { .. } if includes(&previous.control_planes, own.ip()) => previous.state,
        Origin::NewHost { .. } => State::Pending,
    };
    // On a new host only the originals were probed, and an address that was replaced long ago may have rejoined since the backup.
    let earlier = previous.replaces.iter().copied().filter(|_| matches!(origin, Origin::InPlace));
    let mut replaces = Vec::new();
    for server in originals(previous).into_iter().chain(earlier) {
        if server.ip() != own.ip() && !replaces.contains(&server) && replaces.len() < MAX_REPLACED {
            replaces.push(server);
        }
    }
    // The clock orders two restores of the same backup.
    let number = previous.number.saturating_add(1).max(now_ms.try_into().unwrap_or_default());
    Epoch { number, state, control_planes: vec![own], replaces, ..Epoch::default() }
}

fn is_newer(other: &Epoch, own: &Epoch) -> bool {
    other.number > own.number && own.rejected != Some(other.number)
}

pub fn is_served(own: &Epoch, statement: &Statement) -> bool {
    statement.epoch.number == own.number && statement.has_quorum
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    Continue,
    Reject(u64),
    SupersededBy(&'a Epoch),
}

/// What the member at `address` does about the statements from its peers' addresses.
pub fn for_member<'a>(own: &Epoch, address: IpAddr, has_quorum: bool, peers: &'a [Statement]) -> Verdict<'a> {
    let is_rival = |other: &&Epoch| is_newer(other, own) && other.state >= own.state && !includes(&other.control_planes, address);
    let Some(rival) = peers.iter().map(|peer| &peer.epoch).filter(is_rival).max_by_key(|other| other.number) else {
        return Verdict::Continue;
    };
    // A restore that did not know this member could not check that it was lost.
    let is_healthy = has_quorum || peers.iter().any(|peer| is_served(own, peer));
    if is_healthy && !includes(&rival.replaces, address) { Verdict::Reject(rival.number) } else { Verdict::SupersededBy(rival) }
}

/// Whether a verified notice, from whichever sender, stops the control plane at `address`.
pub fn notice_applies(own: &Epoch, address: IpAddr, notice: &Epoch) -> bool {
    own.state != State::Copy && notice.state == State::Active && is_newer(notice, own) && includes(&notice.replaces, address)
}

/// The epoch that a worker moves to by itself. `responses`: by the `host:port` at which the worker asked.
pub fn for_worker<'a>(own: &Epoch, responses: &'a [(String, Statement)]) -> Option<&'a (String, Statement)> {
    if responses.iter().any(|(_, statement)| is_served(own, statement)) {
        return None;
    }
    let is_successor = |(asked, Statement { epoch, server, .. }): &&(String, Statement)| {
        let is_at_member = includes(&own.control_planes, server.ip()) && epoch.state >= own.state;
        // The operator has pointed the cluster's DNS name or load balancer at it.
        let is_behind_alias = *asked != server.to_string() && epoch.state != State::Copy;
        is_newer(epoch, own) && (is_at_member || is_behind_alias)
    };
    responses.iter().filter(is_successor).max_by_key(|(_, statement)| statement.epoch.number)
}

/// Whether a join command may move a node from `own` to `target`. There is always a way back from a drill.
pub fn may_move(own: &Epoch, target: &Epoch) -> bool {
    target.number >= own.number || own.state != State::Active || target.rejected == Some(own.number)
}
