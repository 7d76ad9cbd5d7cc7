//! Where a Service's port is reached: one of its ready pods, by chance (ResourceLocation in registry/core/service/storage).

use std::net::IpAddr;

use api::core::v1::{EndpointAddress, Endpoints, Pod, Service};
use api::discovery::v1::EndpointSlice;
use api::{Reason, StatusError};
use rand::Rng;

use crate::Objects;

/// `port` is a number, a name, or empty where the service has one only.
pub fn of_service(objects: &Objects, namespace: Option<&str>, name: &str, port: &str) -> Result<(String, u16), StatusError> {
    let service = objects.get::<Service>(namespace, name).ok_or_else(|| StatusError::not_found("", "services", name))?;
    let ports = service.spec.as_ref().and_then(|s| s.ports.as_deref()).unwrap_or_default();
    let unavailable = |message: String| StatusError::new(Reason::ServiceUnavailable, message);
    let found = match (port.parse::<u16>().ok(), port) {
        (None, "") => ports.first().filter(|_| ports.len() == 1),
        (number, text) => ports.iter().find(|p| p.name.as_deref() == Some(text) || number.is_some_and(|n| i32::from(n) == p.port)),
    };
    let found = found.ok_or_else(|| unavailable(format!("no service port {port:?} found for service {name:?}")))?;
    let port_name = found.name.as_deref().unwrap_or_default();
    let endpoints = objects.get::<Endpoints>(namespace, name);
    let subsets = endpoints.as_ref().and_then(|e| e.subsets.as_deref()).unwrap_or_default();
    let sliced = if subsets.is_empty() { of_slices(objects, namespace, name, port_name) } else { Vec::new() };
    let mut choices: Vec<(&EndpointAddress, u16)> = sliced.iter().map(|(address, number)| (address, *number)).collect();
    for subset in subsets {
        let number = subset.ports.iter().flatten().find(|p| p.name.as_deref().unwrap_or_default() == port_name);
        let Some(number) = number.and_then(|p| u16::try_from(p.port).ok()) else { continue };
        choices.extend(subset.addresses.iter().flatten().map(|address| (address, number)));
    }
    while !choices.is_empty() {
        let (address, number) = choices.swap_remove(rand::rng().random_range(0..choices.len()));
        if is_of_a_pod(objects, namespace, address) {
            return Ok((address.ip.clone(), number));
        }
    }
    Err(unavailable(format!("no endpoints available for service {name:?}")))
}

/// The ready addresses of a Service that has only EndpointSlices.
fn of_slices(objects: &Objects, namespace: Option<&str>, service: &str, port_name: &str) -> Vec<(EndpointAddress, u16)> {
    let entries = objects.entries::<EndpointSlice>(namespace, |entry| entry.label("kubernetes.io/service-name") == Some(service));
    let mut found = Vec::new();
    for slice in entries.iter().filter_map(|entry| objects.decode_entry::<EndpointSlice>(entry)) {
        let port = slice.ports.iter().flatten().find(|port| port.name.as_deref().unwrap_or_default() == port_name);
        let Some(number) = port.and_then(|port| u16::try_from(port.port?).ok()) else { continue };
        for endpoint in slice.endpoints.into_iter().flatten() {
            let is_ready = endpoint.conditions.and_then(|conditions| conditions.ready) != Some(false);
            let Some(ip) = endpoint.addresses.into_iter().next().filter(|_| is_ready) else { continue };
            found.push((EndpointAddress { ip, target_ref: endpoint.target_ref, ..EndpointAddress::default() }, number));
        }
    }
    found
}

/// Who may write endpoints must not be able to send the API server anywhere: the address must be that of the pod that it names.
fn is_of_a_pod(objects: &Objects, namespace: Option<&str>, address: &EndpointAddress) -> bool {
    let pod = address.target_ref.as_ref().filter(|target| target.namespace.as_deref() == namespace);
    let pod = pod.and_then(|target| objects.get::<Pod>(namespace, target.name.as_deref()?));
    let status = pod.as_ref().and_then(|pod| pod.status.as_ref());
    let ips =
        status.into_iter().flat_map(|status| status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str()).chain(status.pod_ip.as_deref()));
    let is_its_own = ips.into_iter().any(|ip| ip == address.ip);
    is_its_own && address.ip.parse().is_ok_and(is_allowed)
}

/// Nobody reaches the server's own host, its links or many hosts at once by naming an address (IsGlobalUnicast in Go, pkg/proxy/util).
pub fn is_allowed(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_link_local() || ip.is_broadcast()),
        IpAddr::V6(ip) => !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_unicast_link_local()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use store::{Engine, EngineOptions, Kv, PutRequest};

    #[tokio::test]
    async fn a_service_with_only_endpoint_slices_is_resolved() {
        let tasks = base::Tasks::new();
        let engine = Engine::in_memory(EngineOptions::default(), &tasks);
        let metadata = json!({"name": "a", "namespace": "default", "labels": {"kubernetes.io/service-name": "a"}});
        let endpoints = ["192.0.2.1", "192.0.2.2"].map(|ip| json!({"addresses": [ip], "targetRef": {"namespace": "default", "name": "a"}}));
        for (prefix, mut object) in [
            ("pods", json!({"apiVersion": "v1", "kind": "Pod", "status": {"podIP": "192.0.2.1"}})),
            ("services/specs", json!({"apiVersion": "v1", "kind": "Service", "spec": {"clusterIP": "None", "ports": [{"port": 80}]}})),
            (
                "endpointslices",
                json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "ports": [{"port": 81}], "endpoints": endpoints}),
            ),
        ] {
            object["metadata"] = metadata.clone();
            engine.put(PutRequest::new(format!("/registry/{prefix}/default/a"), object.to_string())).await.unwrap();
        }
        let server = crate::ApiServer::for_tests(crate::Options::default(), std::sync::Arc::new(engine)).unwrap();
        server.start(&tasks).await.unwrap();
        assert_eq!(super::of_service(&server.objects(), Some("default"), "a", "80").unwrap(), ("192.0.2.1".into(), 81));
        tasks.stop();
    }
}
