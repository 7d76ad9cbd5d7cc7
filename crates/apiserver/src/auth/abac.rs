//! ABAC: rights from a file with one policy in JSON on each line (pkg/auth/authorizer/abac).

use std::path::Path;

use base::Boxed;
use serde::Deserialize;
use serde_json::Value;

use super::{Attributes, Authorizer, Decision};
use crate::options::file;

const FLAG: &str = "--authorization-policy-file";
const VERSION: &str = "abac.authorization.kubernetes.io/v1beta1";
const EVERYBODY: &str = "system:authenticated";

/// Empty fields match nothing, `*` everything.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Policy {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    non_resource_path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Versioned {
    #[allow(dead_code, reason = "the version was looked at before")]
    api_version: String,
    kind: String,
    #[serde(default)]
    spec: Policy,
}

impl Policy {
    fn parse(line: &str) -> Result<Self, String> {
        let value: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
        let mut policy = match value.get("apiVersion").and_then(Value::as_str) {
            None => Self::of_v0(serde_json::from_value(value).map_err(|error| error.to_string())?),
            Some(VERSION) => {
                let versioned: Versioned = serde_json::from_value(value).map_err(|error| error.to_string())?;
                if versioned.kind != "Policy" {
                    return Err(format!("unrecognized object {:?}", versioned.kind));
                }
                versioned.spec
            }
            Some(other) => return Err(format!("no kind \"Policy\" is registered for version {other:?}")),
        };
        // Who did not say who he is is nobody here.
        if policy.user == "*" || policy.group == "*" {
            (policy.user, policy.group) = (String::new(), EVERYBODY.to_owned());
        }
        Ok(policy)
    }

    /// Before there were versions, what was not said did not matter.
    fn of_v0(mut policy: Self) -> Self {
        if policy.user.is_empty() && policy.group.is_empty() {
            policy.group = EVERYBODY.to_owned();
        }
        if policy.namespace.is_empty() && policy.resource.is_empty() {
            policy.non_resource_path = "*".to_owned();
        }
        for field in [&mut policy.namespace, &mut policy.resource] {
            if field.is_empty() {
                *field = "*".to_owned();
            }
        }
        policy.api_group = "*".to_owned();
        policy
    }

    fn allows(&self, asked: &Attributes<'_>) -> bool {
        let fits = |wanted: &str, seen: &str| wanted == "*" || wanted == seen;
        let is_subject = (!self.user.is_empty() || !self.group.is_empty())
            && (self.user.is_empty() || self.user == asked.user.name)
            && (self.group.is_empty() || asked.user.is_in(&self.group));
        if !is_subject || (self.readonly && !matches!(asked.verb, "get" | "list" | "watch")) {
            return false;
        }
        if asked.is_resource {
            return fits(&self.namespace, asked.namespace) && fits(&self.resource, asked.resource) && fits(&self.api_group, asked.group);
        }
        let path = &self.non_resource_path;
        !path.is_empty() && (path == asked.path || path.strip_suffix('*').is_some_and(|start| asked.path.starts_with(start)))
    }
}

pub struct Abac(Vec<Policy>);

impl Abac {
    pub fn load(path: &Path) -> Result<Self, String> {
        let text = file::read(FLAG, path)?;
        let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty() && !line.trim().starts_with('#'));
        let policies =
            lines.map(|(at, line)| Policy::parse(line).map_err(|error| format!("{FLAG}: {}, line {}: {error}", path.display(), at + 1)));
        policies.collect::<Result<_, _>>().map(Self)
    }
}

impl Authorizer for Abac {
    fn authorize<'a>(&'a self, asked: &'a Attributes<'_>) -> Boxed<'a, Decision> {
        Box::pin(async move {
            if self.0.iter().any(|policy| policy.allows(asked)) {
                Decision::ALLOW
            } else {
                Decision::NoOpinion("No policy matched.".into())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::UserInfo;
    use super::*;

    #[test]
    fn policies_match_as_upstreams() {
        let user = |name: &str, groups: &[&str]| UserInfo {
            name: name.into(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..UserInfo::default()
        };
        let (alice, nobody) = (user("alice", &[EVERYBODY, "staff"]), user("system:anonymous", &["system:unauthenticated"]));
        let check = |policy: &str, user: &UserInfo, verb: &str, path: &str, expected: bool| {
            let policy = Policy::parse(policy).unwrap();
            let mut asked = Attributes::of_path(user, verb, path);
            if let Some((namespace, resource)) = path.split_once(' ') {
                (asked.is_resource, asked.namespace, asked.resource) = (true, namespace, resource);
            }
            assert_eq!(policy.allows(&asked), expected, "{policy:?} {verb} {path}");
        };
        let of = |spec: &str| format!(r#"{{"apiVersion": "{VERSION}", "kind": "Policy", "spec": {spec}}}"#);
        let pods = of(r#"{"user": "alice", "namespace": "*", "resource": "pods", "apiGroup": "*", "readonly": true}"#);
        check(&pods, &alice, "list", "default pods", true);
        check(&pods, &alice, "create", "default pods", false);
        check(&pods, &alice, "get", "default secrets", false);
        check(&pods, &nobody, "list", "default pods", false);
        check(&pods, &alice, "get", "/version", false);
        check(&of(r#"{"group": "staff", "nonResourcePath": "/api*"}"#), &alice, "get", "/apis", true);
        check(&of(r#"{"user": "*", "nonResourcePath": "*"}"#), &nobody, "get", "/apis", false);
        check(&of("{}"), &alice, "get", "/apis", false);
        check(r#"{"user": "alice"}"#, &alice, "delete", "default pods", true);
        check(r#"{"readonly": true, "resource": "events"}"#, &alice, "get", "default events", true);
        for wrong in ["{", r#"{"apiVersion": "v1", "kind": "Policy"}"#, &of(r#"{"users": "a"}"#)] {
            assert!(Policy::parse(wrong).is_err(), "{wrong}");
        }
    }
}
