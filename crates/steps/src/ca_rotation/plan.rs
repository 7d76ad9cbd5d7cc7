//! Decides a rotation's next step from what the nodes report. Pure.

use api::core::v1::Node;
use client::ResourceExt;

use super::{ANNOTATION, Phase, Turn};

pub struct Participant {
    pub name: String,
    pub is_control_plane: bool,
    pub is_reachable: bool,
    /// The fingerprint of its CA bundle; `None` for a node that cannot follow a rotation.
    pub bundle: Option<String>,
    /// The release that reported `bundle` also rotates the service account key.
    pub rotates_key: bool,
}

impl Participant {
    pub fn of(node: &Node) -> Self {
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        Self {
            name: node.name_any(),
            is_control_plane: node.labels().contains_key("node-role.kubernetes.io/control-plane"),
            is_reachable: conditions.any(|condition| condition.type_ == "Ready" && condition.status != "Unknown"),
            bundle: node.annotations().get(ANNOTATION).cloned(),
            rotates_key: node.annotations().get(super::service_account::ANNOTATION) == node.annotations().get(ANNOTATION),
        }
    }

    /// Why a rotation from the `current` bundle must not begin.
    pub fn obstacle(&self, current: &str) -> Option<String> {
        let problem = match &self.bundle {
            _ if !self.is_reachable => "is unreachable",
            None => "is still starting, or runs a release without CA rotation",
            Some(bundle) if bundle != current => "has a different ca.crt",
            Some(_) => return None,
        };
        Some(format!("node {} {problem}", self.name))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    WaitFor(Vec<String>),
    Advance(Phase, Turn),
}

/// `wanted`: the fingerprint of the phase's bundle.
pub fn next(phase: Phase, turn: &Turn, wanted: &str, nodes: &[Participant]) -> Next {
    let names = |test: &dyn Fn(&Participant) -> bool| -> Vec<String> {
        nodes.iter().filter(|node| test(node)).map(|node| node.name.clone()).collect()
    };
    let lags = |node: &Participant| node.bundle.as_deref() != Some(wanted);
    let (planes, all) = (names(&|node| node.is_control_plane && lags(node)), names(&lags));
    let down = names(&|node| node.is_control_plane && !node.is_reachable);
    match (turn, planes.first()) {
        (Turn::ControlPlane(name), _) if planes.contains(name) => Next::WaitFor(vec![name.clone()]),
        // Restarting another one could cost the quorum.
        (_, Some(_)) if !down.is_empty() => Next::WaitFor(down),
        (_, Some(name)) => Next::Advance(phase, Turn::ControlPlane(name.clone())),
        (Turn::Nobody | Turn::ControlPlane(_), None) => Next::Advance(phase, Turn::Workers),
        (Turn::Workers, None) if !all.is_empty() => Next::WaitFor(all),
        (Turn::Workers, None) => match phase {
            Phase::Trust => Next::Advance(Phase::Reissue, Turn::Nobody),
            Phase::Reissue => Next::Advance(Phase::Retire, Turn::Nobody),
            Phase::Retire | Phase::Complete => Next::Advance(Phase::Complete, Turn::Workers),
        },
    }
}
