//! Sets of addresses as sorted ranges: what CIDRs with exceptions leave, without overlaps, which the packet filter refuses.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use host::ruleset::Family;
use ipnet::IpNet;

/// Addresses of one family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<RangeInclusive<u128>>);

fn number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::from(u32::from(ip)),
        IpAddr::V6(ip) => u128::from(ip),
    }
}

fn bounds(net: &IpNet) -> RangeInclusive<u128> {
    number(net.network())..=number(net.broadcast())
}

/// Sorts ranges and joins those that overlap or touch.
pub fn joined<T>(mut ranges: Vec<RangeInclusive<T>>, next: impl Fn(T) -> Option<T>) -> Vec<RangeInclusive<T>>
where
    T: Copy + Ord,
{
    ranges.sort_by_key(|range| *range.start());
    let mut joined: Vec<RangeInclusive<T>> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if next(*last.end()).is_none_or(|next| *range.start() <= next) => {
                *last = *last.start()..=(*last.end()).max(*range.end());
            }
            _ => joined.push(range),
        }
    }
    joined
}

impl Ranges {
    /// The addresses of `blocks`, each without its exceptions. All must be of one family.
    pub fn new<'a>(blocks: impl Iterator<Item = (&'a IpNet, &'a [IpNet])>) -> Self {
        let left = blocks.flat_map(|(block, except)| without(bounds(block), except)).collect();
        Self(joined(left, |end| end.checked_add(1)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        let ip = number(ip);
        self.0.iter().any(|range| range.contains(&ip))
    }

    /// As nft writes them; `None` for all addresses.
    pub fn elements(&self, family: Family) -> Option<String> {
        let last = if family == Family::Ip6 { u128::MAX } else { u128::from(u32::MAX) };
        if self.0 == [0..=last] {
            return None;
        }
        let shown = |number: u128| match family {
            Family::Ip6 => IpAddr::from(number.to_be_bytes()),
            // All were made of addresses of four bytes.
            _ => IpAddr::from((number as u32).to_be_bytes()),
        };
        let ranges = self.0.iter().map(|range| match (shown(*range.start()), shown(*range.end())) {
            (one, same) if one == same => one.to_string(),
            (first, last) => format!("{first}-{last}"),
        });
        Some(ranges.collect::<Vec<_>>().join(", "))
    }
}

fn without(block: RangeInclusive<u128>, except: &[IpNet]) -> Vec<RangeInclusive<u128>> {
    let (mut left, mut start) = (Vec::new(), Some(*block.start()));
    for hole in joined(except.iter().map(bounds).collect(), |end| end.checked_add(1)) {
        let Some(from) = start else { break };
        if *hole.start() > from {
            left.push(from..=(*hole.start() - 1).min(*block.end()));
        }
        start = hole.end().checked_add(1).map(|next| next.max(from)).filter(|next| next <= block.end());
    }
    left.extend(start.map(|start| start..=*block.end()));
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_without_their_exceptions() {
        let check = |blocks: &[(&str, &[&str])], expected: Option<&str>| {
            let net = |text: &&str| text.parse::<IpNet>().unwrap();
            let blocks: Vec<(IpNet, Vec<IpNet>)> =
                blocks.iter().map(|(block, except)| (net(block), except.iter().map(net).collect())).collect();
            let family = if blocks[0].0.addr().is_ipv4() { Family::Ip } else { Family::Ip6 };
            let ranges = Ranges::new(blocks.iter().map(|(block, except)| (block, &except[..])));
            assert_eq!(ranges.elements(family).as_deref(), expected, "{blocks:?}");
        };
        check(&[("0.0.0.0/0", &[])], None);
        check(&[("::/0", &[])], None);
        check(&[("10.0.0.0/8", &[]), ("10.1.0.0/16", &[]), ("11.0.0.0/8", &[])], Some("10.0.0.0-11.255.255.255"));
        check(&[("172.17.0.0/16", &["172.17.1.0/24"])], Some("172.17.0.0-172.17.0.255, 172.17.2.0-172.17.255.255"));
        check(&[("10.0.0.0/30", &["10.0.0.0/32", "10.0.0.3/32"])], Some("10.0.0.1-10.0.0.2"));
        check(&[("10.0.0.0/31", &["10.0.0.0/32"]), ("10.0.0.4/32", &[])], Some("10.0.0.1, 10.0.0.4"));
        check(&[("0.0.0.0/0", &["255.0.0.0/8"])], Some("0.0.0.0-254.255.255.255"));
        check(&[("10.0.0.0/30", &["10.0.0.0/31", "10.0.0.2/31"])], Some(""));
        check(&[("fd00::/16", &["fd00::/17"])], Some("fd00:8000::-fd00:ffff:ffff:ffff:ffff:ffff:ffff:ffff"));
    }
}
