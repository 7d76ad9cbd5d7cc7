//! Gives each hollow node a real node's load on the API server: its own certificate, connections, watches and status reports.

use std::sync::Arc;
use std::time::Duration;

use api::core::v1::Node;
use base::{Backoff, Tasks};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Api, Client};
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use kube::Config;
use kube::api::{Patch, PatchParams};
use kube::client::{Body, ConfigExt};
use serde_json::json;

use super::Fleet;
use super::members::Member;
use crate::bootstrap::{self, BootstrapError, Wanted};

const AGENT: &str = "oxikube-hollow";
const CONNECTING: usize = 32;
/// The kubelet's `nodeStatusReportFrequency`.
const REPORT_PERIOD: Duration = Duration::from_secs(300);
const STREAMING_LIST: &str = "watch=true&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";

/// Those of a worker without network policies: the path, and a field selector in which NODE stands for its name.
const WATCHES: [(&str, &str); 20] = [
    // The kubelet
    ("/api/v1/pods", "spec.nodeName%3DNODE"),
    ("/api/v1/nodes", "metadata.name%3DNODE"),
    ("/api/v1/services", ""),
    ("/apis/storage.k8s.io/v1/csidrivers", ""),
    // kube-proxy
    ("/api/v1/services", ""),
    ("/apis/discovery.k8s.io/v1/endpointslices", ""),
    ("/api/v1/nodes", "metadata.name%3DNODE"),
    ("/apis/networking.k8s.io/v1/servicecidrs", ""),
    // DNS
    ("/api/v1/services", ""),
    ("/apis/discovery.k8s.io/v1/endpointslices", ""),
    ("/api/v1/namespaces", ""),
    ("/api/v1/namespaces/kube-system/configmaps", "metadata.name%3Dcoredns"),
    // Routes and network policies
    ("/api/v1/nodes", ""),
    ("/apis/networking.k8s.io/v1/networkpolicies", ""),
    ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", ""),
    // Local volumes
    ("/api/v1/persistentvolumeclaims", ""),
    ("/api/v1/persistentvolumes", ""),
    ("/apis/storage.k8s.io/v1/storageclasses", ""),
    // CA rotation and metrics targets
    ("/api/v1/namespaces/kube-system/configmaps", "metadata.name%3Doxikube-ca"),
    ("/api/v1/namespaces/kube-system/services", ""),
];

#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Connections {
    /// All nodes share the kubeconfig's credentials and two watches
    #[default]
    Shared,
    /// One HTTP/2 connection for each node, as upstream's kubelet has
    PerNode,
    /// One HTTP/1.1 connection for each watch, as oxikube's nodes have
    PerWatch,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Key(#[from] pki::Error),
    #[error(transparent)]
    Certificate(#[from] BootstrapError),
    #[error(transparent)]
    Connect(#[from] client::ConnectError),
    #[error(transparent)]
    Api(#[from] Box<kube::Error>),
    #[error("tls-server-name: {0}")]
    ServerName(#[from] rustls_pki_types::InvalidDnsNameError),
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(200), Duration::from_secs(30)).with_jitter(0.5)
}

pub(super) async fn connect_all(fleet: Arc<Fleet>, config: Config, tasks: Tasks) {
    let (fleet, config, tasks) = (&*fleet, &config, &tasks);
    let start = |member: Arc<Member>| async move {
        let (node, mut backoff) = (&member.name, backoff());
        let client = loop {
            match connect(fleet, node, config.clone()).await {
                Ok(client) => break member.client.get_or_init(|| client),
                Err(error) => tracing::warn!(node, %error, "cannot connect a hollow node; retrying"),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        };
        for (path, fields) in WATCHES {
            let path = format!("{path}?{STREAMING_LIST}&fieldSelector={}", fields.replace("NODE", node));
            tasks.spawn("hollow-watch", watch(client.clone(), path));
        }
        tasks.spawn("hollow-status", report(client.clone(), member.clone(), REPORT_PERIOD / fleet.options.nodes * (member.number + 1)));
    };
    futures::stream::iter(fleet.members.all()).for_each_concurrent(CONNECTING, start).await;
    tracing::info!("all hollow nodes are connected");
}

async fn connect(fleet: &Fleet, node: &str, mut config: Config) -> Result<Client, Error> {
    let key = pki::PrivateKey::generate()?;
    let certificate = bootstrap::request(&fleet.client, &Wanted::client(node), &key).await?;
    config.auth_info = Default::default();
    config.auth_info.client_certificate_data = Some(STANDARD.encode(certificate));
    config.auth_info.client_key_data = Some(STANDARD.encode(key.to_pem()).into());
    let client =
        if fleet.options.connections == Connections::PerNode { multiplexed(config)? } else { client::from_config(config, AGENT, None)? };
    client.apiserver_version().await.map_err(Box::new)?;
    Ok(client)
}

fn multiplexed(mut config: Config) -> Result<Client, Error> {
    config.headers.push((http::header::USER_AGENT, http::HeaderValue::from_static(AGENT)));
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let mut https = HttpsConnectorBuilder::new().with_tls_config(config.rustls_client_config().map_err(Box::new)?).https_only();
    if let Some(name) = config.tls_server_name.clone() {
        https = https.with_server_name_resolver(FixedServerNameResolver::new(name.try_into()?));
    }
    let mut transport = hyper_util::client::legacy::Client::builder(outbound::Executor);
    let transport = transport.http2_only(true).build::<_, Body>(https.enable_http2().wrap_connector(tcp));
    let layers = tower::ServiceBuilder::new().layer(config.base_uri_layer()).layer(config.extra_headers_layer().map_err(Box::new)?);
    Ok(Client::new(layers.service(transport), config.default_namespace))
}

/// Events are not decoded, so a watch that ends starts with a list again.
async fn watch(client: Client, path: String) {
    let mut backoff = backoff();
    while let Ok(request) = http::Request::get(&path).body(Body::empty()) {
        match client.send(request).await {
            Ok(mut response) if response.status().is_success() => {
                while let Some(Ok(_)) = response.frame().await {}
                backoff.reset();
            }
            Ok(response) if response.status() == 403 => return tracing::warn!(path, "a hollow node may not watch this"),
            failed => tracing::debug!(path, result = ?failed.map(|response| response.status()), "cannot watch; retrying"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn report(client: Client, member: Arc<Member>, mut delay: Duration) {
    let nodes = Api::<Node>::all(client);
    loop {
        tokio::time::sleep(std::mem::replace(&mut delay, REPORT_PERIOD)).await;
        let patch = Patch::Strategic(json!({"status": {"conditions": [{"type": "Ready", "lastHeartbeatTime": crate::pod::api_now()}]}}));
        if !member.is_unreachable()
            && let Err(error) = nodes.patch_status_briefly(&member.name, &PatchParams::default(), &patch).await
        {
            tracing::debug!(node = member.name, %error, "cannot report a hollow node's status");
        }
    }
}
