//! Decides what `rollback` does, from what the previous release can do.

use std::fmt;

use super::Refusal;
use crate::capabilities::Capability;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    FreezeKeys,
    DisableNotify,
    ExchangeBinaries,
    Stop,
    RemovePrivateKubeconfigs,
    Start,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FreezeKeys => "block the rotation of encryption keys, which the previous version cannot follow",
            Self::DisableNotify => "stop systemd from waiting for a readiness notification",
            Self::ExchangeBinaries => "exchange this binary with the previous one",
            Self::Stop => "stop the daemon, leaving pods running",
            Self::RemovePrivateKubeconfigs => "remove the private kubeconfigs, which the previous version would not renew",
            Self::Start => "start the previous version",
        })
    }
}

pub fn plan(previous: &[Capability], has_managed_keys: bool) -> Result<Vec<Step>, Refusal> {
    let lacks = |capability| !previous.contains(&capability);
    if has_managed_keys && lacks(Capability::ApiserverArgs) {
        return Err(Refusal::Encrypted);
    }
    let steps = [
        (Step::FreezeKeys, lacks(Capability::SecretsEncryption)),
        (Step::DisableNotify, lacks(Capability::ConfigFile)),
        (Step::ExchangeBinaries, true),
        (Step::Stop, true),
        (Step::RemovePrivateKubeconfigs, lacks(Capability::PrivateKubeconfigs)),
        (Step::Start, true),
    ];
    Ok(steps.into_iter().filter_map(|(step, is_needed)| is_needed.then_some(step)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_releases_need_more() {
        assert_eq!(plan(crate::capabilities::OWN, true), Ok(vec![Step::ExchangeBinaries, Step::Stop, Step::Start]));
        assert_eq!(plan(&[Capability::ApiserverArgs], true).unwrap()[0], Step::FreezeKeys);
        assert_eq!(plan(&[], true), Err(Refusal::Encrypted));
    }
}
