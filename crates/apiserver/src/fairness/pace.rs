//! Lists that search a large collection take a core for milliseconds. Seats do not hold back one client that asks for them in a loop; this does,
//! while others write.

use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A user's searches get one part in so many of a core.
const PARTS: u32 = 10;
/// Shorter searches are not counted.
const CHEAP: Duration = Duration::from_micros(200);
/// For so long a user who has not searched lately goes on at full speed, reckoned in paced time.
const CREDIT: Duration = Duration::from_millis(300);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// By user, until when what they have searched is paid for.
#[derive(Default)]
pub struct Pace(Mutex<HashMap<String, Instant>>);

impl Pace {
    /// How long the answer is to wait, after a search that took so long.
    pub fn charge(&self, user: &str, took: Duration) -> Duration {
        if took < CHEAP {
            return Duration::ZERO;
        }
        let (now, mut users) = (base::clock::monotonic(), self.0.lock());
        users.retain(|_, until| *until > now);
        let until = users.entry_ref(user).or_insert(now);
        *until = (*until + took * PARTS).min(now + CREDIT + LONGEST_PAUSE);
        until.saturating_duration_since(now + CREDIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_loop_gets_its_part_and_others_do_not_wait() {
        let (pace, search, began) = (Pace::default(), Duration::from_millis(5), base::clock::monotonic());
        for _ in 0..200 {
            tokio::time::sleep(search).await;
            tokio::time::sleep(pace.charge("loop", search)).await;
        }
        assert!((9_600..10_000).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
        assert_eq!((pace.charge("person", search), pace.charge("loop", CHEAP / 2)), (Duration::ZERO, Duration::ZERO));
        tokio::time::sleep(CREDIT).await;
        assert_eq!(pace.charge("loop", search), Duration::ZERO);
    }
}
