//! To which flow schema a request belongs (apiserver/pkg/util/flowcontrol/rule.go).

use std::sync::Arc;

use api::flowcontrol::v1::{FlowSchema, NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, Subject};
use http::HeaderValue;
use sha2::{Digest, Sha256};

use super::level::Level;
use super::metrics::FlowMetrics;
use crate::auth::{Attributes, UserInfo, split_service_account};

/// A flow schema with its priority level.
pub struct Flow {
    pub name: String,
    pub uid: Option<HeaderValue>,
    pub level_uid: Option<HeaderValue>,
    pub level: Arc<Level>,
    pub meters: FlowMetrics,
    by: By,
    rules: Vec<PolicyRulesWithSubjects>,
}

/// What tells the flows of one schema apart.
#[derive(Clone, Copy)]
enum By {
    User,
    Namespace,
    Nothing,
}

impl Flow {
    pub fn new(schema: &FlowSchema, level: Arc<Level>, level_uid: Option<HeaderValue>, meters: FlowMetrics) -> Self {
        let spec = schema.spec.clone();
        let by = match spec.distinguisher_method.as_ref().map(|method| method.type_.as_str()) {
            Some("ByUser") => By::User,
            Some("ByNamespace") => By::Namespace,
            _ => By::Nothing,
        };
        Self {
            name: schema.metadata.name.clone().unwrap_or_default(),
            uid: uid(schema.metadata.uid.as_deref()),
            level_uid,
            level,
            meters,
            by,
            rules: spec.rules.unwrap_or_default(),
        }
    }

    pub fn matches(&self, asked: &Attributes<'_>) -> bool {
        self.rules.iter().any(|rule| {
            let is_of = rule.subjects.iter().any(|subject| is_subject(subject, asked.user));
            is_of
                && if asked.is_resource {
                    rule.resource_rules.iter().flatten().any(|rule| is_resource(rule, asked))
                } else {
                    rule.non_resource_rules.iter().flatten().any(|rule| is_path(rule, asked))
                }
        })
    }

    /// Whose request it is among those of this schema.
    pub fn distinguisher<'a>(&self, asked: &Attributes<'a>) -> &'a str {
        match self.by {
            By::User => &asked.user.name,
            By::Namespace => asked.namespace,
            By::Nothing => "",
        }
    }

    /// The same number for all requests of one flow.
    pub fn hash(&self, asked: &Attributes<'_>) -> u64 {
        let digest = Sha256::new().chain_update(&self.name).chain_update([0u8]).chain_update(self.distinguisher(asked)).finalize();
        digest.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
    }
}

pub fn uid(uid: Option<&str>) -> Option<HeaderValue> {
    uid.and_then(|uid| HeaderValue::from_str(uid).ok())
}

fn has(list: &[String], item: &str) -> bool {
    list.iter().any(|one| one == "*" || one == item)
}

fn is_subject(subject: &Subject, user: &UserInfo) -> bool {
    if let Some(one) = &subject.user {
        return one.name == "*" || one.name == user.name;
    }
    if let Some(group) = &subject.group {
        return group.name == "*" || user.is_in(&group.name);
    }
    let account = subject.service_account.as_ref().zip(split_service_account(&user.name));
    account.is_some_and(|(wanted, (namespace, name))| wanted.namespace == namespace && (wanted.name == "*" || wanted.name == name))
}

fn is_resource(rule: &ResourcePolicyRule, asked: &Attributes<'_>) -> bool {
    let is_named = |wanted: &String| match wanted.split_once('/') {
        _ if wanted == "*" => true,
        Some((resource, part)) => resource == asked.resource && part == asked.subresource,
        None => asked.subresource.is_empty() && wanted == asked.resource,
    };
    has(&rule.verbs, asked.verb)
        && has(&rule.api_groups, asked.group)
        && rule.resources.iter().any(is_named)
        && match asked.namespace {
            "" => rule.cluster_scope == Some(true),
            namespace => has(rule.namespaces.as_deref().unwrap_or_default(), namespace),
        }
}

fn is_path(rule: &NonResourcePolicyRule, asked: &Attributes<'_>) -> bool {
    // With or without a star at its end, a path stands for all below it.
    let is_below = |wanted: &String| asked.path.strip_prefix(wanted.trim_end_matches(['*', '/'])).is_some_and(|rest| rest.starts_with('/'));
    has(&rule.verbs, asked.verb) && (has(&rule.non_resource_urls, asked.path) || rule.non_resource_urls.iter().any(is_below))
}
