//! Since when taints have been running out the tolerations of an object. A taint that does not tell when it came, as those of `kubectl taint`, came when
//! it was first seen.

use std::collections::HashMap;

use api::meta::v1::Time;
use client::ObjectKey;
use jiff::Timestamp;
use parking_lot::Mutex;

/// Key, value and first sight of taints without a time.
type Seen = Vec<(String, Option<String>, Timestamp)>;

#[derive(Default)]
pub struct EvictionDeadlines(Mutex<HashMap<ObjectKey, Seen>>);

/// One look at the taints of an object.
pub struct Sight {
    before: Option<Seen>,
    seen: Seen,
    now: Timestamp,
}

impl EvictionDeadlines {
    /// The object is forgotten, unless the sight is given to `keep`.
    pub fn look(&self, key: &ObjectKey, now: Timestamp) -> Sight {
        Sight { before: self.0.lock().remove(key), seen: Vec::new(), now }
    }

    pub fn keep(&self, key: &ObjectKey, sight: Sight) {
        self.0.lock().insert(key.clone(), sight.seen);
    }

    pub fn forget(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}

impl Sight {
    pub fn was_doomed(&self) -> bool {
        self.before.is_some()
    }

    /// When a taint came.
    pub fn since(&mut self, key: &str, value: &Option<String>, added: Option<&Time>) -> Timestamp {
        if let Some(added) = added {
            return added.0;
        }
        let known = self.before.iter().flatten().find(|known| known.0 == key && known.1 == *value);
        let since = known.map_or(self.now, |known| known.2);
        self.seen.push((key.to_owned(), value.clone(), since));
        since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_taint_has_its_own_time_for_as_long_as_it_stays() {
        let (doomed, key) = (EvictionDeadlines::default(), ObjectKey::new("n", "p"));
        let look = |taints: &[&str], now: i64| {
            let mut sight = doomed.look(&key, Timestamp::from_second(now).expect("in range"));
            let times: Vec<i64> = taints.iter().map(|taint| sight.since(taint, &None, None).as_second()).collect();
            doomed.keep(&key, sight);
            times
        };
        assert_eq!(look(&["a"], 1), [1]);
        assert_eq!(look(&["a", "b"], 2), [1, 2]);
        assert_eq!(look(&["b"], 3), [2]);
        assert_eq!(look(&["a", "b"], 4), [4, 2]);
        doomed.forget(&key);
        assert_eq!(look(&["b"], 5), [5]);
    }
}
