//! How the server's seats are divided among priority levels: by their shares, then, again and again, by what each has needed
//! (apiserver/pkg/util/flowcontrol/apf_controller.go, conc_alloc.go).

use api::flowcontrol::v1::PriorityLevelConfigurationSpec;
use tokio::time::Instant;

/// Half of what was needed counts no more after 5 minutes, at one step in 10 s.
const SMOOTHING: f64 = 0.977;

/// Seats of a level: its own, those that it never lends, and the most that it may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub nominal: usize,
    pub least: usize,
    pub most: usize,
}

/// Shares, the percentage that is lent, the percentage that may be borrowed.
fn wishes(spec: &PriorityLevelConfigurationSpec) -> (f64, f64, Option<f64>) {
    let number = |value: Option<i32>| f64::from(value.unwrap_or(0).max(0));
    match (&spec.limited, &spec.exempt) {
        (Some(level), _) => {
            let borrows = level.borrowing_limit_percent.map(|percent| number(Some(percent)));
            (number(level.nominal_concurrency_shares), number(level.lendable_percent), borrows)
        }
        (None, Some(level)) => (number(level.nominal_concurrency_shares), number(level.lendable_percent), None),
        (None, None) => (0.0, 0.0, None),
    }
}

pub fn divide<'a>(seats: usize, specs: impl Iterator<Item = &'a PriorityLevelConfigurationSpec>) -> Vec<Share> {
    let wishes: Vec<_> = specs.map(wishes).collect();
    let sum = wishes.iter().map(|(shares, ..)| shares).sum::<f64>().max(1.0);
    let share = |(shares, lends, borrows): &(f64, f64, Option<f64>)| {
        let nominal = (seats as f64 * shares / sum).ceil();
        let lent = (nominal * lends.min(100.0) / 100.0).round();
        let borrowed = borrows.map_or(seats as f64, |percent| (nominal * percent / 100.0).round());
        Share { nominal: nominal as usize, least: (nominal - lent) as usize, most: (nominal + borrowed) as usize }
    };
    wishes.iter().map(share).collect()
}

/// Seats that were in use or waited for, followed over time.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    now: f64,
    at: Instant,
    since: Instant,
    sum: f64,
    squares: f64,
    highest: f64,
    pub average: f64,
    pub deviation: f64,
    pub smoothed: f64,
}

impl Demand {
    pub fn new(now: Instant) -> Self {
        Self { now: 0.0, at: now, since: now, sum: 0.0, squares: 0.0, highest: 0.0, average: 0.0, deviation: 0.0, smoothed: 0.0 }
    }

    pub fn set(&mut self, now: Instant, seats: usize) {
        let took = now.saturating_duration_since(self.at).as_secs_f64();
        self.sum += self.now * took;
        self.squares += self.now * self.now * took;
        (self.now, self.at) = (seats as f64, now);
        self.highest = self.highest.max(self.now);
    }

    /// The most that was needed since the last call; what is needed in general is in `smoothed` from now on.
    pub fn take_highest(&mut self, now: Instant) -> usize {
        self.set(now, self.now as usize);
        let took = now.saturating_duration_since(self.since).as_secs_f64();
        if took > 0.0 {
            self.average = self.sum / took;
            self.deviation = (self.squares / took - self.average * self.average).max(0.0).sqrt();
            let envelope = self.average + self.deviation;
            self.smoothed = envelope.max(SMOOTHING * self.smoothed + (1.0 - SMOOTHING) * envelope);
        }
        let highest = self.highest;
        (self.since, self.sum, self.squares, self.highest) = (now, 0.0, 0.0, self.now);
        highest as usize
    }
}

/// What a level asks for: at least, at most, and how much in comparison with others.
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    pub least: f64,
    pub most: f64,
    pub target: f64,
}

/// Gives each level the same proportion of its target within its limits, all seats together. The proportion comes first.
pub fn allot(seats: f64, claims: &[Claim]) -> (f64, Vec<f64>) {
    let at = |proportion: f64| {
        claims.iter().map(move |claim| (proportion * claim.target.max(0.001)).clamp(claim.least, claim.most.max(claim.least)))
    };
    let (mut low, mut high) = (0.0, claims.iter().map(|claim| claim.most / claim.target.max(0.001)).fold(1.0, f64::max));
    for _ in 0..60 {
        let middle = f64::midpoint(low, high);
        if at(middle).sum::<f64>() < seats { low = middle } else { high = middle }
    }
    (high, at(high).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn default_levels_share_600_seats_as_upstream() {
        let levels = kinds::rows::flowcontrol::defaults::priority_levels();
        let shares = divide(600, levels.iter().map(|level| &level.spec));
        let seen: Vec<_> =
            levels.iter().zip(shares).map(|(level, share)| (level.metadata.name.as_deref().unwrap(), share.nominal, share.least)).collect();
        let expected = [
            ("exempt", 0, 0),
            ("catch-all", 11, 11),
            ("system", 66, 44),
            ("node-high", 88, 66),
            ("leader-election", 88, 88),
            ("workload-high", 88, 44),
            ("workload-low", 219, 22),
            ("global-default", 44, 22),
        ];
        assert_eq!(seen, expected);
    }

    #[test]
    fn seats_go_where_they_are_needed() {
        let check = |seats: f64, claims: &[(f64, f64, f64)], expected: &[f64]| {
            let claims: Vec<_> = claims.iter().map(|(least, most, target)| Claim { least: *least, most: *most, target: *target }).collect();
            let seen: Vec<f64> = allot(seats, &claims).1.into_iter().map(f64::round).collect();
            assert_eq!(seen, expected, "{claims:?}");
        };
        check(100.0, &[(10.0, 200.0, 10.0), (10.0, 200.0, 30.0)], &[25.0, 75.0]);
        check(100.0, &[(50.0, 200.0, 50.0), (0.0, 20.0, 90.0)], &[80.0, 20.0]);
        check(100.0, &[(50.0, 200.0, 50.0), (50.0, 200.0, 900.0)], &[50.0, 50.0]);
    }

    #[test]
    fn demand_is_remembered_for_a_while() {
        let mut now = Instant::now();
        let mut demand = Demand::new(now);
        demand.set(now, 40);
        now += Duration::from_secs(10);
        assert_eq!((demand.take_highest(now), demand.smoothed.round()), (40, 40.0));
        demand.set(now, 0);
        for _ in 0..30 {
            now += Duration::from_secs(10);
            demand.take_highest(now);
        }
        assert!((18.0..22.0).contains(&demand.smoothed), "{}", demand.smoothed);
    }
}
