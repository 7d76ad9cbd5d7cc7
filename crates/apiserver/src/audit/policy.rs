//! The audit policy: which rule is the first that a request matches, and how much it wants kept (apiserver/pkg/audit/policy).

use api::{FieldErrors, Path};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::auth::Attributes;

/// In the order of how much is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub enum Level {
    #[default]
    None,
    Metadata,
    /// With what was sent.
    Request,
    /// And with what was answered.
    RequestResponse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Stage {
    RequestReceived,
    /// Of watches and streams only.
    ResponseStarted,
    ResponseComplete,
    Panic,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Policy {
    #[serde(default)]
    rules: Vec<Rule>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    #[serde(default)]
    omit_managed_fields: bool,
}

/// Empty lists are about everything.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<Resources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Resources {
    #[serde(default)]
    group: String,
    #[serde(default)]
    resources: Vec<String>,
    #[serde(default)]
    resource_names: Vec<String>,
}

/// What is kept of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keep {
    pub level: Level,
    pub omit_stages: Vec<Stage>,
    pub omit_managed_fields: bool,
}

impl Policy {
    /// Unknown fields are only warned of: policies with slips are common, and upstream starts with them.
    pub fn read(mut said: Value) -> Result<Self, String> {
        loop {
            let fault = match yaml::leniently::<Self>(&said) {
                Ok(policy) => return policy.check().map(|()| policy),
                Err(fault) => fault,
            };
            let pointer = fault.unknown_field().map(|place| format!("/{place}").replace(['[', '.'], "/").replace(']', ""));
            let place = pointer.as_deref().and_then(|pointer| pointer.rsplit_once('/'));
            place.and_then(|(parent, name)| said.pointer_mut(parent)?.as_object_mut()?.remove(name)).ok_or_else(|| fault.to_string())?;
            tracing::warn!(%fault, "a field of the audit policy is ignored");
        }
    }

    /// What upstream does not take either (apis/audit/validation).
    fn check(&self) -> Result<(), String> {
        if self.rules.is_empty() {
            return Err("loaded illegal policy with 0 rules".into());
        }
        let mut errors = FieldErrors::default();
        for (index, rule) in self.rules.iter().enumerate() {
            rule.check(&Path::new("rules").index(index), &mut errors);
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")) }
    }

    pub fn decide(&self, asked: &Attributes<'_>) -> Keep {
        let rule = self.rules.iter().find(|rule| rule.matches(asked));
        let mut omit_stages = self.omit_stages.clone();
        omit_stages.extend(rule.into_iter().flat_map(|rule| &rule.omit_stages));
        Keep {
            level: rule.map_or(Level::None, |rule| rule.level),
            omit_stages,
            omit_managed_fields: rule.and_then(|rule| rule.omit_managed_fields).unwrap_or(self.omit_managed_fields),
        }
    }
}

fn has(list: &[String], text: &str) -> bool {
    list.iter().any(|item| item == text)
}

impl Rule {
    fn check(&self, path: &Path, errors: &mut FieldErrors) {
        for (index, url) in self.non_resource_urls.iter().enumerate().filter(|(_, url)| *url != "*") {
            let at = path.child("nonResourceURLs").index(index);
            if !url.starts_with('/') {
                errors.invalid(&at, url, "non-resource URL rules must begin with a '/' character");
            }
            if url.find('*').is_some_and(|star| star + 1 < url.len()) {
                errors.invalid(&at, url, "non-resource URL wildcards '*' must be the final character of the rule");
            }
        }
        for resources in &self.resources {
            if resources.group.contains('/') {
                errors.invalid(&path.child("resources").child("group"), &resources.group, "a group is named without its version");
            }
            if !resources.resource_names.is_empty() && resources.resources.is_empty() {
                let at = path.child("resources").child("resourceNames");
                errors.invalid(&at, resources.resource_names.join(","), "using resourceNames requires at least one resource");
            }
        }
        let is_about_objects = !self.resources.is_empty() || !self.namespaces.is_empty();
        if is_about_objects && !self.non_resource_urls.is_empty() {
            let urls = self.non_resource_urls.join(",");
            errors.invalid(&path.child("nonResourceURLs"), urls, "rules cannot apply to both regular resources and non-resource URLs");
        }
    }

    fn matches(&self, asked: &Attributes<'_>) -> bool {
        let is_for_user = (self.users.is_empty() || has(&self.users, &asked.user.name))
            && (self.user_groups.is_empty() || asked.user.groups.iter().any(|group| has(&self.user_groups, group)));
        if !is_for_user || !(self.verbs.is_empty() || has(&self.verbs, asked.verb)) {
            return false;
        }
        if !self.namespaces.is_empty() || !self.resources.is_empty() {
            return asked.is_resource
                && (self.namespaces.is_empty() || has(&self.namespaces, asked.namespace))
                && (self.resources.is_empty() || self.resources.iter().any(|resources| resources.matches(asked)));
        }
        self.non_resource_urls.is_empty() || !asked.is_resource && self.non_resource_urls.iter().any(|url| is_below(asked.path, url))
    }
}

impl Resources {
    fn matches(&self, asked: &Attributes<'_>) -> bool {
        if self.group != "*" && self.group != asked.group {
            return false;
        }
        let is_named = self.resource_names.is_empty() || has(&self.resource_names, asked.name);
        self.resources.is_empty() || is_named && self.resources.iter().any(|resource| is_one(resource, asked.resource, asked.subresource))
    }
}

/// `pods` is the resource without its parts; `pods/log`, `pods/*`, `*/scale` and `*` are what they look like.
fn is_one(wanted: &str, resource: &str, subresource: &str) -> bool {
    match wanted.split_once('/') {
        None => wanted == "*" || subresource.is_empty() && wanted == resource,
        Some(("*", part)) => !subresource.is_empty() && part == subresource,
        Some((of, "*")) => of == resource,
        Some((of, part)) => of == resource && !subresource.is_empty() && part == subresource,
    }
}

fn is_below(path: &str, url: &str) -> bool {
    url == "*" || url == path || url.strip_suffix('*').is_some_and(|start| path.starts_with(start))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::auth::UserInfo;

    fn policy(value: Value) -> Policy {
        serde_json::from_value(value).unwrap()
    }

    /// `verb resource/part name namespace` or `verb /path`, by jo of devs.
    fn level(rule: Value, request: &str) -> Level {
        let mut rule = rule;
        rule["level"] = json!("Metadata");
        let policy = policy(json!({"rules": [rule]}));
        policy.check().unwrap();
        let user = UserInfo { name: "jo".into(), groups: vec!["devs".into()], ..UserInfo::default() };
        let mut words = request.split(' ');
        let (verb, what) = (words.next().unwrap(), words.next().unwrap());
        let is_resource = !what.starts_with('/');
        let (resource, subresource) = what.split_once('/').filter(|_| is_resource).unwrap_or((what, ""));
        let (group, resource) = resource.split_once(':').unwrap_or(("", resource));
        let asked = Attributes {
            user: &user,
            verb,
            is_resource,
            group,
            version: "v1",
            resource,
            subresource,
            name: words.next().unwrap_or_default(),
            namespace: words.next().unwrap_or_default(),
            path: what,
            field_selector: "",
            label_selector: "",
        };
        policy.decide(&asked).level
    }

    #[test]
    fn rules_match_as_upstreams() {
        let check = |rule: Value, request: &str, expected: bool| {
            assert_eq!(level(rule.clone(), request) == Level::Metadata, expected, "{rule} {request}");
        };
        check(json!({}), "get pods a b", true);
        check(json!({}), "get /healthz", true);
        check(json!({"users": ["jo"]}), "get pods", true);
        check(json!({"users": ["al"]}), "get pods", false);
        check(json!({"userGroups": ["x", "devs"], "verbs": ["list"]}), "list pods", true);
        check(json!({"userGroups": ["x", "devs"], "verbs": ["list"]}), "get pods", false);
        check(json!({"namespaces": ["b"]}), "get pods a b", true);
        check(json!({"namespaces": [""]}), "get nodes a", true);
        check(json!({"namespaces": [""]}), "get pods a b", false);
        check(json!({"namespaces": [""]}), "get /healthz", false);
        let resources = |list: Value| json!({"resources": [{"group": "", "resources": list}]});
        check(resources(json!(["pods"])), "get pods a b", true);
        check(resources(json!(["pods"])), "get pods/log a b", false);
        check(resources(json!(["pods/log"])), "get pods/log a b", true);
        check(resources(json!(["pods/*"])), "get pods a b", true);
        check(resources(json!(["pods/*"])), "get pods/status a b", true);
        check(resources(json!(["*/status"])), "get pods/status a b", true);
        check(resources(json!(["*/status"])), "get pods a b", false);
        check(resources(json!(["*"])), "get pods/status a b", true);
        check(resources(json!(["*"])), "get apps:deployments a b", false);
        check(json!({"resources": [{"group": "apps"}]}), "get apps:deployments a b", true);
        let named = json!({"resources": [{"resources": ["pods"], "resourceNames": ["a"]}]});
        check(named.clone(), "get pods a b", true);
        check(named, "get pods c b", false);
        check(json!({"nonResourceURLs": ["/healthz*"]}), "get /healthz/etcd", true);
        check(json!({"nonResourceURLs": ["/healthz"]}), "get /healthz/etcd", false);
        check(json!({"nonResourceURLs": ["*"]}), "get pods", false);
    }

    #[test]
    fn the_first_rule_decides() {
        let policy = policy(json!({
            "omitStages": ["RequestReceived"], "omitManagedFields": true,
            "rules": [{"level": "None", "verbs": ["watch"]}, {"level": "Request", "omitStages": ["Panic"], "omitManagedFields": false}],
        }));
        let user = UserInfo::default();
        let mut asked = Attributes {
            user: &user,
            verb: "watch",
            is_resource: true,
            group: "",
            version: "v1",
            resource: "pods",
            subresource: "",
            name: "",
            namespace: "",
            path: "",
            field_selector: "",
            label_selector: "",
        };
        let first = policy.decide(&asked);
        assert_eq!((first.level, first.omit_managed_fields), (Level::None, true));
        asked.verb = "get";
        let second = Keep { level: Level::Request, omit_stages: vec![Stage::RequestReceived, Stage::Panic], omit_managed_fields: false };
        assert_eq!(policy.decide(&asked), second);
    }

    #[test]
    fn unknown_fields_are_passed_over() {
        let rule = json!({"level": "Metadata", "verb": ["get"], "users": null, "resources": [{"version": "v1", "resources": ["pods"]}]});
        let policy = Policy::read(json!({"omitStage": [], "rules": [rule]})).unwrap();
        assert_eq!(policy.rules[0].resources[0].resources, ["pods"]);
    }

    #[test]
    fn mistakes_are_named() {
        let check = |rules: Value, expected: &str| {
            let error = Policy::read(json!({"rules": rules})).unwrap_err();
            assert!(error.contains(expected), "{rules}: {error}");
        };
        check(json!([]), "0 rules");
        check(json!([{"verbs": ["get"]}]), "missing field `level`");
        check(json!([{"level": "All"}]), "unknown variant `All`");
        check(
            json!([{"level": "None", "nonResourceURLs": ["x"]}]),
            "rules[0].nonResourceURLs[0]: Invalid value: \"x\": non-resource URL rules",
        );
        check(json!([{"level": "None", "nonResourceURLs": ["/*/a"]}]), "must be the final character");
        check(json!([{"level": "None", "nonResourceURLs": ["/a"], "namespaces": ["b"]}]), "cannot apply to both");
        check(json!([{"level": "None", "resources": [{"group": "apps/v1"}]}]), "without its version");
        check(json!([{"level": "None", "resources": [{"resourceNames": ["a"]}]}]), "requires at least one resource");
    }
}
