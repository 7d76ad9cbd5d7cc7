//! BackendTLSPolicies: that the pods of a Service are spoken to over TLS, and who they have to be. Pure.

use std::collections::BTreeSet;

use hashbrown::HashMap;

use super::plan::World;
use super::rules::Fault;
use super::status::{self, Status};
use super::types::{Object, Reference, TlsPolicySpec};

/// Whom pods must show a certificate of, and for which name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Trust {
    /// What is asked for.
    pub hostname: String,
    /// The certificate has to be for one of them.
    pub names: Vec<String>,
    /// Or for one of these.
    pub uris: Vec<String>,
    /// As PEM; `None`: those of this machine.
    pub authorities: Option<String>,
}

/// A Service and, where only one port is meant, its name.
pub type Target = (String, String, Option<String>);

/// By target; `None` where a policy cannot be followed, and so no pod is believed.
pub type Trusts = HashMap<Target, Option<Trust>>;

/// Gateways, by their place, with the Services that their routes name.
pub type Uses = BTreeSet<(usize, String, String)>;

impl World<'_> {
    /// Of two policies for one target the older one holds.
    pub fn trusts(&self, uses: &Uses) -> (Trusts, Vec<Status>) {
        let (mut trusts, mut statuses) = (Trusts::new(), Vec::new());
        for policy in &self.tls_policies {
            let trust = self.trust(policy);
            let mut conflict = None;
            let services = policy.spec.target_refs.iter().filter(|target| (kind(target)) == ("", "Service"));
            let services: Vec<&Reference> = services.collect();
            for target in &services {
                let place = (policy.namespace().to_owned(), target.name.clone(), target.section_name.clone());
                if trusts.contains_key(&place) {
                    conflict = Some(("Conflicted", format!("an older policy targets Service {:?}", target.name)));
                } else {
                    trusts.insert(place, trust.as_ref().ok().cloned());
                }
            }
            let is_its = |(_, namespace, name): &&(usize, String, String)| {
                namespace == policy.namespace() && services.iter().any(|service| service.name == *name)
            };
            let gateways: BTreeSet<usize> = uses.iter().filter(is_its).map(|(gateway, ..)| *gateway).collect();
            let gateways = gateways.into_iter().map(|at| &self.gateways[at]);
            statuses.extend(status::tls_policy(policy, gateways, conflict, trust.err(), self.now));
        }
        (trusts, statuses)
    }

    fn trust(&self, policy: &Object<TlsPolicySpec>) -> Result<Trust, Fault> {
        let validation = &policy.spec.validation;
        let mut names = vec![validation.hostname.clone()];
        if !validation.subject_alt_names.is_empty() {
            names = validation.subject_alt_names.iter().filter_map(|name| name.hostname.clone()).collect();
        }
        let uris = validation.subject_alt_names.iter().filter_map(|name| name.uri.clone()).collect();
        let mut authorities = String::new();
        for reference in &validation.ca_certificate_refs {
            if kind(reference) != ("", "ConfigMap") {
                return Err(("InvalidKind", format!("{} {:?} is not a ConfigMap", kind(reference).1, reference.name)));
            }
            let found = self.lookup.authorities(policy.namespace(), &reference.name);
            let found = found.map_err(|text| ("InvalidCACertificateRef", format!("ConfigMap {:?}: {text}", reference.name)))?;
            authorities.push_str(&found);
            authorities.push('\n');
        }
        let is_system = validation.ca_certificate_refs.is_empty();
        if is_system && validation.well_known_ca_certificates.as_deref() != Some("System") {
            return Err(("InvalidCACertificateRef", "neither caCertificateRefs nor wellKnownCACertificates specifies a trusted CA".into()));
        }
        Ok(Trust { hostname: validation.hostname.clone(), names, uris, authorities: (!is_system).then_some(authorities) })
    }
}

fn kind(reference: &Reference) -> (&str, &str) {
    (reference.group.as_deref().unwrap_or_default(), reference.kind.as_deref().unwrap_or_default())
}
