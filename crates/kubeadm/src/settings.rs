//! What `kubeadm init` works with: a configuration file or flags, the defaults, and what the machine itself says.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use ipnet::IpNet;
use serde_json::Value;

use crate::config::defaults::{ALGORITHM, USUAL_ALGORITHM};
use crate::config::documents;
use crate::config::types::{BootstrapToken, Endpoint, NodeRegistration, Span};
use crate::config::validate::Check;
use crate::config::{ClusterConfiguration, Documents, InitConfiguration};
use crate::machine;
use crate::token::Token;

/// The flags of `kubeadm init` that stand for fields of its configuration.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Flags {
    /// IP address that the API server advertises; defaults to that of the default route's interface
    #[arg(long, global = true)]
    pub apiserver_advertise_address: Option<String>,
    /// Port of the API server [default: 6443]
    #[arg(long, global = true)]
    pub apiserver_bind_port: Option<u16>,
    /// Extra subject alternative names (SANs) for the API server's certificate
    #[arg(long, global = true, value_delimiter = ',')]
    pub apiserver_cert_extra_sans: Vec<String>,
    /// Directory of the certificates [default: /etc/kubernetes/pki]
    #[arg(long, global = true)]
    pub cert_dir: Option<String>,
    /// Key that uploaded certificates are encrypted with
    #[arg(long, global = true)]
    pub certificate_key: Option<String>,
    /// A kubeadm configuration file; - is the standard input
    #[arg(long, global = true)]
    pub config: Option<PathBuf>,
    /// A stable name or address of the control plane, such as a load balancer's
    #[arg(long, global = true)]
    pub control_plane_endpoint: Option<String>,
    /// The container runtime's socket [default: unix:///var/run/containerd/containerd.sock]
    #[arg(long, global = true)]
    pub cri_socket: Option<String>,
    /// Feature gates as name=true,...; none are supported, so enabling one is an error
    #[arg(long, global = true)]
    pub feature_gates: Option<String>,
    /// Image repository; ignored with a warning, because images are built locally
    #[arg(long, global = true)]
    pub image_repository: Option<String>,
    /// Kubernetes version; `oxikube version` lists the supported ones
    #[arg(long, global = true)]
    pub kubernetes_version: Option<String>,
    /// Node name; defaults to the hostname
    #[arg(long, global = true)]
    pub node_name: Option<String>,
    /// Pod CIDR; if set, each node is allocated a subnet of it
    #[arg(long, global = true)]
    pub pod_network_cidr: Option<String>,
    /// Service CIDR [default: 10.96.0.0/12]
    #[arg(long, global = true)]
    pub service_cidr: Option<String>,
    /// Domain of Services [default: cluster.local]
    #[arg(long, global = true)]
    pub service_dns_domain: Option<String>,
    /// Bootstrap token for joining nodes; random by default
    #[arg(long, global = true)]
    pub token: Option<String>,
    /// How long the token is valid; 0 never expires [default: 24h0m0s]
    #[arg(long, global = true, value_parser = base::duration::parse)]
    pub token_ttl: Option<std::time::Duration>,
}

/// The whole configuration, checked.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub init: InitConfiguration,
    pub cluster: ClusterConfiguration,
    /// As in the file: what it leaves out is kubeadm's to say.
    pub kubelet: Option<Value>,
    pub proxy: Option<Value>,
}

pub fn complete_node(node: &mut NodeRegistration) {
    node.name = if node.name.is_empty() { machine::hostname() } else { node.name.to_lowercase() };
}

/// An entry may say all of a token but the token.
pub fn complete_tokens(tokens: &mut [BootstrapToken]) {
    tokens.iter_mut().filter(|entry| entry.token.is_empty()).for_each(|entry| entry.token = Token::random().to_string());
}

/// `0.0.0.0` asks for the machine's own address, too.
pub fn complete_endpoint(endpoint: &mut Endpoint) {
    if ["", "0.0.0.0", "::"].contains(&endpoint.advertise_address.as_str())
        && let Some(address) = machine::address()
    {
        endpoint.advertise_address = address.to_string();
    }
}

impl Flags {
    /// Flags that mean the same as a field of the file, which would be ambiguous.
    fn beside_file(&self) -> Vec<&'static str> {
        let given = [
            ("apiserver-advertise-address", self.apiserver_advertise_address.is_some()),
            ("apiserver-bind-port", self.apiserver_bind_port.is_some()),
            ("apiserver-cert-extra-sans", !self.apiserver_cert_extra_sans.is_empty()),
            ("cert-dir", self.cert_dir.is_some()),
            ("certificate-key", self.certificate_key.is_some()),
            ("control-plane-endpoint", self.control_plane_endpoint.is_some()),
            ("feature-gates", self.feature_gates.is_some()),
            ("image-repository", self.image_repository.is_some()),
            ("kubernetes-version", self.kubernetes_version.is_some()),
            ("pod-network-cidr", self.pod_network_cidr.is_some()),
            ("service-cidr", self.service_cidr.is_some()),
            ("service-dns-domain", self.service_dns_domain.is_some()),
            ("token", self.token.is_some()),
            ("token-ttl", self.token_ttl.is_some()),
        ];
        given.into_iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name).collect()
    }

    /// The configuration that the file or the flags ask for.
    pub fn settings(&self) -> Result<Settings> {
        let found = match &self.config {
            Some(path) => {
                let mixed = self.beside_file();
                if !mixed.is_empty() {
                    bail!("can not mix '--config' with arguments [{}]: write them into the file", mixed.join(" "));
                }
                let found = documents::read(path)?;
                found.warn(path);
                found
            }
            None => self.documents()?,
        };
        let mut settings = Settings {
            init: found.init.unwrap_or_default(),
            cluster: found.cluster.unwrap_or_default(),
            kubelet: found.kubelet,
            proxy: found.proxy,
        };
        let node = &mut settings.init.node_registration;
        node.name = self.node_name.clone().unwrap_or_else(|| node.name.clone());
        node.cri_socket = self.cri_socket.clone().unwrap_or_else(|| node.cri_socket.clone());
        settings.complete()?;
        Ok(settings)
    }

    fn documents(&self) -> Result<Documents> {
        let text = |flag: &Option<String>| flag.clone().unwrap_or_default();
        let mut init = InitConfiguration { certificate_key: text(&self.certificate_key), ..InitConfiguration::default() };
        init.local_api_endpoint.advertise_address = text(&self.apiserver_advertise_address);
        init.local_api_endpoint.bind_port = self.apiserver_bind_port.unwrap_or_default();
        if self.token.is_some() || self.token_ttl.is_some() {
            let token = self.token.clone().unwrap_or_else(|| Token::random().to_string());
            init.bootstrap_tokens = vec![BootstrapToken { token, ttl: self.token_ttl.map(Span), ..BootstrapToken::default() }];
        }
        let mut cluster = ClusterConfiguration {
            certificates_dir: text(&self.cert_dir),
            control_plane_endpoint: text(&self.control_plane_endpoint),
            image_repository: text(&self.image_repository),
            kubernetes_version: text(&self.kubernetes_version),
            ..ClusterConfiguration::default()
        };
        cluster.api_server.cert_sans.clone_from(&self.apiserver_cert_extra_sans);
        cluster.networking.pod_subnet = text(&self.pod_network_cidr);
        cluster.networking.service_subnet = text(&self.service_cidr);
        cluster.networking.dns_domain = text(&self.service_dns_domain);
        for gate in self.feature_gates.iter().flat_map(|gates| gates.split(',')).filter(|gate| !gate.is_empty()) {
            let (name, on) = gate.split_once('=').with_context(|| format!("--feature-gates: missing bool value for {gate}"))?;
            cluster.feature_gates.insert(name.into(), on.parse().with_context(|| format!("--feature-gates: {gate}"))?);
        }
        let mut documents = Documents::default();
        (documents.init, documents.cluster) = (Some(init), Some(cluster));
        Ok(documents)
    }
}

impl Settings {
    /// Fills in what is left open.
    pub fn fill(&mut self) {
        let Self { init, cluster, .. } = self;
        if init.bootstrap_tokens.is_empty() {
            let description = "The default bootstrap token generated by 'kubeadm init'.".into();
            init.bootstrap_tokens = vec![BootstrapToken { description, ..BootstrapToken::default() }];
        }
        complete_tokens(&mut init.bootstrap_tokens);
        complete_node(&mut init.node_registration);
        complete_endpoint(&mut init.local_api_endpoint);
        init.fill();
        cluster.fill();
    }

    /// The same, and checks all of it.
    fn complete(&mut self) -> Result<()> {
        self.fill();
        let Self { init, cluster, .. } = self;
        if cluster.encryption_algorithm == USUAL_ALGORITHM {
            eprintln!("[config] WARNING: encryptionAlgorithm is {USUAL_ALGORITHM}, but new keys are {ALGORITHM}");
            cluster.encryption_algorithm = ALGORITHM.into();
        }
        let mut check = Check::default();
        check.init(init);
        check.cluster(cluster);
        check.finish()?;
        // It may have been `stable`, or without its v.
        cluster.kubernetes_version = cluster.release().git_version().into();
        Ok(())
    }

    pub fn node_name(&self) -> &str {
        &self.init.node_registration.name
    }

    pub fn advertise_address(&self) -> &str {
        &self.init.local_api_endpoint.advertise_address
    }

    /// `host:port` by which all machines reach the control plane.
    pub fn endpoint(&self) -> String {
        let local = &self.init.local_api_endpoint;
        match machine::host_and_port(&self.cluster.control_plane_endpoint) {
            Some((host, port)) if !self.cluster.control_plane_endpoint.is_empty() => {
                machine::join_host_port(&host, port.unwrap_or(local.bind_port))
            }
            _ => self.local_endpoint(),
        }
    }

    /// `host:port` of this machine's own API server.
    pub fn local_endpoint(&self) -> String {
        machine::join_host_port(self.advertise_address(), self.init.local_api_endpoint.bind_port)
    }

    pub fn service_address(&self, n: u32) -> Result<IpAddr> {
        service_address(&self.cluster, n)
    }

    /// The same of each Service range.
    pub fn service_addresses(&self, n: u32) -> Result<Vec<IpAddr>> {
        self.cluster.networking.service_subnet.split(',').map(|range| nth(range, n)).collect()
    }

    /// A file among the certificates: `pki("etcd/ca.crt")`.
    pub fn pki(&self, name: &str) -> String {
        format!("{}/{name}", self.cluster.certificates_dir.trim_end_matches('/'))
    }

    pub fn has_local_etcd(&self) -> bool {
        self.cluster.etcd.external.is_none()
    }
}

/// The n-th address of the Service range: 1 is the API server's, 10 is DNS's.
pub fn service_address(cluster: &ClusterConfiguration, n: u32) -> Result<IpAddr> {
    nth(cluster.networking.service_subnet.split(',').next().unwrap_or_default(), n)
}

fn nth(range: &str, n: u32) -> Result<IpAddr> {
    let range: IpNet = range.parse().with_context(|| format!("networking.serviceSubnet {range:?}"))?;
    base::address::nth(&range, n).with_context(|| format!("networking.serviceSubnet {range} has no {n}th address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_a_configuration() {
        let flags = Flags {
            apiserver_advertise_address: Some("192.0.2.5".into()),
            control_plane_endpoint: Some("api.example.org".into()),
            node_name: Some("one".into()),
            token: Some("abcdef.0123456789abcdef".into()),
            ..Flags::default()
        };
        let settings = flags.settings().unwrap();
        assert_eq!((settings.endpoint().as_str(), settings.local_endpoint().as_str()), ("api.example.org:6443", "192.0.2.5:6443"));
        assert_eq!(settings.init.bootstrap_tokens[0].ttl, Some(Span::seconds(86_400)));
        assert_eq!(
            (settings.service_address(10).unwrap().to_string().as_str(), settings.pki("ca.crt").as_str()),
            ("10.96.0.10", "/etc/kubernetes/pki/ca.crt")
        );
        let mixed = Flags { config: Some("/nonexistent".into()), pod_network_cidr: Some("10.0.0.0/8".into()), ..flags.clone() };
        assert!(
            mixed
                .settings()
                .unwrap_err()
                .to_string()
                .contains("[apiserver-advertise-address control-plane-endpoint pod-network-cidr token]")
        );
        let gates = Flags { feature_gates: Some("X=true".into()), ..flags };
        assert!(gates.settings().unwrap_err().to_string().contains("featureGates.X"));
    }

    #[test]
    fn files_as_people_have_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\nbootstrapTokens: [{ttl: 2h}]\nlocalAPIEndpoint: {advertiseAddress: 192.0.2.5}\n\
            nodeRegistration: {name: One}\n---\napiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nencryptionAlgorithm: RSA-2048\n";
        std::fs::write(&file, text).unwrap();
        let settings = Flags { config: Some(file.path().into()), ..Flags::default() }.settings().unwrap();
        assert_eq!((settings.node_name(), settings.cluster.encryption_algorithm.as_str()), ("one", ALGORITHM));
        assert!(settings.init.bootstrap_tokens[0].token.parse::<Token>().is_ok());
    }
}
