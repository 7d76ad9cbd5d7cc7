//! The controllers against a real API server in the same process; a kubelet is played by `Kubelet`, which marks pods ready and lets deleted ones go.

use std::sync::Arc;
use std::time::Duration;

use api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::autoscaling::v2::HorizontalPodAutoscaler;
use api::batch::v1::{CronJob, Job};
use api::certificates::v1::CertificateSigningRequest;
use api::coordination::v1::Lease;
use api::coordination::v1beta1::LeaseCandidate;
use api::core::v1::{
    ConfigMap, Endpoints, Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, ResourceQuota,
    Secret, Service, ServiceAccount,
};
use api::discovery::v1::EndpointSlice;
use api::policy::v1::PodDisruptionBudget;
use api::release::Release;
use api::storage::v1::StorageClass;
use base::Tasks;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Parser;
use client::{Client, Delta, InProcessUser, Informers};
use controllers::{Clients, ControllerManager, Options};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{ApiResource, DeleteParams, DynamicObject, EvictParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use prometheus_client::registry::Registry;
use serde_json::json;

#[path = "cluster/releases.rs"]
mod releases;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: Options,
}

struct Cluster {
    client: Client,
    tasks: Tasks,
    /// With the CA's files.
    directory: tempfile::TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn cluster() -> Cluster {
    cluster_with(async |_| {}).await
}

/// A cluster that has objects before its controllers start.
async fn cluster_with(prepare: impl AsyncFnOnce(&Client)) -> Cluster {
    cluster_with_gate(None, prepare).await
}

async fn cluster_with_gate(gate: Option<&str>, prepare: impl AsyncFnOnce(&Client)) -> Cluster {
    cluster_of(Release::DEFAULT, gate, prepare).await
}

async fn cluster_of(emulated_version: Release, gate: Option<&str>, prepare: impl AsyncFnOnce(&Client)) -> Cluster {
    let feature_gates = Vec::from_iter(gate.into_iter().flat_map(|gates| gates.split(',')).map(|gate| format!("{gate}=true")));
    let runtime_config = Vec::from_iter(gate.map(|_| "api/all=true".to_owned()));
    base::logging::init(0);
    let tasks = Tasks::new();
    let engine = store::Engine::in_memory(store::EngineOptions::default(), &tasks);
    let mut options = apiserver::Options { emulated_version, feature_gates: feature_gates.clone(), runtime_config, ..Default::default() };
    options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
    let server = apiserver::ApiServer::new(options, Arc::new(engine)).expect("a server");
    server.start(&tasks).await.expect("it starts");
    let service = server.service();
    let client = client::in_process(service.clone(), InProcessUser::new("test", &["system:masters", "system:authenticated"]));
    prepare(&client).await;
    let root = client::in_process(service.clone(), InProcessUser::new("system:kube-controller-manager", &["system:authenticated"]));
    // Every controller with just its own rights, so that a missing one shows.
    let clients = Clients::per_controller(root, move |account| {
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
        client::in_process(service.clone(), InProcessUser::new(format!("system:serviceaccount:kube-system:{account}"), &groups))
    });
    let directory = tempfile::tempdir().expect("a directory");
    let (certificate, key) = (directory.path().join("ca.crt"), directory.path().join("ca.key"));
    let authority = pki::Authority::create("kubernetes", base::clock::now()).expect("a CA");
    std::fs::write(&certificate, &authority.certificate_pem).and_then(|()| std::fs::write(&key, authority.key.to_pem())).expect("written");
    let accounts = format!("--service-account-private-key-file={}", key.display());
    let certificate = format!("--cluster-signing-cert-file={}", certificate.display());
    let key = format!("--cluster-signing-key-file={}", key.display());
    let flags = ["test", "--leader-elect=true", "--allocate-node-cidrs", "--cluster-cidr=10.244.0.0/16", &certificate, &key, &accounts];
    let options = Options { emulated_version, feature_gates, ..Command::try_parse_from(flags).expect("flags").options };
    let manager = ControllerManager::new(options, clients, "test", &mut Registry::default()).expect("options");
    let running = manager
        .with_root_ca(if emulated_version == Release::DEFAULT { "CA".into() } else { authority.certificate_pem.clone() })
        .run(tasks.clone());
    tasks.spawn("controller manager", async move {
        running.await;
    });
    play_kubelet(&client, &tasks);
    Cluster { client, tasks, directory }
}

/// Pods become ready at once; deleted ones go at once. Those with the image `succeeds` or `fails` end at once.
fn play_kubelet(client: &Client, tasks: &Tasks) {
    let mut pods = Informers::new(client.clone(), tasks.clone()).of::<Pod>().subscribe();
    let client = client.clone();
    tasks.spawn("kubelet", async move {
        let mut address = 1;
        loop {
            let delta = pods.recv().await;
            let (Delta::Added(pod) | Delta::Updated { new: pod, .. }) = delta else { continue };
            let api = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
            if pod.metadata.deletion_timestamp.is_some() {
                let _gone_already = api.delete(&pod.name_any(), &DeleteParams::default().grace_period(0)).await;
            } else if pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending") {
                let image = pod.spec.as_ref().and_then(|spec| spec.containers[0].image.as_deref());
                let (phase, ready) = match image {
                    Some("succeeds") => ("Succeeded", "False"),
                    Some("fails") => ("Failed", "False"),
                    _ => ("Running", "True"),
                };
                address += 1;
                let ip = format!("10.244.0.{address}");
                let status = json!({"status": {"phase": phase, "podIP": ip, "podIPs": [{"ip": ip}],
                    "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
                let _gone_already = api.patch_status(&pod.name_any(), &PatchParams::default(), &Patch::Merge(status)).await;
            }
        }
    });
}

impl Cluster {
    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), "default")
    }

    async fn create<K>(&self, value: serde_json::Value) -> K
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + serde::Serialize
            + serde::de::DeserializeOwned
            + Clone
            + std::fmt::Debug,
    {
        let object: K = serde_json::from_value(value).expect("an object");
        self.api::<K>().create(&PostParams::default(), &object).await.expect("created")
    }

    async fn count<K>(&self) -> usize
    where
        K: kube::Resource<DynamicType = (), Scope = kube::core::NamespaceResourceScope>
            + serde::de::DeserializeOwned
            + Clone
            + std::fmt::Debug,
    {
        self.api::<K>().list(&ListParams::default()).await.expect("a list").items.len()
    }
}

/// Asks until the answer is yes, for at most 20 seconds.
async fn wait_for(what: &str, mut check: impl AsyncFnMut() -> bool) {
    let asking = async {
        while !check().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), asking).await.unwrap_or_else(|_| panic!("waited too long: {what}"));
}

fn deployment(name: &str, replicas: i32, image: &str) -> serde_json::Value {
    json!({"metadata": {"name": name}, "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": image}]}}}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_rolls_and_goes_with_its_pods() {
    let cluster = cluster().await;
    cluster.create::<Deployment>(deployment("web", 5, "one")).await;
    cluster.create::<Service>(json!({"metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}})).await;
    let deployments = cluster.api::<Deployment>();
    let available = async |revision: &str| {
        let web = deployments.get("web").await.expect("it is there");
        let status = web.status.clone().unwrap_or_default();
        let current = web.annotations().get("deployment.kubernetes.io/revision").is_some_and(|it| it == revision);
        current
            && status.available_replicas == Some(5)
            && status.updated_replicas == Some(5)
            && status.replicas == Some(5)
            && status.observed_generation == web.metadata.generation
    };
    wait_for("five pods available", async || available("1").await).await;
    let slices = cluster.api::<EndpointSlice>();
    let labelled = ListParams::default().labels("kubernetes.io/service-name=web");
    let ready = async || {
        let list = slices.list(&labelled).await.expect("a list").items;
        let endpoints = list.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        endpoints.filter(|endpoint| endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) == Some(true)).count()
    };
    wait_for("five endpoints in slices", async || ready().await == 5).await;
    wait_for("five endpoints", async || {
        let endpoints = cluster.api::<Endpoints>().get_opt("web").await.expect("an answer");
        endpoints.iter().flat_map(|it| it.subsets.iter().flatten()).flat_map(|it| it.addresses.iter().flatten()).count() == 5
    })
    .await;

    let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "two"}]}}}});
    deployments.patch("web", &PatchParams::default(), &Patch::Strategic(patch)).await.expect("patched");
    wait_for("the second revision", async || available("2").await && cluster.count::<Pod>().await == 5).await;
    assert_eq!(cluster.count::<ReplicaSet>().await, 2);
    assert_eq!(ready().await, 5);
    let events = cluster.api::<Event>().list(&ListParams::default()).await.expect("a list").items;
    let notes: Vec<_> = events
        .iter()
        .filter(|event| event.reason.as_deref() == Some("ScalingReplicaSet"))
        .filter_map(|event| event.message.clone())
        .collect();
    assert!(notes.iter().any(|note| note.contains("from 0 to 5")), "{notes:?}");

    let pod = cluster.api::<Pod>().list(&ListParams::default()).await.expect("a list").items[0].name_any();
    cluster.api::<Pod>().delete(&pod, &DeleteParams::default()).await.expect("deleted");
    wait_for("the deleted pod is replaced", async || {
        let pods = cluster.api::<Pod>().list(&ListParams::default()).await.expect("a list").items;
        pods.len() == 5 && pods.iter().all(|other| other.name_any() != pod)
    })
    .await;

    deployments.delete("web", &DeleteParams::background()).await.expect("deleted");
    wait_for("everything goes with the deployment", async || cluster.count::<ReplicaSet>().await + cluster.count::<Pod>().await == 0).await;
    cluster.api::<Service>().delete("web", &DeleteParams::default()).await.expect("deleted");
    wait_for("the slices go with the service", async || slices.list(&labelled).await.expect("a list").items.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreground_waits_and_orphans_stay() {
    let cluster = cluster().await;
    let deployments = cluster.api::<Deployment>();
    for name in ["fore", "orphan"] {
        cluster.create::<Deployment>(deployment(name, 2, "one")).await;
    }
    wait_for("four pods", async || cluster.count::<Pod>().await == 4 && cluster.count::<ReplicaSet>().await == 2).await;
    deployments.delete("orphan", &DeleteParams::orphan()).await.expect("deleted");
    wait_for("the orphaning deployment is gone", async || deployments.get_opt("orphan").await.expect("an answer").is_none()).await;
    let sets = cluster.api::<ReplicaSet>().list(&ListParams::default()).await.expect("a list").items;
    let orphan = sets.iter().find(|set| set.name_any().starts_with("orphan-")).expect("the set stays");
    assert!(orphan.owner_references().is_empty());
    assert_eq!(cluster.count::<Pod>().await, 4);

    deployments.delete("fore", &DeleteParams::foreground()).await.expect("deleted");
    wait_for("the foreground deletion ends", async || deployments.get_opt("fore").await.expect("an answer").is_none()).await;
    assert_eq!(cluster.count::<ReplicaSet>().await, 1, "the dependents went first");
    // A new deployment of that name adopts the orphan.
    cluster.create::<Deployment>(deployment("orphan", 2, "one")).await;
    wait_for("the orphan is adopted", async || {
        let sets = cluster.api::<ReplicaSet>().list(&ListParams::default()).await.expect("a list").items;
        sets.len() == 1 && !sets[0].owner_references().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_get_their_objects_and_go() {
    let cluster = cluster().await;
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    let namespace: Namespace = serde_json::from_value(json!({"metadata": {"name": "team"}})).expect("a namespace");
    namespaces.create(&PostParams::default(), &namespace).await.expect("created");
    let accounts = Api::<ServiceAccount>::namespaced(cluster.client.clone(), "team");
    let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), "team");
    wait_for("the default service account", async || accounts.get_opt("default").await.expect("an answer").is_some()).await;
    wait_for("the CA", async || {
        maps.get_opt("kube-root-ca.crt").await.expect("an answer").is_some_and(|map| map.data.is_some_and(|data| data["ca.crt"] == "CA"))
    })
    .await;
    let web: Deployment = serde_json::from_value(deployment("web", 3, "one")).expect("a deployment");
    Api::namespaced(cluster.client.clone(), "team").create(&PostParams::default(), &web).await.expect("created");
    let pods = Api::<Pod>::namespaced(cluster.client.clone(), "team");
    wait_for("pods", async || pods.list(&ListParams::default()).await.expect("a list").items.len() == 3).await;
    namespaces.delete("team", &DeleteParams::default()).await.expect("deleted");
    wait_for("the namespace goes", async || namespaces.get_opt("team").await.expect("an answer").is_none()).await;
    let left = pods.list(&ListParams::default()).await.expect("a list").items;
    assert!(left.is_empty(), "{left:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_says_which_dead_servers_it_waits_for() {
    let cluster = cluster().await;
    let services = Api::<APIService>::all(cluster.client.clone());
    for group in ["b.example.com", "a.example.com"] {
        let spec = json!({"group": group, "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15,
            "service": {"namespace": "default", "name": "gone"}});
        let service = serde_json::from_value(json!({"metadata": {"name": format!("v1.{group}")}, "spec": spec})).expect("an APIService");
        services.create(&PostParams::default(), &service).await.expect("created");
    }
    services.list(&ListParams::default()).await.expect("the cache has them");
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    let namespace = serde_json::from_value(json!({"metadata": {"name": "team"}})).expect("a namespace");
    namespaces.create(&PostParams::default(), &namespace).await.expect("created");
    namespaces.list(&ListParams::default()).await.expect("the cache has it");
    let secrets = Api::<Secret>::namespaced(cluster.client.clone(), "team");
    let secret = serde_json::from_value(json!({"metadata": {"name": "a"}})).expect("a secret");
    secrets.create(&PostParams::default(), &secret).await.expect("created");
    namespaces.delete("team", &DeleteParams::default()).await.expect("deleted");
    let failure = async || {
        let conditions = namespaces.get("team").await.expect("it stays").status?.conditions?;
        conditions.into_iter().find(|condition| condition.type_ == "NamespaceDeletionDiscoveryFailure" && condition.status == "True")
    };
    wait_for("the condition", async || failure().await.is_some()).await;
    let failure = failure().await.expect("it stays so");
    let expected = "Discovery failed for some groups, 2 failing: unable to retrieve the complete list of server APIs: \
        a.example.com/v1: stale GroupVersion discovery: a.example.com/v1, b.example.com/v1: stale GroupVersion discovery: b.example.com/v1";
    assert_eq!((failure.reason.as_deref(), failure.message.as_deref()), (Some("DiscoveryFailed"), Some(expected)));
    assert!(secrets.get_opt("a").await.expect("an answer").is_none(), "what can be deleted is");
    for name in ["v1.a.example.com", "v1.b.example.com"] {
        services.delete(name, &DeleteParams::default()).await.expect("deleted");
    }
    wait_for("the namespace goes", async || namespaces.get_opt("team").await.expect("an answer").is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_get_addresses_and_taints() {
    let cluster = cluster().await;
    let nodes = Api::<Node>::all(cluster.client.clone());
    let node: Node = serde_json::from_value(json!({"metadata": {"name": "one"}})).expect("a node");
    nodes.create(&PostParams::default(), &node).await.expect("created");
    let spec = async || nodes.get("one").await.expect("a node").spec.unwrap_or_default();
    wait_for("addresses", async || spec().await.pod_cidr.as_deref() == Some("10.244.0.0/24")).await;
    let ready = |status: &str| {
        json!({"status": {"conditions": [{"type": "Ready", "status": status, "reason": "Kubelet", "message": "m",
        "lastHeartbeatTime": "2026-01-01T00:00:00Z", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}})
    };
    let set = async |status: &str| nodes.patch_status("one", &PatchParams::default(), &Patch::Merge(ready(status))).await.map(drop);
    set("False").await.expect("patched");
    let tainted = async || {
        spec().await.taints.iter().flatten().any(|taint| taint.key == "node.kubernetes.io/not-ready" && taint.effect == "NoSchedule")
    };
    wait_for("a taint", async || tainted().await).await;
    set("True").await.expect("patched");
    wait_for("no taint", async || !tainted().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_set_covers_the_nodes_and_rolls() {
    let cluster = cluster().await;
    let nodes = Api::<Node>::all(cluster.client.clone());
    for name in ["one", "two", "three"] {
        let node: Node = serde_json::from_value(json!({"metadata": {"name": name}})).expect("a node");
        nodes.create(&PostParams::default(), &node).await.expect("created");
    }
    cluster.create::<DaemonSet>(deployment("agent", 1, "one").without("replicas")).await;
    let sets = cluster.api::<DaemonSet>();
    let covered = async |count: i32| {
        let set = sets.get("agent").await.expect("it is there");
        let status = set.status.unwrap_or_default();
        status.desired_number_scheduled == count
            && status.number_available == Some(count)
            && status.updated_number_scheduled == Some(count)
            && status.observed_generation == set.metadata.generation
    };
    wait_for("a pod on every node", async || covered(3).await).await;
    cluster.told("SuccessfulCreate", "daemonset-controller").await;
    let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "two"}]}}}});
    sets.patch("agent", &PatchParams::default(), &Patch::Strategic(patch)).await.expect("patched");
    let images = async || {
        let pods = cluster.api::<Pod>().list(&ListParams::default()).await.expect("a list").items;
        pods.iter().filter_map(|pod| pod.spec.as_ref()?.containers[0].image.clone()).collect::<Vec<_>>()
    };
    wait_for("the new image everywhere", async || covered(3).await && images().await == ["two"; 3]).await;
    assert_eq!(cluster.count::<ControllerRevision>().await, 2);
    nodes.delete("three", &DeleteParams::default()).await.expect("deleted");
    wait_for("two pods", async || covered(2).await).await;

    let uids = async || {
        let pods = cluster.api::<Pod>().list(&ListParams::default()).await.expect("a list").items;
        pods.iter().filter_map(ResourceExt::uid).collect::<Vec<_>>()
    };
    let before = uids().await;
    sets.delete("agent", &DeleteParams::orphan()).await.expect("deleted");
    wait_for("the set is gone", async || sets.get_opt("agent").await.expect("an answer").is_none()).await;
    cluster.create::<DaemonSet>(deployment("agent", 1, "two").without("replicas")).await;
    wait_for("a new set takes the pods over", async || covered(2).await).await;
    assert_eq!((uids().await, cluster.count::<ControllerRevision>().await), (before, 2));
}

fn job(image: &str, spec: serde_json::Value) -> serde_json::Value {
    let mut job = json!({"metadata": {"name": image}, "spec": spec});
    job["spec"]["template"] = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": image}]}});
    job
}

/// The reason of a condition that holds.
async fn reason(jobs: &Api<Job>, name: &str, kind: &str) -> Option<String> {
    let conditions = jobs.get(name).await.expect("a job").status?.conditions?;
    conditions.into_iter().find(|condition| condition.type_ == kind && condition.status == "True")?.reason
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_complete_fail_suspend_and_go() {
    let cluster = cluster().await;
    let jobs = cluster.api::<Job>();
    cluster.create::<Job>(job("foreign", json!({"managedBy": "example.com/queue"}))).await;
    cluster.create::<Job>(job("succeeds", json!({"completions": 5, "parallelism": 2, "completionMode": "Indexed"}))).await;
    cluster.create::<Job>(job("fails", json!({"backoffLimit": 0}))).await;
    cluster.create::<Job>(job("runs", json!({"completions": 3, "parallelism": 3}))).await;
    wait_for("a complete job", async || reason(&jobs, "succeeds", "Complete").await.as_deref() == Some("CompletionsReached")).await;
    let status = jobs.get("succeeds").await.expect("a job").status.expect("a status");
    assert_eq!((status.succeeded, status.active, status.completed_indexes.as_deref()), (Some(5), None, Some("0-4")));
    wait_for("a failed job", async || reason(&jobs, "fails", "Failed").await.as_deref() == Some("BackoffLimitExceeded")).await;
    assert_eq!(jobs.get("fails").await.expect("a job").status.expect("a status").failed, Some(1));

    let active = async |count: Option<i32>| jobs.get("runs").await.expect("a job").status.unwrap_or_default().active == count;
    wait_for("three pods run", async || active(Some(3)).await).await;
    let suspend = async |suspend: bool| {
        let patch = Patch::Merge(json!({"spec": {"suspend": suspend}}));
        jobs.patch("runs", &PatchParams::default(), &patch).await.expect("patched");
    };
    suspend(true).await;
    wait_for("a suspended job", async || reason(&jobs, "runs", "Suspended").await.is_some() && active(None).await).await;
    suspend(false).await;
    wait_for("a resumed job", async || reason(&jobs, "runs", "Suspended").await.is_none() && active(Some(3)).await).await;
    jobs.delete("runs", &DeleteParams::orphan()).await.expect("deleted");
    wait_for("the finalizers go with the job", async || {
        let pods = cluster.api::<Pod>().list(&ListParams::default().labels("job-name=runs")).await.expect("a list").items;
        jobs.get_opt("runs").await.expect("an answer").is_none() && pods.len() == 3 && pods.iter().all(|pod| pod.finalizers().is_empty())
    })
    .await;
    for name in ["succeeds", "fails"] {
        jobs.delete(name, &DeleteParams::background()).await.expect("deleted");
    }
    wait_for("the pods go with their jobs", async || cluster.count::<Pod>().await == 3).await;
    let foreign = jobs.get("foreign").await.expect("a job").status.unwrap_or_default();
    assert_eq!(foreign.start_time, None, "left to its own controller");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cron_job_runs_and_finished_jobs_go_in_time() {
    let cluster = cluster().await;
    let (crons, jobs) = (cluster.api::<CronJob>(), cluster.api::<Job>());
    let template = json!({"spec": job("succeeds", json!({}))["spec"]});
    cluster.create::<CronJob>(json!({"metadata": {"name": "tick"}, "spec": {"schedule": "@every 1s", "jobTemplate": template}})).await;
    let status = async || crons.get("tick").await.expect("it is there").status.unwrap_or_default();
    wait_for("a scheduled run succeeds", async || status().await.last_successful_time.is_some()).await;
    let minutes = status().await.last_schedule_time.expect("a time").0.as_second() / 60;
    let owned = jobs.list(&ListParams::default()).await.expect("a list").items;
    assert!(owned.iter().any(|job| job.name_any() == format!("tick-{minutes}") && job.owner_references()[0].name == "tick"), "{owned:#?}");
    crons.delete("tick", &DeleteParams::background()).await.expect("deleted");
    wait_for("its jobs go with it", async || cluster.count::<Job>().await + cluster.count::<Pod>().await == 0).await;

    cluster.create::<Job>(job("succeeds", json!({"ttlSecondsAfterFinished": 1}))).await;
    cluster.create::<Job>(job("fails", json!({"backoffLimit": 0}))).await;
    wait_for("the job with a time to live goes", async || jobs.get_opt("succeeds").await.expect("an answer").is_none()).await;
    wait_for("the other one stays", async || reason(&jobs, "fails", "Failed").await.is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stateful_set_keeps_names_and_claims() {
    let cluster = cluster().await;
    let mut web = deployment("web", 3, "one");
    web["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Mi"}}}}]);
    web["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": "Delete"});
    cluster.create::<StatefulSet>(web.clone()).await;
    let (sets, pods) = (cluster.api::<StatefulSet>(), cluster.api::<Pod>());
    let images = async || {
        let pods = pods.list(&ListParams::default()).await.expect("a list").items;
        let of = |pod: &Pod| Some(format!("{}:{}", pod.name_any(), pod.spec.as_ref()?.containers[0].image.as_deref()?));
        pods.iter().filter_map(of).collect::<Vec<_>>().join(" ")
    };
    let settled = async |count: i32, expected: &str| {
        let set = sets.get("web").await.expect("it is there");
        let status = set.status.unwrap_or_default();
        status.available_replicas == Some(count)
            && status.current_revision == status.update_revision
            && status.observed_generation == set.metadata.generation
            && images().await == expected
    };
    wait_for("three pods", async || settled(3, "web-0:one web-1:one web-2:one").await).await;
    let change = async |patch: serde_json::Value| {
        sets.patch("web", &PatchParams::default(), &Patch::Strategic(patch)).await.expect("patched");
    };
    change(json!({"spec": {"replicas": 2, "template": {"spec": {"containers": [{"name": "c", "image": "two"}]}}}})).await;
    wait_for("two new pods", async || settled(2, "web-0:two web-1:two").await).await;
    assert_eq!(cluster.count::<ControllerRevision>().await, 2);
    assert_eq!(cluster.count::<PersistentVolumeClaim>().await, 3, "that of the third pod stays");
    let events = cluster.api::<Event>().list(&ListParams::default()).await.expect("a list").items;
    let told = |text: &str| events.iter().any(|event| event.message.as_deref() == Some(text));
    assert!(told("create Pod web-0 in StatefulSet web successful") && told("create Claim data-web-0 Pod web-0 in StatefulSet web success"));

    sets.delete("web", &DeleteParams::orphan()).await.expect("deleted");
    wait_for("the set is gone", async || sets.get_opt("web").await.expect("an answer").is_none()).await;
    let uid = pods.get("web-1").await.expect("it stays").uid();
    web["spec"]["replicas"] = json!(2);
    web["spec"]["template"]["spec"]["containers"][0]["image"] = json!("two");
    let adopter = cluster.create::<StatefulSet>(web).await.uid().expect("a uid");
    wait_for("the pods are adopted", async || {
        let pod = pods.get("web-1").await.expect("it stays");
        assert_eq!(pod.uid(), uid);
        client::is_controlled_by(&pod.metadata, &adopter) && settled(2, "web-0:two web-1:two").await
    })
    .await;
    sets.delete("web", &DeleteParams::background()).await.expect("deleted");
    wait_for("everything goes", async || cluster.count::<Pod>().await + cluster.count::<ControllerRevision>().await == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn autoscalers_keep_their_bounds() {
    let cluster = cluster().await;
    cluster.create::<Deployment>(deployment("web", 5, "one")).await;
    let autoscaler = |name: &str, version: &str, kind: &str, min: i32, max: i32| {
        json!({"metadata": {"name": name}, "spec": {"minReplicas": min, "maxReplicas": max,
            "scaleTargetRef": {"apiVersion": version, "kind": kind, "name": "web"}}})
    };
    cluster.create::<HorizontalPodAutoscaler>(autoscaler("web", "apps/v1", "Deployment", 1, 3)).await;
    let deployments = cluster.api::<Deployment>();
    wait_for("no more than three", async || deployments.get("web").await.expect("it is there").spec.replicas == Some(3)).await;
    let autoscalers = cluster.api::<HorizontalPodAutoscaler>();
    let message = async |name: &str, kind: &str| {
        let status = autoscalers.get(name).await.expect("it is there").status.unwrap_or_default();
        let found = status.conditions.into_iter().flatten().find(|condition| condition.type_ == kind);
        found.and_then(|condition| condition.message).unwrap_or_default()
    };
    let done = "the HPA controller was able to update the target scale to 3";
    wait_for("it says so", async || message("web", "AbleToScale").await == done).await;

    // A changed autoscaler is looked at again at once; here are no nodes that could tell what pods use.
    let patch = json!({"spec": {"maxReplicas": 4}});
    autoscalers.patch("web", &PatchParams::default(), &Patch::Merge(patch)).await.expect("patched");
    let cause = "unable to get metrics for resource cpu: no metrics returned from resource metrics API";
    let expected = format!("the HPA was unable to compute the replica count: failed to get cpu utilization: {cause}");
    wait_for("it may ask for metrics", async || message("web", "ScalingActive").await == expected).await;

    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let scale = json!({"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"});
    let fleets = json!({"metadata": {"name": "fleets.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "fleets", "singular": "fleet", "kind": "Fleet", "listKind": "FleetList"},
        "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"scale": scale}, "schema": {"openAPIV3Schema": schema}}]}});
    let definitions = Api::<CustomResourceDefinition>::all(cluster.client.clone());
    definitions.create(&PostParams::default(), &serde_json::from_value(fleets).expect("a definition")).await.expect("created");
    let resource = ApiResource {
        group: "example.com".into(),
        version: "v1".into(),
        api_version: "example.com/v1".into(),
        kind: "Fleet".into(),
        plural: "fleets".into(),
    };
    let fleets = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), "default", &resource);
    let fleet = DynamicObject::new("web", &resource).data(json!({"spec": {"size": 2}}));
    wait_for("the new kind", async || fleets.create(&PostParams::default(), &fleet).await.is_ok()).await;
    cluster.create::<HorizontalPodAutoscaler>(autoscaler("fleet", "example.com/v1", "Fleet", 4, 9)).await;
    wait_for("no less than four", async || fleets.get("web").await.expect("it is there").data["spec"]["size"] == 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_budget_holds_evictions_back() {
    let cluster = cluster().await;
    cluster
        .create::<ReplicationController>(json!({"metadata": {"name": "web"}, "spec": {"replicas": 2, "selector": {"app": "web"},
        "template": deployment("web", 1, "one")["spec"]["template"]}}))
        .await;
    let budget = json!({"metadata": {"name": "web"}, "spec": {"maxUnavailable": "50%", "selector": {"matchLabels": {"app": "web"}}}});
    cluster.create::<PodDisruptionBudget>(budget).await;
    let budgets = cluster.api::<PodDisruptionBudget>();
    let allowed = async |wanted: [i32; 3]| {
        let status = budgets.get("web").await.expect("it is there").status.unwrap_or_default();
        [status.expected_pods, status.current_healthy, status.disruptions_allowed] == wanted.map(Some)
    };
    wait_for("one may go", async || allowed([2, 2, 1]).await).await;
    let pods = cluster.api::<Pod>();
    let names: Vec<_> = pods.list(&ListParams::default()).await.expect("a list").items.iter().map(ResourceExt::name_any).collect();
    pods.evict(&names[0], &EvictParams::default()).await.expect("evicted");
    wait_for("the next may go", async || pods.get_opt(&names[0]).await.expect("an answer").is_none() && allowed([2, 2, 1]).await).await;

    let patch = json!({"spec": {"maxUnavailable": 0}});
    budgets.patch("web", &PatchParams::default(), &Patch::Merge(patch)).await.expect("patched");
    wait_for("none may go", async || allowed([2, 2, 0]).await).await;
    let refused = pods.evict(&names[1], &EvictParams::default()).await.expect_err("refused");
    assert!(matches!(&refused, kube::Error::Api(status) if status.code == 429), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_gets_a_volume_and_keeps_it_while_it_is_used() {
    let cluster = cluster().await;
    let volumes = Api::<PersistentVolume>::all(cluster.client.clone());
    let volume = json!({"metadata": {"name": "disk"}, "spec": {"capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": "/tmp/disk"}}});
    volumes.create(&PostParams::default(), &serde_json::from_value(volume).expect("a volume")).await.expect("created");
    cluster.create::<PersistentVolumeClaim>(claim("data", Some(""))).await;
    let claims = cluster.api::<PersistentVolumeClaim>();
    let phases = async || {
        let claim = claims.get_opt("data").await.expect("an answer").and_then(|claim| claim.status?.phase).unwrap_or_default();
        let volume = volumes.get_opt("disk").await.expect("an answer").and_then(|volume| volume.status?.phase).unwrap_or_default();
        format!("{claim} {volume}")
    };
    wait_for("both are bound", async || phases().await == "Bound Bound").await;
    let mount = json!({"nodeName": "one", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
    cluster.create::<Pod>(json!({"metadata": {"name": "user"}, "spec": mount})).await;
    claims.delete("data", &DeleteParams::default()).await.expect("marked");
    volumes.delete("disk", &DeleteParams::default()).await.expect("marked");
    cluster.create::<PersistentVolumeClaim>(claim("unused", Some(""))).await;
    claims.delete("unused", &DeleteParams::default()).await.expect("deleted");
    wait_for("a claim without pods goes", async || claims.get_opt("unused").await.expect("an answer").is_none()).await;
    assert_eq!(phases().await, "Bound Bound", "a pod uses it");
    cluster.api::<Pod>().delete("user", &DeleteParams::default()).await.expect("deleted");
    wait_for("the claim goes with its last pod, and then the volume", async || phases().await == " ").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_of_a_node_are_volumes() {
    let cluster = cluster().await;
    let classes = Api::<StorageClass>::all(cluster.client.clone());
    // A claim that is older than the default class gets it all the same.
    cluster.create::<PersistentVolumeClaim>(claim("data", None)).await;
    let default = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    let class = json!({"metadata": {"name": "local-path", "annotations": default}, "provisioner": "oxikube.io/local-path",
        "volumeBindingMode": "WaitForFirstConsumer"});
    classes.create(&PostParams::default(), &serde_json::from_value(class).expect("a class")).await.expect("created");
    let place = tempfile::tempdir().expect("a folder");
    let folders = || std::fs::read_dir(place.path()).expect("a folder").count();
    controllers::LocalPath::start(cluster.client.clone(), "one", place.path().to_owned(), &cluster.tasks);
    let claims = cluster.api::<PersistentVolumeClaim>();
    let told = async |reason: &str| {
        let events = cluster.api::<Event>().list(&ListParams::default()).await.expect("a list").items;
        events.iter().any(|event| event.reason.as_deref() == Some(reason))
    };
    wait_for("the claim waits for a pod", async || told("WaitForFirstConsumer").await).await;
    assert_eq!(folders(), 0);
    // As the scheduler does it.
    let patch = json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "one"}}});
    claims.patch("data", &PatchParams::default(), &Patch::Merge(patch)).await.expect("patched");
    let bound = async || claims.get("data").await.expect("a claim").status.and_then(|status| status.phase).as_deref() == Some("Bound");
    wait_for("the claim is bound", async || bound().await).await;
    assert_eq!(folders(), 1);
    wait_for("events", async || told("ExternalProvisioning").await && told("ProvisioningSucceeded").await).await;
    claims.delete("data", &DeleteParams::default()).await.expect("deleted");
    let volumes = Api::<PersistentVolume>::all(cluster.client.clone());
    wait_for("the volume goes", async || volumes.list(&ListParams::default()).await.expect("a list").items.is_empty()).await;
    assert_eq!(folders(), 0);
}

fn claim(name: &str, class: Option<&str>) -> serde_json::Value {
    json!({"metadata": {"name": name}, "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}})
}

trait Without {
    fn without(self, field: &str) -> Self;
}

impl Without for serde_json::Value {
    /// The object without a field of its specification.
    fn without(mut self, field: &str) -> Self {
        if let Some(spec) = self["spec"].as_object_mut() {
            spec.remove(field);
        }
        self
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_holds_pods_back_until_there_is_room() {
    let cluster = cluster().await;
    let quotas = cluster.api::<ResourceQuota>();
    let hard =
        json!({"pods": "2", "count/deployments.apps": "5", "configmaps": "9", "services": "3", "requests.cpu": "1", "resourcequotas": "1"});
    cluster.create::<ResourceQuota>(json!({"metadata": {"name": "small"}, "spec": {"hard": hard}})).await;
    let used = async |name: &str| {
        let status = quotas.get("small").await.expect("it is there").status.unwrap_or_default();
        status.used.and_then(|used| used.get(name).map(|amount| amount.0.clone())).unwrap_or_default()
    };
    wait_for("the first count", async || used("pods").await == "0").await;
    // The CA's and the API server's own Service.
    wait_for("what was there", async || used("configmaps").await == "1" && used("services").await == "1").await;

    let second: ResourceQuota = serde_json::from_value(json!({"metadata": {"name": "second"}, "spec": {}})).expect("a quota");
    // Admission reads quotas from a cache, which may be behind the reads above.
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    wait_for("admission sees the quota", async || quotas.create(&dry_run, &second).await.is_err()).await;
    let refused = quotas.create(&PostParams::default(), &second).await.expect_err("one quota is allowed").to_string();
    assert!(refused.contains("exceeded quota: small, requested: resourcequotas=1"), "{refused}");

    let mut web = deployment("web", 3, "one");
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    cluster.create::<Deployment>(web).await;
    let deployments = cluster.api::<Deployment>();
    let why = async || {
        let status = deployments.get("web").await.expect("it is there").status.unwrap_or_default();
        let failure = status.conditions.into_iter().flatten().find(|condition| condition.type_.as_deref() == Some("ReplicaFailure"));
        failure.and_then(|condition| condition.message).unwrap_or_default()
    };
    let refused = "exceeded quota: small, requested: pods=1, used: pods=2, limited: pods=2";
    wait_for("two pods and a reason", async || cluster.count::<Pod>().await == 2 && why().await.contains(refused)).await;
    assert_eq!((used("requests.cpu").await, used("count/deployments.apps").await), ("200m".to_owned(), "1".to_owned()));

    let more = json!({"spec": {"hard": {"pods": "3"}}});
    quotas.patch("small", &PatchParams::default(), &Patch::Merge(more)).await.expect("patched");
    wait_for("the third pod", async || cluster.count::<Pod>().await == 3 && why().await.is_empty()).await;

    deployments.delete("web", &DeleteParams::background()).await.expect("deleted");
    wait_for("room again", async || {
        used("pods").await == "0" && used("requests.cpu").await == "0" && used("count/deployments.apps").await == "0"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_approved_for_kubelets_and_signed() {
    let cluster = cluster().await;
    let requests = Api::<CertificateSigningRequest>::all(cluster.client.clone());
    let ask = async |name: &str, signer: &str, leaf: &pki::Leaf, usages: &[&str]| {
        let key = pki::PrivateKey::generate().expect("a key");
        let request = pki::authority::request(leaf, &key).expect("a request");
        let mut csr: CertificateSigningRequest = serde_json::from_value(json!({"metadata": {"name": name}, "spec": {
            "signerName": format!("kubernetes.io/{signer}"), "request": "", "usages": usages, "expirationSeconds": 3600}}))
        .expect("a request");
        csr.spec.request.0 = request.into_bytes();
        requests.create(&PostParams::default(), &csr).await.expect("created");
    };
    let approve = async |name: &str| {
        let status = json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "Test", "message": "m"}]}});
        requests.patch_subresource("approval", name, &PatchParams::default(), &Patch::Merge(status)).await.expect("approved");
    };
    let status = async |name: &str| requests.get(name).await.expect("it is there").status.unwrap_or_default();
    let ca = std::fs::read_to_string(cluster.directory.path().join("ca.crt")).expect("a CA");
    let roots = pki::verify::ClientRoots::from_pem(&ca).expect("a CA");
    let signed = async |name: &str| {
        wait_for("a certificate", async || status(name).await.certificate.is_some()).await;
        let pem = status(name).await.certificate.expect("it was there").0;
        let certificate = pki::Certificate::from_pem(&String::from_utf8_lossy(&pem)).expect("a certificate");
        roots.verify(&[certificate.der], base::clock::now()).expect("it is the CA's")
    };
    let node = pki::Leaf::client("system:node:one", Some("system:nodes"));
    ask("kubelet", "kube-apiserver-client-kubelet", &node, &["digital signature", "client auth"]).await;
    let certificate = signed("kubelet").await;
    assert_eq!(certificate.common_name, "system:node:one");
    assert_eq!(certificate.not_after.as_second() - certificate.not_before.as_second(), 3900);

    ask("jane", "kube-apiserver-client", &pki::Leaf::client("jane", Some("devs")), &["client auth"]).await;
    ask("nameless", "kubelet-serving", &node, &["digital signature", "server auth"]).await;
    approve("nameless").await;
    let why = async || status("nameless").await.conditions.into_iter().flatten().find(|condition| condition.type_ == "Failed");
    wait_for("a refusal", async || why().await.is_some()).await;
    assert_eq!(why().await.and_then(|condition| condition.message).as_deref(), Some("DNS or IP subjectAltName is required"));
    assert_eq!(status("jane").await, Default::default(), "a person decides");
    approve("jane").await;
    assert_eq!(signed("jane").await.organizations, ["devs"]);
    let conditions = status("jane").await.conditions.expect("it was approved");
    assert!(conditions[0].last_update_time.is_some() && conditions[0].last_transition_time.is_some(), "for the cleaner");
}

/// A pod template with what defaults add, as Go wrote it up to v1.34.
const UPSTREAMS: &str = r#"{"metadata":{"creationTimestamp":null,"labels":{"app":"web"}},"spec":{"containers":[{"name":"c","image":"web","resources":{},
    "terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File","imagePullPolicy":"Always"}],"restartPolicy":"Always",
    "terminationGracePeriodSeconds":30,"dnsPolicy":"ClusterFirst","securityContext":{},"schedulerName":"default-scheduler"}}"#;

/// What upstream's controllers left: an owner, what it keeps its template in, and a pod.
async fn left_by_upstream(client: &Client) {
    let create = async |path: &str, object: serde_json::Value| -> serde_json::Value {
        let request = http::Request::post(path).body(object.to_string().into_bytes()).expect("a request");
        client.request(request).await.unwrap_or_else(|error| panic!("{path}: {error}"))
    };
    let template: serde_json::Value = serde_json::from_str(UPSTREAMS).expect("JSON");
    let (core, apps) = ("/api/v1/namespaces/default", "/apis/apps/v1/namespaces/default");
    create("/api/v1/nodes", json!({"metadata": {"name": "one"}})).await;
    create(&format!("{core}/serviceaccounts"), json!({"metadata": {"name": "default"}})).await;
    for (plural, kind, pod) in
        [("daemonsets", "DaemonSet", "daemon-x2x4z"), ("statefulsets", "StatefulSet", "stateful-0"), ("deployments", "Deployment", "")]
    {
        let name = kind.trim_end_matches("Set").to_lowercase();
        let labels = json!({"app": name});
        let mut template = template.clone();
        template["metadata"]["labels"] = labels.clone();
        let spec = json!({"selector": {"matchLabels": labels}, "template": template});
        let owner = create(&format!("{apps}/{plural}"), json!({"metadata": {"name": name}, "spec": spec})).await;
        let reference = |owner: &serde_json::Value, kind: &str| {
            json!([{"apiVersion": "apps/v1", "kind": kind, "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
                "controller": true, "blockOwnerDeletion": true}])
        };
        let hashed = |label: &str| json!({"app": name, label: "7d9f8c"});
        let mut of_pod = json!({"metadata": {"name": pod, "labels": hashed("controller-revision-hash"), "ownerReferences": reference(&owner, kind)},
            "spec": template["spec"]});
        if kind == "Deployment" {
            template["metadata"]["labels"] = hashed("pod-template-hash");
            let spec = json!({"replicas": 1, "selector": {"matchLabels": hashed("pod-template-hash")}, "template": template});
            let meta = json!({"name": "deployment-7d9f8c", "labels": hashed("pod-template-hash"), "ownerReferences": reference(&owner, kind),
                "annotations": {"deployment.kubernetes.io/revision": "1"}});
            let set = create(&format!("{apps}/replicasets"), json!({"metadata": meta, "spec": spec})).await;
            of_pod["metadata"] = json!({"name": "deployment-7d9f8c-x2x4z", "labels": hashed("pod-template-hash"),
                "ownerReferences": reference(&set, "ReplicaSet")});
        } else {
            template["$patch"] = json!("replace");
            let meta = json!({"name": format!("{name}-7d9f8c"), "labels": hashed("controller-revision-hash"), "ownerReferences": reference(&owner, kind)});
            let revision = json!({"metadata": meta, "revision": 1, "data": {"spec": {"template": template}}});
            create(&format!("{apps}/controllerrevisions"), revision).await;
        }
        match kind {
            "DaemonSet" => of_pod["spec"]["nodeName"] = json!("one"),
            "StatefulSet" => {
                of_pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] = json!(pod);
                of_pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"] = json!("0");
            }
            _ => {}
        }
        create(&format!("{core}/pods"), of_pod).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_of_upstreams_controllers_stay() {
    let cluster = cluster_with(left_by_upstream).await;
    let updated = async || {
        let daemon = cluster.api::<DaemonSet>().get("daemon").await.expect("it is there").status.unwrap_or_default();
        let stateful = cluster.api::<StatefulSet>().get("stateful").await.expect("it is there").status.unwrap_or_default();
        let deployment = cluster.api::<Deployment>().get("deployment").await.expect("it is there").status.unwrap_or_default();
        [daemon.updated_number_scheduled, stateful.updated_replicas, deployment.updated_replicas]
    };
    wait_for("all to count their pods as new ones", async || updated().await == [Some(1); 3]).await;
    let pods = cluster.api::<Pod>().list(&ListParams::default()).await.expect("a list").items;
    let names: Vec<String> = pods.iter().map(ResourceExt::name_any).collect();
    assert_eq!(names, ["daemon-x2x4z", "deployment-7d9f8c-x2x4z", "stateful-0"]);
    assert_eq!((cluster.count::<ControllerRevision>().await, cluster.count::<ReplicaSet>().await), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_get_the_tokens_of_their_accounts() {
    let cluster = cluster().await;
    let (accounts, secrets) = (cluster.api::<ServiceAccount>(), cluster.api::<Secret>());
    cluster.create::<ServiceAccount>(json!({"metadata": {"name": "ci"}})).await;
    let secret = json!({"metadata": {"name": "ci-token", "annotations": {"kubernetes.io/service-account.name": "ci"}},
        "type": "kubernetes.io/service-account-token"});
    cluster.create::<Secret>(secret).await;
    let data = async || secrets.get("ci-token").await.expect("it is there").data.unwrap_or_default();
    wait_for("a token", async || data().await.contains_key("token")).await;
    let data = data().await;
    assert_eq!((data["ca.crt"].0.as_slice(), data["namespace"].0.as_slice()), (b"CA".as_slice(), b"default".as_slice()));
    let token = String::from_utf8(data["token"].0.clone()).expect("text");
    let claims = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok()).expect("a body");
    let claims: serde_json::Value = serde_json::from_slice(&claims).expect("JSON");
    assert_eq!(claims["sub"], "system:serviceaccount:default:ci");
    assert_eq!(claims["kubernetes.io/serviceaccount/secret.name"], "ci-token");
    accounts.delete("ci", &DeleteParams::default()).await.expect("deleted");
    wait_for("the secret to go with its account", async || secrets.get_opt("ci-token").await.expect("an answer").is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_kind_is_counted_and_collected_at_once() {
    let cluster = cluster().await;
    let quotas = cluster.api::<ResourceQuota>();
    let hard = json!({"pods": "1", "count/things.example.com": "1"});
    cluster.create::<ResourceQuota>(json!({"metadata": {"name": "few"}, "spec": {"hard": hard}})).await;
    let is_counted = async |name: &str| {
        quotas.get("few").await.expect("it is there").status.and_then(|status| status.used).is_some_and(|used| used.contains_key(name))
    };
    wait_for("what is known", async || is_counted("pods").await).await;
    // Past the looks that follow the start.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let began = tokio::time::Instant::now();
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec =
        json!({"group": "example.com", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"}, "versions": [version]});
    let definition = serde_json::from_value(json!({"metadata": {"name": "things.example.com"}, "spec": spec})).expect("a definition");
    Api::<CustomResourceDefinition>::all(cluster.client.clone()).create(&PostParams::default(), &definition).await.expect("it is made");
    wait_for("the new kind", async || is_counted("count/things.example.com").await).await;
    let kind = ApiResource::from_gvk(&kube::core::GroupVersionKind::gvk("example.com", "v1", "Thing"));
    let things = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), "default", &kind);
    let mut orphan = DynamicObject::new("a", &kind);
    let owners = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"}]);
    orphan.metadata.owner_references = serde_json::from_value(owners).expect("owners");
    things.create(&PostParams::default(), &orphan).await.expect("the quota has room");
    wait_for("its end", async || things.get_opt("a").await.expect("an answer").is_none()).await;
    // Virtual time. Periodic discovery alone takes more than 7 s.
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_that_is_held_says_that_it_is_empty() {
    let cluster = cluster().await;
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    let held = json!({"metadata": {"name": "team", "finalizers": ["example.com/hold"]}});
    namespaces.create(&PostParams::default(), &serde_json::from_value(held.clone()).expect("a namespace")).await.expect("created");
    namespaces.list(&ListParams::default()).await.expect("the cache has it");
    let secrets = Api::<Secret>::namespaced(cluster.client.clone(), "team");
    secrets.create(&PostParams::default(), &serde_json::from_value(held).expect("a secret")).await.expect("created");
    namespaces.delete("team", &DeleteParams::default()).await.expect("marked");
    let content = async || {
        let conditions = namespaces.get("team").await.expect("it stays").status?.conditions?;
        conditions.into_iter().find(|condition| condition.type_ == "NamespaceContentRemaining")?.reason
    };
    wait_for("the secret remains", async || content().await.as_deref() == Some("SomeResourcesRemain")).await;
    secrets.patch("team", &PatchParams::default(), &Patch::Merge(json!({"metadata": {"finalizers": null}}))).await.expect("patched");
    wait_for("nothing remains", async || content().await.as_deref() == Some("ContentRemoved")).await;
}

impl Cluster {
    /// Waits for an event of this reason from this component.
    async fn told(&self, reason: &str, component: &str) {
        let fits = |event: &Event| {
            event.reason.as_deref() == Some(reason)
                && event.source.as_ref().and_then(|source| source.component.as_deref()) == Some(component)
        };
        wait_for(reason, async || self.api::<Event>().list(&ListParams::default()).await.expect("a list").iter().any(fits)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_silent_node_costs_its_pods_their_readiness() {
    let cluster = cluster().await;
    let nodes = Api::<Node>::all(cluster.client.clone());
    nodes
        .create(&PostParams::default(), &serde_json::from_value(json!({"metadata": {"name": "one"}})).expect("a node"))
        .await
        .expect("created");
    cluster
        .create::<Pod>(json!({"metadata": {"name": "p"}, "spec": {"nodeName": "one", "containers": [{"name": "c", "image": "i"}]}}))
        .await;
    let is_ready = async || {
        let status = cluster.api::<Pod>().get("p").await.expect("a pod").status.unwrap_or_default();
        status.conditions.iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    wait_for("the pod is ready", async || is_ready().await).await;
    // A taint that comes and goes shows that the controller has been through with the node.
    let report = async |status: &str| {
        let patch = json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
        nodes.patch_status("one", &PatchParams::default(), &Patch::Merge(patch)).await.expect("patched");
        let has_taints =
            async || nodes.get("one").await.expect("a node").spec.and_then(|spec| spec.taints).is_some_and(|all| !all.is_empty());
        wait_for("the taints", async || has_taints().await == (status != "True")).await;
    };
    for status in ["True", "False", "True"] {
        report(status).await;
    }
    assert!(is_ready().await);
    report("Unknown").await;
    wait_for("the pod is not ready", async || !is_ready().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_says_which_pod_it_waits_for() {
    let cluster = cluster().await;
    let class = json!({"metadata": {"name": "late"}, "provisioner": "example.com", "volumeBindingMode": "WaitForFirstConsumer"});
    let classes = Api::<StorageClass>::all(cluster.client.clone());
    classes.create(&PostParams::default(), &serde_json::from_value(class).expect("a class")).await.expect("created");
    cluster.create::<PersistentVolumeClaim>(claim("data", Some("late"))).await;
    cluster.told("WaitForFirstConsumer", "persistentvolume-controller").await;
    let mount =
        json!({"containers": [{"name": "c", "image": "i"}], "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
    cluster.create::<Pod>(json!({"metadata": {"name": "user"}, "spec": mount})).await;
    cluster.told("WaitForPodScheduled", "persistentvolume-controller").await;
}

/// The collector does not watch Events, so this owner is like one whose whole life fell into a gap of its watch.
#[tokio::test(start_paused = true)]
async fn dependents_of_an_unobserved_owner_are_collected() {
    use api::core::v1::Event;
    let cluster = cluster().await;
    let owner = cluster.create::<Event>(json!({"metadata": {"name": "owner"}, "involvedObject": {"namespace": "default"}})).await;
    let owners = json!([{"apiVersion": "events.k8s.io/v1", "kind": "Event", "name": "owner", "uid": owner.uid()}]);
    cluster.create::<ConfigMap>(json!({"metadata": {"name": "dependent", "ownerReferences": owners}})).await;
    let survives = async || {
        tokio::time::sleep(Duration::from_secs(40)).await;
        cluster.api::<ConfigMap>().get_opt("dependent").await.expect("a response").is_some()
    };
    assert!(survives().await);
    cluster.api::<Event>().delete("owner", &DeleteParams::default()).await.expect("the owner exists");
    assert!(!survives().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_goes_to_a_candidate_that_responds() {
    let cluster = cluster_with_gate(Some("CoordinatedLeaderElection"), async |_| {}).await;
    for (name, version) in [("dead_1", "1.35.0"), ("live_1", "1.36.0")] {
        let spec = json!({"leaseName": "app", "binaryVersion": version, "emulationVersion": version, "strategy": "OldestEmulationVersion"});
        cluster.create::<LeaseCandidate>(json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    wait_for("one is elected and the other deleted", async || {
        let renewal = Patch::Merge(json!({"spec": {"renewTime": api::meta::v1::MicroTime(base::clock::now())}}));
        cluster.api::<LeaseCandidate>().patch("live_1", &PatchParams::default(), &renewal).await.expect("renewed");
        let holder = cluster.api::<Lease>().get("app").await.ok().and_then(|lease| lease.spec?.holder_identity);
        holder.as_deref() == Some("live_1") && cluster.count::<LeaseCandidate>().await == 1
    })
    .await;
}
