//! Waits for the signal that stops a component.

use daemon::signals::end;

/// Waits for a signal or until a task fails; true for the latter.
pub async fn end_or_failure(tasks: &base::Tasks) -> bool {
    crate::memory::trim_periodically(tasks);
    tokio::select! {
        signal = end() => {
            tracing::info!(signal, "stopping");
            false
        }
        () = tasks.failed() => true,
    }
}
