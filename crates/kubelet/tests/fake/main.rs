//! The kubelet against a runtime that is played: what a real one does rarely, late or never.

mod driver;
mod pleg;
mod rotation;
mod runtime;
