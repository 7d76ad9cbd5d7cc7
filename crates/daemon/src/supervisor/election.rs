//! Leader election for a supervised component: the Lease is held exactly as long as the component runs.

use std::sync::Arc;

use api::coordination::v1::Lease;
use base::{Boxed, Tasks};
use client::leader::ShortLease;
use client::{Api, Client, Informer, LeaderElector, LeaderOptions, Selection};
use tokio::sync::Notify;

pub struct Election {
    /// The component's own client.
    pub client: Client,
    /// A client that may watch Leases.
    pub observer: Client,
    pub options: LeaderOptions,
    pub short: Option<ShortLease>,
}

impl Election {
    /// Wraps a client of the elected component, so that it writes only while the Lease is valid.
    pub fn guard(election: Option<&Self>) -> impl Fn(Client) -> Client + Send + Sync + use<> {
        let short = election.and_then(|election| election.short.clone());
        move |client| match &short {
            Some(short) => short.guard(client),
            None => client,
        }
    }

    /// Waits for the Lease and runs `work`, which must end when `term` stops. Losing the Lease stops `term`. `None`: it never led.
    pub(super) async fn lead<T>(&self, term: &Tasks, work: Boxed<'_, T>) -> Option<T> {
        let mut elector = LeaderElector::new(self.client.clone(), self.options.clone()).with_short_lease(self.short.clone());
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

    /// Besides polling, looks at each change: a planned restart hands over at once, and an expiry counts from the last renewal.
    async fn acquire(&self, elector: &mut LeaderElector, tasks: &Tasks) {
        let leases = Api::<Lease>::namespaced(self.observer.clone(), &self.options.namespace);
        let informer = Informer::start(&leases, Selection::new(format!("metadata.name={}", self.options.name), ""), tasks);
        let changed = Arc::new(Notify::new());
        let (notify, identity) = (changed.clone(), self.options.identity.clone());
        informer.on_change(move |delta| {
            if delta.current().and_then(|lease| lease.spec.as_ref()?.holder_identity.as_deref()) != Some(identity.as_str()) {
                notify.notify_one();
            }
        });
        loop {
            tokio::select! {
                () = elector.acquire() => return,
                () = changed.notified() => {}
            }
        }
    }
}
