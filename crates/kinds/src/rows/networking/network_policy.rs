//! NetworkPolicy.

use api::features::Features;
use api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use api::{FieldErrors, Path, names};
use ipnet::IpNet;
use serde_json::{Value, json};

use crate::defaults::set_text;
use crate::kind::{Column, Kind, KindInfo};
use crate::printing::{AGE, NAME, age, column, name, selector};
use crate::rows::hooks::all_is_spec;
use crate::validation::{self, each, each_int, one_of_present, selectors, shown};
use crate::warnings::addresses;

impl Kind for NetworkPolicy {
    const INFO: KindInfo = KindInfo {
        singular: "networkpolicy",
        short_names: &["netpol"],
        schema: "io.k8s.api.networking.v1.NetworkPolicy",
        has_generation: true,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        let spec = self.spec.get_or_insert_default();
        spec.pod_selector.get_or_insert_default();
        let ingress = spec.ingress.iter_mut().flatten().flat_map(|rule| rule.ports.iter_mut().flatten());
        let egress = spec.egress.iter_mut().flatten().flat_map(|rule| rule.ports.iter_mut().flatten());
        for port in ingress.chain(egress) {
            set_text(&mut port.protocol, "TCP");
        }
        if spec.policy_types.as_ref().is_none_or(Vec::is_empty) {
            let egress = spec.egress.as_ref().is_some_and(|rules| !rules.is_empty());
            let types = if egress { vec!["Ingress", "Egress"] } else { vec!["Ingress"] };
            spec.policy_types = Some(types.into_iter().map(str::to_owned).collect());
        }
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        let none = NetworkPolicySpec::default();
        let (path, spec) = (Path::new("spec"), self.spec.as_ref().unwrap_or(&none));
        selectors::label_selector(errors, &path.child("podSelector"), spec.pod_selector.as_ref());
        for (index, rule) in spec.ingress.iter().flatten().enumerate() {
            let path = path.child("ingress").index(index);
            ports(errors, &path.child("ports"), rule.ports.as_deref().unwrap_or_default());
            peers(errors, &path.child("from"), rule.from.as_deref().unwrap_or_default(), features);
        }
        for (index, rule) in spec.egress.iter().flatten().enumerate() {
            let path = path.child("egress").index(index);
            ports(errors, &path.child("ports"), rule.ports.as_deref().unwrap_or_default());
            peers(errors, &path.child("to"), rule.to.as_deref().unwrap_or_default(), features);
        }
        let types = spec.policy_types.as_deref().unwrap_or_default();
        if types.len() > 2 {
            errors.invalid(&path.child("policyTypes"), &shown(&types), "may not specify more than two policyTypes");
            return;
        }
        for (index, type_) in types.iter().enumerate() {
            one_of_present(errors, &path.child("policyTypes").index(index), Some(type_), &["Ingress", "Egress"]);
        }
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let (path, mut found) = (Path::new("spec"), Vec::new());
        let spec = self.spec.iter();
        let from = spec.clone().flat_map(|spec| spec.ingress.iter().flatten()).enumerate();
        let from = from.map(|(index, rule)| (path.child("ingress").index(index).child("from"), rule.from.as_deref()));
        let to = spec.flat_map(|spec| spec.egress.iter().flatten()).enumerate();
        let to = to.map(|(index, rule)| (path.child("egress").index(index).child("to"), rule.to.as_deref()));
        for (path, peers) in from.chain(to) {
            for (index, peer) in peers.unwrap_or_default().iter().enumerate() {
                let (path, Some(block)) = (path.index(index).child("ipBlock"), &peer.ip_block) else { continue };
                addresses::cidr(&path.child("cidr"), &block.cidr, &mut found);
                for (index, except) in block.except.iter().flatten().enumerate() {
                    addresses::cidr(&path.child("except").index(index), except, &mut found);
                }
            }
        }
        found
    }

    all_is_spec!();

    fn columns() -> &'static [Column] {
        const { &[NAME, column("Pod-Selector", "string"), AGE] }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let pods = self.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref());
        vec![name(&self.metadata), json!(selector(pods)), age(&self.metadata, now)]
    }
}

fn ports(errors: &mut FieldErrors, path: &Path, ports: &[NetworkPolicyPort]) {
    for (index, port) in ports.iter().enumerate() {
        let path = path.index(index);
        one_of_present(errors, &path.child("protocol"), port.protocol.as_deref(), &["TCP", "UDP", "SCTP"]);
        if let Some(number) = &port.port {
            validation::port(errors, &path.child("port"), number);
        }
        let Some(end) = port.end_port else { continue };
        let at = path.child("endPort");
        match &port.port {
            Some(api::IntOrString::Int(start)) if *start > end => {
                errors.invalid(&at, end, "must be greater than or equal to `port`");
                each_int(errors, &at, i64::from(end), names::port_number(end));
            }
            Some(api::IntOrString::Int(_)) => each_int(errors, &at, i64::from(end), names::port_number(end)),
            Some(api::IntOrString::String(_)) => {
                errors.invalid(&at, end, "may not be specified when `port` is non-numeric");
            }
            None => errors.invalid(&at, end, "may not be specified when `port` is not specified"),
        }
    }
}

fn peers(errors: &mut FieldErrors, path: &Path, peers: &[NetworkPolicyPeer], features: &Features) {
    for (index, peer) in peers.iter().enumerate() {
        let path = path.index(index);
        selectors::label_selector(errors, &path.child("podSelector"), peer.pod_selector.as_ref());
        selectors::label_selector(errors, &path.child("namespaceSelector"), peer.namespace_selector.as_ref());
        if let Some(block) = &peer.ip_block {
            ip_block(errors, &path.child("ipBlock"), block, features);
        }
        let selects = peer.pod_selector.is_some() || peer.namespace_selector.is_some();
        match &peer.ip_block {
            None if !selects => errors.required(&path, "must specify a peer"),
            Some(_) if selects => errors.forbidden(&path, "may not specify both ipBlock and another peer"),
            _ => {}
        }
    }
}

fn ip_block(errors: &mut FieldErrors, path: &Path, block: &IPBlock, features: &Features) {
    if block.cidr.is_empty() {
        return errors.required(&path.child("cidr"), "");
    }
    each(errors, &path.child("cidr"), &block.cidr, validation::addresses::cidr(&block.cidr, features));
    let Ok(cidr) = block.cidr.parse::<IpNet>() else { return };
    for (index, except) in block.except.iter().flatten().enumerate() {
        let path = path.child("except").index(index);
        each(errors, &path, except, validation::addresses::cidr(except, features));
        if except.parse::<IpNet>().is_ok_and(|inner| !cidr.contains(&inner) || cidr.prefix_len() == inner.prefix_len()) {
            errors.invalid(&path, except, "must be a strict subset of `cidr`");
        }
    }
}
