//! Compares the keys and revisions in the cache with the datastore's, and reloads a collection that differs (`DetectCacheInconsistency`).

use std::sync::Arc;
use std::time::Duration;

use api::features::{Features, Gate};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use store::{KeyRange, Kv, KvError, RangeRequest};

use super::{Cache, Collection, PAGE, Search};

const PERIOD: Duration = Duration::from_secs(300);

/// By group, resource and status.
pub(super) type Checks = Family<[(&'static str, &'static str); 3], Counter>;

impl Cache {
    pub fn start_consistency_checks(self: &Arc<Self>, features: &Features, tasks: &base::Tasks) {
        if features.has(Gate::DetectCacheInconsistency) {
            let cache = self.clone();
            tasks.spawn_restarting("apiserver-cache-consistency", move || cache.clone().check_periodically());
        }
    }

    async fn check_periodically(self: Arc<Self>) {
        loop {
            tokio::time::sleep(PERIOD).await;
            let collections: Vec<_> = self.tables.now().collections().cloned().collect();
            for collection in collections {
                self.check(collection).await;
            }
        }
    }

    async fn check(&self, collection: Arc<Collection>) {
        let (is_consistent, info) = (self.is_consistent(&collection).await, collection.row.info());
        // The collection of a changed CRD is no longer updated, and unreadable objects are reported elsewhere.
        if !self.tables.now().collections().any(|served| Arc::ptr_eq(served, &collection)) || collection.unreadable(|_| true).is_some() {
            return;
        }
        let status = match is_consistent {
            Ok(true) => "success",
            Ok(false) => {
                tracing::error!(prefix = collection.prefix, "the watch cache differs from the datastore; reloading it");
                let source = self.source(&collection);
                source.inconsistent.lock().push(collection);
                source.want_reload.notify_one();
                "failure"
            }
            Err(error) => {
                tracing::debug!(%error, prefix = collection.prefix, "cannot compare the watch cache with the datastore");
                "error"
            }
        };
        self.checks.get_or_create(&[("group", info.group), ("resource", info.resource), ("status", status)]).inc();
    }

    /// Each page is compared at its own revision, so that no snapshot is held.
    async fn is_consistent(&self, collection: &Arc<Collection>) -> Result<bool, KvError> {
        let (source, table, mut start) = (self.source(collection), self.tables.now(), String::new());
        let key = |below: &str| Bytes::from([&collection.prefix, below].concat());
        loop {
            let page = collection.search(source.revision(), &Search { start: &start, limit: PAGE, ..Search::ALL }).await;
            let next = page.entries.last().filter(|_| page.has_more).map(|last| format!("{}\0", last.key));
            let end = next.as_deref().map(key).or_else(|| KeyRange::prefix(key("")).end).unwrap_or_default();
            let request = RangeRequest { keys_only: true, ..RangeRequest::new(KeyRange::between(key(&start), end)).at(page.revision) };
            let found = source.storage.range(request).await?;
            let stored = found.kvs.iter().filter_map(|kv| {
                self.locate(source, &table, &kv.key).filter(|(of, _)| Arc::ptr_eq(of, collection)).map(|(_, key)| (key, kv.mod_revision))
            });
            if !stored.eq(page.entries.iter().map(|entry| (&*entry.key, entry.revision))) {
                return Ok(false);
            }
            let Some(next) = next else { return Ok(true) };
            start = next;
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use api::core::v1::Secret;
    use store::{Engine, EngineOptions, PutRequest};

    use super::*;
    use crate::cache::Change;
    use crate::{ApiServer, Options};

    #[tokio::test(start_paused = true)]
    async fn a_lost_object_is_noticed_and_reloaded() {
        for is_enabled in [false, true] {
            let tasks = base::Tasks::new();
            let engine = Engine::in_memory(EngineOptions::default(), &tasks);
            for number in 0..=PAGE {
                engine.put(PutRequest::new(format!("/registry/secrets/a/{number}"), r#"{"metadata":{}}"#)).await.unwrap();
            }
            let objects = ApiServer::for_tests(Options::default(), Arc::new(engine)).unwrap().objects();
            let (cache, follower, secrets) = (&objects.cache, objects.cache.clone(), objects.collection::<Secret>().unwrap());
            cache.load().await.unwrap();
            tasks.spawn("follower", async move { drop(follower.follow(follower.main()).await) });
            cache.start_consistency_checks(&Features::default().with(Gate::DetectCacheInconsistency, is_enabled), &tasks);
            secrets.apply(vec![Change::Delete { key: "a/999".into(), revision: cache.main().revision() }]);
            tokio::time::sleep(PERIOD * 5 / 2).await;
            let count = |status| cache.checks.get_or_create(&[("group", ""), ("resource", "secrets"), ("status", status)]).get();
            assert_eq!([count("failure") == 1, count("success") == 1, secrets.get("a/999").is_some()], [is_enabled; 3]);
            tasks.stop();
        }
    }
}
