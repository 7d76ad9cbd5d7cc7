//! Runs three elections against one simulated Lease, with drifting clocks, slow and lost messages, freezes and restarts.
//! `SEEDS` sets the number of runs.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::election::{Election, REQUEST_TIMEOUT, Record, Request, Response, Role};

const TICK: Duration = Duration::from_millis(100);
const SECOND: u32 = 10;

#[derive(Clone, Copy, Default, PartialEq)]
enum Fault {
    #[default]
    None,
    Slow,
    Deaf,
    Mute,
    /// It reaches the LAN, but not the API.
    NoApi,
    Frozen,
}

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    UnconditionalWrite,
    /// The Lease counts from the response instead of the request.
    LateStart,
    IgnoredRival,
}

/// The number identifies a request by the tick at which it was sent.
enum Message {
    Request(u32, Request),
    Delete(u64),
    Response(u32, Response),
    Event(Option<Record>),
}

#[derive(Default)]
struct Node {
    election: Election,
    fault: Fault,
    clock: Duration,
    in_flight: Option<u32>,
}

struct World {
    random: SmallRng,
    bug: Option<Bug>,
    tick: u32,
    nodes: [Node; 3],
    holder: Option<usize>,
    revision: u64,
    messages: BTreeMap<u32, Vec<(usize, Message)>>,
}

impl World {
    fn record(&self, node: usize) -> Option<Record> {
        self.holder.map(|holder| Record { revision: self.revision, is_ours: holder == node })
    }

    fn post(&mut self, node: usize, message: Message) {
        let delay = match (self.nodes[node].fault, matches!(message, Message::Request(..) | Message::Delete(_))) {
            (Fault::NoApi, _) | (Fault::Mute, true) | (Fault::Deaf, false) => return,
            (Fault::Slow, _) => 1 << self.random.random_range(0..6),
            _ => 1,
        };
        self.messages.entry(self.tick + delay).or_default().push((node, message));
    }

    fn commit(&mut self, holder: Option<usize>) {
        (self.holder, self.revision) = (holder, self.revision + 1);
        (0..3).for_each(|node| self.post(node, Message::Event(self.record(node))));
    }

    fn deliver(&mut self, at: usize, message: Message) {
        let node = &mut self.nodes[at];
        match message {
            Message::Request(id, Request::Read) => self.post(at, Message::Response(id, Response::Read(self.record(at)))),
            Message::Request(id, Request::Write(expected)) => {
                if expected != self.holder.map(|_| self.revision) && self.bug != Some(Bug::UnconditionalWrite) {
                    return self.post(at, Message::Response(id, Response::Conflict));
                }
                self.commit(Some(at));
                self.post(at, Message::Response(id, Response::Written(self.revision)));
            }
            Message::Delete(expected) if expected == self.revision => self.commit(None),
            Message::Response(..) | Message::Event(_) if node.fault == Fault::Frozen => self.post(at, message),
            Message::Response(id, response) if node.in_flight == Some(id) => {
                if self.bug == Some(Bug::LateStart) {
                    node.election.send(node.clock);
                }
                node.in_flight = None;
                node.election.receive(response, node.clock);
            }
            Message::Event(record) => node.election.observe(record, node.clock),
            Message::Delete(_) | Message::Response(..) => {}
        }
    }

    fn with_role(&self, role: Role) -> impl Iterator<Item = usize> {
        (0..3).filter(move |at| self.nodes[*at].election.role(self.nodes[*at].clock) == role)
    }

    fn step(&mut self) -> Result<(), &'static str> {
        self.tick += 1;
        self.nodes.iter_mut().zip([98, 100, 102]).for_each(|(node, percent)| node.clock += TICK * percent / 100);
        self.messages.remove(&self.tick).into_iter().flatten().for_each(|(at, message)| self.deliver(at, message));
        let is_announced = self.with_role(Role::Owner).any(|at| !matches!(self.nodes[at].fault, Fault::Mute | Fault::Frozen));
        for at in 0..3 {
            let node = &mut self.nodes[at];
            if node.fault == Fault::Frozen {
                continue;
            }
            if is_announced && node.fault != Fault::Deaf && self.bug != Some(Bug::IgnoredRival) {
                node.election.hear_rival(node.clock);
            }
            if node.in_flight.take_if(|sent| TICK * (self.tick - *sent) > REQUEST_TIMEOUT).is_some() {
                node.election.receive(Response::Failed, node.clock);
            }
            // Two nodes always believe that the holder is down.
            if node.in_flight.is_none() && node.election.due(at > 0) <= node.clock {
                node.in_flight = Some(self.tick);
                let request = node.election.send(node.clock);
                self.post(at, Message::Request(self.tick, request));
            }
        }
        if self.with_role(Role::Owner).count() > 1 { Err("two owners") } else { Ok(()) }
    }

    fn run(&mut self, ticks: u32) -> Result<(), &'static str> {
        (0..ticks).try_for_each(|_| self.step())
    }

    fn disturb(&mut self) {
        let at = self.holder.filter(|_| self.random.random()).unwrap_or(self.random.random_range(0..3));
        let faults = [Fault::None, Fault::None, Fault::Slow, Fault::Deaf, Fault::Mute, Fault::NoApi, Fault::Frozen];
        if let Some(fault) = faults.get(self.random.random_range(0..faults.len() + 2)) {
            self.nodes[at].fault = *fault;
            return;
        }
        // It restarts, after a crash or after resigning.
        self.nodes[at].in_flight = None;
        if let Some(revision) = std::mem::take(&mut self.nodes[at].election).resign().filter(|_| self.random.random()) {
            self.post(at, Message::Delete(revision));
        }
    }

    /// Returns the only node that answers for the address afterwards.
    fn settle(&mut self, fault: impl Fn(usize) -> Fault, ticks: u32) -> Result<usize, &'static str> {
        (0..3).for_each(|at| self.nodes[at].fault = fault(at));
        self.run(ticks)?;
        let answering = self.with_role(Role::Owner).chain(self.with_role(Role::Caretaker));
        match answering.filter(|at| matches!(self.nodes[*at].fault, Fault::None | Fault::NoApi)).collect::<Vec<_>>()[..] {
            [only] => Ok(only),
            [] => Err("no node answers"),
            _ => Err("two nodes answer"),
        }
    }
}

fn simulate(seed: u64, bug: Option<Bug>) -> Result<(), &'static str> {
    let (nodes, messages) = Default::default();
    let mut world = World { random: SmallRng::seed_from_u64(seed), bug, tick: 0, nodes, holder: None, revision: 0, messages };
    for _ in 0..20 {
        world.disturb();
        let ticks = world.random.random_range(1..5 * SECOND);
        world.run(ticks)?;
    }
    let owner = world.settle(|_| Fault::None, 10 * SECOND)?;
    if [world.settle(|_| Fault::NoApi, 10 * SECOND)?, world.settle(|_| Fault::None, 6 * SECOND)?] != [owner; 2] {
        return Err("a control plane outage moved the address");
    }
    let fault = [Fault::Deaf, Fault::Mute, Fault::NoApi, Fault::Frozen][seed as usize % 4];
    let successor = world.settle(|at| if at == owner { fault } else { Fault::None }, 5 * SECOND)?;
    if successor == owner { Err("the address did not move") } else { Ok(()) }
}

#[test]
fn one_owner_per_address() {
    for seed in 0..std::env::var("SEEDS").map_or(500, |count| count.parse().unwrap()) {
        assert_eq!(simulate(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn planted_bugs_are_found() {
    for (bug, expected) in
        [(Bug::UnconditionalWrite, "two owners"), (Bug::LateStart, "two owners"), (Bug::IgnoredRival, "two nodes answer")]
    {
        assert_eq!((0..500).find_map(|seed| simulate(seed, Some(bug)).err()), Some(expected));
    }
}
