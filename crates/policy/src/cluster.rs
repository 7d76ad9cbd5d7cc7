//! What the API says of pods, namespaces and policies, as far as this node's rules need it. Each change touches only what depends on it: a pod that
//! changes anywhere is compared with the groups that rules here name, a policy with this node's pods of its namespace.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use client::ObjectKey;
use host::ruleset::{Family, Ruleset};

use crate::model::{Direction, Labels, Peers, Pod, Policy, Ports, Protocol, Rule, Selection};
use crate::wide::{Tier, WidePolicy};
use crate::{ingress_controller, rules};

/// Pods whose addresses stand in one set of the packet filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Criterion {
    Pods(Selection),
    /// Pods that have given a port this name, with the port.
    Port {
        protocol: Protocol,
        name: String,
        only_local: bool,
    },
}

impl Criterion {
    /// Tells criteria apart.
    fn text(&self) -> String {
        match self {
            Self::Pods(selection) => format!("pods {selection}"),
            Self::Port { protocol, name, only_local } => format!("port {} {name} {only_local}", protocol.as_str()),
        }
    }

    /// The name of its set, readable and made unique by `number`.
    fn name(&self, number: u32) -> String {
        match self {
            Self::Pods(selection) => rules::name(&format!("pods-{number}-{selection}")),
            Self::Port { protocol, name, .. } => rules::name(&format!("port-{number}-{}-{name}", protocol.as_str())),
        }
    }

    fn elements(&self, namespace: &str, labels: Option<&Labels>, pod: &Pod) -> Vec<(Family, String)> {
        let with_family = |ip: &IpAddr| if ip.is_ipv4() { Family::Ip } else { Family::Ip6 };
        match self {
            Self::Pods(selection) if selection.holds(namespace, labels, pod) => {
                pod.ips.iter().map(|ip| (with_family(ip), ip.to_string())).collect()
            }
            Self::Port { protocol, name, only_local } if pod.local || !only_local => {
                let ports = pod.ports.iter().filter(|port| port.protocol == *protocol && port.name == *name);
                ports.flat_map(|port| pod.ips.iter().map(|ip| (with_family(ip), format!("{ip} . {}", port.port)))).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The elements of a set. Shared with the ruleset, so that an unchanged one costs nothing.
pub(crate) type Elements = Arc<BTreeMap<String, String>>;

#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub criterion: Criterion,
    pub name: String,
    ipv4: Elements,
    ipv6: Elements,
}

impl Group {
    pub fn of(&self, family: Family) -> &Elements {
        if family == Family::Ip6 { &self.ipv6 } else { &self.ipv4 }
    }

    fn of_mut(&mut self, family: Family) -> &mut BTreeMap<String, String> {
        Arc::make_mut(if family == Family::Ip6 { &mut self.ipv6 } else { &mut self.ipv4 })
    }
}

/// The policies that select a pod of this node, by their numbers. None: it is not isolated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Profile {
    /// Of the whole cluster, in their order.
    pub admin: Vec<u32>,
    pub policies: Vec<u32>,
    /// Of the whole cluster, where `policies` is empty.
    pub baseline: Vec<u32>,
}

impl Profile {
    pub fn is_empty(&self) -> bool {
        self.admin.is_empty() && self.policies.is_empty() && self.baseline.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Isolation {
    pub ingress: Arc<Profile>,
    pub egress: Arc<Profile>,
}

impl Isolation {
    pub fn of(&self, direction: Direction) -> &Arc<Profile> {
        match direction {
            Direction::Ingress => &self.ingress,
            Direction::Egress => &self.egress,
        }
    }
}

#[derive(Debug, Default)]
pub struct Cluster {
    namespaces: HashMap<String, Labels>,
    pub(crate) pods: BTreeMap<ObjectKey, Pod>,
    /// Which pod has an address.
    owners: HashMap<IpAddr, ObjectKey>,
    numbers: HashMap<ObjectKey, u32>,
    pub(crate) policies: BTreeMap<u32, (ObjectKey, Policy)>,
    /// Those of the whole cluster, with their names.
    pub(crate) wide: BTreeMap<u32, (String, WidePolicy)>,
    /// This node's pods.
    pub(crate) local: BTreeMap<ObjectKey, Isolation>,
    /// By the text of the criterion: those that the rules of this node name.
    pub(crate) groups: BTreeMap<String, Group>,
    pub(crate) ingress_controllers: BTreeSet<IpAddr>,
    last_number: u32,
    groups_are_stale: bool,
    tightened: bool,
}

impl Cluster {
    /// False if there is nothing to enforce.
    pub fn has_policies(&self) -> bool {
        !self.policies.is_empty() || !self.wide.is_empty()
    }

    /// False if none can select a pod there.
    pub fn has_policies_in(&self, namespace: &str) -> bool {
        !self.wide.is_empty() || self.policies.values().any(|(key, _)| key.namespace == namespace)
    }

    pub fn pod(&self, key: &ObjectKey) -> Option<&Pod> {
        self.pods.get(key)
    }

    /// True if something that was allowed may be forbidden since the last call.
    pub fn take_tightened(&mut self) -> bool {
        std::mem::take(&mut self.tightened)
    }

    /// What the packet filter shall hold.
    pub fn ruleset(&mut self) -> Ruleset {
        if std::mem::take(&mut self.groups_are_stale) {
            self.renew_groups();
        }
        [Family::Ip, Family::Ip6].into_iter().map(|family| rules::table(self, family)).collect()
    }

    pub(crate) fn set_ingress_controllers(&mut self, addresses: BTreeSet<IpAddr>) {
        self.tightened |= self.ingress_controllers != addresses;
        self.ingress_controllers = addresses;
    }

    pub(crate) fn selects_ingress_controller(&self, direction: Direction, peers: &[Selection]) -> bool {
        let labels = self.namespaces.get(ingress_controller::NAMESPACE);
        direction == Direction::Ingress && peers.iter().any(|peer| ingress_controller::is_selected(peer, labels))
    }

    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) {
        if self.namespaces.get(name) == labels.as_ref() {
            return;
        }
        let pods: Vec<ObjectKey> = keys_in(&self.pods, name).cloned().collect();
        pods.iter().for_each(|key| self.leave_groups(key));
        match labels {
            Some(labels) => self.namespaces.insert(name.to_owned(), labels),
            None => self.namespaces.remove(name),
        };
        pods.iter().for_each(|key| self.join_groups(key));
        self.tightened |= (!pods.is_empty() || name == ingress_controller::NAMESPACE) && !self.groups.is_empty();
        if !self.wide.is_empty() {
            for key in pods.iter().filter(|key| self.local.contains_key(key)).collect::<Vec<_>>() {
                self.isolate(key);
            }
        }
    }

    /// `None`: the pod is gone, or has no network of its own any more.
    pub fn set_pod(&mut self, key: &ObjectKey, pod: Option<Pod>) {
        let Some(mut pod) = pod else { return self.replace_pod(key, None) };
        pod.ips.retain(|ip| self.owners.get(ip).is_none_or(|owner| owner == key || self.pods[owner].since <= pod.since));
        for ip in &pod.ips {
            // The former owner is gone without that anybody said so.
            if let Some(former) = self.owners.get(ip).filter(|owner| *owner != key).cloned() {
                let mut without = self.pods[&former].clone();
                without.ips.retain(|own| own != ip);
                self.replace_pod(&former, Some(without));
            }
        }
        self.replace_pod(key, Some(pod));
    }

    fn replace_pod(&mut self, key: &ObjectKey, pod: Option<Pod>) {
        let old = self.pods.get(key);
        if old == pod.as_ref() {
            return;
        }
        // An address that is gone takes its connections along.
        self.tightened |= !self.groups.is_empty() && old.zip(pod.as_ref()).is_some_and(|(old, new)| old.labels != new.labels);
        self.leave_groups(key);
        let old_ips = self.pods.remove(key).map(|old| old.ips).unwrap_or_default();
        old_ips.iter().for_each(|ip| drop(self.owners.remove(ip)));
        let Some(pod) = pod else {
            self.groups_are_stale |= self.local.remove(key).is_some();
            return;
        };
        self.owners.extend(pod.ips.iter().map(|ip| (*ip, key.clone())));
        let (is_local, moved) = (pod.local, pod.ips != old_ips);
        self.pods.insert(key.clone(), pod);
        self.join_groups(key);
        if is_local {
            self.isolate(key);
            // Somebody may still talk to whoever had the address before.
            self.tightened |= moved && self.local.get(key).is_some_and(|isolation| *isolation != Isolation::default());
        } else {
            self.groups_are_stale |= self.local.remove(key).is_some();
        }
    }

    fn leave_groups(&mut self, key: &ObjectKey) {
        let Some(pod) = self.pods.get(key) else { return };
        let labels = self.namespaces.get(&key.namespace);
        for group in self.groups.values_mut() {
            for (family, element) in group.criterion.elements(&key.namespace, labels, pod) {
                group.of_mut(family).remove(&element);
            }
        }
    }

    fn join_groups(&mut self, key: &ObjectKey) {
        let Some(pod) = self.pods.get(key) else { return };
        let labels = self.namespaces.get(&key.namespace);
        for group in self.groups.values_mut() {
            for (family, element) in group.criterion.elements(&key.namespace, labels, pod) {
                group.of_mut(family).insert(element, String::new());
            }
        }
    }

    /// Finds all policies of a pod of this node.
    fn isolate(&mut self, key: &ObjectKey) {
        let pod = &self.pods[key];
        let selecting = |direction| {
            let own = self.policies.iter().filter(|(_, (policy, _))| policy.namespace == key.namespace);
            let selecting = own.filter(|(_, (_, policy))| policy.rules(direction).is_some() && policy.pods.matches(&pod.labels));
            let policies = selecting.map(|(number, _)| *number).collect();
            let [admin, baseline] = [Tier::Admin, Tier::Baseline].map(|tier| self.wide_of(tier, direction, key, pod));
            Arc::new(Profile { admin, policies, baseline })
        };
        let isolation = Isolation { ingress: selecting(Direction::Ingress), egress: selecting(Direction::Egress) };
        self.set_isolation(key, isolation);
    }

    /// The policies of a tier for a pod, in their order.
    fn wide_of(&self, tier: Tier, direction: Direction, key: &ObjectKey, pod: &Pod) -> Vec<u32> {
        let labels = self.namespaces.get(&key.namespace);
        let selecting = self.wide.iter().filter(|(_, (_, policy))| {
            policy.tier == tier && !policy.rules(direction).is_empty() && policy.subject.holds(&key.namespace, labels, pod)
        });
        let mut found: Vec<_> = selecting.map(|(number, (name, policy))| (policy.priority, name, *number)).collect();
        found.sort_unstable();
        found.into_iter().map(|(_, _, number)| number).collect()
    }

    /// A policy of the whole cluster; `name` has its kind in it.
    pub fn set_wide(&mut self, name: &str, policy: Option<WidePolicy>) {
        let known = self.wide.iter().find(|(_, (known, _))| known == name).map(|(number, (_, policy))| (*number, policy));
        if known.map(|(_, policy)| policy) == policy.as_ref() {
            return;
        }
        let number = known.map_or(self.last_number + 1, |(number, _)| number);
        self.last_number = self.last_number.max(number);
        match policy {
            Some(policy) => drop(self.wide.insert(number, (name.to_owned(), policy))),
            None => drop(self.wide.remove(&number)),
        }
        (self.groups_are_stale, self.tightened) = (true, true);
        let pods: Vec<ObjectKey> = self.local.keys().cloned().collect();
        pods.iter().for_each(|key| self.isolate(key));
    }

    fn set_isolation(&mut self, key: &ObjectKey, isolation: Isolation) {
        if self.local.get(key) != Some(&isolation) {
            self.local.insert(key.clone(), isolation);
            self.groups_are_stale = true;
            self.tightened = true;
        }
    }

    pub fn set_policy(&mut self, key: &ObjectKey, policy: Option<Policy>) {
        if policy.is_none() && !self.numbers.contains_key(key) {
            return;
        }
        let number = *self.numbers.entry(key.clone()).or_insert_with(|| {
            self.last_number += 1;
            self.last_number
        });
        if self.policies.get(&number).map(|(_, old)| old) == policy.as_ref() {
            return;
        }
        match &policy {
            Some(policy) => drop(self.policies.insert(number, (key.clone(), policy.clone()))),
            None => drop((self.policies.remove(&number), self.numbers.remove(key))),
        }
        self.groups_are_stale = true;
        self.tightened = true;
        let pods: Vec<ObjectKey> = keys_in(&self.local, &key.namespace).cloned().collect();
        for pod in pods {
            let labels = &self.pods[&pod].labels;
            let selects = policy.as_ref().filter(|policy| policy.pods.matches(labels));
            let mut isolation = self.local[&pod].clone();
            put(&mut isolation.ingress, number, selects.is_some_and(|policy| policy.ingress.is_some()));
            put(&mut isolation.egress, number, selects.is_some_and(|policy| policy.egress.is_some()));
            self.set_isolation(&pod, isolation);
        }
    }

    /// The rules of the policies that select pods of this node.
    fn rules_in_use(&self, direction: Direction) -> Vec<&Rule> {
        let profiles: BTreeSet<&Profile> = self.local.values().map(|isolation| &**isolation.of(direction)).collect();
        let policies: BTreeSet<u32> = profiles.iter().flat_map(|profile| profile.policies.iter().copied()).collect();
        let wide: BTreeSet<u32> = profiles.iter().flat_map(|profile| profile.admin.iter().chain(&profile.baseline).copied()).collect();
        let rules = policies.iter().flat_map(|number| self.policies[number].1.rules(direction).unwrap_or_default());
        rules.chain(wide.iter().flat_map(|number| self.wide[number].1.rules(direction).iter().map(|(_, rule)| rule))).collect()
    }

    /// Keeps a group for all that the rules in use name, and no other.
    fn renew_groups(&mut self) {
        let mut wanted = BTreeMap::new();
        for direction in Direction::BOTH {
            for rule in self.rules_in_use(direction) {
                wanted.extend(criteria(&rule.peers, &rule.ports, direction).map(|criterion| (criterion.text(), criterion)));
            }
        }
        self.groups.retain(|text, _| wanted.contains_key(text));
        for (text, criterion) in wanted {
            if !self.groups.contains_key(&text) {
                let group = self.gather(criterion);
                self.groups.insert(text, group);
            }
        }
    }

    fn gather(&mut self, criterion: Criterion) -> Group {
        self.last_number += 1;
        let (mut ipv4, mut ipv6) = (BTreeMap::new(), BTreeMap::new());
        for (key, pod) in &self.pods {
            for (family, element) in criterion.elements(&key.namespace, self.namespaces.get(&key.namespace), pod) {
                let elements = if family == Family::Ip6 { &mut ipv6 } else { &mut ipv4 };
                elements.insert(element, String::new());
            }
        }
        Group { name: criterion.name(self.last_number), criterion, ipv4: Arc::new(ipv4), ipv6: Arc::new(ipv6) }
    }

    /// The policies of the pod of this node that has an address.
    pub(crate) fn isolation_at(&self, ip: IpAddr) -> Option<&Isolation> {
        self.local.get(self.owners.get(&ip)?)
    }

    pub(crate) fn group(&self, criterion: &Criterion) -> &Group {
        &self.groups[&criterion.text()]
    }
}

/// The groups that a rule names.
fn criteria(peers: &Peers, ports: &Ports, direction: Direction) -> impl Iterator<Item = Criterion> {
    let pods = match peers {
        Peers::All => &[][..],
        Peers::These { pods, .. } => pods,
    };
    let named = match ports {
        Ports::All => &[][..],
        Ports::These { named, .. } => named,
    };
    let named = named.iter().map(move |(protocol, name)| named_port(*protocol, name, direction));
    pods.iter().cloned().map(Criterion::Pods).chain(named)
}

/// A name stands for the port of the pod that is reached: with ingress one of this node, with egress any.
pub(crate) fn named_port(protocol: Protocol, name: &str, direction: Direction) -> Criterion {
    Criterion::Port { protocol, name: name.to_owned(), only_local: direction == Direction::Ingress }
}

fn keys_in<'a, V>(map: &'a BTreeMap<ObjectKey, V>, namespace: &'a str) -> impl Iterator<Item = &'a ObjectKey> {
    map.range(ObjectKey::new(namespace, "")..).map(|(key, _)| key).take_while(move |key| key.namespace == namespace)
}

/// Puts a policy of the pod's namespace into a profile or takes it out.
fn put(profile: &mut Arc<Profile>, number: u32, is_in: bool) {
    match (profile.policies.binary_search(&number), is_in) {
        (Ok(at), false) => {
            Arc::make_mut(profile).policies.remove(at);
        }
        (Err(at), true) => Arc::make_mut(profile).policies.insert(at, number),
        _ => {}
    }
}
