//! The managed containerd, the CRI client of the lifecycle commands, and images. Callers decide when to use them.

#![forbid(unsafe_code)]

pub mod containerd;
pub mod image;
pub mod runtime;
