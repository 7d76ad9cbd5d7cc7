//! Failover from a dead node: peer failure detection, self-fencing, and the eviction of a failed node's pods.
//!
//! The decisions are pure state machines (`peers::detector`, `fencing::member`, `fencing::inquiry`). The other modules do their I/O.

pub mod fencing;
pub mod peers;

pub use peers::Peers;
