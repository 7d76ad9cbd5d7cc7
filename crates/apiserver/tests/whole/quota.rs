//! Many creates at once in a namespace with a quota: exact limits, few writes, nothing lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::core::v1::{ConfigMap, Event, Namespace, PersistentVolumeClaim, Pod, ResourceQuota, ServiceAccount};
use api::resource::v1::ResourceClaim;
use apiserver::{ApiServer, Options};
use client::{Client, InProcessUser};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use store::{Engine, EngineOptions, Kv};

const CLIENTS: usize = 32;
const NAMESPACE: &str = "team";

struct Servers {
    kv: Arc<dyn Kv>,
    clients: Vec<Client>,
    tasks: base::Tasks,
    /// Names of their own: a generated one that is taken is charged twice for a moment, or until the controller counts.
    names: Arc<AtomicUsize>,
}

impl Drop for Servers {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

fn from<K: serde::de::DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

/// API servers over one store, with a namespace.
async fn servers(number: usize) -> Servers {
    let tasks = base::Tasks::new();
    let kv: Arc<dyn Kv> = Arc::new(Engine::in_memory(EngineOptions::default(), &tasks));
    let mut clients = Vec::new();
    for _ in 0..number {
        let server = ApiServer::new(Options::default(), kv.clone()).unwrap();
        server.start(&tasks).await.unwrap();
        clients.push(client::in_process(server.service(), InProcessUser::new("root", &["system:masters"])));
    }
    let namespaces = Api::<Namespace>::all(clients[0].clone());
    namespaces.create(&PostParams::default(), &from(json!({"metadata": {"name": NAMESPACE}}))).await.unwrap();
    let accounts = Api::<ServiceAccount>::namespaced(clients[0].clone(), NAMESPACE);
    accounts.create(&PostParams::default(), &from(json!({"metadata": {"name": "default"}}))).await.unwrap();
    Servers { kv, clients, tasks, names: Arc::default() }
}

impl Servers {
    fn quotas(&self) -> Api<ResourceQuota> {
        Api::namespaced(self.clients[0].clone(), NAMESPACE)
    }

    /// A quota as the controller leaves it, seen by all servers.
    async fn limit(&self, name: &str, config_maps: usize) {
        let hard = json!({"configmaps": config_maps.to_string()});
        let quota = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
        self.quotas().create(&PostParams::default(), &from(quota)).await.unwrap();
        self.count(name, 0, config_maps).await;
        for client in &self.clients {
            // A list waits for the cache, which admission reads; a get would ask the store.
            Api::<ResourceQuota>::namespaced(client.clone(), NAMESPACE).list(&ListParams::default()).await.unwrap();
        }
    }

    /// A quota of any kind, of which nothing is used yet.
    async fn unused(&self, spec: Value, name: &str) {
        let status = json!({"status": {"hard": spec["hard"], "used": {name: "0"}}});
        self.quotas().create(&PostParams::default(), &from(json!({"metadata": {"name": "q"}, "spec": spec}))).await.unwrap();
        self.quotas().patch_status("q", &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
        self.quotas().list(&ListParams::default()).await.unwrap();
    }

    /// What the controller writes when it has counted.
    async fn count(&self, name: &str, used: usize, hard: usize) {
        let status = json!({"status": {"hard": {"configmaps": hard.to_string()}, "used": {"configmaps": used.to_string()}}});
        self.quotas().patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
    }

    async fn used(&self, name: &str) -> usize {
        self.quotas().get(name).await.unwrap().status.unwrap().used.unwrap()["configmaps"].0.parse().unwrap()
    }

    /// Creates config maps from many clients; how many were made, and the texts of the refusals.
    async fn create(&self, total: usize) -> (usize, Vec<String>) {
        let next = Arc::new(AtomicUsize::new(0));
        let workers = (0..CLIENTS).map(|worker| {
            let maps = Api::<ConfigMap>::namespaced(self.clients[worker % self.clients.len()].clone(), NAMESPACE);
            let (next, names) = (next.clone(), self.names.clone());
            tokio::spawn(async move {
                let (mut made, mut refused) = (0, Vec::new());
                while next.fetch_add(1, Ordering::Relaxed) < total {
                    let name = format!("map-{}", names.fetch_add(1, Ordering::Relaxed));
                    let map = from(json!({"metadata": {"name": name}, "data": {"key": "value"}}));
                    match maps.create(&PostParams::default(), &map).await {
                        Ok(_) => made += 1,
                        Err(error) => refused.push(error.to_string()),
                    }
                }
                (made, refused)
            })
        });
        let done = futures::future::join_all(workers).await.into_iter().map(Result::unwrap);
        done.fold((0, Vec::new()), |(made, mut refused), (more, texts)| {
            refused.extend(texts);
            (made + more, refused)
        })
    }

    async fn revision(&self) -> i64 {
        self.kv.status().await.unwrap().revision
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_at_once_share_writes_and_find_the_exact_limit() {
    let servers = servers(1).await;
    servers.limit("small", 700).await;
    servers.limit("large", 5000).await;
    let before = servers.revision().await;
    let (made, refused) = servers.create(1000).await;
    assert_eq!((made, refused.len()), (700, 300), "{:?}", refused.first());
    assert!(refused.iter().all(|text| text.contains("exceeded quota: small, requested: configmaps=1, used: configmaps=700")));
    assert_eq!(servers.used("small").await, 700);
    // Who was refused by the one quota was charged nothing by the other.
    while servers.used("large").await != 700 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let writes = servers.revision().await - before - 700;
    assert!(writes < 700, "{writes} writes of two quotas for 1,000 requests");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn several_servers_keep_one_limit() {
    let servers = servers(3).await;
    servers.limit("small", 300).await;
    let (mut made, refused) = servers.create(600).await;
    assert!(made <= 300 && made + refused.len() == 600, "{made}: {:?}", refused.first());
    assert!(refused.iter().all(|text| text.contains("exceeded quota: small")), "{:?}", refused.first());
    // What one server has charged and gives back again is refused by the others for that moment.
    let mut tries = 0;
    while made < 300 && tries < 1000 {
        made += servers.create(300 - made).await.0;
        tries += 1;
    }
    assert_eq!((made, servers.used("small").await), (300, 300));
    // The controller finds that some have gone.
    servers.count("small", 250, 300).await;
    let (made, _) = servers.create(100).await;
    assert_eq!((made, servers.used("small").await), (50, 300));
}

#[tokio::test]
async fn what_was_not_stored_is_given_back() {
    let servers = servers(1).await;
    servers.limit("small", 3).await;
    let maps = Api::<ConfigMap>::namespaced(servers.clients[0].clone(), NAMESPACE);
    let map: ConfigMap = from(json!({"metadata": {"name": "a"}}));
    maps.create(&PostParams::default(), &map).await.unwrap();
    for _ in 0..10 {
        let error = maps.create(&PostParams::default(), &map).await.unwrap_err().to_string();
        assert!(error.contains("already exists"), "{error}");
    }
    while servers.used("small").await != 1 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let trial = PostParams { dry_run: true, ..PostParams::default() };
    maps.create(&trial, &from(json!({"metadata": {"name": "b"}}))).await.unwrap();
    assert_eq!(servers.used("small").await, 1);
}

#[tokio::test]
async fn claims_are_charged_to_the_quota_of_their_attributes_class() {
    let servers = servers(1).await;
    let scope = json!({"matchExpressions": [{"scopeName": "VolumeAttributesClass", "operator": "In", "values": ["gold"]}]});
    servers.unused(json!({"hard": {"requests.storage": "1Gi"}, "scopeSelector": scope}), "requests.storage").await;
    let claims = Api::<PersistentVolumeClaim>::namespaced(servers.clients[0].clone(), NAMESPACE);
    let create = async |name: &str, class: &str| {
        let resources = json!({"requests": {"storage": "1Gi"}});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": resources, "volumeAttributesClassName": class});
        claims.create(&PostParams::default(), &from(json!({"metadata": {"name": name}, "spec": spec}))).await
    };
    create("a", "gold").await.unwrap();
    create("b", "tin").await.unwrap();
    let full = "exceeded quota: q, requested: requests.storage=1Gi, used: requests.storage=1Gi";
    let refused = create("c", "gold").await.unwrap_err().to_string();
    assert!(refused.contains(full), "{refused}");
    // Only a bound claim may change its class.
    let (params, bound) = (PatchParams::default(), Patch::Merge(json!({"status": {"phase": "Bound"}})));
    claims.patch_status("a", &params, &bound).await.unwrap();
    claims.patch_status("b", &params, &bound).await.unwrap();
    let gilded = Patch::Merge(json!({"spec": {"volumeAttributesClassName": "gold"}}));
    let refused = claims.patch("b", &params, &gilded).await.unwrap_err().to_string();
    assert!(refused.contains(full), "{refused}");
}

#[tokio::test]
async fn devices_are_charged_by_their_class() {
    const GPUS: &str = "gpu.deviceclass.resource.k8s.io/devices";
    let servers = servers(1).await;
    servers.unused(json!({"hard": {GPUS: "3"}}), GPUS).await;
    let claims = Api::<ResourceClaim>::namespaced(servers.clients[0].clone(), NAMESPACE);
    let create = async |name: &str, class: &str| {
        let devices = json!({"requests": [{"name": "r", "exactly": {"deviceClassName": class, "count": 2}}]});
        claims.create(&PostParams::default(), &from(json!({"metadata": {"name": name}, "spec": {"devices": devices}}))).await
    };
    create("a", "gpu").await.unwrap();
    create("b", "nic").await.unwrap();
    let refused = create("c", "gpu").await.unwrap_err().to_string();
    assert!(refused.contains(&format!("exceeded quota: q, requested: {GPUS}=2, used: {GPUS}=2, limited: {GPUS}=3")), "{refused}");
}

#[tokio::test]
async fn a_deadline_brings_a_pod_into_the_scope() {
    let servers = servers(1).await;
    servers.unused(json!({"hard": {"pods": "1"}, "scopes": ["Terminating"]}), "pods").await;
    let pods = Api::<Pod>::namespaced(servers.clients[0].clone(), NAMESPACE);
    let end = async |name: &str| {
        let pod = json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        pods.create(&PostParams::default(), &from(pod)).await.unwrap();
        pods.patch(name, &PatchParams::default(), &Patch::Merge(json!({"spec": {"activeDeadlineSeconds": 5}}))).await
    };
    end("a").await.unwrap();
    let refused = end("b").await.unwrap_err().to_string();
    assert!(refused.contains("exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1"), "{refused}");
}

#[tokio::test]
async fn events_are_never_refused() {
    let servers = servers(1).await;
    servers.unused(json!({"hard": {"count/events": "0"}}), "count/events").await;
    let event = from(json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": NAMESPACE}}));
    Api::<Event>::namespaced(servers.clients[0].clone(), NAMESPACE).create(&PostParams::default(), &event).await.unwrap();
}
