//! Collects the families of one scrape.

use base::scrape::{self, Kind};
use num_traits::AsPrimitive;
use store::Durations;

#[derive(Default)]
pub struct Page(Vec<scrape::Family>);

pub struct Family<'a>(&'a mut scrape::Family);

impl Page {
    pub fn gauge(&mut self, name: &str, help: &str) -> Family<'_> {
        self.family(name, Kind::GAUGE, help)
    }

    pub fn counter(&mut self, name: &str, help: &str) -> Family<'_> {
        self.family(name, Kind::COUNTER, help)
    }

    pub fn histogram(&mut self, name: &str, help: &str) -> Family<'_> {
        self.family(name, Kind::HISTOGRAM, help)
    }

    fn family(&mut self, name: &str, kind: Kind, help: &str) -> Family<'_> {
        Family(self.0.push_mut(scrape::Family::new(name, kind, help)))
    }

    pub fn finish(self) -> String {
        let mut text = String::new();
        self.0.into_iter().for_each(|family| family.write(&mut text));
        text
    }
}

impl Family<'_> {
    /// The only sample, without labels.
    pub fn is(&mut self, value: impl AsPrimitive<f64>) {
        self.with(&[], value);
    }

    pub fn with(&mut self, labels: &[(&str, &str)], value: impl AsPrimitive<f64>) {
        self.0.add(&scrape::labels(labels), value.as_());
    }

    pub fn durations(&mut self, labels: &[(&str, &str)], durations: &Durations) {
        self.times(labels, durations.read());
    }

    pub fn times(&mut self, labels: &[(&str, &str)], (buckets, count, sum): (Vec<(f64, u64)>, u64, f64)) {
        self.0.add_histogram(&scrape::labels(labels), &buckets, count, sum);
    }
}
