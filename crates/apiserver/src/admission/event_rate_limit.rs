//! EventRateLimit: nobody fills the store with Events (plugin/pkg/admission/eventratelimit).

use api::core::v1::Event;
use api::{Reason, StatusError};
use base::Boxed;
use client::limit::TokenBucket;
use hashbrown::HashMap;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use super::{AdmissionError, AdmissionRequest, Operation, Plugin};

/// How many keys are remembered where the limit does not say.
const KEYS: usize = 4096;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
enum Per {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Limit {
    #[serde(rename = "type")]
    per: Per,
    qps: i32,
    #[serde(default)]
    burst: i32,
    #[serde(default)]
    cache_size: i32,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Configuration {
    limits: Vec<Limit>,
}

impl Configuration {
    pub fn check(&self) -> Result<(), String> {
        if self.limits.is_empty() {
            return Err("limits: Required value".into());
        }
        for (at, limit) in self.limits.iter().enumerate() {
            let positive = |name: &str, value: i32| match value {
                1.. => Ok(()),
                _ => Err(format!("limits[{at}].{name}: Invalid value: {value}: must be positive")),
            };
            positive("qps", limit.qps)?;
            positive("burst", limit.burst)?;
            if limit.cache_size < 0 {
                return Err(format!("limits[{at}].cacheSize: Invalid value: {}: must not be negative", limit.cache_size));
            }
        }
        Ok(())
    }
}

struct Limiter {
    limit: Limit,
    buckets: Mutex<HashMap<String, (TokenBucket, Instant)>>,
}

impl Limiter {
    fn allows(&self, key: &str, now: Instant) -> bool {
        let most = if self.limit.cache_size == 0 { KEYS } else { self.limit.cache_size.unsigned_abs() as usize };
        let mut buckets = self.buckets.lock();
        if !buckets.contains_key(key) && buckets.len() >= most {
            // Seldom: a key that was not asked about for the longest time starts anew.
            let oldest = buckets.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| key.clone());
            oldest.map(|key| buckets.remove(&key));
        }
        let full = || (TokenBucket::new(f64::from(self.limit.qps), self.limit.burst.unsigned_abs(), now), now);
        let (bucket, used) = buckets.entry_ref(key).or_insert_with(full);
        *used = now;
        bucket.try_take(now)
    }
}

pub struct EventRateLimit {
    keepers: Vec<Limiter>,
}

impl EventRateLimit {
    pub fn new(configuration: &Configuration) -> Result<Self, AdmissionError> {
        let wrong = |error| AdmissionError(format!("EventRateLimit: {error}: --admission-control-config-file must set the limits"));
        configuration.check().map_err(wrong)?;
        let keepers = configuration.limits.iter().map(|limit| Limiter { limit: limit.clone(), buckets: Mutex::default() });
        Ok(Self { keepers: keepers.collect() })
    }
}

/// Whose share an Event takes.
fn key(per: Per, request: &AdmissionRequest<'_>) -> String {
    match per {
        Per::Server => String::new(),
        Per::Namespace => request.namespace.to_owned(),
        Per::User => request.user.name.clone(),
        Per::SourceAndObject => {
            let Some(event) = request.get::<Event>() else { return String::new() };
            let (source, object) = (event.source.as_ref(), &event.involved_object);
            let parts = [
                source.and_then(|s| s.component.as_deref()),
                source.and_then(|s| s.host.as_deref()),
                object.kind.as_deref(),
                object.namespace.as_deref(),
                object.name.as_deref(),
                object.uid.as_deref(),
                object.api_version.as_deref(),
            ];
            parts.into_iter().flatten().collect()
        }
    }
}

impl Plugin for EventRateLimit {
    fn name(&self) -> &'static str {
        "EventRateLimit"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let is_write = matches!(request.operation, Operation::Create | Operation::Update);
            if !is_write || !request.is("", "events") || request.dry_run {
                return Ok(());
            }
            let now = base::clock::monotonic();
            let mut reached = Vec::new();
            for keeper in &self.keepers {
                let key = key(keeper.limit.per, request);
                if !keeper.allows(&key, now) {
                    reached.push(format!("limit reached on type {:?} for key {key}", keeper.limit.per));
                }
            }
            match reached.as_slice() {
                [] => Ok(()),
                [one] => Err(StatusError::new(Reason::TooManyRequests, one)),
                more => Err(StatusError::new(Reason::TooManyRequests, format!("[{}]", more.join(", ")))),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn limits_are_checked() {
        let check = |limits: serde_json::Value, expected: &str| {
            let configuration: Configuration = serde_json::from_value(json!({"limits": limits})).unwrap();
            assert_eq!(configuration.check().err().unwrap_or_default(), expected);
        };
        check(json!([]), "limits: Required value");
        check(json!([{"type": "Server", "qps": 5, "burst": 10}]), "");
        check(json!([{"type": "Server", "qps": 0, "burst": 10}]), "limits[0].qps: Invalid value: 0: must be positive");
        check(json!([{"type": "User", "qps": 5}]), "limits[0].burst: Invalid value: 0: must be positive");
        let unknown = serde_json::from_value::<Configuration>(json!({"limits": [{"type": "Node", "qps": 5}]}));
        assert!(unknown.unwrap_err().to_string().contains("unknown variant `Node`"));
    }

    #[tokio::test(start_paused = true)]
    async fn each_key_has_its_share() {
        let limit = Limit { per: Per::Namespace, qps: 1, burst: 2, cache_size: 2 };
        let keeper = Limiter { limit, buckets: Mutex::default() };
        let start = base::clock::monotonic();
        let later = |seconds: u64| start + Duration::from_secs(seconds);
        assert_eq!([0, 0, 0].map(|at| keeper.allows("a", later(at))), [true, true, false]);
        assert!(keeper.allows("b", later(0)) && keeper.allows("a", later(1)));
        // No more keys than were asked for: "b" is forgotten and begins anew.
        assert!(keeper.allows("c", later(1)));
        assert_eq!(keeper.buckets.lock().len(), 2);
    }
}
