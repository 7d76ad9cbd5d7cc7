//! Keeps the memory use of a long-running process close to its live heap.

use std::time::Duration;

const TRIM_INTERVAL: Duration = Duration::from_secs(10);

/// Transparent huge pages more than double the memory of an idle cluster. Best effort: the process works either way.
pub fn disable_huge_pages() {
    _ = rustix::thread::disable_transparent_huge_pages(true);
}

pub fn trim_periodically(tasks: &base::Tasks) {
    tasks.spawn("heap trim", async {
        loop {
            tokio::time::sleep(TRIM_INTERVAL).await;
            allocator::request_trim();
        }
    });
}
