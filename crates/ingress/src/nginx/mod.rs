//! ingress-nginx's annotations: each module parses one group of them and applies it to requests.

mod access;
mod balancing;
mod basic_auth;
mod client_auth;
mod cors;
mod external_auth;
mod global;
mod guards;
mod htpasswd;
mod limits;
mod pattern;
mod pipeline;
mod proxy;
mod reader;
mod real_ip;
mod redirects;
mod response;
mod snippet;
mod template;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::networking::v1::{HTTPIngressPath, Ingress, IngressRule};

use self::access::Access;
use self::balancing::{Balancing, Canary};
pub use self::client_auth::{ClientAuth, ClientCertificate};
use self::cors::Cors;
pub use self::global::{CONFIG_MAP, Global};
pub use self::guards::Scope;
use self::limits::Limits;
pub use self::limits::Permit;
pub use self::pattern::Pattern;
use self::pattern::Patterns;
pub use self::pipeline::{Location, serve};
use self::proxy::Proxy;
use self::reader::Reader;
use self::redirects::Redirects;
use self::response::ResponseRules;
pub use self::snippet::Variables;
use self::snippet::{Snippet, Snippets};
use crate::references::{Data, Objects, Reference};
use crate::routes::Backend;

/// An Ingress and what its annotations ask for. It holds rate limiters and caches, so it is reused while it [is current](Self::is_current).
pub struct Policy {
    pub ingress: Arc<Ingress>,
    /// Set for an ingress-nginx class, whose defaults differ from those of our own class.
    pub global: Option<Arc<Global>>,
    pub access: Access,
    pub client_auth: Option<Arc<ClientAuth>>,
    pub redirects: Redirects,
    pub proxy: Proxy,
    pub snippets: Snippets,
    pub canary: Option<Canary>,
    pub patterns: Patterns,
    /// What gets 403 because an access restriction cannot be enforced.
    pub closed: Option<Scope>,
    pub warnings: Vec<String>,
    balancing: Balancing,
    cors: Option<Cors>,
    limits: Limits,
    response: ResponseRules,
    logs_access: bool,
    inputs: Vec<(Reference, Option<Data>)>,
}

impl Policy {
    /// Without `objects`, only the warnings are meaningful, and missing Secrets are not among them.
    pub fn new(ingress: Arc<Ingress>, global: Option<Arc<Global>>, objects: Option<&dyn Objects>) -> Self {
        let reader = &mut Reader::new(&ingress.metadata, global.as_deref(), objects);
        let snippets = Snippets::parse(reader);
        let mut policy = Self {
            ingress: ingress.clone(),
            global: global.clone(),
            access: Access::parse(reader),
            client_auth: ClientAuth::parse(reader).map(Arc::new),
            redirects: Redirects::parse(reader),
            proxy: Proxy::parse(reader, &snippets),
            snippets,
            canary: Canary::parse(reader),
            balancing: Balancing::parse(reader),
            cors: Cors::parse(reader),
            limits: Limits::parse(reader),
            response: ResponseRules::parse(reader),
            logs_access: reader.flag("enable-access-log").unwrap_or(true),
            patterns: Patterns::default(),
            closed: None,
            warnings: Vec::new(),
            inputs: Vec::new(),
        };
        policy.check_combinations(reader);
        reader.report_unused();
        policy.closed = reader.closed;
        (policy.warnings, policy.inputs) = (std::mem::take(&mut reader.warnings), std::mem::take(&mut reader.inputs));
        policy
    }

    fn check_combinations(&self, reader: &mut Reader<'_>) {
        if self.proxy.is_passthrough && (self.access.authenticates() || self.client_auth.is_some()) {
            reader.close("ssl-passthrough", Scope::Paths, "authentication is impossible without terminating TLS");
        }
        if self.proxy.is_passthrough && self.snippets.iter().any(Snippet::restricts) {
            reader.close("ssl-passthrough", Scope::Paths, "snippets cannot run without terminating TLS");
        }
        if self.canary.is_some() && ["configuration-snippet", "server-snippet"].iter().any(|name| reader.has(name)) {
            reader.warn("canary", "the main Ingress's snippets apply instead of its own");
        }
        let has_root = |rule: &IngressRule| {
            rule.host.as_ref().is_some_and(|host| !host.starts_with('*')) && paths_of(rule).any(|path| path_text(path) == "/")
        };
        if self.proxy.is_passthrough && !self.rules().all(has_root) {
            reader.warn("ssl-passthrough", "it applies only to rules with an exact host and the path /");
        }
        if self.canary.is_some() && (self.access.is_restricted() || self.client_auth.is_some()) {
            reader.warn("canary", "the main Ingress's access restrictions apply instead; if it has none, this canary gets no requests");
        }
        for path in self.rules().flat_map(paths_of).map(path_text).filter(|path| self.redirects.needs_regex(path)) {
            if let Err(error) = self.patterns.regex(path) {
                reader.warnings.push(format!("path {path:?} is not served, because it is not a supported regular expression: {error}"));
            }
        }
    }

    pub fn is_current(&self, ingress: &Ingress, global: Option<&Arc<Global>>, objects: &dyn Objects) -> bool {
        self.ingress.metadata.annotations == ingress.metadata.annotations
            && self.ingress.spec == ingress.spec
            && self.global.as_ref() == global
            && self.inputs.iter().all(|(reference, data)| objects.data(reference) == *data)
    }

    pub fn namespace(&self) -> &str {
        self.ingress.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub fn rules(&self) -> impl Iterator<Item = &IngressRule> {
        self.ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten())
    }

    pub fn is_guarded(&self) -> bool {
        self.closed.is_some() || self.client_auth.is_some() || self.access.is_restricted() || self.snippets.iter().any(Snippet::restricts)
    }

    /// Services that annotations name.
    pub fn extra_backends(&self, cluster_domain: &str) -> impl Iterator<Item = Backend> {
        let auth = self.access.external.as_ref().and_then(|auth| auth.origin.service(cluster_domain));
        auth.into_iter().chain(self.response.default_backend.clone())
    }

    /// Hosts that only annotations name.
    pub fn extra_hosts(&self) -> impl Iterator<Item = String> {
        let www = self.rules().filter_map(|rule| self.redirects.www_counterpart(rule.host.as_deref()?));
        self.redirects.aliases.iter().cloned().chain(www)
    }
}

pub fn paths_of(rule: &IngressRule) -> impl Iterator<Item = &HTTPIngressPath> {
    rule.http.iter().flat_map(|http| &http.paths)
}

pub fn path_text(path: &HTTPIngressPath) -> &str {
    path.path.as_deref().filter(|text| !text.is_empty()).unwrap_or("/")
}
