//! How long those who are refused are told to stay away: longer while a priority level goes on refusing. The numbers are upstream's
//! (apiserver/pkg/util/flowcontrol/dropped_requests_tracker.go).

use std::collections::VecDeque;

const LONGEST: i64 = 32;
/// Refusals a second from which the time doubles. Below one a second it shrinks.
const MANY: i64 = 3;

/// All times are whole seconds.
pub struct RetryAfter {
    wait: i64,
    doubled_at: i64,
    /// Seconds in which some were refused, and how many; the newest last.
    refused: VecDeque<(i64, i64)>,
}

impl Default for RetryAfter {
    fn default() -> Self {
        Self { wait: 1, doubled_at: 0, refused: VecDeque::new() }
    }
}

impl RetryAfter {
    /// Counts one more, and says what it is told. That changes with the first one of a second.
    pub fn refuse(&mut self, now: i64) -> i64 {
        if let Some((_, count)) = self.refused.back_mut().filter(|(second, _)| *second == now) {
            *count += 1;
            return self.wait;
        }
        self.refused.retain(|(second, _)| (1..=LONGEST).contains(&(now - second)));
        let lately: i64 = self.refused.iter().filter(|(second, _)| now - second <= self.wait).map(|(_, count)| count).sum();
        if lately >= MANY * self.wait && now - self.doubled_at >= self.wait {
            (self.wait, self.doubled_at) = ((self.wait * 2).min(LONGEST), now);
        } else if lately < self.wait {
            self.wait = (self.wait - 1).max(1);
        }
        self.refused.push_back((now, 1));
        self.wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_doubles_under_overload_and_shrinks_afterwards() {
        let mut retry = RetryAfter::default();
        let mut told = |second: i64, count: usize| (0..count).map(|_| retry.refuse(1000 + second)).last().unwrap();
        assert_eq!((0..5).map(|second| told(second, 2)).collect::<Vec<_>>(), [1; 5]);
        assert_eq!((10..19).map(|second| told(second, 3)).collect::<Vec<_>>(), [1, 2, 2, 4, 4, 4, 4, 8, 8]);
        assert_eq!((19..200).map(|second| told(second, 50)).last(), Some(32));
        assert_eq!([300, 301, 302].map(|second| told(second, 1)), [31, 30, 29]);
    }
}
