//! Checks the settings for virtual IPs and pod encryption.

use anyhow::{Context, Result, bail, ensure};
use api::virtual_ip::IpRange;
use node_state::Installation;
use node_state::config::{Addon, Config};
use vip::AddressError;

const API: &str = "--api-vip";

fn ranges(config: &Config) -> Vec<(&'static str, IpRange)> {
    let pool = config.load_balancer_pool.iter().map(|range| ("--load-balancer-pool", *range));
    pool.chain(config.api_vip.map(|ip| (API, IpRange { first: ip, last: ip }))).collect()
}

pub fn validate(config: &Config) -> Result<()> {
    ensure!(!(config.pod_encryption && config.has_external_cni()), "--pod-encryption needs the built-in pod network");
    ensure!(
        config.load_balancer_pool.is_empty() || config.has(Addon::Servicelb),
        "--load-balancer-pool cannot be used with --disable servicelb"
    );
    if let Some(ip) = config.api_vip.filter(|ip| config.load_balancer_pool.iter().any(|range| range.contains(*ip))) {
        bail!("{API} {ip} is in --load-balancer-pool");
    }
    for (flag, range) in ranges(config) {
        for cidr in config.pod_network_cidr.iter().chain(config.service_cidr.iter()) {
            ensure!(!cidr.contains(&range.first) && !range.contains(cidr.network()), "{flag} overlaps the cluster's CIDR {cidr}");
        }
    }
    Ok(())
}

/// Not for a boot, at which the network may come up later.
pub fn check_host(node: &Installation) -> Result<()> {
    if node.config.pod_encryption {
        host::wireguard::WireGuard::open().context("--pod-encryption")?;
    }
    let applied = node.last_good()?.map(|sources| sources.config()).transpose()?.as_ref().map(ranges).unwrap_or_default();
    let is_inherited = node.sources.inherited.0.contains_key("api-vip");
    for (flag, range) in ranges(&node.config).into_iter().filter(|range| !applied.contains(range)) {
        match vip::check(&host::LinuxNet::here()?, range) {
            Err(AddressError::OffLink(_)) if flag == API && !node.is_control_plane() => {}
            Err(error @ AddressError::OffLink(_)) if flag != API || is_inherited => {
                say!("Note: this node does not announce {flag}: {error}")
            }
            result => result.context(flag)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicting_settings_are_refused() {
        let check = |text| validate(&Installation::example("/nonexistent".as_ref(), text).config);
        check("api-vip: 192.0.2.9\nload-balancer-pool: 192.0.2.16/28\npod-encryption: true").unwrap();
        for (text, expected) in [
            ("api-vip: 192.0.2.17\nload-balancer-pool: 192.0.2.16/28", "is in --load-balancer-pool"),
            ("api-vip: 10.96.0.9", "overlaps"),
            ("load-balancer-pool: 10.243.0.1-10.245.0.1", "overlaps"),
            ("load-balancer-pool: 192.0.2.16/28\ndisable: servicelb", "servicelb"),
            ("pod-encryption: true\nnetwork: none", "built-in"),
        ] {
            assert!(check(text).unwrap_err().to_string().contains(expected), "{text}");
        }
    }
}
