//! What every component needs and that knows nothing of Kubernetes: the clock, addresses, backoff, supervised tasks, threads for connections, sorting, log set-up, what the process uses, flags that others have.

pub mod address;
pub mod backoff;
pub mod clock;
#[cfg(all(target_arch = "x86_64", target_env = "gnu", not(target_feature = "crt-static")))]
mod copying;
pub mod duration;
pub mod flags;
pub mod lanes;
pub mod logging;
pub mod order;
pub mod polling;
pub mod process;
pub mod scrape;
pub mod tasks;
pub mod times;

pub use backoff::Backoff;
pub use lanes::Lanes;
pub use order::Order;
pub use tasks::{Boxed, Tasks};
