//! Gives each LoadBalancer Service addresses of its own, as a cloud does. Like the pods' addresses, they are unreachable.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use api::core::v1::{Service, ServiceSpec};
use base::Tasks;
use client::{Api, Client, Informer, ObjectKey, Selection, WorkQueue, key_of};
use kube::api::{Patch, PatchParams};
use serde_json::json;

const BY_ADDRESS: &str = "load-balancer-address";

pub fn start(client: Client, tasks: &Tasks) {
    let (services, queue) = (Informer::<Service>::start(&Api::all(client.clone()), Selection::default(), tasks), WorkQueue::new());
    let changed = queue.clone();
    services.index(BY_ADDRESS, addresses).on_change(move |delta| changed.add(key_of(&**delta.object())));
    tasks.spawn_critical("load balancer", Allocator { client, services, last: 0 }.run(queue));
}

fn addresses(service: &Service) -> Vec<String> {
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    ingress.into_iter().flatten().filter_map(|ingress| ingress.ip.clone().or_else(|| ingress.hostname.clone())).collect()
}

struct Allocator {
    client: Client,
    services: Informer<Service>,
    /// Advancing this avoids the addresses that the cache does not show yet.
    last: u16,
}

impl Allocator {
    async fn run(mut self, queue: WorkQueue<ObjectKey>) {
        self.services.synced().await;
        while let Some(key) = queue.get().await {
            match self.reconcile(&key).await {
                Ok(()) => queue.forget(&key),
                Err(error) => {
                    tracing::info!(service = %key, %error, "cannot assign a load balancer address; retrying");
                    queue.add_rate_limited(key.clone());
                }
            }
            queue.done(&key);
        }
    }

    /// The API server clears the addresses when the type changes.
    async fn reconcile(&mut self, key: &ObjectKey) -> Result<(), kube::Error> {
        let Some(service) = self.services.get_key(key).filter(|service| addresses(service).is_empty()) else { return Ok(()) };
        let is_ours = |spec: &&ServiceSpec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none();
        let Some(spec) = service.spec.as_ref().filter(is_ours) else { return Ok(()) };
        let assigned: Vec<IpAddr> = match spec.load_balancer_ip.as_ref().and_then(|ip| ip.parse().ok()) {
            Some(requested) => vec![requested],
            None => spec.ip_families.iter().flatten().filter_map(|family| self.allocate(family)).collect(),
        };
        let ingress: Vec<_> = assigned.iter().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect();
        let patch = json!({ "metadata": { "resourceVersion": service.metadata.resource_version }, "status": { "loadBalancer": { "ingress": ingress } } });
        let api = Api::<Service>::namespaced(self.client.clone(), &key.namespace);
        api.patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
    }

    /// Both ranges are reserved for testing (RFC 2544, RFC 5180).
    fn allocate(&mut self, family: &str) -> Option<IpAddr> {
        (0..=u16::MAX).find_map(|_| {
            self.last = self.last.wrapping_add(1);
            let [high, low] = self.last.to_be_bytes();
            let address: IpAddr = match family {
                "IPv6" => Ipv6Addr::new(0x2001, 2, 0, 0, 0, 0, 0, self.last).into(),
                _ => Ipv4Addr::new(198, 18, high, low).into(),
            };
            self.services.by_index(BY_ADDRESS, &address.to_string()).is_empty().then_some(address)
        })
    }
}
