//! Makes registries and proxies on the host's loopback reachable at the same address in each node. Only ports that the cluster's configuration
//! names are forwarded, and pods have a loopback of their own.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use base::Tasks;
use client::Client;
use namespaces::Handle;
use serde_json::Value;
use tokio::sync::watch;

use super::relay;
use crate::defaults;
use crate::real::plan::Plan;
use crate::real_spec::Protocol;

const PROXY_VARIABLES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"];
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Loopback {
    addresses: watch::Sender<BTreeSet<SocketAddr>>,
    /// These host ports lead into the cluster, so the nodes serve them themselves.
    published: Vec<u16>,
}

impl Loopback {
    pub fn new(plan: &Plan<'_>) -> Self {
        let published = plan.spec.ports.iter().filter(|port| port.protocol == Protocol::Tcp).map(|port| port.host.port()).collect();
        let loopback = Self { addresses: watch::Sender::default(), published };
        // The nodes report a malformed file.
        let registries = plan.spec.registries_text.as_ref().and_then(|text| yaml::value(text).ok()).unwrap_or_default();
        registry_hosts(&registries).for_each(|host| loopback.add(host));
        let variables = PROXY_VARIABLES.map(|name| std::env::var(name).ok());
        variables.iter().chain([&plan.config.http_proxy, &plan.config.https_proxy]).flatten().for_each(|url| loopback.add(url));
        plan.spec.host_ports.iter().chain(&plan.spec.registry).for_each(|port| loopback.add(&format!("localhost:{port}")));
        loopback
    }

    fn add(&self, url: &str) {
        if let Some(address) = loopback_address(url).filter(|address| !self.published.contains(&address.port())) {
            self.addresses.send_if_modified(|addresses| addresses.insert(address));
        }
    }

    /// Scripts for kind announce their registry after they have created the cluster.
    pub async fn follow_announcement(self, client: Client) {
        loop {
            if let Some(host) = defaults::announced_registry(&client).await {
                self.add(&host);
            }
            tokio::time::sleep(ANNOUNCEMENT_INTERVAL).await;
        }
    }

    /// Listens in the node until `tasks` stop.
    pub fn serve(&self, node: Handle, tasks: &Tasks) {
        let (mut wanted, listeners) = (self.addresses.subscribe(), tasks.clone());
        tasks.spawn("loopback", async move {
            let mut known = BTreeSet::new();
            loop {
                let addresses = wanted.borrow_and_update().clone();
                for address in addresses.into_iter().filter(|address| known.insert(*address)) {
                    if let Err(error) = listen(node, address, &listeners) {
                        tracing::warn!(%address, %error, "cannot forward a node's loopback port to the host");
                    }
                }
                if wanted.changed().await.is_err() {
                    return;
                }
            }
        });
    }
}

fn listen(node: Handle, address: SocketAddr, tasks: &Tasks) -> anyhow::Result<()> {
    let listener = relay::tcp_listener(node.enter_network(|| std::net::TcpListener::bind(address))??)?;
    // A server on `localhost` may listen on either family.
    relay::accept(listener, tasks, move |client| relay::forward(client, vec![address, (Ipv6Addr::LOCALHOST, address.port()).into()]));
    Ok(())
}

fn registry_hosts(registries: &Value) -> impl Iterator<Item = &str> {
    let entries = ["mirrors", "configs"].into_iter().filter_map(|section| registries[section].as_object()).flatten();
    entries.flat_map(|(name, entry)| entry["endpoint"].as_array().into_iter().flatten().filter_map(Value::as_str).chain([name.as_str()]))
}

/// Of a URL or `HOST:PORT`.
fn loopback_address(text: &str) -> Option<SocketAddr> {
    let url = url::Url::parse(&if text.contains("://") { text.to_owned() } else { format!("tcp://{text}") }).ok()?;
    let address: IpAddr = match url.host_str()?.trim_matches(['[', ']']) {
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        host => host.parse().ok()?,
    };
    address.is_loopback().then_some((address, url.port_or_known_default()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_named_loopback_ports_are_forwarded() {
        let text = "mirrors: {'localhost:1': {endpoint: ['http://u:p@127.0.0.2:2/v2', 'http://192.0.2.1:3', 'https://[::1]']}, localhost: {}}\n\
                    configs: {'127.0.0.1:4': {}, 'localhost.test:5': {}}";
        let found: Vec<_> =
            registry_hosts(&yaml::value(text).unwrap()).filter_map(loopback_address).map(|address| address.to_string()).collect();
        assert_eq!(found, ["127.0.0.2:2", "[::1]:443", "127.0.0.1:1", "127.0.0.1:4"]);
    }
}
