//! The threads that serve connections: each connection stays on one of them from its beginning to its end. What wakes it then wakes that thread and no
//! other; on a runtime of many threads each wake would send a second one looking for work, which costs more than a small request.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, EnterGuard, Handle};

use crate::Tasks;

/// As many as there are processors.
pub fn count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// They end when the tasks that they were made for stop.
#[derive(Clone)]
pub struct CoreRuntimes(Arc<(Vec<Handle>, AtomicUsize)>);

impl CoreRuntimes {
    /// `name`: what the threads are called.
    pub fn new(name: &str, tasks: &Tasks) -> std::io::Result<Self> {
        let lane = |_| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (handle, tasks) = (runtime.handle().clone(), tasks.clone());
            std::thread::Builder::new().name(name.into()).spawn(move || runtime.block_on(tasks.stopping()))?;
            Ok(handle)
        };
        let lanes = (0..count()).map(lane).collect::<std::io::Result<_>>()?;
        Ok(Self(Arc::new((lanes, AtomicUsize::new(0)))))
    }

    /// Makes the next lane the one where tasks begin and sockets belong, until the guard goes.
    pub fn enter(&self) -> EnterGuard<'_> {
        let (lanes, next) = &*self.0;
        lanes[next.fetch_add(1, Ordering::Relaxed) % lanes.len()].enter()
    }
}
