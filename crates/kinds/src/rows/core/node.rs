//! Node.

use std::collections::BTreeSet;

use api::core::v1::{Node, NodeStatus};
use api::features::Features;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::defaults::resource_list;
use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, UNKNOWN, age, column, name, or_none, wide};

use crate::selecting::Selectable;
use crate::validation::nodes;
use crate::warnings;

impl Kind for Node {
    const INFO: KindInfo = KindInfo {
        singular: "node",
        short_names: &["no"],
        scope: Scope::Cluster,
        subresources: &[
            Subresource {
                name: "proxy",
                kind: Some(("", "v1", "NodeProxyOptions")),
                verbs: &["create", "delete", "get", "patch", "update"],
            },
            Subresource::STATUS,
        ],
        storage_prefix: "minions",
        schema: "io.k8s.api.core.v1.Node",
        ..KindInfo::of::<Self>()
    };

    const SELECTABLE: &[Selectable] = &[Selectable::text("spec.unschedulable").or_else("false")];

    fn default_fields(&mut self, _: &Features) {
        let spec = self.spec.get_or_insert_default();
        // Where the range and the list differ the range wins: its writer may not know the list.
        let first = spec.pod_cidrs.iter().flatten().next();
        match spec.pod_cidr.as_ref().filter(|cidr| !cidr.is_empty()) {
            None => spec.pod_cidr = first.cloned(),
            Some(cidr) if first != Some(cidr) => spec.pod_cidrs = Some(vec![cidr.clone()]),
            Some(_) => {}
        }
        let status = self.status.get_or_insert_default();
        resource_list(&mut status.capacity);
        if status.allocatable.is_none() {
            status.allocatable.clone_from(&status.capacity);
        }
        resource_list(&mut status.allocatable);
        status.daemon_endpoints.get_or_insert_default().kubelet_endpoint.get_or_insert_default();
        status.node_info.get_or_insert_default();
    }

    // A kubelet sends its status with the creation: it stays.

    fn prepare_create(&mut self, _: &Features) {
        drop_dynamic_config(self, &Self::default());
    }

    fn prepare_update(&mut self, old: &Self, _: &Features) {
        self.status.clone_from(&old.status);
        drop_dynamic_config(self, old);
    }

    fn prepare_status_update(&mut self, old: &Self, _: &Features) {
        self.spec.clone_from(&old.spec);
        drop_dynamic_config(self, old);
    }

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        nodes::node(errors, self, features);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        nodes::update(errors, self, old);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, features: &Features) {
        nodes::node(errors, self, features);
        nodes::update(errors, self, old);
    }

    fn warnings(&self, _old: Option<&Self>, _: &Features) -> Vec<String> {
        let spec = self.spec.as_ref();
        let mut found = Vec::new();
        if spec.is_some_and(|spec| spec.config_source.is_some()) {
            found.push("spec.configSource: the feature is removed".to_owned());
        }
        if spec.and_then(|spec| spec.external_id.as_deref()).is_some_and(|id| !id.is_empty()) {
            found.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
        }
        for (index, cidr) in spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten()).enumerate() {
            warnings::addresses::cidr(&Path::new("spec").child("podCIDRs").index(index), cidr, &mut found);
        }
        found
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Status", "string"),
                column("Roles", "string"),
                AGE,
                column("Version", "string"),
                wide("Internal-IP", "string"),
                wide("External-IP", "string"),
                wide("OS-Image", "string"),
                wide("Kernel-Version", "string"),
                wide("Container-Runtime", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let none = NodeStatus::default();
        let status = self.status.as_ref().unwrap_or(&none);
        let info = status.node_info.clone().unwrap_or_default();
        let or_unknown = |text: String| if text.is_empty() { UNKNOWN.to_owned() } else { text };
        let architecture = if info.architecture.is_empty() { String::new() } else { format!(" ({})", info.architecture) };
        vec![
            name(&self.metadata),
            json!(state(self)),
            json!(roles(self)),
            age(&self.metadata, now),
            json!(info.kubelet_version),
            json!(or_none(address(status, "InternalIP"))),
            json!(or_none(address(status, "ExternalIP"))),
            json!(or_unknown(info.os_image)),
            json!(or_unknown(info.kernel_version) + &architecture),
            json!(or_unknown(info.container_runtime_version)),
        ]
    }
}

fn state(node: &Node) -> String {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let ready = match conditions.iter().find(|condition| condition.type_ == "Ready") {
        Some(condition) if condition.status == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    if cordoned { format!("{ready},SchedulingDisabled") } else { ready.to_owned() }
}

fn roles(node: &Node) -> String {
    let labels = node.metadata.labels.iter().flatten();
    let roles: BTreeSet<&str> = labels
        .filter_map(|(key, value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => Some(role),
            None if key == "kubernetes.io/role" => Some(value.as_str()),
            None => None,
        })
        .filter(|role| !role.is_empty())
        .collect();
    or_none(Some(&roles.into_iter().collect::<Vec<_>>().join(","))).to_owned()
}

fn address<'a>(status: &'a NodeStatus, type_: &str) -> Option<&'a str> {
    status.addresses.iter().flatten().find(|address| address.type_ == type_).map(|address| address.address.as_str())
}

/// Dynamic kubelet configuration was removed; only nodes that have its fields keep them.
fn drop_dynamic_config(node: &mut Node, old: &Node) {
    if let Some(spec) = node.spec.as_mut().filter(|_| old.spec.as_ref().is_none_or(|old| old.config_source.is_none())) {
        spec.config_source = None;
    }
    if let Some(status) = node.status.as_mut().filter(|_| old.status.as_ref().is_none_or(|old| old.config.is_none())) {
        status.config = None;
    }
}
