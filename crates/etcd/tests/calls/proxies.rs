//! `etcd gateway` and `etcd grpc-proxy`, between real clients and a real etcd.

use std::time::Duration;

use clap::Parser;
use store::{KeyRange, Kv, PutRequest, WatchRequest};

use crate::common::cluster::until;
use crate::common::proxy::Proxy as Link;
use crate::common::{OurEtcd, RealEtcd, client, free_ports, run, try_run};

#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    proxy: etcd::Proxy,
}

struct Running {
    endpoint: String,
    tasks: base::Tasks,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn try_start(line: &str) -> Result<Running, String> {
    let cli = Cli::try_parse_from(format!("etcd {line}").split_whitespace()).map_err(|error| error.to_string())?;
    let tasks = base::Tasks::new();
    let endpoint = cli.proxy.start(&tasks).await.map_err(|error| error.to_string())?;
    Ok(Running { endpoint, tasks })
}

async fn start(kind: &str, endpoints: &str, flags: &str) -> Running {
    try_start(&format!("{kind} start --listen-addr 127.0.0.1:0 --endpoints {endpoints} {flags}")).await.unwrap()
}

/// The output of upstream's etcdctl, or its error.
async fn etcdctl(endpoint: &str, line: &str) -> String {
    let line = format!("--endpoints {endpoint} --dial-timeout 60s --command-timeout 60s {line}");
    try_run("etcdctl", &line.split_whitespace().collect::<Vec<_>>(), &[("ETCDCTL_API", "3")], None).await.1
}

async fn wait_for_page(endpoint: &str, path: &str, expected: &str) {
    until(expected, async || {
        let page = run("curl", &["-s", &format!("{endpoint}{path}")], &[], None).await;
        if page.contains(expected) { Ok(()) } else { Err(page) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gateway_balances_and_skips_dead_members() {
    let (mut first, second) = (RealEtcd::start().await, RealEtcd::start().await);
    etcdctl(&first.endpoint, "put who first").await;
    etcdctl(&second.endpoint, "put who second").await;
    let gateway = start("gateway", &format!("{},{}", first.endpoint, second.endpoint), "").await;
    let twice = async || etcdctl(&gateway.endpoint, "get who").await + &etcdctl(&gateway.endpoint, "get who").await;
    assert_eq!(twice().await, "who\nfirst\nwho\nsecond\n");
    first.kill();
    assert_eq!(twice().await, "who\nsecond\nwho\nsecond\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_datastore_contract_holds_in_a_namespace() {
    let etcd = OurEtcd::start().await;
    let proxy = start("grpc-proxy", &etcd.endpoint, "--namespace app/ --max-send-bytes 8000000").await;
    store::suite::run_all(&client(&proxy.endpoint), "first").await;
    etcd.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_service_responds_as_without_the_proxy() {
    let (direct, behind) = (RealEtcd::start().await, RealEtcd::start().await);
    let proxy = start("grpc-proxy", &behind.endpoint, "--advertise-client-url=").await;
    let story = crate::clients::examples::story;
    let (expected, found) = tokio::join!(story(&direct.endpoint), story(&proxy.endpoint));
    found.lines().zip(expected.lines()).for_each(|(found, expected)| assert_eq!(found, expected));
    assert_eq!(found.lines().count(), expected.lines().count());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_hides_other_keys() {
    let etcd = RealEtcd::start().await;
    let proxy = start("grpc-proxy", &etcd.endpoint, "--namespace app/").await;
    for (endpoint, key) in [(&etcd.endpoint, "app"), (&etcd.endpoint, "zoo"), (&proxy.endpoint, "key")] {
        assert_eq!(etcdctl(endpoint, &format!("put {key} 1")).await, "OK\n");
    }
    assert_eq!(etcdctl(&etcd.endpoint, "get --from-key a").await, "app\n1\napp/key\n1\nzoo\n1\n");
    assert_eq!(etcdctl(&proxy.endpoint, "del --from-key --prev-kv a").await, "1\nkey\n1\n");

    let mut client = etcd_client::Client::connect([&proxy.endpoint], None).await.unwrap();
    let lease = client.lease_grant(600, None).await.unwrap().id();
    let lock = client.lock("lock", Some(etcd_client::LockOptions::new().with_lease(lease))).await.unwrap();
    let leader = client.campaign("election", "me", lease).await.unwrap().take_leader().unwrap();
    assert_eq!(client.observe("election").await.unwrap().message().await.unwrap().unwrap().kv().unwrap().key(), leader.key());
    assert_eq!(etcdctl(&etcd.endpoint, "get --prefix --keys-only app/").await, format!("app/election/{lease:x}\n\napp/lock/{lease:x}\n\n"));
    client.unlock(lock.key()).await.unwrap();
    client.resign(Some(etcd_client::ResignOptions::new().with_leader(leader))).await.unwrap();
    assert_eq!(etcdctl(&etcd.endpoint, "get --from-key a").await, "app\n1\nzoo\n1\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_share_one_watch_and_survive_a_failover() {
    let etcd = RealEtcd::start().await;
    let mut link = Link::start(&etcd.endpoint).await;
    let proxy = start("grpc-proxy", &format!("{},{}", link.endpoint, etcd.endpoint), "").await;
    let (direct, proxied) = (client(&etcd.endpoint), client(&proxy.endpoint));
    let (mut watches, mut last) = (Vec::new(), 0);
    for start in [0, 0, 2, 0] {
        last = direct.put(PutRequest::new("key", "")).await.unwrap();
        let watch = proxied.watch(WatchRequest::new(KeyRange::prefix("k"), start)).await.unwrap();
        watches.push((watch, if start == 0 { last + 1 } else { start }));
    }
    wait_for_page(&proxy.endpoint, "/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total 3\n").await;
    wait_for_page(&proxy.endpoint, "/metrics", "etcd_debugging_mvcc_watcher_total 1\n").await;
    // Nobody reads yet, so the watchers also fall behind their feed.
    for count in 0..600 {
        last = direct.put(PutRequest::new("key", vec![0; 8 << 10])).await.unwrap();
        if count == 10 {
            link.cut();
        }
    }
    let reads = watches.into_iter().map(|(mut watch, first)| async move {
        let mut revisions = Vec::new();
        while revisions.last() != Some(&last) {
            revisions.extend(watch.next().await.unwrap().events.iter().map(|event| event.kv.mod_revision));
        }
        assert_eq!(revisions, (first..=last).collect::<Vec<_>>());
    });
    tokio::time::timeout(Duration::from_secs(120), futures::future::join_all(reads)).await.unwrap();
    wait_for_page(&etcd.endpoint, "/metrics", "etcd_debugging_mvcc_watch_stream_total 0\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_reads_and_shared_watches_need_permission() {
    let mut etcd = RealEtcd::start_with(&["--bcrypt-cost=4"]).await;
    let proxy = start("grpc-proxy", &etcd.endpoint, "").await;
    for line in ["put secret 1", "user add root:pw", "user add guest:pw", "user grant-role root root", "auth enable"] {
        etcdctl(&proxy.endpoint, line).await;
    }
    let options = etcd_client::ConnectOptions::new().with_user("root", "pw");
    let mut root = etcd_client::Client::connect([&proxy.endpoint], Some(options)).await.unwrap();
    let _watch = root.watch("secret", None).await.unwrap();
    assert_eq!(etcdctl(&proxy.endpoint, "--user root:pw get secret --consistency s").await, "secret\n1\n");
    assert!(etcdctl(&proxy.endpoint, "get secret --consistency s").await.contains("user name is empty"));
    assert!(etcdctl(&proxy.endpoint, "--user guest:pw watch secret").await.contains("permission denied"));
    wait_for_page(&proxy.endpoint, "/proxy/health", r#""health":"true""#).await;
    etcd.kill();
    wait_for_page(&proxy.endpoint, "/health", r#""health":"false""#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxies_register_and_terminate_tls() {
    let etcd = RealEtcd::start().await;
    let flags = |port| format!("--resolver-prefix proxies --resolver-ttl 2 --advertise-client-url 127.0.0.1:{port}");
    let first = start("grpc-proxy", &etcd.endpoint, &format!("{} --auto-tls --data-dir {}", flags(1), etcd.dir.path().display())).await;
    let second = start("grpc-proxy", &etcd.endpoint, &flags(2)).await;
    let line = format!("--cacert {}/fixtures/proxy/cert.pem member list", etcd.dir.path().display());
    let lists = async |expected: &[&str]| {
        let list = etcdctl(&first.endpoint, &line).await;
        if list.lines().filter_map(|member| member.split(", ").nth(4)).eq(expected.iter().copied()) { Ok(()) } else { Err(list) }
    };
    until("both are listed", async || lists(&["127.0.0.1:1", "127.0.0.1:2"]).await).await;
    drop(second);
    until("the stopped one is gone", async || lists(&["127.0.0.1:1"]).await).await;
}

#[tokio::test]
async fn bad_flags_are_refused() {
    let (dir, [port, _]) = (tempfile::tempdir().unwrap(), free_ports());
    let (pem, _) = pki::authority::self_signed(&pki::Leaf::server("root", Vec::new(), Vec::new()), 1, base::clock::now()).unwrap();
    let cert = dir.path().join("root.pem").display().to_string();
    std::fs::write(&cert, pem).unwrap();
    for (line, expected) in [
        (format!("gateway start --listen-addr :{port} --endpoints http://localhost:{port}").as_str(), "own listen address"),
        (&format!("grpc-proxy start --cacert {cert} --cert {cert} --key {cert}"), "non empty Common Name (root)"),
        ("gateway start --endpoints localhost", "expected HOST:PORT"),
        ("grpc-proxy start --listen-addr http://127.0.0.1:1", "expected HOST:PORT"),
        ("grpc-proxy start --resolver-prefix p", "--resolver-ttl"),
        ("grpc-proxy start --experimental-leasing-prefix p", "not supported"),
        ("grpc-proxy start --trusted-ca-file ca.pem", "--cert-file"),
    ] {
        let error = try_start(line).await.err().unwrap();
        assert!(error.contains(expected), "{line}: {error}");
    }
}
