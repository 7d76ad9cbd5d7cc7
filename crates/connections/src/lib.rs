//! Keeps clients from exhausting a process's file descriptors: raises the limit, divides it, and bounds accepted connections.
//!
//! A listener accepts through a [`Pool`], serves each socket inside [`Connection::run`], and reports requests and authentication
//! to the [`Connection`]. Must not know who is authorized to do what.

#![forbid(unsafe_code)]

mod budget;
mod connection;
mod io;
mod pool;
mod table;

pub use budget::{Budget, raise_file_limit};
pub use connection::{Active, Closed, Connection};
pub use io::{TrackedBody, TrackedStream};
pub use pool::Pool;
