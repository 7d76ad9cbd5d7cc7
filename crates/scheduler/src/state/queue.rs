//! The queue of pods without a node: active, backing off, unschedulable, gated (pkg/scheduler/backend/queue/scheduling_queue.go).

use std::cmp::{Ordering, Reverse};
use std::collections::{BinaryHeap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::pod::PodInfo;

/// Stands for the plugin of a pod that no plugin rejected: any event may help it.
const NOBODY: &str = "";

/// A pod on its way through the queue.
#[derive(Clone, Debug)]
pub struct QueuedPod {
    pub pod: Arc<PodInfo>,
    /// When it first came.
    pub since: Instant,
    /// When it came again after the last attempt: it does not get ahead of others by failing.
    again: Instant,
    pub attempts: u32,
    /// When the last attempt began.
    pub tried: Instant,
    /// Plugins that rejected it at the last attempt; only what they wait for wakes it.
    pub rejected_by: Vec<&'static str>,
}

impl QueuedPod {
    pub fn new(pod: Arc<PodInfo>, now: Instant) -> Self {
        Self { pod, since: now, again: now, attempts: 0, tried: now, rejected_by: Vec::new() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubQueue {
    Active,
    Backoff(Instant),
    /// Something went wrong at the last attempt: it is not tried earlier, even if nobody else wants to be.
    Paused(Instant),
    Unschedulable(Instant),
    /// A scheduling gate holds it.
    Gated,
}

struct Entry {
    queued: QueuedPod,
    place: SubQueue,
    /// Tells live heap items from those that were overtaken.
    turn: u64,
    /// Others are being driven away for it. Says whether an event came meanwhile that may help.
    held: Option<bool>,
}

/// Higher priority first, then the older one (plugin PrioritySort).
#[derive(PartialEq, Eq)]
struct Turn {
    priority: i32,
    since: Reverse<Instant>,
    turn: u64,
    uid: String,
}

impl Ord for Turn {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.priority, self.since, Reverse(self.turn)).cmp(&(other.priority, other.since, Reverse(other.turn)))
    }
}

impl PartialOrd for Turn {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

pub struct Queue {
    pods: HashMap<String, Entry>,
    active: BinaryHeap<Turn>,
    /// When places are left by time alone, with the turn and the uid.
    timers: BinaryHeap<Reverse<(Instant, u64, String)>>,
    /// Those in `Backoff`, which are tried before their time while nobody is active (KEP-5142).
    early: BinaryHeap<Reverse<(Instant, u64, String)>>,
    /// Feature gate SchedulerPopFromBackoffQ.
    pub is_eager: bool,
    /// The unschedulable pods by the plugins that rejected them.
    waiting: HashMap<&'static str, HashSet<String>>,
    initial_backoff: Duration,
    max_backoff: Duration,
    /// How long an unschedulable pod waits at the most before it is tried anyway.
    pub max_unschedulable: Duration,
    turns: u64,
    /// Pods that entered a queue, by event and queue.
    pub incoming: HashMap<(&'static str, &'static str), u64>,
}

/// How many pods wait where, for the metric scheduler_pending_pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    pub active: usize,
    pub backoff: usize,
    pub unschedulable: usize,
    pub gated: usize,
}

impl Queue {
    pub fn new(initial_backoff: Duration, max_backoff: Duration) -> Self {
        Self {
            pods: HashMap::new(),
            active: BinaryHeap::new(),
            timers: BinaryHeap::new(),
            early: BinaryHeap::new(),
            is_eager: true,
            waiting: HashMap::new(),
            initial_backoff,
            max_backoff,
            max_unschedulable: Duration::from_secs(300),
            turns: 0,
            incoming: HashMap::new(),
        }
    }

    fn count(&mut self, event: &'static str, place: SubQueue) {
        let queue = match place {
            SubQueue::Active => "active",
            SubQueue::Backoff(_) | SubQueue::Paused(_) => "backoff",
            SubQueue::Unschedulable(_) | SubQueue::Gated => "unschedulable",
        };
        *self.incoming.entry((event, queue)).or_default() += 1;
    }

    fn put(&mut self, queued: QueuedPod, place: SubQueue, held: Option<bool>) {
        self.turns += 1;
        let (uid, turn) = (queued.pod.uid.clone(), self.turns);
        if place == SubQueue::Active {
            self.active.push(Turn { priority: queued.pod.priority, since: Reverse(queued.again), turn, uid: uid.clone() });
        }
        if let Some(due) = self.due(place) {
            self.timers.push(Reverse((due, turn, uid.clone())));
        }
        if let SubQueue::Backoff(until) = place
            && self.is_eager
        {
            self.early.push(Reverse((until, turn, uid.clone())));
        }
        if let SubQueue::Unschedulable(_) = place {
            for plugin in plugins(&queued) {
                self.waiting.entry(plugin).or_default().insert(uid.clone());
            }
        }
        self.pods.insert(uid, Entry { queued, place, turn, held });
    }

    /// When a place is left by time alone.
    fn due(&self, place: SubQueue) -> Option<Instant> {
        match place {
            SubQueue::Backoff(until) | SubQueue::Paused(until) => Some(until),
            SubQueue::Unschedulable(since) => Some(since + self.max_unschedulable),
            SubQueue::Active | SubQueue::Gated => None,
        }
    }

    fn take(&mut self, uid: &str) -> Option<Entry> {
        let entry = self.pods.remove(uid)?;
        if self.pods.is_empty() {
            // After a burst.
            self.pods.shrink_to(1024);
        }
        if let SubQueue::Unschedulable(_) = entry.place {
            for plugin in plugins(&entry.queued) {
                if let Some(pods) = self.waiting.get_mut(plugin) {
                    pods.remove(uid);
                }
            }
        }
        Some(entry)
    }

    /// A new pod. `gated`: a PreEnqueue plugin holds it back.
    pub fn add(&mut self, pod: Arc<PodInfo>, gated: bool, now: Instant) {
        let place = if gated { SubQueue::Gated } else { SubQueue::Active };
        self.count("UnschedulablePodAdd", place);
        self.put(QueuedPod::new(pod, now), place, None);
    }

    /// The pod changed: new facts, same history. A change of the pod itself may make it schedulable, so it is tried again.
    pub fn update(&mut self, pod: Arc<PodInfo>, gated: bool, retry: bool, now: Instant) {
        let Some(entry) = self.take(&pod.uid) else {
            return self.add(pod, gated, now);
        };
        let place = match (gated, entry.place) {
            (true, _) => SubQueue::Gated,
            (false, SubQueue::Gated) => SubQueue::Active,
            (false, SubQueue::Unschedulable(_)) if retry && entry.held.is_none() => self.after_backoff(&entry.queued, now),
            (false, place) => place,
        };
        if place != entry.place {
            self.count("UnschedulablePodUpdate", place);
        }
        self.put(QueuedPod { pod, ..entry.queued }, place, entry.held);
    }

    pub fn remove(&mut self, uid: &str) {
        self.take(uid);
    }

    /// As `remove`, with the newest that is known of the pod.
    pub fn take_out(&mut self, uid: &str) -> Option<QueuedPod> {
        self.take(uid).map(|entry| entry.queued)
    }

    /// Takes out all of them that may be tried, whether it is their time or not. `None`: others are being driven away for one, and all stay.
    pub fn take_together(&mut self, uids: &[String], now: Instant) -> Option<Vec<QueuedPod>> {
        let waits = |uid: &&String| self.pods.get(*uid).is_some_and(|entry| entry.place != SubQueue::Gated);
        let uids: Vec<&String> = uids.iter().filter(waits).collect();
        if uids.iter().any(|uid| self.pods[*uid].held.is_some()) {
            return None;
        }
        let taken = uids.into_iter().filter_map(|uid| self.take(uid));
        Some(taken.map(|entry| QueuedPod { attempts: entry.queued.attempts + 1, tried: now, ..entry.queued }).collect())
    }

    pub fn get(&self, uid: &str) -> Option<&Arc<PodInfo>> {
        self.pods.get(uid).map(|entry| &entry.queued.pod)
    }

    /// The next pod to place; it leaves the queue.
    pub fn pop(&mut self, now: Instant) -> Option<QueuedPod> {
        self.wake_due(now);
        let mut entry = self.next_active().or_else(|| self.next_early())?;
        entry.queued.attempts += 1;
        entry.queued.tried = now;
        Some(entry.queued)
    }

    fn take_live(&mut self, uid: &str, turn: u64) -> Option<Entry> {
        self.pods.get(uid).filter(|entry| entry.turn == turn)?;
        self.take(uid)
    }

    fn next_active(&mut self) -> Option<Entry> {
        while let Some(next) = self.active.pop() {
            if let Some(entry) = self.take_live(&next.uid, next.turn) {
                return Some(entry);
            }
        }
        None
    }

    fn next_early(&mut self) -> Option<Entry> {
        while let Some(Reverse((_, turn, uid))) = self.early.pop() {
            if let Some(entry) = self.take_live(&uid, turn) {
                return Some(entry);
            }
        }
        None
    }

    /// When `pop` is worth asking again without any event; may be too early, never too late.
    pub fn next_due(&self) -> Option<Instant> {
        self.timers.peek().map(|Reverse((due, ..))| *due)
    }

    fn wake_due(&mut self, now: Instant) {
        while self.next_due().is_some_and(|due| due <= now) {
            let Some(Reverse((_, turn, uid))) = self.timers.pop() else { return };
            if self.pods.get(&uid).is_some_and(|entry| entry.turn == turn)
                && let Some(entry) = self.take(&uid)
            {
                let event = if matches!(entry.place, SubQueue::Unschedulable(_)) { "UnschedulableTimeout" } else { "BackoffComplete" };
                self.count(event, SubQueue::Active);
                self.put(entry.queued, SubQueue::Active, None);
            }
        }
        while self.early.peek().is_some_and(|Reverse((due, ..))| *due <= now) {
            self.early.pop();
        }
    }

    /// No node takes it: it waits for an event that helps one of `rejected_by`. `held`: it waits for `release` before that.
    pub fn put_unschedulable(&mut self, mut queued: QueuedPod, rejected_by: Vec<&'static str>, held: bool, now: Instant) {
        queued.rejected_by = rejected_by;
        queued.again = now;
        self.count("ScheduleAttemptFailure", SubQueue::Unschedulable(now));
        self.put(queued, SubQueue::Unschedulable(now), held.then_some(false));
    }

    /// An error came between: it is tried again after its backoff.
    pub fn put_back(&mut self, mut queued: QueuedPod, now: Instant) {
        queued.again = now;
        let place = match self.after_backoff(&queued, now) {
            SubQueue::Backoff(until) => SubQueue::Paused(until),
            place => place,
        };
        self.count("ScheduleAttemptFailure", place);
        self.put(queued, place, None);
    }

    /// Whether an event may help anybody.
    pub fn somebody_waits(&self) -> bool {
        self.waiting.values().any(|pods| !pods.is_empty())
    }

    /// Wakes the unschedulable pods for which `helps(pod, plugin)` says that something changed for the better. `plugins` are those that the event may
    /// interest at all. Returns how many.
    pub fn wake(&mut self, now: Instant, event: &'static str, plugins: &[&'static str], helps: impl Fn(&PodInfo, &str) -> bool) -> usize {
        let mut woken: Vec<String> = Vec::new();
        for plugin in plugins.iter().copied().chain([NOBODY]) {
            let waiting = self.waiting.get(plugin).into_iter().flatten();
            let helped = |uid: &&String| plugin == NOBODY || self.pods.get(*uid).is_some_and(|entry| helps(&entry.queued.pod, plugin));
            woken.extend(waiting.filter(helped).cloned());
        }
        woken.into_iter().filter(|uid| self.retry_after(event, uid, now)).count()
    }

    /// Ends the waiting of an unschedulable pod. False where the pod did not wait, or has to wait on.
    pub fn retry(&mut self, uid: &str, now: Instant) -> bool {
        self.retry_after("ForceActivate", uid, now)
    }

    fn retry_after(&mut self, event: &'static str, uid: &str, now: Instant) -> bool {
        let Some(entry) = self.pods.get_mut(uid) else { return false };
        let SubQueue::Unschedulable(since) = entry.place else { return false };
        if let Some(missed) = &mut entry.held {
            *missed = true;
            return false;
        }
        let Some(entry) = self.take(uid) else { return false };
        let place = self.backoff_from(&entry.queued, since, now);
        self.count(event, place);
        self.put(entry.queued, place, None);
        true
    }

    /// What had to be done for the pod is done: events wake it again, and one that came meanwhile counts.
    pub fn release(&mut self, uid: &str, now: Instant) {
        if self.pods.get_mut(uid).and_then(|entry| entry.held.take()) == Some(true) {
            self.retry(uid, now);
        }
    }

    fn after_backoff(&self, queued: &QueuedPod, now: Instant) -> SubQueue {
        self.backoff_from(queued, now, now)
    }

    /// Active once the backoff since the last attempt is over.
    fn backoff_from(&self, queued: &QueuedPod, last_attempt: Instant, now: Instant) -> SubQueue {
        let until = last_attempt + self.backoff(queued.attempts);
        if until <= now { SubQueue::Active } else { SubQueue::Backoff(until) }
    }

    /// The initial backoff doubled with each attempt after the first, up to the maximum.
    fn backoff(&self, attempts: u32) -> Duration {
        let doublings = attempts.saturating_sub(1).min(16);
        (self.initial_backoff * 2u32.pow(doublings)).min(self.max_backoff)
    }

    /// A plugin and the pod's scheduler for each time that one rejected a pod which waits.
    pub fn rejected(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let by_plugin = self.waiting.iter().filter(|(plugin, _)| **plugin != NOBODY);
        by_plugin
            .flat_map(move |(plugin, uids)| uids.iter().filter_map(move |uid| Some((*plugin, self.pods.get(uid)?.queued.pod.scheduler()))))
    }

    pub fn pending(&self) -> Pending {
        let mut pending = Pending::default();
        for entry in self.pods.values() {
            match entry.place {
                SubQueue::Active => pending.active += 1,
                SubQueue::Backoff(_) | SubQueue::Paused(_) => pending.backoff += 1,
                SubQueue::Unschedulable(_) => pending.unschedulable += 1,
                SubQueue::Gated => pending.gated += 1,
            }
        }
        pending
    }
}

fn plugins(queued: &QueuedPod) -> impl Iterator<Item = &'static str> {
    let nobody = queued.rejected_by.is_empty().then_some(NOBODY);
    queued.rejected_by.clone().into_iter().chain(nobody)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(uid: &str, priority: i32) -> Arc<PodInfo> {
        let value =
            json!({ "metadata": { "name": uid, "namespace": "d", "uid": uid }, "spec": { "priority": priority, "containers": [] } });
        Arc::new(PodInfo::new(Arc::new(serde_json::from_value(value).unwrap())))
    }

    fn queue() -> Queue {
        Queue::new(Duration::from_secs(1), Duration::from_secs(10))
    }

    fn names(queue: &mut Queue, now: Instant) -> Vec<String> {
        std::iter::from_fn(|| queue.pop(now)).map(|queued| queued.pod.uid.clone()).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn priority_then_age() {
        let (mut queue, now) = (queue(), Instant::now());
        queue.add(pod("old", 0), false, now);
        queue.add(pod("new", 0), false, now + Duration::from_secs(1));
        queue.add(pod("urgent", 5), false, now + Duration::from_secs(2));
        queue.add(pod("gated", 9), true, now);
        assert_eq!(names(&mut queue, now), ["urgent", "old", "new"]);
        assert_eq!(queue.pending(), Pending { gated: 1, ..Pending::default() });
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_helps_wakes_and_backoff_doubles() {
        let (mut queue, start) = (queue(), Instant::now());
        queue.is_eager = false;
        queue.add(pod("p", 0), false, start);
        let mut now = start;
        for wanted_s in [1, 2, 4, 8, 10, 10] {
            let queued = queue.pop(now).expect("it is active");
            queue.put_unschedulable(queued, vec!["NodePorts"], false, now);
            assert_eq!(queue.wake(now, "NodeAdd", &["NodeAffinity"], |_, _| true), 0);
            assert_eq!(queue.wake(now, "NodeAdd", &["NodePorts"], |_, _| false), 0);
            assert_eq!(queue.wake(now, "NodeAdd", &["NodePorts"], |_, plugin| plugin == "NodePorts"), 1);
            assert!(queue.pop(now + Duration::from_millis(wanted_s * 1000 - 1)).is_none(), "{wanted_s}");
            now += Duration::from_secs(wanted_s);
            assert!(queue.next_due().is_some_and(|due| due <= now));
        }
        assert!(queue.pop(now).is_some());
    }

    /// A pod that may fit now sits out its backoff only while others want to be tried; one whose attempt went wrong always does.
    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_nothing() {
        let (mut queue, now) = (queue(), Instant::now());
        queue.add(pod("p", 0), false, now);
        queue.add(pod("faulty", 0), false, now);
        let (first, second) = (queue.pop(now).unwrap(), queue.pop(now).unwrap());
        queue.put_unschedulable(first, vec!["NodePorts"], false, now);
        queue.put_back(second, now);
        assert!(queue.pop(now).is_none(), "nothing has changed");
        queue.wake(now, "NodeAdd", &["NodePorts"], |_, _| true);
        queue.add(pod("new", 0), false, now);
        assert_eq!(names(&mut queue, now), ["new", "p"]);
        assert_eq!(names(&mut queue, now + Duration::from_secs(1)), ["faulty"]);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_for_ever() {
        let (mut queue, now) = (queue(), Instant::now());
        queue.add(pod("p", 0), false, now);
        let queued = queue.pop(now).expect("it is active");
        queue.put_unschedulable(queued, vec!["NodePorts"], false, now);
        assert!(queue.pop(now + Duration::from_secs(299)).is_none());
        assert!(queue.pop(now + Duration::from_secs(300)).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_removed_pod_never_comes() {
        let (mut queue, now) = (queue(), Instant::now());
        queue.add(pod("p", 0), false, now);
        queue.update(pod("p", 3), false, true, now);
        queue.remove("p");
        assert!(queue.pop(now).is_none());
    }

    /// While others are driven away for a pod it is not tried, but no event is lost.
    #[tokio::test(start_paused = true)]
    async fn a_held_pod_waits() {
        let (mut queue, now) = (queue(), Instant::now());
        let later = now + Duration::from_secs(2);
        for (event, wanted) in [(false, 0), (true, 1)] {
            queue.add(pod("p", 0), false, now);
            let queued = queue.pop(now).expect("it is active");
            queue.put_unschedulable(queued, vec!["NodePorts"], true, now);
            assert_eq!(queue.wake(later, "NodeAdd", &["NodePorts"], |_, _| event), 0);
            assert!(queue.pop(later).is_none());
            queue.release("p", later);
            assert_eq!(names(&mut queue, later).len(), wanted, "{event}");
            queue.remove("p");
        }
    }
}
