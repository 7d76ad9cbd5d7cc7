//! What nobody may use without a quota that allows it, as the configuration file says.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::core::v1::{ResourceQuota, ScopedResourceSelectorRequirement};
use api::quota::{self, Scoped, Usage};
use api::{Reason, StatusError};
use serde::Deserialize;

use super::super::{AdmissionRequest, forbid};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Configuration {
    #[serde(default)]
    limited_resources: Vec<Limited>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Limited {
    #[serde(default)]
    api_group: String,
    resource: String,
    /// Parts of the names that quotas give to what is used: `requests.storage`.
    #[serde(default)]
    match_contains: Vec<String>,
    #[serde(default)]
    match_scopes: Vec<ScopedResourceSelectorRequirement>,
}

/// `[{PriorityClass In [a b]}]`.
fn show(scopes: &[&ScopedResourceSelectorRequirement]) -> String {
    let one = |s: &&ScopedResourceSelectorRequirement| {
        format!("{{{} {} [{}]}}", s.scope_name, s.operator, s.values.as_deref().unwrap_or_default().join(" "))
    };
    format!("[{}]", scopes.iter().map(one).collect::<Vec<_>>().join(" "))
}

impl Configuration {
    pub fn is_empty(&self) -> bool {
        self.limited_resources.is_empty()
    }

    /// Refuses what is limited and in no quota.
    pub fn check(
        &self,
        request: &AdmissionRequest<'_>,
        object: Scoped<'_>,
        used: &Usage,
        quotas: &[Arc<ResourceQuota>],
    ) -> Result<(), StatusError> {
        if self.is_empty() || used.values().all(|amount| amount.sign() <= 0) {
            return Ok(());
        }
        let open = self.uncovered_names(request, used, quotas, object);
        if !open.is_empty() {
            return Err(forbid(request, format!("insufficient quota to consume: {}", open.into_iter().collect::<Vec<_>>().join(","))));
        }
        let limited = self.limited_resources.iter().flat_map(|l| &l.match_scopes).filter(|scope| quota::is_in(object, scope));
        let open: Vec<_> = limited.filter(|scope| !quotas.iter().any(|quota| has_scope(quota, object, &scope.scope_name))).collect();
        if open.is_empty() {
            return Ok(());
        }
        // Upstream gives no reason either.
        Err(StatusError::new(Reason::InternalError, format!("insufficient quota to match these scopes: {}", show(&open))))
    }

    fn uncovered_names(
        &self,
        request: &AdmissionRequest<'_>,
        used: &Usage,
        quotas: &[Arc<ResourceQuota>],
        object: Scoped<'_>,
    ) -> BTreeSet<String> {
        let own = self
            .limited_resources
            .iter()
            .filter(|l| (l.api_group.as_str(), l.resource.as_str()) == (request.info.group, request.info.resource));
        let parts: Vec<&str> = own.flat_map(|l| l.match_contains.iter().map(String::as_str)).collect();
        let names = used.iter().filter(|(name, amount)| amount.sign() > 0 && parts.iter().any(|part| name.contains(part)));
        let covers = |quota: &ResourceQuota, name: &str| {
            let chosen = quota.spec.as_ref().is_some_and(|s| quota::chooses(s, object));
            chosen && quota.status.as_ref().and_then(|s| s.hard.as_ref()).is_some_and(|hard| hard.contains_key(name))
        };
        names.map(|(name, _)| name.to_string()).filter(|name| !quotas.iter().any(|quota| covers(quota, name))).collect()
    }
}

/// Whether a quota speaks of the scope, and the object is in it.
fn has_scope(quota: &ResourceQuota, object: Scoped<'_>, name: &str) -> bool {
    let Some(spec) = &quota.spec else { return false };
    quota::scopes(spec).iter().any(|scope| scope.scope_name == name && quota::is_in(object, scope))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scopes_are_shown_as_upstream_shows_them() {
        let scope = |value| serde_json::from_value::<ScopedResourceSelectorRequirement>(value).unwrap();
        let (one, other) = (
            scope(json!({"scopeName": "PriorityClass", "operator": "In", "values": ["a", "b"]})),
            scope(json!({"scopeName": "BestEffort", "operator": "Exists"})),
        );
        assert_eq!(show(&[&one, &other]), "[{PriorityClass In [a b]} {BestEffort Exists []}]");
    }
}
