//! Counts the cached objects that a thread reads in bulk, so that tests can bound work without timing it.

use std::cell::Cell;

thread_local! {
    static VISITS: Cell<usize> = const { Cell::new(0) };
}

/// Call it wherever a loop's length depends on the size of a collection.
pub fn add(objects: usize) {
    VISITS.set(VISITS.get().wrapping_add(objects));
}

/// The objects visited on this thread since the last call.
pub fn take() -> usize {
    VISITS.replace(0)
}
