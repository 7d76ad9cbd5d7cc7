//! The faults of a scenario. Each ends by itself after a random time.

use std::time::Duration;

use jiff::SignedDuration;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::sleep;

use crate::cluster::CONTROL_PLANE;
use crate::datastore::Backup;
use crate::network::Stall;
use crate::process::{Host, Role};
use crate::scenario::{Random, Scenario};
use crate::workload::{User, Workload};
use crate::world::{note, now, world};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    LostResponses,
    Delays,
    StaleWatch,
    ExpiredWatch,
    Crash,
    Pause,
    LostNode,
    ClockJump,
    FailingWebhook,
    Restore,
}

impl Fault {
    pub const ALL: [Self; 10] = [
        Self::LostResponses,
        Self::Delays,
        Self::StaleWatch,
        Self::ExpiredWatch,
        Self::Crash,
        Self::Pause,
        Self::LostNode,
        Self::ClockJump,
        Self::FailingWebhook,
        Self::Restore,
    ];
}

pub struct Faults {
    enabled: Vec<Fault>,
    /// Those that the scenario's workloads change.
    resources: Vec<&'static str>,
    administrator: User,
    active: JoinSet<()>,
    backup: Option<(Backup, bool)>,
    pub count: u64,
}

impl Faults {
    pub fn new(scenario: &Scenario, administrator: User) -> Self {
        let resources = scenario.workloads.iter().flat_map(|workload| workload.resources()).copied().collect();
        Self { enabled: scenario.faults.clone(), resources, administrator, active: JoinSet::new(), backup: None, count: 0 }
    }

    pub async fn inject(&mut self, mut random: Random) {
        let Some(fault) = random.choose(&self.enabled) else { return };
        let host = choose_host(if fault == Fault::LostNode { Role::Node } else { choose_role(&mut random) }, &mut random);
        let duration = random.millis([3000, 20_000, 40_000]);
        let (until, resource) = (now() + duration, random.choose(&self.resources).unwrap_or("pods"));
        let announce = |what: &str| note(format!("{} {what} for {duration:?}", host.name));
        match fault {
            Fault::LostResponses => {
                announce("loses responses");
                host.state.lock().network.lossy_until = until;
            }
            Fault::Delays => {
                announce("has a slow network");
                host.state.lock().network.slow_until = until;
            }
            Fault::StaleWatch | Fault::ExpiredWatch => {
                let expires = fault == Fault::ExpiredWatch;
                let watched = if host.role == Role::ApiServer { "the datastore" } else { resource };
                announce(&format!("{} watch events of {watched}", if expires { "misses" } else { "waits for" }));
                host.state.lock().network.stalls.push(Stall { resource, until, expires });
            }
            Fault::Crash => host.state.lock().crash_after_writes = Some(random.range(1..=8)),
            Fault::Pause => _ = self.active.spawn(pause(host, random)),
            Fault::LostNode => _ = self.active.spawn(lose_node(host, self.administrator.split(), random)),
            Fault::ClockJump => _ = self.active.spawn(jump_clock(host, duration, random)),
            Fault::FailingWebhook => _ = self.active.spawn(self.administrator.split().fail_webhook(resource, duration)),
            Fault::Restore if self.backup.is_some() => return self.restore().await,
            Fault::Restore => {
                note("a backup is taken".into());
                self.backup = Some((unconstrained(Backup::take()).await.expect("the datastore is in memory"), random.percent(40)));
            }
        }
        self.count += 1;
    }

    /// As documented, the control plane is stopped for a restore. The nodes keep running.
    async fn restore(&mut self) {
        let Some((backup, bumps_revision)) = self.backup.take() else { return };
        self.heal().await;
        self.enabled.retain(|fault| *fault != Fault::Restore);
        let hosts = world().hosts(&CONTROL_PLANE);
        hosts.iter().for_each(|host| host.crash(Duration::ZERO));
        note(format!("the backup is restored {} a revision bump", if bumps_revision { "with" } else { "without" }));
        unconstrained(backup.restore(bumps_revision)).await.expect("the datastore is in memory");
        sleep(Duration::from_secs(30)).await;
        // New work shows whether the nodes still watch.
        self.administrator.create(Workload::LargePods).await;
    }

    async fn heal(&mut self) {
        std::mem::take(&mut self.active).join_all().await;
        let mut stalled_until = now();
        for host in &world().hosts {
            let mut state = host.state.lock();
            state.crash_after_writes = None;
            stalled_until = std::mem::take(&mut state.network).stalls.iter().map(|stall| stall.until).fold(stalled_until, Duration::max);
        }
        sleep(stalled_until - now() + Duration::from_secs(3)).await;
    }

    pub async fn finish(&mut self) {
        self.restore().await;
        self.heal().await;
        note("the faults have ended".into());
    }
}

fn choose_role(random: &mut Random) -> Role {
    random.pick([Role::Controllers, Role::Controllers, Role::Controllers, Role::Scheduler, Role::ApiServer, Role::Node])
}

/// The leader, if the role has one: faults of a standby have little effect.
fn choose_host(role: Role, random: &mut Random) -> &'static Host {
    let world = world();
    let any = random.choose(&world.hosts(&[role])).expect("every role has a host");
    world.leaders.iter().map(|leader| leader.host).find(|host| host.role == role).unwrap_or(any)
}

async fn pause(host: &Host, mut random: Random) {
    // Usually in the middle of its reaction to the next user action.
    sleep(random.millis([30, 100])).await;
    let Some(process) = host.process() else { return };
    note(format!("{} is paused", host.name));
    process.pause();
    sleep(Duration::from_secs(random.pick([2, 20, 60, 70]))).await;
    note(format!("{} wakes", host.name));
    process.resume();
}

async fn lose_node(host: &Host, administrator: User, mut random: Random) {
    let duration = Duration::from_secs(random.range(5..=90));
    if random.percent(50) {
        note(format!("{} is partitioned for {duration:?}", host.name));
        host.state.lock().network.partitioned_until = now() + duration;
    } else {
        note(format!("{} is powered off for {duration:?}", host.name));
        host.crash(duration);
        if random.percent(40) {
            administrator.delete_node(&host.name).await;
            // A kubelet registers only when it starts.
            host.crash(duration);
        }
    }
    sleep(duration).await;
}

async fn jump_clock(host: &Host, duration: Duration, mut random: Random) {
    let seconds = random.pick([-3600, -90, -5, 5, 90, 200]);
    note(format!("the clock of {} is off by {seconds}s for {duration:?}", host.name));
    host.state.lock().clock_offset = SignedDuration::from_secs(seconds);
    world().checker.clock_jumped();
    sleep(duration).await;
    host.state.lock().clock_offset = SignedDuration::ZERO;
}
