//! The parameters of a binding: objects of any kind, which expressions call `params`.

use std::sync::Arc;

use api::admissionregistration::v1::{ParamKind, ParamRef};
use api::selector::Selector;
use serde_json::Value;

use crate::cache::Entry;
use crate::callouts::Callouts;
use crate::pipeline::convert;
use crate::table::Resource;

/// Each of them is a reason to evaluate the policy: null, once, where none are asked for. An error is for the failure policy.
pub async fn find(
    callouts: &Callouts,
    kind: Option<&ParamKind>,
    wanted: Option<&ParamRef>,
    namespace: &str,
) -> Result<Vec<Arc<Value>>, String> {
    let Some(kind) = kind else { return Ok(vec![Arc::default()]) };
    let (api_version, name) = (kind.api_version.as_deref().unwrap_or_default(), kind.kind.as_deref().unwrap_or_default());
    let rows = callouts.objects().rows();
    let is_kind =
        |resource: &&Arc<Resource>| resource.api_version == api_version && resource.info().kind == name && resource.collection.is_some();
    let resource = rows
        .all()
        .iter()
        .find(is_kind)
        .ok_or_else(|| format!("failed to find resource referenced by paramKind: '{api_version}, Kind={name}'"))?;
    let Some(wanted) = wanted else { return Ok(vec![Arc::default()]) };
    let given = wanted.namespace.as_deref().unwrap_or_default();
    let namespace = match (resource.info().is_namespaced(), given) {
        (false, "") => "",
        (false, _) => return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into()),
        (true, "") if namespace.is_empty() => {
            return Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".into());
        }
        (true, "") => namespace,
        (true, given) => given,
    };
    let found = entries(resource, wanted, namespace)?;
    if found.is_empty() && wanted.parameter_not_found_action.as_deref() != Some("Allow") {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".into());
    }
    let found = Box::pin(convert::ready(callouts, resource, found)).await.map_err(|error| error.message().to_owned())?;
    found.iter().map(|entry| read(resource, entry)).collect()
}

fn entries(resource: &Resource, wanted: &ParamRef, namespace: &str) -> Result<Vec<Arc<Entry>>, String> {
    let Some(collection) = &resource.collection else { return Ok(Vec::new()) };
    let prefix = if namespace.is_empty() { String::new() } else { format!("{namespace}/") };
    if let Some(name) = wanted.name.as_deref().filter(|name| !name.is_empty()) {
        return Ok(collection.get(&format!("{prefix}{name}")).into_iter().collect());
    }
    let selector = wanted.selector.as_ref().map_or(Ok(Selector::everything()), Selector::from_label_selector);
    let selector = selector.map_err(|error| error.to_string())?;
    Ok(collection.list(&prefix, &prefix, |entry| selector.matches_by(|key| entry.label(key)), usize::MAX).0)
}

fn read(resource: &Resource, entry: &Entry) -> Result<Arc<Value>, String> {
    let value: Value = serde_json::from_slice(&entry.json()).map_err(|error| error.to_string())?;
    Ok(Arc::new(convert::from_stored(resource, value)))
}
