//! `Impersonate-User` and its companions: acting as somebody else, if the one who asks may (apiserver/pkg/endpoints/filters/impersonation, KEP-5284).

use std::collections::BTreeMap;

use api::{StatusError, names};
use http::{HeaderMap, HeaderValue};

use crate::auth::identity::{
    ANONYMOUS, MASTERS, NODE_NAME, NODES, UNAUTHENTICATED, mark_authenticated, service_account_groups, split_service_account,
};
use crate::auth::{Attributes, Authorizer, Decision, UserInfo, forbidden};
use crate::transport::query::decode;

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const UID: &str = "impersonate-uid";
const EXTRA_PREFIX: &str = "impersonate-extra-";
const AUTHENTICATION: &str = "authentication.k8s.io";

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    user: String,
    groups: Vec<String>,
    uid: String,
    extra: BTreeMap<String, Vec<String>>,
}

/// By which rights somebody acts as another. All but the last need leave for what is done, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// A service account as the node of its pod.
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Unlimited,
}

const ALL: &[Mode] = &[Mode::AssociatedNode, Mode::ArbitraryNode, Mode::ServiceAccount, Mode::UserInfo, Mode::Unlimited];

/// What the headers ask for; `None` when nothing.
pub fn wanted(headers: &HeaderMap) -> Result<Option<Wanted>, StatusError> {
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(None);
    }
    let mut wanted = Wanted { user: one(headers, USER)?, uid: one(headers, UID)?, ..Wanted::default() };
    for value in headers.get_all(GROUP) {
        wanted.groups.push(text(value)?);
    }
    for (name, value) in headers {
        if let Some(key) = name.as_str().strip_prefix(EXTRA_PREFIX) {
            wanted.extra.entry(decode(key, false).to_lowercase()).or_default().push(text(value)?);
        }
    }
    if !wanted.user.is_empty() {
        return Ok(Some(wanted));
    }
    if wanted.has_only_name() {
        return Ok(None);
    }
    Err(StatusError::bad_request("requested impersonation of groups, a uid or extra values without impersonating a user name"))
}

fn one(headers: &HeaderMap, name: &str) -> Result<String, StatusError> {
    headers.get(name).map(text).transpose().map(Option::unwrap_or_default)
}

fn text(value: &HeaderValue) -> Result<String, StatusError> {
    std::str::from_utf8(value.as_bytes()).map(str::to_owned).map_err(|_| StatusError::bad_request("an Impersonate header is not UTF-8"))
}

fn node(user: &str) -> Option<&str> {
    user.strip_prefix("system:node:").filter(|name| names::dns_subdomain(name).is_empty())
}

impl Mode {
    fn verb(self) -> &'static str {
        match self {
            Self::AssociatedNode => "impersonate:associated-node",
            Self::ArbitraryNode => "impersonate:arbitrary-node",
            Self::ServiceAccount => "impersonate:serviceaccount",
            Self::UserInfo => "impersonate:user-info",
            Self::Unlimited => "impersonate",
        }
    }

    /// Whether it is for such users at all.
    fn fits(self, wanted: &Wanted, asking: &UserInfo) -> bool {
        let (node, account) = (node(&wanted.user), split_service_account(&wanted.user));
        match self {
            Self::AssociatedNode => {
                let own = asking.extra.get(NODE_NAME).filter(|_| split_service_account(&asking.name).is_some());
                wanted.has_only_name() && node.is_some_and(|node| own.is_some_and(|own| own.len() == 1 && own[0] == node))
            }
            Self::ArbitraryNode => wanted.has_only_name() && node.is_some(),
            Self::ServiceAccount => wanted.has_only_name() && account.is_some(),
            Self::UserInfo => node.is_none() && account.is_none(),
            Self::Unlimited => true,
        }
    }
}

async fn check(authorizer: &dyn Authorizer, asked: &Attributes<'_>) -> Result<(), StatusError> {
    match authorizer.authorize(asked).await {
        Decision::Allow(_) => Ok(()),
        Decision::Deny(reason) | Decision::NoOpinion(reason) => Err(forbidden(asked, &reason)),
    }
}

/// An account that runs on many nodes asks the same on each: only the names of what is known about it are left.
fn anywhere(asking: &UserInfo) -> UserInfo {
    let keys = asking.extra.keys().cloned().collect();
    UserInfo { extra: [("authentication.kubernetes.io/associated-node-keys".to_owned(), keys)].into(), ..asking.clone() }
}

impl Wanted {
    fn has_only_name(&self) -> bool {
        self.groups.is_empty() && self.uid.is_empty() && self.extra.is_empty()
    }

    /// The user to go on as, with the verb that let him unless that was `impersonate`; 403 unless the one who asks may impersonate each part. With
    /// `narrowly`, rights to do so for some requests only count as well.
    pub async fn apply(
        &self,
        asked: &Attributes<'_>,
        authorizer: &dyn Authorizer,
        narrowly: bool,
    ) -> Result<(UserInfo, &'static str), StatusError> {
        let mut first = None;
        for mode in ALL.iter().copied().filter(|mode| *mode == Mode::Unlimited || (narrowly && mode.fits(self, asked.user))) {
            match self.apply_by(mode, asked, authorizer).await {
                Ok(user) if mode == Mode::Unlimited => return Ok((user, "")),
                Ok(user) => return Ok((user, mode.verb())),
                Err(error) => _ = first.get_or_insert(error),
            }
        }
        Err(first.unwrap_or_else(|| StatusError::internal("all impersonation modes failed")))
    }

    async fn apply_by(&self, mode: Mode, asked: &Attributes<'_>, authorizer: &dyn Authorizer) -> Result<UserInfo, StatusError> {
        let is_narrow = mode != Mode::Unlimited;
        let reduced = (mode == Mode::AssociatedNode).then(|| anywhere(asked.user));
        let user = reduced.as_ref().unwrap_or(asked.user);
        if is_narrow {
            let verb = mode.verb().replacen("impersonate:", "impersonate-on:", 1) + ":" + asked.verb;
            check(authorizer, &Attributes { user, verb: &verb, ..*asked }).await?;
        }
        let own = Attributes { is_resource: true, version: "v1", ..Attributes::of_path(user, mode.verb(), "") };
        let group = if is_narrow { AUTHENTICATION } else { "" };
        let (account, node) = (split_service_account(&self.user), node(&self.user).filter(|_| is_narrow));
        let named = match (node, account) {
            (Some(_), _) if mode == Mode::AssociatedNode => Attributes { group, resource: "nodes", name: "*", ..own },
            (Some(name), _) => Attributes { group, resource: "nodes", name, ..own },
            (None, Some((namespace, name))) => Attributes { group, resource: "serviceaccounts", namespace, name, ..own },
            (None, None) => Attributes { group, resource: "users", name: &self.user, ..own },
        };
        check(authorizer, &named).await?;
        if !self.uid.is_empty() {
            check(authorizer, &Attributes { group: AUTHENTICATION, resource: "uids", name: &self.uid, ..own }).await?;
        }
        let groups = Attributes { group, resource: "groups", ..own };
        let extras = Attributes { group: AUTHENTICATION, resource: "userextras", ..own };
        if is_narrow {
            self.check_form(&groups, &extras)?;
        }
        for name in &self.groups {
            check(authorizer, &Attributes { name, ..groups }).await?;
        }
        for (key, values) in &self.extra {
            for name in values {
                check(authorizer, &Attributes { subresource: key, name, ..extras }).await?;
            }
        }
        Ok(self.user(node.is_some()))
    }

    /// What could be asked for before and is no good idea.
    fn check_form(&self, groups: &Attributes<'_>, extras: &Attributes<'_>) -> Result<(), StatusError> {
        if self.groups.iter().any(String::is_empty) {
            return Err(forbidden(groups, "impersonating the empty string group is not allowed"));
        }
        if self.groups.iter().any(|group| group == MASTERS) {
            return Err(forbidden(&Attributes { name: MASTERS, ..*groups }, "impersonating the system:masters group is not allowed"));
        }
        for (key, values) in &self.extra {
            let is_path = key.split_once('/').is_some_and(|(domain, path)| names::dns_subdomain(domain).is_empty() && !path.is_empty());
            if !is_path {
                return Err(forbidden(extras, &format!("impersonating an invalid key in extra is not allowed: {key:?}")));
            }
            if values.iter().any(String::is_empty) {
                return Err(forbidden(extras, "impersonating the empty string value in extra is not allowed"));
            }
        }
        Ok(())
    }

    fn user(&self, is_node: bool) -> UserInfo {
        let groups = match split_service_account(&self.user) {
            _ if is_node => vec![NODES.to_owned()],
            Some((namespace, _)) if self.groups.is_empty() => service_account_groups(namespace),
            _ => self.groups.clone(),
        };
        let mut user = UserInfo { name: self.user.clone(), uid: self.uid.clone(), groups, extra: self.extra.clone() };
        if user.name != ANONYMOUS {
            mark_authenticated(&mut user);
        } else if !user.is_in(UNAUTHENTICATED) {
            user.groups.push(UNAUTHENTICATED.into());
        }
        user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        list.iter().map(|(name, value)| (http::HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    /// Verbs with the names that they are allowed for.
    struct Only(&'static [(&'static str, &'static str)]);

    impl Authorizer for Only {
        fn authorize<'a>(&'a self, asked: &'a Attributes<'_>) -> base::Boxed<'a, Decision> {
            Box::pin(async move {
                if self.0.contains(&(asked.verb, asked.name)) { Decision::ALLOW } else { Decision::NoOpinion(String::new()) }
            })
        }
    }

    async fn apply(list: &[(&'static str, &str)], asking: &UserInfo, rights: Only) -> Result<(UserInfo, &'static str), String> {
        let asked = Attributes { is_resource: true, resource: "pods", ..Attributes::of_path(asking, "list", "") };
        let wanted = wanted(&headers(list)).unwrap().unwrap();
        wanted.apply(&asked, &rights, true).await.map_err(|error| error.message().to_owned())
    }

    fn boss() -> UserInfo {
        UserInfo { name: "boss".into(), ..UserInfo::default() }
    }

    #[tokio::test]
    async fn each_part_is_authorized() {
        let (user, by) = apply(&[(USER, "alice")], &boss(), Only(&[("impersonate", "alice")])).await.unwrap();
        assert_eq!((user.name.as_str(), user.groups.as_slice(), by), ("alice", &["system:authenticated".to_owned()][..], ""));
        let both = headers(&[(USER, "alice"), (GROUP, "staff")]);
        let asking = boss();
        let asked = Attributes::of_path(&asking, "get", "/api");
        let error = wanted(&both).unwrap().unwrap().apply(&asked, &Only(&[("impersonate", "alice")]), false).await.unwrap_err();
        let expected =
            "groups \"staff\" is forbidden: User \"boss\" cannot impersonate resource \"groups\" in API group \"\" at the cluster scope";
        assert_eq!(error.message(), expected);
    }

    #[tokio::test]
    async fn service_accounts_bring_their_groups() {
        let (user, _) = apply(&[(USER, "system:serviceaccount:ns:default")], &boss(), Only(&[("impersonate", "default")])).await.unwrap();
        assert_eq!(user.groups, ["system:serviceaccounts", "system:serviceaccounts:ns", "system:authenticated"]);
    }

    #[tokio::test]
    async fn rights_can_be_for_some_requests_only() {
        let list = Only(&[("impersonate-on:user-info:list", ""), ("impersonate:user-info", "alice")]);
        assert_eq!(apply(&[(USER, "alice")], &boss(), list).await.unwrap().1, "impersonate:user-info");
        let others = Only(&[("impersonate-on:user-info:get", ""), ("impersonate:user-info", "alice")]);
        let error = apply(&[(USER, "alice")], &boss(), others).await.unwrap_err();
        assert!(error.contains(r#"User "boss" cannot impersonate-on:user-info:list resource "pods""#), "{error}");
        let masters =
            Only(&[("impersonate-on:user-info:list", ""), ("impersonate:user-info", "alice"), ("impersonate:user-info", MASTERS)]);
        let error = apply(&[(USER, "alice"), (GROUP, MASTERS)], &boss(), masters).await.unwrap_err();
        assert!(error.contains("impersonating the system:masters group is not allowed"), "{error}");

        let extra = [(NODE_NAME.to_owned(), vec!["n1".to_owned()])].into();
        let agent = UserInfo { name: "system:serviceaccount:ns:agent".into(), extra, ..UserInfo::default() };
        let rights = || Only(&[("impersonate-on:associated-node:list", ""), ("impersonate:associated-node", "*")]);
        let (user, by) = apply(&[(USER, "system:node:n1")], &agent, rights()).await.unwrap();
        assert_eq!((by, user.groups), ("impersonate:associated-node", vec![NODES.to_owned(), "system:authenticated".to_owned()]));
        assert!(apply(&[(USER, "system:node:n2")], &agent, rights()).await.is_err(), "it runs on another one");
    }

    #[test]
    fn groups_alone_are_an_error() {
        assert!(wanted(&headers(&[(GROUP, "a")])).is_err());
        assert_eq!(wanted(&headers(&[])).unwrap(), None);
        let extra = wanted(&headers(&[(USER, "a"), ("impersonate-extra-acme.com%2fscope", "x")])).unwrap().unwrap();
        assert_eq!(extra.extra["acme.com/scope"], ["x"]);
    }
}
