//! Identifies a host by what a disk image does not contain, unlike `/etc/machine-id`: its SMBIOS UUID and its MAC addresses.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use crate::{Link, LinuxNet, Net};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// Empty on boards without SMBIOS, and shared by the containers of one host.
    uuid: String,
    macs: BTreeSet<String>,
}

impl Fingerprint {
    /// What cannot be read is left out.
    pub fn current() -> Self {
        let uuid = std::fs::read_to_string("/sys/class/dmi/id/product_uuid").unwrap_or_default().trim().to_lowercase();
        let links = LinuxNet::here().and_then(|net| net.links()).unwrap_or_default();
        Self { uuid, macs: links.iter().filter(|link| is_uplink(link)).filter_map(|link| Some(link.mac?.to_string())).collect() }
    }

    /// One shared MAC address is enough, because interfaces are added and replaced.
    pub fn is_same_host(&self, other: &Self) -> bool {
        let same_uuid = self.uuid == other.uuid || self.uuid.is_empty() || other.uuid.is_empty();
        same_uuid && (!self.macs.is_disjoint(&other.macs) || self.macs.is_empty() || other.macs.is_empty())
    }
}

/// A physical interface, or a container's. Bridges and tunnels often derive their address from files on the disk.
fn is_uplink(link: &Link) -> bool {
    let is_of_container = matches!(link.kind.as_str(), "veth" | "macvlan") && (link.name.starts_with("eth") || link.name == "host0");
    !link.loopback && (link.kind.is_empty() || is_of_container)
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.uuid)?;
        self.macs.iter().try_for_each(|mac| write!(f, "/{mac}"))
    }
}

impl FromStr for Fingerprint {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let mut parts = text.split('/').map(str::to_owned);
        Ok(Self { uuid: parts.next().unwrap_or_default(), macs: parts.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_differ_and_hardware_changes_do_not() {
        for (case, texts, is_same) in [
            ("reboot", ["u/a", "u/a"], true),
            ("one interface replaced", ["u/a/b", "u/b/c"], true),
            ("cloned VM that kept its MAC address", ["u/a", "v/a"], false),
            ("cloned container", ["u/a", "u/b"], false),
            ("cloned SD card", ["/a", "/b"], false),
        ] {
            let [one, other] = texts.map(|text| text.parse::<Fingerprint>().unwrap());
            assert_eq!((one.is_same_host(&other), one.to_string().as_str()), (is_same, texts[0]), "{case}");
        }
    }
}
