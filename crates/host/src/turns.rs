//! How the kernel lets this process take turns with others.

#![allow(unsafe_code, reason = "sched_setscheduler has no safe wrapper")]

/// From now on this thread, and those that it starts, get their share of the processors, but do not push another one aside each time they wake up
/// (SCHED_BATCH in sched(7)). Best effort: where a sandbox refuses it, all works as before.
pub fn never_interrupt() {
    // SAFETY: all zeros are valid parameters, and the call only reads them.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &std::mem::zeroed()) };
}
