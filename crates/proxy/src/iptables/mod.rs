//! Services and endpoints as chains of iptables (`--proxy-mode=iptables`), with upstream's names, comments and order, which people and tools know.
//! Pure. Source: pkg/proxy/iptables/proxier.go.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use host::iptables::{Table, Tables};
use host::ruleset::Family;
use ipnet::IpNet;
use sha2::{Digest, Sha256};

use crate::compile::{LocalTraffic, NodePorts, Settings, Usable, node_port_ips, usable};
use crate::model::{Endpoint, ServicePort, Snapshot};

pub const TABLES: &[&str] = &["filter", "nat"];
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// True for kube-proxy's chains; the kubelet and network plugins have others that begin with KUBE.
pub fn is_own(chain: &str) -> bool {
    let whole = [
        "KUBE-SERVICES",
        "KUBE-EXTERNAL-SERVICES",
        "KUBE-NODEPORTS",
        "KUBE-POSTROUTING",
        "KUBE-MARK-MASQ",
        "KUBE-FORWARD",
        "KUBE-PROXY-FIREWALL",
        "KUBE-PROXY-CANARY",
        "KUBE-FIREWALL",
    ];
    whole.contains(&chain) || ["KUBE-SVC-", "KUBE-SVL-", "KUBE-SEP-", "KUBE-FW-", "KUBE-EXT-"].iter().any(|start| chain.starts_with(start))
}

/// True if the family has anything to be reached at: machines without IPv6 need no ip6tables.
pub fn is_used(snapshot: &Snapshot, family: Family) -> bool {
    let services = snapshot.services.values().flat_map(|service| &service.cluster_ips);
    services.chain(&snapshot.node.ips).any(|ip| family.holds(ip))
}

/// Node ports are open at all addresses.
fn opens_all(settings: &Settings, family: Family) -> bool {
    let NodePorts::Cidrs(cidrs) = &settings.node_ports else { return false };
    cidrs.iter().any(|cidr| cidr.prefix_len() == 0 && family.holds(&cidr.addr()))
}

/// Node ports at 127.0.0.1: IPv4 alone has the sysctl for that (`route_localnet`).
pub fn has_localhost_ports(settings: &Settings, family: Family) -> bool {
    let NodePorts::Cidrs(cidrs) = &settings.node_ports else { return false };
    family == Family::Ip && settings.localhost_node_ports && cidrs.iter().any(|cidr| cidr.contains(&LOCALHOST))
}

pub fn compile(snapshot: &Snapshot, settings: &Settings, family: Family) -> Tables {
    let mut compiler = Compiler { snapshot, settings, family, filter: Table::default(), nat: Table::default() };
    compiler.begin();
    for service in snapshot.services.values() {
        if service.cluster_ips.iter().any(|ip| family.holds(ip)) {
            compiler.service(service);
        }
    }
    compiler.node_ports();
    BTreeMap::from([("filter", compiler.filter), ("nat", compiler.nat)])
}

struct Compiler<'a> {
    snapshot: &'a Snapshot,
    settings: &'a Settings,
    family: Family,
    filter: Table,
    nat: Table,
}

fn comment(text: &str) -> String {
    format!("-m comment --comment \"{text}\"")
}

/// `namespace/name:port`
fn port_name(service: &ServicePort) -> String {
    let key = &service.key;
    let port = if key.port.is_empty() { String::new() } else { format!(":{}", key.port) };
    format!("{}/{}{port}", key.namespace, key.name)
}

/// The first 16 letters of the hash in base32.
fn hash(text: &str) -> String {
    let bytes = Sha256::digest(text.as_bytes());
    let bits = bytes.iter().take(10).fold(0u128, |bits, byte| bits << 8 | u128::from(*byte));
    let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    (0..16).rev().map(|at| char::from(letters[(bits >> (at * 5) & 31) as usize])).collect()
}

fn chain(kind: &str, service: &ServicePort) -> String {
    format!("KUBE-{kind}-{}", hash(&format!("{}{}", port_name(service), service.key.protocol.as_str())))
}

fn endpoint_chain(service: &ServicePort, endpoint: &Endpoint) -> String {
    let address = SocketAddr::new(endpoint.ip, endpoint.port);
    format!("KUBE-SEP-{}", hash(&format!("{}{}{address}", port_name(service), service.key.protocol.as_str())))
}

/// What happens to traffic that no endpoint can take, with the reason.
fn refusal(is_local: bool, usable: &Usable<'_>) -> Option<(&'static str, &'static str)> {
    match (is_local, usable.any) {
        (_, false) => Some(("has no endpoints", "REJECT")),
        (true, true) if usable.local.is_empty() => Some(("has no local endpoints", "DROP")),
        (false, true) if usable.cluster.is_empty() => Some(("has no endpoints", "REJECT")),
        _ => None,
    }
}

impl Compiler<'_> {
    fn rule(table: &mut Table, chain: &str, rule: String) {
        table.chains.entry(chain.to_owned()).or_default().push(rule);
    }

    fn begin(&mut self) {
        let mark = format!("{:#x}", 1u32 << self.settings.masquerade_bit);
        let marked = format!("{mark}/{mark}");
        let new = "-m conntrack --ctstate NEW";
        for name in ["KUBE-SERVICES", "KUBE-EXTERNAL-SERVICES", "KUBE-NODEPORTS", "KUBE-PROXY-FIREWALL"] {
            self.filter.chains.insert(name.into(), Vec::new());
        }
        let forward = vec![
            "-m conntrack --ctstate INVALID -j DROP".into(),
            format!("{} -m mark --mark {marked} -j ACCEPT", comment("kubernetes forwarding rules")),
            format!("{} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT", comment("kubernetes forwarding conntrack rule")),
        ];
        self.filter.chains.insert("KUBE-FORWARD".into(), forward);
        let portals = [("kubernetes service portals", "KUBE-SERVICES"), ("kubernetes load balancer firewall", "KUBE-PROXY-FIREWALL")];
        let outside = ("kubernetes externally-visible service portals", "KUBE-EXTERNAL-SERVICES");
        // Each one is put in front of those before it.
        let of_input = [("kubernetes health check service ports", "KUBE-NODEPORTS"), outside, portals[1]];
        let of_forward = [outside, portals[0], portals[1]];
        let mut jump = |from, (text, to): (&str, &str)| self.filter.jumps.push((from, format!("{new} {} -j {to}", comment(text))));
        of_input.into_iter().for_each(|to| jump("INPUT", to));
        of_forward.into_iter().for_each(|to| jump("FORWARD", to));
        portals.into_iter().for_each(|to| jump("OUTPUT", to));
        self.filter.jumps.push(("FORWARD", format!("{} -j KUBE-FORWARD", comment("kubernetes forwarding rules"))));
        if has_localhost_ports(self.settings, self.family) {
            // Loopback addresses are routed then, and others on the wire must not use that.
            let text = comment("block incoming localnet connections");
            let rule = format!("{text} -d 127.0.0.0/8 ! -s 127.0.0.0/8 -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP");
            self.filter.chains.insert("KUBE-FIREWALL".into(), vec![rule]);
            self.filter.jumps.extend(["INPUT", "OUTPUT"].map(|from| (from, "-j KUBE-FIREWALL".to_owned())));
        }
        let postrouting = vec![
            format!("-m mark ! --mark {marked} -j RETURN"),
            format!("-j MARK --xor-mark {mark}"),
            format!("{} -j MASQUERADE --random-fully", comment("kubernetes service traffic requiring SNAT")),
        ];
        self.nat.chains.insert("KUBE-POSTROUTING".into(), postrouting);
        self.nat.chains.insert("KUBE-MARK-MASQ".into(), vec![format!("-j MARK --or-mark {mark}")]);
        self.nat.chains.insert("KUBE-NODEPORTS".into(), Vec::new());
        let portals = format!("{} -j KUBE-SERVICES", comment("kubernetes service portals"));
        self.nat.jumps = vec![
            ("PREROUTING", portals.clone()),
            ("OUTPUT", portals),
            ("POSTROUTING", format!("{} -j KUBE-POSTROUTING", comment("kubernetes postrouting rules"))),
        ];
    }

    fn node_ports(&mut self) {
        let text = comment("kubernetes service nodeports; NOTE: this must be the last rule in this chain");
        if opens_all(self.settings, self.family) {
            let loopback = if self.family == Family::Ip { "127.0.0.0/8" } else { "::1/128" };
            let except = if has_localhost_ports(self.settings, self.family) { String::new() } else { format!(" ! -d {loopback}") };
            Self::rule(&mut self.nat, "KUBE-SERVICES", format!("{text} -m addrtype --dst-type LOCAL{except} -j KUBE-NODEPORTS"));
            return;
        }
        let localhost = has_localhost_ports(self.settings, self.family).then_some(LOCALHOST);
        for ip in node_port_ips(self.snapshot, self.settings).filter(|ip| self.family.holds(ip)).chain(localhost) {
            Self::rule(&mut self.nat, "KUBE-SERVICES", format!("{text} -d {ip} -j KUBE-NODEPORTS"));
        }
    }

    /// Matches for traffic of pods and for all other traffic.
    fn pod_traffic(&self) -> Option<(String, String)> {
        let cidr = |cidrs: &[IpNet]| {
            let own = cidrs.iter().find(|cidr| self.family.holds(&cidr.addr()))?.trunc();
            Some((format!("-s {own}"), format!("! -s {own}")))
        };
        match &self.settings.local_traffic {
            LocalTraffic::Cidrs(list) => cidr(list),
            LocalTraffic::NodeCidrs => cidr(&self.snapshot.node.pod_cidrs),
            LocalTraffic::Bridge(name) => Some((format!("-i {name}"), format!("! -i {name}"))),
            LocalTraffic::InterfacePrefix(prefix) => Some((format!("-i {prefix}+"), format!("! -i {prefix}+"))),
            LocalTraffic::Unknown => None,
        }
    }

    fn service(&mut self, service: &ServicePort) {
        let family = self.family;
        let endpoints = self.snapshot.endpoints_of(&service.key).iter().filter(move |endpoint| family.holds(&endpoint.ip));
        let usable = usable(service, endpoints, &self.snapshot.node);
        let (name, cluster, local) = (port_name(service), chain("SVC", service), chain("SVL", service));
        let protocol = service.key.protocol.as_str();
        let own = |ips: &[IpAddr]| ips.iter().copied().filter(|ip| family.holds(ip)).collect::<Vec<_>>();
        let (cluster_ips, external_ips) = (own(&service.cluster_ips), own(&service.external_ips));
        let at = |ip: &IpAddr| format!("-m {protocol} -p {protocol} -d {ip} --dport {}", service.port);
        let internal = if service.internal_local { &local } else { &cluster };
        for ip in &cluster_ips {
            match refusal(service.internal_local, &usable) {
                Some(why) => self.refuse("KUBE-SERVICES", &name, why, &at(ip), protocol),
                None => {
                    Self::rule(
                        &mut self.nat,
                        "KUBE-SERVICES",
                        format!("{} {} -j {internal}", comment(&format!("{name} cluster IP")), at(ip)),
                    );
                }
            }
        }
        let balancers = own(&service.load_balancer_ips);
        let is_external = service.node_port != 0 || !external_ips.is_empty() || !balancers.is_empty();
        if is_external {
            self.external(service, &usable, &external_ips, &balancers);
        }
        let masquerade = self.masquerade(&name, &cluster_ips, &at);
        if !usable.cluster.is_empty() && (!service.internal_local || is_external) {
            let rules = if service.internal_local { Vec::new() } else { masquerade.clone() };
            self.choice(&cluster, service, &usable.cluster, rules);
        }
        if !usable.local.is_empty() && (service.internal_local || (service.external_local && is_external)) {
            self.choice(&local, service, &usable.local, if service.internal_local { masquerade } else { Vec::new() });
        }
    }

    fn refuse(&mut self, chain: &str, name: &str, (text, target): (&str, &str), at: &str, protocol: &str) {
        // A reset is heard at once, also by programs of this node.
        let how = if (target, protocol) == ("REJECT", "tcp") { " --reject-with tcp-reset" } else { "" };
        Self::rule(&mut self.filter, chain, format!("{} {at} -j {target}{how}", comment(&format!("{name} {text}"))));
    }

    /// Hides the source of what did not come from pods, so that the answer comes back through this node.
    fn masquerade(&self, name: &str, cluster_ips: &[IpAddr], at: &dyn Fn(&IpAddr) -> String) -> Vec<String> {
        let unless = match (self.pod_traffic(), self.settings.masquerade_all) {
            (_, true) => String::new(),
            (Some((_, others)), false) => format!(" {others}"),
            (None, false) => return Vec::new(),
        };
        let text = comment(&format!("{name} cluster IP"));
        cluster_ips.iter().map(|ip| format!("{text} {}{unless} -j KUBE-MARK-MASQ", at(ip))).collect()
    }

    /// What comes in by external addresses and node ports.
    fn external(&mut self, service: &ServicePort, usable: &Usable<'_>, external_ips: &[IpAddr], balancers: &[IpAddr]) {
        let (name, protocol) = (port_name(service), service.key.protocol.as_str());
        let (outside, firewall) = (chain("EXT", service), chain("FW", service));
        let at = |ip: &IpAddr| format!("-m {protocol} -p {protocol} -d {ip} --dport {}", service.port);
        let refusal = refusal(service.external_local, usable);
        // With policy Local and no endpoint here, pods and the node itself still reach the others.
        let is_reachable = !usable.cluster.is_empty() || !usable.local.is_empty();
        let has_firewall = !service.source_ranges.is_empty();
        let of_balancers = balancers.iter().map(|ip| (ip, "loadbalancer IP", if has_firewall { &firewall } else { &outside }));
        for (ip, text, target) in external_ips.iter().map(|ip| (ip, "external IP", &outside)).chain(of_balancers) {
            if is_reachable {
                Self::rule(&mut self.nat, "KUBE-SERVICES", format!("{} {} -j {target}", comment(&format!("{name} {text}")), at(ip)));
            }
            if let Some(why) = refusal {
                self.refuse("KUBE-EXTERNAL-SERVICES", &name, why, &at(ip), protocol);
            }
        }
        if service.node_port != 0 {
            let port = format!("-m {protocol} -p {protocol} --dport {}", service.node_port);
            if is_reachable {
                Self::rule(&mut self.nat, "KUBE-NODEPORTS", format!("{} {port} -j {outside}", comment(&name)));
            }
            if let Some(why) = refusal {
                self.refuse("KUBE-EXTERNAL-SERVICES", &name, why, &format!("-m addrtype --dst-type LOCAL {port}"), protocol);
            }
        }
        if service.health_port != 0 {
            let text = comment(&format!("{name} health check node port"));
            Self::rule(&mut self.filter, "KUBE-NODEPORTS", format!("{text} -m tcp -p tcp --dport {} -j ACCEPT", service.health_port));
        }
        if !is_reachable {
            return;
        }
        if has_firewall && !balancers.is_empty() {
            self.firewall(service, balancers, &at);
        }
        let rules = self.outside(service, usable);
        self.nat.chains.insert(outside, rules);
    }

    /// Where traffic from outside goes, by the policy for it.
    fn outside(&self, service: &ServicePort, usable: &Usable<'_>) -> Vec<String> {
        let (name, cluster) = (port_name(service), chain("SVC", service));
        let about = |text: &str| comment(&format!("{text} for {name} external destinations"));
        if !service.external_local {
            return vec![format!("{} -j KUBE-MARK-MASQ", about("masquerade traffic")), format!("-j {cluster}")];
        }
        let mut rules = Vec::new();
        if !usable.cluster.is_empty() {
            rules.extend(self.pod_traffic().map(|(from, _)| format!("{} {from} -j {cluster}", about("pod traffic"))));
            let local = "-m addrtype --src-type LOCAL";
            rules.push(format!("{} {local} -j KUBE-MARK-MASQ", about("masquerade LOCAL traffic")));
            rules.push(format!("{} {local} -j {cluster}", about("route LOCAL traffic")));
        }
        if !usable.local.is_empty() {
            rules.push(format!("-j {}", chain("SVL", service)));
        }
        rules
    }

    /// Who may use a load balancer: what is not led on here is dropped in the filter.
    fn firewall(&mut self, service: &ServicePort, balancers: &[IpAddr], at: &dyn Fn(&IpAddr) -> String) {
        let (name, outside, chain) = (port_name(service), chain("EXT", service), chain("FW", service));
        let ranges: Vec<&IpNet> = service.source_ranges.iter().filter(|range| self.family.holds(&range.addr())).collect();
        let mut sources: Vec<String> = ranges.iter().map(|range| range.trunc().to_string()).collect();
        // The node may; from the node the source can be the load balancer's own address.
        if self.snapshot.node.ips.iter().any(|ip| ranges.iter().any(|range| range.contains(ip))) {
            sources.extend(balancers.iter().map(IpAddr::to_string));
        }
        let text = comment(&format!("{name} loadbalancer IP"));
        let mut rules: Vec<String> = sources.iter().map(|source| format!("{text} -s {source} -j {outside}")).collect();
        rules.push(comment(&format!("other traffic to {name} will be dropped by KUBE-PROXY-FIREWALL")));
        for ip in balancers {
            let text = comment(&format!("{name} traffic not accepted by {chain}"));
            Self::rule(&mut self.filter, "KUBE-PROXY-FIREWALL", format!("{text} {} -j DROP", at(ip)));
        }
        self.nat.chains.insert(chain, rules);
    }

    /// A chain that draws one of the endpoints, and theirs.
    fn choice(&mut self, chain: &str, service: &ServicePort, endpoints: &[&Endpoint], mut rules: Vec<String>) {
        let (name, protocol) = (port_name(service), service.key.protocol.as_str());
        if let Some(seconds) = service.affinity_secs {
            rules.extend(endpoints.iter().map(|endpoint| {
                let target = endpoint_chain(service, endpoint);
                format!("{} -m recent --name {target} --rcheck --seconds {seconds} --reap -j {target}", comment(&name))
            }));
        }
        for (at, endpoint) in endpoints.iter().enumerate() {
            let (target, address) = (endpoint_chain(service, endpoint), SocketAddr::new(endpoint.ip, endpoint.port));
            let left = endpoints.len() - at;
            let share =
                if left == 1 { String::new() } else { format!(" -m statistic --mode random --probability {:.10}", 1.0 / left as f64) };
            rules.push(format!("{}{share} -j {target}", comment(&format!("{name} -> {address}"))));
            let remember = if service.affinity_secs.is_some() { format!(" -m recent --name {target} --set") } else { String::new() };
            let own = vec![
                // A pod that reaches itself through its service must not see itself as the client.
                format!("{} -s {} -j KUBE-MARK-MASQ", comment(&name), endpoint.ip),
                format!("{}{remember} -m {protocol} -p {protocol} -j DNAT --to-destination {address}", comment(&name)),
            ];
            self.nat.chains.insert(target, own);
        }
        self.nat.chains.insert(chain.to_owned(), rules);
    }
}

#[cfg(test)]
mod tests;
