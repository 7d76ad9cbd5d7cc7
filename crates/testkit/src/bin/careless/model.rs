//! The machines, and what the operator is entitled to believe about them. The model follows from the commands and the manual, not from oxikube's
//! own records.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use testkit::lan::Lans;
use testkit::machine::Machine;

use crate::Options;
use crate::api::Api;
use crate::trace::Trace;

pub const DATA: &str = "/var/lib/oxikube";
pub const LOG: &str = "/var/lib/oxikube/oxikube.log";
/// Files that oxikube did not create. Each contains its own path.
pub const FOREIGN: [&str; 6] = [
    "/etc/kubernetes/notes.txt",
    "/etc/kubernetes/manifests/.kube-vip.yaml",
    "/etc/kubernetes/pki/company.pem",
    "/var/lib/oxikube/notes.txt",
    "/var/lib/oxikube/backups/database.sql",
    "/srv/volumes/photo.jpg",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Spare,
    Worker,
    ControlPlane,
    /// A control plane from before a restore or a quorum recovery. `successor`: the former peer that took over, if one did.
    Superseded {
        successor: Option<usize>,
    },
    /// A restore drill or a cloned disk.
    Copy,
}

pub struct Host {
    pub machine: Machine,
    /// Its original hostname, for the trace.
    pub label: String,
    /// Its node's name.
    pub name: String,
    pub role: Role,
    /// It was started as a node of the production cluster, and not stopped since.
    pub is_running: bool,
    /// `oxikube up` replaced a running older binary.
    pub can_roll_back: bool,
    /// `restore --force` was asked to move existing files to `replaced/`.
    pub was_restored: bool,
    /// Each contains its own path.
    pub volume_files: Vec<String>,
    /// A pod that must keep running, and its process ID.
    pub pod: Option<(String, u32)>,
}

impl Host {
    pub fn is_node(&self) -> bool {
        matches!(self.role, Role::Worker | Role::ControlPlane)
    }

    pub fn is_control_plane(&self) -> bool {
        self.role == Role::ControlPlane
    }

    pub fn is_serving(&self) -> bool {
        self.is_control_plane() && self.is_running
    }

    pub fn mark_stopped(&mut self) {
        (self.is_running, self.pod) = (false, None);
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Encryption {
    #[default]
    Off,
    Managed,
    File,
}

#[derive(Clone)]
pub struct Workload {
    pub claim: String,
    pub directory: String,
    pub pod: Option<String>,
}

/// The part of the model that a restore takes back in time.
#[derive(Clone, Default)]
pub struct Cluster {
    /// Acknowledged objects, by collection.
    pub objects: BTreeMap<&'static str, Vec<Value>>,
    /// By node name.
    pub workloads: BTreeMap<String, Workload>,
    pub encryption: Encryption,
    /// `rotate-ca --keep-old-ca` has yet to be finished.
    pub is_rotating: bool,
}

#[derive(Clone)]
pub struct Backup {
    pub file: String,
    pub node: String,
    pub cluster: Cluster,
    /// Empty without `--backup-volumes`.
    pub volume_files: Vec<String>,
}

pub struct World<'a> {
    pub options: &'a Options,
    pub trace: &'a Trace,
    pub shared: &'a Path,
    pub rng: StdRng,
    pub hosts: Vec<Host>,
    pub cluster: Cluster,
    pub backups: Vec<Backup>,
    lans: &'a Lans,
    serial: u32,
}

impl<'a> World<'a> {
    pub fn new(options: &'a Options, seed: u64, lans: &'a Lans, shared: &'a Path, trace: &'a Trace) -> Result<Self> {
        let (rng, cluster) = (StdRng::seed_from_u64(seed), Cluster::default());
        let mut world = Self { options, trace, shared, rng, hosts: Vec::new(), cluster, backups: Vec::new(), lans, serial: 0 };
        for index in 0..world.rng.random_range(3..=5) {
            let host = world.new_host(index)?;
            world.hosts.push(host);
        }
        Ok(world)
    }

    fn new_host(&mut self, index: usize) -> Result<Host> {
        let name = self.unique("host");
        let machine = Machine::new(&name, index as u8 + 1, self.shared)?;
        machine.install(&self.options.binary)?;
        FOREIGN.iter().try_for_each(|path| machine.write(path, path))?;
        self.trace.note(format!("{name}: a new machine at {}", machine.address()));
        let (label, volume_files) = (name.clone(), Vec::new());
        Ok(Host {
            machine,
            label,
            name,
            role: Role::Spare,
            is_running: false,
            can_roll_back: false,
            was_restored: false,
            volume_files,
            pod: None,
        })
    }

    /// Replaces a machine with a new one at the same address.
    pub fn scrap(&mut self, host: usize) -> Result<()> {
        self.note(host, "scrapped");
        self.hosts[host] = self.new_host(host)?;
        Ok(())
    }

    pub fn power_on(&mut self, host: usize) -> Result<()> {
        self.hosts[host].machine.power_on(self.lans)
    }

    pub fn power_off(&mut self, host: usize) -> Result<()> {
        self.note(host, "power off");
        self.hosts[host].mark_stopped();
        self.hosts[host].machine.power_off()
    }

    pub fn note(&self, host: usize, text: &str) {
        self.trace.note(format!("{}: {text}", self.hosts[host].label));
    }

    pub fn unique(&mut self, prefix: &str) -> String {
        self.serial += 1;
        format!("{prefix}{}", self.serial)
    }

    pub fn all(&self, filter: impl Fn(&Host) -> bool) -> Vec<usize> {
        (0..self.hosts.len()).filter(|host| filter(&self.hosts[*host])).collect()
    }

    pub fn has(&self, filter: impl Fn(&Host) -> bool) -> bool {
        self.hosts.iter().any(filter)
    }

    pub fn pick(&mut self, filter: impl Fn(&Host) -> bool) -> Result<usize> {
        self.choose(&self.all(filter))
    }

    pub fn choose<T: Clone>(&mut self, choices: &[T]) -> Result<T> {
        choices.choose(&mut self.rng).cloned().context("the step's precondition does not hold")
    }

    pub fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    pub fn has_quorum(&self) -> bool {
        2 * self.all(Host::is_serving).len() > self.all(Host::is_control_plane).len()
    }

    pub fn all_control_planes_run(&self) -> bool {
        !self.has(|host| host.is_control_plane() && !host.is_running)
    }

    /// A new connection to the production cluster.
    pub fn api(&self) -> Result<Api> {
        Api::of(&self.hosts.iter().find(|host| host.is_serving()).context("no control plane is running")?.machine)
    }

    pub fn eventually<T>(&self, what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        testkit::wait::until(self.options.timeout, what, || {
            crate::cancel::check().map_or_else(|cancelled| Ok(Err(cancelled)), |()| check().map(Ok))
        })?
    }
}
