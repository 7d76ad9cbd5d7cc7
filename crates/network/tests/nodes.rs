//! Two nodes and a machine outside, each a network namespace: pods across nodes, hidden sources, cleaning up. Needs root, iproute2, nftables, iptables.
#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use host::LinuxNet;
use host::scratch::ScratchNetns;
use network::agent::{Options, State, cleanup};
use network::cni::{self, Env};
use network::firewall::{Mode, obstacles};
use network::plan::{NodeNetwork, Overlay};

/// All hang on the bridge of one more namespace: nodes at 192.0.2.1 and .2, the outside at .9.
struct Lab {
    nodes: [Node; 2],
    outside: ScratchNetns,
    _switch: ScratchNetns,
}

struct Node {
    host: ScratchNetns,
    pod: ScratchNetns,
    dir: tempfile::TempDir,
    options: Options,
    net: LinuxNet,
    state: State,
}

fn ip(netns: &ScratchNetns, args: &str) {
    netns.run("ip", &args.split_whitespace().collect::<Vec<_>>());
}

fn node_network(n: usize) -> NodeNetwork {
    NodeNetwork {
        name: format!("node-{n}"),
        pod_cidrs: vec![format!("10.244.{n}.0/24").parse().unwrap()],
        internal_ips: vec![format!("192.0.2.{}", n + 1).parse().unwrap()],
        routing: Some(network::routing::Routing { direct: vec!["192.0.2.0/24".parse().unwrap()], ..Default::default() }),
    }
}

impl Node {
    fn new(name: &str, n: usize, overlay: Overlay) -> Self {
        let host = ScratchNetns::new(&format!("{name}{n}"));
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            node_name: format!("node-{n}"),
            cni_conf_dir: dir.path().join("net.d"),
            cni_data_dir: dir.path().join("data"),
            pod_overlay: overlay,
            ..Options::default()
        };
        let net = LinuxNet::in_netns(&host.path).unwrap();
        Self { pod: ScratchNetns::new(&format!("{name}{n}p")), host, dir, options, net, state: State::default() }
    }

    fn apply(&mut self, nodes: &[usize]) {
        let nodes = nodes.iter().map(|n| node_network(*n)).collect();
        self.state.apply(&self.options, &self.net, nodes).unwrap();
    }

    fn sh(&self, script: &str) {
        self.host.run("sh", &["-ec", script]);
    }

    /// Attaches the pod by the configuration that the agent has written.
    fn add_pod(&self) {
        let list = std::fs::read(self.options.cni_conf_dir.join("10-oxikube.conflist")).unwrap();
        let list: serde_json::Value = serde_json::from_slice(&list).unwrap();
        let mut conf = list["plugins"][0].clone();
        (conf["cniVersion"], conf["name"]) = (list["cniVersion"].clone(), list["name"].clone());
        conf["runtimeConfig"] = serde_json::json!({ "portMappings": [{ "hostPort": 8080, "containerPort": 80, "protocol": "tcp" }] });
        let netns = self.pod.path.to_string_lossy().into_owned();
        let env = Env { command: "ADD".into(), container_id: "pod".into(), netns, ifname: "eth0".into() };
        let (code, output) = self.host.enter(|| cni::main(&env, conf.to_string().as_bytes()));
        assert_eq!(code, 0, "{output}");
    }
}

impl Lab {
    fn new(name: &str, overlay: Overlay) -> Self {
        let switch = ScratchNetns::new(&format!("{name}s"));
        ip(&switch, "link add lan type bridge");
        ip(&switch, "link set lan up");
        let outside = ScratchNetns::new(&format!("{name}o"));
        let nodes = [Node::new(name, 0, overlay), Node::new(name, 1, overlay)];
        for (peer, address) in [(&nodes[0].host, 1), (&nodes[1].host, 2), (&outside, 9)] {
            ip(&switch, &format!("link add v{address} type veth peer name eth0 netns {}", peer.name));
            ip(&switch, &format!("link set v{address} master lan up"));
            ip(peer, &format!("addr add 192.0.2.{address}/24 dev eth0"));
            ip(peer, "link set eth0 up");
        }
        nodes.iter().for_each(|node| ip(&node.host, "route add default via 192.0.2.9"));
        Self { nodes, outside, _switch: switch }
    }
}

/// Answers every connection with the address that it comes from.
fn serve(netns: &ScratchNetns) {
    let listener = netns.enter(|| TcpListener::bind("0.0.0.0:80").unwrap());
    std::thread::spawn(move || {
        for connection in listener.incoming() {
            let mut connection = connection.unwrap();
            let peer = connection.peer_addr().unwrap().ip().to_string();
            // The client may be gone.
            let _ = connection.write_all(peer.as_bytes());
        }
    });
}

fn ask(from: &ScratchNetns, to: &str) -> String {
    ask_for(from, to, Duration::from_secs(3))
}

fn ask_for(from: &ScratchNetns, to: &str, time: Duration) -> String {
    let address: SocketAddr = to.parse().unwrap();
    from.enter(|| {
        let mut text = String::new();
        match TcpStream::connect_timeout(&address, time) {
            Ok(mut connection) => drop(connection.read_to_string(&mut text).unwrap()),
            Err(error) => text = format!("{:?}", error.kind()),
        }
        text
    })
}

fn pods_across_nodes(name: &str, overlay: Overlay) {
    let mut lab = Lab::new(name, overlay);
    for node in &mut lab.nodes {
        node.apply(&[0, 1]);
        node.add_pod();
    }
    let [a, b] = &mut lab.nodes;
    [&b.pod, &b.host, &lab.outside].into_iter().for_each(serve);
    assert_eq!(ask(&a.pod, "10.244.1.2:80"), "10.244.0.2", "between pods no address is hidden");
    assert_eq!(ask(&a.pod, "192.0.2.9:80"), "192.0.2.1", "outside, the pod's is");
    assert_eq!(ask(&b.host, "10.244.1.2:80"), "10.244.1.1");
    assert!(ask(&a.host, "10.244.1.2:80").starts_with(if overlay == Overlay::Vxlan { "10.244.0.0" } else { "192.0.2.1" }));
    // Again changes nothing; a node that goes takes its route along; one that comes back is reached.
    a.apply(&[0, 1]);
    assert_eq!(ask(&a.pod, "10.244.1.2:80"), "10.244.0.2");
    a.apply(&[0]);
    assert!(!a.host.run("ip", &["route"]).contains("10.244.1.0"));
    a.apply(&[0, 1]);
    assert_eq!(ask(&a.pod, "10.244.1.2:80"), "10.244.0.2");

    let errors: Vec<String> = cleanup(&a.net, &a.options, true).iter().map(ToString::to_string).collect();
    assert_eq!(errors, [] as [String; 0]);
    assert_eq!(a.host.run("ip", &["-o", "link"]).lines().count(), 2, "lo and eth0");
    assert!(!a.host.run("nft", &["list", "tables"]).contains("oxikube"));
    assert!(!a.host.run("ip", &["route"]).contains("10.244"));
    assert_eq!(std::fs::read_dir(a.dir.path().join("net.d")).unwrap().count(), 0);
    assert_eq!(cleanup(&a.net, &a.options, true).len(), 0, "a second time");
}

#[test]
fn by_routes() {
    pods_across_nodes("g", Overlay::None);
}

#[test]
fn by_choice() {
    pods_across_nodes("c", Overlay::Auto);
}

#[test]
fn by_overlay() {
    pods_across_nodes("x", Overlay::Vxlan);
}

fn repairs(name: &str, overlay: Overlay, breaks: &[&str]) {
    let mut lab = Lab::new(name, overlay);
    for node in &mut lab.nodes {
        node.apply(&[0, 1]);
        node.add_pod();
    }
    let [a, b] = &mut lab.nodes;
    [&a.pod, &b.pod, &lab.outside].into_iter().for_each(serve);
    for script in breaks {
        // The agent's own changes are seen once.
        while a.state.is_disturbed(&a.net).unwrap() {
            a.apply(&[0, 1]);
        }
        a.sh(script);
        assert!(a.state.is_disturbed(&a.net).unwrap(), "{script}");
        a.apply(&[0, 1]);
        assert_eq!(ask(&a.pod, "10.244.1.2:80"), "10.244.0.2", "to the other node's pod after {script}");
        assert_eq!(ask(&a.pod, "192.0.2.9:80"), "192.0.2.1", "to the outside after {script}");
        assert_eq!(ask(&lab.outside, "192.0.2.1:8080"), "192.0.2.9", "by the host port after {script}");
    }
}

#[test]
fn what_others_take_away_comes_back() {
    let breaks = [
        "nft flush ruleset",
        "nft delete table inet oxikube-hostports",
        "nft flush chain inet oxikube-network postrouting",
        "echo 0 > /proc/sys/net/ipv4/ip_forward",
        "echo 0 > /proc/sys/net/ipv4/conf/oxi0/forwarding",
        "ip link delete oxi0",
        "ip link set oxi0 down",
        "ip -o link show master oxi0 | sed 's/^[0-9]*: //; s/@.*//' | xargs -I PORT ip link set PORT down",
        "ip address flush dev oxi0",
        "ip route flush proto 79",
    ];
    repairs("r", Overlay::None, &breaks);
}

#[test]
fn the_overlay_comes_back() {
    let breaks = [
        "ip link delete oxi.vx",
        "ip link set oxi.vx down",
        "ip address flush dev oxi.vx",
        "ip neighbour flush nud permanent dev oxi.vx; ip link set oxi.vx mtu 1400",
        "bridge fdb del 0a:58:c0:00:02:02 dev oxi.vx dst 192.0.2.2; ip link set oxi.vx mtu 1400",
    ];
    repairs("v", Overlay::Vxlan, &breaks);
}

#[test]
fn other_firewalls_get_an_exception() {
    let mut lab = Lab::new("f", Overlay::None);
    let node = &mut lab.nodes[0];
    node.apply(&[0, 1]);
    node.add_pod();
    serve(&lab.outside);
    // Port 30080 acts as a NodePort with a remote endpoint. Port 30081 is forwarded by other software.
    node.sh("nft 'table ip kube-proxy { chain pre { type nat hook prerouting priority -100; tcp dport 30080 meta mark set 0x4000; \
         tcp dport { 30080, 30081 } dnat to 192.0.2.9:80; }; chain post { type nat hook postrouting priority 100; ct status dnat masquerade; }; }'");
    let firewalls = [
        ("iptables-nft -P FORWARD DROP", "chain FORWARD", "nft delete table ip filter"),
        (
            "iptables-nft -N DOCKER-USER; iptables-nft -A DOCKER-USER -j RETURN; iptables-nft -A FORWARD -j DOCKER-USER; iptables-nft -P FORWARD DROP",
            "chain DOCKER-USER",
            "nft delete table ip filter",
        ),
        (
            "iptables-nft -N ufw-before-forward; iptables-nft -N ufw-user-forward; iptables-nft -A FORWARD -j ufw-before-forward; \
             iptables-nft -A ufw-before-forward -j ufw-user-forward; iptables-nft -A FORWARD -j REJECT",
            "chain ufw-user-forward",
            "nft delete table ip filter",
        ),
        (
            "nft 'table inet mine { chain through { type filter hook forward priority 0; ct state established accept; reject; }; }'",
            "the same chain",
            "nft delete table inet mine",
        ),
        ("iptables-legacy -P FORWARD DROP", "chain FORWARD", "iptables-legacy -P FORWARD ACCEPT"),
    ];
    let short = Duration::from_millis(700);
    for (raise, place, end) in firewalls {
        node.sh(raise);
        assert_ne!(ask_for(&node.pod, "192.0.2.9:80", short), "192.0.2.1", "{raise}");
        assert!(node.state.is_disturbed(&node.net).unwrap(), "{raise}");
        assert!(obstacles(&node.net, Mode::Look).unwrap()[0].exception.is_err(), "{raise}");
        node.apply(&[0, 1]);
        assert_eq!(ask(&node.pod, "192.0.2.9:80"), "192.0.2.1", "{raise}");
        assert_eq!(ask(&lab.outside, "192.0.2.1:30080"), "192.0.2.1", "{raise}");
        assert_ne!(ask_for(&lab.outside, "192.0.2.1:30081", short), "192.0.2.1", "{raise}");
        let found = obstacles(&node.net, Mode::Look).unwrap();
        assert_eq!(found.iter().map(|o| o.exception.clone()).collect::<Vec<_>>(), [Ok(place.to_owned())], "{raise}");
        // nft does not print comments of iptables.
        let list = "if nft list table ip filter >&2; then iptables-nft -S; else nft list ruleset; fi; iptables-legacy -S";
        let exceptions = |host: &ScratchNetns| host.run("sh", &["-ec", list]).matches("oxikube-pods").count();
        assert_eq!(exceptions(&node.host), 4, "{raise}");
        node.apply(&[0, 1]);
        assert_eq!(exceptions(&node.host), 4, "once is enough: {raise}");
        network::firewall::remove(&node.net).unwrap();
        assert_eq!(exceptions(&node.host), 0, "{raise}");
        node.sh(end);
    }
    assert_eq!(obstacles(&node.net, Mode::Look).unwrap(), []);
}

#[test]
fn vxlan_is_accepted_only_from_nodes() {
    let mut lab = Lab::new("t", Overlay::Vxlan);
    for node in &mut lab.nodes {
        node.apply(&[0, 1]);
        node.add_pod();
    }
    let [a, b] = &lab.nodes;
    // A socket in place of the device shows what would reach it.
    b.sh("ip link delete oxi.vx");
    let device = b.host.enter(|| std::net::UdpSocket::bind("0.0.0.0:4789").unwrap());
    device.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    for (from, is_node) in [(&lab.outside, false), (&a.pod, false), (&b.pod, false), (&a.host, true)] {
        let socket = from.enter(|| std::net::UdpSocket::bind("0.0.0.0:0").unwrap());
        for network in [79, 80] {
            socket.send_to(&[8, 0, 0, 0, 0, 0, network, 0], "192.0.2.2:4789").unwrap();
        }
        let mut header = [0; 8];
        device.recv(&mut header).unwrap();
        assert_eq!(header[6], if is_node { 79 } else { 80 }, "from {}", from.name);
    }
}

/// Whether or not this kernel has WireGuard.
#[test]
fn encryption_never_falls_back_to_clear_text() {
    let mut lab = Lab::new("w", Overlay::None);
    for node in &mut lab.nodes {
        node.apply(&[0, 1]);
        node.add_pod();
    }
    let [a, b] = &mut lab.nodes;
    let sockets = [&a.pod, &b.pod].map(|pod| pod.enter(|| std::net::UdpSocket::bind("0.0.0.0:7").unwrap()));
    let arrives = |to: usize, millis| {
        sockets[1 - to].send_to(b"x", format!("10.244.{to}.2:7")).unwrap();
        sockets[to].set_read_timeout(Some(Duration::from_millis(millis))).unwrap();
        sockets[to].recv(&mut [0]).is_ok()
    };
    assert!(arrives(0, 30_000) && arrives(1, 30_000));
    a.options.encrypted_cidrs = vec!["10.244.0.0/16".parse().unwrap()];
    let applied = a.host.enter(|| a.state.apply(&a.options, &a.net, vec![node_network(0), node_network(1)]));
    assert_eq!(applied.is_ok(), host::wireguard::WireGuard::open().is_ok(), "{applied:?}");
    a.sh("ip route replace 10.244.1.0/24 via 192.0.2.2");
    assert!(!arrives(0, 300) && !arrives(1, 300));
    serve(&lab.outside);
    assert_eq!(ask(&a.pod, "192.0.2.9:80"), "192.0.2.1");
    a.options.encrypted_cidrs.clear();
    a.apply(&[0, 1]);
    assert!(arrives(0, 30_000) && arrives(1, 30_000));
}
