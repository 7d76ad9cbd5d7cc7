//! Event of events.k8s.io: stored as an Event of the core group, under other names of fields.

use api::events::v1::Event;
use api::features::Features;
use api::{FieldErrors, Path};
use codec::Codec;
use serde_json::Value;

use crate::kind::{Column, Kind, KindInfo};
use crate::validation::immutable;

impl Kind for Event {
    const INFO: KindInfo = KindInfo {
        singular: "event",
        short_names: &["ev"],
        stored_as: Some(("", "v1", "events")),
        schema: "io.k8s.api.events.v1.Event",
        create_on_update: true,
        ..KindInfo::of::<Self>()
    };

    fn validate(&self, errors: &mut FieldErrors, features: &Features) {
        match as_core(self) {
            Some(core) => {
                core.validate(errors, features);
                for error in errors.0.iter_mut().filter(|error| error.path.as_str() == "reportingComponent") {
                    error.path = Path::new("reportingController");
                }
            }
            None => errors.internal(&Path::default(), "the event has no form in the core group"),
        }
    }

    /// The fields have their names in the core group here, as upstream's.
    fn validate_create(&self, errors: &mut FieldErrors, _: &Features) {
        series(errors, self);
        if self.event_time.is_none() {
            errors.required(&Path::new("eventTime"), "");
        }
        let type_ = self.type_.as_deref().unwrap_or_default();
        if !matches!(type_, "Normal" | "Warning") {
            errors.invalid(&Path::new("type"), "", &format!("has invalid value: {type_}"));
        }
        let source = self.deprecated_source.clone().unwrap_or_default();
        for (field, is_set) in [
            ("firstTimestamp", self.deprecated_first_timestamp.is_some()),
            ("lastTimestamp", self.deprecated_last_timestamp.is_some()),
            ("count", self.deprecated_count.is_some_and(|count| count != 0)),
            ("source", source != Default::default()),
        ] {
            if is_set {
                errors.invalid(&Path::new(field), "", "needs to be unset");
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        if self.series != old.series {
            series(errors, self);
        }
        immutable(
            errors,
            &Path::new("involvedObject"),
            &self.regarding.clone().unwrap_or_default(),
            &old.regarding.clone().unwrap_or_default(),
        );
        immutable(errors, &Path::new("reason"), &self.reason, &old.reason);
        immutable(errors, &Path::new("message"), &self.note, &old.note);
        let source = |event: &Self| event.deprecated_source.clone().unwrap_or_default();
        immutable(errors, &Path::new("source"), &source(self), &source(old));
        immutable(errors, &Path::new("firstTimestamp"), &self.deprecated_first_timestamp, &old.deprecated_first_timestamp);
        immutable(errors, &Path::new("lastTimestamp"), &self.deprecated_last_timestamp, &old.deprecated_last_timestamp);
        immutable(errors, &Path::new("count"), &self.deprecated_count, &old.deprecated_count);
        immutable(errors, &Path::new("type"), &self.type_, &old.type_);
        immutable(errors, &Path::new("eventTime"), &self.event_time, &old.event_time);
        immutable(errors, &Path::new("action"), &self.action, &old.action);
        immutable(errors, &Path::new("related"), &self.related, &old.related);
        immutable(errors, &Path::new("reportingController"), &self.reporting_controller, &old.reporting_controller);
        immutable(errors, &Path::new("reportingInstance"), &self.reporting_instance, &old.reporting_instance);
    }

    fn from_stored(stored: Value) -> Value {
        renamed(stored, "events.k8s.io/v1", |(own, core)| (core, own))
    }

    fn to_stored(own: Value) -> Value {
        let mut stored = renamed(own, "v1", |pair| pair);
        // Upstream's core Event always has its object.
        if let Value::Object(fields) = &mut stored {
            fields.entry("involvedObject").or_insert_with(|| Value::Object(serde_json::Map::new()));
        }
        stored
    }

    fn columns() -> &'static [Column] {
        crate::rows::core::event::columns()
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        as_core(self).map(|core| crate::rows::core::event::cells(&core, now)).unwrap_or_default()
    }
}

fn series(errors: &mut FieldErrors, event: &Event) {
    let Some(series) = &event.series else { return };
    if series.count < 2 {
        errors.invalid(&Path::new("series.count"), "", "should be at least 2");
    }
    if series.last_observed_time.0 == codec::go_zero() {
        errors.required(&Path::new("series.lastObservedTime"), "");
    }
}

/// Names here and in the core group (pkg/apis/events/v1/conversion.go).
const NAMES: &[(&str, &str)] = &[
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("reportingController", "reportingComponent"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
];

fn renamed(mut event: Value, api_version: &str, direction: fn((&'static str, &'static str)) -> (&'static str, &'static str)) -> Value {
    if let Value::Object(fields) = &mut event {
        for (from, to) in NAMES.iter().copied().map(direction) {
            if let Some(value) = fields.remove(from) {
                fields.insert(to.to_owned(), value);
            }
        }
        fields.insert("apiVersion".into(), api_version.into());
    }
    event
}

fn as_core(event: &Event) -> Option<api::core::v1::Event> {
    api::core::v1::Event::decode_value(&Event::to_stored(event.encode_value())).ok()
}
