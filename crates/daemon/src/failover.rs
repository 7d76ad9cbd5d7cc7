//! Where a node finds the API when the server that it used is gone: all servers of the cluster, as the Service `kubernetes` names them, kept in a file for the next start.

mod nodes;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use api::core::v1::{EndpointSubset, Endpoints};
use api::discovery::v1::EndpointSlice;
use base::Tasks;
use client::{Api, Client, Informers};
use kube::Config;
use kube::api::ListParams;
use node_state::layout::Layout;
use node_state::servers::{remember, write_down};

/// Control planes come and go seldom, and nobody is told of it.
const ASK_AGAIN: Duration = Duration::from_secs(60);

/// `host:port` of each.
fn addresses(slice: &EndpointSlice) -> Vec<String> {
    let port = slice.ports.iter().flatten().find_map(|port| port.port).and_then(|port| u16::try_from(port).ok());
    let all = slice.endpoints.iter().flatten().flat_map(|endpoint| &endpoint.addresses);
    all.filter_map(|address| Some(SocketAddr::new(address.parse::<IpAddr>().ok()?, port?).to_string())).collect()
}

/// Follows the list. `endpoint`: the URL by which this machine knows the cluster.
/// `joined_by`: the URL of the join command, which stays in the list: behind NAT it is the only one that works.
pub fn follow(client: Client, endpoint: String, joined_by: Option<&str>, layout: Layout, tasks: &Tasks) {
    let slices = Informers::new(client, tasks.clone()).selected::<EndpointSlice>("metadata.name=kubernetes", "");
    let joined_by = joined_by.and_then(client::servers::authority);
    let watched = slices.clone();
    slices.on_change(move |delta| {
        let Some(slice) = delta.current().filter(|slice| slice.metadata.namespace.as_deref() == Some("default")) else { return };
        let mut servers = addresses(slice);
        if !servers.is_empty() {
            servers.extend(joined_by.clone().filter(|address| !servers.contains(address)));
            remember(&layout, &endpoint, &servers);
        }
    });
    tasks.spawn("api servers", async move {
        // It follows for as long as somebody holds it.
        let _watched = watched;
        std::future::pending::<()>().await;
    });
}

/// The servers behind a kubeconfig that names one of them, or a load balancer. That one comes first; the others are there when it is gone.
pub struct Behind {
    url: String,
    /// Kept for the next start; none where nothing lasts.
    file: Option<PathBuf>,
}

impl Behind {
    /// To be called before anybody connects.
    pub fn new(config: &Config, file: Option<PathBuf>) -> Self {
        let behind = Self { url: config.cluster_url.to_string(), file };
        // Alone at first: a client stays with the one that it has while it can.
        behind.know(Vec::new());
        behind.know(behind.file.as_deref().map(node_state::servers::written).unwrap_or_default());
        behind
    }

    fn know(&self, others: Vec<String>) {
        let named = client::servers::authority(&self.url);
        let others = others.into_iter().filter(|other| Some(other) != named.as_ref());
        client::servers::know(&self.url, &named.iter().cloned().chain(others).collect::<Vec<_>>());
    }

    /// Asks again now and then who they are, and leaves one that is not ready.
    pub fn follow(self, config: Config, client: Client, tasks: &Tasks) {
        tasks.spawn_critical("a ready api server", client::servers::tend(config));
        tasks.spawn("api servers", async move {
            loop {
                match present(&client).await {
                    Ok(servers) if !servers.is_empty() => {
                        if let Some(file) = &self.file {
                            write_down(file, &servers);
                        }
                        self.know(servers);
                    }
                    Ok(_) => {}
                    Err(error) => tracing::debug!(%error, "cannot discover the API servers"),
                }
                tokio::time::sleep(ASK_AGAIN).await;
            }
        });
    }
}

/// Kubelets may read the endpoints, proxies the slices.
async fn present(client: &Client) -> kube::Result<Vec<String>> {
    match Api::<Endpoints>::namespaced(client.clone(), "default").get("kubernetes").await {
        Ok(endpoints) => Ok(endpoints.subsets.iter().flatten().flat_map(of_subset).collect()),
        Err(kube::Error::Api(status)) if status.is_forbidden() => {
            let selected = ListParams::default().fields("metadata.name=kubernetes");
            let slices = Api::<EndpointSlice>::namespaced(client.clone(), "default").list(&selected).await?;
            Ok(slices.items.iter().flat_map(addresses).collect())
        }
        Err(error) => Err(error),
    }
}

fn of_subset(subset: &EndpointSubset) -> Vec<String> {
    let port = subset.ports.iter().flatten().next().and_then(|port| u16::try_from(port.port).ok());
    let addresses = subset.addresses.iter().flatten();
    addresses.filter_map(|address| Some(SocketAddr::new(address.ip.parse::<IpAddr>().ok()?, port?).to_string())).collect()
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::json;

    use super::*;

    #[test]
    fn all_that_serve() {
        let slice = json!({ "addressType": "IPv4", "ports": [{ "port": 6443 }],
            "endpoints": [{ "addresses": ["192.0.2.1"] }, { "addresses": ["192.0.2.2"] }] });
        assert_eq!(addresses(&EndpointSlice::decode_value(&slice).unwrap()), ["192.0.2.1:6443", "192.0.2.2:6443"]);
        let subset = json!({ "addresses": [{ "ip": "192.0.2.1" }, { "ip": "2001:db8::1" }], "ports": [{ "port": 6443 }] });
        assert_eq!(of_subset(&EndpointSubset::decode_value(&subset).unwrap()), ["192.0.2.1:6443", "[2001:db8::1]:6443"]);
    }
}
