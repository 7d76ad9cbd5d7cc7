//! Kubernetes' documented guarantees, checked after every commit. This module uses no code of the components.

pub mod convergence;
mod deletion;
mod jobs;
mod ownership;
mod pods;
mod rollouts;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::{Actor, Write};
use crate::object::{Object, Objects};
use crate::process::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Invariant {
    StatefulSetIdentity,
    RolloutBounds,
    DisruptionBudget,
    SingleOwner,
    GarbageCollection,
    VolumeProtection,
    JobAccounting,
    NodeCapacity,
    SingleLeader,
    Convergence,
    Quiescence,
    NoPanic,
}

#[derive(Clone, Deserialize, Serialize)]
pub struct Violation {
    pub invariant: Invariant,
    message: String,
    /// The printed history is limited to lines that contain one of these.
    pub subjects: Vec<String>,
}

pub type Verdict = Result<(), Violation>;

impl Violation {
    pub fn new(invariant: Invariant, objects: &[&Object], message: String) -> Self {
        let subjects =
            if objects.is_empty() { vec![String::new()] } else { objects.iter().map(|object| object.meta.name.clone()).collect() };
        Self { invariant, message, subjects }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.message)
    }
}

/// Returns a violation about the listed objects unless the condition holds.
macro_rules! require {
    ($condition:expr, $invariant:ident, [$($object:expr),*], $($message:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err($crate::invariants::Violation::new($crate::invariants::Invariant::$invariant, &[$($object),*], format!($($message)+)));
        }
    }};
}
use require;

/// What the invariants remember of earlier writes. A restore rolls it back with the objects.
#[derive(Clone, Default)]
pub struct Checker {
    rollouts: rollouts::Rollouts,
    jobs: jobs::Jobs,
    identities: pods::Identities,
    budgets: pods::Budgets,
    promises: ownership::Promises,
    /// The scheduler may not know all bindings, so only kubelet admission protects the nodes.
    has_unknown_bindings: bool,
}

impl Checker {
    /// `objects` already includes the write.
    pub fn check(&mut self, write: &Write, objects: &Objects) -> Verdict {
        self.check_leader(write)?;
        self.identities.check(write, objects)?;
        self.rollouts.check(write, objects)?;
        // An eviction is refunded after two minutes, which the API server and the controller each measure on their own clock.
        if !self.rollouts.has_clock_skew {
            self.budgets.check(write, objects)?;
        }
        self.jobs.check(write, objects)?;
        if !self.has_unknown_bindings {
            self.promises.check(write, objects)?;
            pods::check_binding(write, objects)?;
        }
        pods::check_capacity(write, objects)?;
        ownership::check(write, objects)?;
        deletion::check(write, objects)
    }

    /// Leader election does not fence: a leader that wakes may still send requests, but it must stop at once.
    fn check_leader(&mut self, write: &Write) -> Verdict {
        let (actor, state) = (&write.actor, write.actor.process.state.lock());
        let Some(deposed_at) = state.deposed_at else { return Ok(()) };
        self.outcome_unknown(actor);
        let limit = deposed_at.max(state.resumed_at) + Duration::from_millis(100);
        require!(actor.sent <= limit, SingleLeader, [&write.object], "{actor} writes although it lost its Lease at {deposed_at:?}");
        Ok(())
    }

    /// The acting leader cannot know whether a write was committed, and may act on a cache that lacks it, as upstream does.
    pub fn outcome_unknown(&mut self, actor: &Actor) {
        self.has_unknown_bindings |= actor.process.host.role == Role::Scheduler;
        match &*actor.name {
            "job-controller" => self.jobs.may_have_surplus = true,
            "deployment-controller" | "replicaset-controller" | "statefulset-controller" | "daemon-set-controller" => {
                self.rollouts.suspend_all()
            }
            _ => {}
        }
    }

    pub fn clock_jumped(&mut self) {
        self.rollouts.has_clock_skew = true;
    }
}
