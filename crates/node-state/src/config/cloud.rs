//! Settings for nodes in a cloud: `--node-external-ip` and an external cloud controller.

use std::net::IpAddr;

use ipnet::IpNet;

use super::{Addon, Config};

#[derive(Debug, thiserror::Error)]
pub enum ExternalIpError {
    #[error("--node-external-ip conflicts with --kubelet-arg cloud-provider=external: the cloud controller sets the node's addresses")]
    SetByCloud,
    #[error("--node-external-ip {0} is not a routable unicast address")]
    NotRoutable(IpAddr),
    #[error("--node-external-ip {0} is inside the cluster's CIDR {1}")]
    InCluster(IpAddr, IpNet),
}

pub fn is_external_provider(arg: &str) -> bool {
    arg.trim_start_matches('-') == "cloud-provider=external"
}

impl Config {
    fn has_cloud_controller(&self) -> bool {
        self.kubelet_arg.iter().any(|arg| is_external_provider(arg))
    }

    pub fn external_ips(&self) -> Result<Vec<IpAddr>, ExternalIpError> {
        self.node_external_ip.iter().flat_map(|ips| ips.iter()).map(|ip| self.check_external_ip(*ip)).collect()
    }

    /// The API server would reject these addresses from a worker, which could then not report its status at all.
    fn check_external_ip(&self, ip: IpAddr) -> Result<IpAddr, ExternalIpError> {
        if self.has_cloud_controller() {
            return Err(ExternalIpError::SetByCloud);
        }
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        if is_link_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
            return Err(ExternalIpError::NotRoutable(ip));
        }
        let mut cidrs = self.service_cidr.iter().chain(self.pod_network_cidr.iter());
        cidrs.find(|cidr| cidr.contains(&ip)).map_or(Ok(ip), |cidr| Err(ExternalIpError::InCluster(ip, *cidr)))
    }

    /// `up` does not wait for the cloud controller, because the operator installs it afterwards.
    pub fn cloud_advice(&self) -> Option<String> {
        let balancers =
            if self.has(Addon::Servicelb) { " To leave LoadBalancer Services to it: oxikube up --disable servicelb" } else { "" };
        self.has_cloud_controller().then(|| {
            format!("With cloud-provider=external, a new node runs ordinary pods only after your cloud-controller-manager has initialized it.{balancers}")
        })
    }
}
