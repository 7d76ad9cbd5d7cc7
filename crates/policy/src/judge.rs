//! Whether an open connection may go on: the packet filter looks only at the first packet of each.

use std::net::{IpAddr, SocketAddr};

use client::ObjectKey;
use host::ruleset::Family;
use host::{Flow, Net};

use crate::cluster::{Cluster, Criterion, named_port};
use crate::model::{Direction, Peers, Ports, Protocol, Rule};
use crate::wide::Verdict;

pub struct Denial {
    pub direction: Direction,
    pub by: DeniedBy,
}

pub enum DeniedBy {
    /// A Deny rule of the cluster-wide policy with this name.
    ClusterPolicy(String),
    /// These NetworkPolicies select the pod, and none allows the connection.
    Isolation(Vec<ObjectKey>),
}

/// Ends tracked connections that the policies forbid now. Those of the node itself are none of theirs.
pub fn cut(net: &dyn Net, cluster: &Cluster) -> Result<(), host::Error> {
    let node: Vec<IpAddr> = net.addresses()?.into_iter().map(|address| address.net.addr()).collect();
    let is_forbidden = |flow: &Flow| {
        let Some(protocol) = Protocol::of_number(flow.protocol) else { return false };
        let (from, to) = (flow.from.ip(), flow.reply_from);
        !node.contains(&from) && !node.contains(&to.ip()) && !cluster.allows(from, to, protocol)
    };
    for family in [Family::Ip, Family::Ip6] {
        let forbidden = net.flows(family, &is_forbidden)?;
        forbidden.iter().try_for_each(|flow| net.forget(flow))?;
    }
    Ok(())
}

impl Cluster {
    /// True if a connection passes the rules of this node, as of the last `ruleset`. `to` is whom it reaches, not the address of a Service.
    pub fn allows(&self, from: IpAddr, to: SocketAddr, protocol: Protocol) -> bool {
        self.denial(from, to, protocol).is_none()
    }

    /// Like `allows`, but names the policies that block the connection.
    pub fn denial(&self, from: IpAddr, to: SocketAddr, protocol: Protocol) -> Option<Denial> {
        let check = |direction, own: IpAddr, far: IpAddr| {
            let profile = self.isolation_at(own)?.of(direction);
            let permits = |rule: &Rule| self.permits(direction, rule, far, to, protocol);
            // Among cluster-wide policies the first matching rule decides, unless its action is Pass.
            let decided = |policies: &[u32]| {
                let (name, verdict) = policies.iter().map(|number| &self.wide[number]).find_map(|(name, policy)| {
                    policy.rules(direction).iter().find(|(_, rule)| permits(rule)).map(|(verdict, _)| (name, verdict))
                })?;
                match verdict {
                    Verdict::Accept => Some(Ok(())),
                    Verdict::Deny => Some(Err(DeniedBy::ClusterPolicy(name.clone()))),
                    Verdict::Pass => None,
                }
            };
            let selecting = || profile.policies.iter().map(|number| &self.policies[number]);
            let result = decided(&profile.admin).unwrap_or_else(|| {
                if profile.policies.is_empty() {
                    decided(&profile.baseline).unwrap_or(Ok(()))
                } else if selecting().flat_map(|(_, policy)| policy.rules(direction).unwrap_or_default()).any(permits) {
                    Ok(())
                } else {
                    Err(DeniedBy::Isolation(selecting().map(|(key, _)| key.clone()).collect()))
                }
            });
            result.err().map(|by| Denial { direction, by })
        };
        if from == to.ip() {
            return None;
        }
        check(Direction::Egress, from, to.ip()).or_else(|| check(Direction::Ingress, to.ip(), from))
    }

    fn permits(&self, direction: Direction, rule: &Rule, far: IpAddr, to: SocketAddr, protocol: Protocol) -> bool {
        let has = |criterion: Criterion, ip: IpAddr, element: String| {
            let family = if ip.is_ipv4() { Family::Ip } else { Family::Ip6 };
            self.group(&criterion).of(family).contains_key(&element)
        };
        let port_matches = match &rule.ports {
            Ports::All => true,
            Ports::These { numbers, named } => {
                numbers.get(&protocol).is_some_and(|ranges| ranges.iter().any(|range| range.contains(&to.port())))
                    || named
                        .iter()
                        .filter(|(of, _)| *of == protocol)
                        .any(|(_, name)| has(named_port(protocol, name, direction), to.ip(), format!("{} . {}", to.ip(), to.port())))
            }
        };
        port_matches
            && match &rule.peers {
                Peers::All => true,
                Peers::These { pods, ipv4, ipv6 } => {
                    let blocks = if far.is_ipv4() { ipv4 } else { ipv6 };
                    blocks.contains(far)
                        || (self.ingress_controllers.contains(&far) && self.selects_ingress_controller(direction, pods))
                        || pods.iter().any(|pods| has(Criterion::Pods(pods.clone()), far, far.to_string()))
                }
            }
    }
}
