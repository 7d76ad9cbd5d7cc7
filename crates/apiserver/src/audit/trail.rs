//! What is known of one request that the policy wants written down.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::meta::v1::ObjectMeta;
use bytes::Bytes;
use http::header::{HeaderMap, USER_AGENT};
use http::request::Parts;
use parking_lot::Mutex;
use serde_json::Value;
use serde_json::value::RawValue;

use super::event::{AuthenticationMetadata, Event, ObjectRef, Outcome, User};
use super::policy::{Keep, Level, Stage};
use super::{AUDIT_ID, Audit};
use crate::auth::{Attributes, Other, PeerAddress, UserInfo};

/// Upstream: maxUserAgentLength and userAgentTruncateSuffix in apiserver/pkg/audit/request.go.
const LONGEST_AGENT: usize = 1024;
const CUT: &str = "...TRUNCATED";

pub struct Trail {
    audit: Arc<Audit>,
    keep: Keep,
    /// The `Audit-Id`.
    pub id: String,
    /// Watches and streams say when their answer begins.
    pub is_long: bool,
    uri: String,
    verb: String,
    user: Arc<UserInfo>,
    source_ips: Vec<String>,
    user_agent: String,
    received: String,
    found: Mutex<Found>,
}

/// What is learned on the way.
#[derive(Default)]
struct Found {
    impersonated: Option<Other>,
    object: Option<ObjectRef>,
    outcome: Option<Outcome>,
    request: Option<Box<RawValue>>,
    response: Option<Box<RawValue>>,
    has_ended: bool,
}

impl Trail {
    /// `None`: the policy wants nothing of this request.
    pub fn new(
        audit: &Arc<Audit>,
        parts: &Parts,
        asked: &Attributes<'_>,
        user: Arc<UserInfo>,
        received: jiff::Timestamp,
        is_long: bool,
    ) -> Option<Self> {
        let keep = audit.policy.decide(asked);
        audit.meters.count(keep.level);
        if keep.level == Level::None {
            return None;
        }
        let object = asked.is_resource.then(|| ObjectRef {
            resource: asked.resource.into(),
            namespace: asked.namespace.into(),
            name: asked.name.into(),
            api_group: asked.group.into(),
            api_version: asked.version.into(),
            subresource: asked.subresource.into(),
            ..ObjectRef::default()
        });
        let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).filter(|text| !text.is_empty());
        Some(Self {
            audit: audit.clone(),
            keep,
            id: text(AUDIT_ID).map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned),
            is_long,
            uri: parts.uri.path_and_query().map_or("/", |uri| uri.as_str()).to_owned(),
            verb: asked.verb.to_owned(),
            user,
            source_ips: source_ips(&parts.headers, parts.extensions.get::<PeerAddress>().map(|peer| peer.0.ip())),
            user_agent: agent(text(USER_AGENT.as_str()).unwrap_or_default()),
            received: micros(received),
            found: Mutex::new(Found { object, ..Found::default() }),
        })
    }

    /// Whether what was sent is kept.
    pub fn wants_request(&self) -> bool {
        self.keep.level >= Level::Request
    }

    /// Whether the answer itself is kept.
    pub fn wants_response(&self) -> bool {
        self.keep.level == Level::RequestResponse
    }

    /// Nothing more is said of the request.
    pub fn end(&self) {
        self.found.lock().has_ended = true;
    }

    pub fn has_ended(&self) -> bool {
        self.found.lock().has_ended
    }

    pub fn impersonates(&self, other: Other) {
        self.found.lock().impersonated = Some(other);
    }

    /// Notes the object that was sent. What its URL did not say of it, it says itself.
    pub fn sent(&self, meta: Option<&ObjectMeta>, value: impl FnOnce() -> Value) {
        let mut found = self.found.lock();
        if let (Some(object), Some(meta)) = (&mut found.object, meta) {
            let fill = |field: &mut String, text: &Option<String>| {
                if let (true, Some(text)) = (field.is_empty(), text) {
                    field.clone_from(text);
                }
            };
            fill(&mut object.namespace, &meta.namespace);
            fill(&mut object.name, &meta.name);
            fill(&mut object.uid, &meta.uid);
            fill(&mut object.resource_version, &meta.resource_version);
        }
        if self.wants_request() && found.request.is_none() {
            found.request = self.raw(value());
        }
    }

    pub fn answered(&self, outcome: Outcome, object: Option<Value>) {
        let mut found = self.found.lock();
        found.outcome = Some(outcome);
        if let Some(object) = object.filter(|_| self.wants_response()) {
            found.response = self.raw(object);
        }
    }

    fn raw(&self, mut value: Value) -> Option<Box<RawValue>> {
        if self.keep.omit_managed_fields {
            omit_managed_fields(&mut value);
        }
        serde_json::value::to_raw_value(&value).ok()
    }

    /// Encodes the event of a stage for each outlet.
    pub fn events(&self, stage: Stage, annotations: &BTreeMap<String, String>) -> Vec<Option<Bytes>> {
        if self.keep.omit_stages.contains(&stage) {
            return Vec::new();
        }
        let now = if stage == Stage::RequestReceived { self.received.clone() } else { micros(base::clock::now()) };
        let found = self.found.lock();
        let event = Event {
            level: self.keep.level,
            id: &self.id,
            stage,
            uri: &self.uri,
            verb: &self.verb,
            user: User::from(&*self.user),
            impersonated_user: found.impersonated.as_ref().map(|other| User::from(&*other.user)),
            authentication_metadata: found
                .impersonated
                .as_ref()
                .filter(|other| !other.by.is_empty())
                .map(|other| AuthenticationMetadata { impersonation_constraint: other.by }),
            source_ips: &self.source_ips,
            user_agent: &self.user_agent,
            object_ref: found.object.as_ref(),
            response_status: found.outcome.as_ref(),
            request_object: found.request.as_deref(),
            response_object: found.response.as_deref(),
            request_received_timestamp: &self.received,
            stage_timestamp: &now,
            annotations: Cow::Borrowed(annotations),
        };
        self.audit.backends.iter().map(|backend| backend.encode(&event)).collect()
    }

    /// Hands out what `events` gave; whether the request may go on.
    pub async fn write(&self, events: Vec<Option<Bytes>>) -> bool {
        let mut may_go_on = true;
        if !events.is_empty() {
            self.audit.meters.events.inc();
        }
        for (backend, event) in self.audit.backends.iter().zip(events) {
            if let Some(event) = event {
                may_go_on &= backend.take(event).await;
            }
        }
        if !may_go_on {
            self.audit.meters.rejected.inc();
        }
        may_go_on
    }
}

fn micros(time: jiff::Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}

fn agent(text: &str) -> String {
    if text.len() <= LONGEST_AGENT { text.to_owned() } else { format!("{}{CUT}", text.chars().take(LONGEST_AGENT).collect::<String>()) }
}

/// Whom proxies say that they speak for, then who is at the other end (apimachinery/pkg/util/net/http.go).
fn source_ips(headers: &HeaderMap, peer: Option<IpAddr>) -> Vec<String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut found: Vec<IpAddr> = text("x-forwarded-for").split(',').filter_map(|ip| ip.trim().parse().ok()).collect();
    found.extend(text("x-real-ip").trim().parse::<IpAddr>().ok().filter(|ip| !found.contains(ip)));
    // What this process asks itself comes over the loopback interface in upstream.
    let peer = peer.map_or(IpAddr::V6(std::net::Ipv6Addr::LOCALHOST), |peer| peer.to_canonical());
    if found.last() != Some(&peer) {
        found.push(peer);
    }
    found.iter().map(ToString::to_string).collect()
}

/// Of an object, of the items of a list, and of the objects of a Table's rows.
fn omit_managed_fields(value: &mut Value) {
    if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        meta.remove("managedFields");
    }
    value.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(omit_managed_fields);
    let rows = value.get_mut("rows").and_then(Value::as_array_mut).into_iter().flatten();
    rows.filter_map(|row| row.get_mut("object")).for_each(omit_managed_fields);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sources_are_all_that_are_known() {
        let check = |forwarded: &str, real: &str, peer: &str, expected: &[&str]| {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", forwarded.parse().unwrap());
            headers.insert("x-real-ip", real.parse().unwrap());
            assert_eq!(source_ips(&headers, peer.parse().ok()), expected);
        };
        check("", "", "10.0.0.1", &["10.0.0.1"]);
        check("1.1.1.1, x, 2.2.2.2", "1.1.1.1", "2.2.2.2", &["1.1.1.1", "2.2.2.2"]);
        check("1.1.1.1", "3.3.3.3", "::ffff:10.0.0.1", &["1.1.1.1", "3.3.3.3", "10.0.0.1"]);
        check("", "", "", &["::1"]);
    }

    #[test]
    fn managed_fields_can_be_left_out() {
        let object = |fields: &Value| {
            let mut meta = json!({"name": "a"});
            if !fields.is_null() {
                meta["managedFields"] = fields.clone();
            }
            json!({"metadata": meta})
        };
        for wrap in [|o: Value| o, |o: Value| json!({"items": [o]}), |o: Value| json!({"rows": [{"object": o}]})] {
            let mut value = wrap(object(&json!([1])));
            omit_managed_fields(&mut value);
            assert_eq!(value, wrap(object(&Value::Null)));
        }
        assert_eq!(agent(&"a".repeat(2000)).len(), LONGEST_AGENT + CUT.len());
        assert_eq!(micros("2026-01-02T03:04:05.6Z".parse().unwrap()), "2026-01-02T03:04:05.600000Z");
    }
}
