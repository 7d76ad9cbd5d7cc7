//! Huge pages make a large heap quicker to use, but would more than double the memory of an idle cluster, and the kernel fills holes in them again that
//! were given back. So the process has them only while it is large and busy.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Processor time between two looks.
const BUSY: Duration = Duration::from_millis(500);
const LARGE_BYTES: u64 = 64 << 20;
/// When its work ends, and then at one of so many looks, a large process gives back what it does not use.
const GIVE_BACK_EVERY: u32 = 10;

/// Best effort: either way all works.
pub fn allow(is_allowed: bool) {
    _ = rustix::thread::disable_transparent_huge_pages(!is_allowed);
}

pub async fn follow_load() {
    let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let (mut before, mut is_allowed) = (used(), false);
    for look in (0..GIVE_BACK_EVERY).cycle() {
        tokio::time::sleep(LOOK_EVERY).await;
        let now = used();
        let is_large = || base::process::own_bytes().is_some_and(|bytes| bytes >= LARGE_BYTES);
        let is_wanted = now.saturating_sub(before) >= BUSY && is_large();
        if is_wanted != is_allowed {
            allow(is_wanted);
            allocator::hold_on(is_wanted);
        }
        if !is_wanted && (is_allowed || look == 0) && is_large() {
            allocator::ask_to_give_back();
        }
        (before, is_allowed) = (now, is_wanted);
    }
}
