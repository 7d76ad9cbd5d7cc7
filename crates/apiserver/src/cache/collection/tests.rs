//! History, dispatch and searches of a collection.

use std::time::Duration;

use futures::FutureExt;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::cache::history::{MAX_AGE, MIN_EVENTS};
use crate::transport::negotiate::{Include, Media, Shape};

const JSON: (u64, Form) = (0, (EventKind::Modified, Shape::Object, Media::Json, false));

fn pods() -> Collection {
    Collection::new(kinds::find("", "v1", "pods").unwrap().into())
}

fn put(pods: &Collection, key: &str, node: &str, revision: i64) {
    let value = Bytes::from(format!(r#"{{"metadata":{{}},"spec":{{"nodeName":{node:?}}}}}"#));
    pods.apply(vec![Change::Put(pods.entry(key, revision, value).unwrap())]);
}

fn drain(pods: &Collection, subscription: &mut Subscription) -> Result<Vec<Arc<Event>>, TooOld> {
    let (mut all, mut batch) = (Vec::new(), Vec::new());
    while !pods.read(subscription, &mut batch)? {
        all.append(&mut batch);
    }
    Ok([all, batch].concat())
}

fn after(pods: &Collection, revision: i64) -> Result<Vec<Arc<Event>>, TooOld> {
    drain(pods, &mut pods.watch(Topic::All, revision)?)
}

fn oldest(pods: &Collection) -> i64 {
    after(pods, -1).err().unwrap().oldest
}

fn revisions(entries: &[Arc<Entry>]) -> Vec<i64> {
    entries.iter().map(|entry| entry.revision).collect()
}

#[tokio::test]
async fn log_gives_changes_in_order() {
    let pods = pods();
    pods.reset(vec![], 5);
    put(&pods, "a/x", "", 6);
    put(&pods, "a/x", "", 8);
    pods.apply(vec![Change::Delete { key: "a/x".into(), revision: 9 }]);
    let seen = |from| after(&pods, from).map(|events| events.iter().map(|event| (event.kind, event.revision())).collect::<Vec<_>>());
    assert_eq!(seen(5).unwrap(), [(EventKind::Added, 6), (EventKind::Modified, 8), (EventKind::Deleted, 9)]);
    assert_eq!(seen(6).unwrap(), [(EventKind::Modified, 8), (EventKind::Deleted, 9)]);
    assert_eq!((seen(9), seen(4)), (Ok(vec![]), Err(TooOld { oldest: 5 })));
}

#[tokio::test]
async fn each_resource_and_form_has_its_own_frames() {
    let pods = pods();
    put(&pods, "a/x", "", 1);
    let (event, (kind, shape, media, _)) = (&after(&pods, 0).unwrap()[0], JSON.1);
    let forms = [
        JSON,
        (1, JSON.1),
        (0, (EventKind::Added, shape, media, false)),
        (0, (kind, Shape::Table(Include::None), media, false)),
        (0, (kind, Shape::Table(Include::Object), media, false)),
        (0, (kind, shape, Media::Protobuf, false)),
        (0, (kind, shape, media, true)),
    ];
    let made = forms.map(|form| pods.frame::<()>(event, form, 0, || Ok(format!("{form:?}").into())).unwrap());
    assert_eq!(made, forms.map(|form| Bytes::from(format!("{form:?}"))));
    assert_eq!(forms.map(|form| pods.frame(event, form, 0, || Err(())).unwrap()), made);
}

#[tokio::test]
async fn a_late_watcher_leaves_few_frames_behind() {
    let pods = pods();
    (1..=2 * FRAMES as i64).for_each(|revision| put(&pods, "a/x", "", revision));
    let events = after(&pods, 0).unwrap();
    let kept = || events.iter().filter(|event| pods.frame(event, JSON, 0, || Err(())).is_ok()).count();
    for (frame, expected) in [(Bytes::new(), FRAMES), (Bytes::from(vec![0; 1 << 20]), 32)] {
        events.iter().for_each(|event| drop(pods.frame::<()>(event, JSON, 0, || Ok(frame.clone()))));
        assert_eq!(kept(), expected);
        pods.trim();
        assert_eq!(kept(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn history_is_bounded_by_age_and_grows_with_the_collection() {
    let burst = 34_000;
    for (objects, at_first, later) in [(1, 32 << 10, 8 << 10), (20_000, burst, 10_000)] {
        let pods = pods();
        (1..=burst).for_each(|revision| put(&pods, &format!("a/{}", revision % objects), "", revision));
        for (seconds, kept) in [(9, at_first), (60, later), (60, MIN_EVENTS as i64)] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            pods.trim();
            assert_eq!(burst - oldest(&pods), kept);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn history_is_bounded_by_memory() {
    let pods = pods();
    let large = pods.entry("a/x", 0, format!(r#"{{"metadata":{{}},"x":"{}"}}"#, "x".repeat(1 << 20)).into()).unwrap();
    (1..=200).for_each(|revision| pods.apply(vec![Change::Put(large.at(revision))]));
    assert_eq!(200 - oldest(&pods), 64);
}

#[tokio::test]
async fn a_watcher_reads_only_its_topic() {
    let pods = pods();
    let topics = [Topic::Node("x"), Topic::Node(""), Topic::Key("a/p"), Topic::Name("p"), Topic::Namespace("b"), Topic::All];
    let mut watchers = topics.map(|topic| pods.watch(topic, 0).unwrap());
    let mut check = |expected: [usize; 6]| {
        assert_eq!(watchers.each_mut().map(|watcher| watcher.wake.borrow_and_update().has_changed()), expected.map(|count| count > 0));
        assert_eq!(watchers.each_mut().map(|watcher| drain(&pods, watcher).unwrap().len()), expected);
    };
    put(&pods, "a/p", "", 1);
    check([0, 1, 1, 1, 0, 1]);
    put(&pods, "a/p", "x", 2);
    check([1, 1, 1, 1, 0, 1]);
    (3..603).for_each(|revision| put(&pods, "b/p", "y", revision));
    check([0, 0, 0, 600, 600, 600]);
    pods.apply(vec![Change::Delete { key: "a/p".into(), revision: 603 }]);
    pods.trim();
    check([1, 0, 1, 1, 0, 1]);
    assert!(drain(&pods, &mut pods.watch(Topic::Node("y"), 0).unwrap()).unwrap().len() >= 600, "a new topic has the past too");
}

#[tokio::test(start_paused = true)]
async fn a_watcher_expires_only_if_it_missed_something() {
    let pods = pods();
    let [mut idle, mut slow, mut slower] = ["idle", "x", "x"].map(|node| pods.watch(Topic::Node(node), 0).unwrap());
    put(&pods, "a/p", "x", 1);
    (2..400).for_each(|revision| put(&pods, "a/q", "y", revision));
    tokio::time::advance(MAX_AGE).await;
    pods.trim();
    assert!(drain(&pods, &mut slow).is_err());
    put(&pods, "a/p", "idle", 400);
    assert!(drain(&pods, &mut slower).is_err());
    assert_eq!(drain(&pods, &mut idle).unwrap().len(), 1);
    pods.reset(Vec::new(), 400);
    assert!(drain(&pods, &mut idle).is_err());
}

fn random_key(random: &mut StdRng) -> String {
    format!("{}/{}", ["a", "a-b", "a0"][random.random_range(0..3)], random.random_range(0..9))
}

#[tokio::test(start_paused = true)]
async fn a_search_sees_one_revision_whatever_is_written_between_its_steps() {
    let (pods, mut random, mut revision, mut pauses) = (pods(), StdRng::seed_from_u64(1), 0, 0);
    let mut write = |random: &mut StdRng| {
        revision += 1;
        match random.random_range(0..4) {
            0 => pods.apply(vec![Change::Delete { key: random_key(random).into(), revision }]),
            node => put(&pods, &random_key(random), ["", "x", "x", "y"][node], revision),
        }
        revision
    };
    let keep = |entry: &Entry| entry.field("spec.nodeName") == Some("x");
    for round in 0..600 {
        let (at, start) = (write(&mut random), if round % 3 == 0 { random_key(&mut random) } else { String::new() });
        let (prefix, topic) = (["", "a/"][random.random_range(0..2)], [Topic::All, Topic::Node("x")][round % 2]);
        let search = Search { prefix, start: &start, topic, keep: &keep, limit: random.random_range(1..16) };
        let (expected, has_more) = pods.list("", &start, |entry| entry.key.starts_with(prefix) && keep(entry), search.limit);
        let count = pods.list(prefix, &start, |_| true, usize::MAX).0.len();
        let mut searching = std::pin::pin!(pods.search_at(at, &search));
        let page = loop {
            (0..3).for_each(|_| _ = write(&mut random));
            match searching.as_mut().now_or_never() {
                Some(page) => break page.unwrap(),
                None => pauses += 1,
            }
        };
        assert_eq!((revisions(&page.entries), page.has_more), (revisions(&expected), has_more));
        assert_eq!(pods.count_at(at, prefix, &start), Some(count));
    }
    assert!(pauses > 300, "{pauses}");
    pods.reset(Vec::new(), 50_000);
    assert!(pods.search_at(49_999, &Search::ALL).await.is_none());
    assert_eq!(pods.search(49_999, &Search::ALL).await.revision, 50_000);
}
