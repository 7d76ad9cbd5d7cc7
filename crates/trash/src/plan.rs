//! Decides which entries of a trash have outlived its limits. Pure.

use std::time::Duration;

use jiff::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub age: Duration,
    pub bytes: u64,
}

/// `entries`: the deletion time and size of each, oldest first. Returns the indices to purge. The newest entries that fit stay, so one that is too
/// large does not displace the others.
pub(crate) fn expired(entries: &[(Timestamp, u64)], limits: Limits, now: Timestamp) -> Vec<usize> {
    let (mut room, mut expired) = (limits.bytes, Vec::new());
    for (index, (deleted, bytes)) in entries.iter().enumerate().rev() {
        // A clock that has gone back makes nothing older.
        let age = Duration::try_from(now.duration_since(*deleted)).unwrap_or_default();
        match room.checked_sub(*bytes).filter(|_| age < limits.age) {
            Some(rest) => room = rest,
            None => expired.push(index),
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_and_size_bound_the_trash() {
        let time = |second| Timestamp::from_second(second).unwrap();
        for (name, entries, expected) in [
            ("within limits", [(950, 5), (990, 5)], vec![]),
            ("too old", [(900, 1), (901, 1)], vec![0]),
            ("too large together", [(950, 6), (990, 6)], vec![0]),
            ("too large alone", [(950, 6), (990, 11)], vec![1]),
            ("from the future", [(950, 1), (9000, 1)], vec![]),
        ] {
            let (entries, limits) =
                (entries.map(|(second, bytes)| (time(second), bytes)), Limits { age: Duration::from_secs(100), bytes: 10 });
            assert_eq!(expired(&entries, limits, time(1000)), expected, "{name}");
        }
    }
}
