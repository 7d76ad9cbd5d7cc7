//! A priority level while requests come and go: its queues behind one short lock, and the seats that it has given.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::flows::Flow;
use super::present::{Entry, Present, Tally};
use super::queues::{Clock, Queues, Shape, Ticket};
use super::retry::RetryAfter;
use super::shares::Demand;
use super::usage::Timed;
use super::width::Width;
use crate::auth::Attributes;

/// The widest request takes so much of a level.
const WIDEST: f64 = 0.15;
/// How often those who wait look for seats that come free without a request's end.
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub struct Level {
    pub name: String,
    is_exempt: bool,
    widest: AtomicUsize,
    queues: Mutex<Queues<oneshot::Sender<()>>>,
    pub present: Mutex<Present>,
    pub retry_after: Mutex<RetryAfter>,
}

impl Level {
    pub fn new(name: &str, is_exempt: bool) -> Self {
        let queues = Mutex::new(Queues::new(base::clock::monotonic()));
        Self {
            name: name.to_owned(),
            is_exempt,
            widest: AtomicUsize::new(1),
            queues,
            present: Mutex::default(),
            retry_after: Mutex::default(),
        }
    }

    pub fn is_exempt(&self) -> bool {
        self.is_exempt
    }

    /// The most seats that one request may take.
    pub fn widest(&self) -> usize {
        self.widest.load(Ordering::Relaxed)
    }

    /// Those who wait stay in their lines.
    pub fn shape(&self, nominal: usize, shape: Shape) {
        let by_hand = if shape.hand > 0 { nominal / shape.hand as usize } else { usize::MAX };
        self.widest.store(((nominal as f64 * WIDEST).ceil() as usize).min(by_hand).max(1), Ordering::Relaxed);
        let mut queues = self.queues.lock();
        (queues.shape, queues.nominal) = (shape, nominal);
    }

    /// The most that was needed since the last call, and what is in general.
    pub fn needed(&self, now: Instant) -> (usize, Demand) {
        let demand = &mut self.queues.lock().demand;
        (demand.take_highest(now), *demand)
    }

    /// For metrics.
    pub fn look(&self, now: Instant) -> ([Timed; 4], Clock) {
        let queues = self.queues.lock();
        (queues.usage.until(now), queues.clock())
    }

    /// How many queues there are, and where one stands in the order in which they are served.
    pub fn lines(&self) -> u32 {
        self.queues.lock().shape.queues
    }

    pub fn progress(&self, line: u32) -> f64 {
        self.queues.lock().progress(line)
    }

    pub fn limit(&self, now: Instant, seats: usize) {
        self.queues.lock().limit = seats;
        self.call(now);
    }

    /// Calls those whose turn it is.
    fn call(&self, now: Instant) {
        let mut queues = self.queues.lock();
        while let Some(called) = queues.next(now) {
            if called.tell.send(()).is_err() {
                // It has just given up.
                queues.leave(now, Width { seats: called.seats, ..Width::ONE }, Some(called.line), Duration::ZERO);
            }
        }
    }
}

fn is_write(asked: &Attributes<'_>) -> bool {
    !matches!(asked.verb, "get" | "list" | "watch")
}

/// Seats that a request holds until this is dropped.
pub struct Seat {
    flow: Arc<Flow>,
    width: Width,
    line: Option<u32>,
    since: Instant,
    is_watch: bool,
    is_write: bool,
    _entry: Entry,
}

impl Seat {
    fn new(flow: &Arc<Flow>, width: Width, line: Option<u32>, since: Instant, asked: &Attributes<'_>, entry: Entry) -> Self {
        let is_write = is_write(asked);
        flow.meters.began(since, width, is_write);
        Self { flow: flow.clone(), width, line, since, is_watch: asked.verb == "watch", is_write, _entry: entry }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let now = base::clock::monotonic();
        let ran = now.saturating_duration_since(self.since);
        self.flow.meters.ended(now, self.width.seats, ran, self.is_watch, self.is_write);
        let level = &self.flow.level;
        let is_awaited = {
            let mut queues = level.queues.lock();
            queues.leave(now, self.width, self.line, ran);
            queues.is_awaited()
        };
        if is_awaited {
            level.call(now);
        }
    }
}

/// Somebody in a line. Whoever goes away before being called leaves it.
struct InLine<'a> {
    flow: &'a Arc<Flow>,
    width: Width,
    is_write: bool,
    ticket: Ticket,
    called: oneshot::Receiver<()>,
}

impl Drop for InLine<'_> {
    fn drop(&mut self) {
        self.called.close();
        let (level, now) = (&self.flow.level, base::clock::monotonic());
        self.flow.meters.left(now, self.width.seats, self.is_write);
        if self.called.try_recv().is_ok() {
            level.queues.lock().leave(now, Width { after: 0, ..self.width }, Some(self.ticket.line), Duration::ZERO);
        } else {
            level.queues.lock().give_up(now, self.ticket);
        }
        level.call(now);
    }
}

/// `None`: refused.
pub async fn enter(flow: &Arc<Flow>, asked: &Attributes<'_>, width: Width, wait: Duration) -> Option<Seat> {
    let (level, now) = (&flow.level, base::clock::monotonic());
    let at_once = || Some(Seat::new(flow, width, None, now, asked, Entry::new(flow, asked, width, true)));
    let has_queues = {
        let mut queues = level.queues.lock();
        if level.is_exempt {
            queues.seat(now, width.seats);
            drop(queues);
            return at_once();
        }
        if queues.take(now, width.seats) {
            drop(queues);
            flow.meters.waited(Duration::ZERO, true);
            return at_once();
        }
        queues.shape.queues > 0
    };
    let mut entry = Entry::new(flow, asked, width, false);
    flow.meters.unaccommodated.inc();
    if !has_queues {
        return refused(flow, "concurrency-limit", entry);
    }
    let (tell, called) = oneshot::channel();
    let lined = level.queues.lock().line_up(now, width.seats, flow.hash(asked), tell);
    let Some(ticket) = lined else { return refused(flow, "queue-full", entry) };
    entry.waits(ticket.line);
    flow.meters.lined_up(now, width.seats, ticket.length, is_write(asked));
    let mut place = InLine { flow, width, is_write: is_write(asked), ticket, called };
    // A seat may have come free in between.
    level.call(now);
    let is_called = tokio::time::timeout(wait, called_in(&mut place)).await.is_ok();
    let then = base::clock::monotonic();
    flow.meters.waited(then.saturating_duration_since(now), is_called);
    if !is_called {
        return refused(flow, "time-out", entry);
    }
    entry.runs();
    Some(Seat::new(flow, width, Some(ticket.line), then, asked, entry))
}

async fn called_in(place: &mut InLine<'_>) {
    let level = place.flow.level.clone();
    loop {
        let frees = level.queues.lock().frees_at();
        let frees = frees.unwrap_or_else(|| base::clock::monotonic() + LOOK_EVERY);
        tokio::select! {
            biased;
            _ = &mut place.called => return,
            () = tokio::time::sleep_until(frees) => level.call(base::clock::monotonic()),
        }
    }
}

fn refused(flow: &Flow, reason: &'static str, entry: Entry) -> Option<Seat> {
    flow.meters.refused(reason);
    entry.refused(|tally: &mut Tally| *(if reason == "time-out" { &mut tally.timed_out } else { &mut tally.rejected }) += 1);
    None
}
