//! The addresses and names that a node may not claim. Routes, DNS endpoints and auto-approved certificates all follow from its claims.

use std::net::IpAddr;
use std::path::PathBuf;

use api::core::v1::{Node, NodeAddress};
use api::networking::v1::ServiceCIDR;
use ipnet::IpNet;

use super::NodeIsolation;
use super::admission::{Violation, ready_status, require};
use crate::{Objects, Options};

pub struct ReservedNames {
    objects: Objects,
    cidrs: Vec<IpNet>,
    service_suffix: String,
    /// Read for each request, because it is renewed while the server runs.
    serving_certificate: Option<PathBuf>,
}

fn addresses(node: &Node) -> &[NodeAddress] {
    node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default()
}

fn parse(address: &NodeAddress) -> Option<IpAddr> {
    address.address.parse::<IpAddr>().ok().map(|ip| ip.to_canonical())
}

impl ReservedNames {
    pub fn new(objects: Objects, isolation: &NodeIsolation, options: &Options) -> Self {
        let services = options.service_cluster_ip_range.split(',').filter_map(|cidr| cidr.trim().parse::<IpNet>().ok());
        Self {
            objects,
            cidrs: services.chain(isolation.pod_cidrs.iter().copied()).collect(),
            service_suffix: format!(".svc.{}", isolation.cluster_domain),
            serving_certificate: options.tls_cert_file.clone(),
        }
    }

    fn check_ip(&self, ip: IpAddr) -> Result<(), Violation> {
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        require(!(is_link_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast()), Violation::NotUnicast(ip.to_string()))?;
        let added = self.objects.list::<ServiceCIDR>(None);
        let added = added.iter().filter_map(|range| range.spec.as_ref()?.cidrs.as_ref()).flatten();
        let mut cidrs = added.filter_map(|cidr| cidr.parse::<IpNet>().ok()).chain(self.cidrs.iter().copied());
        cidrs.find(|cidr| cidr.contains(&ip)).map_or(Ok(()), |cidr| Err(Violation::ClusterAddress(ip, cidr)))
    }

    /// Only added addresses are checked: a heartbeat costs nothing, and another node's claim cannot block it.
    pub fn check_addresses(&self, new: &Node, old: Option<&Node>) -> Result<(), Violation> {
        let mut added = Vec::new();
        for address in addresses(new).iter().filter(|address| !old.is_some_and(|old| addresses(old).contains(address))) {
            let ip = parse(address);
            require(ip.is_some() || !address.type_.ends_with("IP"), Violation::NotUnicast(address.address.clone()))?;
            added.extend(ip);
        }
        if added.is_empty() {
            return Ok(());
        }
        added.iter().try_for_each(|ip| self.check_ip(*ip))?;
        // DHCP may reassign the address of an unreachable node, and nodes behind one NAT share an ExternalIP.
        let entries = added.iter().flat_map(|ip| self.objects.indexed::<Node>(&ip.to_string()));
        let nodes: Vec<Node> = entries.filter_map(|entry| self.objects.decode_entry(&entry)).collect();
        for other in nodes.iter().filter(|other| other.metadata.name != new.metadata.name && ready_status(other) != Some("Unknown")) {
            let mut internal = addresses(other).iter().filter(|address| address.type_ == "InternalIP").filter_map(parse);
            if let Some(ip) = internal.find(|ip| added.contains(ip)) {
                return Err(Violation::OtherNode(ip.to_string(), other.metadata.name.clone().unwrap_or_default()));
            }
        }
        Ok(())
    }

    /// One CA signs for kubelets and API servers, so only the names tell their certificates apart.
    pub fn check_serving_request(&self, request: &pki::Request) -> Result<(), Violation> {
        let ips = || request.ip_addresses.iter().map(IpAddr::to_canonical);
        ips().try_for_each(|ip| self.check_ip(ip))?;
        let own =
            self.serving_certificate.as_ref().map(|path| pki::Certificate::from_pem(&pki::files::read_required(path)?)).transpose()?;
        for name in request.dns_names.iter().map(|name| name.to_lowercase()).chain(ips().map(|ip| ip.to_string())) {
            let is_service = name.ends_with(".svc") || name.ends_with(&self.service_suffix);
            // A wildcard is left out: it would usually cover every host of the site.
            let is_server = own.as_ref().is_some_and(|own| {
                own.dns_names.iter().any(|dns| dns.eq_ignore_ascii_case(&name)) || own.ip_addresses.iter().any(|ip| ip.to_string() == name)
            });
            require(!is_service && !is_server, Violation::ServerName(name))?;
        }
        Ok(())
    }
}
