//! The global allocator, mimalloc, and a way to return its free pages to the kernel after a burst of load.

#![allow(unsafe_code, reason = "calls mimalloc")]

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

static REQUESTED: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static HANDLED: Cell<u32> = const { Cell::new(0) };
}

// SAFETY: this is the signature in mimalloc.h, and any thread may call the function at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// mimalloc reclaims blocks that other threads freed only when the owning thread allocates again, so an idle thread would hold them forever.
pub fn request_trim() {
    REQUESTED.fetch_add(1, Ordering::Relaxed);
}

/// Called by a thread before it parks.
pub fn trim_if_requested() {
    let requested = REQUESTED.load(Ordering::Relaxed);
    if HANDLED.replace(requested) != requested {
        mi_collect(true);
    }
}
