//! The proxy's HTTP endpoints: `/health` and `/metrics` for the cluster, and the same under `/proxy` for itself.

use std::sync::atomic::Ordering;

use base::scrape::{CONTENT_TYPE, Family, Kind};
use http::{Response, StatusCode};
use tonic::body::Body;

use super::GrpcProxy;
use super::backend::{Caller, HEALTH_TIMEOUT};
use super::feeds::Upstream;
use crate::pb;
use crate::server::http::{answer, not_found, text};

impl GrpcProxy {
    pub(super) async fn monitoring(&self, path: &str) -> Response<Body> {
        match path {
            "/health" | "/proxy/health" => {
                let reason = match self.backend.check_health().await {
                    Err(status) => format!("GET ERROR:{}", status.message()),
                    Ok(()) if path == "/proxy/health" && !self.can_watch().await => "WATCH TIMEOUT".into(),
                    Ok(()) => String::new(),
                };
                let code = if reason.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
                answer(code, "application/json", serde_json::json!({"health": reason.is_empty().to_string(), "reason": reason}).to_string())
            }
            "/metrics" => match self.backend.transport().get(path).await {
                Ok(response) => response.map(Body::new),
                Err(error) => text(StatusCode::BAD_GATEWAY, format!("cannot read the member's metrics: {error}\n")),
            },
            "/proxy/metrics" => answer(StatusCode::OK, CONTENT_TYPE, self.metrics()),
            _ => not_found(),
        }
    }

    async fn can_watch(&self) -> bool {
        let request = pb::WatchCreateRequest { key: "health".into(), ..Default::default() };
        matches!(tokio::time::timeout(HEALTH_TIMEOUT, Upstream::open(&self.backend, &Caller::default(), request)).await, Ok(Ok(_)))
    }

    fn metrics(&self) -> String {
        let mut page = base::process::text();
        let (watchers, events) = (self.feeds.coalesced_watchers() as u64, self.feeds.coalesced_events.load(Ordering::Relaxed));
        let cache = self.cache.lock();
        for (name, kind, help, value) in [
            ("watchers_coalescing", Kind::GAUGE, "Client watchers that share another watcher's watch.", watchers),
            ("events_coalescing", Kind::COUNTER, "Events that the cluster did not have to send again.", events),
            ("cache_keys", Kind::GAUGE, "Cached responses.", cache.count() as u64),
            ("cache_hits", Kind::COUNTER, "Serializable reads served from the cache.", cache.hits),
            ("cache_misses", Kind::COUNTER, "Serializable reads sent to the cluster.", cache.misses),
        ] {
            page += &Family::single(&format!("etcd_grpc_proxy_{name}_total"), kind, help, &[], value as f64);
        }
        page
    }
}
