//! Finds the entries of a collection. A client's search proceeds in steps, so that it holds neither the lock nor a thread for long, and the history
//! undoes what changed meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Collection;
use crate::cache::{Entry, EventKind, Topic};

/// Entries that are examined before other tasks run.
const STEP: usize = if cfg!(test) { 4 } else { 2048 };

pub struct Search<'a> {
    /// `namespace/`, or empty.
    pub prefix: &'a str,
    /// The first key.
    pub start: &'a str,
    pub topic: Topic<'a>,
    /// Must reject what is outside the topic.
    pub keep: &'a (dyn Fn(&Entry) -> bool + Sync),
    pub limit: usize,
}

impl Search<'_> {
    pub const ALL: Search<'static> = Search { prefix: "", start: "", topic: Topic::All, keep: &|_| true, limit: usize::MAX };
}

pub struct Page {
    pub entries: Vec<Arc<Entry>>,
    pub has_more: bool,
    pub revision: i64,
    /// The time that the search ran, without its pauses.
    pub busy: Duration,
}

impl Page {
    fn of(mut entries: Vec<Arc<Entry>>, limit: usize, revision: i64, busy: Duration) -> Self {
        let has_more = entries.len() > limit;
        entries.truncate(limit);
        Self { entries, has_more, revision, busy }
    }
}

fn is_within(entry: &Entry, prefix: &str, start: &str) -> bool {
    *entry.key >= *start && entry.key.starts_with(prefix)
}

impl Collection {
    /// Appends the candidates that `keep` accepts, until there is one more than `limit`.
    fn select<'e>(
        &self,
        candidates: impl Iterator<Item = &'e Arc<Entry>>,
        mut keep: impl FnMut(&Entry) -> bool,
        limit: usize,
        found: &mut Vec<Arc<Entry>>,
    ) {
        let (mut visited, wanted) = (0, limit.saturating_add(1) - found.len());
        found.extend(candidates.inspect(|_| visited += 1).filter(|entry| keep(entry)).take(wanted).cloned());
        if visited > 0 {
            self.visited.fetch_add(visited, Ordering::Relaxed);
        }
    }

    /// Entries whose key begins with `prefix`, in order from `start` on, and whether more follow. Runs without a pause.
    pub fn list(&self, prefix: &str, start: &str, keep: impl FnMut(&Entry) -> bool, limit: usize) -> (Vec<Arc<Entry>>, bool) {
        let mut found = Vec::new();
        self.select(self.state.read().entries.range(prefix, start, Topic::All), keep, limit, &mut found);
        let page = Page::of(found, limit, 0, Duration::ZERO);
        (page.entries, page.has_more)
    }

    /// The entries with this value in the secondary index.
    pub fn indexed(&self, value: &str) -> Vec<Arc<Entry>> {
        let found = self.state.read().entries.indexed(value);
        self.visited.fetch_add(found.len() as u64, Ordering::Relaxed);
        found
    }

    /// The current entries. `reached` is the revision that the cache had before the call.
    pub async fn search(&self, reached: i64, search: &Search<'_>) -> Page {
        if let Some(page) = self.search_at(reached.max(self.changed()), search).await {
            return page;
        }
        // Writers have outrun the history.
        let (began, state, mut found) = (base::clock::monotonic(), self.state.read(), Vec::new());
        self.select(state.entries.range(search.prefix, search.start, search.topic), search.keep, search.limit, &mut found);
        Page::of(found, search.limit, reached.max(self.changed()).max(state.history.floor), began.elapsed())
    }

    /// The entries at a revision that the cache has reached. `None`: the history is too short.
    pub async fn search_at(&self, revision: i64, search: &Search<'_>) -> Option<Page> {
        let (mut found, mut start, mut busy) = (Vec::new(), Box::from(search.start), Duration::ZERO);
        loop {
            let began = base::clock::monotonic();
            let next = self.step(revision, search, &start, &mut found);
            busy += began.elapsed();
            let Some(next) = next else { break };
            start = next;
            tokio::task::yield_now().await;
        }
        let state = self.state.read();
        let replaced = state.history.after(revision)?.filter_map(|event| event.before.as_ref());
        let replaced = replaced.filter(|old| old.revision <= revision && is_within(old, search.prefix, search.start));
        let on_page = |old: &Entry| found.get(search.limit).is_none_or(|beyond| old.key < beyond.key);
        let replaced = replaced.filter(|old| on_page(old) && (search.keep)(old)).cloned().collect();
        drop(state);
        Some(Page::of(merge(found, replaced), search.limit, revision, busy))
    }

    /// Returns the key of the next step.
    fn step(&self, revision: i64, search: &Search<'_>, start: &str, found: &mut Vec<Arc<Entry>>) -> Option<Box<str>> {
        let state = self.state.read();
        let mut candidates = state.entries.range(search.prefix, start, search.topic);
        self.select(candidates.by_ref().take(STEP), |entry| entry.revision <= revision && (search.keep)(entry), search.limit, found);
        candidates.next().filter(|_| found.len() <= search.limit && revision >= state.history.floor).map(|next| next.key.clone())
    }

    /// How many entries had the prefix at a revision, from `start` on.
    pub fn count_at(&self, revision: i64, prefix: &str, start: &str) -> Option<usize> {
        let state = self.state.read();
        let mut count = state.entries.size().0;
        if !(prefix.is_empty() && start.is_empty()) {
            count = state.entries.range(prefix, start, Topic::All).count();
            self.visited.fetch_add(count as u64, Ordering::Relaxed);
        }
        let later = state.history.after(revision)?.filter(|event| is_within(&event.entry, prefix, start));
        Some(later.fold(count, |count, event| match event.kind {
            EventKind::Added => count - 1,
            EventKind::Modified => count,
            EventKind::Deleted => count + 1,
        }))
    }
}

/// Adds a few entries to many sorted ones. One that changed after it was found is in both.
fn merge(sorted: Vec<Arc<Entry>>, mut others: Vec<Arc<Entry>>) -> Vec<Arc<Entry>> {
    if others.is_empty() {
        return sorted;
    }
    others.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    let (mut merged, mut rest) = (Vec::with_capacity(sorted.len() + others.len()), sorted.into_iter());
    for other in others {
        if let Err(before) = rest.as_slice().binary_search_by(|entry| entry.key.cmp(&other.key)) {
            merged.extend(rest.by_ref().take(before).chain([other]));
        }
    }
    merged.extend(rest);
    merged
}
