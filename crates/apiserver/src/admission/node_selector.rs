//! PodNodeSelector: a namespace says on which nodes its pods run (plugin/pkg/admission/podnodeselector).

use std::collections::BTreeMap;

use api::core::v1::Pod;
use api::{Reason, StatusError, names};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, forbid, namespaces};
use crate::Objects;

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";
/// In the configuration file, for namespaces without the annotation.
const DEFAULT: &str = "clusterDefaultNodeSelector";

type Labels = BTreeMap<String, String>;

pub struct PodNodeSelector {
    objects: Objects,
    /// By namespace, the labels that its pods may choose nodes by.
    selectors: BTreeMap<String, String>,
}

/// `a=b,c=d`.
pub fn parse(text: &str) -> Result<Labels, String> {
    let mut labels = Labels::new();
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let pair = part.split_once('=').map(|(key, value)| (key.trim(), value.trim()));
        let Some((key, value)) = pair.filter(|(_, value)| !value.contains('=')) else { return Err(format!("invalid selector: {part:?}")) };
        if let Some(cause) = names::qualified_name(key).into_iter().chain(names::label_value(value)).next() {
            return Err(format!("invalid selector: {part:?}: {cause}"));
        }
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

fn merged(of_namespace: &Labels, of_pod: &Labels) -> Result<Labels, &'static str> {
    if of_pod.iter().any(|(key, value)| of_namespace.get(key).is_some_and(|other| other != value)) {
        return Err("pod node label selector conflicts with its namespace node label selector");
    }
    Ok(of_namespace.iter().chain(of_pod).map(|(key, value)| (key.clone(), value.clone())).collect())
}

fn allowed(selector: &Labels, list: &Labels) -> Result<(), &'static str> {
    if list.is_empty() || selector.iter().all(|(key, value)| list.get(key) == Some(value)) {
        return Ok(());
    }
    Err("pod node label selector labels conflict with its namespace whitelist")
}

impl PodNodeSelector {
    pub fn new(objects: Objects, selectors: BTreeMap<String, String>) -> Self {
        Self { objects, selectors }
    }

    fn configured(&self, name: &str) -> &str {
        self.selectors.get(name).map_or("", String::as_str)
    }

    /// The pod's selector together with that of its namespace.
    async fn selector(&self, request: &AdmissionRequest<'_>) -> Result<Labels, StatusError> {
        let wrong = |error: String| StatusError::new(Reason::InternalError, error);
        let namespace = namespaces::find(&self.objects, request.namespace).await?;
        let annotation = namespace.metadata.annotations.as_ref().and_then(|a| a.get(ANNOTATION));
        let of_namespace = parse(annotation.map_or_else(|| self.configured(DEFAULT), String::as_str)).map_err(wrong)?;
        let of_pod = request.get::<Pod>().and_then(|pod| pod.spec.as_ref()?.node_selector.clone()).unwrap_or_default();
        let selector = merged(&of_namespace, &of_pod).map_err(|cause| forbid(request, cause))?;
        let list = parse(self.configured(request.namespace)).map_err(wrong)?;
        allowed(&selector, &list).map_err(|cause| forbid(request, cause))?;
        Ok(selector)
    }
}

impl Plugin for PodNodeSelector {
    fn name(&self) -> &'static str {
        "PodNodeSelector"
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation != Operation::Create || !request.writes_pod() {
                return Ok(());
            }
            let selector = self.selector(request).await?;
            if !selector.is_empty()
                && let Some(pod) = request.get_mut::<Pod>()
            {
                pod.spec.get_or_insert_default().node_selector = Some(selector);
            }
            Ok(())
        })
    }

    /// Others may have changed the pod since.
    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation == Operation::Create && request.writes_pod() {
                self.selector(request).await?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_join_or_conflict() {
        let check = |namespace: &str, pod: &str, list: &str, expected: Result<&str, &str>| {
            let joined = merged(&parse(namespace).unwrap(), &parse(pod).unwrap());
            let seen = joined.and_then(|selector| allowed(&selector, &parse(list).unwrap()).map(|()| selector));
            match (seen, expected) {
                (Ok(selector), Ok(text)) => assert_eq!(selector, parse(text).unwrap(), "{namespace} {pod}"),
                (Err(error), Err(cause)) => assert!(error.contains(cause), "{namespace} {pod}: {error}"),
                (seen, _) => panic!("{namespace} {pod}: {seen:?}"),
            }
        };
        check("", "a=1", "", Ok("a=1"));
        check("env=test, a=1", "a=1,b=2", "", Ok("a=1,b=2,env=test"));
        check("a=1", "a=2", "", Err("conflicts with its namespace node label selector"));
        check("a=1", "", "a=1,b=2", Ok("a=1"));
        check("a=1", "c=3", "a=1,b=2", Err("conflict with its namespace whitelist"));
        assert!(parse("a").is_err() && parse("a=b=c").is_err() && parse("a b=c").is_err());
    }
}
