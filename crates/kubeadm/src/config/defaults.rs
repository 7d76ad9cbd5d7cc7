//! What is filled in where a file or a command line says nothing (cmd/kubeadm/app/apis/kubeadm/v1beta4/defaults.go).

use super::KUBERNETES_VERSION;
use super::documents::VERSION;
use super::types::{
    BootstrapToken, ClusterConfiguration, Discovery, InitConfiguration, JoinConfiguration, LocalEtcd, NodeRegistration, ResetConfiguration,
    Span, Timeouts, TokenDiscovery, UpgradeConfiguration,
};
use crate::token::JOINERS;

pub const CRI_SOCKET: &str = "unix:///var/run/containerd/containerd.sock";
pub const CERTIFICATES: &str = "/etc/kubernetes/pki";
pub const ETCD_DATA: &str = "/var/lib/etcd";
pub const IMAGES: &str = "registry.k8s.io";
pub const PORT: u16 = 6443;
/// The kind of keys that are made.
pub const ALGORITHM: &str = "ECDSA-P256";
/// Upstream's default, which every file has that began as its `config print init-defaults`.
pub const USUAL_ALGORITHM: &str = "RSA-2048";
pub const TOKEN_LIFETIME: Span = Span::seconds(24 * 3600);
const CA_LIFETIME: Span = Span::seconds(87_600 * 3600);
const CERTIFICATE_LIFETIME: Span = Span::seconds(8760 * 3600);
/// It stands where a real token would be.
const EXAMPLE_TOKEN: &str = "abcdef.0123456789abcdef";

fn or<T: PartialEq + Default>(value: &mut T, default: impl Into<T>) {
    if *value == T::default() {
        *value = default.into();
    }
}

impl Timeouts {
    pub fn usual() -> Self {
        Self {
            control_plane_component_health_check: Some(Span::seconds(240)),
            discovery: Some(Span::seconds(300)),
            etcd_api_call: Some(Span::seconds(120)),
            kubelet_health_check: Some(Span::seconds(240)),
            kubernetes_api_call: Some(Span::seconds(60)),
            tls_bootstrap: Some(Span::seconds(300)),
            upgrade_manifests: Some(Span::seconds(300)),
        }
    }

    fn fill(&mut self) {
        let usual = Self::usual();
        or(&mut self.control_plane_component_health_check, usual.control_plane_component_health_check);
        or(&mut self.discovery, usual.discovery);
        or(&mut self.etcd_api_call, usual.etcd_api_call);
        or(&mut self.kubelet_health_check, usual.kubelet_health_check);
        or(&mut self.kubernetes_api_call, usual.kubernetes_api_call);
        or(&mut self.tls_bootstrap, usual.tls_bootstrap);
        or(&mut self.upgrade_manifests, usual.upgrade_manifests);
    }
}

impl NodeRegistration {
    fn fill(&mut self) {
        or(&mut self.cri_socket, CRI_SOCKET);
        or(&mut self.image_pull_policy, "IfNotPresent");
        or(&mut self.image_pull_serial, true);
    }
}

impl BootstrapToken {
    pub fn fill(&mut self) {
        if self.ttl.is_none() && self.expires.is_none() {
            self.ttl = Some(TOKEN_LIFETIME);
        }
        or(&mut self.usages, ["signing".to_owned(), "authentication".to_owned()]);
        or(&mut self.groups, [JOINERS.to_owned()]);
    }
}

impl InitConfiguration {
    /// All but what is found out on the machine: its name and its address. No token is invented here either.
    pub fn fill(&mut self) {
        (self.api_version, self.kind) = (VERSION.into(), "InitConfiguration".into());
        or(&mut self.local_api_endpoint.bind_port, PORT);
        self.bootstrap_tokens.iter_mut().for_each(BootstrapToken::fill);
        self.node_registration.fill();
        self.timeouts.fill();
    }

    pub fn example() -> Self {
        let mut example =
            Self { bootstrap_tokens: vec![BootstrapToken { token: EXAMPLE_TOKEN.into(), ..BootstrapToken::default() }], ..Self::default() };
        example.local_api_endpoint.advertise_address = "1.2.3.4".into();
        example.node_registration.name = "node".into();
        example.fill();
        example
    }
}

impl ClusterConfiguration {
    pub fn fill(&mut self) {
        (self.api_version, self.kind) = (VERSION.into(), "ClusterConfiguration".into());
        or(&mut self.ca_certificate_validity_period, CA_LIFETIME);
        or(&mut self.certificate_validity_period, CERTIFICATE_LIFETIME);
        or(&mut self.certificates_dir, CERTIFICATES);
        or(&mut self.cluster_name, "kubernetes");
        or(&mut self.encryption_algorithm, ALGORITHM);
        or(&mut self.image_repository, IMAGES);
        or(&mut self.kubernetes_version, KUBERNETES_VERSION);
        or(&mut self.networking.dns_domain, "cluster.local");
        or(&mut self.networking.service_subnet, "10.96.0.0/12");
        if self.etcd.external.is_none() {
            let local = self.etcd.local.get_or_insert_with(LocalEtcd::default);
            or(&mut local.data_dir, ETCD_DATA);
        }
    }

    pub fn example() -> Self {
        // Upstream writes it without the v.
        let mut example = Self { kubernetes_version: KUBERNETES_VERSION.trim_start_matches('v').into(), ..Self::default() };
        example.fill();
        example
    }
}

impl ResetConfiguration {
    pub fn fill(&mut self) {
        (self.api_version, self.kind) = (VERSION.into(), "ResetConfiguration".into());
        or(&mut self.certificates_dir, CERTIFICATES);
        self.timeouts.fill();
    }

    pub fn example() -> Self {
        let mut example = Self { cri_socket: CRI_SOCKET.into(), ..Self::default() };
        example.fill();
        example
    }
}

impl UpgradeConfiguration {
    pub fn fill(&mut self) {
        (self.api_version, self.kind) = (VERSION.into(), "UpgradeConfiguration".into());
        for step in [&mut self.apply, &mut self.node] {
            or(&mut step.certificate_renewal, true);
            or(&mut step.etcd_upgrade, true);
            or(&mut step.image_pull_policy, "IfNotPresent");
            or(&mut step.image_pull_serial, true);
        }
        or(&mut self.plan.etcd_upgrade, true);
        or(&mut self.diff.context_lines, 3_usize);
        self.timeouts.fill();
    }

    pub fn example() -> Self {
        let mut example = Self::default();
        example.fill();
        example
    }
}

impl JoinConfiguration {
    pub fn fill(&mut self) {
        (self.api_version, self.kind) = (VERSION.into(), "JoinConfiguration".into());
        or(&mut self.ca_cert_path, format!("{CERTIFICATES}/ca.crt"));
        if let Some(plane) = &mut self.control_plane {
            or(&mut plane.local_api_endpoint.bind_port, PORT);
        }
        // One token is for both purposes unless they are told apart.
        let Discovery { bootstrap_token, tls_bootstrap_token, .. } = &mut self.discovery;
        if let Some(known) = bootstrap_token {
            or(&mut known.token, tls_bootstrap_token.clone());
            or(tls_bootstrap_token, known.token.clone());
        }
        self.node_registration.fill();
        self.timeouts.fill();
    }

    pub fn example() -> Self {
        let found = TokenDiscovery {
            api_server_endpoint: "kube-apiserver:6443".into(),
            token: EXAMPLE_TOKEN.into(),
            unsafe_skip_ca_verification: true,
            ..TokenDiscovery::default()
        };
        let mut example = Self { discovery: Discovery { bootstrap_token: Some(found), ..Discovery::default() }, ..Self::default() };
        example.node_registration.name = crate::machine::hostname();
        example.fill();
        example
    }
}
