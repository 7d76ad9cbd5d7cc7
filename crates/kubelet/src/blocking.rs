//! Work with files and cgroups, away from the threads that serve connections and pods: a slow disk must not hold those.

use std::any::Any;

/// Runs `work` on a thread that may block.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    *run(Box::new(move || Box::new(work()))).await.downcast().expect("it is what the work gave")
}

type Done = Box<dyn Any + Send>;

/// Not generic: tokio makes the code of a task for each type of work.
async fn run(work: Box<dyn FnOnce() -> Done + Send>) -> Done {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // Only a runtime that is shutting down gives work up; the caller ends with it.
            Err(_) => std::future::pending().await,
        },
    }
}
