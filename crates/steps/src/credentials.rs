//! The certificates of a control plane and its node: made where they are missing, renewed before they end, while everything runs.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, Result};
use node_state::{Installation, layout};
use pki::layout::{ClusterNames, Layout};

/// Bounds the certificate of a laptop that visits many networks.
const MAX_HISTORY: usize = 16;

pub fn names(node: &Installation) -> Result<ClusterNames> {
    let addresses = node.addresses()?;
    let mut extra_names = node.config.apiserver_cert_extra_sans.clone();
    extra_names.extend(node.config.external_ips()?.iter().chain(&node.config.api_vip).map(ToString::to_string));
    // Nodes know the cluster by this name, whichever API server answers.
    let endpoint = node.recorded_endpoint().and_then(|url| url.parse::<http::Uri>().ok());
    extra_names.extend(endpoint.and_then(|uri| Some(uri.host()?.trim_matches(['[', ']']).to_owned())));
    Ok(ClusterNames {
        cluster: "kubernetes".into(),
        server: node.api_url()?,
        node_name: node.name().to_owned(),
        dns_domain: node.config.service_dns_domain.clone(),
        service_ip: node.networking().service_addresses(1)?[0],
        addresses,
        extra_names,
    })
}

/// What control planes that share a store need beside their own.
pub fn ensure_shared(node: &Installation) -> Result<Vec<PathBuf>> {
    pki::layout::ensure_etcd(&node.layout.config, &names(node)?, base::clock::now()).context("the store's certificates")
}

/// Whether this machine had another address when a certificate of its (`apiserver`, `etcd/peer`) was made.
pub fn has_moved(node: &Installation, certificate: &str) -> Result<bool> {
    let path = node.layout.pki().join(format!("{certificate}.crt"));
    let Some(pem) = pki::files::read(&path)? else { return Ok(false) };
    let known = pki::Certificate::from_pem(&pem).with_context(|| path.display().to_string())?;
    Ok(!known.covers(&[], &[node.address()?]))
}

/// Makes what is missing below the configuration's folder and renews what ends soon.
pub fn ensure(node: &Installation) -> Result<Layout> {
    let (layout, mut names) = (&node.layout, names(node)?);
    let former = history(node)?.into_iter().filter(|ip| !names.addresses.contains(ip));
    names.extra_names.extend(former.map(|ip| ip.to_string()));
    let now = base::clock::now();
    crate::ca_rotation::files::commit(layout)?;
    crate::kubeconfigs::import_external(layout)?;
    let paths = pki::layout::Paths { root: layout.config.clone(), kubeconfigs: layout.private_kubeconfigs() };
    let mut made = pki::layout::ensure_at(paths, &names, now).context("certificates")?;
    if let Some(authority) = &made.ca {
        crate::kubeconfigs::publish_all(layout);
        crate::ca_rotation::files::append_cross_chain(layout)?;
        let (stem, leaf) = (layout.pki().join("kubelet"), pki::layout::kubelet_leaf(&names.node_name, &names.addresses));
        if pki::layout::ensure_leaf(&stem, &leaf, authority, now).context("the kubelet's certificate")? {
            made.written.push(stem.with_extension("crt"));
        }
    }
    if node.is_etcd_member() || layout.pki().join("etcd/ca.key").exists() {
        made.written.extend(ensure_shared(node)?);
    }
    Ok(made)
}

/// Whether a worker's client certificate has expired, as it does on a host that was off for months.
pub fn kubelet_certificate_expired(layout: &node_state::Layout, now: jiff::Timestamp) -> bool {
    let pem = pki::files::read(&layout.kubelet().join("pki/kubelet-client-current.pem")).ok().flatten();
    pem.and_then(|pem| pki::Certificate::from_pem(&pem).ok()).is_some_and(|own| own.not_after < now)
}

/// Records the control plane's address, and returns those that it has had. Workers that reach it through a DNS name or NAT
/// still verify its certificate against the address that it had when they joined.
pub fn history(node: &Installation) -> Result<Vec<IpAddr>> {
    let (path, address) = (node.layout.pki().join("apiserver-addresses.json"), node.address()?);
    let mut known: Vec<IpAddr> = layout::read_json(&path)?.unwrap_or_default();
    if !known.contains(&address) {
        if known.len() >= MAX_HISTORY {
            // Most workers joined at the first one.
            known.remove(1);
        }
        known.push(address);
        layout::write_json(&path, &known)?;
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_kubelet_certificate_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let (layout, now) = (node_state::Layout::under(directory.path()), base::clock::now());
        assert!(!kubelet_certificate_expired(&layout, now), "there is none yet");
        let (pem, _) = pki::authority::self_signed(&pki::Leaf::client("system:node:a", None), 1, now).unwrap();
        node_state::layout::write(&layout.kubelet().join("pki/kubelet-client-current.pem"), pem.as_bytes()).unwrap();
        assert_eq!([0, 25].map(|hours| kubelet_certificate_expired(&layout, now + jiff::SignedDuration::from_hours(hours))), [false, true]);
    }

    #[test]
    fn a_new_address_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let mut node = Installation::example(directory.path(), "");
        ensure_shared(&node).unwrap();
        assert!(!has_moved(&node, "etcd/peer").unwrap());
        node.config.node_ip = "192.0.2.2".parse().ok();
        assert!(has_moved(&node, "etcd/peer").unwrap());
    }
}
