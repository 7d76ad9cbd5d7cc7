//! What the node must not run short of, which of it is short now and for how long. Pure (synchronize in pkg/kubelet/eviction/eviction_manager.go).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::node::info;
use crate::options::KubeletConfiguration;

/// What the node can run short of.
const SIGNALS: [&str; 8] = [
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "containerfs.available",
    "containerfs.inodesFree",
    "pid.available",
];

/// One signal: what is available of how much.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signal {
    pub available: u64,
    pub capacity: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Threshold {
    pub signal: &'static str,
    /// A quantity, or a part of the whole: `10%`.
    limit: String,
    /// How much more has to become free once pods are stopped for it.
    reclaim: Option<String>,
    /// How long a soft one may be crossed.
    pub grace: Option<Duration>,
}

/// What must be available on a disk of this capacity, so that none of the `thresholds` is crossed.
pub fn disk_reserve<'t>(thresholds: impl IntoIterator<Item = &'t Threshold>, capacity: trash::Amount) -> trash::Amount {
    let mut reserve = trash::Amount::default();
    for threshold in thresholds {
        let (highest, whole) = match threshold.signal.split_once("fs.") {
            Some((_, "available")) => (&mut reserve.bytes, capacity.bytes),
            Some(_) => (&mut reserve.inodes, capacity.inodes),
            None => continue,
        };
        *highest = info::threshold(&threshold.limit, whole).unwrap_or(0).max(*highest);
    }
    reserve
}

/// The hard and soft thresholds. Refuses a signal or a value that would never be compared with anything.
pub fn read(config: &KubeletConfiguration) -> Result<Vec<Threshold>, String> {
    let known = |field: &str, signal: &str| {
        let found = SIGNALS.into_iter().find(|known| *known == signal);
        found.ok_or_else(|| format!("{field}: unsupported eviction signal {signal}; there are {}", SIGNALS.join(", ")))
    };
    let amount = |field: &str, signal: &str, value: &str| match info::threshold(value, 1) {
        Some(_) => Ok(value.to_owned()),
        None => Err(format!("{field}: {signal}: {value:?} is neither a quantity nor a percentage up to 100%")),
    };
    if let Some(signal) = config.eviction_soft_grace_period.keys().find(|signal| !config.eviction_soft.contains_key(*signal)) {
        return Err(format!("evictionSoftGracePeriod: {signal}: evictionSoft has no threshold for it"));
    }
    for (signal, value) in &config.eviction_minimum_reclaim {
        known("evictionMinimumReclaim", signal)?;
        amount("evictionMinimumReclaim", signal, value)?;
    }
    let of = |field: &str, signal: &str, value: &str, grace: Option<Duration>| {
        let (name, limit) = (known(field, signal)?, amount(field, signal, value)?);
        Ok(Threshold { signal: name, limit, reclaim: config.eviction_minimum_reclaim.get(signal).cloned(), grace })
    };
    let hard = config.eviction_hard.iter().map(|(signal, value)| of("evictionHard", signal, value, None));
    let soft = config.eviction_soft.iter().map(|(signal, value)| {
        let grace = config.eviction_soft_grace_period.get(signal);
        let grace = grace
            .ok_or_else(|| format!("evictionSoftGracePeriod: grace period must be specified for the soft eviction threshold {signal}"))?;
        let grace = base::duration::parse(grace).map_err(|cause| format!("evictionSoftGracePeriod: {signal}: {cause}"))?;
        of("evictionSoft", signal, value, Some(grace))
    });
    hard.chain(soft).collect()
}

/// What the node is short of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    pub memory: bool,
    pub disk: bool,
    pub pids: bool,
}

/// A threshold for which something has to be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crossed<'t> {
    pub threshold: &'t Threshold,
    pub value: Signal,
    /// In the signal's unit.
    pub limit: u64,
}

/// What was seen before, by a threshold's place in the list.
#[derive(Debug, Default)]
pub struct Watch {
    since: BTreeMap<usize, Instant>,
    /// Those that pods are stopped for.
    acting: BTreeSet<usize>,
    pressure: [Option<Instant>; 3],
}

impl Watch {
    /// The thresholds that were crossed for longer than they may, memory first, as nothing else runs out so quickly.
    pub fn look<'t>(&mut self, thresholds: &'t [Threshold], signals: &BTreeMap<&'static str, Signal>, now: Instant) -> Vec<Crossed<'t>> {
        let mut crossed = Vec::new();
        for (place, threshold) in thresholds.iter().enumerate() {
            let of = |text: &str, value: &Signal| info::threshold(text, value.capacity);
            let found = signals.get(threshold.signal).and_then(|value| Some((*value, of(&threshold.limit, value)?)));
            let more = |value: &Signal| threshold.reclaim.as_ref().and_then(|text| of(text, value)).unwrap_or(0);
            let is_acting = self.acting.remove(&place);
            let Some((value, limit)) = found.filter(|(value, limit)| value.available < limit + if is_acting { more(value) } else { 0 })
            else {
                self.since.remove(&place);
                continue;
            };
            let since = *self.since.entry(place).or_insert(now);
            if now.duration_since(since) >= threshold.grace.unwrap_or_default() {
                self.acting.insert(place);
                crossed.push(Crossed { threshold, value, limit });
            }
        }
        crossed.sort_by_key(|crossed| (!crossed.threshold.signal.starts_with("memory."), crossed.threshold.signal.starts_with("pid.")));
        crossed
    }

    /// What the node shows: a threshold that is crossed at once, also before its grace period ends, and no more when none was for `transition`.
    pub fn pressure(&mut self, thresholds: &[Threshold], transition: Duration, now: Instant) -> Pressure {
        let signals: Vec<&str> = self.since.keys().filter_map(|place| thresholds.get(*place)).map(|threshold| threshold.signal).collect();
        let any = |part: fn(&str) -> bool| signals.iter().any(|signal| part(signal));
        let found =
            [any(|signal| signal.starts_with("memory.")), any(|signal| signal.contains("fs.")), any(|signal| signal.starts_with("pid."))];
        for (seen, found) in self.pressure.iter_mut().zip(found) {
            if found {
                *seen = Some(now);
            } else if seen.is_some_and(|at| now.duration_since(at) >= transition) {
                *seen = None;
            }
        }
        let [memory, disk, pids] = self.pressure.map(|seen| seen.is_some());
        Pressure { memory, disk, pids }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::options::{Given, Options};

    fn thresholds(configuration: Value) -> Result<Vec<Threshold>, String> {
        let options = Options { given: Given::of(&configuration).unwrap(), ..Options::default() };
        options.resolve().map(|settings| settings.eviction).map_err(|error| error.to_string())
    }

    fn seen(watch: &mut Watch, list: &[Threshold], available: u64, now: Instant) -> (Vec<(u64, bool)>, bool) {
        let signals = BTreeMap::from([("memory.available", Signal { available, capacity: 1000 })]);
        let crossed = watch.look(list, &signals, now).iter().map(|crossed| (crossed.limit, crossed.threshold.grace.is_some())).collect();
        (crossed, watch.pressure(list, Duration::from_secs(60), now).memory)
    }

    #[test]
    fn soft_ones_wait_and_what_is_freed_is_enough() {
        let list = thresholds(json!({
            "evictionHard": {"memory.available": "10%"}, "evictionSoft": {"memory.available": "200"},
            "evictionSoftGracePeriod": {"memory.available": "30s"}, "evictionMinimumReclaim": {"memory.available": "50"}
        }))
        .unwrap();
        let (mut watch, start) = (Watch::default(), base::clock::monotonic());
        let mut at = |second: u64, available: u64| seen(&mut watch, &list, available, start + Duration::from_secs(second));
        assert_eq!(at(0, 200), (vec![], false));
        assert_eq!(at(10, 199), (vec![], true), "the node shows it at once");
        assert_eq!(at(39, 150), (vec![], true));
        assert_eq!(at(40, 150), (vec![(200, true)], true));
        assert_eq!(at(50, 99), (vec![(100, false), (200, true)], true));
        assert_eq!(at(60, 160), (vec![(200, true)], true), "more than the hard one and its reclaim");
        assert_eq!(at(70, 249), (vec![(200, true)], true));
        assert_eq!(at(80, 250), (vec![], true), "enough is free, the pressure is shown for a while");
        assert_eq!(at(90, 201), (vec![], true));
        assert_eq!(at(130, 201), (vec![], false));
        assert_eq!(at(140, 150), (vec![], true), "the grace period starts anew");
    }

    #[test]
    fn mistakes() {
        let check = |configuration: Value, part: &str| {
            let error = thresholds(configuration).unwrap_err();
            assert!(error.contains(part), "{error}");
        };
        let soft = json!({"memory.available": "1Gi"});
        check(json!({"evictionSoft": soft}), "grace period must be specified for the soft eviction threshold memory.available");
        check(json!({"evictionSoftGracePeriod": {"memory.available": "1m"}}), "evictionSoft has no threshold for it");
        check(json!({"evictionSoft": soft, "evictionSoftGracePeriod": {"memory.available": "long"}}), "invalid duration");
        check(json!({"evictionMinimumReclaim": {"memory": "1Gi"}}), "evictionMinimumReclaim: unsupported eviction signal memory;");
        check(json!({"evictionHard": {"nodefs.available": "half"}}), "evictionHard: nodefs.available: \"half\"");
    }
}
