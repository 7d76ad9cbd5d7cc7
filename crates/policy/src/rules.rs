//! The ruleset of one address family, made of what `Cluster` knows.
//!
//! A pod's address leads to the chain of its profile, the list of policies that select it, which ends in a drop. A policy's chain accepts what it allows:
//! egress and ingress have a base chain each, so that a packet has to be accepted by both ends. Who the peers are stands in sets that policies with the same
//! selector share. Policies of the whole cluster have a chain for each list of them, where a rule that passes returns to the profile's chain.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;

use host::ruleset::{Chain, Family, Set, Table};

use crate::TABLE;
use crate::cluster::{Cluster, Criterion, Elements, Profile, named_port};
use crate::model::{Direction, Peers, Ports, Protocol, Rule};
use crate::wide::Verdict;

const CONTROLLERS: &str = "ingress-controllers";

/// After the proxy's own filter chains, before everybody else's.
fn hook(direction: Direction) -> &'static str {
    match direction {
        Direction::Egress => "type filter hook forward priority -6",
        Direction::Ingress => "type filter hook forward priority -5",
    }
}

/// A name that nft takes: what it does not know becomes a dot, and the end of a long one is cut, so that whatever makes it unique stands in front.
pub fn name(text: &str) -> String {
    text.chars().take(110).map(|c| if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '/' | '.') { c } else { '.' }).collect()
}

fn end(direction: Direction) -> &'static str {
    match direction {
        Direction::Egress => "saddr",
        Direction::Ingress => "daddr",
    }
}

/// The other end.
fn far_end(direction: Direction) -> &'static str {
    match direction {
        Direction::Egress => "daddr",
        Direction::Ingress => "saddr",
    }
}

pub fn table(cluster: &Cluster, family: Family) -> Table {
    let mut compiler = Compiler { cluster, family, chains: BTreeMap::new(), sets: BTreeMap::new(), profiles: HashMap::new() };
    compiler.isolated_pods();
    compiler.ingress_controllers();
    for direction in Direction::BOTH {
        compiler.base(direction);
        let used: BTreeSet<u32> =
            compiler.profiles.keys().filter(|(of, _)| *of == direction).flat_map(|(_, profile)| profile.policies.iter().copied()).collect();
        used.into_iter().for_each(|number| compiler.policy(direction, number));
    }
    compiler.chains.insert("cut".into(), chain(vec!["meta l4proto tcp reject with tcp reset".into()]));
    Table { family, name: TABLE.into(), chains: compiler.chains, sets: compiler.sets }
}

fn chain(rules: Vec<String>) -> Chain {
    Chain { hook: None, rules }
}

/// A list of policies is known by their numbers, a long one by its first, which only pods of one namespace have, and a hash of all.
fn list_name(policies: &[u32]) -> String {
    match policies {
        [first, .., last] if policies.len() > 8 => {
            let mut hasher = DefaultHasher::new();
            policies.hash(&mut hasher);
            format!("{first}-to-{last}-{:016x}", hasher.finish())
        }
        few => few.iter().map(u32::to_string).collect::<Vec<_>>().join("-"),
    }
}

/// Policies of the whole cluster may come on top, for pods of any namespace.
fn profile_name(profile: &Profile) -> String {
    if profile.admin.is_empty() && profile.baseline.is_empty() {
        return list_name(&profile.policies);
    }
    let mut hasher = DefaultHasher::new();
    profile.hash(&mut hasher);
    format!("wide-{:016x}", hasher.finish())
}

struct Compiler<'a> {
    cluster: &'a Cluster,
    family: Family,
    chains: BTreeMap<String, Chain>,
    sets: BTreeMap<String, Set>,
    /// The names of their chains.
    profiles: HashMap<(Direction, &'a Arc<Profile>), String>,
}

impl<'a> Compiler<'a> {
    fn address(&self) -> &'static str {
        if self.family == Family::Ip6 { "ipv6_addr" } else { "ipv4_addr" }
    }

    fn set(&mut self, name: &str, kind: &'static str, declaration: String, elements: Elements) {
        self.sets.insert(name.to_owned(), Set { kind, declaration, elements, is_apart: false });
    }

    fn ingress_controllers(&mut self) {
        let own = self.cluster.ingress_controllers.iter().filter(|ip| self.family.holds(ip));
        let elements: BTreeMap<_, _> = own.map(|ip| (ip.to_string(), String::new())).collect();
        if elements.is_empty() {
            return;
        }
        self.set(CONTROLLERS, "set", format!("type {} ;", self.address()), Arc::new(elements));
        // On a host without a default route, every connection to a cluster IP starts from the controller's address.
        let rules = vec![format!("{} saddr @{CONTROLLERS} ct status dnat masquerade", self.family.as_str())];
        self.chains.insert("host-to-services".into(), Chain { hook: Some("type nat hook postrouting priority 101"), rules });
    }

    /// Where the addresses of this node's pods lead.
    fn isolated_pods(&mut self) {
        let (mut itself, mut isolated) = (BTreeMap::new(), BTreeMap::new());
        let mut maps = [BTreeMap::new(), BTreeMap::new()];
        let (cluster, family) = (self.cluster, self.family);
        for (key, isolation) in &cluster.local {
            for ip in cluster.pods[key].ips.iter().filter(|ip| family.holds(ip)) {
                for (direction, map) in Direction::BOTH.into_iter().zip(&mut maps) {
                    let profile = isolation.of(direction);
                    if !profile.is_empty() {
                        map.insert(ip.to_string(), format!("goto {}", self.profile(direction, profile)));
                        isolated.insert(ip.to_string(), String::new());
                        itself.insert(format!("{ip} . {ip}"), String::new());
                    }
                }
            }
        }
        let address = self.address();
        for (direction, map) in Direction::BOTH.into_iter().zip(maps) {
            self.set(&format!("{}-pods", direction.as_str()), "map", format!("type {address} : verdict ;"), Arc::new(map));
        }
        self.set("isolated", "set", format!("type {address} ;"), Arc::new(isolated));
        self.set("itself", "set", format!("type {address} . {address} ;"), Arc::new(itself));
    }

    fn profile(&mut self, direction: Direction, profile: &'a Arc<Profile>) -> String {
        if let Some(name) = self.profiles.get(&(direction, profile)) {
            return name.clone();
        }
        let name = format!("{}-of-{}", direction.as_str(), profile_name(profile));
        let mut rules: Vec<String> = self.tier(direction, &profile.admin).into_iter().collect();
        if profile.policies.is_empty() {
            rules.extend(self.tier(direction, &profile.baseline));
        } else {
            rules.extend(profile.policies.iter().map(|number| format!("jump {}", self.policy_name(direction, *number))));
            rules.push("drop".into());
        }
        self.chains.insert(name.clone(), chain(rules));
        self.profiles.insert((direction, profile), name.clone());
        name
    }

    /// The way to the rules of some policies of the whole cluster, if there are any.
    fn tier(&mut self, direction: Direction, policies: &[u32]) -> Option<String> {
        if policies.is_empty() {
            return None;
        }
        let cluster = self.cluster;
        let name = format!("{}-wide-{}", direction.as_str(), list_name(policies));
        if !self.chains.contains_key(&name) {
            let all = policies.iter().flat_map(|number| cluster.wide[number].1.rules(direction));
            let rules = all.flat_map(|(verdict, rule)| {
                let word = match verdict {
                    Verdict::Accept => "accept",
                    Verdict::Deny => "drop",
                    Verdict::Pass => "return",
                };
                self.rule(direction, rule, word)
            });
            let rules = rules.collect();
            self.chains.insert(name.clone(), chain(rules));
        }
        Some(format!("jump {name}"))
    }

    fn policy_name(&self, direction: Direction, number: u32) -> String {
        name(&format!("{}-{number}-{}", direction.as_str(), self.cluster.policies[&number].0))
    }

    fn base(&mut self, direction: Direction) {
        let (ip, end, direction_name) = (self.family.as_str(), end(direction), direction.as_str());
        let mut rules: Vec<String> = [
            // Requests of a running `ping` belong to one connection, which nobody could cut.
            "ct state established meta l4proto != { icmp, icmpv6 } accept",
            "ct state related accept",
            "ct direction reply accept",
        ]
        .map(str::to_owned)
        .to_vec();
        rules.push(format!("{ip} saddr . {ip} daddr @itself accept"));
        if direction == Direction::Egress {
            // What was forgotten in the middle would be learned again from the next packet, in whichever direction that goes.
            let middle = "ct state new tcp flags & (fin | syn | rst | ack) != syn";
            rules.extend(["saddr", "daddr"].map(|end| format!("{middle} {ip} {end} @isolated goto cut")));
            // The answer to a neighbour who has knocked straight across the bridge, where no rule saw it.
            rules.push(format!("ct state invalid tcp flags & (syn | ack) == syn | ack {ip} saddr @isolated drop"));
        }
        rules.push(format!("{ip} {end} vmap @{direction_name}-pods"));
        self.chains.insert(direction_name.into(), Chain { hook: Some(hook(direction)), rules });
    }

    /// What a policy allows.
    fn policy(&mut self, direction: Direction, number: u32) {
        let cluster = self.cluster;
        let rules = cluster.policies[&number].1.rules(direction).unwrap_or_default();
        let accepted = rules.iter().flat_map(|rule| self.rule(direction, rule, "accept")).collect();
        let name = self.policy_name(direction, number);
        self.chains.insert(name, chain(accepted));
    }

    fn rule(&mut self, direction: Direction, rule: &Rule, verdict: &str) -> Vec<String> {
        let (peers, ports) = (self.peers(direction, &rule.peers), self.ports(direction, &rule.ports));
        let both = peers.iter().flat_map(|peer| ports.iter().map(move |port| [peer.as_str(), port.as_str(), verdict]));
        both.map(|words| words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")).collect()
    }

    /// A match for each kind of peer; an empty one matches all.
    fn peers(&mut self, direction: Direction, peers: &Peers) -> Vec<String> {
        let (pods, ipv4, ipv6) = match peers {
            Peers::All => return vec![String::new()],
            Peers::These { pods, ipv4, ipv6 } => (pods, ipv4, ipv6),
        };
        let (ip, end) = (self.family.as_str(), far_end(direction));
        let sets = pods.iter().map(|selection| self.group(&Criterion::Pods(selection.clone())));
        let mut matches: Vec<String> = sets.map(|set| format!("{ip} {end} @{set}")).collect();
        if self.sets.contains_key(CONTROLLERS) && self.cluster.selects_ingress_controller(direction, pods) {
            matches.push(format!("{ip} {end} @{CONTROLLERS}"));
        }
        let ranges = if self.family == Family::Ip6 { ipv6 } else { ipv4 };
        if !ranges.is_empty() {
            matches.push(ranges.elements(self.family).map_or(String::new(), |elements| format!("{ip} {end} {{ {elements} }}")));
        }
        matches
    }

    fn ports(&mut self, direction: Direction, ports: &Ports) -> Vec<String> {
        let Ports::These { numbers, named } = ports else { return vec![String::new()] };
        let mut matches: Vec<String> = numbers.iter().map(|(protocol, ranges)| numbered(*protocol, ranges)).collect();
        for (protocol, name) in named {
            let set = self.group(&named_port(*protocol, name, direction));
            matches.push(format!("meta l4proto {} {} daddr . th dport @{set}", protocol.as_str(), self.family.as_str()));
        }
        matches
    }

    /// The set of a group, which is in the table from now on.
    fn group(&mut self, criterion: &Criterion) -> String {
        let cluster = self.cluster;
        let group = cluster.group(criterion);
        let declaration = match criterion {
            Criterion::Pods(_) => format!("type {} ;", self.address()),
            Criterion::Port { .. } => format!("type {} . inet_service ;", self.address()),
        };
        self.set(&group.name, "set", declaration, group.of(self.family).clone());
        group.name.clone()
    }
}

fn numbered(protocol: Protocol, ranges: &[RangeInclusive<u16>]) -> String {
    let protocol = protocol.as_str();
    if ranges == [0..=u16::MAX] {
        return format!("meta l4proto {protocol}");
    }
    let ranges = ranges.iter().map(|range| match (range.start(), range.end()) {
        (one, same) if one == same => one.to_string(),
        (first, last) => format!("{first}-{last}"),
    });
    format!("meta l4proto {protocol} th dport {{ {} }}", ranges.collect::<Vec<_>>().join(", "))
}
