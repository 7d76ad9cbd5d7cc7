//! Decides what `up` and `join` do: a pure function from configuration, identity and observed host to steps, or to a refusal.

mod refusal;
pub mod restore;
pub mod rollback;
pub mod stop;
#[cfg(test)]
mod tests;
pub mod upgrade;
pub mod version;

use std::fmt;

use node_state::config::{self, Config, Scope};
use node_state::identity::{Datastore, Identity, Role};
use node_state::layout::Layout;
use steps::join::rejoin::Standing;

pub use self::refusal::Refusal;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Create a cluster, or start the existing node.
    Up,
    /// Start the node that has joined before.
    Rejoin,
    /// Join the cluster at this URL.
    Join(String),
}

/// The observed state of the host (`crate::observe`).
#[derive(Clone, Debug)]
pub struct Host {
    pub layout: Layout,
    pub hostname: String,
    pub standalone: Contents,
    pub member: Contents,
    pub has_ca: bool,
    /// A cluster has been started with the CA in the configuration directory.
    pub pki_in_use: bool,
    pub has_credentials: bool,
    pub has_bootstrap_token: bool,
    pub credentials_expired: bool,
    pub standing: Standing,
    pub peer_address: PeerAddress,
    pub restore_interrupted: bool,
    pub removal_interrupted: bool,
    /// The data directory of another node that runs in this run directory.
    pub neighbor: Option<std::path::PathBuf>,
    /// Somebody else's file that a new node would overwrite.
    pub collision: Option<std::path::PathBuf>,
    /// Pods or local volumes on this host are bound to the node's name.
    pub has_workloads: bool,
    /// A worker can start even if `kubelet.conf` was deleted.
    pub has_private_credentials: bool,
    /// Another binary opened the datastore last.
    pub binary_changed: bool,
    /// The running daemon can be backed up.
    pub serves_snapshots: bool,
    pub process: Option<Process>,
}

/// An etcd member's address, compared with that of its last start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAddress {
    Unchanged,
    /// The same host has moved from this address.
    Moved(std::net::IpAddr),
    /// The disk may be a clone, which would vote twice.
    Doubtful,
    /// The other members would see connections from this address, and reject them.
    OtherSource(std::net::IpAddr),
}

/// What a datastore directory holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    Empty,
    Datastore,
    /// With the name of an unexpected entry.
    Unrecognized(String),
}

/// The running daemon.
#[derive(Clone, Debug, Default)]
pub struct Process {
    pub other_binary: bool,
    /// Files, addresses and cluster-wide settings that have changed since it started.
    pub outdated: Vec<String>,
}

/// Each step is idempotent: after an interruption, the same command continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    CreateCluster,
    JoinWorker(String),
    JoinControlPlane(String),
    JoinWitness(String),
    /// Verify that this URL is the node's own cluster, and use it from now on.
    Relocate(String),
    RenewCredentials(String),
    BackUp,
    KeepPreviousBinary,
    /// With what has changed.
    Stop(Vec<String>),
    Save,
    RemoveConvertedDatastore,
    Start,
}

impl Step {
    pub fn changes_cluster_settings(&self) -> bool {
        matches!(self, Self::Stop(changes) if changes.iter().any(|key| config::scope(key) == Some(Scope::Cluster)))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateCluster => write!(f, "create a new cluster"),
            Self::JoinWorker(url) => write!(f, "join the cluster at {url} as a worker"),
            Self::JoinControlPlane(url) => write!(f, "join the cluster at {url} as a control plane and etcd member"),
            Self::JoinWitness(url) => write!(f, "join the cluster at {url} as a witness"),
            Self::Relocate(url) => write!(f, "verify that {url} is this node's cluster, and switch to that address"),
            Self::RenewCredentials(url) => write!(f, "adopt the CA and epoch of {url}, and request the certificates that this node lacks"),
            Self::BackUp => write!(f, "take a pre-upgrade backup"),
            Self::KeepPreviousBinary => write!(f, "keep the running binary for `oxikube rollback`"),
            Self::Stop(changes) => write!(f, "stop the daemon, leaving pods running, to apply: {}", changes.join(", ")),
            Self::Save => write!(f, "save the configuration and the node's identity"),
            Self::RemoveConvertedDatastore => write!(f, "remove the standalone datastore, which has been converted to an etcd member"),
            Self::Start => write!(f, "start the node and wait until it is ready"),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// What the node is afterwards.
    pub identity: Identity,
    pub steps: Vec<Step>,
}

/// `existing`: the node's identity and the configuration of its last start.
pub fn plan(intent: &Intent, config: &Config, existing: Option<(&Identity, &Config)>, host: &Host) -> Result<Plan, Refusal> {
    if let Some(data) = &host.neighbor {
        return Err(Refusal::OtherNode(data.clone()));
    }
    if host.removal_interrupted {
        return Err(Refusal::RemovalInterrupted);
    }
    if host.restore_interrupted {
        return Err(Refusal::RestoreInterrupted);
    }
    if let Standing::Fenced(fence) = &host.standing {
        return Err(Refusal::Fenced(fence.clone()));
    }
    // A worker that never received a certificate starts over when it is given a join command.
    let is_retry = |identity: &Identity| {
        identity.role == Role::Worker && (!host.has_credentials || host.standing == Standing::Clone) && matches!(intent, Intent::Join(_))
    };
    let (mut plan, mut changes) = match existing.filter(|(identity, _)| !is_retry(identity)) {
        Some((identity, previous)) => (existing_node(intent, config, identity, previous, host)?, config.changed_from(previous)),
        None if existing.is_none() && host.process.is_some() => return Err(Refusal::RunDirectoryInUse(host.layout.run.clone())),
        None => (new_node(intent, config, host)?, Vec::new()),
    };
    if let Some(step) = plan.steps.first_mut().filter(|_| config.witness)
        && let Step::JoinControlPlane(url) = step
    {
        (*step, plan.identity.witness) = (Step::JoinWitness(url.clone()), true);
    }
    let has_data = existing.is_some_and(|(identity, _)| identity.role == Role::ControlPlane && identity.initialized);
    let is_upgrade = host.process.as_ref().map_or(host.binary_changed, |process| process.other_binary);
    let mut backup = (has_data && host.standing != Standing::Removed && is_upgrade && config.backup_before_upgrade).then_some(Step::BackUp);
    if let Some(process) = &host.process {
        changes.extend(process.outdated.iter().cloned());
        changes.extend((!plan.steps.is_empty()).then(|| "join command".to_owned()));
        if process.other_binary {
            changes.push("binary".into());
            plan.steps.extend(backup.take_if(|_| host.serves_snapshots));
            plan.steps.push(Step::KeepPreviousBinary);
        }
        if changes.is_empty() {
            return Ok(plan);
        }
        plan.steps.push(Step::Stop(changes));
    }
    plan.steps.extend(backup);
    plan.steps.push(Step::Save);
    if existing.is_some_and(|(identity, _)| identity.datastore == Datastore::Converting) && plan.identity.datastore == Datastore::Member {
        plan.steps.push(Step::RemoveConvertedDatastore);
    }
    plan.steps.push(Step::Start);
    Ok(plan)
}

fn new_node(intent: &Intent, config: &Config, host: &Host) -> Result<Plan, Refusal> {
    if let Some(path) = &host.collision {
        return Err(Refusal::ForeignFile(path.clone()));
    }
    let name = config.node_name.clone().unwrap_or_else(|| host.hostname.clone());
    let (role, datastore, step) = match (intent, found_datastore(host)?) {
        (Intent::Rejoin, _) => return Err(Refusal::NoServer),
        (Intent::Join(_), Some(_)) => return Err(Refusal::HasOwnCluster(host.layout.data.clone())),
        (Intent::Join(url), None) if config.control_plane => (Role::ControlPlane, Datastore::Member, Step::JoinControlPlane(url.clone())),
        (Intent::Join(url), None) => (Role::Worker, Datastore::None, Step::JoinWorker(url.clone())),
        (Intent::Up, Some(datastore)) => {
            return Ok(Plan {
                identity: Identity { initialized: true, ..Identity::new(Role::ControlPlane, datastore, name) },
                steps: Vec::new(),
            });
        }
        (Intent::Up, None) if host.pki_in_use => {
            return Err(Refusal::DataMissing { data: host.layout.data.clone(), pki: host.layout.pki() });
        }
        (Intent::Up, None) => (Role::ControlPlane, Datastore::Standalone, Step::CreateCluster),
    };
    Ok(Plan { identity: Identity::new(role, datastore, name), steps: vec![step] })
}

fn found_datastore(host: &Host) -> Result<Option<Datastore>, Refusal> {
    let unrecognized = |directory, entry: &String| Err(Refusal::Unrecognized { directory, entry: entry.clone() });
    match (&host.standalone, &host.member) {
        (Contents::Datastore, Contents::Datastore) => Err(Refusal::TwoDatastores(host.layout.data.clone())),
        (Contents::Datastore, _) => Ok(Some(Datastore::Standalone)),
        (_, Contents::Datastore) => Ok(Some(Datastore::Member)),
        (Contents::Unrecognized(entry), _) => unrecognized(host.layout.store(), entry),
        (_, Contents::Unrecognized(entry)) => unrecognized(host.layout.etcd(), entry),
        (Contents::Empty, Contents::Empty) => Ok(None),
    }
}

fn existing_node(intent: &Intent, config: &Config, identity: &Identity, previous: &Config, host: &Host) -> Result<Plan, Refusal> {
    if let (Standing::Removed, Intent::Join(url)) = (&host.standing, intent) {
        // Nothing would stop its pods.
        if config.witness && !identity.witness {
            return Err(Refusal::WitnessChange);
        }
        let name = config.node_name.clone().unwrap_or_else(|| identity.node_name.clone());
        return Ok(Plan {
            identity: Identity::new(Role::ControlPlane, Datastore::Member, name),
            steps: vec![Step::JoinControlPlane(url.clone())],
        });
    }
    if identity.joined.is_none() && *intent != Intent::Up {
        return Err(Refusal::HasOwnCluster(host.layout.data.clone()));
    }
    check_changes(config, previous, identity, host)?;
    let node_name = config.node_name.clone().unwrap_or_else(|| identity.node_name.clone());
    let mut identity = Identity { node_name, datastore: datastore(identity, host)?, ..identity.clone() };
    if let PeerAddress::OtherSource(source) = host.peer_address {
        return Err(Refusal::OtherSource(source));
    }
    if let (PeerAddress::Moved(previous), None) = (host.peer_address, &identity.joined) {
        identity.endpoint.get_or_insert_with(|| steps::etcd_config::url(previous, config.apiserver_bind_port));
    }
    let mut steps = Vec::new();
    match (identity.role, intent, &identity.joined) {
        (Role::ControlPlane, ..) if identity.cluster_id.is_some() && !host.has_ca => return Err(Refusal::CaMissing(host.layout.pki())),
        (Role::ControlPlane, ..) if host.peer_address == PeerAddress::Doubtful => {
            return Err(Refusal::PeerAddressChanged(identity.node_name));
        }
        (Role::ControlPlane, Intent::Join(_), _) if config.witness != identity.witness => return Err(Refusal::WitnessChange),
        (Role::Worker, ..) if config.control_plane => return Err(Refusal::Promotion),
        (Role::Worker, Intent::Join(url), Some(joined)) => {
            steps.extend((host.credentials_expired || host.standing == Standing::Outdated).then(|| Step::RenewCredentials(url.clone())));
            steps.extend((![&joined.endpoint, &joined.server].contains(&url)).then(|| Step::Relocate(url.clone())));
        }
        (Role::Worker, ..) if !host.has_credentials && !host.has_private_credentials && !host.has_bootstrap_token => {
            return Err(Refusal::NoServer);
        }
        _ => {}
    }
    Ok(Plan { identity, steps })
}

/// The datastore to open. A node that has had one never creates another.
fn datastore(identity: &Identity, host: &Host) -> Result<Datastore, Refusal> {
    match identity.datastore {
        Datastore::None => Ok(Datastore::None),
        Datastore::Member | Datastore::Converting if host.member == Contents::Datastore => Ok(Datastore::Member),
        Datastore::Member if !identity.initialized => Ok(Datastore::Member),
        Datastore::Member => Err(Refusal::MemberMissing { directory: host.layout.etcd(), node: identity.node_name.clone() }),
        // `etcdutl snapshot restore` into `etcd/` may replace a standalone datastore; the cluster ID is verified at startup.
        Datastore::Standalone | Datastore::Converting => match found_datastore(host)? {
            None if identity.initialized => Err(Refusal::DatastoreMissing(host.layout.store())),
            found => Ok(found.unwrap_or(Datastore::Standalone)),
        },
    }
}

/// Refuses changes that stored objects, running pods or other nodes depend on.
fn check_changes(config: &Config, previous: &Config, identity: &Identity, host: &Host) -> Result<(), Refusal> {
    let (is_member, is_worker) = (identity.datastore == Datastore::Member, identity.role == Role::Worker);
    let keeps_pods = previous.pod_network_cidr.iter().all(|old| config.pod_network_cidr.iter().any(|new| new.contains(old)));
    let keeps_services = previous.service_cidr.first().network() == config.service_cidr.first().network();
    let is_renamed = config.node_name.as_ref().is_some_and(|name| *name != identity.node_name);
    for key in config.changed_from(previous) {
        let reason = match key.as_str() {
            _ if (is_worker || identity.witness) && config::scope(&key) == Some(Scope::Cluster) => {
                "it is cluster-wide. Change it on a control plane"
            }
            "pod-network-cidr" if identity.initialized && !keeps_pods => "nodes have been allocated parts of the previous CIDR",
            "service-cidr" if identity.initialized && !keeps_services => "Services have addresses in the previous CIDR",
            "etcd-client-port" | "etcd-peer-port" | "apiserver-bind-port" if is_member => "all control planes use the same port",
            "node-name" if is_renamed && (is_member || is_worker) => {
                "the cluster knows this node by its name. Run `oxikube leave` and join again"
            }
            "node-name" if is_renamed && identity.initialized && (host.has_workloads || host.process.is_some()) => {
                "pods and local volumes are bound to the current name. A node without local volumes can be renamed after `oxikube down`"
            }
            "network" | "container-runtime-endpoint" if host.process.is_some() => "running pods depend on it. Run `oxikube down` first",
            _ => continue,
        };
        return Err(Refusal::Immutable { key, reason });
    }
    Ok(())
}
