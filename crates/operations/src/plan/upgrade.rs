//! Decides what `oxikube upgrade BINARY` does with one node.

use std::collections::BTreeMap;

use steps::agent::{Binary, Role};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Upgrade,
    UpToDate,
    OptedOut,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it needs a binary for linux/{0}; pass one for each architecture")]
    Architecture(String),
    #[error("it has opted out, but must be upgraded before the workers. Replace its binary, and run `oxikube up` there")]
    OptedOut,
    #[error("{0}")]
    Reported(String),
}

/// `checksums`: those of the new binaries, by architecture.
pub fn plan(role: Role, running: &Binary, checksums: &BTreeMap<&str, &str>) -> Result<Action, Obstacle> {
    match checksums.get(running.architecture.as_str()) {
        Some(sha256) if *sha256 == running.sha256 => Ok(Action::UpToDate),
        _ if running.has_opted_out && role != Role::ControlPlane => Ok(Action::OptedOut),
        None => Err(Obstacle::Architecture(running.architecture.clone())),
        Some(_) if running.has_opted_out => Err(Obstacle::OptedOut),
        Some(_) => running.obstacle.clone().map_or(Ok(Action::Upgrade), |text| Err(Obstacle::Reported(text))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases() {
        let old = || Binary { architecture: "amd64".into(), sha256: "old".into(), ..Binary::default() };
        for (role, running, expected) in [
            (Role::Worker, old(), Ok(Action::Upgrade)),
            (Role::Worker, Binary { has_opted_out: true, ..old() }, Ok(Action::OptedOut)),
            (Role::ControlPlane, Binary { has_opted_out: true, ..old() }, Err(Obstacle::OptedOut)),
            (Role::ControlPlane, Binary { has_opted_out: true, sha256: "new".into(), ..old() }, Ok(Action::UpToDate)),
            (Role::Witness, Binary { architecture: "arm64".into(), ..old() }, Err(Obstacle::Architecture("arm64".into()))),
            (Role::Worker, Binary { obstacle: Some("read-only".into()), ..old() }, Err(Obstacle::Reported("read-only".into()))),
        ] {
            assert_eq!(plan(role, &running, &[("amd64", "new")].into()), expected, "{running:?}");
        }
    }
}
