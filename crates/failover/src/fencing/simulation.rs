//! Deterministic simulation of [`Member`] and [`Inquiry`]. Each node runs one writer, which is replaced when the node is declared fenced.
//!
//! `SEEDS=n` sets the number of seeds, and `FIRST=n` the first.

use std::cell::Cell;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::inquiry::{Inquiry, Verdict};
use super::member::Member;
use super::record::{Promise, Record};
use super::{HEARTBEAT_INTERVAL, Millis, REQUEST_TIMEOUT, SILENCE, VOUCH_MEMORY, WATCHDOG_TIMEOUT};

const STEP: Millis = 250;
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const BUGS: [&str; 6] = [
    "watchdog-not-awaited",
    "stale-denial",
    "vouch-not-reported",
    "restart-forgets-promise",
    "unacknowledged-promise-ignored",
    "boot-without-heartbeat",
];

thread_local!(static BUG: Cell<&'static str> = const { Cell::new("") });

pub fn planted(name: &str) -> bool {
    BUG.get() == name
}

fn index(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).unwrap()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    PowerLoss,
    Crash,
    /// The daemon stands still, and the writer does not.
    Hang,
    Isolated,
    NoApi,
    /// Writes commit, but their responses are lost.
    NoResponses,
    Delays,
    /// The freezer does not finish.
    StuckVolume,
    NoWatchdog,
    OtherNeighbors,
}

use Fault::*;
const FAULTS: [Fault; 10] = [PowerLoss, Crash, Hang, Isolated, NoApi, NoResponses, Delays, StuckVolume, NoWatchdog, OtherNeighbors];

struct Daemon {
    member: Member,
    started: Millis,
    next_heartbeat: Millis,
    /// It has checked its lease, and feeds the watchdog at its next step.
    will_feed: bool,
}

#[derive(Default)]
struct Host {
    daemon: Option<Daemon>,
    /// Clock rate in percent.
    rate: u64,
    /// When each fault ends.
    faults: [Millis; FAULTS.len()],
    watchdog: Option<Millis>,
    has_marker: bool,
    is_writing: bool,
    /// What the API holds.
    version: u64,
    record: Record,
    is_replaced: bool,
}

enum Message {
    Write { version: u64, record: Record },
    Acknowledgement(Record),
    VouchRequest(usize),
    Vouch(usize),
}

struct Envelope {
    node: usize,
    /// Of the exchange, in true time.
    started: Millis,
    due: Millis,
    message: Message,
}

#[derive(Default)]
struct Case {
    version: u64,
    seen: Millis,
    inquiry: Option<Inquiry>,
}

#[derive(Default)]
struct Arbiter {
    stalled_until: Millis,
    cases: [Case; NAMES.len()],
}

#[derive(Debug, Default, PartialEq)]
struct Counts {
    fenced: u32,
    suspended: u32,
    resets: u32,
}

struct World {
    now: Millis,
    rng: SmallRng,
    hosts: [Host; NAMES.len()],
    arbiters: [Arbiter; 2],
    network: Vec<Envelope>,
    counts: Counts,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let hosts = NAMES.map(|_| Host { rate: rng.random_range(97..=103), ..Host::default() });
        let mut world = Self { now: 0, rng, hosts, arbiters: Default::default(), network: Vec::new(), counts: Counts::default() };
        world.run(VOUCH_MEMORY).unwrap();
        world
    }

    fn has(&self, node: usize, fault: Fault) -> bool {
        self.now < self.hosts[node].faults[fault as usize]
    }

    fn inject(&mut self, node: usize, fault: Fault, duration: Millis) {
        let host = &mut self.hosts[node];
        host.faults[fault as usize] = self.now + duration;
        match fault {
            PowerLoss => (host.daemon, host.watchdog, host.has_marker, host.is_writing) = (None, None, false, false),
            Crash => host.daemon = None,
            _ => {}
        }
    }

    fn send(&mut self, node: usize, started: Millis, message: Message) {
        let delay = if self.has(node, Delays) { self.rng.random_range(0..8000) } else { 0 };
        self.network.push(Envelope { node, started, due: self.now + delay, message });
    }

    fn run(&mut self, duration: Millis) -> Result<(), String> {
        for _ in 0..duration / STEP {
            self.now += STEP;
            while let Some(due) = self.network.iter().position(|envelope| envelope.due <= self.now) {
                let envelope = self.network.swap_remove(due);
                self.deliver(envelope);
            }
            for (node, name) in NAMES.iter().enumerate() {
                self.step_host(node);
                self.step_arbiter((self.now / STEP % 2) as usize, node);
                if self.hosts[node].is_writing && self.hosts[node].is_replaced {
                    return Err(format!("two writers at {} ms: node {name} runs beside its replacement", self.now));
                }
            }
        }
        Ok(())
    }

    fn step_host(&mut self, node: usize) {
        if self.hosts[node].watchdog.is_some_and(|deadline| self.now >= deadline) {
            self.counts.resets += 1;
            self.inject(node, PowerLoss, 5000);
        }
        if self.has(node, PowerLoss) || self.has(node, Crash) || self.has(node, Hang) {
            return;
        }
        let (is_stuck, host) = (self.has(node, StuckVolume), &mut self.hosts[node]);
        let new = || Daemon { member: Member::new(host.has_marker), started: self.now, next_heartbeat: 0, will_feed: false };
        let daemon = host.daemon.get_or_insert_with(new);
        let now = (self.now - daemon.started) * host.rate / 100;
        if std::mem::replace(&mut daemon.will_feed, !daemon.member.must_suspend(now)) {
            host.watchdog = host.watchdog.map(|_| self.now + WATCHDOG_TIMEOUT);
        }
        if daemon.member.must_suspend(now) {
            if is_stuck {
                return;
            }
            host.is_writing = false;
            daemon.member.suspended();
            self.counts.suspended += 1;
        }
        if daemon.member.may_resume() {
            // A writer that was replaced is killed, and the node gets a new one.
            (host.is_writing, host.is_replaced) = (true, false);
            daemon.member.resumed();
        }
        if !daemon.member.needs_watchdog() {
            host.watchdog = None;
            host.has_marker &= daemon.member.is_suspended();
        }
        let neighbors = if self.now.is_multiple_of(1000) { daemon.member.neighbors_to_ask(now) } else { Vec::new() };
        if self.now >= daemon.next_heartbeat {
            self.heartbeat(node, now);
        }
        neighbors.iter().for_each(|name| self.send(node, self.now, Message::VouchRequest(index(name))));
    }

    fn heartbeat(&mut self, node: usize, now: Millis) {
        if self.has(node, Isolated) || self.has(node, NoApi) {
            return;
        }
        let offsets = if self.has(node, OtherNeighbors) { [2, 3] } else { [1, 2] };
        let neighbors = offsets.map(|offset| NAMES[(node + offset) % NAMES.len()].to_owned()).into();
        let (has_watchdog, host) = (!self.has(node, NoWatchdog), &mut self.hosts[node]);
        let daemon = host.daemon.as_mut().unwrap();
        let offer = (has_watchdog && !daemon.member.is_suspended()).then_some(Promise { neighbors, watchdog_ms: WATCHDOG_TIMEOUT });
        if offer.is_some() {
            host.watchdog.get_or_insert(self.now + WATCHDOG_TIMEOUT);
            host.has_marker = true;
        }
        daemon.next_heartbeat = self.now + REQUEST_TIMEOUT.as_millis() as Millis;
        if let (Some(record), version) = (daemon.member.heartbeat(now, &host.record, offer), host.version) {
            self.send(node, self.now, Message::Write { version, record });
        }
    }

    /// A daemon that has been running since `since`, with the present and that moment on its clock.
    fn daemon(&mut self, node: usize, since: Millis) -> Option<(&mut Daemon, Millis, Millis)> {
        let (is_deaf, host) = (self.has(node, Isolated) || self.has(node, Hang), &mut self.hosts[node]);
        let daemon = host.daemon.as_mut().filter(|daemon| !is_deaf && daemon.started <= since)?;
        let [now, since] = [self.now, since].map(|time| (time - daemon.started) * host.rate / 100);
        Some((daemon, now, since))
    }

    fn deliver(&mut self, Envelope { node, started, message, .. }: Envelope) -> Option<()> {
        match message {
            Message::Write { version, record } if version == self.hosts[node].version => {
                (self.hosts[node].version, self.hosts[node].record) = (version + 1, record.clone());
                self.send(node, started, Message::Acknowledgement(record));
            }
            Message::Acknowledgement(record)
                if !self.has(node, NoResponses) && self.now < started + REQUEST_TIMEOUT.as_millis() as Millis =>
            {
                let (daemon, now, sent) = self.daemon(node, started)?;
                daemon.member.acknowledge(now, sent, &record);
                daemon.next_heartbeat = started + HEARTBEAT_INTERVAL;
            }
            Message::VouchRequest(neighbor) if !self.has(node, Isolated) => {
                let (daemon, now, _) = self.daemon(neighbor, self.now)?;
                if daemon.member.vouch_for(now, NAMES[node]) {
                    self.send(node, started, Message::Vouch(neighbor));
                }
            }
            Message::Vouch(neighbor) => {
                let (daemon, now, asked) = self.daemon(node, started)?;
                daemon.member.vouched_by(now, asked, &NAMES[neighbor].to_owned());
            }
            _ => {}
        }
        Some(())
    }

    fn step_arbiter(&mut self, arbiter: usize, node: usize) {
        let (arbiter, host) = (&mut self.arbiters[arbiter], &self.hosts[node]);
        if self.now < arbiter.stalled_until || host.record.fenced {
            return;
        }
        let case = &mut arbiter.cases[node];
        if case.version != host.version {
            *case = Case { version: host.version, seen: self.now, inquiry: None };
        }
        if self.now < case.seen + SILENCE {
            return;
        }
        let inquiry = case.inquiry.get_or_insert_with(|| Inquiry::new(self.now, NAMES[node], host.record.promise.as_ref()));
        match inquiry.verdict(self.now) {
            None => inquiry.pending().iter().for_each(|name| inquiry.hear(self.now, name, &self.hosts[index(name)].record)),
            Some(Verdict::Unproven) => case.inquiry = None,
            Some(Verdict::Fenced) => {
                let host = &mut self.hosts[node];
                (host.version, host.record.fenced, host.is_replaced) = (host.version + 1, true, true);
                self.counts.fenced += 1;
            }
        }
    }
}

fn run(seed: u64) -> Result<Counts, String> {
    let mut world = World::new(seed);
    // Dangerous interleavings need several faults on one node while others stay healthy.
    let victims = world.rng.random_range(1..=NAMES.len());
    let faults = [(); 4].map(|()| FAULTS[world.rng.random_range(0..FAULTS.len())]);
    for _ in 0..16 {
        let rng = &mut world.rng;
        let longest = if rng.random_bool(0.5) { 7000 } else { 50_000 };
        let (node, fault, duration) = (rng.random_range(0..victims), faults[rng.random_range(0..4)], rng.random_range(0..longest));
        let pause = rng.random_range(0..10_000);
        if rng.random_bool(0.1) {
            world.arbiters[node % 2].stalled_until = world.now + duration;
        }
        world.inject(node, fault, duration);
        world.run(pause)?;
    }
    world.run(65_000)?;
    if world.hosts.iter().all(|host| host.is_writing) { Ok(world.counts) } else { Err("a node did not recover".into()) }
}

#[test]
fn at_most_one_writer() {
    let number = |name: &str, default: u64| std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default);
    let (first, seeds, mut total) = (number("FIRST", 0), number("SEEDS", 500), Counts::default());
    for seed in first..first + seeds {
        let counts = run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        total.fenced += counts.fenced;
        total.suspended += counts.suspended;
        total.resets += counts.resets;
    }
    println!("{seeds} seeds: {total:?}");
    assert!(u64::from(total.fenced) >= seeds / 10, "the faults must lead to fencing");
    assert_eq!(run(first), run(first));
}

#[test]
fn planted_bugs_are_caught() {
    for bug in BUGS {
        BUG.set(bug);
        let seed = (0..5000).find(|seed| run(*seed).is_err_and(|violation| violation.starts_with("two writers")));
        BUG.set("");
        println!("{bug}: seed {seed:?}");
        assert!(seed.is_some_and(|seed| run(seed).is_ok()), "{bug} was not caught");
    }
}

#[test]
fn a_failed_node_is_fenced_within_25_seconds() {
    for (fault, suspended, resets) in [(PowerLoss, 0, 0), (Isolated, 1, 0), (NoApi, 1, 0), (Hang, 0, 1), (Crash, 0, 1)] {
        let mut world = World::new(0);
        world.inject(0, fault, 60_000);
        world.run(25_000).unwrap();
        assert_eq!(world.counts, Counts { fenced: 1, suspended, resets }, "{fault:?}");
    }
}

#[test]
fn a_control_plane_outage_stops_nothing() {
    let mut world = World::new(0);
    (0..NAMES.len()).for_each(|node| world.inject(node, NoApi, 300_000 + 1000 * node as Millis));
    world.run(400_000).unwrap();
    assert_eq!(world.counts, Counts::default());
}
