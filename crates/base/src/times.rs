//! A histogram of durations, written as Prometheus reads it.

use std::time::Duration;

use crate::scrape::Family;

#[derive(Clone, Debug)]
pub struct Times {
    /// Upper ends in seconds.
    ends: &'static [f64],
    /// How many took at most so long, each bucket by itself.
    buckets: Vec<u64>,
    count: u64,
    sum: f64,
}

impl Times {
    pub fn new(ends: &'static [f64]) -> Self {
        Self { ends, buckets: vec![0; ends.len()], count: 0, sum: 0.0 }
    }

    pub fn add(&mut self, took: Duration) {
        let seconds = took.as_secs_f64();
        self.count += 1;
        self.sum += seconds;
        if let Some(bucket) = self.ends.iter().position(|end| seconds <= *end) {
            self.buckets[bucket] += 1;
        }
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn add_to(&self, family: &mut Family, labels: &[(String, String)]) {
        let cumulative = self.buckets.iter().scan(0, |total, count| {
            *total += count;
            Some(*total)
        });
        let buckets: Vec<_> = self.ends.iter().copied().zip(cumulative).collect();
        family.add_histogram(labels, &buckets, self.count, self.sum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_hold_all_that_was_quicker() {
        let mut times = Times::new(&[0.5, 2.0]);
        [500, 1000, 3000].into_iter().for_each(|took| times.add(Duration::from_millis(took)));
        let mut text = String::new();
        let mut family = Family::new("a", crate::scrape::Kind::HISTOGRAM, "");
        times.add_to(&mut family, &[]);
        family.write(&mut text);
        assert_eq!(
            text,
            "# TYPE a histogram\na_bucket{le=\"0.5\"} 1\na_bucket{le=\"2\"} 2\na_bucket{le=\"+Inf\"} 3\na_sum 4.5\na_count 3\n"
        );
    }
}
