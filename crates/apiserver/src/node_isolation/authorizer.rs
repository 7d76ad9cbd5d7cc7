//! What nodes may request beyond upstream's Node authorizer. `view` narrows the reads and `admission` the writes.

use std::sync::Arc;

use api::virtual_ip;
use base::Boxed;

use super::{ALLOWED, ingress, is_policy_definition, volumes};
use crate::Objects;
use crate::auth::{Attributes, Authorizer, Decision, node_name};

pub struct AgentAuthorizer {
    /// The configured authorizers. Their explicit denial takes precedence.
    pub configured: Arc<dyn Authorizer>,
    pub objects: Objects,
}

impl AgentAuthorizer {
    fn allows(&self, node: &str, request: &Attributes<'_>) -> bool {
        let lists = matches!(request.verb, "list" | "watch");
        let reads = lists || request.verb == "get";
        match (request.group, request.resource) {
            ("", "nodes") => reads || (request.verb == "delete" && request.name == node),
            ("", "namespaces") => reads,
            ("", "pods" | "persistentvolumeclaims")
            | ("discovery.k8s.io", "endpointslices")
            | ("networking.k8s.io", "networkpolicies" | "servicecidrs")
            | ("policy.networking.k8s.io", "clusternetworkpolicies" | "adminnetworkpolicies" | "baselineadminnetworkpolicies")
            | ("storage.k8s.io", "storageclasses") => lists,
            ("", "configmaps") => reads && request.namespace == "kube-system" && matches!(request.name, "coredns" | "oxikube-ca"),
            ("apiextensions.k8s.io", "customresourcedefinitions") => lists || (reads && is_policy_definition(request.name)),
            ("", "persistentvolumes") => lists || volumes::allows(&self.objects, node, request.verb, request.name),
            // A create has no name yet; `admission` checks it.
            ("coordination.k8s.io", "leases") if request.verb == "create" => request.namespace == virtual_ip::NAMESPACE,
            ("coordination.k8s.io", "leases") => {
                (reads || matches!(request.verb, "update" | "delete")) && virtual_ip::is_pool_lease(request.namespace, request.name)
            }
            _ => false,
        }
    }
}

impl Authorizer for AgentAuthorizer {
    fn authorize<'a>(&'a self, request: &'a Attributes<'_>) -> Boxed<'a, Decision> {
        let configured = self.configured.authorize(request);
        let node = node_name(request.user).filter(|node| !node.is_empty() && request.is_resource && request.subresource.is_empty());
        if !node.is_some_and(|node| self.allows(node, request) || ingress::allows(&self.objects, node, request)) {
            return configured;
        }
        Box::pin(async move {
            match configured.await {
                denied @ Decision::Deny(_) => denied,
                _ => Decision::Allow(Some(ALLOWED.into())),
            }
        })
    }
}
