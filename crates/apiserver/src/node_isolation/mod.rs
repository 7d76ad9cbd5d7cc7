//! Node isolation for clusters of `oxikube up`, where a worker's proxy, DNS, policy agent and provisioner share the kubelet's credential.
//!
//! RBAC cannot say "only its own", so the extra permissions and their limits are both built in, and one switch enables them together.

mod admission;
mod authorizer;
mod ingress;
mod names;
mod view;
mod volumes;

pub(crate) use admission::Limits;
pub(crate) use authorizer::AgentAuthorizer;
pub(crate) use view::NodeView;

/// The reason given for requests that only node isolation allows.
pub const ALLOWED: &str = "allowed for the node's built-in agents";
/// The group of a kubelet inside a control plane's process. It is exempt: its addresses are the API server's.
pub const CONTROL_PLANES: &str = "oxikube:control-planes";

/// What the API server cannot learn from its own flags.
#[derive(Clone, Debug, Default)]
pub struct NodeIsolation {
    /// Empty with a third-party CNI, which may share a subnet between pods and nodes.
    pub pod_cidrs: Vec<ipnet::IpNet>,
    pub cluster_domain: String,
}

/// The CustomResourceDefinitions that the policy agent looks for.
fn is_policy_definition(name: &str) -> bool {
    name.ends_with(".policy.networking.k8s.io")
}
