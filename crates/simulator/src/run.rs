//! One seed: users act while faults occur, then both stop and the cluster must converge and fall silent.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster;
use crate::faults::Faults;
use crate::history::History;
use crate::invariants::{Invariant, Verdict, Violation, convergence};
use crate::scenario::{Random, Scenario};
use crate::workload::{User, Workload};
use crate::world::{now, world};

/// Longer than a work queue's maximum retry delay of 1,000 seconds, followed by a quota's resync after 300.
const CONVERGENCE_LIMIT: Duration = Duration::from_secs(25 * 60);
const NO_REQUESTS_FOR: Duration = Duration::from_secs(35);

#[derive(Default, Deserialize, Serialize)]
pub struct Report {
    pub violation: Option<Violation>,
    pub history: Vec<String>,
    pub simulated: Duration,
    pub commits: u64,
    pub faults: u64,
    pub fingerprint: u64,
}

impl Report {
    pub fn add(&mut self, other: &Self) {
        self.simulated += other.simulated;
        self.commits += other.commits;
        self.faults += other.faults;
        self.fingerprint ^= other.fingerprint;
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.simulated.as_secs_f64() / 3600.0;
        write!(f, "{hours:.2} simulated hours, {} writes, {} faults, trace {:016x}", self.commits, self.faults, self.fingerprint)
    }
}

/// The part that all seeds share.
pub async fn warm_up() {
    cluster::start().await;
    User::new(Random::new(0)).prepare_cluster().await;
    sleep(Duration::from_secs(2)).await;
    let mut world = world();
    (world.is_warm, world.history) = (true, History::default());
}

pub async fn run(seed: u64, steps: u32, shows_all: bool) -> Report {
    let (mut random, started) = (Random::new(seed), now());
    let scenario = Scenario::new(&mut random);
    cluster::keep_control_planes(scenario.control_planes);
    world().stores_events = scenario.stores_events;
    world().slow_methods = scenario.slow_methods;
    let mut faults = Faults::new(&scenario, User::new(random.split()));
    let violation = simulate(&scenario, steps, &mut faults, random).await.err();
    let record = &world().history;
    let lines = if shows_all { Some(record.full()) } else { violation.as_ref().map(|violation| record.excerpt(&violation.subjects)) };
    let history = lines.map(|lines| [vec![format!("seed {seed}: {scenario:?}")], lines].concat()).unwrap_or_default();
    Report {
        violation,
        history,
        simulated: now() - started,
        commits: record.commits,
        faults: faults.count,
        fingerprint: record.fingerprint(),
    }
}

fn safety() -> Verdict {
    world().violation.clone().map_or(Ok(()), Err)
}

async fn simulate(scenario: &Scenario, steps: u32, faults: &mut Faults, mut random: Random) -> Verdict {
    let (mut user, mut actions) = (User::new(random.split()), JoinSet::new());
    for workload in &scenario.workloads {
        user.create(*workload).await;
    }
    sleep(Duration::from_secs(random.pick([0, 4, 4, 4, 10]))).await;
    if scenario.workloads.contains(&Workload::Deployments) {
        user.begin_rollout().await;
    }
    for step in 0..steps {
        safety()?;
        if step == 0 || random.percent(30) {
            faults.inject(random.split()).await;
        }
        let workload = random.choose(&scenario.workloads).expect("a scenario has a workload");
        actions.spawn(user.split().act(workload));
        sleep(random.millis([10, 100, 3000, 12_000])).await;
    }
    actions.join_all().await;
    faults.finish().await;
    user.remove_obstacles().await;
    settle(scenario.quiet).await
}

async fn settle(quiet: Duration) -> Verdict {
    let healed = now();
    loop {
        sleep(Duration::from_secs(5)).await;
        safety()?;
        let world = world();
        let (last_request, request) = &world.last_mutation;
        let is_quiet = now() >= world.last_write.max(healed) + quiet && now() >= *last_request + NO_REQUESTS_FOR;
        if is_quiet && convergence::check(&world.objects).is_ok() {
            return Ok(());
        }
        if now() > healed + CONVERGENCE_LIMIT + quiet {
            convergence::check(&world.objects)?;
            return Err(Violation::new(Invariant::Quiescence, &[], format!("the cluster keeps writing; the last request is {request}")));
        }
    }
}
