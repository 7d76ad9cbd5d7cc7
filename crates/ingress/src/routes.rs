//! Which rule holds for a request: by host, then by path and the rest, as the Ingress API (networking/v1 IngressRule) and the Gateway API say.
//! One table has the rules of both. Pure.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use api::meta::v1::ObjectMeta;
use api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};
use hashbrown::HashMap;
use http::header::{HeaderMap, HeaderName};
use http::{Method, Uri};
use jiff::Timestamp;
use regex::Regex;

use crate::action::{Action, NewPath, Share};
use crate::annotations::Wishes;
use crate::guards::Scope;
use crate::ownership::{Access, HostMap, INGRESS_PORTS, Owners};
use crate::{hosts, paths};

/// What stands before the expression of an Ingress's path, as ingress-nginx writes them for nginx.
const BEGINNING: &str = "(?i)^";

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    Number(i32),
    /// One of UDP, whose number one of TCP may have too.
    Datagrams(i32),
    Name(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Backend {
    pub namespace: String,
    pub service: String,
    pub port: Port,
}

/// Text that a rule asks for.
#[derive(Debug)]
pub enum Text {
    Exact(String),
    Expression(Regex),
}

#[derive(Debug)]
pub enum PathMatch {
    Exact(String),
    Expression(Regex),
    /// `/a` holds for `/a`, `/a/` and `/a/b`, not for `/ab`; with a slash at its end it holds for the same.
    Prefix(String),
}

impl PathMatch {
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(one), Self::Exact(other)) => one == other,
            (Self::Prefix(one), Self::Prefix(other)) => one.trim_end_matches('/') == other.trim_end_matches('/'),
            _ => false,
        }
    }
}

/// What a request must have.
#[derive(Debug)]
pub struct Matcher {
    pub path: PathMatch,
    pub method: Option<Method>,
    pub headers: Vec<(HeaderName, Text)>,
    pub query: Vec<(String, Text)>,
}

/// Where a route holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// On the ports for Ingresses. A pattern of theirs stands for names with one more label.
    Ingress,
    /// On a listener of Gateways, which is told by its port and its pattern.
    Listener(u16, Arc<str>),
}

/// What a Gateway's listener does with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It brings requests.
    Http,
    /// It goes on to a pod as it is.
    Passthrough,
    /// It goes on to a pod without its TLS.
    Terminate,
}

/// By their patterns.
pub type Listeners = HostMap<Mode>;

#[derive(Debug)]
pub struct Route {
    /// That of its Ingress or Gateway.
    namespace: Box<str>,
    place: Place,
    matcher: Arc<Matcher>,
    pub action: Arc<Action>,
}

/// A route before it is in the table.
pub struct Entry {
    /// The older object holds.
    pub age: Age,
    pub host: String,
    pub route: Route,
}

/// By time, then by name.
pub type Age = (Option<Timestamp>, String, String);

#[derive(Debug, Default)]
pub struct Routes {
    owners: Arc<Owners>,
    /// By pattern (`hosts`).
    hosts: HashMap<String, Vec<Route>>,
    /// Default backends by the patterns of their Ingresses' hosts; that of an Ingress without rules is for all.
    defaults: HashMap<String, Vec<Route>>,
    /// The oldest default backend, where none of these holds.
    fallback: Option<Route>,
    /// Those of Gateways by port.
    listeners: HashMap<u16, Listeners>,
    /// Canaries with a host and path that no other Ingress has.
    pub alone: Vec<(Arc<Ingress>, String)>,
}

/// What rules judge a request by, beside its host.
pub struct Question<'a> {
    pub port: u16,
    /// Ingresses are served at this port.
    pub has_ingresses: bool,
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub headers: &'a HeaderMap,
}

impl Routes {
    /// `entries`: those of Gateways, `listeners`: all of theirs.
    pub fn new(ingresses: &[Arc<Ingress>], mut entries: Vec<Entry>, listeners: HashMap<u16, Listeners>, owners: Arc<Owners>) -> Self {
        let mut routes = Self { owners, listeners, ..Self::default() };
        let mut sorted: Vec<&Arc<Ingress>> = ingresses.iter().collect();
        sorted.sort_by_cached_key(|ingress| age(&ingress.metadata));
        let mut canaries = Vec::new();
        for ingress in sorted {
            match Wishes::of(ingress.metadata.annotations.as_ref()).0.canary {
                Some(weights) => canaries.push((ingress, weights)),
                None => entries.extend(routes.of_ingress(ingress)),
            }
        }
        canaries.into_iter().for_each(|(canary, weights)| routes.divert(canary, weights, &mut entries));
        ingresses.iter().for_each(|ingress| routes.close_hosts(ingress, &mut entries));
        entries.sort_by(|one, other| one.age.cmp(&other.age));
        for entry in entries {
            routes.hosts.entry(entry.host).or_default().push(entry.route);
        }
        // A stable sort: the older of two equal rules stays first.
        routes.hosts.values_mut().for_each(|list| list.sort_by_key(|route| route.matcher.rank(route.place == Place::Ingress)));
        routes
    }

    fn of_ingress(&mut self, ingress: &Ingress) -> Vec<Entry> {
        let Some(spec) = &ingress.spec else { return Vec::new() };
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let wishes = Wishes::of(ingress.metadata.annotations.as_ref()).0;
        let route = |path: PathMatch, backend: &IngressBackend| {
            let mut action = Action::of_ingress(&wishes, backend_of(namespace, backend));
            // A default backend has no groups, and ingress-nginx rewrites no path to itself.
            action.filters.path.take_if(|new| match (&*new, &path) {
                (NewPath::Groups(new), PathMatch::Expression(wanted)) => wanted.as_str().strip_prefix(BEGINNING) == Some(new.as_str()),
                (new, _) => matches!(new, NewPath::Groups(_)),
            });
            Route::new(namespace, Place::Ingress, Arc::new(Matcher::path(path)), Arc::new(action))
        };
        if let Some(backend) = &spec.default_backend {
            let all = || route(PathMatch::Prefix("/".into()), backend);
            self.fallback.get_or_insert_with(all);
            let rules = spec.rules.as_deref().unwrap_or_default();
            for host in rules.iter().filter_map(|rule| rule.host.as_deref()).chain(rules.is_empty().then_some("")) {
                self.defaults.entry(hosts::pattern(host)).or_default().push(all());
            }
        }
        let mut entries = Vec::new();
        for rule in spec.rules.iter().flatten() {
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                // An invalid path is reported in an event. If it is guarded, its requests must not fall through to an open rule.
                let route = match path_match(&wishes, path) {
                    Ok(wanted) => Some(route(wanted, &path.backend)),
                    Err(_) => literal_prefix(path)
                        .filter(|_| wishes.allowed.is_some())
                        .map(|wanted| Route::new(namespace, Place::Ingress, Arc::new(Matcher::path(wanted)), forbidden())),
                };
                let host = hosts::pattern(rule.host.as_deref().unwrap_or_default());
                entries.extend(route.map(|route| Entry { age: age(&ingress.metadata), host, route }));
            }
        }
        entries
    }

    /// Whether an Ingress of `namespace` may change what another Ingress's route does for `host`.
    fn may_alter(owners: &Owners, namespace: &str, host: &str, route: &Route) -> bool {
        let access = owners.of(INGRESS_PORTS, host);
        let is_shared = access.is_owned() && access.permits(namespace) && access.permits(&route.namespace);
        route.place == Place::Ingress && (is_shared || *route.namespace == *namespace)
    }

    /// Extends a guard that protects whole hosts to their other Ingresses.
    fn close_hosts(&mut self, ingress: &Ingress, entries: &mut [Entry]) {
        let Wishes { closed: Some(Scope::Host), canary: None, .. } = Wishes::of(ingress.metadata.annotations.as_ref()).0 else { return };
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        for rule in ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()) {
            let host = hosts::pattern(rule.host.as_deref().unwrap_or_default());
            let of_paths = entries.iter_mut().filter(|entry| entry.host == host).map(|entry| &mut entry.route);
            for route in of_paths.chain(self.defaults.get_mut(&host).into_iter().flatten()) {
                if Self::may_alter(&self.owners, namespace, &host, route) {
                    route.action = forbidden();
                }
            }
        }
    }

    /// Gives a canary its part of what comes for the same hosts and paths. All else is as the other Ingress says, as with ingress-nginx.
    fn divert(&mut self, canary: &Arc<Ingress>, (weight, total): (u32, u32), entries: &mut [Entry]) {
        for own in Self::default().of_ingress(canary) {
            let is_same = |entry: &&mut Entry| {
                let (one, other) = (&entry.route, &own.route);
                entry.host == own.host
                    && Self::may_alter(&self.owners, &other.namespace, &own.host, one)
                    && one.matcher.path.is_same(&other.matcher.path)
            };
            let action = entries.iter_mut().find(is_same).and_then(|entry| Arc::get_mut(&mut entry.route.action));
            let (Some(action), Some(own_action)) = (action, Arc::into_inner(own.route.action)) else {
                self.alone.push((canary.clone(), own.host));
                continue;
            };
            // At most one canary has a part, the oldest.
            if let [main] = action.shares.as_mut_slice() {
                main.weight = total - weight;
                action.shares.extend(own_action.shares.into_iter().map(|share| Share { weight, ..share }));
            }
        }
    }

    /// A connection belongs to the nearest listener, even if that one has no route for it.
    fn listener<'h>(&self, host: &'h str, port: u16, access: Access<'_>) -> Option<(&'h str, Mode)> {
        self.listeners.get(&port)?.find(host, access).map(|(pattern, mode)| (pattern, *mode))
    }

    /// True if connections to the port may have to go on whole.
    pub fn has_streams(&self, port: u16) -> bool {
        self.listeners.get(&port).is_some_and(|all| all.values().any(|mode| *mode != Mode::Http))
    }

    /// For a connection that goes on whole: how, and its rule. `host` in lower case.
    pub fn stream(&self, host: &str, port: u16) -> Option<(Mode, Option<&Route>)> {
        let access = self.owners.of(port, host);
        let (listener, mode) = self.listener(host, port, access).filter(|(_, mode)| *mode != Mode::Http)?;
        let is_here = |route: &&Route| route.place == Place::Listener(port, listener.into()) && access.permits(&route.namespace);
        let mut lists = hosts::patterns(host).filter_map(|pattern| self.hosts.get(pattern));
        Some((mode, lists.find_map(|list| list.iter().find(is_here))))
    }

    /// `host` in lower case and without a port.
    pub fn find(&self, host: &str, question: &Question<'_>) -> Option<&Route> {
        let access = self.owners.of(question.port, host);
        let listener = self.listener(host, question.port, access).filter(|(_, mode)| *mode == Mode::Http).map(|(pattern, _)| pattern);
        let is_here = |pattern: &str, route: &Route| {
            access.permits(&route.namespace)
                && match &route.place {
                    Place::Ingress => question.has_ingresses && hosts::is_near(host, pattern),
                    Place::Listener(port, pattern) => *port == question.port && Some(&**pattern) == listener,
                }
        };
        let lists = hosts::patterns(host).filter_map(|pattern| Some((pattern, self.hosts.get(pattern)?)));
        let path = paths::plain(question.uri.path()).0;
        let holds = |pattern, route: &Route| is_here(pattern, route) && route.matcher.holds(&path, question);
        let mut found = lists.filter_map(|(pattern, list)| list.iter().find(|route| holds(pattern, route)));
        found.next().or_else(|| {
            let own = hosts::patterns(host).find_map(|pattern| self.defaults.get(pattern)?.iter().find(|route| is_here(pattern, route)));
            own.or(self.fallback.as_ref().filter(|route| is_here("", route)))
        })
    }

    /// All Services that requests may go to.
    pub fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.hosts.values().chain(self.defaults.values()).flatten().chain(&self.fallback).flat_map(|route| route.action.backends())
    }
}

pub fn age(meta: &ObjectMeta) -> Age {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    (meta.creation_timestamp.as_ref().map(|time| time.0), text(&meta.namespace), text(&meta.name))
}

impl Route {
    pub fn new(namespace: &str, place: Place, matcher: Arc<Matcher>, action: Arc<Action>) -> Self {
        Self { namespace: namespace.into(), place, matcher, action }
    }

    /// The path that a request goes on with.
    pub fn renewed(&self, new: &NewPath, path: &str) -> String {
        // Escapes stay as they are, unless the rule holds only without them or `..` would lead out of the new prefix.
        let (plain, has_dots) = paths::plain(path);
        let path = if plain != path && (has_dots || !self.matcher.has_path(path)) { &*plain } else { path };
        match (new, &self.matcher.path) {
            (NewPath::Groups(text), PathMatch::Expression(wanted)) => {
                let mut path_with_groups = String::new();
                if let Some(groups) = wanted.captures(path) {
                    groups.expand(text, &mut path_with_groups);
                }
                path_with_groups
            }
            _ => new.of(self.prefix(), path),
        }
    }

    /// The part of the path that a new prefix replaces.
    fn prefix(&self) -> &str {
        match &self.matcher.path {
            PathMatch::Exact(path) | PathMatch::Prefix(path) => path,
            PathMatch::Expression(_) => "",
        }
    }
}

impl Matcher {
    pub fn path(path: PathMatch) -> Self {
        Self { path, method: None, headers: Vec::new(), query: Vec::new() }
    }

    /// The order of HTTPRouteRule.matches: the lower one is asked first. Of an Ingress the longer path is, expression or not.
    fn rank(&self, is_ingress: bool) -> impl Ord + use<> {
        let (kind, length) = match &self.path {
            PathMatch::Exact(_) => (0, 0),
            PathMatch::Expression(wanted) if is_ingress => (2, wanted.as_str().len() - BEGINNING.len()),
            PathMatch::Expression(wanted) => (1, wanted.as_str().len()),
            PathMatch::Prefix(path) => (2, path.trim_end_matches('/').len()),
        };
        (kind, Reverse(length), self.method.is_none(), Reverse(self.headers.len()), Reverse(self.query.len()))
    }

    fn has_path(&self, path: &str) -> bool {
        match &self.path {
            PathMatch::Exact(wanted) => wanted == path,
            PathMatch::Expression(wanted) => wanted.is_match(path),
            PathMatch::Prefix(wanted) => {
                let rest = path.strip_prefix(wanted.trim_end_matches('/'));
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
        }
    }

    /// `path`: the plain one.
    fn holds(&self, path: &str, question: &Question<'_>) -> bool {
        self.has_path(path)
            && self.method.as_ref().is_none_or(|method| method == question.method)
            && self.headers.iter().all(|(name, text)| {
                let value = question.headers.get(name).and_then(|value| value.to_str().ok());
                value.is_some_and(|value| text.holds(value))
            })
            && self.query.iter().all(|(name, text)| {
                let pairs = question.uri.query().unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
                // Of several the first one counts, as the reference advises.
                pairs
                    .map(|(key, value)| (decoded(key), value))
                    .find(|(key, _)| key == name)
                    .is_some_and(|(_, value)| text.holds(&decoded(value)))
            })
    }
}

impl Text {
    fn holds(&self, value: &str) -> bool {
        match self {
            Self::Exact(text) => text == value,
            Self::Expression(wanted) => wanted.is_match(value),
        }
    }
}

/// Part of a query without its `+` and `%20`.
fn decoded(text: &str) -> Cow<'_, str> {
    if !text.contains(['+', '%']) {
        return text.into();
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        let code = tail.get(..2).and_then(|hex| u8::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok());
        match (first, code) {
            (b'%', Some(code)) => {
                bytes.push(code);
                rest = &tail[2..];
                continue;
            }
            (b'+', _) => bytes.push(b' '),
            (other, _) => bytes.push(*other),
        }
        rest = tail;
    }
    String::from_utf8_lossy(&bytes).into_owned().into()
}

/// What a path of an Ingress asks for.
pub fn path_match(wishes: &Wishes, path: &HTTPIngressPath) -> Result<PathMatch, regex::Error> {
    let text = path.path.clone().filter(|path| !path.is_empty()).unwrap_or_else(|| "/".into());
    Ok(match path.path_type.as_str() {
        _ if wishes.has_expressions => PathMatch::Expression(Regex::new(&format!("{BEGINNING}{text}"))?),
        "Exact" => PathMatch::Exact(paths::plain(&text).0.into()),
        _ => PathMatch::Prefix(paths::plain(&text).0.into()),
    })
}

/// Matches at least what an expression that does not compile would match.
fn literal_prefix(path: &HTTPIngressPath) -> Option<PathMatch> {
    let text = path.path.as_deref()?;
    let rest = text.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || "/-_".contains(letter));
    // A quantifier can make the last character optional.
    let length = (text.len() - rest.len()).saturating_sub(usize::from(rest.starts_with(['?', '*', '{'])));
    Regex::new(&format!("{BEGINNING}{}", &text[..length])).ok().map(PathMatch::Expression)
}

fn forbidden() -> Arc<Action> {
    Arc::new(Action { allowed: Some(Vec::new()), ..Action::default() })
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

#[cfg(test)]
mod tests;
