//! Which namespaces may serve a host: the first one to claim it, and those it shares the host with. Pure; `record` persists it.

mod record;

use std::collections::BTreeSet;

use api::core::v1::ObjectReference;
use api::meta::v1::ObjectMeta;
use hashbrown::{HashMap, HashSet};
use serde::{Deserialize, Serialize};

pub use self::record::Record;
use crate::hosts;
use crate::nginx::Policy;
use crate::routes::{Age, age};

/// On an Ingress or Gateway: other namespaces that may use its hosts, separated by commas, or `*`.
pub const SHARE_ANNOTATION: &str = "oxikube.io/share-hosts-with";
/// Stands for both ports that serve Ingresses. Hosts on every other port are owned separately.
pub const INGRESS_PORTS: u16 = 0;
pub const INGRESS: &str = "Ingress";

/// A namespace's use of a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    pub port: u16,
    /// A pattern of `hosts`.
    pub host: String,
    /// For a route, its Gateway's: `allowedRoutes` delegates from there.
    pub namespace: String,
    pub kind: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    shared_with: Vec<String>,
}

/// A claim and the object that makes it.
#[derive(Clone, Debug)]
pub struct Claimant {
    pub claim: Claim,
    pub age: Age,
    /// `None` for a recorded claim whose kind has not been listed yet.
    pub object: Option<ObjectReference>,
}

pub struct Conflict {
    pub owner: Claimant,
    pub rejected: Claimant,
}

impl Claim {
    /// `owner`: the Ingress or Gateway.
    pub fn new(kind: &str, owner: &ObjectMeta, port: u16, host: &str) -> Self {
        let shared = owner.annotations.as_ref().and_then(|all| all.get(SHARE_ANNOTATION));
        let shared_with = shared.into_iter().flat_map(|list| list.split(',')).map(|name| name.trim().to_owned()).collect();
        Self { port, host: host.to_owned(), namespace: owner.namespace.clone().unwrap_or_default(), kind: kind.to_owned(), shared_with }
    }

    fn key(&self) -> (u16, String, String) {
        (self.port, self.host.clone(), self.namespace.clone())
    }
}

/// The hosts of an Ingress's rules, certificates and aliases.
pub fn claimants(policy: &Policy) -> impl Iterator<Item = Claimant> {
    let ingress = &*policy.ingress;
    let of_rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()).filter_map(|rule| rule.host.as_ref());
    let of_tls = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten()).flat_map(|tls| tls.hosts.iter().flatten());
    of_rules.chain(of_tls).cloned().chain(policy.extra_hosts()).map(move |host| Claimant {
        claim: Claim::new(INGRESS, &ingress.metadata, INGRESS_PORTS, &hosts::pattern(&host)),
        age: age(&ingress.metadata),
        object: Some(client::object_ref(ingress)),
    })
}

#[derive(Debug)]
struct Grant {
    owner: Claimant,
    namespaces: BTreeSet<String>,
    /// A Gateway's wildcard matches any number of labels, an Ingress's exactly one.
    matches_any_depth: bool,
}

/// Who may serve one host. Any namespace may serve a host that has no owner.
#[derive(Clone, Copy)]
pub struct Access<'a>(Option<&'a Grant>);

impl Access<'_> {
    pub fn permits(self, namespace: &str) -> bool {
        self.0.is_none_or(|grant| grant.namespaces.contains(namespace) || grant.namespaces.contains("*"))
    }

    pub fn is_owned(self) -> bool {
        self.0.is_some()
    }
}

#[derive(Debug, Default)]
pub struct Owners {
    ingress_ports: [u16; 2],
    grants: HashMap<u16, HashMap<String, Grant>>,
    /// In order of precedence.
    pub granted: Vec<Claim>,
}

impl Owners {
    /// Claims in `previous` go first. Creation time alone would let an old Ingress take a host by being edited.
    pub fn decide(ingress_ports: [u16; 2], previous: &[Claim], mut claimants: Vec<Claimant>) -> (Self, Vec<Conflict>) {
        let mut owners = Self { ingress_ports, ..Self::default() };
        claimants.retain(|claimant| !claimant.claim.host.is_empty());
        claimants.iter_mut().for_each(|claimant| claimant.claim.port = owners.scope(claimant.claim.port));
        let ranks: HashMap<_, _> = previous.iter().enumerate().rev().map(|(rank, claim)| (claim.key(), rank)).collect();
        claimants.sort_by_cached_key(|claimant| (ranks.get(&claimant.claim.key()).copied().unwrap_or(usize::MAX), claimant.age.clone()));
        let conflicts = claimants.into_iter().filter_map(|claimant| owners.grant(claimant)).collect();
        let mut seen = HashSet::new();
        owners.granted.retain(|claim| seen.insert(claim.clone()));
        (owners, conflicts)
    }

    fn grant(&mut self, claimant: Claimant) -> Option<Conflict> {
        let claim = claimant.claim.clone();
        let access = self.of(claim.port, &claim.host);
        if let Some(grant) = access.0.filter(|_| !access.permits(&claim.namespace)) {
            return Some(Conflict { owner: grant.owner.clone(), rejected: claimant });
        }
        // The owner of a shared wildcard keeps serving the hosts below it, with its certificate for example.
        let namespaces =
            access.0.map(|grant| &grant.owner.claim).into_iter().chain([&claim]).map(|claim| claim.namespace.clone()).collect();
        let new = Grant { owner: claimant, namespaces, matches_any_depth: false };
        let grant = self.grants.entry(claim.port).or_default().entry(claim.host.clone()).or_insert(new);
        if grant.owner.claim.namespace == claim.namespace {
            grant.namespaces.extend(claim.shared_with.iter().cloned());
            grant.matches_any_depth |= claim.kind != INGRESS;
        }
        self.granted.push(claim);
        None
    }

    /// `host`: a name in lower case, or a pattern.
    pub fn of(&self, port: u16, host: &str) -> Access<'_> {
        let grants = self.grants.get(&self.scope(port));
        let covering = |pattern: &str| grants?.get(pattern).filter(|grant| grant.matches_any_depth || hosts::is_near(host, pattern));
        Access(hosts::patterns(host).find_map(covering))
    }

    fn scope(&self, port: u16) -> u16 {
        if self.ingress_ports.contains(&port) { INGRESS_PORTS } else { port }
    }
}

/// Values by host pattern, each with the namespace that supplied it.
#[derive(Debug)]
pub struct HostMap<T>(HashMap<String, Vec<(String, T)>>);

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> HostMap<T> {
    /// Earlier values take precedence.
    pub fn push(&mut self, pattern: &str, namespace: &str, value: T) {
        self.0.entry(pattern.to_owned()).or_default().push((namespace.to_owned(), value));
    }

    pub fn append(&mut self, other: Self) {
        other.0.into_iter().for_each(|(pattern, values)| self.0.entry(pattern).or_default().extend(values));
    }

    /// The most specific value from a namespace that may serve the host, and its pattern.
    pub fn find<'h>(&self, host: &'h str, access: Access<'_>) -> Option<(&'h str, &T)> {
        hosts::patterns(host).find_map(|pattern| {
            let (_, value) = self.0.get(pattern)?.iter().find(|(namespace, _)| access.permits(namespace))?;
            Some((pattern, value))
        })
    }

    /// All values of one pattern that `access` permits.
    pub fn at(&self, pattern: &str, access: Access<'_>) -> impl Iterator<Item = &T> {
        self.0.get(pattern).into_iter().flatten().filter(move |(namespace, _)| access.permits(namespace)).map(|(_, value)| value)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().flatten().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The namespaces among a, b and c that may serve `host` after these Ingress claims: (namespace, host, shared with).
    fn permitted(claims: &[(&str, &str, &str)], port: u16, host: &str) -> String {
        let claimant = |(namespace, host, shared): &(&str, &str, &str)| {
            let meta = serde_json::json!({"namespace": namespace, "annotations": {SHARE_ANNOTATION: shared}});
            let claim = Claim::new(INGRESS, &serde_json::from_value(meta).unwrap(), INGRESS_PORTS, host);
            Claimant { claim, age: Age::default(), object: None }
        };
        let (owners, _) = Owners::decide([80, 443], &[], claims.iter().map(claimant).collect());
        ["a", "b", "c"].into_iter().filter(|namespace| owners.of(port, host).permits(namespace)).collect()
    }

    #[test]
    fn wildcards_and_sharing() {
        let (wildcard, exact) = (("a", ".x.com", ""), ("b", "w.x.com", ""));
        assert_eq!(permitted(&[wildcard, exact], 80, "w.x.com"), "a");
        assert_eq!(permitted(&[exact, wildcard], 443, "w.x.com"), "b");
        assert_eq!(permitted(&[exact, wildcard], 80, "v.x.com"), "a");
        assert_eq!(permitted(&[wildcard], 80, "v.w.x.com"), "abc");
        assert_eq!(permitted(&[exact], 8080, "w.x.com"), "abc");
        assert_eq!(permitted(&[("a", "", ""), exact], 80, "w.x.com"), "b");
        assert_eq!(permitted(&[("a", ".x.com", "*"), exact, ("c", "w.x.com", "")], 80, "w.x.com"), "ab");
        assert_eq!(permitted(&[("a", "x.com", "d, b"), ("b", "x.com", "c")], 80, "x.com"), "ab", "only the owner can share");
    }
}
