//! Gets, lists and watches. Responses are checked outside the timed turns.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::{try_join, try_join_all};
use prost::Message;
use serde_json::json;

use super::client::{Client, JSON, MERGE, PROTOBUF, Request};
use super::measure::{Sample, Sides, TURNS, WORKERS, concurrently, send_all, timed};
use super::servers::Servers;
use super::{MEDIA, PODS, WIDGETS, objects};

const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const METADATA_PROTOBUF: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
const LISTERS: usize = 3;
const PAGE: usize = 500;
const WATCHERS: usize = 100;
const UPDATES: usize = 200;

fn contains(bytes: &[u8], text: &str) -> bool {
    memchr::memmem::find(bytes, text.as_bytes()).is_some()
}

/// From the start of a JSON response.
fn string_field(start: &[u8], name: &str) -> Option<String> {
    String::from_utf8_lossy(start).split('"').skip_while(|word| *word != name).nth(2).map(str::to_owned)
}

/// A protobuf envelope, list or object: each has its metadata in field 1 and its content in field 2.
#[derive(Message)]
struct Parts {
    #[prost(bytes, tag = "1")]
    first: Vec<u8>,
    #[prost(bytes, repeated, tag = "2")]
    second: Vec<Vec<u8>>,
}

#[derive(serde::Deserialize)]
struct List {
    #[serde(alias = "rows")]
    items: Vec<Box<serde_json::value::RawValue>>,
}

/// The list must have every object, in order.
fn check_list(body: &[u8], count: usize) -> Result<()> {
    let items = match body.strip_prefix(b"k8s\0") {
        Some(envelope) => Parts::decode(&Parts::decode(envelope)?.second.concat()[..])?.second,
        None => serde_json::from_slice::<List>(body)?.items.iter().map(|item| item.get().into()).collect(),
    };
    ensure!(items.len() == count, "the list has {} of {count} items", items.len());
    for (item, name) in items.iter().zip((0..count).map(objects::name).collect::<BTreeSet<_>>()) {
        ensure!(contains(item, &name) && contains(item, "f:image"), "the list lacks {name} or its managedFields");
    }
    Ok(())
}

/// Must run before any other read, which would fill the cache of encodings.
pub async fn lists(sides: &Sides, count: usize, turns: usize) -> Result<()> {
    let lists = [
        ("pods, protobuf", PODS, PROTOBUF, 5.0),
        ("pods, table", PODS, TABLE, 8.0),
        ("pods, metadata, protobuf", PODS, METADATA_PROTOBUF, 8.0),
        ("pods, metadata, JSON", PODS, METADATA, 8.0),
        ("pods, JSON", PODS, JSON, 8.0),
        ("custom resources", WIDGETS, JSON, 10.0),
    ];
    for (what, path, accept, goal) in lists {
        let request = Request::get(path, accept);
        if path == WIDGETS || !matches!(accept, JSON | METADATA) {
            let once =
                async |servers: &Servers, _| timed(servers, send_all(servers, LISTERS, &vec![request.clone(); servers.planes()])).await;
            sides.compare(&format!("first list: {what}"), 2.0, 1, once).await?;
        }
        let list = async |client: &Client, _| client.drain(&request).await.map(drop);
        sides.compare(&format!("list {what}"), goal, turns, async |servers, _| sides.repeat(servers, LISTERS, &list).await).await?;
        for servers in sides.both.iter().filter(|_| sides.selects(&format!("list {what}"))) {
            check_list(&servers.clients[0].bytes(&request).await?, count).context(what)?;
        }
    }
    compressed_lists(sides, count, turns).await?;
    let paged = async |client: &Client, _| pages(client, count).await;
    sides.compare("list pods, table, pages of 500", 8.0, turns, async |servers, _| sides.repeat(servers, LISTERS, &paged).await).await
}

async fn compressed_lists(sides: &Sides, count: usize, turns: usize) -> Result<()> {
    let list = async |client: &Client, _| {
        let start = client.drain(&Request::get(PODS, PROTOBUF).with("accept-encoding", "gzip")).await?;
        start.starts_with(b"\x1f\x8b").then_some(()).context("the list is not compressed")
    };
    let once = async |servers: &Servers| timed(servers, concurrently(servers, LISTERS, |at| at < servers.planes(), &list)).await;
    let first = "first gzip of pods, protobuf";
    sides.compare(first, 2.0, 1, async |servers, _| once(servers).await).await?;
    try_join_all(sides.both.iter().filter(|_| !sides.selects(first)).map(&once)).await?;
    sides.compare("list pods, protobuf, gzip", 6.0, turns, async |servers, _| sides.repeat(servers, LISTERS, &list).await).await?;
    let changes = Cell::new(0);
    let change = async |client: &Client, _| {
        // A prime stride scatters the changes over the list.
        let number = changes.replace(changes.get() + 1);
        let patch = json!({"metadata": {"annotations": {"change": number.to_string()}}});
        client.drain(&Request::patch(format!("{PODS}/{}", objects::name(number * 7919 % count)), MERGE, &patch)).await.map(drop)
    };
    let under_churn = async |servers: &Servers, _| {
        let (client, mut ticks) = (servers.connect(0).await?, tokio::time::interval(Duration::from_secs(100) / count as u32));
        let churn = async {
            loop {
                ticks.tick().await;
                change(&client, 0).await?;
            }
        };
        tokio::select! {
            sample = sides.repeat(servers, LISTERS, &list) => sample,
            failed = churn => failed,
        }
    };
    sides.compare("list with gzip, 1% change each second", 6.0, turns, under_churn).await?;
    let after_changes = async |servers: &Servers, _| {
        concurrently(servers, WORKERS, |at| at < count / 100, &change).await?;
        once(servers).await
    };
    sides.compare("list with gzip, 1% change between lists", 6.0, turns, after_changes).await
}

async fn pages(client: &Client, count: usize) -> Result<()> {
    let mut token = Some(String::new());
    for _ in 0..count.div_ceil(PAGE) {
        let path = format!("{PODS}?limit={PAGE}&continue={}", token.context("a page is missing")?);
        let start = client.drain(&Request::get(path, TABLE)).await?;
        token = string_field(&start, "continue");
    }
    ensure!(token.is_none(), "the list has too many pages");
    Ok(())
}

pub async fn streaming_lists(sides: &Sides, count: usize, turns: usize) -> Result<()> {
    let path = format!("{PODS}?watch=true&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan");
    for (name, media) in MEDIA {
        let list = async |client: &Client, _| {
            let (_, last) = client.open(&Request::get(&path, media)).await?.events(count + 1, media).await?;
            contains(&last, "k8s.io/initial-events-end").then_some(()).context("no bookmark follows the initial events")
        };
        sides
            .compare(&format!("streaming list, {name}"), 8.0, turns, async |servers, _| sides.repeat(servers, LISTERS, &list).await)
            .await?;
    }
    Ok(())
}

pub async fn gets(sides: &Sides, count: usize) -> Result<()> {
    for ((name, media), goal) in MEDIA.into_iter().zip([10.0, 8.0]) {
        let requests: Vec<_> = (0..count).map(|number| Request::get(format!("{PODS}/{}", objects::name(number)), media)).collect();
        let get = async |client: &Client, at: usize| client.drain(&requests[at % count]).await.map(drop);
        sides.compare(&format!("get a pod, {name}"), goal, TURNS, async |servers, _| sides.repeat(servers, WORKERS, &get).await).await?;
        for servers in &sides.both {
            ensure!(contains(&servers.clients[0].bytes(&requests[0]).await?, &objects::image(0, "sidecar")), "a pod lacks its image");
        }
    }
    Ok(())
}

pub async fn watches(sides: &Sides) -> Result<()> {
    for (name, media, is_http1, goal) in
        [("protobuf", PROTOBUF, false, 8.0), ("JSON", JSON, false, 8.0), ("JSON, HTTP/1.1", JSON, true, 5.0)]
    {
        let turn = async |servers: &Servers, turn: usize| fan_out(servers, media, is_http1, &format!("{name}-{turn}")).await;
        sides.compare(&format!("events to {WATCHERS} watchers, {name}"), goal, TURNS, turn).await?;
    }
    Ok(())
}

/// From the first patch until every watcher has every event. Each watcher has its own connection.
async fn fan_out(servers: &Servers, media: &'static str, is_http1: bool, mark: &str) -> Result<Sample> {
    let version_of = async |client: &Client, request: &Request| {
        anyhow::Ok(string_field(&client.drain(request).await?, "resourceVersion").context("no resourceVersion")?.parse::<u64>()?)
    };
    let clients = try_join_all((0..WATCHERS).filter(|_| !is_http1).map(|number| servers.connect(number))).await?;
    let watch = async |number: usize, from: u64| {
        let request = Request::get(format!("{PODS}?watch=true&resourceVersion={from}"), media);
        if is_http1 { servers.open_http1(number, &request).await } else { clients[number].open(&request).await }
    };
    let first = version_of(&servers.clients[0], &Request::get(format!("{PODS}?limit=1"), JSON)).await?;
    let mut watchers = try_join_all((0..WATCHERS).map(|number| watch(number, first))).await?;
    let (patch, versions) = (json!({"metadata": {"annotations": {"turn": mark}}}), RefCell::new(vec![first]));
    let update = async |client: &Client, at| {
        let request = Request::patch(format!("{PODS}/{}", objects::name(at)), MERGE, &patch);
        version_of(client, &request).await.map(|version| versions.borrow_mut().push(version))
    };
    // Upstream ends the watches that fall behind. They resume, as informers do.
    let finish = async |(number, (mut seen, mut last)): (usize, (usize, Vec<u8>))| {
        while seen < UPDATES {
            let from = versions.borrow()[seen];
            let more = watch(number, from).await?.events(UPDATES - seen, media).await?;
            (seen, last) = (seen + more.0, more.1);
        }
        (contains(&last, "MODIFIED") && contains(&last, mark)).then_some(()).context("a watcher got a wrong event")
    };
    let deliver = async {
        let events = try_join_all(watchers.iter_mut().map(|watcher| watcher.events(UPDATES, media)));
        let (_, received) = try_join(concurrently(servers, WORKERS, |at| at < UPDATES, update), events).await?;
        versions.borrow_mut().sort_unstable();
        try_join_all(received.into_iter().enumerate().map(finish)).await.map(|_| WATCHERS * UPDATES)
    };
    timed(servers, deliver).await
}
