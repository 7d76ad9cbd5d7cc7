//! PodTolerationRestriction: a namespace says which taints its pods tolerate and may tolerate
//! (plugin/pkg/admission/podtolerationrestriction).

use api::core::v1::{Namespace, Pod, Toleration};
use api::{Reason, StatusError, quota};
use base::Boxed;
use serde::Deserialize;

use super::{AdmissionRequest, Operation, Plugin, namespaces};
use crate::Objects;

const DEFAULTS: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const WHITELIST: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";

/// For namespaces that say nothing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Configuration {
    default: Vec<Toleration>,
    whitelist: Vec<Toleration>,
}

pub struct PodTolerationRestriction {
    objects: Objects,
    configuration: Configuration,
}

fn text(field: Option<&String>) -> &str {
    field.map_or("", String::as_str)
}

/// Whether everything that `other` tolerates is tolerated by `wide`.
fn covers(wide: &Toleration, other: &Toleration) -> bool {
    if wide == other {
        return true;
    }
    let (operator, effect) = (text(wide.operator.as_ref()), text(wide.effect.as_ref()));
    let is_any_key = text(wide.key.as_ref()).is_empty() && operator == "Exists";
    if !is_any_key && text(wide.key.as_ref()) != text(other.key.as_ref()) {
        return false;
    }
    if !effect.is_empty() && effect != text(other.effect.as_ref()) {
        return false;
    }
    if let Some(seconds) = wide.toleration_seconds.filter(|_| effect == "NoExecute")
        && other.toleration_seconds.is_none_or(|own| own > seconds)
    {
        return false;
    }
    match operator {
        "Exists" => true,
        "Equal" | "" => text(other.operator.as_ref()) == "Equal" && text(wide.value.as_ref()) == text(other.value.as_ref()),
        _ => false,
    }
}

/// Both lists without what a toleration of the other one covers. The first, a pod's, may be long: it is not compared with itself.
pub fn merge(first: &[Toleration], second: &[Toleration]) -> Vec<Toleration> {
    let is_covered = |toleration: &Toleration, by: &[Toleration]| by.iter().any(|wide| wide != toleration && covers(wide, toleration));
    let mut merged: Vec<Toleration> = first.iter().filter(|own| !is_covered(own, second)).cloned().collect();
    for (at, toleration) in second.iter().enumerate() {
        if !is_covered(toleration, &second[at + 1..]) && !merged.iter().any(|kept| covers(kept, toleration)) {
            merged.push(toleration.clone());
        }
    }
    merged
}

/// `None`: the namespace does not say.
fn annotated(namespace: &Namespace, key: &str) -> Result<Option<Vec<Toleration>>, StatusError> {
    let Some(text) = namespace.metadata.annotations.as_ref().and_then(|a| a.get(key)) else { return Ok(None) };
    if text.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let wrong = |error| StatusError::new(Reason::InternalError, format!("annotation {key} of the namespace: {error}"));
    serde_json::from_str(text).map(Some).map_err(wrong)
}

impl PodTolerationRestriction {
    pub fn new(objects: Objects, configuration: Configuration) -> Self {
        Self { objects, configuration }
    }

    async fn check(&self, request: &AdmissionRequest<'_>) -> Result<(), StatusError> {
        let Some(own) = request.get::<Pod>().and_then(|pod| pod.spec.as_ref()?.tolerations.as_ref()) else { return Ok(()) };
        let namespace = namespaces::find(&self.objects, request.namespace).await?;
        let (list, whose) = match annotated(&namespace, WHITELIST)? {
            Some(list) => (list, "namespace"),
            None => (self.configuration.whitelist.clone(), "cluster"),
        };
        if list.is_empty() || own.iter().all(|toleration| list.iter().any(|allowed| covers(allowed, toleration))) {
            return Ok(());
        }
        let cause = format!("pod tolerations (possibly merged with namespace default tolerations) conflict with its {whose} whitelist");
        // Upstream gives no reason either.
        Err(StatusError::new(Reason::InternalError, cause))
    }
}

impl Plugin for PodTolerationRestriction {
    fn name(&self) -> &'static str {
        "PodTolerationRestriction"
    }

    fn mutate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !request.writes_pod() {
                return Ok(());
            }
            let mut extra = Vec::new();
            if request.operation == Operation::Create {
                let namespace = namespaces::find(&self.objects, request.namespace).await?;
                extra = annotated(&namespace, DEFAULTS)?.unwrap_or_else(|| self.configuration.default.clone());
            }
            if let Some(spec) = request.get_mut::<Pod>().and_then(|pod| pod.spec.as_mut()) {
                if !quota::is_best_effort(spec) {
                    extra.push(Toleration {
                        key: Some("node.kubernetes.io/memory-pressure".into()),
                        operator: Some("Exists".into()),
                        effect: Some("NoSchedule".into()),
                        ..Toleration::default()
                    });
                }
                if !extra.is_empty() {
                    spec.tolerations = Some(merge(spec.tolerations.as_deref().unwrap_or_default(), &extra));
                }
            }
            self.check(request).await
        })
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move { if request.writes_pod() { self.check(request).await } else { Ok(()) } })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn one(value: Value) -> Toleration {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn wide_ones_cover_narrow_ones() {
        let check = |wide: Value, other: Value, expected: bool| {
            assert_eq!(covers(&one(wide.clone()), &one(other.clone())), expected, "{wide} {other}");
        };
        let exact = json!({"key": "a", "operator": "Equal", "value": "1", "effect": "NoSchedule"});
        check(exact.clone(), exact.clone(), true);
        check(json!({"operator": "Exists"}), exact.clone(), true);
        check(json!({"key": "a", "operator": "Exists"}), exact.clone(), true);
        check(json!({"key": "b", "operator": "Exists"}), exact.clone(), false);
        check(json!({"key": "a", "operator": "Equal", "value": "2"}), exact.clone(), false);
        check(json!({"key": "a", "operator": "Exists", "effect": "NoExecute"}), exact, false);
        let for_a_while = |seconds: i64| json!({"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
        check(for_a_while(10), for_a_while(5), true);
        check(for_a_while(10), for_a_while(20), false);
        check(for_a_while(10), json!({"key": "a", "operator": "Exists", "effect": "NoExecute"}), false);
    }

    #[test]
    fn merging_keeps_the_wide_ones() {
        let (narrow, wide) = (one(json!({"key": "a", "operator": "Equal", "value": "1"})), one(json!({"key": "a", "operator": "Exists"})));
        assert_eq!(merge(std::slice::from_ref(&narrow), std::slice::from_ref(&wide)), std::slice::from_ref(&wide));
        assert_eq!(merge(std::slice::from_ref(&wide), &[narrow, wide.clone()]), [wide]);
    }
}
