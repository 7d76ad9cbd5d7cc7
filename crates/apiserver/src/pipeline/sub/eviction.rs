//! `pods/NAME/eviction`: a delete that respects disruption budgets (upstream: EvictionREST in registry/core/pod/storage/eviction.go).

use std::sync::Arc;

use api::core::v1::{Pod, PodCondition};
use api::meta::v1::{DeleteOptions, StatusCause, StatusDetails};
use api::policy::v1::{Eviction, PodDisruptionBudget};
use api::selector::Selector;
use api::{Reason, StatusError};
use bytes::Bytes;
use http::Response;
use kinds::proto::Envelope;
use serde_json::Value;

use super::super::call::Call;
use super::super::options::dry_run;
use super::super::stages::{self, Step};
use super::super::update::{Current, Make, update_with};
use super::super::write::{self, Ownership};
use super::super::{body, convert, delete, get};
use crate::admission::Operation;
use crate::pipeline::route::Path;
use crate::transport::body::Body;
use crate::transport::negotiate::content_type;

const ATTEMPTS: usize = 20;

pub async fn create(call: &mut Call, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
    let eviction = read(call, bytes)?;
    let name = call.name().to_owned();
    if eviction.metadata.name.as_deref().is_some_and(|n| !n.is_empty() && n != name) {
        return Err(StatusError::bad_request("name in URL does not match name in Eviction object"));
    }
    let asked = eviction.delete_options.iter().flat_map(|options| options.dry_run.iter().flatten());
    let dry = call.is_dry_run()? || dry_run(call, asked.map(String::as_str))?;
    let eviction = stages::admit_body(call, Step::new(Operation::Create, &name, dry), eviction).await?;
    let options = eviction.delete_options.unwrap_or_default();
    let mut retries = 0..ATTEMPTS;
    loop {
        match evict(call, &name, options.clone(), dry).await? {
            Attempt::Evicted => return super::success(call, 201),
            Attempt::PodChanged(error) => _ = retries.next().ok_or(error)?,
        }
    }
}

enum Attempt {
    Evicted,
    PodChanged(StatusError),
}

async fn evict(call: &Call, name: &str, mut options: DeleteOptions, dry: bool) -> Result<Attempt, StatusError> {
    let entry = get::read(call, name).await?.ok_or_else(|| call.not_found(name))?;
    let object = convert::decode(&call.resource, &entry)?;
    let pod = object.get::<Pod>().ok_or_else(|| StatusError::internal("evictions are for pods"))?;
    if !ignores_budgets(pod) {
        spend(call, pod, dry).await?;
    }
    let preconditions = options.preconditions.get_or_insert_default();
    let is_same_pod = preconditions.uid.is_none() || preconditions.uid == pod.metadata.uid;
    // Who asks for one version of the pod would not get it after a change.
    let marks = !dry && is_same_pod && preconditions.resource_version.is_none();
    if marks {
        let marked =
            update_status(call, ("", "v1", "pods"), name, dry, &mut |_, current| targeted(current.object.get(), pod), Ownership::Keep)
                .await;
        let revision = match marked {
            Err(error) if error.is(Reason::Conflict) => return Ok(Attempt::PodChanged(error)),
            marked => marked?,
        };
        preconditions.uid.clone_from(&pod.metadata.uid);
        // A pod that was not charged to a budget must not become ready before it is deleted.
        preconditions.resource_version = (!is_ready(pod) && pod.metadata.deletion_timestamp.is_none()).then(|| revision.to_string());
    }
    match delete::run(call, Step { is_admitted: true, ..Step::new(Operation::Delete, name, dry) }, &options).await {
        Err(error) if marks && error.is(Reason::Conflict) => Ok(Attempt::PodChanged(error)),
        deleted => deleted.map(|_| Attempt::Evicted),
    }
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Clients still send policy/v1beta1, which has the same fields and is served nowhere else.
fn read(call: &Call, bytes: &Bytes) -> Result<Eviction, StatusError> {
    const V1: &str = "policy/v1";
    const BETA: &str = "policy/v1beta1";
    let mut json = match Envelope::open(bytes) {
        Ok(envelope) if envelope.api_version == BETA && content_type(&call.headers) == "application/vnd.kubernetes.protobuf" => {
            Bytes::from(envelope.value(V1).map_err(|error| StatusError::bad_request(error.to_string()))?.to_string())
        }
        _ => body::json(call, bytes)?,
    };
    if let Some(mut value) = serde_json::from_slice::<Value>(&json).ok().filter(|value| value["apiVersion"] == BETA) {
        value["apiVersion"] = V1.into();
        json = value.to_string().into();
    }
    body::typed_json(call, json, V1, "Eviction")
}

/// Pods that are over, not yet running, or on their way out disturb nobody.
fn ignores_budgets(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default();
    matches!(phase, "Succeeded" | "Failed" | "Pending") || pod.metadata.deletion_timestamp.is_some()
}

/// Takes one disruption from the budget that covers the pod; 429 where none is left.
async fn spend(call: &Call, pod: &Pod, dry_run: bool) -> Result<(), StatusError> {
    // A budget that was just created through another server must count.
    if let Some(budgets) = call.core.objects.collection::<PodDisruptionBudget>() {
        call.core.cache.source(budgets).reach_newest().await?;
    }
    let budgets = call.core.objects.list::<PodDisruptionBudget>(call.namespace());
    let covering: Vec<Arc<PodDisruptionBudget>> = budgets.into_iter().filter(|b| covers(b, pod)).collect();
    let budget = match covering.as_slice() {
        [] => return Ok(()),
        [one] => one,
        _ => {
            return Err(StatusError::internal(
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
            ));
        }
    };
    if costs_nothing(budget, pod) {
        return Ok(());
    }
    let (budget, pod) = [budget.metadata.name.clone(), pod.metadata.name.clone()].map(Option::unwrap_or_default).into();
    let ownership = Ownership::Update("kube-apiserver".into());
    update_status(call, ("policy", "v1", "poddisruptionbudgets"), &budget, dry_run, &mut |_, current| spent(current, &pod), ownership)
        .await
        .map(drop)
}

/// Changes a status in the server's own name, and returns the object's revision.
async fn update_status(
    call: &Call,
    (group, version, plural): (&str, &str, &str),
    name: &str,
    dry_run: bool,
    make: &mut Make<'_>,
    ownership: Ownership,
) -> Result<i64, StatusError> {
    let Some(resource) = call.core.table.now().find(group, version, plural).cloned() else {
        return Err(StatusError::internal(format!("{plural} are not served")));
    };
    let mut query = crate::transport::query::Query::default();
    if dry_run {
        query = crate::transport::query::Query::parse(Some("dryRun=All"));
    }
    let path = Path {
        group: group.into(),
        version: version.into(),
        resource: plural.into(),
        namespace: call.path.namespace.clone(),
        name: Some(name.into()),
        subresource: Some("status".into()),
        ..Path::default()
    };
    let mut inner = Call { resource, path, query, record: Arc::default(), verb: "update", ..call.shallow() };
    Ok(update_with(&mut inner, make, ownership).await?.entry().revision)
}

/// Says on the pod why it goes, for controllers that judge failures (KEP-3329).
fn targeted(current: Option<&Pod>, checked: &Pod) -> Result<Box<dyn kinds::Object>, StatusError> {
    const KIND: &str = "DisruptionTarget";
    let mut pod = current.cloned().ok_or_else(|| StatusError::internal("not a Pod"))?;
    if pod.metadata.uid != checked.metadata.uid || (is_ready(&pod) && !is_ready(checked)) {
        return Err(StatusError::new(Reason::Conflict, "the pod changed while its disruption budget was checked"));
    }
    let conditions = pod.status.get_or_insert_default().conditions.get_or_insert_default();
    let known = conditions.iter().position(|condition| condition.type_ == KIND).map(|index| conditions.remove(index));
    let since = known.filter(|known| known.status == "True").and_then(|known| known.last_transition_time);
    conditions.push(PodCondition {
        type_: KIND.into(),
        status: "True".into(),
        reason: Some("EvictionByEvictionAPI".into()),
        message: Some("Eviction API: evicting".into()),
        last_transition_time: since.or_else(|| Some(write::now())),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    });
    pod.metadata.resource_version = None;
    Ok(Box::new(pod))
}

/// A pod that does not work may go without being counted, if enough others do or the budget says so (KEP-3017).
fn costs_nothing(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    if is_ready(pod) {
        return false;
    }
    let status = budget.status.clone().unwrap_or_default();
    let (healthy, desired) = (status.current_healthy.unwrap_or(0), status.desired_healthy.unwrap_or(0));
    let policy = budget.spec.as_ref().and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
    policy == Some("AlwaysAllow") || (desired > 0 && healthy >= desired)
}

fn covers(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let Some(selector) = budget.spec.as_ref().and_then(|s| s.selector.as_ref()) else { return false };
    Selector::from_label_selector(selector).is_ok_and(|s| s.matches_opt(pod.metadata.labels.as_ref()))
}

fn spent(current: &Current, pod: &str) -> Result<Box<dyn kinds::Object>, StatusError> {
    let mut budget =
        current.object.get::<PodDisruptionBudget>().cloned().ok_or_else(|| StatusError::internal("not a PodDisruptionBudget"))?;
    let name = budget.metadata.name.clone().unwrap_or_default();
    let generation = budget.metadata.generation.unwrap_or(0);
    let status = budget.status.get_or_insert_default();
    // Clients wait by themselves where they are told for how long; kubectl drain is not, so that it can say what holds it up.
    let refuse = |retry_after_seconds: Option<i32>, cause: String| {
        let mut error = StatusError::new(Reason::TooManyRequests, "Cannot evict pod as it would violate the pod's disruption budget.");
        let cause = StatusCause { reason: Some("DisruptionBudget".into()), message: Some(cause), field: None };
        error.0.details = Some(StatusDetails { causes: Some(vec![cause]), retry_after_seconds, ..StatusDetails::default() });
        Err(error)
    };
    if status.observed_generation.unwrap_or(0) < generation {
        return refuse(Some(10), format!("The disruption budget {name} is still being processed by the server."));
    }
    let allowed = status.disruptions_allowed.unwrap_or(0);
    if allowed <= 0 {
        let (desired, healthy) = (status.desired_healthy.unwrap_or(0), status.current_healthy.unwrap_or(0));
        return refuse(None, format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently"));
    }
    if !base::simulation::injected_bug("eviction-not-charged") {
        status.disruptions_allowed = Some(allowed - 1);
    }
    status.disrupted_pods.get_or_insert_default().insert(pod.to_owned(), write::now());
    budget.metadata.resource_version = None;
    Ok(Box::new(budget))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_budget_is_checked_again_if_the_pod_became_ready_or_was_replaced() {
        let pod = |uid: &str, ready: &str| -> Pod {
            serde_json::from_value(json!({"metadata": {"uid": uid}, "status": {"conditions": [{"type": "Ready", "status": ready}]}}))
                .unwrap()
        };
        let conflicts = |current: Pod| targeted(Some(&current), &pod("a", "False")).is_err_and(|error| error.is(Reason::Conflict));
        assert_eq!([pod("a", "False"), pod("a", "True"), pod("b", "False")].map(conflicts), [false, true, true]);
    }

    #[test]
    fn pods_that_do_not_work_may_go() {
        let check = |ready: &str, policy: Option<&str>, healthy: i32, desired: i32, expected: bool| {
            let status = json!({"currentHealthy": healthy, "desiredHealthy": desired});
            let budget = json!({"metadata": {}, "spec": {"unhealthyPodEvictionPolicy": policy}, "status": status});
            let pod = json!({"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            let (budget, pod) = (serde_json::from_value(budget).unwrap(), serde_json::from_value(pod).unwrap());
            assert_eq!(costs_nothing(&budget, &pod), expected, "{ready} {policy:?} {healthy} of {desired}");
        };
        check("True", Some("AlwaysAllow"), 3, 1, false);
        check("False", Some("AlwaysAllow"), 0, 1, true);
        check("False", Some("IfHealthyBudget"), 2, 2, true);
        check("False", None, 1, 2, false);
        check("False", None, 0, 0, false);
    }
}
