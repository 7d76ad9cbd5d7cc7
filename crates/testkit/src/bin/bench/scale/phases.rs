//! What each phase does, and how it knows that the control plane has finished. Nothing here watches pods, which would cost as much as the work.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use testkit::wait;

use super::meter::Meter;
use super::probes::{AS_USER, MAPS, Metadata, Object, create, wait_for};
use super::workload::{App, Kind, Workload};
use crate::api::client::{Client, JSON, MERGE, PROTOBUF, Request};
use crate::api::measure::concurrently;

const NODES: &str = "/api/v1/nodes";
const NAMESPACES: &str = "/api/v1/namespaces";
/// Applications that are rolled out at once.
const WINDOW: usize = 48;
const FLOODERS: usize = 200;
const FLOOD: Duration = Duration::from_secs(10);

async fn poll(is_done: impl AsyncFn() -> Result<bool>) -> Result<()> {
    while !is_done().await? {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

impl Meter {
    fn client(&self) -> &Client {
        &self.servers.clients[0]
    }

    async fn each<T>(&self, items: &[T], work: impl AsyncFn(&Client, &T) -> Result<()>) -> Result<()> {
        concurrently(&self.servers, WINDOW, |at| at < items.len(), async |client, at| work(client, &items[at]).await).await.map(drop)
    }

    /// With a selector in `query`, at most 1.
    async fn count(&self, collection: &str, query: &str) -> Result<usize> {
        let list = self.client().json(&format!("{collection}?limit=1&{query}")).await?;
        Ok(list["items"].as_array().map_or(0, Vec::len) + list["metadata"]["remainingItemCount"].as_u64().unwrap_or(0) as usize)
    }

    /// `log` is that of nodes with their own connections.
    pub async fn register(&self, log: Option<&Path>) -> Result<()> {
        let nodes = self.nodes.get();
        poll(async || {
            self.done.set(self.count(NODES, "").await?.min(nodes));
            // A controller removes the taint of each new node.
            let last = self.client().json(&format!("{NODES}/hollow-{}", nodes - 1)).await;
            Ok(self.done.get() == nodes && last.is_ok_and(|node| node["spec"]["taints"].is_null()))
        })
        .await?;
        let Some(log) = log else { return Ok(()) };
        poll(async || Ok(std::fs::read_to_string(log)?.contains("all hollow nodes are connected"))).await?;
        // For the lists of the last ones.
        tokio::time::sleep(Duration::from_secs(3)).await;
        Ok(())
    }

    pub async fn configure(&self, workload: &Workload) -> Result<()> {
        self.each(&workload.namespaces, async |client, name| create(client, NAMESPACES, &json!({"metadata": {"name": name}})).await)
            .await?;
        self.each(&workload.apps, async |client, app| {
            create(client, &app.beside("configmaps"), &app.settings("data")).await?;
            create(client, &app.beside("secrets"), &app.settings("stringData")).await.map(|()| self.advance(2))
        })
        .await
    }

    /// At this generation or a later one.
    async fn ready(&self, client: &Client, app: &App, generation: u64) -> Result<()> {
        let is_ready = |object: &Object| app.is_ready(object.metadata.generation.max(generation), &object.status, self.nodes.get());
        wait_for(client, &app.collection(), &app.name, is_ready).await
    }

    pub async fn deploy(&self, apps: &[&App]) -> Result<()> {
        self.each(apps, async |client, app| {
            create(client, &app.collection(), &app.object()).await?;
            self.ready(client, app, 1).await.map(|()| self.advance(app.replicas))
        })
        .await
    }

    pub async fn expose(&self, apps: &[&App]) -> Result<()> {
        const SLICES: &str = "/apis/discovery.k8s.io/v1/endpointslices";
        let slices = self.count(SLICES, "").await? + apps.iter().map(|app| app.replicas.div_ceil(100)).sum::<usize>();
        self.each(apps, async |client, app| create(client, &app.beside("services"), &app.service()).await.map(|()| self.advance(1)))
            .await?;
        poll(async || Ok(self.count(SLICES, "").await? >= slices && self.count("/api/v1/endpoints", "").await? > apps.len())).await
    }

    pub async fn roll(&self, apps: &[&App]) -> Result<()> {
        let patch = json!({"spec": {"template": {"metadata": {"annotations": {"rolled": "true"}}}}});
        self.each(apps, async |client, app| {
            client.drain(&Request::patch(format!("{}/{}", app.collection(), app.name), MERGE, &patch)).await?;
            self.ready(client, app, 2).await.map(|()| self.advance(app.replicas))
        })
        .await
    }

    /// As client-go asks. Nothing has read the pods as protobuf before.
    pub async fn list(&self) -> Result<()> {
        let started = wait::now();
        self.client().drain(&Request::get("/api/v1/pods", PROTOBUF).with("accept-encoding", "gzip").with(AS_USER, "probe")).await?;
        crate::report("  first list of all pods", started.elapsed().as_secs_f64(), "s", 30.0, false);
        self.count("/api/v1/pods", "").await.map(|pods| self.advance(pods))
    }

    /// One user sends requests without a pause, and ignores refusals. Units are those that succeeded.
    async fn flood(&self, request: impl Fn(usize) -> Request) -> Result<()> {
        let send = async |client: &Client, at| {
            self.advance(client.drain(&request(at).with(AS_USER, "flood")).await.is_ok().into());
            Ok(())
        };
        tokio::time::timeout(FLOOD, concurrently(&self.servers, FLOODERS, |_| true, send)).await.unwrap_or(Ok(0)).map(drop)
    }

    pub async fn flood_lists(&self) -> Result<()> {
        self.flood(|at| {
            Request::get(["/api/v1/pods", "/api/v1/pods?labelSelector=app%3Dnone"][at % 2], JSON).with("accept-encoding", "gzip")
        })
        .await
    }

    /// Each write replaces a ConfigMap of 100 KB.
    pub async fn flood_writes(&self) -> Result<()> {
        let names: Vec<_> = (0..FLOODERS).map(|number| format!("flood-{number}")).collect();
        let data = json!({"large": "x".repeat(100_000)});
        self.each(&names, async |client, name| create(client, MAPS, &json!({"metadata": {"name": name}, "data": data})).await).await?;
        self.flood(|at| Request::patch(format!("{MAPS}/{}", names[at % FLOODERS]), MERGE, &json!({"data": {"at": at.to_string()}}))).await
    }

    /// Every tenth node stops. Once it is NotReady it is deleted, as a cloud controller would do, and its pods are replaced.
    pub async fn lose(&self, workload: &Workload) -> Result<()> {
        let lost: Vec<_> = (0..self.nodes.get()).step_by(10).map(|number| format!("hollow-{number}")).collect();
        self.nodes.set(self.nodes.get() - lost.len());
        let patch = json!({"metadata": {"annotations": {"hollow.oxikube.io/unreachable": "true"}}});
        self.each(&lost, async |client, node| client.drain(&Request::patch(format!("{NODES}/{node}"), MERGE, &patch)).await.map(drop))
            .await?;
        self.each(&lost, async |client, node| wait_for(client, NODES, node, |node| node.ready_condition()["status"] == "Unknown").await)
            .await?;
        self.each(&lost, async |client, node| client.drain(&Request::delete(format!("{NODES}/{node}"))).await.map(drop)).await?;
        for node in &lost {
            poll(async || Ok(self.count("/api/v1/pods", &format!("resourceVersion=0&fieldSelector=spec.nodeName%3D{node}")).await? == 0))
                .await?;
            self.advance(1);
        }
        self.each(&workload.apps, async |client, app| self.ready(client, app, 1).await).await
    }

    /// Ends when the controllers, the scheduler and the nodes work again.
    pub async fn recover(&self, workload: &Workload) -> Result<()> {
        let app = App { kind: Kind::Deployment, name: "restarted".into(), namespace: workload.namespaces[0].clone(), replicas: 1 };
        let proof = Workload { namespaces: Vec::new(), apps: vec![app] };
        self.configure(&proof).await?;
        self.deploy(&proof.of(Kind::Deployment)).await?;
        self.count("/api/v1/pods", "").await.map(|pods| self.done.set(pods))
    }

    /// A hollow node registers as Ready, so a later transition means that it was marked NotReady.
    pub async fn report_flapped(&self) -> Result<()> {
        #[derive(serde::Deserialize)]
        struct List {
            metadata: Metadata,
            items: Vec<Object>,
        }
        let (mut flapped, mut token) = (0, Some(String::new()));
        while let Some(from) = token {
            let request = Request::get(format!("{NODES}?labelSelector=hollow.oxikube.io/group&limit=2000&continue={from}"), JSON);
            let list: List = serde_json::from_slice(&self.client().bytes(&request).await?)?;
            for node in &list.items {
                let since = node.ready_condition()["lastTransitionTime"].as_str().context("a node has no Ready condition")?;
                flapped += u32::from(Some(since) > node.metadata.creation_timestamp.as_deref());
            }
            token = Some(list.metadata.r#continue).filter(|token| !token.is_empty());
        }
        crate::report("healthy nodes that were ever NotReady", flapped.into(), "", 0.0, false);
        Ok(())
    }

    pub async fn delete(&self, workload: &Workload) -> Result<()> {
        let (pods, others) = (self.count("/api/v1/pods", "").await?, self.count(NAMESPACES, "").await? - workload.namespaces.len());
        self.each(&workload.namespaces, async |client, name| {
            client.drain(&Request::delete(format!("{NAMESPACES}/{name}"))).await.map(drop)
        })
        .await?;
        poll(async || {
            self.done.set(pods.saturating_sub(self.count("/api/v1/pods", "").await?));
            Ok(self.count(NAMESPACES, "").await? == others)
        })
        .await
    }
}
