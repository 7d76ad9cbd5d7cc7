//! What the components agree on about virtual IPs: the pool's syntax, and the names of their objects.

use std::net::IpAddr;
use std::str::FromStr;

/// Holds the Leases of all virtual IPs, and the Services that reserve addresses for Gateways.
pub const NAMESPACE: &str = "kube-system";
/// Unlike the Leases of the pool, workers cannot write it.
pub const API_LEASE: &str = "oxikube-api-vip";
const LEASE_PREFIX: &str = "oxikube-vip-";
/// The label of a Gateway's Service. Its key makes kube-proxy ignore the Service.
pub const GATEWAY_LABEL: (&str, &str) = ("service.kubernetes.io/service-proxy-name", "oxikube-gateway");

pub fn lease_name(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{LEASE_PREFIX}{ip}"),
        IpAddr::V6(ip) => format!("{LEASE_PREFIX}{}", ip.segments().map(|segment| format!("{segment:x}")).join("-")),
    }
}

pub fn is_pool_lease(namespace: &str, name: &str) -> bool {
    namespace == NAMESPACE && name.starts_with(LEASE_PREFIX)
}

/// A port of a virtual IP that a process of the node serves on the same port of the node's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Forward {
    pub ip: IpAddr,
    pub port: u16,
    pub is_udp: bool,
}

/// `FIRST-LAST`, a CIDR, or one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct IpRange {
    pub first: IpAddr,
    pub last: IpAddr,
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not an address range such as 192.0.2.200-192.0.2.220 or 192.0.2.208/28")]
pub struct InvalidRange(String);

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

fn address(family_of: IpAddr, bits: u128) -> IpAddr {
    if family_of.is_ipv4() { IpAddr::V4((bits as u32).into()) } else { IpAddr::V6(bits.into()) }
}

impl IpRange {
    pub fn contains(&self, ip: IpAddr) -> bool {
        (self.first..=self.last).contains(&ip)
    }

    pub fn addresses(self) -> impl Iterator<Item = IpAddr> {
        (bits(self.first)..=bits(self.last)).map(move |bits| address(self.first, bits))
    }

    fn parse(text: &str) -> Option<Self> {
        if let Some((ip, prefix)) = text.split_once('/') {
            let ip: IpAddr = ip.parse().ok()?;
            let width: u32 = if ip.is_ipv4() { 32 } else { 128 };
            let hosts = 1_u128.checked_shl(width.checked_sub(prefix.parse().ok()?)?)? - 1;
            return Some(Self { first: address(ip, bits(ip) & !hosts), last: address(ip, bits(ip) | hosts) });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(Self { first: first.trim().parse().ok()?, last: last.trim().parse().ok()? })
    }
}

impl FromStr for IpRange {
    type Err = InvalidRange;

    fn from_str(text: &str) -> Result<Self, InvalidRange> {
        let is_valid = |range: &Self| range.first <= range.last && range.first.is_ipv4() == range.last.is_ipv4();
        Self::parse(text.trim()).filter(is_valid).ok_or_else(|| InvalidRange(text.into()))
    }
}

impl TryFrom<String> for IpRange {
    type Error = InvalidRange;

    fn try_from(text: String) -> Result<Self, InvalidRange> {
        text.parse()
    }
}

impl std::fmt::Display for IpRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl From<IpRange> for String {
    fn from(range: IpRange) -> Self {
        range.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ranges() {
        for (text, count) in [("192.0.2.9", 1), ("192.0.2.9 - 192.0.2.11", 3), ("192.0.2.9/30", 4), ("fd00::/120", 256)] {
            let range: IpRange = text.parse().unwrap();
            assert_eq!((range.addresses().count(), range.to_string().parse().ok()), (count, Some(range)));
        }
        for text in ["", "192.0.2.9-192.0.2.8", "192.0.2.9-fd00::", "192.0.2.9-11", "192.0.2.0/33", "::/0"] {
            assert!(text.parse::<IpRange>().is_err(), "{text}");
        }
    }
}
