//! What others read or obey: config maps, secrets, service accounts, namespaces with their quotas and limits.

use std::collections::BTreeSet;

use api::quantity::Amount;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::page::Page;
use super::services;
use crate::fields::{Fields, amount, texts};

fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(value.text("")).unwrap_or_default()
}

pub fn config_map(page: &mut Page, map: &Value, _: &Value) {
    page.name(map);
    page.marks(map);
    page.put(0, "\nData\n====\n");
    for (key, value) in map.pairs("data") {
        page.line(0, format_args!("{key}:\n----\n{}\n", value.text("")));
    }
    page.put(0, "\nBinaryData\n====\n");
    for (key, value) in map.pairs("binaryData") {
        page.line(0, format_args!("{key}: {} bytes", bytes(value).len()));
    }
    page.line(0, "");
}

/// Shows how long the values are; only the token of a service account is shown itself.
pub fn secret(page: &mut Page, secret: &Value, _: &Value) {
    page.name(secret);
    page.marks(secret);
    page.field(0, "\nType", secret.text("type"));
    page.put(0, "\nData\n====\n");
    for (key, value) in secret.pairs("data") {
        let value = bytes(value);
        if key == "token" && secret.text("type") == "kubernetes.io/service-account-token" {
            page.field(0, key, String::from_utf8_lossy(&value));
        } else {
            page.field(0, key, format_args!("{} bytes", value.len()));
        }
    }
}

pub fn service_account(page: &mut Page, account: &Value, _: &Value) {
    page.name(account);
    page.marks(account);
    page.several(0, "Image pull secrets", account.list("imagePullSecrets").iter().map(|secret| secret.text("name")));
}

pub fn namespace(page: &mut Page, namespace: &Value, found: &Value) {
    page.field(0, "Name", namespace.text("metadata.name"));
    page.marks(namespace);
    page.field(0, "Status", namespace.text("status.phase"));
    if !namespace.list("status.conditions").is_empty() {
        services::conditions(page, namespace.list("status.conditions"));
    }
    if found.has("resourcequotas") {
        page.line(0, "");
        quotas(page, found.list("resourcequotas"));
    }
    if found.has("limitranges") {
        page.line(0, "");
        let ranges = found.list("limitranges");
        if ranges.is_empty() {
            page.line(0, "No LimitRange resource.");
            return;
        }
        page.line(0, "Resource Limits");
        limits(page, " ", ranges);
    }
}

fn quotas(page: &mut Page, quotas: &[Value]) {
    if quotas.is_empty() {
        page.line(0, "No resource quota.");
        return;
    }
    let mut quotas: Vec<&Value> = quotas.iter().collect();
    quotas.sort_by_key(|quota| quota.text("metadata.name"));
    page.line(0, "Resource Quotas");
    for quota in quotas {
        page.field(1, "Name", quota.text("metadata.name"));
        scopes(page, 1, "* ", quota);
        page.line(1, "Resource\tUsed\tHard\n  --------\t---\t---");
        for (name, hard) in quota.pairs("status.hard") {
            page.line(1, format_args!("{name}\t{}\t{}", amount(&quota["status"]["used"][name]), amount(hard)));
        }
    }
}

pub fn quota(page: &mut Page, quota: &Value, _: &Value) {
    page.name(quota);
    scopes(page, 0, " * ", quota);
    page.line(0, "Resource\tUsed\tHard\n--------\t----\t----");
    for (name, hard) in quota.pairs("status.hard") {
        let (hard, used) = (amount(hard), amount(&quota["status"]["used"][name]));
        let used = if used.format() == hard.format() { used } else { Amount::from_int(used.value(), hard.format()) };
        page.line(0, format_args!("{name}\t{used}\t{hard}"));
    }
}

/// Which pods a quota counts.
fn scopes(page: &mut Page, level: usize, bullet: &str, quota: &Value) {
    let mut scopes: Vec<Value> = quota.list("spec.scopes").to_vec();
    if scopes.is_empty() {
        return;
    }
    scopes.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    page.field(level, "Scopes", texts(&scopes, "", ", "));
    for scope in &scopes {
        let about = match scope.text("") {
            "Terminating" => {
                "Matches all pods that have an active deadline. These pods have a limited lifespan on a node before being actively terminated by the system."
            }
            "NotTerminating" => {
                "Matches all pods that do not have an active deadline. These pods usually include long running pods whose container command is not expected to \
                 terminate."
            }
            "BestEffort" => {
                "Matches all pods that do not have resource requirements set. These pods have a best effort quality of service."
            }
            "NotBestEffort" => {
                "Matches all pods that have at least one resource requirement set. These pods have a burstable or guaranteed quality of service."
            }
            _ => continue,
        };
        page.line(level, format_args!("{bullet}{about}"));
    }
}

pub fn limit_range(page: &mut Page, range: &Value, _: &Value) {
    page.name(range);
    limits(page, "", std::slice::from_ref(range));
}

fn limits(page: &mut Page, indent: &str, ranges: &[Value]) {
    page.line(0, format_args!("{indent}Type\tResource\tMin\tMax\tDefault Request\tDefault Limit\tMax Limit/Request Ratio"));
    page.line(0, format_args!("{indent}----\t--------\t---\t---\t---------------\t-------------\t-----------------------"));
    const FIELDS: [&str; 5] = ["min", "max", "defaultRequest", "default", "maxLimitRequestRatio"];
    for limit in ranges.iter().flat_map(|range| range.list("spec.limits")) {
        let names: BTreeSet<&str> = FIELDS.iter().flat_map(|field| limit.pairs(field)).map(|(name, _)| name).collect();
        for name in names {
            let values = FIELDS.map(|field| match &limit[field][name] {
                Value::Null => "-".to_owned(),
                value => amount(value).to_string(),
            });
            page.line(0, format_args!("{indent}{}\t{name}\t{}", limit.text("type"), values.join("\t")));
        }
    }
}
