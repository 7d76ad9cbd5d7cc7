//! How the parts of a node reach the API server: inside this process, or over the network. The parts themselves know no difference.

use apiserver::ApiServer;
use client::{Client, InProcessUser};

/// A part of a node that talks to the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Kubelet,
    Proxy,
    Network,
    Dns,
    LocalPath,
}

/// The way to the API server, and whom its clients are.
#[derive(Clone)]
pub enum Access {
    /// The API server of this process: every part is a user of its own.
    InProcess(ApiServer),
    /// All parts share the node's certificate; `apiserver::node_isolation` decides what they may do beyond the kubelet.
    Network { client: Client },
}

impl Access {
    /// The client of one part of the node `name`.
    pub fn client(&self, part: Part, name: &str) -> Client {
        let server = match self {
            Self::InProcess(server) => server,
            Self::Network { client } => return client.clone(),
        };
        let (program, user, groups) = match part {
            Part::Kubelet => ("kubelet", &*format!("system:node:{name}"), &["system:nodes", apiserver::node_isolation::CONTROL_PLANES][..]),
            Part::Proxy => ("kube-proxy", "system:kube-proxy", &["system:node-proxier"][..]),
            Part::Network => return account(server, "oxikube", "oxikube-network"),
            Part::Dns => return account(server, "coredns", "coredns"),
            Part::LocalPath => return account(server, "oxikube", "oxikube-local-path"),
        };
        in_process(server, program, user, groups)
    }
}

/// A client inside this process with an identity of its own. `program`: what upstream calls the program that does this work.
pub fn in_process(server: &ApiServer, program: &'static str, user: &str, groups: &[&str]) -> Client {
    let groups: Vec<&str> = groups.iter().copied().chain(["system:authenticated"]).collect();
    server.client(InProcessUser::new(user, &groups).running(program))
}

/// The same for the service account `name` of kube-system.
pub fn account(server: &ApiServer, program: &'static str, name: &str) -> Client {
    let user = format!("system:serviceaccount:kube-system:{name}");
    in_process(server, program, &user, &["system:serviceaccounts", "system:serviceaccounts:kube-system"])
}
