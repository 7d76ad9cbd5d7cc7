//! The annotation `service.kubernetes.io/topology-mode: Auto`: each zone is served by a share of the endpoints that is like its share of the processors
//! (KEP-2433). Pure.

use std::collections::BTreeMap;

use api::core::v1::{Node, Service};
use api::discovery::v1::{Endpoint, EndpointHints, ForZone};

use super::plan::ZONE;
use crate::common::nodes;

/// An endpoint may get so much more than its even share.
const OVERLOAD: f64 = 1.2;
/// Nodes that are taken not to run clients.
const LEFT_OUT: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// Thousandths of processors by zone; empty where a node does not tell.
pub type Sizes = BTreeMap<String, i64>;

pub fn is_asked_for(service: &Service) -> bool {
    let said = |name: &str| service.metadata.annotations.as_ref()?.get(name);
    let mode = said("service.kubernetes.io/topology-aware-hints").or_else(|| said("service.kubernetes.io/topology-mode"));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// Zone and processors of a node that counts.
pub fn share(node: &Node) -> Option<(&str, i64)> {
    let (label, status) = (|name: &str| node.metadata.labels.as_ref()?.get(name), node.status.as_ref()?);
    let cpu = status.allocatable.as_ref().and_then(|amounts| api::quantity::parse(&amounts.get("cpu")?.0).ok());
    let share = (label(ZONE).map_or("", String::as_str), cpu.map_or(0, |cpu| cpu.milli_value()));
    (nodes::is_ready(node) && LEFT_OUT.iter().all(|name| label(name).is_none())).then_some(share)
}

/// The sum of all nodes' shares.
#[derive(Default)]
pub struct Totals {
    cpu: BTreeMap<String, i128>,
    /// Nodes without a zone or without CPU.
    incomplete: i128,
}

impl Totals {
    pub fn replace(&mut self, old: Option<(&str, i64)>, new: Option<(&str, i64)>) {
        for (share, sign) in [(old, -1), (new, 1)] {
            match share {
                None => {}
                Some(("", _) | (_, ..=0)) => self.incomplete += sign,
                Some((zone, cpu)) => *self.cpu.entry(zone.to_owned()).or_default() += sign * i128::from(cpu),
            }
        }
        self.cpu.retain(|_, cpu| *cpu > 0);
    }

    pub fn sizes(&self) -> Sizes {
        self.cpu
            .iter()
            .filter(|_| self.incomplete == 0)
            .map(|(zone, cpu)| (zone.clone(), i64::try_from(*cpu).unwrap_or(i64::MAX)))
            .collect()
    }
}

/// Tells each ready endpoint whom it serves. The error is why all serve everybody.
pub fn hint(sizes: &Sizes, ready: &mut [&mut Endpoint]) -> Result<(), String> {
    let (count, all) = (ready.len() as f64, sizes.values().map(|cpu| *cpu as f64).sum::<f64>());
    let numbers = format!("({} endpoints, {} zones)", ready.len(), sizes.len());
    let even = |cpu: &i64| *cpu as f64 / all * count;
    let least = |cpu: &i64| (even(cpu) / OVERLOAD).ceil();
    if sizes.len() < 2 {
        return Err("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes".into());
    } else if ready.len() < sizes.len() {
        return Err(format!("Insufficient number of endpoints {numbers}"));
    } else if sizes.values().map(least).sum::<f64>() > count {
        return Err(format!("Unable to allocate minimum required endpoints to each zone without exceeding overload threshold {numbers}"));
    } else if ready.iter().any(|endpoint| endpoint.zone.is_none()) {
        return Err("One or more endpoints do not have a zone specified".into());
    }
    // Each zone gets its least number, and of the rest each goes where most are lacking.
    let mut wanted: Vec<(&String, f64, f64)> = sizes.iter().map(|(zone, cpu)| (zone, least(cpu), even(cpu))).collect();
    for _ in sizes.values().map(least).sum::<f64>() as usize..ready.len() {
        wanted.iter_mut().max_by(|a, b| (a.2 - a.1).total_cmp(&(b.2 - b.1))).into_iter().for_each(|zone| zone.1 += 1.0);
    }
    // First those that can stay at home.
    for stays in [true, false] {
        for endpoint in ready.iter_mut().filter(|endpoint| endpoint.hints.is_none()) {
            let open = wanted.iter_mut().find(|(zone, left, _)| *left > 0.0 && (!stays || endpoint.zone.as_ref() == Some(*zone)));
            if let Some((zone, left, _)) = open {
                *left -= 1.0;
                endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name: String::clone(zone) }]), for_nodes: None });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each endpoint's zone; gives one for the zone that it serves.
    fn served(sizes: &[(&str, i64)], homes: &str) -> Result<String, String> {
        let mut endpoints: Vec<Endpoint> = homes.chars().map(|zone| Endpoint { zone: Some(zone.into()), ..Endpoint::default() }).collect();
        hint(&sizes.iter().map(|(zone, cpu)| (String::from(*zone), *cpu)).collect(), &mut endpoints.iter_mut().collect::<Vec<_>>())?;
        Ok(endpoints.into_iter().map(|endpoint| endpoint.hints.unwrap().for_zones.unwrap().remove(0).name).collect())
    }

    #[test]
    fn zones_get_their_shares() {
        let even = [("a", 4), ("b", 4)];
        assert_eq!(served(&even, "abba").unwrap(), "abba");
        assert_eq!(served(&even, "aaab").unwrap(), "aabb");
        assert_eq!(served(&[("a", 6), ("b", 2)], "aabb").unwrap(), "aaba");
        assert!(served(&even, "aab").unwrap_err().ends_with("overload threshold (3 endpoints, 2 zones)"));
        assert!(served(&even, "a").unwrap_err().starts_with("Insufficient number"));
        assert!(served(&even[..1], "aa").unwrap_err().starts_with("Insufficient Node"));
    }

    #[test]
    fn totals_follow_the_nodes() {
        let mut totals = Totals::default();
        [("a", 1), ("b", 2), ("", 4)].into_iter().for_each(|share| totals.replace(None, Some(share)));
        assert!(totals.sizes().is_empty());
        totals.replace(Some(("", 4)), Some(("a", 4)));
        totals.replace(Some(("b", 2)), None);
        assert_eq!(totals.sizes(), [("a".into(), 5)].into());
    }
}
