//! Failover between fake servers, on a paused clock.

use std::sync::Arc;

use super::*;

type Log = Arc<Mutex<Vec<String>>>;

/// Responds to the first `alive` requests. After that its packets vanish, until TCP gives up.
fn server(name: &'static str, mut alive: usize, log: &Log) -> (String, Client) {
    let log = log.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        log.lock().extend((request.uri().path() != "/readyz").then(|| format!("{name} {}", request.method())));
        let is_alive = alive > 0;
        alive = alive.saturating_sub(1);
        async move {
            if !is_alive {
                sleep(Duration::from_secs(45)).await;
                return Err(std::io::Error::from(std::io::ErrorKind::TimedOut));
            }
            Ok(Response::builder().header(SERVERS, "192.0.2.1:6443,[2001:db8::2]:6443").body(Body::empty()).unwrap())
        }
    });
    (name.into(), Client::new(service, "default"))
}

fn request(method: &str, path: &str) -> Request<Body> {
    Request::builder().method(method).uri(path).body(Body::empty()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_dead_server_is_replaced_and_no_write_is_repeated() {
    for (alive, method, path, succeeds_after, expected) in [
        (9, "POST", "/pods", Some(0), "a POST"),
        (0, "POST", "/pods", Some(1), "c POST"),
        (1, "GET", "/pods", Some(3), "a GET, c GET"),
        (1, "POST", "/pods", None, "a POST"),
        (1, "GET", "/pods/p/proxy/restart", None, "a GET"),
    ] {
        let (log, started) = (Log::default(), base::clock::monotonic());
        let servers = Servers::fixed(vec![server("a", alive, &log), server("b", 0, &log), server("c", 9, &log)]);
        let seconds = servers.send(request(method, path)).await.ok().map(|_| started.elapsed().as_secs());
        assert_eq!((seconds, log.lock().join(", ").as_str()), (succeeds_after, expected));
    }
}

#[tokio::test]
async fn servers_are_learned_only_from_discovery_and_only_for_one_ca() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, other_ca] = ["a", "b"].map(|name| pki::Authority::create(name, base::clock::now()).unwrap().certificate.der.to_vec());
    let open = |ca: &[u8], flag: &str| {
        let words = [format!("--cache-dir={}", directory.path().display()), flag.to_owned()];
        let mut config = Config::new("https://192.0.2.1:6443".parse().unwrap());
        config.root_cert = Some(vec![ca.to_vec()]);
        Servers::open(&Given::read(&words, crate::session::FLAGS.iter().collect()).unwrap(), &config, None, "test").unwrap()
    };
    let first = Servers { candidates: vec![server("a", 9, &Log::default())], ..open(&ca, "-v0") };
    for (path, last) in [("/api/v1/nodes/a/proxy/api", "https://192.0.2.1:6443"), ("/api", "https://[2001:db8::2]:6443")] {
        first.send(request("GET", path)).await.unwrap();
        assert_eq!(open(&ca, "-v0").candidates.last().unwrap().0, last);
    }
    assert_eq!([open(&ca, "-v0"), open(&other_ca, "-v0"), open(&ca, "--server=x")].map(|servers| servers.candidates.len()), [2, 1, 1]);
}
