//! One request on its way through the pipeline: what it names, who sent it, how it wants its answer.

use std::sync::Arc;

use api::StatusError;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Uri};
use kinds::KindInfo;

use super::{Core, options, select};
use crate::auth::{Attributes, UserInfo};
use crate::cache::Source;
use crate::pipeline::route::Path;
use crate::record::Record;
use crate::table::Resource;
use crate::transport::negotiate::View;
use crate::transport::query::Query;

pub struct Call {
    pub core: Arc<Core>,
    pub resource: Arc<Resource>,
    pub path: Path,
    pub verb: &'static str,
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub query: Query,
    pub user: Arc<UserInfo>,
    pub view: View,
    pub record: Arc<Record>,
}

impl Call {
    pub fn info(&self) -> &'static KindInfo {
        self.resource.info()
    }

    pub fn namespace(&self) -> Option<&str> {
        self.path.namespace.as_deref()
    }

    /// The same caller and view, for a write that this one entails.
    pub fn shallow(&self) -> Self {
        Self {
            core: self.core.clone(),
            resource: self.resource.clone(),
            path: self.path.clone(),
            verb: self.verb,
            method: self.method.clone(),
            uri: self.uri.clone(),
            headers: self.headers.clone(),
            query: self.query.clone(),
            user: self.user.clone(),
            view: self.view,
            record: self.record.clone(),
        }
    }

    /// Empty where the path names no object.
    pub fn name(&self) -> &str {
        self.path.name.as_deref().unwrap_or_default()
    }

    pub fn subresource(&self) -> &str {
        self.path.subresource.as_deref().unwrap_or_default()
    }

    pub fn not_found(&self, name: &str) -> StatusError {
        StatusError::not_found(self.info().group, self.info().resource, name)
    }

    /// The store that holds the resource's objects.
    pub fn source(&self) -> Result<&Source, StatusError> {
        Ok(self.core.cache.source(select::collection(self)?))
    }

    /// The store's key of an object of the call's resource and namespace.
    pub fn key(&self, name: &str) -> String {
        let prefix = self.resource.collection.as_ref().map_or("", |c| c.prefix.as_str());
        match self.namespace() {
            Some(namespace) => [prefix, namespace, "/", name].concat(),
            None => [prefix, name].concat(),
        }
    }

    /// `?dryRun=All`.
    pub fn is_dry_run(&self) -> Result<bool, StatusError> {
        options::dry_run(self, self.query.all("dryRun"))
    }

    /// Whether the caller may also do `verb` here: an update or apply that creates needs `create`.
    pub async fn authorize_also(&self, verb: &'static str) -> Result<(), StatusError> {
        authorize(&self.core, &self.attributes(verb)).await
    }

    fn attributes<'a>(&'a self, verb: &'a str) -> Attributes<'a> {
        attributes(&self.path, verb, &self.user, self.uri.path(), &self.query)
    }

    /// Who owns the fields that this request sets (upstream: managerOrUserAgent in endpoints/handlers/create.go).
    pub fn field_manager(&self) -> String {
        if let Some(manager) = self.query.text("fieldManager") {
            return manager.to_owned();
        }
        let agent = self.headers.get(http::header::USER_AGENT).and_then(|v| v.to_str().ok()).unwrap_or_default();
        let prefix = agent.split('/').next().unwrap_or_default();
        if prefix.is_empty() { "unknown".to_owned() } else { prefix.chars().filter(|c| !c.is_control()).take(128).collect() }
    }
}

pub fn attributes<'a>(path: &'a Path, verb: &'a str, user: &'a UserInfo, raw: &'a str, query: &'a Query) -> Attributes<'a> {
    // Other requests ignore selectors, so an authorizer must not take one for a restriction.
    let selects = path.name.is_none() && matches!(verb, "list" | "watch" | "deletecollection");
    let selector = |name: &str| query.get(name).filter(|_| selects).unwrap_or_default();
    let field_selector = selector("fieldSelector");
    let mut name = path.name.as_deref().unwrap_or_default();
    let mut namespace = path.namespace.as_deref().unwrap_or_default();
    if path.resource == "namespaces" && path.group.is_empty() {
        namespace = name;
    }
    if name.is_empty() && matches!(verb, "list" | "watch") {
        name = selected_name(field_selector).unwrap_or_default();
    }
    Attributes {
        user,
        verb,
        is_resource: true,
        group: &path.group,
        version: &path.version,
        resource: &path.resource,
        subresource: path.subresource.as_deref().unwrap_or_default(),
        namespace,
        name,
        path: raw,
        field_selector,
        label_selector: selector("labelSelector"),
    }
}

/// A selector that lets one name pass counts as that name (requestinfo.go). Where something is escaped, a comma may not end a term.
fn selected_name(selector: &str) -> Option<&str> {
    let value = selector.split(',').find_map(|term| term.strip_prefix("metadata.name="))?;
    Some(value.strip_prefix('=').unwrap_or(value)).filter(|name| !name.contains('=') && !selector.contains('\\'))
}

/// 403 in upstream's words (apiserver/pkg/endpoints/handlers/responsewriters/errors.go).
pub fn authorize<'a>(core: &'a Core, asked: &'a Attributes<'a>) -> BoxFuture<'a, Result<(), StatusError>> {
    Box::pin(async move {
        let decision = core.auth.authorizer.authorize(asked).await;
        if decision.is_allowed() { Ok(()) } else { Err(crate::auth::forbidden(asked, decision.reason())) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_may_name_the_object_of_a_read() {
        let check = |raw: &str, verb: &str, selector: &str, expected: (&str, &str)| {
            let (path, user) = (crate::pipeline::route::parse(raw).unwrap(), UserInfo::default());
            let query = Query::parse(Some(&format!("fieldSelector={selector}")));
            let asked = attributes(&path, verb, &user, raw, &query);
            assert_eq!((asked.namespace, asked.name), expected, "{verb} {raw} {selector}");
        };
        let secrets = "/api/v1/namespaces/n/secrets";
        for selector in ["metadata.name=a", "metadata.name==a", "metadata.name=a,metadata.namespace=n", "type=t,metadata.name=a"] {
            check(secrets, "watch", selector, ("n", "a"));
        }
        for selector in ["", "metadata.name!=a", r"type!=t\,metadata.name=a", "metadata.name===a"] {
            check(secrets, "list", selector, ("n", ""));
        }
        check(secrets, "deletecollection", "metadata.name=a", ("n", ""));
        check("/api/v1/namespaces", "list", "metadata.name=a", ("", "a"));
        check("/api/v1/namespaces/a", "get", "", ("a", "a"));
    }
}
