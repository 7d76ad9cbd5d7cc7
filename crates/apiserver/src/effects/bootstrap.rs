//! Objects that the server itself keeps: system namespaces, the `kubernetes` Service with its endpoints.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{Endpoints, Namespace, Service};
use api::discovery::v1::EndpointSlice;
use api::meta::v1::ObjectMeta;
use api::networking::v1::ServiceCIDR;
use client::Api;
use codec::Codec;
use kube::Client;
use kube::api::PostParams;
use serde_json::{Value, json};
use store::Kv;
use tokio_util::sync::CancellationToken;

use super::presence::Presence;
use super::ranges;
use crate::options::Options;

const SYSTEM_NAMESPACES: &[&str] = &["default", "kube-system", "kube-public", "kube-node-lease"];
/// Upstream: EndpointInterval in controlplane/instance.go.
const KEEP_EVERY: Duration = Duration::from_secs(10);

/// Creates those that are missing.
pub async fn system_namespaces(client: &Client) -> Result<(), kube::Error> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    for name in SYSTEM_NAMESPACES {
        if namespaces.get_opt(name).await?.is_some() {
            continue;
        }
        let namespace = Namespace { metadata: ObjectMeta { name: Some((*name).into()), ..ObjectMeta::default() }, ..Namespace::default() };
        created(namespaces.create(&PostParams::default(), &namespace).await)?;
    }
    Ok(())
}

fn created<K>(done: Result<K, kube::Error>) -> Result<(), kube::Error> {
    match done {
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
        done => done.map(drop),
    }
}

/// Where the members of the cluster reach this server.
pub fn advertised(options: &Options) -> Option<IpAddr> {
    let given = options.advertise_address.or(Some(options.bind_address).filter(|a| !a.is_unspecified()));
    let found = given.or_else(|| {
        let is_v6 = ranges::parse(&options.service_cluster_ip_range).is_ok_and(|ranges| ranges[0].addr().is_ipv6());
        base::address::outward(is_v6)
    });
    // No pod reaches a loopback address, and Endpoints may not name one.
    found.filter(|address| !address.is_loopback())
}

/// `kubernetes` in `default` with its Endpoints and EndpointSlice, which name all servers that there are (controlplane/controller/kubernetesservice), and
/// the range of Services' addresses.
pub struct KubernetesService {
    client: Client,
    options: Options,
    port: u16,
    presence: Option<Presence>,
}

#[derive(Debug, thiserror::Error)]
pub enum KeepError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Store(#[from] store::KvError),
}

impl KubernetesService {
    pub fn new(client: Client, kv: Arc<dyn Kv>, options: &Options, port: u16) -> Self {
        let is_left_alone = options.endpoint_reconciler_type == "none";
        let presence = advertised(options).filter(|_| !is_left_alone).map(|address| Presence::new(kv, address));
        if presence.is_none() && !is_left_alone {
            tracing::warn!("no address is reachable from pods: the kubernetes service has no endpoints. Set --advertise-address");
        }
        Self { client, options: options.clone(), port, presence }
    }

    pub async fn reconcile(&mut self) -> Result<(), KeepError> {
        self.range().await?;
        let services: Api<Service> = Api::namespaced(self.client.clone(), "default");
        if services.get_opt("kubernetes").await?.is_none() {
            created(services.create(&PostParams::default(), &parse(service(&self.options, self.port))).await)?;
        }
        let Some(presence) = &mut self.presence else { return Ok(()) };
        let servers = presence.renew().await?;
        self.name(&servers).await
    }

    /// Keeps it all as it should be until the server stops; then the others are named alone.
    pub async fn keep(mut self, stop: CancellationToken) {
        while tokio::time::timeout(KEEP_EVERY, stop.cancelled()).await.is_err() {
            if let Err(error) = self.reconcile().await {
                tracing::warn!(%error, "cannot reconcile the kubernetes service");
            }
        }
        let Some(presence) = &mut self.presence else { return };
        // The last one stays named: nothing could be written for nobody.
        if let Ok(others) = presence.leave().await
            && !others.is_empty()
            && let Err(error) = self.name(&others).await
        {
            tracing::warn!(%error, "this server is still an endpoint of the kubernetes service, until another one notices");
        }
    }

    async fn name(&self, servers: &[IpAddr]) -> Result<(), KeepError> {
        keep::<Endpoints>(&self.client, &["subsets"], endpoints(servers, self.port)).await?;
        keep::<EndpointSlice>(&self.client, &["addressType", "endpoints", "ports"], slice(servers, self.port)).await?;
        Ok(())
    }

    /// The ServiceCIDR that says what the flag says (controlplane/controller/defaultservicecidr). It may get a second family later.
    async fn range(&self) -> Result<(), kube::Error> {
        let api: Api<ServiceCIDR> = Api::all(self.client.clone());
        // A ServiceCIDR accepts only the canonical spelling, and the flag any.
        let canonical = |text: &str| text.trim().parse::<ipnet::IpNet>().map_or_else(|_| text.to_owned(), |net| net.trunc().to_string());
        let wanted: Vec<String> = self.options.service_cluster_ip_range.split(',').map(canonical).collect();
        if let Some(mut found) = api.get_opt("kubernetes").await? {
            let cidrs = found.spec.get_or_insert_default().cidrs.get_or_insert_default();
            if cidrs.len() == 1 && wanted.len() == 2 && canonical(&cidrs[0]) == wanted[0] {
                cidrs.push(wanted[1].clone());
                api.replace("kubernetes", &PostParams::default(), &found).await?;
            }
            return Ok(());
        }
        let wanted = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": wanted}});
        let mut made = match api.create(&PostParams::default(), &parse(wanted)).await {
            Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => return Ok(()),
            made => made?,
        };
        let ready = json!({"type": "Ready", "status": "True", "reason": "", "message": "Kubernetes default Service CIDR is ready",
            "lastTransitionTime": crate::pipeline::now()});
        made.status = parse::<ServiceCIDR>(json!({"status": {"conditions": [ready]}})).status;
        api.replace_status("kubernetes", &PostParams::default(), &made).await.map(drop)
    }
}

/// Creates the object, or sets these fields where they differ.
async fn keep<K>(client: &Client, fields: &[&str], wanted: Value) -> Result<(), kube::Error>
where
    K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()> + Codec,
{
    let api: Api<K> = Api::namespaced(client.clone(), "default");
    let Some(found) = api.get_opt("kubernetes").await? else {
        return created(api.create(&PostParams::default(), &parse::<K>(wanted)).await);
    };
    let mut value = found.encode_value();
    // Compared as the types print them: what is absent and what is empty are the same.
    let plain = parse::<K>(wanted).encode_value();
    if fields.iter().all(|field| value.get(field) == plain.get(field)) {
        return Ok(());
    }
    for field in fields {
        value[*field] = plain.get(field).cloned().unwrap_or(Value::Null);
    }
    api.replace("kubernetes", &PostParams::default(), &parse::<K>(value)).await.map(drop)
}

fn parse<K: Codec>(value: Value) -> K {
    K::decode_value(&value).expect("the values of this module fit their types")
}

fn service(options: &Options, port: u16) -> Value {
    let first = ranges::parse(&options.service_cluster_ip_range).ok().and_then(|ranges| base::address::nth(&ranges[0], 1));
    let mut https = json!({"name": "https", "protocol": "TCP", "port": 443, "targetPort": port});
    let node_port = options.kubernetes_service_node_port;
    if node_port > 0 {
        https["nodePort"] = node_port.into();
    }
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {
            "clusterIP": first, "ipFamilyPolicy": "SingleStack", "sessionAffinity": "None",
            "type": if node_port > 0 { "NodePort" } else { "ClusterIP" }, "ports": [https],
        },
    })
}

fn endpoints(servers: &[IpAddr], port: u16) -> Value {
    let addresses: Vec<Value> = servers.iter().map(|address| json!({"ip": address})).collect();
    json!({
        "apiVersion": "v1", "kind": "Endpoints",
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}},
        "subsets": [{"addresses": addresses, "ports": [{"name": "https", "port": port, "protocol": "TCP"}]}],
    })
}

fn slice(servers: &[IpAddr], port: u16) -> Value {
    // A slice has one family: that of the first.
    let is_v4 = servers.first().is_none_or(IpAddr::is_ipv4);
    let same = servers.iter().filter(|address| address.is_ipv4() == is_v4);
    let endpoints: Vec<Value> = same.map(|address| json!({"addresses": [address], "conditions": {"ready": true}})).collect();
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": if is_v4 { "IPv4" } else { "IPv6" },
        "endpoints": endpoints,
        "ports": [{"name": "https", "port": port, "protocol": "TCP"}],
    })
}
