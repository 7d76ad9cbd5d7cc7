//! `cluster.json` and `member.json`, the state files of format 1. They are read to upgrade, and kept current so that `oxikube rollback` works.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::encryption;
use crate::Installation;
use crate::config::{self, Changes, Scope, Sources};
use crate::identity::{self, Datastore, Identity, Joined, Role};
use crate::layout::{self, Layout};

/// Marks a file as derived from the configuration. A format 1 release drops the field when it rewrites the file.
const DERIVED: &str = "derived_from_config";

/// Settings, and their fields in `cluster.json` or under `options` in `member.json`.
const NODE: &[(&str, &str)] = &[
    ("service", "/service"),
    ("kubelet-port", "/kubelet_port"),
    ("node-ip", "/node_ip"),
    ("node-name", "/node_name"),
    ("container-runtime-endpoint", "/container_runtime_endpoint"),
    ("network", "/network"),
    ("proxy-mode", "/proxy_mode"),
    ("wait", "/wait"),
    ("v", "/verbosity"),
];
const CONTROL_PLANE: &[(&str, &str)] = &[
    ("apiserver-bind-port", "/apiserver_bind_port"),
    ("service-cidr", "/service_cidr"),
    ("pod-network-cidr", "/pod_network_cidr"),
    ("service-dns-domain", "/service_dns_domain"),
    ("apiserver-cert-extra-sans", "/apiserver_cert_extra_sans"),
    ("kube-apiserver-arg", "/kube_apiserver_arg"),
    ("etcd-client-port", "/store_ports/etcd_client_port"),
    ("etcd-peer-port", "/store_ports/etcd_peer_port"),
    ("ingress", "/entrance/ingress"),
    ("ingress-http-port", "/entrance/ingress_http_port"),
    ("ingress-https-port", "/entrance/ingress_https_port"),
];
const WORKER: &[(&str, &str)] = &[
    ("service-cidr", "/networking/service_cidr"),
    ("pod-network-cidr", "/networking/pod_cidr"),
    ("service-dns-domain", "/networking/dns_domain"),
];

fn options(role: Role) -> &'static str {
    if role == Role::Worker { "/options" } else { "" }
}

fn fields(role: Role) -> impl Iterator<Item = (&'static str, String)> {
    let own = if role == Role::Worker { WORKER } else { CONTROL_PLANE };
    let node = NODE.iter().map(move |(key, field)| (*key, format!("{}{field}", options(role))));
    node.chain(own.iter().map(|(key, field)| (*key, (*field).to_owned())))
}

fn path(layout: &Layout, role: Role) -> PathBuf {
    if role == Role::Worker { layout.member_file() } else { layout.state_file() }
}

pub struct State {
    role: Role,
    json: Value,
}

impl State {
    pub fn read(layout: &Layout) -> Result<Option<Self>> {
        for role in [Role::ControlPlane, Role::Worker] {
            if let Some(mut json) = layout::read_json::<Value>(&path(layout, role))? {
                // `write` added this flag; it is not one of the operator's.
                if let Some(args) = json.get_mut("kube_apiserver_arg").and_then(Value::as_array_mut) {
                    args.retain(|arg| *arg != encryption::legacy_arg(layout));
                }
                return Ok(Some(Self { role, json }));
            }
        }
        Ok(None)
    }

    /// Whether a format 1 release ran last, so that this file is newer than the identity and the configuration.
    pub fn is_authoritative(&self) -> bool {
        self.json.get(DERIVED).is_none()
    }

    fn text(&self, pointer: &str) -> Option<String> {
        Some(self.json.pointer(pointer)?.as_str()?.to_owned())
    }

    /// The directories that the node was started with.
    pub fn layout(&self) -> Option<Layout> {
        let directory = |name| self.text(&format!("{}/place/{name}_dir", options(self.role))).map(PathBuf::from);
        Some(Layout { data: directory("data")?, run: directory("run")?, config: directory("config")? })
    }

    /// Format 1 did not record the kind of datastore, so it is derived once. Only HA control planes wrote the list of API servers.
    pub fn identity(&self, layout: &Layout) -> Result<Identity> {
        let name = self.text(&format!("{}/node_name", options(self.role))).unwrap_or_else(identity::hostname);
        if self.role == Role::Worker {
            let endpoint = self.text("/endpoint").context("member.json has no endpoint")?;
            let joined = Joined { endpoint, server: self.text("/typed").unwrap_or_default(), members: Vec::new() };
            return Ok(Identity { joined: Some(joined), ..Identity::new(self.role, Datastore::None, name) });
        }
        let joined: Option<Joined> = serde_json::from_value(self.json["joined"].clone()).context("cluster.json: joined")?;
        let is_member = joined.is_some() || layout.etcd().join("member").exists() || layout.servers_file().exists();
        let datastore = if is_member { Datastore::Member } else { Datastore::Standalone };
        Ok(Identity { joined, initialized: true, ..Identity::new(self.role, datastore, name) })
    }

    /// Adds the settings that differ from the defaults to `sources`.
    pub fn import(&self, sources: &mut Sources) -> Result<()> {
        let mut changes = Changes::default();
        for (name, field) in fields(self.role) {
            let (Some(key), Some(value)) = (config::key(name), self.json.pointer(&field)) else { continue };
            if !value.is_null() && *value != (key.default)() {
                let is_inherited = self.role == Role::Worker && key.scope == Scope::Cluster;
                if is_inherited { &mut sources.inherited } else { &mut changes.set }.set(name, value.clone());
            }
        }
        Ok(sources.change(&changes)?)
    }
}

pub fn write(node: &Installation) -> Result<()> {
    let (role, Layout { data, run, config }) = (node.identity.role, &node.layout);
    let (mut state, mut values) = (json!({ DERIVED: true }), json!(node.config));
    values["node-name"] = json!(node.name());
    if let Some(args) = values["kube-apiserver-arg"].as_array_mut().filter(|_| encryption::is_in_use(node)) {
        args.push(encryption::legacy_arg(&node.layout).into());
    }
    let mut put = |pointer: &str, value: Value| *pointer.split('/').skip(1).fold(&mut state, |at, field| &mut at[field]) = value;
    fields(role).for_each(|(key, field)| put(&field, values[key].clone()));
    put(&format!("{}/place", options(role)), json!({ "data_dir": data, "run_dir": run, "config_dir": config }));
    put(&format!("{}/foreground", options(role)), json!(false));
    match (role, &node.identity.joined) {
        (Role::Worker, Some(joined)) => {
            put("/endpoint", json!(joined.endpoint));
            put("/typed", json!(joined.server));
        }
        (_, joined) => put("/joined", json!(joined)),
    }
    layout::write_json(&path(&node.layout, role), &state)
}

/// The configured settings that a format 1 release does not apply.
pub fn unsupported(node: &Installation) -> Result<Vec<String>> {
    let is_known = |name: &str| NODE.iter().chain(CONTROL_PLANE).any(|(key, _)| *key == name) || config::scope(name) == Some(Scope::Join);
    Ok(node
        .sources
        .values()?
        .0
        .into_keys()
        .filter(|name| !is_known(name) && name != "secrets-encryption" && name != config::VERSION_KEY)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &str = include_str!("../../fixtures/format-1/cluster.json");

    fn upgraded(state: &str) -> (tempfile::TempDir, Installation) {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::under(directory.path());
        layout::write(&layout.state_file(), state.as_bytes()).unwrap();
        (directory, Installation::require(&layout).unwrap())
    }

    #[test]
    fn format_1_is_imported_and_stays_readable_for_rollback() {
        let (_directory, node) = upgraded(FORMAT_1);
        let expected = json!({ "ingress": true, "kube-apiserver-arg": ["event-ttl=2h"], "proxy-mode": "iptables" });
        assert_eq!(json!(node.sources.values().unwrap()), expected);
        assert_eq!((node.identity.datastore, node.identity.initialized), (Datastore::Standalone, true));
        node.save().unwrap();
        let (old, new): (Value, State) = (serde_json::from_str(FORMAT_1).unwrap(), State::read(&node.layout).unwrap().unwrap());
        assert!(!new.is_authoritative() && old.as_object().unwrap().keys().all(|field| new.json.get(field).is_some()));
        for (_, field) in fields(Role::ControlPlane).filter(|(_, field)| !old.pointer(field).unwrap().is_null()) {
            assert_eq!(new.json.pointer(&field), old.pointer(&field), "{field}");
        }
    }

    #[test]
    fn changes_made_while_rolled_back_are_kept() {
        let (_directory, node) = upgraded(FORMAT_1);
        node.save().unwrap();
        layout::write(&node.layout.state_file(), FORMAT_1.replace("event-ttl=2h", "audit-log-maxage=3").as_bytes()).unwrap();
        let config = crate::installation::desired_sources(&node.layout, None).unwrap().config().unwrap();
        assert_eq!(config.kube_apiserver_arg, ["event-ttl=2h", "audit-log-maxage=3"]);
    }

    #[test]
    fn an_ha_control_plane_without_its_etcd_directory_is_still_a_member() {
        let (_directory, node) = upgraded(FORMAT_1);
        layout::write(&node.layout.servers_file(), b"192.0.2.1:6443").unwrap();
        assert_eq!(Installation::require(&node.layout).unwrap().identity.datastore, Datastore::Member);
    }
}
