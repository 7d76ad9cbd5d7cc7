//! An HA cluster with a workload, whose nodes can be made to fail. Node `n` has the address `n + 1` on the LAN.

mod watchdog;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use parking_lot::Mutex;
use rustix::process::Signal;
use serde_json::{Value, json};

use self::watchdog::Watchdog;
use crate::host::output;
use crate::lan::Lans;
use crate::{Cluster, TestHost, wait};

pub const CONTROL_PLANES: usize = 3;
pub const NODE_PORT: u16 = 30080;
/// Shorter than TCP's first retransmission, which would hide a lost SYN.
pub const TIMEOUT: Duration = Duration::from_millis(900);
const PODS: &str = "/api/v1/namespaces/default/pods";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    PowerLoss,
    LinkLoss,
    CannotSend,
    CannotReceive,
    /// Every process stands still, and the kernel keeps answering.
    Frozen,
}

pub struct Lab {
    pub nodes: Vec<Cluster>,
    pub lans: Lans,
    watchdogs: Vec<Watchdog>,
    powered_off: Mutex<BTreeSet<usize>>,
    shared: tempfile::TempDir,
    tls: Arc<rustls::ClientConfig>,
}

pub fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

fn admin_tls(first: &Cluster) -> Result<Arc<rustls::ClientConfig>> {
    let config = yaml::value(&std::fs::read_to_string(first.kubeconfig())?)?;
    let pem = |pointer: &str| -> Result<String> {
        let text = config.pointer(pointer).and_then(Value::as_str).with_context(|| format!("admin.conf has no {pointer}"))?;
        Ok(String::from_utf8(base64::engine::general_purpose::STANDARD.decode(text)?)?)
    };
    let (certificate, key) = (pem("/users/0/user/client-certificate-data")?, pem("/users/0/user/client-key-data")?);
    Ok(Arc::new(pki::tls::client_config(&pem("/clusters/0/cluster/certificate-authority-data")?, Some((&certificate, &key)))?))
}

/// Returns the body of a 2xx response.
fn exchange(mut stream: impl Read + Write, method: &str, path: &str, body: &str) -> Result<String> {
    let media = if method == "PATCH" { "merge-patch+json" } else { "json" };
    let head = format!("{method} {path} HTTP/1.0\r\nHost: web\r\nContent-Type: application/{media}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    let read = stream.read_to_string(&mut response);
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.get(9..10) == Some("2") => Ok(body.to_owned()),
        _ => bail!("{method} {path}: {read:?} {response}"),
    }
}

impl Lab {
    /// `cluster_flags` go to `up`, and `node_flags` to every node.
    pub fn start(binary: &Path, count: u8, cluster_flags: &[&str], node_flags: &[&str]) -> Result<Self> {
        let (lans, mut nodes, mut watchdogs) = (Lans::new(1)?, Vec::<Cluster>::new(), Vec::new());
        for number in 1..=count {
            let node = Cluster::on(TestHost::on_lan(&format!("fo{number}"), &lans, 0, number)?, binary);
            watchdogs.push(Watchdog::listen(&node.host.path("watchdog"))?);
            let (watchdog, is_control_plane) =
                (format!("--watchdog-device={}", node.host.path("watchdog").display()), nodes.len() < CONTROL_PLANES);
            let flags: Vec<&str> =
                node_flags.iter().copied().chain([watchdog.as_str()]).chain(is_control_plane.then_some("--ingress")).collect();
            if let Some(first) = nodes.first() {
                let line = output(first.oxikube("token").args(is_control_plane.then_some("--control-plane")).args(first.place()))?;
                let mut join = node.oxikube("join");
                join.args(line.split_whitespace().skip(2)).args(node.place()).args(flags).args(["--node-name", &name(nodes.len())]);
                output(&mut join).with_context(|| node.log_tail(40))?;
            } else {
                node.start(&[cluster_flags, &flags].concat())?;
            }
            nodes.push(node);
        }
        let lab = Self { tls: admin_tls(&nodes[0])?, nodes, lans, watchdogs, powered_off: Mutex::default(), shared: tempfile::tempdir()? };
        lab.call(0, "PATCH", "/api/v1/nodes/node-1", &json!({"metadata": {"labels": {"victim": ""}}}))?;
        lab.nodes[0].apply(&include_str!("workload.yaml").replace("SHARED", &lab.shared.path().display().to_string()))?;
        Ok(lab)
    }

    fn connect(&self, host: &str, port: u16, timeout: Duration) -> Result<TcpStream> {
        let stream = self.lans.enter(|| Ok(TcpStream::connect_timeout(&SocketAddr::new(host.parse()?, port), timeout)?))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// One HTTP request from the LAN, on a new connection.
    pub fn fetch(&self, host: &str, port: u16) -> Result<()> {
        exchange(self.connect(host, port, TIMEOUT)?, "GET", "/", "").map(drop)
    }

    pub fn call_at(&self, host: &str, timeout: Duration, method: &str, path: &str, body: &Value) -> Result<Value> {
        let session = rustls::ClientConnection::new(self.tls.clone(), host.to_owned().try_into()?)?;
        let stream = rustls::StreamOwned::new(session, self.connect(host, 6443, timeout)?);
        Ok(serde_json::from_str(&exchange(stream, method, path, &if body.is_null() { String::new() } else { body.to_string() })?)?)
    }

    /// An API request to one control plane. It costs far less CPU than kubectl.
    pub fn call(&self, node: usize, method: &str, path: &str, body: &Value) -> Result<Value> {
        self.call_at(self.nodes[node].host.address(), Duration::from_secs(15), method, path, body)
    }

    pub fn list(&self, node: usize, path: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.call(node, "GET", path, &Value::Null)?["items"].take())?)
    }

    pub fn pods(&self, node: usize, selector: &str) -> Result<Vec<Value>> {
        self.list(node, &format!("{PODS}?labelSelector={selector}"))
    }

    /// The nodes on which the selected pods are ready.
    pub fn placement(&self, node: usize, selector: &str) -> Result<Vec<String>> {
        let is_ready = |pod: &&Value| {
            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            pod["metadata"]["deletionTimestamp"].is_null() && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
        };
        Ok(self
            .pods(node, selector)?
            .iter()
            .filter(is_ready)
            .filter_map(|pod| Some(pod["spec"]["nodeName"].as_str()?.to_owned()))
            .collect())
    }

    /// Waits until every node is untainted and serves, and the movable pods are on `victim`.
    pub fn prepare(&self, victim: usize) -> Result<()> {
        wait::until(Duration::from_secs(150), "the cluster is healthy", || {
            for node in 0..self.nodes.len() {
                let label = json!({"metadata": {"labels": {"victim": (node == victim).then_some("")}}});
                let taints = &self.call(0, "PATCH", &format!("/api/v1/nodes/{}", name(node)), &label)?["spec"]["taints"];
                ensure!(taints.as_array().is_none_or(Vec::is_empty), "{} has {taints}", name(node));
            }
            for pod in self.pods(0, "moves")?.iter().filter(|pod| pod["spec"]["nodeName"].as_str().is_some_and(|node| node != name(victim)))
            {
                self.call(0, "DELETE", &format!("{PODS}/{}", pod["metadata"]["name"].as_str().unwrap_or_default()), &Value::Null)?;
            }
            let (web, movable) = (self.placement(0, "app=web")?, self.placement(0, "moves")?);
            ensure!(web.len() == self.nodes.len() && movable == [name(victim), name(victim)], "ready on {web:?} and {movable:?}");
            self.nodes.iter().try_for_each(|node| (0..12).try_for_each(|_| self.fetch(node.host.address(), NODE_PORT)))
        })
    }

    /// Waits until the heartbeat of each node contains `text`.
    pub fn wait_for_heartbeats(&self, text: &str) -> Result<()> {
        wait::until(Duration::from_secs(60), text, || {
            self.list(0, "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases")?.iter().try_for_each(|lease| {
                let record = lease["metadata"]["annotations"]["oxikube.io/fencing"].as_str().unwrap_or_default();
                ensure!(record.contains(text), "{}: {record}", lease["metadata"]["name"]);
                Ok(())
            })
        })
    }

    /// Drops the frames that enter (`prerouting`) or leave (`postrouting`) the switch and match `rule`.
    pub fn drop_frames(&self, hook: &str, rule: &str) -> Result<()> {
        self.lans.nft(&format!("table bridge faults {{ chain {hook} {{ type filter hook {hook} priority 0; {rule} drop; }}; }}"))
    }

    pub fn inject(&self, node: usize, fault: Fault) -> Result<()> {
        for (hook, side, one_way) in [("prerouting", "iifname", Fault::CannotSend), ("postrouting", "oifname", Fault::CannotReceive)] {
            if [Fault::PowerLoss, Fault::LinkLoss, one_way].contains(&fault) {
                self.drop_frames(hook, &format!("{side} \"port0-{}\"", node + 1))?;
            }
        }
        match fault {
            Fault::PowerLoss if self.powered_off.lock().insert(node) => self.nodes[node].host.power_off()?,
            Fault::Frozen => self.nodes[node].host.signal(Signal::STOP),
            _ => {}
        }
        Ok(())
    }

    /// Powers off the nodes whose watchdog has expired, and returns all that are off. Call it often during a fault.
    pub fn apply_resets(&self) -> Result<Vec<usize>> {
        (0..self.nodes.len()).filter(|node| self.watchdogs[*node].take_fired()).try_for_each(|node| self.inject(node, Fault::PowerLoss))?;
        Ok(self.powered_off.lock().iter().copied().collect())
    }

    /// Ends all network faults, and boots the nodes that are off.
    pub fn heal(&mut self) -> Result<()> {
        let off = std::mem::take(self.powered_off.get_mut());
        for node in &off {
            let host = &mut self.nodes[*node].host;
            let (run, address) = (host.path("run"), host.address().to_owned());
            host.reboot(&run, 24, &Lans::gateway(0), &address)?;
        }
        self.lans.nft("table bridge faults; delete table bridge faults")?;
        off.into_iter().try_for_each(|node| self.boot(node, &[]))
    }

    pub fn boot(&self, node: usize, flags: &[&str]) -> Result<()> {
        let (command, node) = (if node < CONTROL_PLANES { "up" } else { "join" }, &self.nodes[node]);
        output(node.oxikube(command).args(node.place()).args(flags)).map(drop).with_context(|| node.log_tail(40))
    }

    /// Fails if a StatefulSet pod wrote after its successor had. Returns the number of pods that have written.
    pub fn writers(&self) -> Result<usize> {
        let log = std::fs::read_to_string(self.shared.path().join("log"))?;
        let mut turns: Vec<&str> = log.split_inclusive('\n').filter(|line| line.ends_with('\n')).collect();
        turns.dedup();
        ensure!(turns.iter().collect::<BTreeSet<_>>().len() == turns.len(), "two writers: {turns:?}");
        Ok(turns.len())
    }

    /// How many lines of all nodes' logs contain `text`.
    pub fn logged(&self, text: &str) -> usize {
        self.nodes.iter().map(|node| node.log_tail(usize::MAX).matches(text).count()).sum()
    }

    pub fn logs(&self) -> String {
        self.nodes.iter().enumerate().map(|(index, node)| format!("--- {}\n{}\n", name(index), node.log_tail(25))).collect()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for error in self.nodes.iter().filter_map(|node| node.host.power_off().err()) {
            eprintln!("{error:#}");
        }
    }
}
