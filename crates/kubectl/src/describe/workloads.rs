//! What keeps pods running: deployments, replica sets, stateful sets, daemon sets, replication controllers.

use serde_json::Value;

use super::page::Page;
use super::{pods, storage};
use crate::fields::{Fields, joined, or_none, selector, selector_or_none};

fn pods_status(page: &mut Page, counts: &Value) {
    let [running, waiting, succeeded, failed] = ["Running", "Pending", "Succeeded", "Failed"].map(|phase| counts.number(phase));
    page.field(0, "Pods Status", format_args!("{running} Running / {waiting} Waiting / {succeeded} Succeeded / {failed} Failed"));
}

fn conditions(page: &mut Page, object: &Value) {
    let all = object.list("status.conditions");
    if !all.is_empty() {
        page.put(0, "Conditions:\n  Type\tStatus\tReason\n");
        page.line(1, "----\t------\t------");
        all.iter().for_each(|one| page.line(1, format_args!("{} \t{}\t{}", one.text("type"), one.text("status"), one.text("reason"))));
    }
}

fn replicas(page: &mut Page, object: &Value) {
    page.field(0, "Replicas", format_args!("{} current / {} desired", object.number("status.replicas"), object.number("spec.replicas")));
}

pub fn replication_controller(page: &mut Page, object: &Value, counts: &Value) {
    page.name(object);
    page.field(0, "Selector", joined(object.at("spec.selector")));
    page.marks(object);
    replicas(page, object);
    pods_status(page, counts);
    pods::template(page, object.at("spec.template"));
    conditions(page, object);
}

pub fn replica_set(page: &mut Page, object: &Value, counts: &Value) {
    page.name(object);
    page.field(0, "Selector", selector_or_none(object.at("spec.selector")));
    page.marks(object);
    pods::controlled_by(page, object);
    replicas(page, object);
    match counts.text("error") {
        "" => pods_status(page, counts),
        error => page.field(0, "Pods Status", format_args!("error in fetching pods: {error}")),
    }
    pods::template(page, object.at("spec.template"));
    conditions(page, object);
}

pub fn deployment(page: &mut Page, object: &Value, sets: &Value) {
    page.name(object);
    page.created(object);
    page.marks(object);
    page.field(0, "Selector", selector(object.at("spec.selector")).unwrap_or_default());
    let fields = ["spec.replicas", "status.updatedReplicas", "status.replicas", "status.availableReplicas", "status.unavailableReplicas"];
    let [desired, updated, total, available, missing] = fields.map(|field| object.number(field));
    let replicas = format!("{desired} desired | {updated} updated | {total} total | {available} available | {missing} unavailable");
    page.field(0, "Replicas", replicas);
    page.field(0, "StrategyType", object.text("spec.strategy.type"));
    page.field(0, "MinReadySeconds", object.number("spec.minReadySeconds"));
    let rolling = object.at("spec.strategy.rollingUpdate");
    if !rolling.is_null() {
        let (missing, more) = (rolling.shown("maxUnavailable", "<nil>"), rolling.shown("maxSurge", "<nil>"));
        page.field(0, "RollingUpdateStrategy", format_args!("{missing} max unavailable, {more} max surge"));
    }
    pods::template(page, object.at("spec.template"));
    conditions(page, object);
    let (old, new) = (sets.list("old"), sets.list("new"));
    if !old.is_empty() || !new.is_empty() {
        page.field(0, "OldReplicaSets", created(old));
        page.field(0, "NewReplicaSet", created(new));
    }
}

fn created(sets: &[Value]) -> String {
    let sets = sets.iter().map(|set| {
        let (there, wanted) = (set.number("status.replicas"), set.number("spec.replicas"));
        format!("{} ({there}/{wanted} replicas created)", set.text("metadata.name"))
    });
    or_none(sets.collect::<Vec<_>>().join(", "))
}

pub fn daemon_set(page: &mut Page, object: &Value, counts: &Value) {
    page.name(object);
    page.field(0, "Selector", selector(object.at("spec.selector")).unwrap_or_default());
    page.field(0, "Node-Selector", joined(object.at("spec.template.spec.nodeSelector")));
    page.marks(object);
    for (title, field) in [
        ("Desired Number of Nodes Scheduled", "desiredNumberScheduled"),
        ("Current Number of Nodes Scheduled", "currentNumberScheduled"),
        ("Number of Nodes Scheduled with Up-to-date Pods", "updatedNumberScheduled"),
        ("Number of Nodes Scheduled with Available Pods", "numberAvailable"),
        ("Number of Nodes Misscheduled", "numberMisscheduled"),
    ] {
        page.line(0, format_args!("{title}: {}", object["status"].number(field)));
    }
    pods_status(page, counts);
    pods::template(page, object.at("spec.template"));
}

pub fn stateful_set(page: &mut Page, object: &Value, counts: &Value) {
    let spec = object.at("spec");
    page.name(object);
    page.created(object);
    page.field(0, "Selector", selector(spec.at("selector")).unwrap_or_default());
    page.marks(object);
    for (title, value) in [("Service Name", spec.text("serviceName")), ("Pod Management Policy", spec.text("podManagementPolicy"))] {
        if !value.is_empty() {
            page.field(0, title, value);
        }
    }
    page.field(0, "Replicas", format_args!("{} desired | {} total", spec.number("replicas"), object.number("status.replicas")));
    page.field(0, "Update Strategy", spec.text("updateStrategy.type"));
    let rolling = spec.at("updateStrategy.rollingUpdate");
    if rolling.has("partition") {
        page.field(1, "Partition", rolling.number("partition"));
        page.given(1, "MaxUnavailable", rolling.at("maxUnavailable"));
    }
    let retention = spec.at("persistentVolumeClaimRetentionPolicy");
    if !retention.is_null() {
        page.line(0, "Persistent Volume Claim Retention Policy:");
        page.field(1, "WhenDeleted", retention.text("whenDeleted"));
        page.field(1, "WhenScaled", retention.text("whenScaled"));
    }
    pods_status(page, counts);
    pods::template(page, object.at("spec.template"));
    storage::templates(page, spec.list("volumeClaimTemplates"));
}
