//! Dispatches changes to watchers by topic. Each kubelet watches its own pods, Secrets and Node: it must neither wake for nor read the changes of
//! the others. Must not judge what a watch selects.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::entry::Entry;
use super::history::{Event, History, TooOld};
use super::index::NODE_NAME;

const BATCH: usize = 256;
/// A batch stays in memory until the client has read it.
const BATCH_BYTES: usize = 1 << 20;

/// Something that all objects of a selection have in common.
#[derive(Clone, Copy, Debug)]
pub enum Topic<'a> {
    All,
    Namespace(&'a str),
    /// `namespace/name`, or the name of a cluster-scoped object.
    Key(&'a str),
    /// In any namespace.
    Name(&'a str),
    Node(&'a str),
}

/// An entry's value for each kind of topic, in the order of `Topic::slot`.
const VALUES: [fn(&Entry) -> &str; 4] =
    [|entry| entry.namespace().unwrap_or_default(), |entry| &entry.key, Entry::name, |entry| entry.field(NODE_NAME).unwrap_or_default()];

impl<'a> Topic<'a> {
    fn slot(self) -> Option<(usize, &'a str)> {
        match self {
            Self::All => None,
            Self::Namespace(value) => Some((0, value)),
            Self::Key(value) => Some((1, value)),
            Self::Name(value) => Some((2, value)),
            Self::Node(value) => Some((3, value)),
        }
    }
}

/// Shared by the watchers of one topic.
pub(super) struct Feed {
    sender: watch::Sender<()>,
    positions: Mutex<Positions>,
}

/// Where a topic's events are in the history.
struct Positions {
    list: VecDeque<u64>,
    /// The list is complete from here on.
    since: u64,
}

impl Positions {
    fn trim(&mut self, history: &History) {
        while let Some(gone) = self.list.pop_front_if(|position| *position < history.first) {
            self.since = gone + 1;
        }
    }
}

/// One watcher's cursor.
pub struct Subscription {
    pub wake: watch::Receiver<()>,
    feed: Option<Arc<Feed>>,
    position: u64,
}

impl Subscription {
    /// Appends the next batch, and returns whether that is all.
    pub(super) fn read(&mut self, history: &History, out: &mut Vec<Arc<Event>>) -> Result<bool, TooOld> {
        let from = self.position;
        // A watcher that resumes from before its topic had a feed reads everything up to there.
        let own = self.feed.as_ref().map(|feed| feed.positions.lock()).filter(|own| own.since <= from);
        let positions: &mut dyn Iterator<Item = u64> = match &own {
            Some(own) => &mut own.list.range(own.list.partition_point(|position| *position < from)..).copied(),
            None => &mut (from..history.end()),
        };
        let mut bytes = 0;
        for position in positions {
            if out.len() >= BATCH || bytes >= BATCH_BYTES {
                self.position = position;
                return Ok(false);
            }
            let event = history.get(position)?;
            bytes += event.entry.json_len();
            out.push(event.clone());
        }
        self.position = history.end();
        Ok(true)
    }
}

/// The methods that take a `History` rely on the caller to hold its lock.
#[derive(Default)]
pub(super) struct Wakes {
    all: watch::Sender<()>,
    feeds: Mutex<[HashMap<String, Arc<Feed>>; VALUES.len()]>,
}

impl Wakes {
    /// The watchers of this topic and those of everything.
    pub fn count(&self, topic: Topic<'_>) -> usize {
        let own = topic.slot().and_then(|(slot, value)| self.feeds.lock()[slot].get(value).map(|feed| feed.sender.receiver_count()));
        self.all.receiver_count() + own.unwrap_or(0)
    }

    /// The same for the topic of a subscription.
    pub fn peers(&self, subscription: &Subscription) -> usize {
        self.all.receiver_count() + subscription.feed.as_ref().map_or(0, |feed| feed.sender.receiver_count())
    }

    /// Resolves at every change.
    pub fn any(&self) -> watch::Receiver<()> {
        self.all.subscribe()
    }

    pub fn subscribe(&self, topic: Topic<'_>, history: &History, position: u64) -> Subscription {
        let Some((slot, value)) = topic.slot() else { return Subscription { wake: self.any(), feed: None, position } };
        let positions = Mutex::new(Positions { list: VecDeque::new(), since: history.end() });
        let mut feeds = self.feeds.lock();
        let feed = feeds[slot].entry_ref(value).or_insert_with(|| Arc::new(Feed { sender: watch::Sender::default(), positions }));
        Subscription { wake: feed.sender.subscribe(), feed: Some(feed.clone()), position }
    }

    /// Files the events from position `from` on under their topics. The result is for `notify`, once the history is unlocked.
    pub fn record(&self, history: &History, from: u64) -> Vec<Arc<Feed>> {
        let (mut changed, feeds) = (Vec::new(), self.feeds.lock());
        for (value, feeds) in VALUES.iter().zip(&*feeds).filter(|(_, feeds)| !feeds.is_empty()) {
            for (position, event) in (from..).zip(history.events.range((from - history.first) as usize..)) {
                let now = value(&event.entry);
                let before = event.before.as_deref().map(value).filter(|before| *before != now);
                for feed in before.into_iter().chain([now]).filter_map(|value| feeds.get(value)) {
                    let mut positions = feed.positions.lock();
                    if positions.list.back().is_none_or(|last| *last < from) {
                        positions.trim(history);
                        changed.push(feed.clone());
                    }
                    positions.list.push_back(position);
                }
            }
        }
        changed
    }

    pub fn notify(&self, feeds: &[Arc<Feed>]) {
        self.all.send_replace(());
        feeds.iter().for_each(|feed| feed.sender.send_replace(()));
    }

    pub fn notify_all(&self) {
        let feeds: Vec<_> = self.feeds.lock().iter().flat_map(HashMap::values).cloned().collect();
        self.notify(&feeds);
    }

    /// Forgets the topics without watchers.
    pub fn trim(&self) {
        self.feeds.lock().iter_mut().for_each(|feeds| feeds.retain(|_, feed| feed.sender.receiver_count() > 0));
    }

    /// After the history was reset.
    pub fn reset(&self, history: &History) {
        for feed in self.feeds.lock().iter().flat_map(HashMap::values) {
            *feed.positions.lock() = Positions { list: VecDeque::new(), since: history.end() };
        }
    }
}
