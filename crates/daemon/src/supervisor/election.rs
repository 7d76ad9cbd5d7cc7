//! Leader election for a supervised component: the Lease is held exactly as long as the component runs.

use std::sync::Arc;

use api::coordination::v1::Lease;
use base::{Boxed, Tasks};
use client::{Api, Client, Informer, LeaderElector, LeaderOptions, Selection};
use tokio::sync::Notify;

pub struct Election {
    /// The component's own client.
    pub client: Client,
    /// A client that may watch Leases.
    pub observer: Client,
    pub options: LeaderOptions,
}

impl Election {
    /// Waits for the Lease and runs `work`, which must end when `term` stops. Losing the Lease stops `term`. `None`: it never led.
    pub(super) async fn lead<T>(&self, term: &Tasks, work: Boxed<'_, T>) -> Option<T> {
        let mut elector = LeaderElector::new(self.client.clone(), self.options.clone());
        tokio::select! {
            () = term.stopping() => return None,
            () = self.acquire(&mut elector, term) => {}
        }
        // The Lease is released only after the work has ended, so two leaders never overlap.
        let working = Tasks::new();
        let work = async {
            let result = work.await;
            working.stop();
            result
        };
        let hold = async {
            elector.hold(&working).await;
            term.stop();
        };
        Some(tokio::join!(work, hold).0)
    }

    /// Besides polling, tries as soon as the Lease is released, so that a planned restart hands over at once.
    async fn acquire(&self, elector: &mut LeaderElector, tasks: &Tasks) {
        let leases = Api::<Lease>::namespaced(self.observer.clone(), &self.options.namespace);
        let informer = Informer::start(&leases, Selection::new(format!("metadata.name={}", self.options.name), ""), tasks);
        let released = Arc::new(Notify::new());
        let notify = released.clone();
        informer.on_change(move |delta| {
            if delta.current().and_then(|lease| lease.spec.as_ref()?.holder_identity.as_deref()).is_none_or(str::is_empty) {
                notify.notify_one();
            }
        });
        loop {
            tokio::select! {
                () = elector.acquire() => return,
                () = released.notified() => {}
            }
        }
    }
}
