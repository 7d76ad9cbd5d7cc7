//! A node runs on private kubeconfigs in its data directory. Those in the configuration directory are copies for people, whose tools add
//! clusters to them and switch their context.

use std::path::Path;

use anyhow::{Context, Result};
use base64::Engine;
use node_state::layout::{self, KUBECONFIGS};
use node_state::{Installation, Layout};
use pki::Kubeconfig;
use pki::certificate::bundle_from_pem;
use pki::files::{read, read_required};

/// The context of `config` for the cluster with this CA, alone. The current context is preferred.
fn own_context(mut config: Kubeconfig, ca_pem: &str) -> Option<Kubeconfig> {
    let trusted = bundle_from_pem(ca_pem).ok()?;
    let is_trusted = |pem: String| bundle_from_pem(&pem).is_ok_and(|bundle| bundle.iter().any(|ca| trusted.contains(ca)));
    let is_alone = config.clusters.len() == 1;
    config.clusters.retain(|named| named.cluster.ca_pem().map_or(is_alone, is_trusted));
    let candidates = config.contexts.iter().filter(|named| config.clusters.iter().any(|own| own.name == named.context.cluster));
    let chosen = candidates.min_by_key(|named| named.name != config.current_context)?.clone();
    config.clusters.retain(|named| named.name == chosen.context.cluster);
    config.users.retain(|named| named.name == chosen.context.user);
    Some(Kubeconfig { current_context: chosen.name.clone(), contexts: vec![chosen], ..config }).filter(|own| own.current().is_some())
}

fn import(path: &Path, ca_pem: &str) -> Option<Kubeconfig> {
    let mut own = own_context(Kubeconfig::read(path).ok()??, ca_pem)?;
    let fields = own.clusters[0].cluster.rest.iter_mut().chain(&mut own.users[0].user.rest);
    for (_, value) in fields.filter(|(name, _)| matches!(name.as_str(), "certificate-authority" | "client-certificate" | "client-key")) {
        *value = path.parent()?.join(value.as_str()?).to_str()?.into();
    }
    Some(own)
}

fn write(config: &Kubeconfig, path: &Path) -> Result<()> {
    Ok(layout::write_private(path, config.to_yaml()?.as_bytes())?)
}

/// With an external CA the operator issues the kubeconfigs. A file that has become unusable leaves the private one as it is.
pub fn import_external(layout: &Layout) -> Result<()> {
    let Some(ca_pem) = read(&layout.pki().join("ca.crt"))?.filter(|_| !layout.pki().join("ca.key").exists()) else { return Ok(()) };
    for name in KUBECONFIGS.split(' ') {
        let (public, private) = (layout.config.join(name), layout.private_kubeconfigs().join(name));
        match import(&public, &ca_pem) {
            Some(own) => write(&own, &private)?,
            None => anyhow::ensure!(
                private.exists(),
                "{} has no credentials for this cluster, and there is no ca.key to issue them",
                public.display()
            ),
        }
    }
    Ok(())
}

/// Updates the node's cluster and user in `public`, and keeps everything else.
fn merged(mut public: Kubeconfig, mut own: Kubeconfig) -> Kubeconfig {
    // The entries may have other names, for example after a migration from kubeadm.
    let subject = |config: &Kubeconfig| Some(pki::Certificate::from_pem(&config.current()?.1.certificate_pem()?).ok()?.common_name);
    let known = own.current().and_then(|(cluster, _)| own_context(public.clone(), &cluster.ca_pem()?));
    if let Some(known) = known.filter(|known| subject(known) == subject(&own)) {
        own.clusters[0].name.clone_from(&known.clusters[0].name);
        own.users[0].name.clone_from(&known.users[0].name);
        (own.contexts, own.current_context) = (Vec::new(), known.current_context);
    }
    own.contexts.retain(|own| public.contexts.iter().all(|present| present.name != own.name));
    if public.current().is_some() {
        own.current_context.clear();
    }
    public.merge(own);
    public
}

/// The node does not depend on the copy, so a failure is only logged.
fn publish(layout: &Layout, name: &str) {
    let path = layout.config.join(name);
    let update = || {
        let own = Kubeconfig::read(&layout.private_kubeconfigs().join(name))?.context("the private kubeconfig is missing")?;
        let present =
            read(&path)?.filter(|text| !text.trim().is_empty()).map(|text| Kubeconfig::from_yaml(&text)).transpose()?.unwrap_or_default();
        let (before, after) = (sorted(present.clone()), sorted(merged(present, own)));
        if before.to_yaml()? == after.to_yaml()? { Ok(()) } else { write(&after, &path) }
    };
    if let Err(error) = update() {
        tracing::warn!("cannot update {}; delete it to get a new one: {error:#}", path.display());
    }
}

fn sorted(mut config: Kubeconfig) -> Kubeconfig {
    config.clusters.sort_by(|a, b| a.name.cmp(&b.name));
    config.users.sort_by(|a, b| a.name.cmp(&b.name));
    config
}

pub fn publish_all(layout: &Layout) {
    KUBECONFIGS.split(' ').for_each(|name| publish(layout, name));
}

/// Points a worker's kubeconfigs at its current endpoint and CA. Does nothing before the worker has credentials.
pub fn refresh_worker(node: &Installation) -> Result<()> {
    let (layout, private) = (&node.layout, node.private_kubeconfig());
    if layout.bootstrap_conf().exists() && !layout.kubelet_conf().exists() {
        // The node is joining anew.
        return layout::remove(&private);
    }
    let ca_pem = read_required(&layout.pki().join("ca.crt"))?;
    let Some(mut own) = Kubeconfig::read(&private)?.or_else(|| import(&layout.kubelet_conf(), &ca_pem)) else { return Ok(()) };
    for named in &mut own.clusters {
        named.cluster.server = node.endpoint()?;
        named.cluster.certificate_authority_data = Some(base64::engine::general_purpose::STANDARD.encode(&ca_pem));
        named.cluster.rest.remove("certificate-authority");
    }
    write(&own, &private)?;
    publish(layout, "kubelet.conf");
    Ok(())
}

/// Releases up to 0.3.0 run on the current context of the public kubeconfig.
pub fn check_public(node: &Installation) -> Result<()> {
    let path = if node.is_control_plane() { node.layout.admin_conf() } else { node.layout.kubelet_conf() };
    let server = |path: &Path| Some(Kubeconfig::read(path).ok()??.current()?.0.server.clone());
    anyhow::ensure!(server(&path) == server(&node.kubeconfig()), "the current context of {} must be this cluster's", path.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials;

    fn server(path: &Path) -> String {
        Kubeconfig::read(path).unwrap().unwrap().current().unwrap().0.server.clone()
    }

    fn add_other_cluster(path: &Path) {
        let mut config = Kubeconfig::read(path).unwrap().unwrap();
        config.merge(Kubeconfig::with_certificate("other", "https://other", "ca", "guest", "certificate", "key"));
        config.write(path).unwrap();
    }

    #[test]
    fn edits_of_admin_conf_neither_affect_the_node_nor_get_lost() {
        let root = tempfile::tempdir().unwrap();
        let mut node = Installation::example(root.path(), "");
        let public = node.layout.admin_conf();
        credentials::ensure(&node).unwrap();
        add_other_cluster(&public);
        node.config.node_ip = "192.0.2.2".parse().ok();
        credentials::ensure(&node).unwrap();
        assert_eq!([server(&node.kubeconfig()), server(&public)], ["https://192.0.2.2:6443", "https://other"]);
        // What deleting the other cluster leaves.
        Kubeconfig { current_context: String::new(), ..Kubeconfig::read(&public).unwrap().unwrap() }.write(&public).unwrap();
        credentials::ensure(&node).unwrap();
        assert_eq!(server(&public), "https://192.0.2.2:6443");
        std::fs::write(&public, "clusters: [").unwrap();
        credentials::ensure(&node).unwrap();
        assert_eq!(read_required(&public).unwrap(), "clusters: [");
    }

    #[test]
    fn an_external_ca_supplies_only_its_own_context() {
        let root = tempfile::tempdir().unwrap();
        let node = Installation::example(root.path(), "");
        pki::layout::ensure(&node.layout.config, &credentials::names(&node).unwrap(), base::clock::now()).unwrap();
        std::fs::remove_file(node.layout.pki().join("ca.key")).unwrap();
        add_other_cluster(&node.layout.admin_conf());
        credentials::ensure(&node).unwrap();
        assert_eq!(server(&node.kubeconfig()), "https://192.0.2.1:6443");
    }
}
