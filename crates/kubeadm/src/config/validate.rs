//! What is wrong with a configuration: all of it at once, each with its field. A field that would have no effect here is refused with the reason.
//! Upstream: cmd/kubeadm/app/apis/kubeadm/validation/validation.go.

use std::net::IpAddr;

use ipnet::IpNet;

use super::Documents;
use super::defaults::{ALGORITHM, IMAGES, USUAL_ALGORITHM};
use super::types::{
    Arg, BootstrapToken, ClusterConfiguration, Endpoint, InitConfiguration, JoinConfiguration, NodeRegistration, ResetConfiguration,
    Timeouts, UpgradeConfiguration,
};
use crate::machine;
use crate::manifests::told_value;
use crate::token::{self, Token};

/// All faults of a configuration.
#[derive(Debug)]
pub struct Invalid(pub Vec<String>);

impl std::fmt::Display for Invalid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.as_slice() {
            [one] => f.write_str(one),
            many => write!(f, "[{}]", many.join(", ")),
        }
    }
}

impl std::error::Error for Invalid {}

/// Collects faults.
#[derive(Default)]
pub struct Check {
    faults: Vec<String>,
}

impl Check {
    pub fn finish(self) -> Result<(), Invalid> {
        if self.faults.is_empty() { Ok(()) } else { Err(Invalid(self.faults)) }
    }

    fn invalid(&mut self, field: &str, value: impl std::fmt::Debug, why: impl std::fmt::Display) {
        self.faults.push(format!("{field}: Invalid value: {value:?}: {why}"));
    }

    fn unless(&mut self, holds: bool, field: &str, value: impl std::fmt::Debug, why: &str) {
        if !holds {
            self.invalid(field, value, why);
        }
    }

    /// What the file asks for and nobody would do.
    fn no_effect(&mut self, asked: bool, field: &str, why: &str) {
        if asked {
            self.faults.push(format!("{field}: Forbidden: {why}"));
        }
    }

    pub fn documents(&mut self, documents: &Documents) {
        if let Some(init) = &documents.init {
            self.init(init);
        }
        if let Some(cluster) = &documents.cluster {
            self.cluster(cluster);
        }
        if let Some(join) = &documents.join {
            self.join(join);
        }
        if let Some(reset) = &documents.reset {
            self.reset(reset);
        }
        if let Some(upgrade) = &documents.upgrade {
            self.upgrade(upgrade);
        }
    }

    pub fn reset(&mut self, reset: &ResetConfiguration) {
        self.unless(reset.certificates_dir.starts_with('/'), "certificatesDir", &reset.certificates_dir, "path is not absolute");
        let is_usual = reset.unmount_flags.iter().all(|flag| flag == "MNT_DETACH");
        self.no_effect(!is_usual, "unmountFlags", "busy mounts are always unmounted lazily (MNT_DETACH)");
    }

    pub fn upgrade(&mut self, upgrade: &UpgradeConfiguration) {
        for (name, step) in [("apply", &upgrade.apply), ("node", &upgrade.node)] {
            let is_known = ["IfNotPresent", "Never"].contains(&step.image_pull_policy.as_str());
            self.no_effect(
                !is_known || step.image_pull_serial == Some(false),
                name,
                "the images are built locally: there is nothing to pull",
            );
        }
    }

    pub fn init(&mut self, init: &InitConfiguration) {
        self.node(&init.node_registration);
        init.bootstrap_tokens.iter().enumerate().for_each(|(n, token)| self.token(&format!("bootstrapTokens[{n}]"), token));
        self.endpoint("localAPIEndpoint", &init.local_api_endpoint);
        self.certificate_key("certificateKey", &init.certificate_key);
        self.common(&init.timeouts);
    }

    fn common(&mut self, timeouts: &Timeouts) {
        let usual = Timeouts::usual();
        let why = "this timeout is not used; remove it";
        self.no_effect(timeouts.upgrade_manifests != usual.upgrade_manifests, "timeouts.upgradeManifests", why);
    }

    fn node(&mut self, node: &NodeRegistration) {
        if !machine::is_node_name(&node.name) {
            let why = "a node name must consist of lowercase letters, digits, '-' and '.', and start and end with a letter or digit";
            self.invalid("nodeRegistration.name", &node.name, why);
        }
        let path = node.cri_socket.strip_prefix("unix://").unwrap_or(&node.cri_socket);
        self.unless(
            path.starts_with('/'),
            "nodeRegistration.criSocket",
            &node.cri_socket,
            "must be the path of a socket: unix:///run/containerd/containerd.sock",
        );
        self.args("nodeRegistration.kubeletExtraArgs", &node.kubelet_extra_args);
        let policies = ["IfNotPresent", "Never"];
        let why = "the images are built locally, so there is nothing to pull: IfNotPresent or Never";
        self.unless(policies.contains(&node.image_pull_policy.as_str()), "nodeRegistration.imagePullPolicy", &node.image_pull_policy, why);
        self.no_effect(node.image_pull_serial == Some(false), "nodeRegistration.imagePullSerial", "kubeadm pulls no images here");
        for taint in node.taints.iter().flatten() {
            let known = ["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&taint.effect.as_str());
            self.unless(known, "nodeRegistration.taints", &taint.effect, "the effect is NoSchedule, PreferNoSchedule or NoExecute");
        }
    }

    pub fn token(&mut self, field: &str, token: &BootstrapToken) {
        self.secret(&format!("{field}.token"), &token.token);
        if let Err(why) = token::check_usages(&token.usages) {
            self.invalid(&format!("{field}.usages"), &token.usages, why);
        }
        if let Err(why) = token::check_groups(&token.groups, &token.usages) {
            self.invalid(&format!("{field}.groups"), &token.groups, why);
        }
        if let Some(expires) = &token.expires {
            self.unless(
                expires.parse::<jiff::Timestamp>().is_ok(),
                &format!("{field}.expires"),
                expires,
                "must be a time such as 2030-01-31T12:00:00Z",
            );
            self.unless(token.ttl.is_none(), field, "", "ttl and expires are mutually exclusive");
        }
    }

    fn secret(&mut self, field: &str, token: &str) {
        self.unless(token.parse::<Token>().is_ok(), field, token, "the bootstrap token is invalid");
    }

    fn endpoint(&mut self, field: &str, endpoint: &Endpoint) {
        let address = &endpoint.advertise_address;
        self.unless(address.parse::<IpAddr>().is_ok(), &format!("{field}.advertiseAddress"), address, "ip address is not valid");
        self.unless(endpoint.bind_port > 0, &format!("{field}.bindPort"), endpoint.bind_port, "port number is not valid");
    }

    fn certificate_key(&mut self, field: &str, key: &str) {
        let is_key = key.is_empty() || hex::decode(key).is_ok_and(|key| key.len() == 32);
        self.unless(is_key, field, key, "must be 32 bytes in hex; `kubeadm certs certificate-key` prints one");
    }

    fn args(&mut self, field: &str, args: &[Arg]) {
        for arg in args {
            self.unless(!arg.name.is_empty(), field, "", "argument has no name");
            self.unless(!arg.name.starts_with('-'), field, &arg.name, "flags are written without their dashes");
        }
    }

    pub fn cluster(&mut self, cluster: &ClusterConfiguration) {
        self.networking(cluster);
        self.etcd(cluster);
        self.args("apiServer.extraArgs", &cluster.api_server.extra_args);
        self.args("controllerManager.extraArgs", &cluster.controller_manager.extra_args);
        self.args("scheduler.extraArgs", &cluster.scheduler.extra_args);
        self.unless(cluster.certificates_dir.starts_with('/'), "certificatesDir", &cluster.certificates_dir, "path is not absolute");
        self.version(&cluster.kubernetes_version);
        if ![ALGORITHM, USUAL_ALGORITHM].contains(&cluster.encryption_algorithm.as_str()) {
            let why = format!("new keys are {ALGORITHM}; remove the field, or put keys of your own into {}", cluster.certificates_dir);
            self.invalid("encryptionAlgorithm", &cluster.encryption_algorithm, why);
        }
        for (gate, _) in cluster.feature_gates.iter().filter(|(_, on)| **on) {
            self.no_effect(true, &format!("featureGates.{gate}"), "this kubeadm has no feature gates");
        }
        let endpoint = cluster.control_plane_endpoint.as_str();
        self.unless(
            endpoint.is_empty() || machine::host_and_port(endpoint).is_some(),
            "controlPlaneEndpoint",
            endpoint,
            "must be a name or an address, with or without a port",
        );
        for field in image_overrides(cluster) {
            eprintln!("[config] WARNING: {field} has no effect: images are built from this binary, not pulled");
        }
    }

    /// Patch versions have the same API, and files name whichever was the newest.
    fn version(&mut self, told: &str) {
        match super::release(told) {
            Err(error) => self.invalid("kubernetesVersion", told, error.to_string()),
            Ok(Some(release)) if !release.git_version().contains(told) => {
                eprintln!("[config] WARNING: kubernetesVersion is {told}, but this binary serves it as {}", release.git_version());
            }
            Ok(_) => {}
        }
    }

    /// The controller manager gives each node a part of the pods' range, and does not start where it cannot.
    fn node_ranges(&mut self, cluster: &ClusterConfiguration) {
        let told = |name: &str| told_value(&cluster.controller_manager.extra_args, name);
        if told("allocate-node-cidrs").is_some_and(|value| value != "true") || told("cluster-cidr").is_some() {
            return;
        }
        for range in cluster.networking.pod_subnet.split(',') {
            let Ok(pods) = range.parse::<IpNet>() else { continue };
            let (flag, usual) = if pods.addr().is_ipv4() { ("node-cidr-mask-size-ipv4", 24) } else { ("node-cidr-mask-size-ipv6", 64) };
            let node: u8 = told(flag).or(told("node-cidr-mask-size")).and_then(|size| size.parse().ok()).unwrap_or(usual);
            let why = match pods.prefix_len() {
                all if all > node => {
                    format!("the size of pod subnet with mask {all} is smaller than the size of node subnet with mask {node}")
                }
                all if node - all > 16 => format!("pod subnet mask ({all}) and node-mask ({node}) difference is greater than 16"),
                _ => continue,
            };
            self.invalid("networking.podSubnet", range, why);
        }
    }

    fn networking(&mut self, cluster: &ClusterConfiguration) {
        let networking = &cluster.networking;
        for (field, ranges) in [("networking.serviceSubnet", &networking.service_subnet), ("networking.podSubnet", &networking.pod_subnet)]
        {
            for range in ranges.split(',').filter(|range| !range.is_empty()) {
                self.unless(range.parse::<IpNet>().is_ok(), field, range, "couldn't parse subnet");
            }
            let (all, six) = (ranges.split_terminator(',').count(), ranges.split(',').filter(|range| range.contains(':')).count());
            let why = "expected one (IPv4 or IPv6) CIDR or two CIDRs from each family for dual-stack networking";
            self.unless(six <= 1 && all - six <= 1, field, ranges, why);
        }
        self.node_ranges(cluster);
        if let (Ok(services), Ok(pods)) = (networking.service_subnet.parse::<IpNet>(), networking.pod_subnet.parse::<IpNet>()) {
            let apart = !services.contains(&pods) && !pods.contains(&services);
            self.unless(apart, "networking.podSubnet", &networking.pod_subnet, "it overlaps with networking.serviceSubnet");
        }
        self.unless(
            machine::is_node_name(&networking.dns_domain),
            "networking.dnsDomain",
            &networking.dns_domain,
            "must be a DNS name in lower case",
        );
    }

    fn etcd(&mut self, cluster: &ClusterConfiguration) {
        if let Some(local) = &cluster.etcd.local {
            self.unless(local.data_dir.starts_with('/'), "etcd.local.dataDir", &local.data_dir, "path is not absolute");
            self.args("etcd.local.extraArgs", &local.extra_args);
            self.unless(cluster.etcd.external.is_none(), "etcd", "", ".Etcd.Local and .Etcd.External are mutually exclusive");
        }
        if let Some(external) = &cluster.etcd.external {
            self.unless(!external.endpoints.is_empty(), "etcd.external.endpoints", "", "at least one is needed");
            let pair = external.cert_file.is_empty() == external.key_file.is_empty();
            self.unless(pair, "etcd.external", "", "either both or none of certFile and keyFile must be set");
            let scheme = if external.ca_file.is_empty() { "http" } else { "https://" };
            for endpoint in &external.endpoints {
                self.unless(
                    endpoint.starts_with(scheme),
                    "etcd.external.endpoints",
                    endpoint,
                    "must be a URL, with https where there are certificates",
                );
            }
        }
    }

    pub fn join(&mut self, join: &JoinConfiguration) {
        self.node(&join.node_registration);
        self.common(&join.timeouts);
        self.unless(
            join.ca_cert_path.starts_with('/') && join.ca_cert_path.ends_with(".crt"),
            "caCertPath",
            &join.ca_cert_path,
            "the ca certificate path must be an absolute path",
        );
        if let Some(plane) = &join.control_plane {
            self.certificate_key("controlPlane.certificateKey", &plane.certificate_key);
        }
        let discovery = &join.discovery;
        match (&discovery.bootstrap_token, &discovery.file) {
            (None, None) => self.invalid("discovery", "", "bootstrapToken or file must be set"),
            (Some(_), Some(_)) => self.invalid("discovery", "", "bootstrapToken and file cannot both be set"),
            (Some(known), None) => {
                self.secret("discovery.bootstrapToken.token", &known.token);
                self.secret("discovery.tlsBootstrapToken", &discovery.tls_bootstrap_token);
                let endpoint = &known.api_server_endpoint;
                let has_port = machine::host_and_port(endpoint).is_some_and(|(_, port)| port.is_some());
                self.unless(
                    has_port,
                    "discovery.bootstrapToken.apiServerEndpoint",
                    endpoint,
                    "must be an address and a port, such as 192.0.2.1:6443",
                );
                let why = "the API server cannot be verified without a CA hash: pass --discovery-token-ca-cert-hash, or --discovery-token-unsafe-skip-ca-verification";
                self.unless(
                    !known.ca_cert_hashes.is_empty() || known.unsafe_skip_ca_verification,
                    "discovery.bootstrapToken.caCertHashes",
                    "",
                    why,
                );
            }
            (None, Some(file)) => self.unless(!file.kube_config_path.is_empty(), "discovery.file.kubeConfigPath", "", "is needed"),
        }
    }
}

fn image_overrides(cluster: &ClusterConfiguration) -> Vec<String> {
    let mut images = vec![
        ("dns", &cluster.dns.image_repository, &cluster.dns.image_tag),
        ("proxy", &cluster.proxy.image_repository, &cluster.proxy.image_tag),
    ];
    images.extend(cluster.etcd.local.as_ref().map(|local| ("etcd.local", &local.image_repository, &local.image_tag)));
    let fields = images
        .into_iter()
        .flat_map(|(parent, repository, tag)| [(format!("{parent}.imageRepository"), repository), (format!("{parent}.imageTag"), tag)]);
    let set = fields.filter(|(_, value)| !value.is_empty()).map(|(field, _)| field);
    set.chain((cluster.image_repository != IMAGES).then(|| "imageRepository".to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(change: impl Fn(&mut ClusterConfiguration)) -> String {
        let mut cluster = ClusterConfiguration::example();
        change(&mut cluster);
        let mut check = Check::default();
        check.cluster(&cluster);
        check.finish().err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn defaults_are_valid() {
        let mut check = Check::default();
        check.init(&InitConfiguration::example());
        check.join(&JoinConfiguration::example());
        check.finish().unwrap();
        assert_eq!(faults(|_| {}), "");
    }

    #[test]
    fn what_would_have_no_effect_is_refused() {
        assert!(faults(|cluster| cluster.encryption_algorithm = "RSA-4096".into()).contains("ECDSA-P256; remove the field"));
        assert!(faults(|cluster| cluster.kubernetes_version = "v1.33.1".into()).contains("supported versions: 1.34"));
        assert!(faults(|cluster| cluster.feature_gates = [("RootlessControlPlane".to_owned(), true)].into()).contains("no feature gates"));
        assert!(faults(|cluster| cluster.networking.pod_subnet = "10.96.3.0/24".into()).contains("overlaps"));
        let both = faults(|cluster| (cluster.certificates_dir, cluster.kubernetes_version) = ("pki".into(), "x".into()));
        assert!(both.starts_with("[certificatesDir: Invalid value: \"pki\"") && both.contains(", kubernetesVersion"), "{both}");
    }

    #[test]
    fn image_overrides_only_warn() {
        let mut cluster = ClusterConfiguration::example();
        assert!(image_overrides(&cluster).is_empty());
        (cluster.image_repository, cluster.dns.image_repository) = ("mirror.test".into(), "mirror.test/coredns".into());
        cluster.etcd.local.as_mut().unwrap().image_tag = "3.6.0".into();
        assert_eq!(image_overrides(&cluster), ["dns.imageRepository", "etcd.local.imageTag", "imageRepository"]);
        assert_eq!(faults(|checked| checked.clone_from(&cluster)), "");
    }

    #[test]
    fn any_patch_version_is_taken() {
        for (version, is_taken) in [("v1.36.4", true), ("1.36.12", true), ("v1.36.1-rc.0", true), ("v1.360.0", false), ("v1.36.x", false)] {
            assert_eq!(faults(|cluster| cluster.kubernetes_version = version.into()).is_empty(), is_taken, "{version}");
        }
    }

    #[test]
    fn ranges_with_which_no_control_plane_starts() {
        let of = |pods: &str, flag: &str, value: &str| {
            faults(|cluster| {
                cluster.networking.pod_subnet = pods.into();
                cluster.controller_manager.extra_args = vec![Arg { name: flag.into(), value: value.into() }];
            })
        };
        assert!(of("10.244.0.0/25", "v", "2").ends_with("mask 25 is smaller than the size of node subnet with mask 24"));
        assert!(of("fd01::/32", "v", "2").ends_with("pod subnet mask (32) and node-mask (64) difference is greater than 16"));
        assert!(of("10.244.0.0/16,10.245.0.0/16", "v", "2").contains("two CIDRs from each family"));
        assert_eq!(of("10.244.0.0/25,fd01::/56", "node-cidr-mask-size-ipv4", "26") + &of("fd01::/32", "allocate-node-cidrs", "false"), "");
    }
}
