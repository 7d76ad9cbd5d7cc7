//! Point 2: cluster IP and node port from the node and from pods, cluster DNS, names outside the cluster.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::host::{output, run};
use testkit::{Cluster, wait};

use crate::{Test, manifests};

pub const TESTS: &[Test] = &[
    ("network::services_spread_over_all_pods", services_spread),
    ("network::names_resolve_inside_pods", names_resolve),
    ("network::load_balancers_are_the_node", load_balancers),
    ("network::host_ports_and_host_network", host_ports),
    ("network::what_others_flush_comes_back", flushed),
    ("network::pods_pass_other_firewalls", other_firewalls),
    ("network::udp_follows_the_port", udp_follows),
];

/// Asks so often that five backends are all met (the chance to miss one is below one in a million).
const TRIES: usize = 80;

/// The `hello` example and the pod `client`, which every test on the shared cluster may use.
pub fn deploy_fixtures(cluster: &Cluster) -> Result<()> {
    cluster.apply(manifests::HELLO)?;
    cluster.kubectl(&["rollout", "status", "deployment/hello", "--timeout=60s"])?;
    cluster.apply(&manifests::sleeper("client", ""))?;
    cluster.wait_ready("client", 30)
}

fn services_spread(cluster: &Cluster) -> Result<()> {
    let pods: BTreeSet<String> =
        cluster.jsonpath(&["pods", "-l", "app=hello"], "{.items[*].metadata.name}")?.split(' ').map(str::to_owned).collect();
    let address = cluster.jsonpath(&["service", "hello"], "{.spec.clusterIP}")?;
    let node_port = format!("http://{}:30080/", cluster.host.address());
    let cluster_ip = format!("http://{address}/");
    for url in [&node_port, &cluster_ip] {
        let met = (0..TRIES).map(|_| Ok(output(cluster.host.command("curl").args(["-sS", "-m", "3", url]))?.trim().to_owned()));
        let met: BTreeSet<String> = met.collect::<Result<_>>()?;
        ensure!(met == pods, "from the node by {url}: {met:?}, of {pods:?}");
        let script = format!("for n in $(seq {TRIES}); do wget -q -O- {url}; done");
        let met: BTreeSet<String> = cluster.exec("client", &["sh", "-c", &script])?.lines().map(str::to_owned).collect();
        ensure!(met == pods, "from a pod by {url}: {met:?}, of {pods:?}");
    }
    Ok(())
}

const NAMED: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: named}
spec:
  clusterIP: None
  selector: {app: named}
  ports: [{name: web, port: 8080}]
---
apiVersion: v1
kind: Pod
metadata: {name: first, labels: {app: named}}
spec:
  hostname: one
  subdomain: named
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: "oxikube.io/busybox:1", command: [sleep, infinity]}]
"#;

fn lookup(cluster: &Cluster, kind: &str, name: &str) -> Result<String> {
    let server = cluster.jsonpath(&["service", "-n", "kube-system", "kube-dns"], "{.spec.clusterIP}")?;
    cluster.exec("client", &["nslookup", &format!("-type={kind}"), name, &server])
}

/// The name of an address in the reverse tree.
fn reverse(address: &str) -> String {
    let parts: Vec<&str> = address.split('.').rev().collect();
    format!("{}.in-addr.arpa.", parts.join("."))
}

fn names_resolve(cluster: &Cluster) -> Result<()> {
    cluster.apply(NAMED)?;
    cluster.wait_ready("first", 30)?;
    let service = cluster.jsonpath(&["service", "hello"], "{.spec.clusterIP}")?;
    for name in ["hello", "hello.default", "hello.default.svc.cluster.local"] {
        let page = cluster.exec("client", &["wget", "-q", "-O-", &format!("http://{name}/")])?;
        ensure!(page.starts_with("hello-"), "{name}: {page}");
    }
    let pod = cluster.jsonpath(&["pod", "first"], "{.status.podIP}")?;
    let wanted = [
        ("a", "hello.default.svc.cluster.local.".to_owned(), service.clone()),
        ("a", "named.default.svc.cluster.local.".to_owned(), pod.clone()),
        ("a", "one.named.default.svc.cluster.local.".to_owned(), pod.clone()),
        ("srv", "_web._tcp.named.default.svc.cluster.local.".to_owned(), "one.named.default.svc.cluster.local".to_owned()),
        ("ptr", reverse(&service), "hello.default.svc.cluster.local".to_owned()),
        ("ptr", reverse(&pod), "one.named.default.svc.cluster.local".to_owned()),
    ];
    for (kind, name, answer) in wanted {
        wait::until(Duration::from_secs(10), &format!("{kind} {name}"), || {
            let text = lookup(cluster, kind, &name)?;
            if text.contains(&answer) { Ok(()) } else { bail!("{answer} is not in: {text}") }
        })?;
    }
    let unknown = lookup(cluster, "a", "nowhere.default.svc.cluster.local.");
    ensure!(unknown.is_err_and(|error| format!("{error:#}").contains("NXDOMAIN")), "an unknown name is NXDOMAIN");
    corefile_holds_at_once(cluster, &service)?;
    cluster.kubectl_with(&["delete", "-f", "-"], NAMED).map(|_| ())
}

fn corefile_holds_at_once(cluster: &Cluster, service: &str) -> Result<()> {
    let map = ["configmap", "-n", "kube-system", "coredns"];
    let before = cluster.jsonpath(&map, "{.data.Corefile}")?;
    let set = |text: &str| {
        let patch = serde_json::json!({"data": {"Corefile": text}}).to_string();
        cluster.kubectl(&["patch", map[0], map[1], map[2], map[3], "--type=merge", "-p", &patch])
    };
    set(&before.replacen('{', "{\n rewrite name hi.example.com hello.default.svc.cluster.local", 1))?;
    wait::until(Duration::from_secs(10), "a rewritten name", || {
        let text = lookup(cluster, "a", "hi.example.com.")?;
        if text.contains(service) { Ok(()) } else { bail!("{service} is not in: {text}") }
    })?;
    set(&before).map(drop)
}

/// From this machine, which is outside of the cluster.
fn front_answers(cluster: &Cluster) -> Result<()> {
    let url = format!("http://{}:8085/", cluster.host.address());
    let page = output(Command::new("curl").args(["-sS", "--noproxy", "*", "-m", "1", &url]))?;
    if page.starts_with("hello-") { Ok(()) } else { bail!("it answers {page}") }
}

fn load_balancers(cluster: &Cluster) -> Result<()> {
    let expose = |name: &str| {
        let flags = ["--type=LoadBalancer", "--port=8085", "--target-port=http"];
        cluster.kubectl(&[&["expose", "deployment", "hello", "--name", name], &flags[..]].concat())
    };
    let address = |name: &str, wanted: &str| cluster.wait_value(&["service", name], "{.status.loadBalancer.ingress[*].ip}", wanted, 5);
    let patch = |spec: &str| cluster.kubectl(&["patch", "service", "front", "-p", &format!("{{\"spec\": {spec}}}")]);
    let limit = Duration::from_secs(5);
    expose("front")?;
    address("front", cluster.host.address())?;
    wait::until(limit, "the load balancer", || front_answers(cluster))?;
    expose("late")?;
    wait::until(limit, "an event that names the owner of the port", || {
        let events = cluster.kubectl(&["events", "--for", "service/late"])?;
        if events.contains("port 8085/TCP of the nodes belongs to service default/front") { Ok(()) } else { bail!("{events}") }
    })?;
    patch(r#"{"loadBalancerSourceRanges": ["192.0.2.0/24"]}"#)?;
    wait::until(limit, "a closed door", || if front_answers(cluster).is_err() { Ok(()) } else { bail!("it still answers") })?;
    patch(r#"{"loadBalancerSourceRanges": null, "externalTrafficPolicy": "Local"}"#)?;
    wait::until(limit, "the load balancer with local endpoints", || front_answers(cluster))?;
    let health = cluster.jsonpath(&["service", "front"], "{.spec.healthCheckNodePort}")?;
    let health = format!("http://{}:{health}/", cluster.host.address());
    let told = output(Command::new("curl").args(["-sS", "--noproxy", "*", "-m", "1", &health]))?;
    ensure!(told.contains(r#""localEndpoints":5"#), "{told}");
    cluster.kubectl(&["delete", "service/front"])?;
    address("late", cluster.host.address())?;
    yields_to_another_balancer(cluster)?;
    cluster.kubectl(&["delete", "service/late"]).map(drop)
}

/// Writes the status as MetalLB does: with an address from its pool, or with none while it has no pool.
fn yields_to_another_balancer(cluster: &Cluster) -> Result<()> {
    let node = cluster.host.address();
    for (ingress, event, address) in [
        (r#"[{"ip": "192.0.2.80"}]"#, "manages its addresses", "192.0.2.80"),
        ("null", "", node),
        ("null", "", node),
        ("null", "keeps removing its addresses", ""),
    ] {
        let patch = format!(r#"{{"status": {{"loadBalancer": {{"ingress": {ingress}}}}}}}"#);
        cluster.kubectl(&["patch", "service/late", "--subresource=status", "--type=merge", "--field-manager=other", "-p", &patch])?;
        wait::until(Duration::from_secs(60), event, || {
            let events = cluster.kubectl(&["events", "--for", "service/late"])?;
            if events.contains(event) { Ok(()) } else { bail!("{events}") }
        })?;
        cluster.wait_value(&["service", "late"], "{.status.loadBalancer.ingress[*].ip}", address, 60)?;
    }
    Ok(())
}

const HOST_PORT: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: on-port}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {name: c, image: "oxikube.io/busybox:1", command: [sh, -c, "echo on-port > /tmp/index.html; exec httpd -f -p 80 -h /tmp"], ports: [{containerPort: 80, hostPort: 8181}]}
---
apiVersion: v1
kind: Pod
metadata: {name: on-host}
spec:
  hostNetwork: true
  terminationGracePeriodSeconds: 0
  containers:
  - {name: c, image: "oxikube.io/busybox:1", command: [sh, -c, "echo on-host > /tmp/index.html; exec httpd -f -p 8182 -h /tmp"]}
"#;

fn host_ports(cluster: &Cluster) -> Result<()> {
    cluster.apply(HOST_PORT)?;
    for (pod, port) in [("on-port", 8181), ("on-host", 8182)] {
        cluster.wait_ready(pod, 30)?;
        let url = format!("http://{}:{port}/", cluster.host.address());
        wait::until(Duration::from_secs(5), &url, || {
            let page = output(cluster.host.command("curl").args(["-sS", "-m", "2", &url]))?;
            if page.trim() == pod { Ok(()) } else { bail!("it answers {page}") }
        })?;
    }
    let address = cluster.jsonpath(&["pod", "on-host"], "{.status.podIP}")?;
    ensure!(address == cluster.host.address(), "a pod on the host's network has its address: {address}");
    cluster.kubectl_with(&["delete", "-f", "-"], HOST_PORT).map(|_| ())
}

/// A page on this machine, which to the cluster's host is the world outside. Ends with the process.
fn page_outside(cluster: &Cluster) -> Result<SocketAddr> {
    let routes = output(cluster.host.command("ip").args(["route", "show", "default"]))?;
    let gateway = routes.split_whitespace().nth(2).context("the host has a default route")?.to_owned();
    let listener = TcpListener::bind((gateway.as_str(), 0)).with_context(|| format!("listening on {gateway}"))?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            // A client that gives up is asked about by the test.
            let _ = connection.read(&mut [0; 1024]).and_then(|_| connection.write_all(b"HTTP/1.0 200 OK\r\n\r\noutside\n"));
        }
    });
    Ok(address)
}

/// Everything that a pod reaches through the packet filter: a service by address and by name, the API server, the world outside.
struct Ways<'a> {
    cluster: &'a Cluster,
    script: String,
}

impl<'a> Ways<'a> {
    fn new(cluster: &'a Cluster) -> Result<Self> {
        let service = cluster.jsonpath(&["service", "hello"], "{.spec.clusterIP}")?;
        let outside = page_outside(cluster)?;
        let pages = [format!("http://{service}/"), "http://hello/".into(), format!("http://{outside}/")];
        let pages = pages.map(|url| format!("timeout 1 wget -q -O /dev/null {url} || {{ echo no {url}; exit 1; }}"));
        let api = "timeout 1 sh -c 'echo | nc kubernetes 443' || { echo no API server; exit 1; }".to_owned();
        Ok(Self { cluster, script: [&pages[..], &[api]].concat().join("\n") })
    }

    fn open(&self) -> Result<()> {
        self.cluster.exec("client", &["sh", "-c", &self.script]).map(drop)
    }

    /// Runs a command on the host that closes them, and waits until they are open again.
    fn survive(&self, command: &str) -> Result<()> {
        run(self.cluster.host.command("sh").args(["-ec", command]))?;
        let started = wait::now();
        wait::closely(Duration::from_secs(6), &format!("the pods' ways after {command}"), || self.open())?;
        println!("  open {:.1} s after: {}", started.elapsed().as_secs_f64(), command.lines().next().unwrap_or_default());
        Ok(())
    }
}

fn flushed(cluster: &Cluster) -> Result<()> {
    let ways = Ways::new(cluster)?;
    ways.open()?;
    for command in [
        "nft flush ruleset",
        "nft delete table inet oxikube-network",
        "sysctl -qw net.ipv4.ip_forward=0",
        "ip link delete oxi0",
        "ip address flush dev oxi0",
    ] {
        ways.survive(command)?;
    }
    Ok(())
}

/// What other firewalls leave behind: the command, the words by which `oxikube status` names it, how it is taken away.
const FIREWALLS: &[(&str, &str, &str)] = &[
    (
        "iptables-nft -N DOCKER-USER; iptables-nft -A FORWARD -j DOCKER-USER; iptables-nft -P FORWARD DROP",
        "iptables: table ip filter, chain FORWARD drops forwarded packets; pods are excepted in chain DOCKER-USER",
        "nft delete table ip filter",
    ),
    (
        "iptables-legacy -P FORWARD DROP",
        "iptables-legacy: table ip filter, chain FORWARD drops forwarded packets; pods are excepted in chain FORWARD",
        "iptables-legacy -P FORWARD ACCEPT; iptables-legacy -F",
    ),
    (
        "nft 'table inet wall { chain in { type filter hook input priority 0; policy drop; ct state established,related accept; iifname { lo, eth0 } accept; }; \
         chain through { type filter hook forward priority 0; policy drop; }; }'",
        "nftables: table inet wall, chain through drops forwarded packets; pods are excepted in the same chain",
        "nft delete table inet wall",
    ),
];

fn other_firewalls(cluster: &Cluster) -> Result<()> {
    let ways = Ways::new(cluster)?;
    for (raise, told, end) in FIREWALLS {
        ways.survive(raise)?;
        let status = output(cluster.oxikube("status").args(cluster.place()))?;
        ensure!(status.contains(told), "{told} is not in: {status}");
        run(cluster.host.command("sh").args(["-ec", end]))?;
    }
    ways.open()
}

/// A service whose only server is this process, on one of two ports.
fn udp_service(server: SocketAddr) -> String {
    format!(
        r#"
apiVersion: v1
kind: Service
metadata: {{name: echo}}
spec: {{ports: [{{port: 7, protocol: UDP}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: echo, labels: {{kubernetes.io/service-name: echo}}}}
addressType: IPv4
endpoints: [{{addresses: ["{}"]}}]
ports: [{{port: {}, protocol: UDP}}]
"#,
        server.ip(),
        server.port()
    )
}

/// Answers every datagram with `name`. Ends with the process.
fn udp_server(ip: IpAddr, name: &'static str) -> Result<SocketAddr> {
    let socket = UdpSocket::bind((ip, 0)).with_context(|| format!("binding UDP on {ip}"))?;
    let address = socket.local_addr()?;
    std::thread::spawn(move || {
        while let Ok((_, from)) = socket.recv_from(&mut [0; 64]) {
            let _ = socket.send_to(name.as_bytes(), from);
        }
    });
    Ok(address)
}

/// Asks by one socket until it is killed, and writes down the answers, of which bash reads one letter.
const ASK: &str =
    r#"exec 3<>/dev/udp/$0/7; while :; do echo "?" >&3; read -r -n 1 -t 0.3 -u 3 answer && echo "$answer"; sleep 0.1; done 2>/dev/null"#;

fn udp_follows(cluster: &Cluster) -> Result<()> {
    let ip = page_outside(cluster)?.ip();
    cluster.apply(&udp_service(udp_server(ip, "A")?))?;
    let service = cluster.jsonpath(&["service", "echo"], "{.spec.clusterIP}")?;
    let answers = cluster.host.path("answers");
    let file = std::fs::File::create(&answers).context("a file for the answers")?;
    let mut client = cluster.host.command("bash").args(["-c", ASK, &service]).stdout(file).spawn().context("starting bash")?;
    let hears = |name: &str| {
        wait::until(Duration::from_secs(5), &format!("an answer of server {name}"), || {
            let text = std::fs::read_to_string(&answers)?;
            if text.lines().last() == Some(name) { Ok(()) } else { bail!("the last line of: {text}") }
        })
    };
    let outcome = hears("A").and_then(|()| {
        cluster.apply(&udp_service(udp_server(ip, "B")?))?;
        hears("B")
    });
    client.kill().and_then(|()| client.wait()).context("ending the client")?;
    outcome?;
    cluster.kubectl(&["delete", "service/echo", "endpointslice/echo"]).map(drop)
}
