//! What goes on behind the writer's back: saving the applied state, so that the log can be short, and removing what is compacted, in small steps.
//!
//! Only saved versions are swept, so the changes after the last save are always complete in the index. After each step it rests: whoever writes comes first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::checkpoint::{Checkpoint, Meta, Saved, View};
use crate::commit::sweep_step;
use crate::index::Item;
use crate::kv::{KvError, Revision};
use crate::planted::planted;
use crate::raft::journal::Marks;
use crate::shelf::Shelf;
use crate::stats::stats;
use crate::wal::Segments;
use crate::watch::Shared;

/// Versions collected under one read lock.
const COLLECT_BUDGET: usize = if cfg!(test) { 8 } else { 2048 };
/// A sweep rests this many times as long as it holds the state.
const SWEEP_REST: u32 = 3;
const MAX_REST: Duration = Duration::from_millis(200);
/// A failed save is tried again after this.
const RETRY: Duration = Duration::from_secs(5);

type Done = oneshot::Sender<Result<(), KvError>>;

#[derive(Default)]
struct Orders {
    save: SaveOrder,
    work: Work,
}

/// A save, and who waits for it. It is done in the midst of other work: while it is due the log grows, and memory with it.
#[derive(Default)]
struct SaveOrder {
    is_due: bool,
    waiting: Vec<Done>,
    views: Vec<oneshot::Sender<Result<View, KvError>>>,
}

#[derive(Default)]
struct Work {
    sweep: bool,
    waiting: Vec<Done>,
    close: Option<Option<Done>>,
}

/// Where the keeper finds what it should do next; orders that were not begun yet merge.
#[derive(Default)]
pub(crate) struct Mailbox {
    orders: Mutex<Orders>,
    changed: Condvar,
    store_bytes: AtomicU64,
    /// The disk is so full that the store must not grow.
    is_short: AtomicBool,
    /// The keeper begins nothing.
    is_held: AtomicBool,
}

/// The keeper does nothing while this lives.
pub(crate) struct Still<'a>(&'a Mailbox);

impl Drop for Still<'_> {
    fn drop(&mut self) {
        self.0.is_held.store(false, Ordering::Release);
        self.0.order(|_| ());
    }
}

impl Mailbox {
    fn order(&self, change: impl FnOnce(&mut Orders)) {
        change(&mut self.orders.lock());
        self.changed.notify_one();
    }

    pub fn order_checkpoint(&self) {
        self.order(|orders| orders.save.is_due = true);
    }

    /// Told when everything of now is saved.
    pub fn order_checkpoint_and_wait(&self) -> oneshot::Receiver<Result<(), KvError>> {
        let (done, answer) = oneshot::channel();
        self.order(|orders| {
            orders.save.is_due = true;
            orders.save.waiting.push(done);
        });
        answer
    }

    pub fn order_sweep(&self) {
        self.order(|orders| orders.work.sweep = true);
    }

    pub fn order_sweep_and_wait(&self) -> oneshot::Receiver<Result<(), KvError>> {
        let (done, answer) = oneshot::channel();
        self.order(|orders| {
            orders.work.sweep = true;
            orders.work.waiting.push(done);
        });
        answer
    }

    /// Everything as it is now, to be read at leisure.
    pub fn order_view(&self) -> oneshot::Receiver<Result<View, KvError>> {
        let (sender, view) = oneshot::channel();
        self.order(|orders| {
            orders.save.is_due = true;
            orders.save.views.push(sender);
        });
        view
    }

    /// The last order. `done` is told when everything is saved and the files are let go.
    pub fn order_close(&self, done: Option<Done>) {
        self.order(|orders| orders.work.close = Some(done));
    }

    /// Lets the keeper end what it does and begin nothing new: its lock is free for as long as the answer lives. Blocks until it is so.
    pub fn hold_still(&self, checkpointer: &Mutex<Checkpointer>) -> Still<'_> {
        self.is_held.store(true, Ordering::Release);
        self.order(|_| ());
        drop(checkpointer.lock());
        Still(self)
    }

    /// The keeper for its next work, as soon as nobody holds it still.
    fn lock<'a>(&self, checkpointer: &'a Mutex<Checkpointer>) -> MutexGuard<'a, Checkpointer> {
        loop {
            self.changed.wait_while(&mut self.orders.lock(), |_| self.is_held.load(Ordering::Acquire));
            let checkpointer = checkpointer.lock();
            // Who holds it still says so before taking the lock: it has it, or waits for it now.
            if !self.is_held.load(Ordering::Acquire) {
                return checkpointer;
            }
        }
    }

    /// What the saved versions take on the disk.
    pub fn store_bytes(&self) -> u64 {
        self.store_bytes.load(Ordering::Relaxed)
    }

    /// The log finds no room to grow; `unsaved`: what it holds could be saved, to make it shorter.
    pub fn run_short(&self, unsaved: bool) {
        if !self.is_short.swap(true, Ordering::Relaxed) || unsaved {
            self.order_checkpoint();
        }
    }

    /// Whether what makes the store bigger must be refused.
    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// The next work, as soon as there is any or a save is due.
    fn take(&self) -> Work {
        let mut orders = self.orders.lock();
        while !orders.save.is_due && !orders.work.sweep && orders.work.close.is_none() {
            if !self.is_short() {
                self.changed.wait(&mut orders);
            } else if self.changed.wait_for(&mut orders, RETRY).timed_out() {
                orders.save.is_due = true;
            }
        }
        std::mem::take(&mut orders.work)
    }

    fn take_save(&self) -> SaveOrder {
        std::mem::take(&mut self.orders.lock().save)
    }

    fn is_save_due(&self) -> bool {
        self.orders.lock().save.is_due
    }

    fn is_closing(&self) -> bool {
        self.orders.lock().work.close.is_some()
    }

    /// Rests, but not longer than until the store is closed.
    fn rest(&self, time: Duration) {
        let mut orders = self.orders.lock();
        let may_rest = |orders: &mut Orders| orders.work.close.is_none() && !self.is_held.load(Ordering::Acquire);
        if may_rest(&mut orders) {
            self.changed.wait_while_for(&mut orders, may_rest, time.min(MAX_REST));
        }
    }

    /// Waits before a second try, but not longer than until the store is closed.
    fn pause(&self) {
        let mut orders = self.orders.lock();
        if orders.work.close.is_none() {
            self.changed.wait_while_for(&mut orders, |orders| orders.work.close.is_none(), RETRY);
        }
    }
}

pub(crate) struct Checkpointer {
    pub mailbox: Arc<Mailbox>,
    pub shared: Arc<Shared>,
    pub checkpoint: Checkpoint,
    pub segments: Segments,
    /// What a member of a cluster still needs of its log.
    pub marks: Option<Arc<Marks>>,
    /// How far the last save is.
    pub saved: Meta,
    /// It was told that the disk is full.
    pub told_short: bool,
}

impl Checkpointer {
    /// Serves until the store is closed. `guard` is let go before the closing is reported.
    pub fn run<G>(checkpointer: Arc<Mutex<Self>>, mailbox: &Arc<Mailbox>, healthy: oneshot::Sender<()>, guard: G) {
        let (pace, shared) = (mailbox.clone(), checkpointer.lock().shared.clone());
        checkpointer.lock().checkpoint.pace = Box::new(move |took| {
            // Whoever writes comes first, but not so far that memory grows without end.
            if !shared.state.read().index.shelf.residents.is_behind() {
                pace.rest(took);
            }
        });
        checkpointer.lock().measure(mailbox);
        loop {
            let work = mailbox.take();
            let mut this = mailbox.lock(&checkpointer);
            let mut result = this.save_as_ordered();
            if work.sweep && result.is_ok() {
                result = this.sweep(&|took| mailbox.rest(took * SWEEP_REST));
            }
            this.measure(mailbox);
            drop(this);
            if let Err(error) = &result {
                tracing::warn!(%error, "the applied state could not be saved; nothing is lost, but the log grows until it can");
            }
            for done in work.waiting {
                let _ = done.send(result.clone());
            }
            if let Some(close) = work.close {
                drop((checkpointer, guard));
                if let Some(done) = close {
                    let _ = done.send(result);
                }
                let _ = healthy.send(());
                return;
            }
            if result.is_err() {
                mailbox.order(|again| (again.save.is_due, again.work.sweep) = (true, again.work.sweep || work.sweep));
                mailbox.pause();
            }
        }
    }

    /// Looks how full the disk is. One that was full must have room for a reserve and a file of the log before the store grows again.
    pub fn measure(&mut self, mailbox: &Mailbox) {
        let was_short = mailbox.is_short();
        let is_short = !self.checkpoint.has_reserve() || (was_short && !self.checkpoint.has_room());
        mailbox.is_short.store(is_short, Ordering::Relaxed);
        if is_short && !std::mem::replace(&mut self.told_short, is_short) {
            tracing::warn!("the disk is full: the datastore accepts only requests that free space");
        } else if !is_short && std::mem::take(&mut self.told_short) {
            tracing::info!("there is space on the disk again");
        }
        mailbox.store_bytes.store(self.checkpoint.size_bytes(), Ordering::Relaxed);
    }

    /// Saves, and tells those who wait for that.
    fn save_as_ordered(&mut self) -> Result<(), KvError> {
        let SaveOrder { waiting, views, .. } = self.mailbox.take_save();
        let result = self.save();
        let mailbox = self.mailbox.clone();
        self.measure(&mailbox);
        for view in views {
            let none = || KvError::Internal("nothing is saved".into());
            let _ = view.send(result.clone().and_then(|()| self.checkpoint.view().ok_or_else(none)));
        }
        for done in waiting {
            let _ = done.send(result.clone());
        }
        result
    }

    /// Saves what was applied since the last save and shortens the log.
    pub fn save(&mut self) -> Result<(), KvError> {
        let mut saved = {
            let state = self.shared.state.read();
            let meta = Meta {
                store: self.saved.store,
                applied_index: if planted!(SavedWithoutIndex) { self.saved.applied_index } else { state.applied_index },
                revision: state.revision,
                compact_revision: state.compact_revision,
            };
            Saved { meta, leases: state.leases.records(), extras: state.extras() }
        };
        // Without anybody waiting for it.
        saved.leases.sort_unstable_by_key(|lease| lease.id);
        let meta = saved.meta;
        if meta != self.saved || self.checkpoint.is_new() {
            if planted!(LogCutBeforeSave) {
                let _ = self.segments.remove_up_to(meta.applied_index);
            }
            let versions = self.collect(meta.revision - Revision::from(planted!(SavedAheadOfContent)));
            let began = base::clock::monotonic();
            self.checkpoint.save(saved, &versions)?;
            stats().saves.observe(began.elapsed());
            self.saved = meta;
            self.publish();
        }
        let cannot = |error: std::io::Error| KvError::Unavailable(format!("old log files cannot be removed: {error}"));
        let applied = self.saved.applied_index;
        self.segments.remove_up_to(self.marks.as_ref().map_or(applied, |marks| marks.removable(applied))).map_err(cannot)
    }

    fn collect(&self, last: Revision) -> Vec<Item> {
        let mut versions = Vec::new();
        let mut from = Some(self.saved.revision + 1);
        while let Some(revision) = from.filter(|revision| *revision <= last) {
            let state = self.shared.state.read();
            from = state.index.changes_from(revision, COLLECT_BUDGET, |version| {
                if version.mod_revision <= last {
                    versions.push(Item::of(version));
                }
                1
            });
        }
        versions
    }

    /// Shows readers where the values are now; what is saved need not stay in memory after that.
    fn publish(&self) {
        let segments = self.checkpoint.segments();
        let residents = self.shared.state.read().index.shelf.residents.clone();
        let mut shelf = Arc::new(Shelf::new(segments, residents.clone()));
        std::mem::swap(&mut self.shared.state.write().index.shelf, &mut shelf);
        // The old one may be the last to hold files that are removed: their space is freed without anybody waiting for the state.
        drop(shelf);
        residents.set_saved(self.saved.revision);
    }

    /// Removes what is compacted and saved, first from memory, then from the checkpoint. `rest` is called with the time that each step took. Saves that
    /// become due are done in between; when the store is closed the rest is left to its next life.
    pub fn sweep(&mut self, rest: &dyn Fn(Duration)) -> Result<(), KvError> {
        let mut removed = Vec::new();
        loop {
            let started = base::clock::monotonic();
            let more = sweep_step(&self.shared, self.saved.revision, &mut removed);
            let took = started.elapsed();
            if planted!(DeletedKeyVisible) {
                removed.retain(|version| version.is_deletion());
            }
            self.checkpoint.bury(&removed);
            removed.clear();
            if !more || self.mailbox.is_closing() {
                break;
            }
            rest(took);
            self.save_if_due()?;
        }
        self.checkpoint.settle()?;
        self.publish();
        while !self.mailbox.is_closing() && self.checkpoint.tidy()? {
            self.publish();
            self.save_if_due()?;
        }
        Ok(())
    }

    fn save_if_due(&mut self) -> Result<(), KvError> {
        if self.mailbox.is_save_due() { self.save_as_ordered() } else { Ok(()) }
    }
}
