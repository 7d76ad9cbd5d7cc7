//! Eviction.

use std::collections::BTreeSet;

use api::features::Features;
use api::lifecycle::v1alpha1::{Eviction, EvictionStatus};
use api::meta::v1::Time;
use api::{FieldErrors, Path};
use serde_json::{Value, json};

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::printing::{AGE, NAME, NONE, UNKNOWN, UNSET, age, ago, column, first_few, name, wide};
use crate::rows::hooks::spec_and_status;
use crate::validation::{each_int, immutable, required_text, shown};

const MAX_REQUESTERS: usize = 100;
const MAX_RESPONDERS: usize = 11;
const MAX_PRIORITY: i64 = 100_000;
const STATES: &[&str] = &["Active", "Canceled", "Completed", "Inactive", "Interrupted"];

impl Kind for Eviction {
    const INFO: KindInfo = KindInfo {
        singular: "eviction",
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.lifecycle.v1alpha1.Eviction",
        has_generation: true,
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        super::target(errors, self.spec.target.pod.as_ref().map(|pod| (&pod.name, &pod.uid)));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec").child("target"), &self.spec.target, &old.spec.target);
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        let [new, old] = [self, old].map(|object| object.status.clone().unwrap_or_default());
        super::progress(errors, new.conditions.as_deref().unwrap_or_default(), new.observed_generation, old.observed_generation);
        let path = Path::new("status");
        for outcome in super::OUTCOMES {
            let [now, before] = [&new, &old].map(|status| Some(&super::true_condition(status.conditions.as_deref(), outcome)?.reason));
            if before.is_some() && now != before {
                errors.invalid(
                    &path.child("conditions"),
                    &shown(&new.conditions),
                    &format!("{outcome} condition status cannot be reverted"),
                );
            }
        }
        participants(errors, &path.child("requesters"), new.requesters.iter().flatten().map(|one| &one.name), MAX_REQUESTERS);
        for (index, requester) in new.requesters.iter().flatten().enumerate() {
            super::choice(errors, &path.child("requesters").index(index).child("intent"), &requester.intent, super::INTENTS);
        }
        responders(errors, &new, &old);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                column("Target", "string"),
                column("Target Type", "string"),
                column("Status", "string"),
                column("Active Responder", "string"),
                column("Responder Status", "string"),
                column("Responder Expected Finish", "string"),
                column("Requesters", "string"),
                AGE,
                wide("Responder Heartbeat", "string"),
                wide("Responder Status Message", "string"),
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let (pod, status) = (self.spec.target.pod.as_ref().map(|pod| &pod.name), self.status.clone().unwrap_or_default());
        let [target, kind, state] = super::summary(pod, status.conditions.as_deref(), status.observed_generation);
        let [responder, progress, finish, heartbeat, message] = responder_cells(&status, now).map(Value::from);
        let all = status.requesters.unwrap_or_default();
        let mut active: Vec<String> = all.iter().filter(|one| one.intent != "Withdrawn").map(|one| one.name.clone()).collect();
        active.sort();
        let requesters =
            if active.is_empty() { json!(if all.is_empty() { NONE } else { "<withdrawn>" }) } else { json!(first_few(&active, 1)) };
        vec![
            name(&self.metadata),
            target,
            kind,
            state,
            responder,
            progress,
            finish,
            requesters,
            age(&self.metadata, now),
            heartbeat,
            message,
        ]
    }
}

fn participants<'n>(errors: &mut FieldErrors, path: &Path, names: impl Iterator<Item = &'n String>, max: usize) -> BTreeSet<&'n String> {
    let mut seen = BTreeSet::new();
    for (index, name) in names.enumerate() {
        required_text(errors, &path.index(index).child("name"), name, super::participant);
        if !seen.insert(name) {
            errors.duplicate(&path.index(index), name);
        }
    }
    if seen.len() > max {
        errors.too_many(path, seen.len(), max);
    }
    seen
}

fn responders(errors: &mut FieldErrors, new: &EvictionStatus, old: &EvictionStatus) {
    let (path, reports) = (Path::new("status").child("targetResponders"), Path::new("status").child("responders"));
    let [targets, before] = [new, old].map(|status| status.target_responders.as_deref().unwrap_or_default());
    let names = participants(errors, &path, targets.iter().map(|one| &one.name), MAX_RESPONDERS);
    if !before.is_empty() && names != before.iter().map(|one| &one.name).collect() {
        errors.invalid(&path, &shown(&targets), "must preserve the same keys");
    }
    if participants(errors, &reports, new.responders.iter().flatten().map(|one| &one.name), MAX_RESPONDERS) != names {
        errors.invalid(&reports, &shown(&new.responders), "must contain the same keys as status.targetResponders");
    }
    for (index, target) in targets.iter().enumerate() {
        let (path, priority) = (path.index(index), i64::from(target.priority));
        super::choice(errors, &path.child("state"), &target.state, STATES);
        each_int(errors, &path.child("priority"), priority, api::names::in_range(priority, 0, MAX_PRIORITY));
        let Some(old) = before.iter().find(|old| old.name == target.name) else { continue };
        immutable(errors, &path.child("priority"), &target.priority, &old.priority);
        if !matches!(old.state.as_str(), "Active" | "Inactive") && old.state != target.state {
            errors.invalid(
                &path.child("state"),
                &target.state,
                &format!("must be one of: {}, because final state is immutable", old.state),
            );
        }
    }
}

/// The name, state, expected finish, heartbeat and message of the active responder, or else of the last one that was.
fn responder_cells(status: &EvictionStatus, now: jiff::Timestamp) -> [String; 5] {
    let all = status.target_responders.as_deref().unwrap_or_default();
    let started = || all.iter().filter(|one| one.state != "Inactive");
    let current = started().max_by_key(|one| one.state == "Active");
    let name = format!("{} ({}/{})", current.map_or(UNSET, |one| &one.name), started().count(), all.len());
    let report = current.and_then(|current| status.responders.iter().flatten().find(|one| one.name == current.name));
    let Some((current, report)) = current.zip(report) else { return [&name, UNSET, UNKNOWN, UNSET, UNSET].map(str::to_owned) };
    let past = |time: &Time| format!("{} ago", ago(time.0, now));
    let state = match (current.state.as_str(), &report.start_time, &report.completion_time) {
        ("Active", Some(start), _) => format!("Started ({})", past(start)),
        ("Completed", _, Some(end)) => format!("Completed ({})", past(end)),
        (state, ..) => state.to_owned(),
    };
    let finish = match &report.expected_completion_time {
        _ if current.state != "Active" => "-".into(),
        Some(time) if time.0 > now => format!("in {}", ago(now, time.0)),
        Some(time) => past(time),
        None => UNKNOWN.into(),
    };
    let message = report.message.as_deref().map(str::trim).filter(|message| !message.is_empty()).unwrap_or(UNSET);
    [name, state, finish, report.heartbeat_time.as_ref().map_or(UNSET.into(), past), message.into()]
}
