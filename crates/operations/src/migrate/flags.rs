//! The flags of kubeadm's control plane, and the settings that they translate to.

use std::path::Path;

use anyhow::{Context, Result};
use node_state::config::{Values, arg_name};
use serde_json::Value;

use super::findings::Findings;

/// Each component with its section of the ClusterConfiguration.
const COMPONENTS: [(&str, &str); 3] =
    [("kube-apiserver", "apiServer"), ("kube-controller-manager", "controllerManager"), ("kube-scheduler", "scheduler")];
/// Flags, or prefixes ending in `-`, with which kubeadm connects components. oxikube does that itself.
const WIRING: &str = "advertise-address authentication-kubeconfig authorization-kubeconfig client-ca-file cluster-cidr cluster-name \
    cluster-signing-cert-file cluster-signing-key-file etcd-cafile etcd-certfile etcd-keyfile etcd-servers kubeconfig kubelet-certificate-authority \
    kubelet-client- leader-elect proxy-client- requestheader- root-ca-file secure-port service-account-key-file \
    service-account-private-key-file service-account-signing-key-file service-cluster-ip-range tls-cert-file tls-private-key-file \
    use-service-account-credentials";
/// What kubeadm and oxikube both do by default.
const DEFAULTS: &str = "allocate-node-cidrs=true allow-privileged=true authorization-mode=Node,RBAC bind-address=127.0.0.1 \
    controllers=*,bootstrapsigner,tokencleaner enable-admission-plugins=NodeRestriction enable-bootstrap-token-auth=true \
    service-account-issuer=https://kubernetes.default.svc.cluster.local";
/// The files in `pki/` that oxikube uses in place of these flags.
const FILES: [(&str, &str); 5] = [
    ("client-ca-file", "ca.crt"),
    ("tls-cert-file", "apiserver.crt"),
    ("requestheader-client-ca-file", "front-proxy-ca.crt"),
    ("service-account-key-file", "sa.pub"),
    ("service-account-signing-key-file", "sa.key"),
];

/// `NAME=VALUE` lists, in the order of `COMPONENTS`.
#[derive(Default)]
pub struct Flags([Vec<String>; 3]);

impl Flags {
    /// `None` if the API server has no manifest.
    pub fn from_manifests(directory: &Path, findings: &mut Findings) -> Result<Option<Self>> {
        let mut flags = Self::default();
        for (list, (component, _)) in flags.0.iter_mut().zip(COMPONENTS) {
            let path = directory.join(format!("{component}.yaml"));
            if let Some(text) = pki::files::read(&path)? {
                *list = of_pod(&yaml::value(&text).with_context(|| path.display().to_string())?);
            }
        }
        for path in std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            if name != "etcd" && !name.starts_with('.') && COMPONENTS.iter().all(|(component, _)| *component != name) {
                findings.warnings.push(format!("the static pod {} is not carried over: copy it to manifests/ afterwards", path.display()));
            }
        }
        Ok(Some(flags).filter(|flags| !flags.0[0].is_empty()))
    }

    /// `extraArgs` is a map up to v1beta3, and a list since.
    pub fn from_cluster_configuration(configuration: &Value) -> Self {
        let flag = |name: &str, value: &Value| Some(format!("{name}={}", value.as_str().filter(|value| !value.is_empty())?));
        let mut flags = Self(COMPONENTS.map(|(_, section)| match &configuration[section]["extraArgs"] {
            Value::Object(map) => map.iter().filter_map(|(name, value)| flag(name, value)).collect(),
            list => list.as_array().into_iter().flatten().filter_map(|arg| flag(arg["name"].as_str()?, &arg["value"])).collect(),
        }));
        flags.0[0].extend(flag("service-cluster-ip-range", &configuration["networking"]["serviceSubnet"]));
        flags.0[1].extend(flag("cluster-cidr", &configuration["networking"]["podSubnet"]));
        flags
    }

    /// The values of one of the API server's flags.
    pub fn apiserver<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        values(&self.0[0], name)
    }

    pub fn settings(&self, findings: &mut Findings) -> Values {
        let mut settings = Values::default();
        let own_keys = [
            ("service-cidr", self.apiserver("service-cluster-ip-range").last().map(Value::from)),
            ("pod-network-cidr", values(&self.0[1], "cluster-cidr").last().map(Value::from)),
            ("apiserver-bind-port", self.apiserver("secure-port").last().and_then(|port| port.parse::<u16>().ok()).map(Value::from)),
            ("node-ip", self.apiserver("advertise-address").last().filter(|ip| is_local(ip)).map(Value::from)),
        ];
        own_keys.into_iter().filter_map(|(key, value)| Some((key, value?))).for_each(|(key, value)| settings.set(key, value));
        for (list, (component, _)) in self.0.iter().zip(COMPONENTS) {
            let carried: Vec<&str> = list.iter().map(String::as_str).filter(|flag| is_carried(flag)).collect();
            if !carried.is_empty() {
                settings.set(&format!("{component}-arg"), carried.into());
            }
        }
        for (name, file) in FILES {
            let custom = self.apiserver(name).filter(|path| !Path::new(path).ends_with(file));
            findings.warnings.extend(custom.map(|path| format!("--{name}={path} is not carried over: oxikube uses pki/{file}")));
        }
        settings
    }
}

fn is_local(address: &str) -> bool {
    address.parse::<std::net::IpAddr>().is_ok_and(|ip| !ip.is_unspecified() && std::net::UdpSocket::bind((ip, 0)).is_ok())
}

fn values<'a>(flags: &'a [String], name: &'a str) -> impl Iterator<Item = &'a str> {
    flags.iter().filter_map(move |flag| flag.strip_prefix(name)?.strip_prefix('='))
}

fn is_carried(flag: &str) -> bool {
    let is_wiring = |known: &str| arg_name(flag) == known || (known.ends_with('-') && flag.starts_with(known));
    !WIRING.split_whitespace().any(is_wiring) && !DEFAULTS.split_whitespace().any(|default| default == flag)
}

fn of_pod(pod: &Value) -> Vec<String> {
    let container = &pod["spec"]["containers"][0];
    let mut flags: Vec<String> = Vec::new();
    for word in ["command", "args"].iter().filter_map(|field| container[field].as_array()).flatten().filter_map(Value::as_str) {
        if word.starts_with('-') {
            flags.push(word.trim_start_matches('-').to_owned());
        } else if let Some(flag) = flags.last_mut() {
            *flag = format!("{flag}={word}");
        }
    }
    flags
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_operators_flags_are_carried_over() {
        let command = "kube-apiserver --secure-port=8443 --event-ttl 2h --allow-privileged=true --requestheader-allowed-names=a --tls-cert-file=/own.pem";
        let pod = json!({"spec": {"containers": [{"command": command.split(' ').collect::<Vec<_>>()}]}});
        let mut findings = Findings::default();
        let settings = Flags([of_pod(&pod), Vec::new(), Vec::new()]).settings(&mut findings);
        assert_eq!(json!(settings), json!({"apiserver-bind-port": 8443, "kube-apiserver-arg": ["event-ttl=2h"]}));
        assert!(findings.warnings.concat().contains("/own.pem"));
    }

    #[test]
    fn both_forms_of_extra_args_are_read() {
        for args in [json!({"profiling": "false"}), json!([{"name": "profiling", "value": "false"}])] {
            let flags =
                Flags::from_cluster_configuration(&json!({"scheduler": {"extraArgs": args}, "networking": {"podSubnet": "10.1.0.0/16"}}));
            let expected = json!({"kube-scheduler-arg": ["profiling=false"], "pod-network-cidr": "10.1.0.0/16"});
            assert_eq!(json!(flags.settings(&mut Findings::default())), expected);
        }
    }
}
