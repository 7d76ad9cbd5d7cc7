//! Which rule holds for a request: by host, then by path and the rest, as the Ingress API (networking/v1 IngressRule) and the Gateway API say.
//! One table has the rules of both. Pure.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use api::meta::v1::ObjectMeta;
use api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};
use base::Order;
use hashbrown::HashMap;
use http::header::{HeaderMap, HeaderName};
use http::{Method, Uri};
use jiff::Timestamp;
use regex::Regex;

use crate::action::{Action, NewPath, Share};
use crate::annotations::Wishes;
use crate::hosts;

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
pub type Listeners = HashMap<Arc<str>, Mode>;

#[derive(Debug)]
pub struct Route {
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
    /// By pattern (`hosts`).
    hosts: HashMap<String, Vec<Route>>,
    /// For Ingresses' ports.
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
    pub fn new(ingresses: &[Arc<Ingress>], mut entries: Vec<Entry>, listeners: HashMap<u16, Listeners>) -> Self {
        let mut routes = Self { listeners, ..Self::default() };
        let mut sorted: Vec<&Arc<Ingress>> = ingresses.iter().collect();
        sorted.order_by_cached_key(|ingress| age(&ingress.metadata));
        let mut canaries = Vec::new();
        for ingress in sorted {
            match Wishes::of(ingress.metadata.annotations.as_ref()).0.canary {
                Some(weights) => canaries.push((ingress, weights)),
                None => entries.extend(routes.of_ingress(ingress)),
            }
        }
        canaries.into_iter().for_each(|(canary, weights)| routes.divert(canary, weights, &mut entries));
        entries.order_by(|one, other| one.age.cmp(&other.age));
        for entry in entries {
            routes.hosts.entry(entry.host).or_default().push(entry.route);
        }
        // A stable sort: the older of two equal rules stays first.
        routes.hosts.values_mut().for_each(|list| list.order_by_key(|route| route.matcher.rank()));
        routes
    }

    fn of_ingress(&mut self, ingress: &Ingress) -> Vec<Entry> {
        let Some(spec) = &ingress.spec else { return Vec::new() };
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let wishes = Wishes::of(ingress.metadata.annotations.as_ref()).0;
        let route = |path: PathMatch, backend: &IngressBackend| {
            let action = Action::of_ingress(&wishes, backend_of(namespace, backend));
            Route::new(Place::Ingress, Arc::new(Matcher::path(path)), Arc::new(action))
        };
        if let (Some(backend), None) = (&spec.default_backend, &self.fallback) {
            self.fallback = Some(route(PathMatch::Prefix("/".into()), backend));
        }
        let mut entries = Vec::new();
        for rule in spec.rules.iter().flatten() {
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                // Said in an event.
                let Ok(wanted) = path_match(&wishes, path) else { continue };
                let host = hosts::pattern(rule.host.as_deref().unwrap_or_default());
                entries.push(Entry { age: age(&ingress.metadata), host, route: route(wanted, &path.backend) });
            }
        }
        entries
    }

    /// Gives a canary its part of what comes for the same hosts and paths. All else is as the other Ingress says, as with ingress-nginx.
    fn divert(&mut self, canary: &Arc<Ingress>, (weight, total): (u32, u32), entries: &mut [Entry]) {
        for own in Self::default().of_ingress(canary) {
            let is_same = |entry: &&mut Entry| {
                let (one, other) = (&entry.route, &own.route);
                entry.host == own.host && one.place == other.place && one.matcher.path.is_same(&other.matcher.path)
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
    fn listener(&self, host: &str, port: u16) -> Option<(&Arc<str>, Mode)> {
        let all = self.listeners.get(&port)?;
        hosts::patterns(host).find_map(|pattern| all.get_key_value(pattern)).map(|(pattern, mode)| (pattern, *mode))
    }

    /// True if connections to the port may have to go on whole.
    pub fn has_streams(&self, port: u16) -> bool {
        self.listeners.get(&port).is_some_and(|all| all.values().any(|mode| *mode != Mode::Http))
    }

    /// For a connection that goes on whole: how, and its rule. `host` in lower case.
    pub fn stream(&self, host: &str, port: u16) -> Option<(Mode, Option<&Route>)> {
        let (listener, mode) = self.listener(host, port).filter(|(_, mode)| *mode != Mode::Http)?;
        let is_here = |route: &&Route| route.place == Place::Listener(port, listener.clone());
        let mut lists = hosts::patterns(host).filter_map(|pattern| self.hosts.get(pattern));
        Some((mode, lists.find_map(|list| list.iter().find(is_here))))
    }

    /// `host` in lower case and without a port.
    pub fn find(&self, host: &str, question: &Question<'_>) -> Option<&Route> {
        let listener = self.listener(host, question.port).filter(|(_, mode)| *mode == Mode::Http).map(|(pattern, _)| pattern);
        let is_here = |pattern: &str, place: &Place| match place {
            Place::Ingress => {
                let is_near = !pattern.starts_with('.') || !host[..host.len() - pattern.len()].contains('.');
                question.has_ingresses && is_near
            }
            Place::Listener(port, pattern) => *port == question.port && Some(pattern) == listener,
        };
        let lists = hosts::patterns(host).filter_map(|pattern| Some((pattern, self.hosts.get(pattern)?)));
        let mut found =
            lists.filter_map(|(pattern, list)| list.iter().find(|route| is_here(pattern, &route.place) && route.matcher.holds(question)));
        found.next().or(self.fallback.as_ref().filter(|_| question.has_ingresses))
    }

    /// All Services that requests may go to.
    pub fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.hosts.values().flatten().chain(&self.fallback).flat_map(|route| route.action.backends())
    }
}

pub fn age(meta: &ObjectMeta) -> Age {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    (meta.creation_timestamp.as_ref().map(|time| time.0), text(&meta.namespace), text(&meta.name))
}

impl Route {
    pub fn new(place: Place, matcher: Arc<Matcher>, action: Arc<Action>) -> Self {
        Self { place, matcher, action }
    }

    /// The path that a request goes on with.
    pub fn renewed(&self, new: &NewPath, path: &str) -> String {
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
    pub fn prefix(&self) -> &str {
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

    /// The order of HTTPRouteRule.matches: the lower one is asked first.
    fn rank(&self) -> impl Ord + use<> {
        let (kind, length) = match &self.path {
            PathMatch::Exact(_) => (0, 0),
            PathMatch::Expression(wanted) => (1, wanted.as_str().len()),
            PathMatch::Prefix(path) => (2, path.trim_end_matches('/').len()),
        };
        (kind, Reverse(length), self.method.is_none(), Reverse(self.headers.len()), Reverse(self.query.len()))
    }

    fn holds(&self, question: &Question<'_>) -> bool {
        let path = question.uri.path();
        let has_path = match &self.path {
            PathMatch::Exact(wanted) => wanted == path,
            PathMatch::Expression(wanted) => wanted.is_match(path),
            PathMatch::Prefix(wanted) => {
                let rest = path.strip_prefix(wanted.trim_end_matches('/'));
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
        };
        has_path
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
        // As ingress-nginx writes them for nginx.
        _ if wishes.has_expressions => PathMatch::Expression(Regex::new(&format!("(?i)^{text}"))?),
        "Exact" => PathMatch::Exact(text),
        _ => PathMatch::Prefix(text),
    })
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
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ingress(name: &str, spec: Value) -> Arc<Ingress> {
        let meta = json!({"name": name, "namespace": "shop", "annotations": {"nginx.ingress.kubernetes.io/rewrite-target": "/x"}});
        Arc::new(serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap())
    }

    fn path(path: &str, kind: &str, service: &str) -> Value {
        json!({"path": path, "pathType": kind, "backend": {"service": {"name": service, "port": {"number": 80}}}})
    }

    fn find<'r>(routes: &'r Routes, host: &str, path: &str) -> Option<&'r Route> {
        let (uri, headers) = (path.parse().unwrap(), HeaderMap::new());
        routes.find(host, &Question { port: 80, has_ingresses: true, method: &Method::GET, uri: &uri, headers: &headers })
    }

    fn service(route: Option<&Route>) -> Option<&str> {
        route?.action.shares.first()?.backend.as_ref().ok().map(|backend| backend.service.as_str())
    }

    #[test]
    fn canaries_get_their_part() {
        let rule = |paths: Value| json!({"rules": [{"host": "a.com", "http": {"paths": paths}}]});
        let main = ingress("main", rule(json!([path("/", "Prefix", "old"), path("/x", "Exact", "x")])));
        let mut canary = Ingress::clone(&ingress("canary", rule(json!([path("/", "Prefix", "new"), path("/y", "Exact", "y")]))));
        let notes = [("canary", "true"), ("canary-weight", "25")];
        let notes = notes.map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), value.to_owned()));
        canary.metadata.annotations = Some(notes.into());
        let routes = Routes::new(&[Arc::new(canary), main], Vec::new(), HashMap::new());
        let action = &find(&routes, "a.com", "/").unwrap().action;
        let taken = (0..100).filter(|_| action.share().unwrap().backend.as_ref().unwrap().service == "new").count();
        assert!((24..=26).contains(&taken), "{taken}");
        assert_eq!(service(find(&routes, "a.com", "/x")), Some("x"));
        assert_eq!(service(find(&routes, "a.com", "/y")), Some("old"));
        assert_eq!(routes.alone.len(), 1);
    }

    #[test]
    fn the_longest_path_of_the_nearest_host() {
        let paths =
            [path("/", "Prefix", "root"), path("/api/", "Prefix", "api"), path("/api/v1", "Exact", "one"), path("/api/v1", "Prefix", "v1")];
        let ingresses = [
            ingress("b", json!({"rules": [{"host": "Shop.example.com", "http": {"paths": [path("/", "Prefix", "late")]}}]})),
            ingress("a", json!({"rules": [{"host": "shop.example.com", "http": {"paths": paths}}]})),
            ingress("c", json!({"rules": [{"host": "*.example.com", "http": {"paths": [path("/w", "Prefix", "wild")]}}]})),
            ingress("d", json!({"rules": [{"http": {"paths": [path("/all", "ImplementationSpecific", "all")]}}]})),
            ingress("e", json!({"defaultBackend": {"service": {"name": "last", "port": {"name": "web"}}}})),
        ];
        let routes = Routes::new(&ingresses, Vec::new(), HashMap::new());
        let check = |host: &str, path: &str, expected: &str| assert_eq!(service(find(&routes, host, path)), Some(expected), "{host}{path}");
        check("shop.example.com", "/", "root");
        check("shop.example.com", "/apis", "root");
        check("shop.example.com", "/api", "api");
        check("shop.example.com", "/api/v2", "api");
        check("shop.example.com", "/api/v1", "one");
        check("shop.example.com", "/api/v1/", "v1");
        check("other.example.com", "/w/x", "wild");
        check("a.b.example.com", "/w", "last");
        check("other.example.com", "/all", "all");
        check("elsewhere", "/", "last");
        assert_eq!(routes.backends().count(), 8);
    }

    /// The example of ingress-nginx' page on rewriting.
    #[test]
    fn groups_of_a_path() {
        let rule = json!({"rules": [{"http": {"paths": [path("/something(/|$)(.*)", "ImplementationSpecific", "web"), path("/(", "Prefix", "bad")]}}]});
        let mut ingress = Ingress::clone(&ingress("a", rule));
        ingress.metadata.annotations = Some([("nginx.ingress.kubernetes.io/rewrite-target".to_owned(), "/$2".to_owned())].into());
        let routes = Routes::new(&[Arc::new(ingress)], Vec::new(), HashMap::new());
        for (path, expected) in
            [("/something", Some("/")), ("/something/", Some("/")), ("/Something/new", Some("/new")), ("/somethings", None)]
        {
            let renewed = find(&routes, "x", path).map(|route| route.renewed(route.action.filters.path.as_ref().unwrap(), path));
            assert_eq!(renewed.as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn a_listener_keeps_to_itself() {
        let entry = |host: &str, port, listener: &str, name: &str, matcher: Matcher| {
            let backend = Backend { namespace: "n".into(), service: name.into(), port: Port::Number(80) };
            let action = Action::of_ingress(&Wishes::of(None).0, Some(backend));
            let route = Route::new(Place::Listener(port, listener.into()), Arc::new(matcher), Arc::new(action));
            Entry { age: (None, String::new(), name.into()), host: host.into(), route }
        };
        let all = || Matcher::path(PathMatch::Prefix("/".into()));
        let post = Matcher { method: Some(Method::POST), ..all() };
        let asks = Matcher { query: vec![("a b".into(), Text::Exact("c&d".into()))], ..all() };
        let entries = vec![
            entry("", 80, "", "any", all()),
            entry("", 80, "", "post", post),
            entry("", 80, "", "asks", asks),
            entry("a.com", 80, "a.com", "near", Matcher::path(PathMatch::Exact("/near".into()))),
            entry("", 81, "", "other", all()),
            entry("b.raw.com", 80, ".raw.com", "raw", all()),
        ];
        let listener = |pattern: &str, mode| (Arc::from(pattern), mode);
        let http = [listener("", Mode::Http), listener("a.com", Mode::Http), listener(".raw.com", Mode::Passthrough)];
        let listeners = HashMap::from([(80, HashMap::from(http)), (81, HashMap::from([listener("", Mode::Http)]))]);
        let routes = Routes::new(&[], entries, listeners);
        let check = |port, method: Method, host: &str, uri: &str, expected: Option<&str>| {
            let (uri, headers) = (uri.parse().unwrap(), HeaderMap::new());
            let question = Question { port, has_ingresses: false, method: &method, uri: &uri, headers: &headers };
            assert_eq!(service(routes.find(host, &question)), expected, "{port} {host}{uri}");
        };
        check(80, Method::GET, "x", "/", Some("any"));
        check(80, Method::POST, "x", "/", Some("post"));
        check(80, Method::GET, "x", "/?x&a+b=c%26d", Some("asks"));
        check(80, Method::GET, "a.com", "/near", Some("near"));
        check(80, Method::GET, "a.com", "/", None);
        check(81, Method::GET, "a.com", "/", Some("other"));
        check(82, Method::GET, "a.com", "/", None);
        check(80, Method::GET, "b.raw.com", "/", None);
        let stream = |host: &str, port| routes.stream(host, port).map(|(mode, route)| (mode, service(route)));
        assert_eq!(stream("b.raw.com", 80), Some((Mode::Passthrough, Some("raw"))));
        assert_eq!(stream("c.raw.com", 80), Some((Mode::Passthrough, None)));
        assert_eq!((stream("a.com", 80), stream("b.raw.com", 81)), (None, None));
        assert!(routes.has_streams(80) && !routes.has_streams(81));
    }
}
