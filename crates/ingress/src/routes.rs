//! Which rule holds for a request: by host, then by path and the rest, as the Ingress API (networking/v1 IngressRule) and the Gateway API say.
//! One table has the rules of both. Pure.

mod ingresses;

use std::borrow::Cow;
use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;

use api::meta::v1::ObjectMeta;
use api::networking::v1::Ingress;
use hashbrown::HashMap;
use http::header::{HeaderMap, HeaderName};
use http::{Method, Uri};
use jiff::Timestamp;
use regex::Regex;

pub use self::ingresses::backends_of;
use crate::action::{Action, NewPath};
use crate::nginx::{Global, Pattern, Policy};
use crate::ownership::{Access, HostMap, INGRESS_PORTS, Owners};
use crate::telemetry::{Metrics, RouteMetrics};
use crate::{hosts, paths};

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    Number(i32),
    /// One of UDP, whose number one of TCP may have too.
    Datagrams(i32),
    Name(String),
    First,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Backend {
    pub namespace: String,
    pub service: String,
    pub port: Port,
}

impl fmt::Display for Port {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) | Self::Datagrams(number) => number.fmt(out),
            Self::Name(name) => name.fmt(out),
            Self::First => Ok(()),
        }
    }
}

/// ingress-nginx's name for an upstream.
impl fmt::Display for Backend {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}-{}", self.namespace, self.service, self.port)
    }
}

/// The object and rule that a route comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Source {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    /// A pattern of `hosts`.
    pub host: String,
    pub path: String,
}

impl Source {
    pub fn new(kind: &'static str, meta: &ObjectMeta, host: &str, path: &str) -> Self {
        let (_, namespace, name) = age(meta);
        Self { kind, namespace, name, host: host.into(), path: path.into() }
    }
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
    /// Also within a segment.
    StartsWith(String),
    /// An Ingress's regular expression, and the length of its text.
    Pattern(Pattern, usize),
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
pub enum Attachment {
    /// On the ports for Ingresses. A pattern of theirs stands for names with one more label.
    Ingress,
    /// On a listener of Gateways, which is told by its port and its pattern.
    Listener(u16, Arc<str>),
    /// The same for a TLSRoute.
    TlsListener(u16, Arc<str>),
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

#[derive(Clone)]
pub struct Route {
    pub source: Source,
    pub metrics: Option<Arc<RouteMetrics>>,
    /// That of its Ingress or Gateway.
    namespace: Box<str>,
    attachment: Attachment,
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

#[derive(Default)]
pub struct Routes {
    passthrough: HostMap<Arc<Action>>,
    /// The hosts whose handshake requests a client certificate.
    client_auth: HostMap<()>,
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
    pub fn new(policies: &[Arc<Policy>], mut entries: Vec<Entry>, listeners: HashMap<u16, Listeners>, owners: Arc<Owners>) -> Self {
        let mut routes = Self { owners, listeners, ..Self::default() };
        entries.extend(routes.add_ingresses(policies));
        entries.sort_by(|one, other| one.age.cmp(&other.age));
        for entry in entries {
            routes.hosts.entry(entry.host).or_default().push(entry.route);
        }
        // A stable sort: the older of two equal rules stays first.
        routes.hosts.values_mut().for_each(|list| list.sort_by_key(|route| route.matcher.rank()));
        routes
    }

    pub fn attach_metrics(&mut self, metrics: &Metrics) {
        metrics.prune();
        for route in self.hosts.values_mut().chain(self.defaults.values_mut()).flatten().chain(&mut self.fallback) {
            route.metrics = Some(metrics.of(&route.source, route.action.shares.iter().map(|share| share.backend.clone().ok()).collect()));
        }
    }

    /// Whether an Ingress needs the server name before the TLS handshake.
    pub fn needs_server_name(&self) -> bool {
        self.passthrough.values().next().is_some() || self.client_auth.values().next().is_some()
    }

    pub fn passthrough(&self, host: &str) -> Option<&Action> {
        let (pattern, action) = self.passthrough.find(host, self.owners.of(INGRESS_PORTS, host))?;
        (pattern == host && !host.is_empty()).then_some(action)
    }

    pub fn requests_certificate(&self, host: &str) -> bool {
        self.client_auth.find(host, self.owners.of(INGRESS_PORTS, host)).is_some()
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
        let (listener, oldest) = self.listener(host, port, access)?;
        let mode = *self.listeners.get(&port)?.at(listener, access).find(|mode| **mode != Mode::Http)?;
        let is_shared = oldest == Mode::Http;
        let is_here =
            |route: &&Route| route.attachment == Attachment::TlsListener(port, listener.into()) && access.permits(&route.namespace);
        let mut lists =
            hosts::patterns(host).filter(|pattern| !is_shared || *pattern != listener).filter_map(|pattern| self.hosts.get(pattern));
        let route = lists.find_map(|list| list.iter().find(is_here));
        (route.is_some() || !is_shared).then_some((mode, route))
    }

    /// `host` in lower case and without a port.
    pub fn find(&self, host: &str, question: &Question<'_>) -> Option<&Route> {
        let access = self.owners.of(question.port, host);
        let listener = self.listener(host, question.port, access).filter(|(_, mode)| *mode == Mode::Http).map(|(pattern, _)| pattern);
        let is_here = |pattern: &str, route: &Route| {
            access.permits(&route.namespace)
                && match &route.attachment {
                    Attachment::Ingress => question.has_ingresses && hosts::is_near(host, pattern),
                    Attachment::Listener(port, pattern) => *port == question.port && Some(&**pattern) == listener,
                    Attachment::TlsListener(..) => false,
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
    pub fn new(namespace: &str, attachment: Attachment, matcher: Arc<Matcher>, action: Arc<Action>) -> Self {
        Self { namespace: namespace.into(), attachment, matcher, action, source: Source::default(), metrics: None }
    }

    /// The settings of an ingress-nginx class.
    pub fn global(&self) -> Option<&Global> {
        self.action.location.as_ref()?.policy.global.as_deref()
    }

    /// The groups of an Ingress's regular expression, with the client's escapes where possible. `None` if matching is too costly.
    pub fn captures(&self, path: &str) -> Option<Vec<String>> {
        let PathMatch::Pattern(pattern, _) = &self.matcher.path else { return Some(Vec::new()) };
        let normalized = paths::plain(path).0;
        let groups = pattern.captures(&normalized)?;
        Some(if normalized == path { groups } else { pattern.captures(path).unwrap_or(groups) })
    }

    /// The path that a request goes on with.
    pub fn renewed(&self, new: &NewPath, path: &str) -> String {
        // Escapes stay as they are, unless the rule holds only without them or `..` would lead out of the new prefix.
        let (plain, has_dots) = paths::plain(path);
        let path = if plain != path && (has_dots || !self.matcher.has_path(path)) { &*plain } else { path };
        new.of(self.prefix(), path)
    }

    /// The part of the path that a new prefix replaces.
    fn prefix(&self) -> &str {
        match &self.matcher.path {
            PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::StartsWith(path) => path,
            PathMatch::Expression(_) | PathMatch::Pattern(..) => "",
        }
    }
}

impl Matcher {
    pub fn path(path: PathMatch) -> Self {
        Self { path, method: None, headers: Vec::new(), query: Vec::new() }
    }

    /// The order of HTTPRouteRule.matches: the lower one is asked first. Of an Ingress the longer path is, expression or not.
    fn rank(&self) -> impl Ord + use<> {
        let (kind, length) = match &self.path {
            PathMatch::Exact(_) => (0, 0),
            PathMatch::Pattern(_, length) => (2, *length),
            PathMatch::StartsWith(path) => (2, path.len()),
            PathMatch::Expression(wanted) => (1, wanted.as_str().len()),
            PathMatch::Prefix(path) => (2, path.trim_end_matches('/').len().max(1)),
        };
        (kind, Reverse(length), self.method.is_none(), Reverse(self.headers.len()), Reverse(self.query.len()))
    }

    fn has_path(&self, path: &str) -> bool {
        match &self.path {
            PathMatch::Exact(wanted) => wanted == path,
            PathMatch::Expression(wanted) => wanted.is_match(path),
            // An undecided match selects the route, which rejects the request; the next route might be less protected.
            PathMatch::Pattern(wanted, _) => wanted.matches(path).unwrap_or(true),
            PathMatch::StartsWith(wanted) => path.starts_with(wanted),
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
    percent_encoding::percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned().into()
}

#[cfg(test)]
mod tests;
