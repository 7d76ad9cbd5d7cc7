//! What would not work after a migration. Errors prevent it; warnings need the operator's attention.

use node_state::Installation;

use super::flags::Flags;
use super::survey::{Node, Survey};

const SHOWN: usize = 10;

#[derive(Default)]
pub struct Findings {
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

impl Findings {
    pub fn add(&mut self, survey: &Survey, node: &Installation, flags: &Flags) {
        self.objects(survey, node.release().minor().into());
        self.nodes(survey, node, flags);
        let addresses: Vec<String> = node.addresses().unwrap_or_default().iter().map(ToString::to_string).collect();
        for previous in flags.apiserver("advertise-address").filter(|previous| addresses.iter().all(|own| own != previous)) {
            self.warnings
                .push(format!("the API server was at {previous}: move that address, or the load balancer in front of it, to this host"));
        }
    }

    fn objects(&mut self, survey: &Survey, served: u32) {
        for (cause, (count, key)) in survey.undecodable.iter().take(SHOWN) {
            self.errors.push(format!("{count} object(s) cannot be read, such as {key}: {cause}"));
        }
        if survey.cluster_id.is_none() && survey.needs_kms == 0 {
            self.errors.push("the snapshot has no readable kube-system namespace".into());
        }
        let version = survey.configuration.as_ref().and_then(|configuration| configuration["kubernetesVersion"].as_str());
        if let Some(minor) = version.and_then(|version| version.split('.').nth(1)?.parse::<u32>().ok()).filter(|minor| *minor > served) {
            self.errors
                .push(format!("the cluster runs Kubernetes 1.{minor}; objects would lose the fields that are newer than 1.{served}"));
        }
        self.warnings
            .extend(survey.unserved.iter().map(|resource| format!("{resource:?} is not served: its objects are kept, but have no effect")));
        self.warnings.extend(
            survey.unsupported_volumes.iter().map(|kind| format!("oxikube nodes cannot mount the PersistentVolumes of type {kind}")),
        );
        if survey.needs_kms > 0 {
            self.warnings.push(format!("{} object(s) were not checked: their KMS plugin must run on this host", survey.needs_kms));
        }
        if survey.foreign_keys > 0 {
            self.warnings
                .push(format!("{} key(s) belong to other etcd clients, which can connect only from this host", survey.foreign_keys));
        }
    }

    fn nodes(&mut self, survey: &Survey, own: &Installation, flags: &Flags) {
        let named = |select: &dyn Fn(&Node) -> bool| {
            let names: Vec<&str> = survey.nodes.iter().filter(|node| select(node)).map(|node| node.name.as_str()).collect();
            let more = if names.len() > SHOWN { ", ..." } else { "" };
            (!names.is_empty()).then(|| names[..names.len().min(SHOWN)].join(", ") + more)
        };
        let pods = &own.config.pod_network_cidr;
        if let Some(names) = named(&|node| node.pod_cidr.is_some_and(|cidr| !pods.iter().any(|range| range.contains(&cidr)))) {
            self.errors.push(format!("the pod CIDRs of {names} are outside {pods}: set --pod-network-cidr"));
        }
        if let Some(names) = named(&|node| node.is_control_plane && node.name != own.name()) {
            self.warnings.push(format!(
                "stop the control plane on {names} first, or two clusters run side by side. To take over a node: --node-name"
            ));
        }
        let Some(workers) = named(&|node| !node.is_control_plane && node.name != own.name()) else { return };
        if flags.apiserver("kubelet-certificate-authority").next().is_none() {
            self.warnings.push(format!(
                "kubectl logs, exec and top fail for {workers} if their kubelets have kubeadm's self-signed serving certificates: set \
                 serverTLSBootstrap: true there, or rejoin them with `oxikube join`"
            ));
        }
        if !own.config.has_external_cni() {
            self.warnings
                .push(format!("this node uses the built-in pod network. If {workers} use another CNI plugin, pass --network none"));
        }
    }
}
