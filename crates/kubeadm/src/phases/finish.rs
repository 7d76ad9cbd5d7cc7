//! Phases that need the API server: what the cluster keeps of itself, the node's role, tokens, add-ons, and the words at the end.

use anyhow::{Context, Result};
use api::apps::v1::Deployment;
use api::core::v1::Node;
use client::Api;
use codec::Codec;
use futures::future::{BoxFuture, FutureExt};
use kube::api::{Patch, PatchParams};
use pki::{Kubeconfig, files};
use serde_json::{Value, json};

use super::Work;
use crate::config::types::Taint;
use crate::root::conf;
use crate::text::say;
use crate::token::{hash_of_authority, register};
use crate::{addons, joining, patches, service, uploaded};

const ROLE: &str = "node-role.kubernetes.io/control-plane";
/// Load balancers of clouds leave such nodes out.
const NO_BALANCER: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const CLIENT: &str = "/var/lib/kubelet/pki/kubelet-client";

pub fn upload_configuration(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        say!("[upload-config] Storing the configuration used in ConfigMap \"kubeadm-config\" in the \"kube-system\" Namespace");
        work.apply(uploaded::configuration(&work.settings)?).await
    }
    .boxed()
}

pub fn upload_kubelet(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        say!("[kubelet] Creating a ConfigMap \"kubelet-config\" in namespace kube-system with the configuration for the kubelets in the cluster");
        work.apply(uploaded::kubelet(&work.settings)?).await
    }
    .boxed()
}

pub fn upload_certificates(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        if !work.upload_certificates {
            say!("[upload-certs] Skipping phase. Please see --upload-certs");
            return Ok(());
        }
        say!("[upload-certs] Storing the certificates in Secret \"kubeadm-certs\" in the \"kube-system\" Namespace");
        if work.dry_run {
            say!("[dryrun] Would apply Secret kube-system/kubeadm-certs");
            return Ok(());
        }
        let owner = uploaded::owner(work.client().await?).await?;
        let key = &work.settings.init.certificate_key;
        work.apply(uploaded::certificates(&work.root, &work.settings, key, &owner)?).await?;
        if work.show_key {
            say!("[upload-certs] Using certificate key:\n{key}");
        }
        Ok(())
    }
    .boxed()
}

pub fn mark(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        let name = work.settings.node_name();
        let usual = || vec![Taint { key: ROLE.into(), effect: "NoSchedule".into(), value: String::new() }];
        let taints = work.settings.init.node_registration.taints.clone().unwrap_or_else(usual);
        say!("[mark-control-plane] Marking the node {name} as control-plane by adding the labels: [{ROLE} {NO_BALANCER}]");
        if !taints.is_empty() {
            let shown: Vec<String> = taints.iter().map(|taint| format!("{}:{}", taint.key, taint.effect)).collect();
            say!("[mark-control-plane] Marking the node {name} as control-plane by adding the taints [{}]", shown.join(" "));
        }
        if work.dry_run {
            return Ok(());
        }
        let nodes = Api::<Node>::all(work.client().await?.clone());
        let started = base::clock::monotonic();
        loop {
            let marked =
                async { nodes.patch(name, &PatchParams::default(), &Patch::Strategic(&marks(nodes.get(name).await?, &taints))).await };
            match marked.await {
                Ok(_) => return Ok(()),
                // The kubelet makes the node as soon as it reaches the API server, and others write to it, too.
                Err(_) if started.elapsed() < work.patience() => tokio::time::sleep(std::time::Duration::from_millis(200)).await,
                Err(error) => {
                    let (limit, log) = (base::duration::format(work.patience()), service::where_to_look(&work.root));
                    return Err(error).context(format!("the kubelet has not registered the node {name} within {limit}. Look at {log}"));
                }
            }
        }
    }
    .boxed()
}

/// The patch for a node. Its list of taints is replaced as a whole, so those that it has are in it: a cloud's controller waits for one of them.
fn marks(node: Node, taints: &[Taint]) -> Value {
    let mut patch = json!({ "metadata": { "labels": { ROLE: "", NO_BALANCER: "" } } });
    if !taints.is_empty() {
        let present = node.spec.and_then(|spec| spec.taints).unwrap_or_default();
        let others = present.iter().filter(|other| !taints.iter().any(|taint| taint.key == other.key && taint.effect == other.effect));
        let all: Vec<Value> = taints.iter().map(|taint| json!(taint)).chain(others.map(Codec::encode_value)).collect();
        patch["spec"] = json!({ "taints": all });
        patch["metadata"]["resourceVersion"] = json!(node.metadata.resource_version);
    }
    patch
}

pub fn bootstrap_token(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        for token in &work.settings.init.bootstrap_tokens {
            say!("[bootstrap-token] Using token: {}", if work.show_token { token.token.as_str() } else { "<not shown>" });
            if !work.dry_run {
                register(work.client().await?, token).await?;
            }
        }
        say!("[bootstrap-token] Configuring bootstrap tokens, cluster-info ConfigMap, RBAC Roles");
        let ca_pem = work.root.read(work.settings.pki("ca.crt"))?.context("the cluster's CA is gone")?;
        let info = joining::cluster_info(&format!("https://{}", work.settings.endpoint()), &ca_pem)?;
        work.apply([&joining::rights_of_tokens()[..], &[info], &joining::public_reader()].concat()).await
    }
    .boxed()
}

/// From now on the kubelet renews its certificate: in a file of its own, which its kubeconfig names.
pub fn rotate_client(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        let path = conf("kubelet");
        let mut config = Kubeconfig::read(&work.root.at(&path))?.with_context(|| format!("{path} is gone"))?;
        let Some(user) = config.users.first_mut().map(|named| &mut named.user) else { return Ok(()) };
        // A second time, or a user who has other credentials.
        let (Some(certificate), Some(key)) = (user.certificate_pem(), user.key_pem()) else { return Ok(()) };
        say!("[kubelet-finalize] Updating {path:?} to point to a rotatable kubelet client certificate and key");
        let current = format!("{CLIENT}-current.pem");
        if !work.root.has(&current) {
            let dated = format!("{CLIENT}-{}.pem", base::clock::now().strftime("%Y-%m-%d-%H-%M-%S"));
            work.root.write(&dated, &format!("{certificate}{key}"), files::KEY_MODE)?;
            std::os::unix::fs::symlink(&dated, work.root.at(&current)).with_context(|| format!("creating the link {current}"))?;
        }
        (user.client_certificate_data, user.client_key_data) = (None, None);
        user.rest.insert("client-certificate".into(), json!(current));
        user.rest.insert("client-key".into(), json!(current));
        work.root.write(&path, &config.to_yaml()?, files::KEY_MODE)?;
        if work.dry_run { Ok(()) } else { service::start(&work.root).await }
    }
    .boxed()
}

/// The objects of an add-on, of which one can be patched.
fn patched(work: &Work, objects: Vec<Value>, kind: &str, target: &str) -> Result<Vec<Value>> {
    let patch = |object: Value| if object["kind"] == kind { work.patches.apply(target, object) } else { Ok(object) };
    objects.into_iter().map(patch).collect()
}

pub fn dns(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        if work.settings.cluster.dns.disabled {
            return Ok(());
        }
        let mut replicas = None;
        if !work.dry_run && !work.alone.print_manifest {
            // Somebody may have scaled it.
            let present = Api::<Deployment>::namespaced(work.client().await?.clone(), "kube-system").get_opt("coredns").await?;
            replicas = present.and_then(|present| present.spec.replicas);
        }
        work.apply(patched(work, addons::dns(&work.settings, replicas)?, "Deployment", patches::DNS)?).await?;
        if !work.alone.print_manifest {
            say!("[addons] Applied essential addon: CoreDNS");
        }
        Ok(())
    }
    .boxed()
}

pub fn proxy(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        if work.settings.cluster.proxy.disabled {
            return Ok(());
        }
        work.apply(patched(work, addons::proxy(&work.settings)?, "DaemonSet", patches::PROXY)?).await?;
        if !work.alone.print_manifest {
            say!("[addons] Applied essential addon: kube-proxy");
        }
        Ok(())
    }
    .boxed()
}

pub fn show_join(work: &Work) -> BoxFuture<'_, Result<()>> {
    async {
        let ca_pem = work.root.read(work.settings.pki("ca.crt"))?.context("the cluster's CA is gone")?;
        let token = work.settings.init.bootstrap_tokens.first().filter(|_| work.show_token).map_or("<value withheld>", |token| token.token.as_str());
        let line = format!("kubeadm join {} --token {token} \\\n\t--discovery-token-ca-cert-hash {}", work.settings.endpoint(), hash_of_authority(&ca_pem)?);
        say!("\nYour Kubernetes control-plane has initialized successfully!\n\nTo use it as a regular user:\n");
        say!("  mkdir -p $HOME/.kube\n  sudo cp -i {0} $HOME/.kube/config\n  sudo chown $(id -u):$(id -g) $HOME/.kube/config\n\nAs root:\n\n  export KUBECONFIG={0}\n", conf("admin"));
        say!("Nodes become Ready when they have a pod network: kubectl apply -f NETWORK.yaml\n");
        if !work.settings.cluster.control_plane_endpoint.is_empty() {
            let key = if work.show_key { work.settings.init.certificate_key.as_str() } else { "<value withheld>" };
            let with_key = if work.upload_certificates { format!(" --certificate-key {key}") } else { String::new() };
            say!("To add a control-plane node, run this on it as root:\n\n  {line} \\\n\t--control-plane{with_key}\n");
            if work.upload_certificates {
                say!("The certificate key gives access to the cluster's CA keys: keep it secret. It expires after two hours; to create a new one, run\n`kubeadm init phase upload-certs --upload-certs`.\n");
            }
        }
        say!("To add a worker node, run this on it as root:\n\n{line}");
        Ok(())
    }
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_the_taints_that_it_has() {
        let [role, cloud] =
            [ROLE, "node.cloudprovider.kubernetes.io/uninitialized"].map(|key| json!({ "key": key, "effect": "NoSchedule" }));
        let node = Node::decode_value(&json!({ "metadata": { "resourceVersion": "7" }, "spec": { "taints": [cloud, role] } })).unwrap();
        let patch = marks(node, &[Taint { key: ROLE.into(), effect: "NoSchedule".into(), value: String::new() }]);
        assert_eq!((&patch["spec"]["taints"], &patch["metadata"]["resourceVersion"]), (&json!([role, cloud]), &json!("7")));
    }
}
