//! EndpointSlice.

use std::collections::{BTreeMap, HashSet};

use api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use api::features::Features;
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::defaults::{set, set_text};
use crate::kind::{Column, Kind, KindInfo};
use crate::printing::{AGE, NAME, UNSET, age, column, first_few, name};
use crate::rows::core::endpoints::endpoint_ip;
use crate::validation::{self, IMMUTABLE, each, metadata, one_of, one_of_present, optional_text};
use crate::warnings::addresses;

impl Kind for EndpointSlice {
    const INFO: KindInfo = KindInfo {
        singular: "endpointslice",
        schema: "io.k8s.api.discovery.v1.EndpointSlice",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        for port in self.ports.iter_mut().flatten() {
            set(&mut port.name, String::new());
            set_text(&mut port.protocol, "TCP");
        }
    }

    /// Topology is for reading alone in v1.
    fn prepare_create(&mut self, _: &Features) {
        for endpoint in self.endpoints.iter_mut().flatten() {
            endpoint.deprecated_topology = None;
        }
    }

    fn prepare_update(&mut self, old: &Self, features: &Features) {
        if self.endpoints != old.endpoints {
            self.prepare_create(features);
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        one_of(errors, &Path::new("addressType"), Some(&self.address_type), &["FQDN", "IPv4", "IPv6"]);
        let endpoints = self.endpoints.as_deref().unwrap_or_default();
        if endpoints.len() > MAX_ENDPOINTS {
            errors.too_many(&Path::new("endpoints"), endpoints.len(), MAX_ENDPOINTS);
        } else {
            for (index, endpoint) in endpoints.iter().enumerate() {
                endpoint_rules(errors, &Path::new("endpoints").index(index), endpoint, &self.address_type, features);
            }
        }
        ports(errors, &Path::new("ports"), self.ports.as_deref().unwrap_or_default());
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        if self.address_type != old.address_type {
            errors.invalid(&Path::new("addressType"), &self.address_type, IMMUTABLE);
        }
    }

    fn warnings(&self, old: Option<&Self>, features: &Features) -> Vec<String> {
        let mut found = Vec::new();
        if self.address_type == "FQDN" {
            found.extend(old.is_none().then(|| "spec.addressType: FQDN endpoints are deprecated".to_owned()));
        }
        if old.is_none_or(|old| old.endpoints != self.endpoints) {
            for (index, endpoint) in self.endpoints.iter().flatten().enumerate() {
                let path = Path::new("endpoints").index(index).child("addresses");
                let all = endpoint.addresses.iter().enumerate();
                all.for_each(|(index, address)| addresses::ip(&path.index(index), address, &mut found, features));
            }
        }
        found
    }

    /// Labels count too: they say which Service the slice belongs to.
    fn spec_changed(&self, old: &Self) -> bool {
        self.metadata.labels != old.metadata.labels || self.endpoints != old.endpoints || self.ports != old.ports
    }

    fn columns() -> &'static [Column] {
        const { &[NAME, column("AddressType", "string"), column("Ports", "string"), column("Endpoints", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let ports = self.ports.iter().flatten();
        let ports: Vec<String> = ports
            .map(|port| port.port.map_or_else(|| port.name.clone().unwrap_or_else(|| "*".to_owned()), |port| port.to_string()))
            .collect();
        let addresses: Vec<String> = self.endpoints.iter().flatten().flat_map(|endpoint| endpoint.addresses.iter().cloned()).collect();
        let few = |list: &[String]| if list.is_empty() { UNSET.to_owned() } else { first_few(list, 3) };
        vec![name(&self.metadata), json!(self.address_type), json!(few(&ports)), json!(few(&addresses)), age(&self.metadata, now)]
    }
}

const MAX_ENDPOINTS: usize = 1000;
const MAX_PORTS: usize = 20_000;
const MAX_ADDRESSES: usize = 100;
const MAX_TOPOLOGY_LABELS: usize = 16;
const MAX_HINTS: usize = 8;

fn ports(errors: &mut FieldErrors, path: &Path, ports: &[EndpointPort]) {
    if ports.len() > MAX_PORTS {
        return errors.too_many(path, ports.len(), MAX_PORTS);
    }
    let mut seen = HashSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        let name = port.name.as_deref().unwrap_or_default();
        optional_text(errors, &path.child("name"), Some(name), names::dns_label);
        if !seen.insert(name) {
            errors.duplicate(&path.child("name"), name);
        }
        one_of_present(errors, &path.child("protocol"), port.protocol.as_deref(), &["SCTP", "TCP", "UDP"]);
        if let Some(protocol) = &port.app_protocol {
            each(errors, &path.child("appProtocol"), protocol, names::qualified_name(protocol));
        }
    }
}

fn endpoint_rules(errors: &mut FieldErrors, path: &Path, endpoint: &Endpoint, address_type: &str, features: &Features) {
    let addresses = path.child("addresses");
    match endpoint.addresses.len() {
        0 => errors.required(&addresses, "must contain at least 1 address"),
        count if count > MAX_ADDRESSES => errors.too_many(&addresses, count, MAX_ADDRESSES),
        _ => {}
    }
    for (index, address) in endpoint.addresses.iter().enumerate() {
        match address_type {
            "IPv4" | "IPv6" => ip_address(errors, &addresses, index, address, address_type, features),
            "FQDN" => domain(errors, &addresses.index(index), address),
            _ => {}
        }
    }
    if let Some(node) = &endpoint.node_name {
        each(errors, &path.child("nodeName"), node, names::dns_subdomain(node));
    }
    let topology = endpoint.deprecated_topology.as_ref();
    if let Some(count) = topology.map(BTreeMap::len).filter(|count| *count > MAX_TOPOLOGY_LABELS) {
        errors.too_many(&path.child("deprecatedTopology"), count, MAX_TOPOLOGY_LABELS);
    }
    metadata::labels(topology, &path.child("deprecatedTopology"), errors);
    if let Some(hostname) = &endpoint.hostname {
        each(errors, &path.child("hostname"), hostname, names::dns_label(hostname));
    }
    if let Some(hints) = &endpoint.hints {
        let path = path.child("hints");
        let zones = hints.for_zones.iter().flatten().map(|zone| zone.name.as_str());
        let nodes = hints.for_nodes.iter().flatten().map(|node| node.name.as_str());
        if hint_names(errors, &path.child("forZones"), zones, names::label_value) {
            hint_names(errors, &path.child("forNodes"), nodes, names::dns_subdomain);
        }
    }
}

fn ip_address(errors: &mut FieldErrors, path: &Path, index: usize, address: &str, family: &str, features: &Features) {
    let problems = if family == "IPv6" {
        validation::addresses::canonical(address, names::ip(address))
    } else {
        validation::addresses::ip(address, features)
    };
    if !problems.is_empty() {
        return each(errors, &path.index(index), address, problems);
    }
    if validation::addresses::parse(address).is_some_and(|ip| ip.is_ipv6()) != (family == "IPv6") {
        errors.invalid(path, address, &format!("must be an {family} address"));
    }
    endpoint_ip(errors, &path.index(index), address, features);
}

/// A domain name of more than one part.
fn domain(errors: &mut FieldErrors, path: &Path, name: &str) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    let problems = names::dns_subdomain(name);
    if !problems.is_empty() {
        return errors.invalid(path, name, &problems.join(","));
    }
    if !name.contains('.') {
        return errors.invalid(path, name, "should be a domain with at least two segments separated by dots");
    }
    for label in name.split('.') {
        let problems = names::dns_label(label);
        if !problems.is_empty() {
            errors.invalid(path, label, &problems.join(","));
        }
    }
}

/// Whether they are not too many.
fn hint_names<'a>(errors: &mut FieldErrors, path: &Path, hints: impl Iterator<Item = &'a str>, rule: impl Fn(&str) -> Vec<String>) -> bool {
    let hints: Vec<&str> = hints.collect();
    if hints.len() > MAX_HINTS {
        errors.too_many(path, hints.len(), MAX_HINTS);
        return false;
    }
    for (index, name) in hints.iter().enumerate() {
        let path = path.index(index).child("name");
        if hints[..index].contains(name) {
            errors.duplicate(&path, *name);
        }
        each(errors, &path, name, rule(name));
    }
    true
}
