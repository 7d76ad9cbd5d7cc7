//! Translates the keys of k3s' `config.yaml` to our settings. Pure.

use serde_json::{Value, json};

use super::coerce::{is_off, is_on, text};
use super::keys::KEYS;

pub enum Translation {
    /// One of our keys, and a value for it that is not checked yet.
    Set(&'static str, Value),
    /// It asks for what oxikube does anyway.
    Implied,
    /// The cluster works without it, and is no less protected. Holds the explanation.
    Ignored(&'static str),
    /// Holds the advice.
    Unsupported(&'static str),
    Unknown,
}

use Translation::{Ignored, Implied, Set, Unknown, Unsupported};

/// Items of `disable` that oxikube does not run unless asked to.
pub const ABSENT_ADDONS: [&str; 4] = ["traefik", "cloud-controller", "helm-controller", "gateway-api-crd"];

/// Each row lists keys, or prefixes that end in `-`.
const IGNORED: &[(&str, &str)] = &[
    ("write-kubeconfig write-kubeconfig-", "the kubeconfig is admin.conf in the config directory, with mode 0600; copy it for other users"),
    ("agent-token agent-token-file token-file", JOIN_TOKEN),
    ("log alsologtostderr vmodule", "`oxikube status` shows where the log is"),
    ("cluster-dns", "cluster DNS has the tenth address of service-cidr; for a DNS server of your own, set kubelet-arg cluster-dns"),
    ("etcd-expose-metrics supervisor-metrics enable-pprof", "docs/monitoring.md lists the metrics endpoints"),
    ("etcd-snapshot-name etcd-snapshot-compress etcd-snapshot-reconcile-interval", "backups have their own names and format"),
    ("embedded-registry", "nodes share only the images of `oxikube image load`"),
    ("pause-image system-default-registry airgap-extra-registry", "oxikube's own components pull no images"),
    ("helm-job-image helm-controller-arg", "there is no Helm controller"),
    ("kube-cloud-controller-", "there is no built-in cloud controller"),
    ("servicelb-namespace", "the service load balancer runs no pods"),
    ("egress-selector-mode lb-server-port disable-apiserver-lb", "nodes and API servers connect directly"),
    ("prefer-bundled-bin", "oxikube bundles no host tools"),
    ("secrets-encryption-provider", "secrets-encryption chooses its own cipher"),
    ("flannel-ipv6-masq", "the pod network is not Flannel; see docs/ipv6.md"),
];
const UNSUPPORTED: &[(&str, &str)] = &[
    ("data-dir", "pass --data-dir, with a directory that k3s does not use"),
    ("datastore-", "oxikube runs its own etcd"),
    ("etcd-s3 etcd-s3-", "set backup-s3-url, backup-s3-endpoint, backup-s3-region and backup-s3-credentials-file"),
    ("etcd-snapshot-schedule-cron", "set backup-interval"),
    ("cluster-reset cluster-reset-", "see `oxikube backup --help`"),
    ("default-local-storage-path", "mount that directory at volumes/ in the data directory"),
    ("private-registry", "copy or link that file to registries.yaml in the config directory"),
    ("disable-default-registry-endpoint", "name the mirror as `server` in certs.d/REGISTRY/hosts.toml"),
    ("advertise-address flannel-iface flannel-external-ip", "set node-ip to the address that other nodes should use"),
    ("advertise-port supervisor-port apiserver-port apiserver-bind-address", "there is one port, apiserver-bind-port"),
    (
        "flannel- vpn-auth vpn-auth-file",
        "the pod network does not encrypt; set node-ip to a VPN address, or `network: none` for a CNI plugin",
    ),
    ("disable-agent", "every node has a kubelet; keep pods away with node-taint"),
    ("disable-apiserver disable-controller-manager disable-scheduler disable-etcd", "a control plane runs all components"),
    ("docker image-service-endpoint", "set container-runtime-endpoint"),
    ("selinux", "set enable_selinux in a containerd.d drop-in"),
    ("nonroot-devices", "set device_ownership_from_security_context in a containerd.d drop-in"),
    ("rootless", "a node needs root"),
    ("with-node-id", "set a unique node-name"),
    ("node-internal-dns node-external-dns", "nodes report only their IP addresses and hostname"),
];
const JOIN_TOKEN: &str = "nodes join with the command that `oxikube token` prints";

/// `other` looks up another key of the same configuration.
pub fn translate<'a>(name: &str, value: &Value, other: impl Fn(&str) -> Option<&'a Value>) -> Translation {
    let word = text(value).unwrap_or_default();
    let when_on = |key, set: Value| match is_on(value) {
        true => Set(key, set),
        false if is_off(value) => Implied,
        false => Unsupported("its value must be true or false"),
    };
    let flag = |key| if word.is_empty() { Implied } else { Set(key, json!([format!("{name}={word}")])) };
    match (name, word.as_str()) {
        ("https-listen-port", _) => Set("apiserver-bind-port", value.clone()),
        ("kube-controller-arg", _) => Set("kube-controller-manager-arg", value.clone()),
        ("no-deploy", _) => Set("disable", value.clone()),
        ("disable-kube-proxy" | "disable-network-policy", _) => when_on("disable", name.trim_start_matches("disable-").into()),
        ("debug", _) if other("v").is_some() => Ignored("v sets the verbosity"),
        ("debug", _) => when_on("v", 4.into()),
        ("protect-kernel-defaults", _) => when_on("kubelet-arg", "protect-kernel-defaults=true".into()),
        ("resolv-conf" | "image-credential-provider-bin-dir" | "image-credential-provider-config", _) => flag("kubelet-arg"),
        ("cluster-init" | "disable-cloud-controller" | "disable-helm-controller" | "tls-san-security", _)
        | ("write-kubeconfig-mode", "600" | "0600")
        | ("bind-address", "0.0.0.0") => Implied,
        ("service-node-port-range" | "bind-address", _) => flag("kube-apiserver-arg"),
        ("flannel-backend", "none") => Set("network", "none".into()),
        ("flannel-backend", "vxlan") => Set("pod-overlay", "vxlan".into()),
        ("flannel-backend", "host-gw") => Set("pod-overlay", "none".into()),
        ("flannel-iface", _) if other("node-ip").is_some() => Ignored("pod traffic uses the interface of node-ip"),
        ("advertise-address", _) if other("node-ip").and_then(text).is_some_and(|ips| ips.split(',').next() == Some(&word)) => Implied,
        ("etcd-disable-snapshots", _) => when_on("backup-interval", "0s".into()),
        ("etcd-snapshot-schedule-cron", _) if other("etcd-disable-snapshots").is_some_and(is_on) => Implied,
        ("etcd-snapshot-schedule-cron", _) if interval(&word).is_some() => Set("backup-interval", interval(&word).into()),
        _ => by_table(name, value),
    }
}

fn by_table(name: &str, value: &Value) -> Translation {
    if let Some(key) = KEYS.iter().find(|key| key.name == name || key.aliases.contains(&name)) {
        return Set(key.name, value.clone());
    }
    let is_named = |known: &str| known == name || (known.ends_with('-') && name.starts_with(known));
    let find = |rows: &[(&str, &'static str)]| rows.iter().find(|(keys, _)| keys.split(' ').any(is_named)).map(|(_, text)| *text);
    match find(IGNORED).map(Ignored).or_else(|| find(UNSUPPORTED).map(Unsupported)) {
        Some(_) if is_off(value) => Implied,
        found => found.unwrap_or(Unknown),
    }
}

/// For a key that is translated, but does not mean quite the same.
pub fn caveat(name: &str, value: &Value) -> Option<String> {
    let word = text(value)?;
    let is_bootstrap_token = word.split('.').map(str::len).eq([6, 16]);
    match name {
        "token" if !is_bootstrap_token => Some(format!("token is not a bootstrap token: {JOIN_TOKEN}")),
        "etcd-snapshot-schedule-cron" => Some(format!("{name} becomes backup-interval {}, without a time of day", interval(&word)?)),
        _ => None,
    }
}

/// The period of a regular cron schedule.
fn interval(schedule: &str) -> Option<String> {
    let is_fixed = |field: &str| field.parse::<u8>().is_ok();
    let step = |field: &str| if field == "*" { Some(1) } else { field.strip_prefix("*/")?.parse::<u8>().ok().filter(|step| *step > 0) };
    match schedule.split_whitespace().collect::<Vec<_>>()[..] {
        ["@hourly"] => Some("1h".into()),
        ["@daily" | "@midnight"] => Some("24h".into()),
        ["@every", period] => Some(period.into()),
        [minute, hour, "*", "*", "*"] if is_fixed(minute) && is_fixed(hour) => Some("24h".into()),
        [minute, hour, "*", "*", "*"] if is_fixed(minute) => Some(format!("{}h", step(hour)?)),
        [minute, "*", "*", "*", "*"] => Some(format!("{}m", step(minute)?)),
        _ => None,
    }
}
