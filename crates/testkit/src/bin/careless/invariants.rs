//! What must hold after every command and every step.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use testkit::wait;

use crate::api::{self, Api, LEASES, NODES, SECRETS};
use crate::model::{DATA, FOREIGN, Host, Role, World};

/// Allows for a leader election or a slow response after a command has reported success.
const READY_GRACE: Duration = Duration::from_secs(30);
/// Longer than the interval at which a kubelet renews its Lease.
const OBSERVATION: Duration = Duration::from_secs(14);

#[derive(Clone, Copy, Debug)]
pub enum Invariant {
    Durable,
    Foreign,
    OneCluster,
    Refusal,
    Ready,
    Undisturbed,
    Recoverable,
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Durable => "data lost",
            Self::Foreign => "foreign file touched",
            Self::OneCluster => "split brain",
            Self::Refusal => "refusal with effects",
            Self::Ready => "false ready",
            Self::Undisturbed => "outage",
            Self::Recoverable => "stuck",
        })
    }
}

fn is_intact(root: &Path, path: &str) -> bool {
    fs::read_to_string(root.join(path.trim_start_matches('/'))).is_ok_and(|text| text == path)
}

fn check_host(host: &Host) -> Result<()> {
    let (root, label) = (host.machine.path("/"), &host.label);
    for path in &host.volume_files {
        ensure!(is_intact(&root, path), "{}: {path} on {label}", Invariant::Durable);
    }
    let replaced = || fs::read_dir(host.machine.path(DATA).join("replaced")).into_iter().flatten().flatten();
    for path in FOREIGN {
        let is_kept = is_intact(&root, path) || (host.was_restored && replaced().any(|entry| is_intact(&entry.path(), path)));
        ensure!(is_kept, "{}: {path} on {label}", Invariant::Foreign);
    }
    if let Some((pod, pid)) = &host.pod {
        ensure!(host.machine.find_process(pod) == Some(*pid), "{}: {pod} on {label} was killed", Invariant::Undisturbed);
    }
    Ok(())
}

impl World<'_> {
    /// Files and pods. This holds at any moment, also without quorum.
    pub fn check_hosts(&self) -> Result<()> {
        self.hosts.iter().try_for_each(check_host)
    }

    /// With quorum, every running control plane serves every acknowledged object, and every running node works.
    pub fn check_cluster(&self) -> Result<()> {
        for host in self.all(|host| host.is_running && self.has_quorum()) {
            if self.hosts[host].is_control_plane() {
                self.check_objects(host, &self.cluster)?;
            }
            self.eventually(&format!("{}: {} works", Invariant::Undisturbed, self.hosts[host].label), || self.node_works(host))?;
        }
        self.check_hosts()
    }

    /// Reads are linearizable, so the first successful response decides.
    pub fn check_objects(&self, host: usize, expected: &crate::model::Cluster) -> Result<()> {
        let Host { machine, label, .. } = &self.hosts[host];
        let lists = self.eventually(&format!("{}: {label} serves the API", Invariant::Undisturbed), || {
            let api = Api::of(machine)?;
            expected.objects.keys().map(|collection| api.list(collection)).collect::<Result<Vec<_>>>()
        })?;
        for ((collection, objects), present) in expected.objects.iter().zip(lists) {
            for object in objects {
                let found = present.iter().find(|found| found["metadata"]["uid"] == object["metadata"]["uid"]);
                let is_kept =
                    found.is_some_and(|found| found["data"] == object["data"] && found["metadata"]["deletionTimestamp"].is_null());
                ensure!(is_kept, "{}: {collection}/{} on {label}", Invariant::Durable, api::name(object));
            }
        }
        Ok(())
    }

    /// The Node is Ready at this machine's address, and the API server reaches its kubelet, as `kubectl exec` needs.
    pub fn node_works(&self, host: usize) -> Result<()> {
        let host = &self.hosts[host];
        let api = if host.is_control_plane() { Api::of(&host.machine) } else { self.api() }?;
        let node = api.get(&format!("{NODES}/{}", host.name))?;
        let (ready, address) =
            (api::of_type(&node["status"]["conditions"], "Ready"), api::of_type(&node["status"]["addresses"], "InternalIP"));
        ensure!(!node.is_null(), "Node {} does not exist", host.name);
        ensure!(ready["status"] == "True", "its Ready condition is {ready}");
        ensure!(address["address"] == host.machine.address(), "its address is {address}");
        ensure!(api.get(&format!("{NODES}/{}/proxy/healthz", host.name))? == "ok", "its kubelet is unhealthy");
        Ok(())
    }

    /// A command has said that this node is ready.
    pub fn reported_ready(&mut self, host: usize) -> Result<()> {
        self.hosts[host].is_running = true;
        wait::until(READY_GRACE, &format!("{}: {} works", Invariant::Ready, self.hosts[host].label), || self.node_works(host))
    }

    /// Watches while copies or superseded control planes run: no node writes to them, and they take over no node.
    pub fn check_one_cluster(&self) -> Result<()> {
        let (started, mut renewals) = (wait::now(), BTreeMap::new());
        let rivals = self.all(|host| matches!(host.role, Role::Copy | Role::Superseded { .. }) && host.machine.is_on());
        // A restored or cloned control plane has a kubelet of its own under the original's name.
        let is_ours = |name: &str| {
            self.has(|host| host.is_running && host.name == name) && rivals.iter().all(|rival| self.hosts[*rival].name != name)
        };
        while started.elapsed() < OBSERVATION {
            std::thread::sleep(Duration::from_secs(2));
            let nodes = self.api().and_then(|api| api.list(NODES)).unwrap_or_default();
            for Host { machine, label, .. } in rivals.iter().map(|rival| &self.hosts[*rival]) {
                for node in nodes.iter().filter(|node| self.has(|host| host.is_running && host.name == api::name(node))) {
                    let address = &api::of_type(&node["status"]["addresses"], "InternalIP")["address"];
                    ensure!(*address != machine.address(), "{}: {label} took over node {}", Invariant::OneCluster, api::name(node));
                }
                let leases = Api::of(machine).and_then(|api| api.list(LEASES)).unwrap_or_default();
                for lease in leases.iter().filter(|lease| is_ours(api::name(lease))) {
                    let (node, renewed) = (api::name(lease), &lease["spec"]["renewTime"]);
                    let first = renewals.entry((label, node.to_owned())).or_insert_with(|| renewed.clone());
                    ensure!(first == renewed, "{}: node {node} also writes to {label}", Invariant::OneCluster);
                }
            }
        }
        rivals.into_iter().try_for_each(|rival| self.check_fenced(rival))
    }

    /// A former member that can reach its successor must not serve: every node knows its address and trusts it.
    fn check_fenced(&self, host: usize) -> Result<()> {
        let Host { machine, label, role: Role::Superseded { successor: Some(successor) }, .. } = &self.hosts[host] else { return Ok(()) };
        if !self.hosts[*successor].is_serving() {
            return Ok(());
        }
        let written = Api::of(machine).and_then(|api| api.create(SECRETS, &json!({"metadata": {"generateName": "stray-"}})));
        written.err().map(drop).with_context(|| format!("{}: the former member {label} accepts writes", Invariant::OneCluster))
    }
}
