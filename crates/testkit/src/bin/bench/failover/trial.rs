//! One failure of one node, measured from the LAN under steady requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use testkit::failover::{CONTROL_PLANES, Fault, Lab, NODE_PORT, TIMEOUT, name};
use testkit::host::output;
use testkit::wait;

use super::{API_VIP, LOAD_BALANCER};

/// With their targets in seconds.
pub const ROWS: [(&str, f64); 8] = [
    ("Service", 3.0),
    ("ingress", 3.0),
    ("controllers", 5.0),
    ("API VIP", 5.0),
    ("kubectl", 5.0),
    ("LoadBalancer", 5.0),
    ("Deployment", 30.0),
    ("StatefulSet", 30.0),
];
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";

pub struct Trial<'a> {
    pub lab: &'a Lab,
    pub victim: usize,
    pub has_vips: bool,
    pub limit: Duration,
}

/// Starts a request at each interval until `done`. Returns when the first one after the last failure had completed.
fn outage(start: Instant, interval_ms: u64, done: &AtomicBool, request: &(dyn Fn() -> Result<()> + Sync)) -> f64 {
    let results = Mutex::new(Vec::new());
    scope(|threads| {
        while !done.load(Ordering::Relaxed) {
            threads.spawn(|| {
                let result = (start.elapsed(), request().is_ok(), start.elapsed());
                results.lock().push(result);
            });
            sleep(Duration::from_millis(interval_ms));
        }
    });
    let mut results = results.into_inner();
    results.sort();
    let next = results.iter().rposition(|(_, is_ok, _)| !is_ok).map_or(0, |last| last + 1);
    results.get(next).map_or(f64::INFINITY, |(.., end)| end.as_secs_f64())
}

impl Trial<'_> {
    fn survivor(&self) -> usize {
        (self.victim + 1) % CONTROL_PLANES
    }

    fn is_control_plane(&self) -> bool {
        self.victim < CONTROL_PLANES
    }

    /// The worst case: it leads etcd, the scheduler and the controllers, and holds both virtual IPs.
    pub fn give_victim_every_role(&self) -> Result<()> {
        let victim = name(self.victim);
        if self.is_control_plane() {
            wait::until(Duration::from_secs(60), "etcd's leader moves", || self.move_etcd_leader())?;
            // Their identities are random, so the election is repeated until the victim wins.
            self.steer("kube-scheduler", "")?;
            self.steer("kube-controller-manager", "")?;
            self.kubectl()?;
        }
        if self.has_vips {
            self.steer(&format!("oxikube-vip-{LOAD_BALANCER}"), &victim)?;
            self.is_control_plane().then(|| self.steer("oxikube-api-vip", &victim)).transpose()?;
        }
        // The fault must fall anywhere between two heartbeats.
        sleep(Duration::from_millis(rand::random_range(2000..4000)));
        Ok(())
    }

    fn steer(&self, lease: &str, identity: &str) -> Result<()> {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{lease}");
        wait::closely(Duration::from_secs(180), lease, || {
            let holder = self.lab.call(0, "GET", &path, &Value::Null)?["spec"]["holderIdentity"].to_string();
            if !holder.contains(&name(self.victim)) {
                self.lab.call(0, "PATCH", &path, &json!({"spec": {"holderIdentity": identity}}))?;
                sleep(Duration::from_millis(1200));
                anyhow::bail!("{holder} holds it");
            }
            Ok(())
        })
    }

    fn move_etcd_leader(&self) -> Result<()> {
        let first = &self.lab.nodes[0];
        let endpoints: Vec<_> =
            self.lab.nodes[..CONTROL_PLANES].iter().map(|node| format!("https://{}:2379", node.host.address())).collect();
        let files = [("cacert", "ca.crt"), ("cert", "healthcheck-client.crt"), ("key", "healthcheck-client.key")];
        let tls = files.map(|(flag, file)| format!("--{flag}={}", first.host.path("config/pki/etcd").join(file).display()));
        let etcdctl =
            |words: [&str; 2]| output(first.oxikube("etcdctl").args(&tls).args(["--endpoints", &endpoints.join(",")]).args(words));
        let members = etcdctl(["member", "list"])?;
        let found = members.lines().find_map(|line| line.split_once(&format!(", started, {},", name(self.victim))));
        etcdctl(["move-leader", found.with_context(|| members.clone())?.0]).map(drop)
    }

    /// Our kubectl on another host, told to use the victim.
    fn kubectl(&self) -> Result<()> {
        let (victim, client) = (&self.lab.nodes[self.victim], &self.lab.nodes[CONTROL_PLANES]);
        let (path, text) = (client.host.path("victim.conf"), std::fs::read_to_string(victim.kubeconfig())?);
        std::fs::write(&path, text.replace(API_VIP, victim.host.address()))?;
        output(client.oxikube("kubectl").env("KUBECONFIG", path).env("HOME", client.host.folder()).args(["get", "namespaces"])).map(drop)
    }

    /// Succeeds once a controller has created a pod and the scheduler has judged it.
    fn canary(&self, name: &str) -> Result<()> {
        let spec = json!({"nodeSelector": {"no": "node"}, "containers": [{"name": "main", "image": "none"}]});
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": spec});
        let set = json!({"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"app": name}}, "template": template}});
        // It exists from the first success on.
        _ = self.lab.call_at(self.lab.nodes[self.survivor()].host.address(), TIMEOUT, "POST", REPLICA_SETS, &set);
        ensure!(self.lab.pods(self.survivor(), &format!("app={name}"))?.iter().any(|pod| pod["status"]["conditions"].is_array()));
        Ok(())
    }

    fn has_moved(&self, selector: &str) -> Result<()> {
        sleep(self.limit / 400);
        self.lab.apply_resets()?;
        ensure!(self.lab.placement(self.survivor(), selector)?.iter().any(|node| *node != name(self.victim)));
        Ok(())
    }

    /// Seconds for each of [`ROWS`]: `None` if it does not apply, and infinite if it did not recover within the limit.
    pub fn run(&self, fault: Fault) -> Result<[Option<f64>; ROWS.len()]> {
        let (lab, done, canary) = (self.lab, AtomicBool::new(false), format!("canary-{}", rand::random::<u32>()));
        let (host, is_control_plane, start) = (lab.nodes[self.survivor()].host.address(), self.is_control_plane(), wait::now());
        lab.inject(self.victim, fault)?;
        let first =
            |check: &dyn Fn() -> Result<()>| wait::closely(self.limit, "", check).map_or(f64::INFINITY, |()| start.elapsed().as_secs_f64());
        let read_at_vip = || lab.call_at(API_VIP, TIMEOUT, "GET", "/api/v1/namespaces/default", &Value::Null).map(drop);
        let times = scope(|threads| {
            let rows = [
                threads.spawn(|| Some(outage(start, 40, &done, &|| lab.fetch(host, NODE_PORT)))),
                threads.spawn(|| Some(outage(start, 40, &done, &|| lab.fetch(host, 80)))),
                threads.spawn(|| is_control_plane.then(|| first(&|| self.canary(&canary)))),
                threads.spawn(|| (is_control_plane && self.has_vips).then(|| outage(start, 100, &done, &read_at_vip))),
                threads.spawn(|| is_control_plane.then(|| first(&|| self.kubectl()))),
                threads.spawn(|| self.has_vips.then(|| outage(start, 100, &done, &|| lab.fetch(LOAD_BALANCER, 8080)))),
                threads.spawn(|| Some(first(&|| self.has_moved("app=stateless")))),
                threads.spawn(|| Some(first(&|| self.has_moved("app=writer"))).inspect(|_| done.store(true, Ordering::Relaxed))),
            ];
            rows.map(|row| row.join().expect("a measurement does not panic"))
        });
        let cells: Vec<_> = ROWS.iter().zip(times).filter_map(|((row, _), time)| Some(format!("{row} {:.1}", time?))).collect();
        println!("{} {fault:?}: {}", name(self.victim), cells.join(", "));
        is_control_plane.then(|| lab.call(self.survivor(), "DELETE", &format!("{REPLICA_SETS}/{canary}"), &Value::Null)).transpose()?;
        lab.writers().map(|_| times)
    }
}
