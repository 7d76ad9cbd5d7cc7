//! The static pods of a control plane (cmd/kubeadm/app/phases/controlplane, phases/etcd). Values only: nothing is written here.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use crate::config::types::{Arg, HostPathMount};
use crate::image;
use crate::machine::{host_and_port, join_host_port};
use crate::root::conf;
use crate::settings::Settings;

pub const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
pub const ETCD: &str = "etcd";
/// The annotation by which other control planes find a member.
pub const ETCD_URL: &str = "kubeadm.kubernetes.io/etcd.advertise-client-urls";
/// Where other places of certificates may be that the first one links to.
const SYSTEM_CERTIFICATES: [&str; 4] =
    ["/etc/ssl/certs", "/etc/ca-certificates", "/usr/local/share/ca-certificates", "/usr/share/ca-certificates"];

/// A folder or file of the host in a container.
struct Mount {
    name: String,
    path: String,
    at: String,
    kind: String,
    read_only: bool,
}

impl Mount {
    fn new(name: &str, path: &str, kind: &str, read_only: bool) -> Self {
        Self { name: name.into(), path: path.into(), at: path.into(), kind: kind.into(), read_only }
    }

    fn told(mount: &HostPathMount) -> Self {
        Self {
            name: mount.name.clone(),
            path: mount.host_path.clone(),
            at: mount.mount_path.clone(),
            kind: mount.path_type.clone(),
            read_only: mount.read_only,
        }
    }
}

/// What a container is asked for: where, and by which paths.
struct Probe {
    host: String,
    port: u16,
    scheme: &'static str,
    live: &'static str,
    ready: Option<&'static str>,
}

struct Pod {
    name: &'static str,
    command: Vec<String>,
    cpu: &'static str,
    mounts: Vec<Mount>,
    env: Vec<Value>,
    probe: Probe,
    annotation: Option<(&'static str, String)>,
    /// How often the first answer may be missing, every 10 s.
    patience: u64,
}

/// The flags in the order of their names; told ones take the place of ours.
fn command(program: &str, ours: Vec<(&str, String)>, told: &[Arg]) -> Vec<String> {
    let ours = ours.into_iter().filter(|(name, _)| !told.iter().any(|arg| arg.name == *name)).map(|(name, value)| (name.to_owned(), value));
    let mut flags: Vec<(String, String)> = ours.chain(told.iter().map(|arg| (arg.name.clone(), arg.value.clone()))).collect();
    flags.sort_by(|a, b| a.0.cmp(&b.0));
    std::iter::once(program.to_owned()).chain(flags.into_iter().map(|(name, value)| format!("--{name}={value}"))).collect()
}

/// The manifest of a component of the control plane. `signs`: whether the key of the cluster's authority is on this machine.
pub fn component(settings: &Settings, name: &str, signs: bool) -> Value {
    let mut pod = match name {
        "kube-apiserver" => apiserver(settings),
        "kube-controller-manager" => controller_manager(settings, signs),
        _ => scheduler(settings),
    };
    if !pod.command.iter().any(|word| word.starts_with("--emulated-version=")) {
        pod.command.extend(settings.cluster.version_flag());
    }
    pod.manifest()
}

/// The last value that a flag is told.
pub fn told_value<'a>(told: &'a [Arg], name: &str) -> Option<&'a str> {
    told.iter().rev().find(|arg| arg.name == name).map(|arg| arg.value.as_str())
}

/// Where this machine reaches what listens at an address.
pub fn reachable(address: Option<&str>) -> String {
    address.filter(|address| !["", "0.0.0.0", "::"].contains(address)).unwrap_or("127.0.0.1").to_owned()
}

/// Host and port at which the controller manager or the scheduler listens.
pub fn listener(told: &[Arg], port: u16) -> (String, u16) {
    (reachable(told_value(told, "bind-address")), told_value(told, "secure-port").and_then(|port| port.parse().ok()).unwrap_or(port))
}

fn own_probe(told: &[Arg], port: u16, live: &'static str, ready: Option<&'static str>) -> Probe {
    let (host, port) = listener(told, port);
    Probe { host, port, scheme: "HTTPS", live, ready }
}

/// etcd is asked at the first address of its metrics.
fn etcd_probe(told: &[Arg]) -> Probe {
    let url = told_value(told, "listen-metrics-urls").and_then(|urls| urls.split(',').next()?.split_once("://"));
    let (host, port) = url.and_then(|(_, rest)| host_and_port(rest.trim_end_matches('/'))).unwrap_or_default();
    let scheme = if url.is_some_and(|(scheme, _)| scheme == "https") { "HTTPS" } else { "HTTP" };
    Probe { host: reachable(Some(&host)), port: port.unwrap_or(2381), scheme, live: "/livez", ready: Some("/readyz") }
}

/// Told ones take the place of ours that have their name or their path.
fn with_told(mut mounts: Vec<Mount>, told: &[HostPathMount]) -> Vec<Mount> {
    for mount in told.iter().map(Mount::told) {
        mounts.retain(|other| other.name != mount.name && other.at != mount.at);
        mounts.push(mount);
    }
    mounts
}

fn patience(settings: &Settings) -> u64 {
    settings.init.timeouts.control_plane_component_health_check.unwrap_or_default().0.as_secs().div_ceil(10).max(1)
}

fn certificates(settings: &Settings) -> Vec<Mount> {
    let system = SYSTEM_CERTIFICATES.iter().filter(|path| Path::new(path).is_dir());
    let name =
        |path: &str| if path == SYSTEM_CERTIFICATES[0] { "ca-certs".to_owned() } else { path.trim_start_matches('/').replace('/', "-") };
    let mut mounts: Vec<Mount> = system.map(|path| Mount::new(&name(path), path, "DirectoryOrCreate", true)).collect();
    mounts.push(Mount::new("k8s-certs", &settings.cluster.certificates_dir, "DirectoryOrCreate", true));
    mounts
}

fn apiserver(settings: &Settings) -> Pod {
    let pki = |name: &str| settings.pki(name);
    let told = &settings.cluster.api_server;
    let mut flags = vec![
        ("advertise-address", settings.advertise_address().to_owned()),
        ("allow-privileged", "true".into()),
        ("client-ca-file", pki("ca.crt")),
        ("enable-admission-plugins", "NodeRestriction".into()),
        ("enable-bootstrap-token-auth", "true".into()),
        ("kubelet-client-certificate", pki("apiserver-kubelet-client.crt")),
        ("kubelet-client-key", pki("apiserver-kubelet-client.key")),
        ("kubelet-preferred-address-types", "InternalIP,ExternalIP,Hostname".into()),
        ("proxy-client-cert-file", pki("front-proxy-client.crt")),
        ("proxy-client-key-file", pki("front-proxy-client.key")),
        ("requestheader-allowed-names", "front-proxy-client".into()),
        ("requestheader-client-ca-file", pki("front-proxy-ca.crt")),
        ("requestheader-extra-headers-prefix", "X-Remote-Extra-".into()),
        ("requestheader-group-headers", "X-Remote-Group".into()),
        ("requestheader-username-headers", "X-Remote-User".into()),
        ("secure-port", settings.init.local_api_endpoint.bind_port.to_string()),
        ("service-account-issuer", format!("https://kubernetes.default.svc.{}", settings.cluster.networking.dns_domain)),
        ("service-account-key-file", pki("sa.pub")),
        ("service-account-signing-key-file", pki("sa.key")),
        ("service-cluster-ip-range", settings.cluster.networking.service_subnet.clone()),
        ("tls-cert-file", pki("apiserver.crt")),
        ("tls-private-key-file", pki("apiserver.key")),
    ];
    // The API server refuses the two together.
    if told_value(&told.extra_args, "authorization-config").is_none() {
        flags.push(("authorization-mode", "Node,RBAC".into()));
    }
    flags.extend(etcd_flags(settings));
    let mut mounts = certificates(settings);
    mounts.extend(etcd_certificates(settings));
    let mounts = with_told(mounts, &told.extra_volumes);
    Pod {
        name: "kube-apiserver",
        command: command("kube-apiserver", flags, &told.extra_args),
        cpu: "250m",
        mounts,
        env: told.extra_envs.clone(),
        probe: Probe {
            host: settings.advertise_address().into(),
            port: settings.init.local_api_endpoint.bind_port,
            scheme: "HTTPS",
            live: "/livez",
            ready: Some("/readyz"),
        },
        annotation: Some(("kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint", settings.local_endpoint())),
        patience: patience(settings),
    }
}

fn etcd_flags(settings: &Settings) -> Vec<(&'static str, String)> {
    let Some(external) = &settings.cluster.etcd.external else {
        return vec![
            ("etcd-cafile", settings.pki("etcd/ca.crt")),
            ("etcd-certfile", settings.pki("apiserver-etcd-client.crt")),
            ("etcd-keyfile", settings.pki("apiserver-etcd-client.key")),
            ("etcd-servers", "https://127.0.0.1:2379".into()),
        ];
    };
    let files = [("etcd-cafile", &external.ca_file), ("etcd-certfile", &external.cert_file), ("etcd-keyfile", &external.key_file)];
    let mut flags: Vec<_> = files.into_iter().filter(|(_, file)| !file.is_empty()).map(|(flag, file)| (flag, file.clone())).collect();
    flags.push(("etcd-servers", external.endpoints.join(",")));
    flags
}

/// Folders of an external etcd's files that are in no other mount.
fn etcd_certificates(settings: &Settings) -> Vec<Mount> {
    let external = settings.cluster.etcd.external.clone().unwrap_or_default();
    let files = [external.ca_file, external.cert_file, external.key_file];
    let mounted = SYSTEM_CERTIFICATES.iter().copied().chain([settings.cluster.certificates_dir.as_str()]);
    let mounted: Vec<&Path> = mounted.map(Path::new).collect();
    let folders = files.iter().filter_map(|file| Path::new(file).parent()).filter(|folder| folder.is_absolute());
    let folders: BTreeSet<&Path> = folders.filter(|folder| !mounted.iter().any(|known| folder.starts_with(known))).collect();
    let mount =
        |(n, folder): (usize, &Path)| Mount::new(&format!("etcd-certs-{n}"), &folder.display().to_string(), "DirectoryOrCreate", true);
    folders.into_iter().enumerate().map(mount).collect()
}

fn controller_manager(settings: &Settings, signs: bool) -> Pod {
    let (pki, told) = (|name: &str| settings.pki(name), &settings.cluster.controller_manager);
    let kubeconfig = conf("controller-manager");
    let mut flags = vec![
        ("authentication-kubeconfig", kubeconfig.clone()),
        ("authorization-kubeconfig", kubeconfig.clone()),
        ("bind-address", "127.0.0.1".into()),
        ("client-ca-file", pki("ca.crt")),
        ("cluster-name", settings.cluster.cluster_name.clone()),
        ("controllers", "*,bootstrapsigner,tokencleaner".into()),
        ("kubeconfig", kubeconfig.clone()),
        ("leader-elect", "true".into()),
        ("requestheader-client-ca-file", pki("front-proxy-ca.crt")),
        ("root-ca-file", pki("ca.crt")),
        ("service-account-private-key-file", pki("sa.key")),
        ("service-cluster-ip-range", settings.cluster.networking.service_subnet.clone()),
        ("use-service-account-credentials", "true".into()),
    ];
    // Who keeps the key elsewhere signs there, too.
    if signs {
        flags.extend([("cluster-signing-cert-file", pki("ca.crt")), ("cluster-signing-key-file", pki("ca.key"))]);
    }
    if !settings.cluster.networking.pod_subnet.is_empty() {
        flags.push(("allocate-node-cidrs", "true".into()));
        flags.push(("cluster-cidr", settings.cluster.networking.pod_subnet.clone()));
    }
    let mut mounts = certificates(settings);
    mounts.push(Mount::new("kubeconfig", &kubeconfig, "FileOrCreate", true));
    let mounts = with_told(mounts, &told.extra_volumes);
    Pod {
        name: "kube-controller-manager",
        command: command("kube-controller-manager", flags, &told.extra_args),
        cpu: "200m",
        mounts,
        env: told.extra_envs.clone(),
        probe: own_probe(&told.extra_args, 10257, "/healthz", None),
        annotation: None,
        patience: patience(settings),
    }
}

fn scheduler(settings: &Settings) -> Pod {
    let told = &settings.cluster.scheduler;
    let kubeconfig = conf("scheduler");
    let flags = vec![
        ("authentication-kubeconfig", kubeconfig.clone()),
        ("authorization-kubeconfig", kubeconfig.clone()),
        ("bind-address", "127.0.0.1".into()),
        ("kubeconfig", kubeconfig.clone()),
        ("leader-elect", "true".into()),
    ];
    let mounts = vec![Mount::new("kubeconfig", &kubeconfig, "FileOrCreate", true)];
    let mounts = with_told(mounts, &told.extra_volumes);
    Pod {
        name: "kube-scheduler",
        command: command("kube-scheduler", flags, &told.extra_args),
        cpu: "100m",
        mounts,
        env: told.extra_envs.clone(),
        probe: own_probe(&told.extra_args, 10259, "/livez", Some("/readyz")),
        annotation: None,
        patience: patience(settings),
    }
}

/// The URL by which members of etcd reach this machine's.
pub fn peer_url(settings: &Settings) -> String {
    format!("https://{}", join_host_port(settings.advertise_address(), 2380))
}

pub fn client_url(settings: &Settings) -> String {
    format!("https://{}", join_host_port(settings.advertise_address(), 2379))
}

/// The manifest of a member of etcd. `members`: `name=URL` of each, with this one, where others are there already.
pub fn etcd(settings: &Settings, members: &[String]) -> Value {
    let local = settings.cluster.etcd.local.clone().unwrap_or_default();
    let pki = |name: &str| settings.pki(&format!("etcd/{name}"));
    let (client, peer, name) = (client_url(settings), peer_url(settings), settings.node_name());
    let mut flags = vec![
        ("advertise-client-urls", client.clone()),
        ("cert-file", pki("server.crt")),
        ("client-cert-auth", "true".into()),
        ("data-dir", local.data_dir.clone()),
        ("feature-gates", "InitialCorruptCheck=true".into()),
        ("initial-advertise-peer-urls", peer.clone()),
        ("initial-cluster", if members.is_empty() { format!("{name}={peer}") } else { members.join(",") }),
        ("key-file", pki("server.key")),
        ("listen-client-urls", format!("https://127.0.0.1:2379,{client}")),
        ("listen-metrics-urls", "http://127.0.0.1:2381".into()),
        ("listen-peer-urls", peer),
        ("name", name.to_owned()),
        ("peer-cert-file", pki("peer.crt")),
        ("peer-client-cert-auth", "true".into()),
        ("peer-key-file", pki("peer.key")),
        ("peer-trusted-ca-file", pki("ca.crt")),
        ("snapshot-count", "10000".into()),
        ("trusted-ca-file", pki("ca.crt")),
        ("watch-progress-notify-interval", "5s".into()),
    ];
    if !members.is_empty() {
        flags.push(("initial-cluster-state", "existing".into()));
    }
    let pod = Pod {
        name: ETCD,
        command: command(ETCD, flags, &local.extra_args),
        cpu: "100m",
        mounts: vec![
            Mount::new("etcd-data", &local.data_dir, "DirectoryOrCreate", false),
            Mount::new("etcd-certs", &settings.pki("etcd"), "DirectoryOrCreate", false),
        ],
        env: local.extra_envs,
        probe: etcd_probe(&local.extra_args),
        annotation: Some((ETCD_URL, client)),
        patience: patience(settings),
    };
    pod.manifest()
}

impl Probe {
    fn value(&self, path: &str, failures: u64, period: u64, delay: u64) -> Value {
        let get = json!({ "host": self.host, "path": path, "port": self.port, "scheme": self.scheme });
        let mut probe = json!({ "httpGet": get, "failureThreshold": failures, "periodSeconds": period, "timeoutSeconds": 15 });
        if delay > 0 {
            probe["initialDelaySeconds"] = json!(delay);
        }
        probe
    }
}

impl Pod {
    fn manifest(self) -> Value {
        let volumes: Vec<Value> =
            self.mounts.iter().map(|mount| json!({ "name": mount.name, "hostPath": { "path": mount.path, "type": mount.kind } })).collect();
        let mounts: Vec<Value> =
            self.mounts.iter().map(|mount| json!({ "name": mount.name, "mountPath": mount.at, "readOnly": mount.read_only })).collect();
        let mut container = json!({
            "name": self.name, "image": image::PROGRAM, "imagePullPolicy": "IfNotPresent", "command": self.command,
            "resources": { "requests": { "cpu": self.cpu } }, "volumeMounts": mounts,
            "livenessProbe": self.probe.value(self.probe.live, 8, 10, 10),
            "startupProbe": self.probe.value(self.probe.ready.unwrap_or(self.probe.live), self.patience, 10, 0),
        });
        if let Some(path) = self.probe.ready {
            container["readinessProbe"] = self.probe.value(path, 3, 1, 0);
        }
        if !self.env.is_empty() {
            container["env"] = json!(self.env);
        }
        let mut metadata =
            json!({ "name": self.name, "namespace": "kube-system", "labels": { "component": self.name, "tier": "control-plane" } });
        if let Some((name, value)) = self.annotation {
            metadata["annotations"] = json!({ name: value });
        }
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
            "spec": {
                "containers": [container], "volumes": volumes, "hostNetwork": true, "priority": 2_000_001_000, "priorityClassName": "system-node-critical",
                "securityContext": { "seccompProfile": { "type": "RuntimeDefault" } },
            },
        })
    }
}

/// The folder of etcd's data that a manifest names.
pub fn data_dir(manifest: &Value) -> Option<&str> {
    let volumes = manifest.pointer("/spec/volumes")?.as_array()?;
    volumes.iter().find(|volume| volume["name"] == "etcd-data")?.pointer("/hostPath/path")?.as_str()
}

/// The value of a flag in a manifest.
pub fn flag<'a>(manifest: &'a Value, name: &str) -> Option<&'a str> {
    let words = manifest.pointer("/spec/containers/0/command")?.as_array()?;
    words.iter().filter_map(Value::as_str).find_map(|word| word.strip_prefix("--")?.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::types::ExternalEtcd;
    use crate::settings::Flags;

    #[test]
    fn told_flags_take_the_place_of_ours() {
        let flags = Flags { apiserver_advertise_address: Some("192.0.2.5".into()), node_name: Some("one".into()), ..Flags::default() };
        let mut settings = flags.settings().unwrap();
        settings.cluster.api_server.extra_args =
            vec![Arg { name: "authorization-mode".into(), value: "RBAC".into() }, Arg { name: "event-ttl".into(), value: "2h".into() }];
        let manifest = component(&settings, "kube-apiserver", true);
        let command: Vec<&str> =
            manifest["spec"]["containers"][0]["command"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        assert!(command.contains(&"--authorization-mode=RBAC") && !command.contains(&"--authorization-mode=Node,RBAC"));
        assert!(command[1..].is_sorted() && command.contains(&"--event-ttl=2h"), "{command:?}");
        let etcd = etcd(&settings, &["a=https://x:2380".into(), "one=https://192.0.2.5:2380".into()]);
        assert!(etcd.to_string().contains("--initial-cluster-state=existing"));
        assert_eq!(data_dir(&etcd), Some("/var/lib/etcd"));
    }

    #[test]
    fn authorities_and_stores_of_others() {
        let flags = Flags { apiserver_advertise_address: Some("192.0.2.5".into()), node_name: Some("one".into()), ..Flags::default() };
        let mut settings = flags.settings().unwrap();
        let signing = |signs| flag(&component(&settings, "kube-controller-manager", signs), "cluster-signing-key-file").map(str::to_owned);
        assert_eq!((signing(true).as_deref(), signing(false)), (Some("/etc/kubernetes/pki/ca.key"), None));
        let files = ["/srv/etcd/ca.crt", "/srv/etcd/client.crt", "/etc/kubernetes/pki/client.key"].map(str::to_owned);
        let [ca_file, cert_file, key_file] = files;
        let endpoints = vec!["https://a:2379".to_owned(), "https://b:2379".to_owned()];
        settings.cluster.etcd =
            crate::config::types::Etcd { local: None, external: Some(ExternalEtcd { ca_file, cert_file, key_file, endpoints }) };
        let manifest = component(&settings, "kube-apiserver", true);
        assert_eq!(flag(&manifest, "etcd-servers"), Some("https://a:2379,https://b:2379"));
        let volumes = manifest["spec"]["volumes"].as_array().unwrap();
        let of_etcd: Vec<_> = volumes.iter().filter(|volume| volume["name"].as_str().unwrap().starts_with("etcd")).collect();
        assert_eq!((of_etcd.len(), &of_etcd[0]["hostPath"]["path"]), (1, &json!("/srv/etcd")));
    }

    #[test]
    fn what_is_told_has_its_consequences() {
        let flags = Flags { apiserver_advertise_address: Some("192.0.2.5".into()), node_name: Some("one".into()), ..Flags::default() };
        let mut settings = flags.settings().unwrap();
        let arg = |name: &str, value: &str| vec![Arg { name: name.into(), value: value.into() }];
        let volume =
            HostPathMount { name: "k8s-certs".into(), host_path: "/mine".into(), mount_path: "/pki".into(), ..HostPathMount::default() };
        settings.cluster.api_server.extra_args = arg("authorization-config", "/a.yaml");
        settings.cluster.api_server.extra_volumes = vec![volume];
        settings.cluster.scheduler.extra_args = arg("bind-address", "192.0.2.5");
        settings.cluster.controller_manager.extra_args = arg("bind-address", "0.0.0.0");
        settings.cluster.etcd.local.as_mut().unwrap().extra_args = arg("listen-metrics-urls", "http://192.0.2.5:9381,http://127.0.0.1:1");
        let server = component(&settings, "kube-apiserver", true);
        assert_eq!(flag(&server, "authorization-mode"), None);
        let volumes = server["spec"]["volumes"].as_array().unwrap().iter().filter(|volume| volume["name"] == "k8s-certs");
        assert_eq!(volumes.map(|volume| &volume["hostPath"]["path"]).collect::<Vec<_>>(), ["/mine"]);
        let asked = |pod: Value| {
            let get = &pod["spec"]["containers"][0]["livenessProbe"]["httpGet"];
            format!("{}:{}", get["host"].as_str().unwrap(), get["port"])
        };
        assert_eq!(asked(component(&settings, "kube-scheduler", true)), "192.0.2.5:10259");
        assert_eq!(asked(component(&settings, "kube-controller-manager", true)), "127.0.0.1:10257");
        assert_eq!(asked(etcd(&settings, &[])), "192.0.2.5:9381");
    }

    #[test]
    fn components_get_the_clusters_version() {
        for (version, expected) in [("v1.34.3", Some("1.34")), ("stable-1.37", Some("1.37")), ("v1.36.0", None), ("stable-1", None)] {
            let mut settings = Settings::default();
            settings.cluster.kubernetes_version = version.into();
            let proxy = crate::addons::proxy(&settings).unwrap().pop().unwrap()["spec"]["template"].take();
            for pod in COMPONENTS.map(|name| component(&settings, name, true)).iter().chain([&proxy]) {
                assert_eq!(flag(pod, "emulated-version"), expected, "{version}");
            }
        }
    }
}
