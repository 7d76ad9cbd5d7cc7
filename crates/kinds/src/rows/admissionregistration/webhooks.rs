//! What webhooks of both kinds share (pkg/apis/admissionregistration).

use api::admissionregistration::v1::{MatchCondition, MatchResources, RuleWithOperations, WebhookClientConfig};
use api::features::Features;
use api::meta::v1::{LabelSelector, ObjectMeta};
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use super::rules;
use crate::defaults::set;
use crate::kind::Column;
use crate::printing::{AGE, NAME, age, column, name};
use crate::validation::{each, one_of_present, required, required_text, selectors, shown};

/// Defaults of what both kinds of webhooks have.
macro_rules! default_webhook {
    ($webhook:ident) => {
        crate::defaults::set(&mut $webhook.failure_policy, "Fail".to_owned());
        crate::defaults::set(&mut $webhook.match_policy, "Equivalent".to_owned());
        $webhook.namespace_selector.get_or_insert_default();
        $webhook.object_selector.get_or_insert_default();
        crate::defaults::set(&mut $webhook.timeout_seconds, 10);
        webhooks::default_client(&mut $webhook.client_config);
        webhooks::default_rules($webhook.rules.as_deref_mut().unwrap_or_default());
    };
}

/// What both kinds of webhooks have, as a `Webhook`.
macro_rules! view {
    ($webhook:ident) => {
        webhooks::Webhook {
            name: &$webhook.name,
            client_config: &$webhook.client_config,
            review_versions: &$webhook.admission_review_versions,
            rules: $webhook.rules.as_deref().unwrap_or_default(),
            failure_policy: $webhook.failure_policy.as_deref(),
            match_policy: $webhook.match_policy.as_deref(),
            side_effects: &$webhook.side_effects,
            timeout_seconds: $webhook.timeout_seconds,
            namespace_selector: $webhook.namespace_selector.as_ref(),
            object_selector: $webhook.object_selector.as_ref(),
            conditions: $webhook.match_conditions.as_deref().unwrap_or_default(),
        }
    };
}

pub(super) use {default_webhook, view};

pub const COLUMNS: &[Column] = &[NAME, column("Webhooks", "integer"), AGE];

pub fn cells(meta: &ObjectMeta, webhooks: usize, now: jiff::Timestamp) -> Vec<Value> {
    vec![name(meta), json!(webhooks), age(meta, now)]
}

pub fn default_client(config: &mut WebhookClientConfig) {
    if let Some(service) = &mut config.service {
        set(&mut service.port, 443);
    }
}

pub fn default_rules(rules: &mut [RuleWithOperations]) {
    for rule in rules {
        set(&mut rule.scope, "*".to_owned());
    }
}

pub fn default_match(resources: Option<&mut MatchResources>) {
    let Some(resources) = resources else { return };
    set(&mut resources.match_policy, "Equivalent".to_owned());
    resources.namespace_selector.get_or_insert_default();
    resources.object_selector.get_or_insert_default();
    let rules = resources.resource_rules.iter_mut().chain(&mut resources.exclude_resource_rules).flatten();
    for rule in rules {
        set(&mut rule.scope, "*".to_owned());
    }
}

/// The common part of both kinds of webhooks.
pub struct Webhook<'a> {
    pub name: &'a str,
    pub client_config: &'a WebhookClientConfig,
    pub review_versions: &'a [String],
    pub rules: &'a [RuleWithOperations],
    pub failure_policy: Option<&'a str>,
    pub match_policy: Option<&'a str>,
    pub side_effects: &'a str,
    pub timeout_seconds: Option<i32>,
    pub namespace_selector: Option<&'a LabelSelector>,
    pub object_selector: Option<&'a LabelSelector>,
    pub conditions: &'a [MatchCondition],
}

pub fn validate<'a>(errors: &mut FieldErrors, webhooks: impl Iterator<Item = Webhook<'a>>, features: &Features) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, webhook) in webhooks.enumerate() {
        let path = Path::new("webhooks").index(index);
        validate_one(errors, &path, &webhook, features);
        if !webhook.name.is_empty() && seen.contains(&webhook.name) {
            errors.duplicate(&path.child("name"), webhook.name);
        }
        seen.push(webhook.name);
    }
}

fn validate_one(errors: &mut FieldErrors, path: &Path, webhook: &Webhook<'_>, features: &Features) {
    let name_path = path.child("name");
    required_text(errors, &name_path, webhook.name, names::dns_subdomain);
    if !webhook.name.is_empty() && webhook.name.split('.').count() < 3 {
        errors.invalid(&name_path, webhook.name, "should be a domain with at least three segments separated by dots");
    }
    for (index, rule) in webhook.rules.iter().enumerate() {
        rules::rule(errors, &path.child("rules").index(index), rule);
    }
    one_of_present(errors, &path.child("failurePolicy"), webhook.failure_policy, &["Fail", "Ignore"]);
    one_of_present(errors, &path.child("matchPolicy"), webhook.match_policy, &["Equivalent", "Exact"]);
    match webhook.side_effects {
        "" => errors.required(&path.child("sideEffects"), "must specify one of None, NoneOnDryRun"),
        effects => one_of_present(errors, &path.child("sideEffects"), Some(effects), &["None", "NoneOnDryRun"]),
    }
    if let Some(seconds) = webhook.timeout_seconds.filter(|seconds| !(1..=30).contains(seconds)) {
        errors.invalid(&path.child("timeoutSeconds"), seconds, "the timeout value must be between 1 and 30 seconds");
    }
    selectors::label_selector(errors, &path.child("namespaceSelector"), webhook.namespace_selector);
    selectors::label_selector(errors, &path.child("objectSelector"), webhook.object_selector);
    client(errors, &path.child("clientConfig"), webhook.client_config);
    rules::conditions(errors, &path.child("matchConditions"), webhook.conditions, false, features);
    review_versions(errors, &path.child("admissionReviewVersions"), webhook.review_versions);
}

pub fn review_versions(errors: &mut FieldErrors, path: &Path, versions: &[String]) {
    if versions.is_empty() {
        errors.required(path, "must specify one of v1, v1beta1");
        return;
    }
    for (index, version) in versions.iter().enumerate() {
        if versions[..index].contains(version) {
            errors.invalid(&path.index(index), version, "duplicate version");
        } else {
            each(errors, &path.index(index), version, names::dns_1035_label(version));
        }
    }
    if !versions.iter().any(|version| matches!(version.as_str(), "v1" | "v1beta1")) {
        errors.invalid(path, &shown(&versions), "must include at least one of v1, v1beta1");
    }
}

pub fn client(errors: &mut FieldErrors, path: &Path, config: &WebhookClientConfig) {
    match (&config.url, &config.service) {
        (None, None) | (Some(_), Some(_)) => errors.required(path, "exactly one of url or service is required"),
        (Some(address), None) => url(errors, &path.child("url"), address),
        (None, Some(service)) => {
            let path = path.child("service");
            required(errors, &path.child("name"), &service.name, "");
            required(errors, &path.child("namespace"), &service.namespace, "");
            let port = service.port.unwrap_or(443);
            for problem in names::port_number(port) {
                errors.invalid(&path.child("port"), port, &format!("port is not valid: {problem}"));
            }
            url_path(errors, &path.child("path"), service.path.as_deref().unwrap_or_default());
        }
    }
}

/// `https://host[/path]` and nothing else.
pub fn url(errors: &mut FieldErrors, path: &Path, address: &str) {
    const FORM: &str = "; desired format: https://host[/path]";
    let (scheme, rest) = address.split_once("://").unwrap_or(("", address));
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = if scheme.is_empty() { "" } else { rest.split('/').next().unwrap_or_default() };
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
    if scheme != "https" {
        errors.invalid(path, scheme, &format!("'https' is the only allowed URL scheme{FORM}"));
    }
    if host.is_empty() {
        errors.invalid(path, host, &format!("host must be specified{FORM}"));
    }
    for (part, what) in [(user, "user information is"), (Some(fragment), "fragments are"), (Some(query), "query parameters are")] {
        if let Some(part) = part.filter(|part| !part.is_empty()) {
            errors.invalid(path, part, &format!("{what} not permitted in the URL"));
        }
    }
}

/// Where a service is asked: names between slashes.
pub fn url_path(errors: &mut FieldErrors, path: &Path, text: &str) {
    if matches!(text, "" | "/") {
        return;
    }
    if !text.starts_with('/') {
        errors.invalid(path, text, "must start with a '/'");
    }
    let inner = text.strip_prefix('/').unwrap_or(text);
    for (index, segment) in inner.strip_suffix('/').unwrap_or(inner).split('/').enumerate() {
        if segment.is_empty() {
            errors.invalid(path, text, &format!("segment[{index}] may not be empty"));
            continue;
        }
        for problem in names::dns_subdomain(segment) {
            errors.invalid(path, text, &format!("segment[{index}]: {problem}"));
        }
    }
}
