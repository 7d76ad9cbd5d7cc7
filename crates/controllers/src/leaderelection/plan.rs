//! Decides the next step of an election, without I/O. The durations are upstream's.

use api::coordination::v1::LeaseSpec;
use api::coordination::v1beta1::LeaseCandidate;
use api::meta::v1::MicroTime;
use jiff::{SignedDuration, Timestamp};
use semver::Version;

const OLDEST_EMULATION_VERSION: &str = "OldestEmulationVersion";
pub const PING_TIMEOUT: SignedDuration = SignedDuration::from_secs(5);
const PING_PERIOD: SignedDuration = SignedDuration::from_mins(15);
const CANDIDATE_TTL: SignedDuration = SignedDuration::from_mins(30);
/// The winner sets its own duration when it first renews the Lease.
const INITIAL_LEASE_SECONDS: i32 = 5;

pub struct Plan<'a> {
    pub ping: Vec<&'a LeaseCandidate>,
    pub delete: Vec<&'a LeaseCandidate>,
    /// The spec to write, or why no leader can be chosen.
    pub lease: Result<Option<LeaseSpec>, String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Liveness {
    Confirmed,
    Unknown,
    Pinged,
    Unresponsive,
}

pub fn name(candidate: &LeaseCandidate) -> &str {
    candidate.metadata.name.as_deref().unwrap_or_default()
}

fn age(time: Option<&MicroTime>, now: Timestamp) -> SignedDuration {
    time.map_or(SignedDuration::MAX, |time| now.duration_since(time.0))
}

fn liveness(candidate: &LeaseCandidate, now: Timestamp) -> Liveness {
    let (ping, renewal) = (age(candidate.spec.ping_time.as_ref(), now), age(candidate.spec.renew_time.as_ref(), now));
    match (ping < renewal, ping.min(renewal) < PING_TIMEOUT) {
        (true, true) => Liveness::Pinged,
        (true, false) => Liveness::Unresponsive,
        (false, true) => Liveness::Confirmed,
        (false, false) => Liveness::Unknown,
    }
}

/// `lease` is empty if the Lease does not exist. It changes only when every candidate has responded or timed out.
pub fn plan<'a>(candidates: &[&'a LeaseCandidate], lease: &LeaseSpec, now: Timestamp) -> Plan<'a> {
    let desired = desired_lease(candidates, lease, now).map(|desired| (desired != *lease).then_some(desired));
    let is_electing = !matches!(desired, Ok(None));
    let mut plan = Plan { ping: Vec::new(), delete: Vec::new(), lease: desired };
    for &candidate in candidates {
        let (liveness, silence) = (liveness(candidate, now), age(candidate.spec.renew_time.as_ref(), now));
        match liveness {
            Liveness::Unknown if is_electing || silence > PING_PERIOD => plan.ping.push(candidate),
            Liveness::Unresponsive if silence > CANDIDATE_TTL && candidate.metadata.deletion_timestamp.is_none() => {
                plan.delete.push(candidate)
            }
            _ => {}
        }
        if matches!(liveness, Liveness::Unknown | Liveness::Pinged) {
            plan.lease = Ok(None);
        }
    }
    plan
}

fn desired_lease(candidates: &[&LeaseCandidate], lease: &LeaseSpec, now: Timestamp) -> Result<LeaseSpec, String> {
    let duration = SignedDuration::from_secs(lease.lease_duration_seconds.unwrap_or(0).into());
    let holder = lease.holder_identity.as_deref().filter(|holder| !holder.is_empty() && age(lease.renew_time.as_ref(), now) <= duration);
    let eligible: Vec<_> = candidates.iter().copied().filter(|candidate| liveness(candidate, now) != Liveness::Unresponsive).collect();
    // A holder that uses ordinary leader election would ignore preferredHolder.
    let is_coordinated = holder.is_none_or(|holder| candidates.iter().any(|candidate| name(candidate) == holder));
    let Some(winner) = eligible.iter().copied().min_by_key(|candidate| rank(candidate)).filter(|_| is_coordinated).map(name) else {
        return Ok(lease.clone());
    };
    let strategy = strategy(&eligible)?;
    let mut desired = LeaseSpec { strategy: Some(strategy.to_owned()), ..lease.clone() };
    if strategy != OLDEST_EMULATION_VERSION {
        // The strategy's own controller chooses the holder.
        return Ok(desired);
    }
    // A current holder is only asked to step down: replacing it would leave two leaders running.
    desired.preferred_holder = holder.filter(|holder| *holder != winner).map(|_| winner.to_owned());
    if holder.is_none() {
        desired.holder_identity = Some(winner.to_owned());
        desired.lease_duration_seconds = Some(INITIAL_LEASE_SECONDS);
        (desired.renew_time, desired.acquire_time) = (Some(MicroTime(now)), None);
    }
    Ok(desired)
}

fn binary_version(candidate: &LeaseCandidate) -> Option<Version> {
    candidate.spec.binary_version.parse().ok()
}

/// The lowest rank wins.
fn rank(candidate: &LeaseCandidate) -> impl Ord {
    let binary = binary_version(candidate);
    let emulation = candidate.spec.emulation_version.as_deref().and_then(|text| text.parse().ok()).or_else(|| binary.clone());
    (binary.is_none(), emulation, binary, candidate.metadata.creation_timestamp.as_ref().map(|time| time.0), name(candidate))
}

/// The newest binaries choose the strategy, and must agree.
fn strategy<'a>(candidates: &[&'a LeaseCandidate]) -> Result<&'a str, String> {
    let newest = candidates.iter().max_by_key(|candidate| binary_version(candidate)).ok_or("there are no candidates")?;
    match candidates.iter().find(|other| binary_version(other) == binary_version(newest) && other.spec.strategy != newest.spec.strategy) {
        Some(other) => {
            Err(format!("candidates {} and {} have the same binary version but different strategies", name(other), name(newest)))
        }
        None => Ok(&newest.spec.strategy),
    }
}

#[cfg(test)]
mod tests;
