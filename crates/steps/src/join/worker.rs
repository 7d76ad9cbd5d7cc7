//! The steps that connect a worker to its cluster: for the first time, at a new address, or with a new certificate.

use anyhow::{Context, Result, bail};
use node_state::config::Config;
use node_state::{Installation, servers};
use pki::Kubeconfig;

use super::discovery::{self, Found};
use crate::preflight;

/// The daemon exchanges the token for a certificate, and then deletes it.
pub fn join(node: &Installation, found: &Found) -> Result<()> {
    node.layout.claim()?;
    pki::files::write(&node.layout.pki().join("ca.crt"), found.ca_pem.as_bytes(), pki::files::CERTIFICATE_MODE)?;
    found.credentials.write(&node.layout.bootstrap_conf())?;
    remember_server(node)
}

fn remember_server(node: &Installation) -> Result<()> {
    let joined = node.identity.joined.as_ref().context("the node has not joined")?;
    servers::remember(&node.layout, &joined.endpoint, &[joined.server.trim_start_matches("https://").to_owned()]);
    Ok(())
}

/// Discovers the cluster at `url`, which must be the node's own: the same CA and the same ID.
async fn own_cluster(node: &Installation, request: &Config, url: &str) -> Result<Found> {
    let found =
        discovery::discover(request, url, None).await.map_err(|problems| preflight::combine("cannot verify the cluster", &problems))?;
    let trusted = pki::certificate::bundle_from_pem(&pki::files::read_required(&node.layout.pki().join("ca.crt"))?)?;
    let has_our_ca = pki::certificate::bundle_from_pem(&found.ca_pem)?.iter().any(|ca| trusted.contains(ca));
    let has_other_id = node.identity.cluster_id.as_ref().zip(found.settings.id.as_ref()).is_some_and(|(own, other)| own != other);
    if !has_our_ca || has_other_id {
        bail!(
            "this host is a node of the cluster at {}, and {url} is another cluster. To move it, run `oxikube leave` first",
            node.endpoint()?
        );
    }
    Ok(found)
}

pub async fn relocate(node: &mut Installation, request: &Config, url: &str) -> Result<()> {
    let Found { endpoint, .. } = own_cluster(node, request, url).await?;
    let joined = node.identity.joined.get_or_insert_default();
    if endpoint != joined.endpoint {
        say!("The cluster has moved from {} to {endpoint}.", joined.endpoint);
    }
    if let Some(mut kubeconfig) = Kubeconfig::read(&node.layout.kubelet_conf())? {
        kubeconfig.clusters.iter_mut().for_each(|named| named.cluster.server.clone_from(&endpoint));
        kubeconfig.write(&node.layout.kubelet_conf())?;
    }
    (joined.endpoint, joined.server) = (endpoint, url.to_owned());
    remember_server(node)
}

/// An expired certificate cannot renew itself, so the next start bootstraps again.
pub async fn renew_credentials(node: &Installation, request: &Config, url: &str) -> Result<()> {
    let found = own_cluster(node, request, url).await?;
    say!("This node's certificate has expired; requesting a new one with the token.");
    Ok(found.credentials.write(&node.layout.bootstrap_conf())?)
}
