//! Decides how the cluster's Kubernetes version changes.

use std::fmt;

use api::release::Release;
use steps::cluster_version::Versions;

/// What a change would break, one line each.
#[derive(Debug, Default)]
pub struct Impact {
    /// Objects with fields that the version does not have.
    pub lost: Vec<String>,
    /// Objects that stay stored, but are not served.
    pub unserved: Vec<String>,
    pub clients: Vec<String>,
    pub unchecked: Vec<String>,
}

/// Each stores these versions, and then restarts the nodes that run another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    ControlPlanes(Versions),
    Workers(Versions),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ControlPlanes(versions) => write!(f, "restart the control planes as {}, one at a time", versions.control_planes),
            Self::Workers(versions) => write!(f, "restart the workers as {}", versions.workers),
        }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("nodes of this cluster run Kubernetes {0}. Change one minor version at a time")]
    Skew(Release),
    #[error("{0} object(s) would lose fields. Remove those fields, or delete the objects")]
    Loss(usize),
    #[error("the change may break what is listed above. To continue anyway: --force")]
    NeedsForce,
}

/// `running`: the versions of the control planes, which lag behind `stored` after an interruption.
pub fn plan(stored: Versions, running: &[Release], target: Release, impact: &Impact, force: bool) -> Result<[Step; 2], Refusal> {
    let mut all = running.iter().copied().chain([stored.control_planes, stored.workers]);
    if let Some(distant) = all.find(|release| release.index().abs_diff(target.index()) > 1) {
        return Err(Refusal::Skew(distant));
    }
    if !impact.lost.is_empty() {
        return Err(Refusal::Loss(impact.lost.len()));
    }
    if !force && [&impact.unserved, &impact.clients, &impact.unchecked].iter().any(|lines| !lines.is_empty()) {
        return Err(Refusal::NeedsForce);
    }
    // A kubelet must never be newer than an API server.
    Ok(match target < stored.control_planes {
        true => [Step::Workers(Versions { workers: target, ..stored }), Step::ControlPlanes(Versions::all(target))],
        false => [Step::ControlPlanes(Versions { control_planes: target, ..stored }), Step::Workers(Versions::all(target))],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(control_planes: u8, workers: u8) -> Versions {
        Versions { control_planes: Release::of(control_planes), workers: Release::of(workers) }
    }

    #[test]
    fn workers_are_never_newer() {
        let steps = |stored, running, target| plan(stored, &[Release::of(running)], Release::of(target), &Impact::default(), false);
        for stored in [at(35, 35), at(36, 35)] {
            assert_eq!(steps(stored, 35, 36), Ok([Step::ControlPlanes(at(36, 35)), Step::Workers(at(36, 36))]));
            assert_eq!(steps(stored, 35, 37), Err(Refusal::Skew(Release::of(35))));
        }
        for stored in [at(36, 36), at(36, 35)] {
            assert_eq!(steps(stored, 36, 35), Ok([Step::Workers(at(36, 35)), Step::ControlPlanes(at(35, 35))]));
        }
        assert_eq!(steps(at(35, 35), 36, 34), Err(Refusal::Skew(Release::of(36))));
    }

    #[test]
    fn force_never_loses_a_field() {
        let refusal = |impact: &Impact, force| plan(at(36, 36), &[], Release::of(35), impact, force).err();
        let clients = Impact { clients: vec!["a".into()], ..Impact::default() };
        assert_eq!([refusal(&clients, false), refusal(&clients, true)], [Some(Refusal::NeedsForce), None]);
        assert_eq!(refusal(&Impact { lost: vec!["a".into()], ..clients }, true), Some(Refusal::Loss(1)));
    }
}
