//! Virtual IPs as a LAN host sees them: the API, Services of both traffic policies and IP families, and an address for each Gateway.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testkit::host::{fails_with, output};
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

const LIMIT: Duration = Duration::from_secs(120);
const API: &str = "198.19.0.210";
const SETTINGS: [&str; 6] = [
    "--api-vip",
    API,
    "--load-balancer-pool=198.19.0.211-198.19.0.220,fd19::ff00/120",
    "--pod-network-cidr=10.244.0.0/16,fd00:244::/56",
    "--service-cidr=10.96.0.0/16,fd00:96::/112",
    "--ingress",
];
/// Responds with the pod's name and the client's address.
const SERVER: &str = r#"mkdir -p /www/cgi-bin; printf '#!/bin/sh\necho; echo $(hostname) $REMOTE_ADDR' >/www/cgi-bin/index.cgi
chmod +x /www/cgi-bin/index.cgi; exec httpd -f -h /www"#;
/// Pods and their nodes.
const PODS: [(&str, &str); 3] = [("one", "node-1"), ("two", "worker"), ("three", "worker")];

struct Site {
    plane: Cluster,
    worker: Cluster,
    client: TestHost,
}

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let host = |name, number| TestHost::on_lan(name, &lans, 0, number);
    let site =
        Site { plane: Cluster::on(host("vipcp", 1)?, binary), worker: Cluster::on(host("vipwo", 2)?, binary), client: host("vipcl", 3)? };
    fails_with(site.plane.start(&["--api-vip=198.19.0.1"]), "must be unused")?;
    let printed = site.plane.start(&SETTINGS)?;
    let join = printed.lines().find_map(|line| line.trim().strip_prefix("oxikube join ")).context("no join command")?;
    output(site.worker.oxikube("join").args(join.split(' ')).args(site.worker.place()).arg("--node-name=worker"))?;
    for (name, node) in PODS {
        let container = json!({"name": "main", "image": "oxikube.io/busybox:1", "command": ["sh", "-c", SERVER]});
        let spec = json!({"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]});
        site.plane.apply(
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"on": node}}, "spec": spec}).to_string(),
        )?;
    }
    site.api().context("the API's address")?;
    site.local_policy().context("externalTrafficPolicy: Local")?;
    site.gateways().context("Gateways")?;
    site.failures(&lans).context("failures")
}

impl Site {
    fn curl(&self, arguments: &[&str]) -> Result<String> {
        output(self.client.command("curl").args(["-sS", "--connect-timeout", "2", "-m", "20"]).args(arguments))
    }

    fn responds(&self, arguments: &[&str], expected: &str) -> Result<String> {
        wait::until(LIMIT, expected, || {
            let page = self.curl(arguments)?;
            ensure!(page.starts_with(expected), "{arguments:?}: {page}");
            Ok(page)
        })
    }

    fn apply(&self, kind: &str, name: &str, spec: Value) -> Result<String> {
        let version = if kind == "Service" { "v1" } else { "gateway.networking.k8s.io/v1" };
        self.plane.apply(&json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string())
    }

    /// It gets the pool's first address of each family.
    fn balancer(&self, node: &str, policy: &str, affinity: &str) -> Result<String> {
        let spec = json!({"type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack", "selector": {"on": node}, "ports": [{"port": 80}],
            "externalTrafficPolicy": policy, "sessionAffinity": affinity});
        self.apply("Service", "web", spec)
    }

    fn api(&self) -> Result<()> {
        let ca = self.client.path("ca.crt").display().to_string();
        std::fs::write(&ca, self.plane.jsonpath(&["configmap", "kube-root-ca.crt"], r"{.data.ca\.crt}")?)?;
        self.responds(&["--cacert", &ca, &format!("https://{API}:6443/readyz")], "ok")?;
        ensure!(self.curl(&["-k", &format!("https://{API}:10250")]).is_err(), "the virtual IP exposes the kubelet");
        for (verb, name) in [("replace", "oxikube-api-vip"), ("create", "kube-scheduler")] {
            let lease =
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name, "namespace": "kube-system"}});
            fails_with(
                self.plane.kubectl_with(&[verb, "-f-", "--as=system:node:worker", "--as-group=system:nodes"], &lease.to_string()),
                "forbidden",
            )?;
        }
        Ok(())
    }

    fn local_policy(&self) -> Result<()> {
        for (node, pod) in [("node-1", "one"), ("worker", "two")] {
            self.balancer(node, "Local", "None")?;
            for (address, client) in [("198.19.0.211", "198.19.0.3"), ("[fd19::ff00]", "fd19::3")] {
                let page = self.responds(&[&format!("http://{address}")], pod)?;
                ensure!(page.contains(client), "the client's address was lost: {page}");
            }
        }
        for (affinity, expected) in [("ClientIP", 1), ("None", 2)] {
            self.balancer("worker", "Local", affinity)?;
            wait::until(LIMIT, affinity, || {
                let pages = self.curl(&["198.19.0.211/?[1-15]"])?;
                ensure!(pages.lines().collect::<BTreeSet<_>>().len() == expected, "{pages}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Both have the same ports and host, but their own backend and certificate.
    fn gateways(&self) -> Result<()> {
        let all = [("node-1", "one", "198.19.0.215"), ("worker", "two", "198.19.0.216")];
        let file = |name: &str, extension| self.client.path(&format!("{name}.{extension}")).display().to_string();
        for (name, _, address) in all {
            let (certificate, key) =
                pki::authority::self_signed(&pki::Leaf::server(name, vec!["a.test".into()], Vec::new()), 1, base::clock::now())?;
            std::fs::write(file(name, "crt"), certificate).and(std::fs::write(file(name, "key"), key.to_pem()))?;
            self.plane.kubectl(&["create", "secret", "tls", name, "--cert", &file(name, "crt"), "--key", &file(name, "key")])?;
            self.apply("Service", name, json!({"selector": {"on": name}, "ports": [{"port": 80}]}))?;
            let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80},
                {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": name}]}}]);
            self.apply("Gateway", name, json!({"gatewayClassName": "oxikube", "addresses": [{"value": address}], "listeners": listeners}))?;
            self.apply(
                "HTTPRoute",
                name,
                json!({"parentRefs": [{"name": name}], "rules": [{"backendRefs": [{"name": name, "port": 80}]}]}),
            )?;
        }
        for (name, pod, address) in all {
            self.plane.wait_value(&["gateway", name], "{.status.addresses[0].value}", address, 120)?;
            self.responds(&[&format!("http://[{}]", self.plane.jsonpath(&["gateway", name], "{.status.addresses[1].value}")?)], pod)?;
            self.responds(&["--cacert", &file(name, "crt"), "--resolve", &format!("a.test:443:{address}"), "https://a.test"], pod)?;
        }
        ensure!(self.curl(&[self.plane.host.address()])?.contains("no rule matches"), "a Gateway is served on the node's address");
        self.plane.kubectl(&["delete", "gateways", "--all"])?;
        wait::until(LIMIT, "the addresses are released", || {
            let names = self.plane.kubectl(&["get", "services,leases", "-n", "kube-system", "-o", "name"])?;
            ensure!(!names.contains("gateway-") && !names.contains("198.19.0.215"), "{names}");
            Ok(())
        })
    }

    fn failures(&self, lans: &Lans) -> Result<()> {
        self.plane.kill()?;
        // Longer than the Lease lasts.
        std::thread::sleep(Duration::from_secs(4));
        output(self.client.command("ip").args(["neighbour", "flush", "dev", "eth0"]))?;
        self.responds(&["198.19.0.211"], "two").context("without a control plane")?;
        self.plane.start(&[])?;
        self.balancer("node-1", "Cluster", "None")?;
        self.responds(&["198.19.0.211"], "one")?;
        lans.nft("table bridge cut { chain out { type filter hook forward priority 0; oifname \"port0-2\" drop; }; }")?;
        self.responds(&["198.19.0.211"], "one")?;
        self.responds(&["http://[fd19::ff00]"], "one")?;
        lans.nft("delete table bridge cut")?;
        self.plane.down()?;
        ensure!(!output(self.plane.host.command("nft").arg("list tables"))?.contains("oxikube-vip"), "`down` left the table");
        Ok(())
    }
}
