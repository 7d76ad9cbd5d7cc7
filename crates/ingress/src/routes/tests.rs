//! Which rule holds for which request.

use serde_json::{Value, json};

use super::*;
use crate::action::{Filters, Share};

fn ingress(name: &str, spec: Value) -> Arc<Ingress> {
    let meta = json!({"name": name, "namespace": "shop"});
    Arc::new(serde_json::from_value(json!({"metadata": meta, "spec": spec})).unwrap())
}

fn table(ingresses: &[Arc<Ingress>]) -> Routes {
    let policies: Vec<_> = ingresses.iter().map(|ingress| Arc::new(Policy::new(ingress.clone(), None, None))).collect();
    Routes::new(&policies, Vec::new(), HashMap::new(), Arc::default())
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
    let routes = table(&[Arc::new(canary), main]);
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
    let routes = table(&ingresses);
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
    assert_eq!(routes.backends().count(), 9);
}

/// The example of ingress-nginx' page on rewriting.
#[test]
fn groups_of_a_path() {
    let rule = json!({"rules": [{"http": {"paths": [path("/something(/|$)(.*)", "ImplementationSpecific", "web"), path("/(", "Prefix", "bad")]}}]});
    let mut ingress = Ingress::clone(&ingress("a", rule));
    ingress.metadata.annotations = Some([("nginx.ingress.kubernetes.io/rewrite-target".to_owned(), "/$2".to_owned())].into());
    let routes = table(&[Arc::new(ingress)]);
    for (path, expected) in [("/something", Some("/")), ("/something/", Some("/")), ("/Something/new", Some("/new")), ("/somethings", None)]
    {
        let renewed = find(&routes, "x", path).map(|route| format!("/{}", route.captures(path).unwrap()[2]));
        assert_eq!(renewed.as_deref(), expected, "{path}");
    }
}

#[test]
fn a_listener_keeps_to_itself() {
    let entry = |host: &str, port, listener: &str, name: &str, matcher: Matcher| {
        let backend = Backend { namespace: "n".into(), service: name.into(), port: Port::Number(80) };
        let action = Action { shares: vec![Share { backend: Ok(backend), weight: 1, filters: Filters::default() }], ..Action::default() };
        let attachment = if name == "raw" { Attachment::TlsListener } else { Attachment::Listener };
        let route = Route::new("n", attachment(port, listener.into()), Arc::new(matcher), Arc::new(action));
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
        entry("", 80, "", "raw", all()),
        entry("named.com", 80, "", "raw", all()),
        entry("", 81, "", "other", all()),
        entry("b.raw.com", 80, ".raw.com", "raw", all()),
    ];
    let mut listeners = HashMap::<u16, Listeners>::new();
    for (port, pattern, mode) in [
        (80, "", Mode::Http),
        (80, "a.com", Mode::Http),
        (80, ".raw.com", Mode::Passthrough),
        (81, "", Mode::Http),
        (80, "", Mode::Passthrough),
    ] {
        listeners.entry(port).or_default().push(pattern, "n", mode);
    }
    let routes = Routes::new(&[], entries, listeners, Arc::default());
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
    assert_eq!(
        (stream("named.com", 80), stream("x", 80)),
        (Some((Mode::Passthrough, Some("raw"))), None),
        "beside an older HTTPS listener"
    );
    assert!(routes.has_streams(80) && !routes.has_streams(81));
}

fn annotated(ingress: &Ingress, notes: &[(&str, &str)]) -> Arc<Ingress> {
    let mut ingress = ingress.clone();
    let notes = notes.iter().map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), (*value).to_owned()));
    ingress.metadata.annotations = Some(notes.collect());
    Arc::new(ingress)
}

/// The Service, and the path with its matched prefix replaced by `/x`.
fn outcome(routes: &Routes, host: &str, path: &str) -> String {
    let Some(route) = find(routes, host, path) else { return "none".into() };
    let path = route.renewed(&NewPath::Prefix("/x".into()), path);
    format!("{} {path}", service(Some(route)).unwrap())
}

#[test]
fn a_path_is_judged_by_what_it_means() {
    let paths = [path("/public", "Prefix", "open"), path("/admin", "Prefix", "closed"), path("/%7euser", "Exact", "user")];
    let routes = table(&[ingress("a", json!({"rules": [{"http": {"paths": paths}}]}))]);
    for (path, expected) in [
        ("/public/../admin/a", "closed /x/a"),
        ("/public/%2e%2e%2fadmin", "closed /x"),
        ("//%61dmin/a", "closed /x/a"),
        ("/public/../secret", "none"),
        ("/public/../public/a", "open /x/a"),
        ("/public/a%2Fb//c", "open /x/a%2Fb//c"),
        ("/~user", "user /x"),
    ] {
        assert_eq!(outcome(&routes, "a.com", path), expected, "{path}");
    }
}

#[test]
fn an_expression_does_not_hide_longer_paths() {
    let of = |name, text| ingress(name, json!({"rules": [{"http": {"paths": [path(text, "ImplementationSpecific", name)]}}]}));
    let ingresses = [
        annotated(&of("app", "/(.*)"), &[("rewrite-target", "/v1/$1")]),
        annotated(&of("solver", "/.well-known/acme-challenge/t"), &[]),
        annotated(&of("same", "/itself"), &[("rewrite-target", "/itself"), ("use-regex", "true")]),
    ];
    let routes = table(&ingresses);
    let found = ["/a", "/.well-known/acme-challenge/t", "/itself/a"].map(|path| service(find(&routes, "a.com", path)).unwrap());
    assert_eq!(found, ["app", "solver", "same"]);
}

#[test]
fn a_default_backend_has_the_hosts_of_its_ingress() {
    let of = |name: &str, rules: Value| {
        let spec = json!({"defaultBackend": {"service": {"name": name, "port": {"number": 80}}}, "rules": rules});
        annotated(&ingress(name, spec), &[("rewrite-target", "/$2")])
    };
    let ingresses = [of("a", json!([{"host": "a.com"}])), of("b", json!([{"host": "b.com"}])), of("c", json!([]))];
    let routes = table(&ingresses);
    assert_eq!(["a.com", "b.com", "x.com"].map(|host| outcome(&routes, host, "/p")), ["a /x/p", "b /x/p", "c /x/p"]);
    assert_eq!(outcome(&table(&ingresses[..2]), "x.com", "/p"), "a /x/p");
}
