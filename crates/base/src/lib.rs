//! What every component needs and that knows nothing of Kubernetes: the clock, addresses, backoff, supervised tasks, threads for connections, log set-up, what the process uses, flags that others have.

#![forbid(unsafe_code)]

pub mod address;
pub mod backoff;
pub mod clock;
pub mod duration;
pub mod flags;
pub mod hash;
pub mod logging;
pub mod polling;
pub mod process;
pub mod runtimes;
pub mod scrape;
pub mod simulation;
pub mod tasks;
pub mod times;

pub use backoff::Backoff;
pub use runtimes::CoreRuntimes;
pub use tasks::{Boxed, Tasks};
