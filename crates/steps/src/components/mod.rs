//! The typed options of each component: the operator's `--*-arg` flags and configuration kinds, plus what oxikube manages.

mod applied;
mod node_shutdown;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail, ensure};
use node_state::Installation;
use node_state::config::{Addon, Config, arg_name, input_file};
use node_state::identity::Role;
use serde_json::{Value, json};

use crate::labels;

/// Parses the flags of the setting `key`. `managed` lists the names, or prefixes ending in `-`, that oxikube sets itself.
pub fn parse<A: clap::Args>(key: &str, args: &[String], managed: &str) -> Result<A> {
    for name in args.iter().map(|arg| arg_name(arg)) {
        let is_managed = managed.split_whitespace().any(|known| name == known || (known.ends_with('-') && name.starts_with(known)));
        ensure!(!is_managed, "--{key} {name}: oxikube manages this flag; see `oxikube up --help` for its settings");
    }
    let command = A::augment_args(clap::Command::new("oxikube").no_binary_name(true).disable_help_flag(true));
    // Cloud providers' guides set this flag on the control plane too, where it is the only behaviour.
    let is_implied = |arg: &str| {
        matches!(key, "kube-apiserver-arg" | "kube-controller-manager-arg") && node_state::config::cloud::is_external_provider(arg)
    };
    let matches =
        command.try_get_matches_from(args.iter().filter(|arg| !is_implied(arg)).map(|arg| format!("--{}", arg.trim_start_matches('-'))));
    matches.and_then(|matches| A::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        let lines = text.lines().map(str::trim).filter_map(|line| line.strip_prefix("error: ").or_else(|| line.strip_prefix("tip: ")));
        anyhow!("--{key}: {}", lines.collect::<Vec<_>>().join("; "))
    })
}

pub fn has_arg(args: &[String], name: &str) -> bool {
    args.iter().any(|arg| arg_name(arg) == name)
}

/// Flags that are accepted but cannot act in a shared process.
pub fn warnings(config: &Config) -> Vec<String> {
    let lists = [
        ("kube-apiserver-arg", &config.kube_apiserver_arg),
        ("kube-controller-manager-arg", &config.kube_controller_manager_arg),
        ("kube-scheduler-arg", &config.kube_scheduler_arg),
        ("kubelet-arg", &config.kubelet_arg),
        ("kube-proxy-arg", &config.kube_proxy_arg),
        ("etcd-arg", &config.etcd_arg),
    ];
    let names = lists.into_iter().flat_map(|(key, args)| args.iter().map(move |arg| (key, arg_name(arg))));
    let reason = |name| match name {
        "v" | "logging-format" | "log-level" | "log-outputs" => Some("all components share one log, whose verbosity -v sets"),
        "kube-api-qps" | "oom-score-adj" => Some("all components share one process and its connection to the API server"),
        "emulated-version" => Some("all components have the cluster's Kubernetes version"),
        _ => None,
    };
    names.filter_map(|(key, name)| Some(format!("--{key} {name} has no effect: {}.", reason(name)?))).collect()
}

/// A configuration kind as an in-memory file, for components that read theirs by path.
pub struct Document(std::fs::File);

impl Document {
    fn new(value: &Value) -> Result<Self> {
        let mut file = std::fs::File::from(rustix::fs::memfd_create("config", rustix::fs::MemfdFlags::CLOEXEC)?);
        file.write_all(format!("{value:#}").as_bytes())?;
        Ok(Self(file))
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

const APISERVER_MANAGED: &str = "advertise-address client-ca-file data-dir etcd-servers kubelet-certificate-authority kubelet-client- \
    proxy-client- requestheader- secure-port service-account-key-file service-account-signing-key-file \
    service-cluster-ip-range tls-cert-file tls-private-key-file";

fn apiserver_args(node: &Installation) -> Result<apiserver::Options> {
    let config = &node.config;
    node_state::installation::encryption::validate(config)?;
    let mut options: apiserver::Options =
        parse("kube-apiserver-arg", &applied::args(node, &config.kube_apiserver_arg)?, APISERVER_MANAGED)?;
    options.emulated_version = node.release();
    options.check().map_err(anyhow::Error::msg).context("--kube-apiserver-arg")?;
    Ok(options)
}

pub fn apiserver(node: &Installation) -> Result<apiserver::Options> {
    let config = &node.config;
    let pki = |name: &str| Some(node.layout.pki().join(name));
    let mut options = apiserver::Options {
        shares_process: true,
        hostname: Some(node.name().to_owned()),
        disable_resource_metrics: !config.has(Addon::MetricsServer),
        secure_port: config.apiserver_bind_port,
        advertise_address: Some(node.address()?),
        tls_cert_file: pki("apiserver.crt"),
        tls_private_key_file: pki("apiserver.key"),
        data_dir: node.layout.store(),
        service_cluster_ip_range: config.service_cidr.to_string(),
        kubelet_client_certificate: pki("apiserver-kubelet-client.crt"),
        kubelet_client_key: pki("apiserver-kubelet-client.key"),
        kubelet_certificate_authority: pki("ca.crt"),
        proxy_client_cert_file: pki("front-proxy-client.crt"),
        proxy_client_key_file: pki("front-proxy-client.key"),
        ..apiserver_args(node)?
    };
    let is_set = |name| has_arg(&config.kube_apiserver_arg, name);
    options.allow_privileged |= !is_set("allow-privileged");
    options.auth.enable_bootstrap_token_auth |= !is_set("enable-bootstrap-token-auth");
    if !is_set("kubelet-preferred-address-types") {
        options.kubelet_preferred_address_types = vec!["InternalIP".into(), "Hostname".into()];
    }
    if !is_set("authorization-mode") && !is_set("authorization-config") {
        options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
    }
    if options.features().has(api::features::Gate::UnknownVersionInteroperabilityProxy) {
        options.peer_ca_file = options.peer_ca_file.take().or_else(|| pki("ca.crt"));
    }
    options.admission.ingress_check = Some(ingress::warnings);
    options.auth.node_isolation = Some(apiserver::node_isolation::NodeIsolation {
        pod_cidrs: node.networking().pod_cidr.iter().copied().filter(|_| !config.has_external_cni()).collect(),
        cluster_domain: config.service_dns_domain.clone(),
    });
    options.auth.client_ca_file = pki("ca.crt");
    options.auth.service_account_key_file = pki("sa.pub").into_iter().collect();
    options.auth.service_account_signing_key_file = pki("sa.key");
    // The first issuer signs. Ours stays in the list, so that the tokens of running pods remain valid.
    let issuer = format!("https://kubernetes.default.svc.{}", config.service_dns_domain);
    if !options.auth.service_account_issuer.contains(&issuer) {
        options.auth.service_account_issuer.push(issuer);
    }
    options.auth.requestheader_client_ca_file = pki("front-proxy-ca.crt");
    options.auth.requestheader_allowed_names = vec!["front-proxy-client".into()];
    options.auth.requestheader_username_headers = vec!["X-Remote-User".into()];
    options.auth.requestheader_group_headers = vec!["X-Remote-Group".into()];
    options.auth.requestheader_extra_headers_prefix = vec!["X-Remote-Extra-".into()];
    options.admission.enable_admission_plugins.push("NodeRestriction".into());
    crate::secrets_encryption::configure(&mut options, node)?;
    Ok(options)
}

/// Loads the API server's files (encryption, audit, admission, authentication) without serving. Needs the node's certificates.
pub fn load_apiserver_files(node: &Installation) -> Result<()> {
    let (options, tasks) = (apiserver(node)?, base::Tasks::new());
    let store = || std::sync::Arc::new(store::Engine::in_memory(store::EngineOptions::default(), &tasks)) as _;
    let others = options.elsewhere().map_err(anyhow::Error::msg)?.iter().map(|_| store()).collect();
    let loaded = apiserver::ApiServer::over(options, store(), others);
    tasks.stop();
    loaded.map(drop).context("--kube-apiserver-arg")
}

/// The API server's feature gates apply to the whole control plane, unless a component overrides them.
fn feature_gates(node: &Installation, own: &[String]) -> Result<Vec<String>> {
    Ok([&apiserver_args(node)?.feature_gates[..], own].concat())
}

pub fn controller_manager(node: &Installation) -> Result<controllers::Options> {
    const KEY: &str = "kube-controller-manager-arg";
    const MANAGED: &str = "cluster-cidr cluster-signing-cert-file cluster-signing-key-file kubeconfig leader-elect master root-ca-file \
        service-account-private-key-file service-cluster-ip-range use-service-account-credentials";
    let (config, pki) = (&node.config, node.layout.pki());
    let mut options: controllers::Options = parse(KEY, &applied::args(node, &config.kube_controller_manager_arg)?, MANAGED)?;
    options.emulated_version = node.release();
    // The supervisor runs the election.
    options.leader_elect = false;
    // The first mention of a controller decides, so the operator's list takes precedence.
    options.controllers.extend(controllers::FOR_JOINING.iter().map(|name| (*name).to_owned()));
    options.controllers.extend(config.has(Addon::Servicelb).then(|| "service-lb-controller".to_owned()));
    options.load_balancer_pool.extend(&config.load_balancer_pool);
    // A volume must not move before its node is fenced.
    options.disable_force_detach_on_timeout |=
        config.fast_failover && !has_arg(&config.kube_controller_manager_arg, "disable-force-detach-on-timeout");
    options.allocate_node_cidrs |= !has_arg(&config.kube_controller_manager_arg, "allocate-node-cidrs");
    options.cluster_cidr = config.pod_network_cidr.iter().copied().collect();
    options.service_cluster_ip_range = config.service_cidr.iter().copied().collect();
    options.service_account_private_key_file = Some(pki.join("sa.key"));
    options.feature_gates = feature_gates(node, &options.feature_gates)?;
    // With an external CA, signing happens elsewhere.
    if pki.join("ca.key").exists() {
        (options.cluster_signing_cert_file, options.cluster_signing_key_file) = (Some(pki.join("ca.crt")), Some(pki.join("ca.key")));
    }
    if let Some(unknown) = options.unknown_controller() {
        bail!("--{KEY}: unknown controller {unknown:?}");
    }
    options.check().map_err(|cause| anyhow!("--{KEY}: {cause}"))?;
    Ok(options)
}

/// The options name the returned document, which must outlive their use.
pub fn scheduler(node: &Installation) -> Result<(scheduler::Options, Option<Document>)> {
    let config = &node.config;
    let mut options: scheduler::Options =
        parse("kube-scheduler-arg", &applied::args(node, &config.kube_scheduler_arg)?, "kubeconfig leader-elect")?;
    options.emulated_version = node.release();
    let document = config.kube_scheduler.as_ref().map(Document::new).transpose()?;
    if let Some(document) = &document {
        ensure!(options.config.is_none(), "use either --kube-scheduler-arg config or a KubeSchedulerConfiguration document, not both");
        options.config = Some(document.path());
    }
    options.feature_gates = feature_gates(node, &options.feature_gates)?;
    let options = options.resolve().context("the scheduler's configuration")?;
    Ok((scheduler::Options { leader_elect: false, ..options }, document))
}

pub fn kube_proxy(node: &Installation, addresses: &[IpAddr]) -> Result<proxy::Config> {
    const MANAGED: &str = "bind-address cleanup cluster-cidr hostname-override init-only kubeconfig master proxy-mode write-config-to";
    let (config, args) = (&node.config, &applied::args(node, &node.config.kube_proxy_arg)?);
    let mut options: proxy::Options = parse("kube-proxy-arg", args, MANAGED)?;
    options.emulated_version = node.release();
    options.cluster_cidr = config.pod_network_cidr.to_string();
    options.proxy_mode = json!(config.proxy_mode).as_str().unwrap_or_default().to_owned();
    let file = args.iter().filter(|arg| arg_name(arg) == "config").find_map(|arg| input_file(arg));
    let named = file.map(|path| anyhow::Ok(yaml::value(&pki::files::read_required(path)?)?)).transpose()?;
    let mut _document = None;
    if let Some(mut value) = config.kube_proxy.clone().or(named) {
        let is_alone = args.len() + usize::from(config.kube_proxy.is_some()) == 1;
        ensure!(is_alone, "kube-proxy ignores flags when it has a KubeProxyConfiguration: move the --kube-proxy-arg values there");
        let fields = value.as_object_mut().context("the KubeProxyConfiguration is not an object")?;
        fields.entry("clusterCIDR").or_insert(json!(options.cluster_cidr));
        fields.entry("mode").or_insert(json!(options.proxy_mode));
        options.config = _document.insert(Document::new(&value)?).path().display().to_string();
    }
    Ok(proxy::Config { node_ips: addresses.to_vec(), ..options.config(node.name()).context("kube-proxy's configuration")? })
}

/// What differs from upstream's defaults. The operator's flags and KubeletConfiguration override these.
fn kubelet_defaults(node: &Installation) -> Result<Value> {
    let pki = node.layout.pki();
    let mut defaults = json!({
        "clusterDNS": node.networking().service_addresses(10)?[..1],
        "clusterDomain": node.config.service_dns_domain,
        "staticPodPath": node.layout.manifests(),
        "registerWithTaints": labels::taints(&node.config)?,
        "authentication": {"x509": {"clientCAFile": pki.join("ca.crt")}},
        // Laptops have swap; pods still do not use it.
        "failSwapOn": false,
        "serializeImagePulls": false,
        "registryPullQPS": 0,
        // Upstream's 10 % is a lot of a workstation's disk. As in kind and minikube, only a disk that is really full causes evictions.
        "evictionHard": {
            "memory.available": "100Mi",
            "nodefs.available": "1Gi",
            "nodefs.inodesFree": "1%",
            "imagefs.available": "1Gi",
            "imagefs.inodesFree": "1%",
        },
        "imageGCHighThresholdPercent": 100,
    });
    let credentials = match node.identity.role {
        Role::Worker => [("rotateCertificates", json!(true)), ("serverTLSBootstrap", json!(true))],
        Role::ControlPlane => [("tlsCertFile", json!(pki.join("kubelet.crt"))), ("tlsPrivateKeyFile", json!(pki.join("kubelet.key")))],
    };
    credentials.into_iter().for_each(|(field, value)| defaults[field] = value);
    Ok(defaults)
}

pub fn kubelet(node: &Installation, addresses: &[IpAddr]) -> Result<kubelet::Options> {
    const MANAGED: &str =
        "bootstrap-kubeconfig cert-dir cgroup-root container-runtime-endpoint hostname-override kubeconfig node-ip port root-dir";
    let (config, layout) = (&node.config, &node.layout);
    let mut options: kubelet::Options = parse("kubelet-arg", &applied::args(node, &config.kubelet_arg)?, MANAGED)?;
    let managed = json!({
        "containerRuntimeEndpoint": format!("unix://{}", node.runtime_socket().display()),
        "cgroupRoot": layout.cgroup_root(),
        "port": config.kubelet_port,
    });
    options.given = options.given.with(&managed)?;
    options.defaults = kubelet::Given::of(&kubelet_defaults(node)?)?;
    if let Some(Value::Object(mut fields)) = config.kubelet.clone() {
        const VERSION: &str = "kubelet.config.k8s.io/v1beta1";
        ensure!(fields.remove("apiVersion") == Some(json!(VERSION)), "the KubeletConfiguration needs apiVersion {VERSION}");
        fields.remove("kind");
        if let Some((field, _)) = fields.iter().find(|(field, value)| managed.get(field.as_str()).is_some_and(|own| own != *value)) {
            bail!("KubeletConfiguration: oxikube manages {field}; see `oxikube up --help` for its settings");
        }
        options.defaults.patch(kubelet::Given::of(&Value::Object(fields)).context("KubeletConfiguration")?);
    }
    options.emulated_version = node.release();
    options.hostname_override = Some(node.name().to_owned());
    options.node_ip = addresses.to_vec();
    options.node_external_ip = config.external_ips()?;
    options.root_dir = Some(layout.kubelet());
    options.node_labels.extend(labels::for_kubelet(node)?);
    if node.identity.joined.is_some() && config.has(Addon::Coredns) {
        options.node_labels.push(labels::dns_label());
    }
    if node.identity.role == Role::Worker {
        (options.kubeconfig, options.bootstrap_kubeconfig) = (Some(node.private_kubeconfig()), Some(layout.bootstrap_conf()));
    }
    if crate::components::node_shutdown::is_supported() { crate::components::node_shutdown::with_defaults(options) } else { Ok(options) }
}
