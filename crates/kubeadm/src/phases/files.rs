//! Phases that write files: certificates, kubeconfig files, manifests, the kubelet's configuration.

use anyhow::{Context, Result};
use futures::future::{BoxFuture, FutureExt};

use super::Work;
use crate::certs::{self, CA, Ca, ETCD_CA, FRONT_PROXY_CA};
use crate::config::types::{Arg, Taint};
use crate::config::yaml;
use crate::kubeconfigs::{self, Config};
use crate::root::{KUBELET, MANIFESTS, manifest};
use crate::text::say;
use crate::{components, machine, manifests, patches, service};

fn ready<'a>(result: Result<()>) -> BoxFuture<'a, Result<()>> {
    std::future::ready(result).boxed()
}

fn authority(work: &Work, ca: Ca) -> Result<()> {
    if ca == ETCD_CA && !work.settings.has_local_etcd() {
        say!("[certs] External etcd mode: Skipping {} certificate authority generation", ca.name);
        return Ok(());
    }
    certs::ensure_authority(&work.root, &work.settings, ca)
}

pub fn ca(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(authority(work, CA))
}

pub fn front_proxy_ca(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(authority(work, FRONT_PROXY_CA))
}

pub fn etcd_ca(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(authority(work, ETCD_CA))
}

pub fn signed(work: &Work, name: &str) -> Result<()> {
    let signed = certs::signed(name).with_context(|| format!("unknown certificate {name}"))?;
    if signed.ca == ETCD_CA && !work.settings.has_local_etcd() {
        say!("[certs] External etcd mode: Skipping {name} certificate generation");
        return Ok(());
    }
    certs::ensure_signed(&work.root, &work.settings, signed)
}

/// A phase for each certificate: functions, because phases are values without captured names.
macro_rules! signing {
    ($($function:ident $name:literal)*) => {
        $(pub fn $function(work: &Work) -> BoxFuture<'_, Result<()>> { ready(signed(work, $name)) })*
    };
}
signing! {
    apiserver "apiserver"
    apiserver_kubelet_client "apiserver-kubelet-client"
    front_proxy_client "front-proxy-client"
    etcd_server "etcd-server"
    etcd_peer "etcd-peer"
    etcd_healthcheck_client "etcd-healthcheck-client"
    apiserver_etcd_client "apiserver-etcd-client"
}

pub fn sa(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(certs::ensure_service_account_key(&work.root, &work.settings))
}

fn kubeconfig(work: &Work, config: &Config) -> Result<()> {
    kubeconfigs::ensure_in(&work.root, &work.alone.kubeconfig_dir, &work.settings, config)
}

pub fn admin(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(kubeconfig(work, &kubeconfigs::ADMIN))
}

pub fn super_admin(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(kubeconfig(work, &kubeconfigs::SUPER_ADMIN))
}

pub fn kubelet(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(kubeconfig(work, &kubeconfigs::KUBELET))
}

pub fn controller_manager(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(kubeconfig(work, &kubeconfigs::CONTROLLER_MANAGER))
}

pub fn scheduler(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(kubeconfig(work, &kubeconfigs::SCHEDULER))
}

pub fn etcd_manifest(work: &Work) -> BoxFuture<'_, Result<()>> {
    if !work.settings.has_local_etcd() {
        say!("[etcd] External etcd mode: Skipping the creation of a manifest for local etcd");
        return ready(Ok(()));
    }
    say!("[etcd] Creating static Pod manifest for local etcd in {MANIFESTS:?}");
    let folder = work.settings.cluster.etcd.local.as_ref().map(|local| local.data_dir.clone()).unwrap_or_default();
    ready(private_folder(work, &folder).and_then(|()| write_manifest(work, manifests::ETCD, manifests::etcd(&work.settings, &[]))))
}

/// The kubelet would make the folder for everybody to read.
pub fn private_folder(work: &Work, folder: &str) -> Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    let path = work.root.at(folder);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).with_context(|| format!("making {}", path.display()))
}

pub fn write_manifest(work: &Work, name: &str, value: serde_json::Value) -> Result<()> {
    work.root.write(manifest(name), &yaml(&work.patches.apply(name, value)?)?, 0o600)
}

fn component(work: &Work, name: &str) -> Result<()> {
    say!("[control-plane] Creating static Pod manifest for {name:?}");
    write_manifest(work, name, manifests::component(&work.settings, name, signs(work)))
}

/// Whether this machine signs certificates for the cluster.
pub fn signs(work: &Work) -> bool {
    work.root.has(work.settings.pki("ca.key"))
}

pub fn apiserver_manifest(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(component(work, "kube-apiserver"))
}

pub fn controller_manager_manifest(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(component(work, "kube-controller-manager"))
}

pub fn scheduler_manifest(work: &Work) -> BoxFuture<'_, Result<()>> {
    ready(component(work, "kube-scheduler"))
}

/// What is particular about this node, for the kubelet's command line.
pub fn node_flags(work: &Work) -> Vec<Arg> {
    let node = &work.settings.init.node_registration;
    let mut flags = Vec::new();
    let mut add = |name: &str, value: &str| {
        if !node.kubelet_extra_args.iter().any(|arg| arg.name == name) {
            flags.push(Arg { name: name.into(), value: value.into() });
        }
    };
    add("container-runtime-endpoint", &node.cri_socket);
    if node.name != machine::hostname() {
        add("hostname-override", &node.name);
    }
    // A control plane's are set when it is marked as one.
    if work.joining.as_ref().is_some_and(|joining| !joining.is_plane) {
        let taint = |taint: &Taint| format!("{}={}:{}", taint.key, taint.value, taint.effect);
        let taints: Vec<String> = node.taints.iter().flatten().map(taint).collect();
        if !taints.is_empty() {
            flags.push(Arg { name: "register-with-taints".into(), value: taints.join(",") });
        }
    }
    flags.extend(node.kubelet_extra_args.iter().cloned());
    flags
}

/// Writes the kubelet's files and starts it. The images are there before the first pod.
pub fn kubelet_start(work: &Work) -> BoxFuture<'_, Result<()>> {
    async move {
        let folder = work.root.at(KUBELET);
        if folder.is_symlink() && !folder.exists() {
            // It led to the kubelet of a cluster that is gone.
            work.root.remove(KUBELET)?;
        }
        say!("[kubelet-start] Writing kubelet environment file with flags to file {:?}", service::FLAGS);
        work.root.write(service::FLAGS, &service::environment(&node_flags(work)), 0o644)?;
        service::write_version(&work.root, &work.settings.cluster)?;
        say!("[kubelet-start] Writing kubelet configuration to file {:?}", service::CONFIG);
        let config = components::kubelet(work.settings.kubelet.as_ref(), &work.settings.cluster)?;
        work.root.write(service::CONFIG, &yaml(&work.patches.apply(patches::KUBELET, config)?)?, 0o644)?;
        if work.dry_run {
            say!("[dryrun] Would build the control-plane image and start the kubelet");
            return Ok(());
        }
        let socket = machine::socket_path(&work.settings.init.node_registration.cri_socket);
        let given = work.program.give_images(socket).await.context("building the control-plane image")?;
        service::remember_images(&work.root, &given)?;
        say!("[kubelet-start] Starting the kubelet");
        service::start(&work.root).await
    }
    .boxed()
}
