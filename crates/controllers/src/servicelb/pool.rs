//! Gives each LoadBalancer Service one address of the pool for each of its IP families. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use api::core::v1::{Node, Service};
use api::virtual_ip::IpRange;
use client::key_of;

use super::plan::{Outcome, internal_ips, present};

/// `is_published`: whether any Service has the address in its status, including those of other load balancers.
pub fn plan(
    mut services: Vec<Arc<Service>>,
    pool: &[IpRange],
    nodes: &[Arc<Node>],
    is_published: impl Fn(IpAddr) -> bool,
) -> Vec<(Arc<Service>, Outcome)> {
    services.sort_by_key(|service| (service.metadata.creation_timestamp.as_ref().map(|time| time.0), key_of(&**service)));
    let mut taken: BTreeSet<IpAddr> = nodes.iter().flat_map(|node| internal_ips(node)).collect();
    let held: BTreeSet<IpAddr> = services.iter().flat_map(|service| present(service)).collect();
    let wished: BTreeSet<IpAddr> = services.iter().filter_map(|service| request(service)?.parse().ok()).collect();
    let mut assign = |service: &Service| -> Outcome {
        let (own, requested) = (present(service), request(service));
        let is_usable = |ip: &IpAddr| {
            let is_free = own.contains(ip) || !(held.contains(ip) || is_published(*ip));
            is_free && !taken.contains(ip) && pool.iter().any(|range| range.contains(*ip))
        };
        let wish = requested.and_then(|text| text.parse::<IpAddr>().ok());
        let choose = |is_ipv6: bool| {
            let unused = pool.iter().filter(|range| range.first.is_ipv6() == is_ipv6).flat_map(|range| range.addresses());
            let unused = unused.filter(|ip| !wished.contains(ip) && !may_be_network_or_broadcast(*ip));
            wish.into_iter().chain(own.iter().copied()).chain(unused).filter(|ip| ip.is_ipv6() == is_ipv6).find(is_usable)
        };
        let families = service.spec.iter().flat_map(|spec| spec.ip_families.iter().flatten());
        let addresses: Vec<IpAddr> = families.filter_map(|family| choose(family == "IPv6")).collect();
        if let Some(text) = requested.filter(|_| !wish.is_some_and(|ip| addresses.contains(&ip))) {
            return Err(format!("spec.loadBalancerIP {text} is not a free address of load-balancer-pool in the Service's IP family"));
        }
        taken.extend(&addresses);
        if addresses.is_empty() { Err("load-balancer-pool has no free address in the Service's IP family".into()) } else { Ok(addresses) }
    };
    services.into_iter().map(|service| (service.clone(), assign(&service))).collect()
}

fn request(service: &Service) -> Option<&str> {
    service.spec.as_ref()?.load_balancer_ip.as_deref().filter(|text| !text.is_empty())
}

/// A pool such as 192.0.2.240/28 ends with its LAN's broadcast address.
fn may_be_network_or_broadcast(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if matches!(ip.octets()[3], 0 | 255))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each Service is the last byte of its requested and of its current address, the oldest first; 0 is none.
    /// A node has .1, and another load balancer .2.
    fn assigned(services: &[(u8, u8)]) -> Vec<u8> {
        let ip = |last: u8| (last != 0).then(|| format!("192.0.2.{last}"));
        let service = |(name, (wish, has)): (usize, &(u8, u8))| {
            let object = json!({"metadata": {"name": name.to_string()}, "spec": {"ipFamilies": ["IPv4", "IPv6"], "loadBalancerIP": ip(*wish)},
                "status": {"loadBalancer": {"ingress": [{"ip": ip(*has)}]}}});
            serde_json::from_value(object).unwrap()
        };
        let node =
            serde_json::from_value(json!({"metadata": {}, "status": {"addresses": [{"type": "InternalIP", "address": ip(1)}]}})).unwrap();
        let (pool, foreign) = (["192.0.2.0-192.0.2.4".parse().unwrap()], IpAddr::from([192, 0, 2, 2]));
        let outcomes = plan(services.iter().enumerate().map(service).collect(), &pool, &[node], |ip| ip == foreign);
        outcomes.iter().map(|(_, outcome)| if let Ok([IpAddr::V4(ip)]) = outcome.as_deref() { ip.octets()[3] } else { 0 }).collect()
    }

    #[test]
    fn no_address_is_given_twice_or_taken_away() {
        assert_eq!(assigned(&[(0, 0), (0, 0), (0, 0)]), [3, 4, 0]);
        assert_eq!(assigned(&[(0, 0), (0, 3)]), [4, 3]);
        assert_eq!(assigned(&[(0, 0), (3, 0)]), [4, 3]);
        assert_eq!(assigned(&[(3, 0), (0, 3)]), [0, 3]);
        assert_eq!(assigned(&[(0, 3), (0, 3)]), [3, 4]);
        assert_eq!(assigned(&[(0, 1), (9, 0), (2, 0)]), [3, 0, 0]);
    }
}
