//! The API server and its datastore beside upstream's, under the requests that real clients send. docs/performance.md has the method.

pub mod client;
pub mod measure;
pub mod objects;
mod reads;
pub mod servers;

use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use serde_json::json;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost};

use self::client::{JSON, PROTOBUF, Request};
use self::measure::{Sides, TURNS, WORKERS, send_all, timed};
use self::servers::{Binaries, Servers, until};

const PODS: &str = "/api/v1/namespaces/bench/pods";
const WIDGETS: &str = "/apis/bench.example/v1/namespaces/bench/widgets";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const MEDIA: [(&str, &str); 2] = [("protobuf", PROTOBUF), ("JSON", JSON)];
/// Pods that server-side apply creates. The others are created as protobuf and as JSON in equal parts.
const APPLIED: usize = 900;
const SECRETS: usize = 600;
const LARGE_DEFINITIONS: usize = 103;

#[derive(Clone, Copy)]
enum Workload {
    Objects { count: usize, list_turns: usize },
    Definitions,
}

/// Name, title, control planes, workload.
const SCENARIOS: [(&str, &str, u16, Workload); 5] = [
    ("one", "one control plane, 3,000 pods", 1, Workload::Objects { count: 3000, list_turns: TURNS }),
    ("three", "three control planes, 3,000 pods", 3, Workload::Objects { count: 3000, list_turns: TURNS }),
    ("joined", "three control planes as `join` runs them, 3,000 pods", 3, Workload::Objects { count: 3000, list_turns: TURNS }),
    ("large", "one control plane, 30,000 pods", 1, Workload::Objects { count: 30_000, list_turns: 1 }),
    ("crds", "one control plane, 103 large CRDs", 1, Workload::Definitions),
];

#[derive(Clone, Parser)]
pub struct Options {
    /// Run only this scenario
    #[arg(value_parser = SCENARIOS.map(|scenario| scenario.0))]
    scenario: Option<String>,
    /// Measure only the lines that contain this text. Repeatable
    #[arg(long)]
    line: Vec<String>,
    /// `upstream`, or the path of another oxikube binary
    #[arg(long, default_value = "upstream")]
    peer: String,
    /// How long each turn of a repeated read lasts
    #[arg(long, default_value_t = 0.25)]
    turn_seconds: f64,
}

pub fn run(binary: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse_from(arguments);
    let Some(peer) = Binaries::of_peer(&options.peer)? else { return Ok(()) };
    let binaries = [Binaries::Oxikube(binary.into()), peer];
    for (name, title, planes, workload) in SCENARIOS.into_iter().filter(|one| options.scenario.as_ref().is_none_or(|only| only == one.0)) {
        println!("The API server beside {}: {title}", options.peer);
        let lans = Lans::new(1)?;
        let cluster = |side: u8| match &binaries[usize::from(side)] {
            Binaries::Oxikube(binary) if name == "joined" => joined(binary, &lans, 10 * (side + 1)),
            _ => Ok(Vec::new()),
        };
        let clusters = [cluster(0)?, cluster(1)?];
        let start = async |side: usize| match &clusters[side][..] {
            [] => Servers::start(&binaries[side], planes, [7000, 7100][side]).await,
            planes => Servers::of_cluster(planes).await,
        };
        on_host(&TestHost::on_lan("api", &lans, 0, 1)?, async || {
            let sides = Sides { both: [start(0).await?, start(1).await?], options: options.clone() };
            Sides::print_header();
            match workload {
                Workload::Objects { count, list_turns } => requests(&sides, count, list_turns).await,
                Workload::Definitions => definitions(&sides).await,
            }
        })?;
    }
    Ok(())
}

/// Runs `work` on one thread in the host's network namespace.
pub fn on_host<T: Send>(host: &TestHost, work: impl AsyncFnOnce() -> Result<T> + Send) -> Result<T> {
    host.enter(|| tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work()))
}

/// Three control-plane nodes, with the host numbers from `first` on.
fn joined(binary: &Path, lans: &Lans, first: u8) -> Result<Vec<Cluster>> {
    let plane = |number| Ok(Cluster::on(TestHost::on_lan("plane", lans, 0, number)?, binary));
    let planes = (first..first + 3).map(plane).collect::<Result<Vec<_>>>()?;
    let printed = planes[0].start(&[])?;
    let command = printed.lines().map(str::trim).rfind(|line| line.starts_with("oxikube join ")).context("up prints no join command")?;
    planes[1..].iter().zip(["two", "three"]).try_for_each(|(plane, name)| crate::machines::join(plane, command, name))?;
    Ok(planes)
}

async fn requests(sides: &Sides, count: usize, list_turns: usize) -> Result<()> {
    for servers in &sides.both {
        let create = async |path: &str, object: String| servers.clients[0].drain(&Request::post(path, JSON, object)).await;
        create("/api/v1/namespaces", json!({"metadata": {"name": "bench"}}).to_string()).await?;
        // A controller may have been faster. If it is missing, creating a pod fails.
        _ = create("/api/v1/namespaces/bench/serviceaccounts", json!({"metadata": {"name": "default"}}).to_string()).await;
        create(DEFINITIONS, objects::widget_definition().to_string()).await?;
    }
    create_pods(sides, count).await?;
    for client in sides.both.iter().flat_map(|servers| &servers.clients) {
        // Upstream delays creates while a CRD is new.
        until(async || client.drain(&Request::post(format!("{WIDGETS}?dryRun=All"), JSON, objects::widget(0).to_string())).await).await?;
    }
    writes(sides, "create a custom resource", 1.0, 0..count, |at| Request::post(WIDGETS, JSON, objects::widget(at).to_string())).await?;
    reads::lists(sides, count, list_turns).await?;
    reads::streaming_lists(sides, count, list_turns).await?;
    reads::gets(sides, count).await?;
    reads::watches(sides).await?;
    sides.compare_memory(8.0)?;
    let secrets = vec![Request::post("/api/v1/namespaces/bench/secrets", JSON, objects::large_secret().to_string()); SECRETS / TURNS];
    sides.compare("create a 100 KB Secret", 5.0, TURNS, async |servers, _| timed(servers, send_all(servers, WORKERS, &secrets)).await).await
}

async fn writes(sides: &Sides, what: &str, goal: f64, numbers: Range<usize>, request: impl Fn(usize) -> Request) -> Result<()> {
    let requests: Vec<_> = numbers.map(request).collect();
    // Other lines read the objects.
    for servers in sides.both.iter().filter(|_| !sides.selects(what)) {
        send_all(servers, WORKERS, &requests).await?;
    }
    let turns: Vec<_> = requests.chunks(requests.len().div_ceil(TURNS)).collect();
    sides.compare(what, goal, turns.len(), async |servers, turn| timed(servers, send_all(servers, WORKERS, turns[turn])).await).await
}

async fn create_pods(sides: &Sides, count: usize) -> Result<()> {
    let (middle, path) = (APPLIED.midpoint(count), |at| format!("{PODS}/{}", objects::name(at)));
    writes(sides, "create a pod, JSON", 8.0, middle..count, |at| Request::post(PODS, JSON, objects::pod(at).to_string())).await?;
    writes(sides, "create a pod, protobuf", 10.0, APPLIED..middle, |at| Request::post(PODS, PROTOBUF, objects::pod_protobuf(at))).await?;
    let apply = |at| Request::patch(format!("{}?fieldManager=bench", path(at)), "application/apply-patch+yaml", &objects::pod(at));
    let read = async |at| anyhow::Ok([sides.both[0].clients[0].json(&path(at)).await?, sides.both[1].clients[0].json(&path(at)).await?]);
    writes(sides, "server-side apply, new", 10.0, 0..APPLIED, apply).await?;
    let before = read(0).await?;
    writes(sides, "server-side apply, unchanged", 10.0, 0..APPLIED, apply).await?;
    ensure!(before == read(0).await?, "a repeated apply changed the pod");
    for at in [0, APPLIED, middle] {
        let pods = read(at).await?;
        for pointer in ["/metadata/managedFields/0/fieldsV1", "/spec/containers/1/env", "/spec/containers/1/readinessProbe"] {
            let [ours, theirs] = pods.each_ref().map(|pod| pod.pointer(pointer).map(ToString::to_string));
            ensure!(ours.is_some() && ours == theirs, "{pointer} of pod {at} is {ours:?}, but {theirs:?} on the peer");
        }
    }
    Ok(())
}

/// Each CRD is listed, as the garbage collector does, and its OpenAPI document is read, as kubectl does.
async fn definitions(sides: &Sides) -> Result<()> {
    let create = |number| Request::post(DEFINITIONS, JSON, objects::large_definition(number).to_string());
    let creates: Vec<_> = (0..LARGE_DEFINITIONS).map(create).collect();
    let install = async |servers: &Servers| {
        send_all(servers, 3, &creates).await?;
        for number in 0..LARGE_DEFINITIONS {
            for path in [format!("/apis/g{number}.example/v1/widgets"), format!("/openapi/v3/apis/g{number}.example/v1")] {
                until(async || servers.clients[0].drain(&Request::get(&path, JSON)).await).await?;
            }
        }
        Ok(LARGE_DEFINITIONS)
    };
    sides.compare("install a large CRD", 1.0, 1, async |servers, _| timed(servers, install(servers)).await).await?;
    sides.compare_memory(8.0)
}
