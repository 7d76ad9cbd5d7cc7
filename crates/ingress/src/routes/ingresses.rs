//! Adds Ingresses to the routing table, with the annotations that affect a whole host. Those never cross host ownership. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::networking::v1::{HTTPIngressPath, IngressBackend, IngressRule};
use http::StatusCode;

use super::{Age, Attachment, Backend, Entry, Matcher, PathMatch, Port, Route, Routes, Source, age};
use crate::action::{Action, Filters, NewPath, Redirect, Share};
use crate::nginx::{Location, Policy, Scope, path_text, paths_of};
use crate::ownership::{INGRESS, INGRESS_PORTS};
use crate::{hosts, paths};

/// The rules for one host, the oldest Ingress first.
type Rules<'a> = [(&'a Arc<Policy>, &'a IngressRule)];

impl Routes {
    /// `policies`: the oldest first.
    pub(super) fn add_ingresses(&mut self, policies: &[Arc<Policy>]) -> Vec<Entry> {
        let mut servers = BTreeMap::<String, Vec<_>>::new();
        for policy in policies {
            for rule in policy.rules() {
                servers.entry(hosts::pattern(rule.host.as_deref().unwrap_or_default())).or_default().push((policy, rule));
            }
            if let Some(route) = default_route(policy, "", &[]).filter(|_| policy.canary.is_none()) {
                if policy.rules().next().is_none() {
                    self.defaults.entry(String::new()).or_default().push(route.clone());
                }
                self.fallback.get_or_insert(route);
            }
        }
        let (mut entries, mut aliased) = (Vec::new(), BTreeSet::new());
        for (host, rules) in &servers {
            self.add_host(host, rules, &mut entries);
            for (policy, _) in rules.iter().filter(|(policy, _)| policy.canary.is_none()) {
                let is_free = |name: &String| servers.get(name).is_none_or(|rules| self.peers(name, policy, rules).is_empty());
                let aliases: Vec<String> = policy.redirects.aliases.iter().map(|alias| hosts::pattern(alias)).filter(is_free).collect();
                if let Some(other) = policy.redirects.www_counterpart(host).filter(is_free) {
                    let redirect = Redirect { host: Some(host.clone()), code: StatusCode::PERMANENT_REDIRECT, ..Redirect::default() };
                    entries.push(redirect_entry(policy, &other, PathMatch::Prefix("/".into()), redirect));
                }
                for alias in aliases.into_iter().filter(|alias| aliased.insert((alias.clone(), policy.namespace()))) {
                    self.add_alias(&alias, host, policy, rules, &mut entries);
                }
            }
        }
        entries
    }

    /// The rules whose Ingresses may affect `policy`'s routes for `host`.
    fn peers<'a>(&self, host: &str, policy: &Policy, rules: &Rules<'a>) -> Vec<(&'a Arc<Policy>, &'a IngressRule)> {
        let access = self.owners.of(INGRESS_PORTS, host);
        let is_shared = |other: &Policy| access.is_owned() && access.permits(policy.namespace()) && access.permits(other.namespace());
        rules.iter().copied().filter(|(other, _)| other.namespace() == policy.namespace() || is_shared(other)).collect()
    }

    fn add_host(&mut self, host: &str, rules: &Rules<'_>, entries: &mut Vec<Entry>) {
        for (policy, rule) in rules {
            let peers = self.peers(host, policy, rules);
            let has_main = |path| primaries(&peers).any(|(_, rule)| paths_of(rule).any(|other| is_same(path, other)));
            if policy.canary.is_none() {
                self.add_rule(host, policy, rule, &peers, entries);
            } else if !paths_of(rule).all(has_main) {
                self.alone.push((policy.ingress.clone(), host.to_owned()));
            }
        }
        // A server snippet also handles the paths that no rule matches.
        for (policy, _) in
            primaries(rules).filter(|(policy, _)| !host.is_empty() && policy.snippets.server.iter().any(|own| own.restricts()))
        {
            let action = Action { location: Some(location(policy, &self.peers(host, policy, rules))), ..Action::default() };
            self.defaults.entry(host.into()).or_default().push(route(policy, host, "", PathMatch::Prefix("/".into()), action));
        }
    }

    /// Only the namespace's own paths are served under the alias, but with all the guards of the original host.
    fn add_alias(&mut self, alias: &str, host: &str, policy: &Policy, rules: &Rules<'_>, entries: &mut Vec<Entry>) {
        let peers = self.peers(host, policy, rules);
        for (own, rule) in primaries(&peers).filter(|(other, _)| other.namespace() == policy.namespace()) {
            self.add_rule(alias, own, rule, &peers, entries);
        }
    }

    fn add_rule(&mut self, host: &str, policy: &Arc<Policy>, rule: &IngressRule, peers: &Rules<'_>, entries: &mut Vec<Entry>) {
        let host_uses_regex = policy.global.is_some()
            && primaries(peers).any(|(peer, rule)| paths_of(rule).any(|path| peer.redirects.needs_regex(path_text(path))));
        for path in paths_of(rule) {
            let Some(route) = path_route(policy, host, path, peers, host_uses_regex) else { continue };
            if policy.proxy.is_passthrough && path_text(path) == "/" {
                self.passthrough.push(host, policy.namespace(), route.action.clone());
            }
            entries.push(Entry { age: age(&policy.ingress.metadata), host: host.into(), route });
        }
        if let Some(route) = default_route(policy, host, peers).filter(|_| !host.is_empty()) {
            self.defaults.entry(host.into()).or_default().push(route);
        }
        if primaries(peers).any(|(peer, _)| peer.client_auth.is_some()) {
            self.client_auth.push(host, policy.namespace(), ());
        }
        if let Some(root) = &policy.redirects.app_root {
            let redirect = Redirect { path: Some(NewPath::Whole(root.clone())), code: StatusCode::FOUND, ..Redirect::default() };
            entries.push(redirect_entry(policy, host, PathMatch::Exact("/".into()), redirect));
        }
    }
}

fn primaries<'a>(rules: &'a Rules<'a>) -> impl Iterator<Item = (&'a Arc<Policy>, &'a IngressRule)> {
    rules.iter().copied().filter(|(policy, _)| policy.canary.is_none())
}

fn is_same(one: &HTTPIngressPath, other: &HTTPIngressPath) -> bool {
    match [one, other].map(|path| (path.path_type == "Exact", path_text(path))) {
        [(false, one), (false, other)] => one.trim_end_matches('/') == other.trim_end_matches('/'),
        [one, other] => one == other,
    }
}

fn location(policy: &Arc<Policy>, peers: &Rules<'_>) -> Location {
    let mut location = Location::new(policy);
    location.is_closed |= primaries(peers).any(|(peer, _)| peer.closed == Some(Scope::Host));
    // nginx uses only the oldest Ingress's settings. An Ingress's own apply too, so that they are never weakened.
    let oldest = primaries(peers).find(|(peer, _)| peer.client_auth.is_some()).filter(|(peer, _)| !Arc::ptr_eq(peer, policy));
    location.client_auth.splice(..0, oldest.and_then(|(peer, _)| peer.client_auth.clone()));
    for snippet in primaries(peers).filter_map(|(peer, _)| peer.snippets.server.as_ref()) {
        if location.server_snippets.iter().all(|known| known.text != snippet.text) {
            location.server_snippets.push(snippet.clone());
        }
    }
    location
}

fn path_route(policy: &Arc<Policy>, host: &str, path: &HTTPIngressPath, peers: &Rules<'_>, host_uses_regex: bool) -> Option<Route> {
    let (mut location, text) = (location(policy, peers), path_text(path));
    let regex = |text: &str| policy.patterns.regex(text).ok().map(|pattern| PathMatch::Pattern(pattern, text.len()));
    let wanted = match path.path_type.as_str() {
        _ if host_uses_regex || policy.redirects.needs_regex(text) => regex(text).or_else(|| {
            // Requests for a guarded path that does not compile must not fall through to an open rule.
            location.is_closed = true;
            regex(literal_prefix(text)).filter(|_| policy.is_guarded())
        })?,
        "Exact" => PathMatch::Exact(paths::plain(text).0.into()),
        "ImplementationSpecific" if policy.global.is_some() => PathMatch::StartsWith(paths::plain(text).0.into()),
        _ => PathMatch::Prefix(paths::plain(text).0.into()),
    };
    let mut shares = vec![share(policy, &path.backend, 1)];
    // A canary inherits the guards of the main Ingress, so it must not be exposed through one that has none.
    let mut usable = peers.iter().filter(|(peer, _)| peer.closed.is_none() && (policy.is_guarded() || !peer.is_guarded()));
    let canary = usable.find_map(|(peer, rule)| Some((*peer, peer.canary.as_ref()?, paths_of(rule).find(|other| is_same(path, other))?)));
    if let Some((peer, canary, other)) = canary {
        shares[0].weight = canary.total - canary.weight;
        shares.push(share(peer, &other.backend, canary.weight));
        location.canary = Some(peer.clone());
    }
    Some(route(policy, host, text, wanted, Action { shares, location: Some(location), ..Action::default() }))
}

fn default_route(policy: &Arc<Policy>, host: &str, peers: &Rules<'_>) -> Option<Route> {
    let shares = vec![share(policy, policy.ingress.spec.as_ref()?.default_backend.as_ref()?, 1)];
    let action = Action { shares, location: Some(location(policy, peers)), ..Action::default() };
    Some(route(policy, host, "", PathMatch::Prefix("/".into()), action))
}

fn redirect_entry(policy: &Policy, host: &str, wanted: PathMatch, redirect: Redirect) -> Entry {
    let redirect = Some(Redirect { keeps_client_port: true, ..redirect });
    let action = Action { filters: Filters { redirect, ..Filters::default() }, ..Action::default() };
    // Precedes its Ingress's own rules, but no older Ingress's.
    let age: Age = (age(&policy.ingress.metadata).0, policy.namespace().into(), String::new());
    Entry { age, host: host.into(), route: route(policy, host, "/", wanted, action) }
}

fn route(policy: &Policy, host: &str, path: &str, wanted: PathMatch, action: Action) -> Route {
    let action = Arc::new(Action { transport: policy.proxy.transport.clone(), ..action });
    let source = Source::new(INGRESS, &policy.ingress.metadata, host, path);
    Route { source, ..Route::new(policy.namespace(), Attachment::Ingress, Arc::new(Matcher::path(wanted)), action) }
}

/// Matches at least what an expression that does not compile would match.
fn literal_prefix(text: &str) -> &str {
    let rest = text.trim_start_matches(|character: char| character.is_ascii_alphanumeric() || "/-_".contains(character));
    // A quantifier can make the last character optional.
    &text[..(text.len() - rest.len()).saturating_sub(usize::from(rest.starts_with(['?', '*', '{'])))]
}

fn share(policy: &Policy, backend: &IngressBackend, weight: u32) -> Share {
    Share { backend: backend_of(policy.namespace(), backend).ok_or(StatusCode::SERVICE_UNAVAILABLE), weight, filters: Filters::default() }
}

pub fn backends_of(policy: &Policy) -> impl Iterator<Item = Backend> {
    let default = policy.ingress.spec.iter().flat_map(|spec| &spec.default_backend);
    default.chain(policy.rules().flat_map(paths_of).map(|path| &path.backend)).filter_map(|backend| backend_of(policy.namespace(), backend))
}

fn backend_of(namespace: &str, backend: &IngressBackend) -> Option<Backend> {
    let service = backend.service.as_ref()?;
    let port = service.port.as_ref()?;
    let port = match (&port.name, port.number) {
        (Some(name), _) if !name.is_empty() => Port::Name(name.clone()),
        (_, number) => Port::Number(number?),
    };
    Some(Backend { namespace: namespace.to_owned(), service: service.name.clone(), port })
}
