//! Reports panics in connections and requests to the controller's `Tasks`, so that its supervisor restarts it.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;

use base::Tasks;
use futures::FutureExt;

/// Spawns on the current connection thread, whose tasks all end when the controller stops.
#[derive(Clone)]
pub struct Spawner(Arc<Tasks>);

impl Spawner {
    pub fn new(tasks: &Tasks) -> Self {
        Self(Arc::new(tasks.clone()))
    }

    pub fn spawn(&self, task: impl Future + Send + 'static) {
        let tasks = self.0.clone();
        tokio::spawn(AssertUnwindSafe(task).catch_unwind().map(move |outcome| {
            if let Err(panic) = outcome {
                tasks.spawn_critical("ingress-connection", async move { resume_unwind(panic) });
            }
        }));
    }
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, task: F) {
        self.spawn(task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_on_a_connection_thread_fails_the_controller() {
        let tasks = Tasks::new();
        let runtimes = base::CoreRuntimes::new("test", &tasks).unwrap();
        {
            let _runtime = runtimes.enter();
            Spawner::new(&tasks).spawn(async { panic!("injected") });
        }
        assert!(tokio::time::timeout(std::time::Duration::from_secs(60), tasks.failed()).await.is_ok());
        tasks.stop();
    }
}
