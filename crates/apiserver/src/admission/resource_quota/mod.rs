//! ResourceQuota: what a namespace may hold, charged before it is stored (apiserver/pkg/admission/plugin/resourcequota).
//! What the quotas' status says is used is the truth here; the resourcequota controller writes it first and corrects it later.

mod batch;
mod ledger;
mod limited;

use std::sync::Arc;

use api::StatusError;
use api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use api::quantity::Amount;
use api::quota::{self, Scoped, Usage, devices};
use api::resource::v1::{DeviceClass, ResourceClaim};
use base::Boxed;

pub use self::ledger::Charge;
use self::ledger::{Ledger, Refusal};
pub use self::limited::Configuration;
use super::{AdmissionRequest, Operation, Plugin, forbid};
use crate::Objects;

pub struct ResourceQuotas {
    objects: Objects,
    ledger: Ledger,
    configuration: Configuration,
}

impl ResourceQuotas {
    pub fn new(objects: Objects, configuration: Configuration) -> Self {
        Self { ledger: Ledger::new(objects.clone()), objects, configuration }
    }

    /// The quotas that limit something of the write, and what it adds to each.
    fn concerned(&self, request: &AdmissionRequest<'_>) -> Result<Vec<(String, Usage)>, StatusError> {
        let quotas: Vec<Arc<ResourceQuota>> = self.objects.list(Some(request.namespace));
        let matters = !quotas.is_empty() || !self.configuration.is_empty();
        let Some(new) = request.new_object().filter(|_| matters) else { return Ok(Vec::new()) };
        let delta = added(&self.objects, request, new);
        self.configuration.check(request, scoped(new), &delta, &quotas)?;
        let mut charges = Vec::new();
        for quota in quotas {
            let Some(spec) = &quota.spec else { continue };
            let pod = new.get::<Pod>();
            if !quota::chooses(spec, scoped(new)) {
                continue;
            }
            let hard: Vec<&str> = quota.status.iter().flat_map(|s| s.hard.iter().flatten()).map(|(name, _)| name.as_str()).collect();
            let name = quota.metadata.name.as_deref().unwrap_or_default();
            if request.operation == Operation::Create
                && let Some(cause) = pod.and_then(|pod| pod.spec.as_ref()).and_then(|spec| quota::unnamed(&hard, spec))
            {
                return Err(forbid(request, format!("failed quota: {name}: {cause}")));
            }
            // What an update brings into a scope has not been counted there.
            let enters = request.old_object().is_some_and(|old| !quota::chooses(spec, scoped(old)));
            let delta = if enters { usage(&self.objects, request, new) } else { delta.clone() };
            if delta.keys().any(|name| hard.contains(&name.as_str())) {
                charges.push((name.to_owned(), delta));
            }
        }
        Ok(charges)
    }
}

/// Whether the write can change what counts: of pods nothing but their resources and their deadline (`Handles` of the evaluators).
fn counts(request: &AdmissionRequest<'_>) -> bool {
    let is = |resource: &str| request.info.group.is_empty() && request.info.resource == resource;
    let has_deadline = |pod: Option<&Pod>| pod.and_then(|pod| pod.spec.as_ref()?.active_deadline_seconds).is_some();
    match request.operation {
        _ if request.info.resource == "events" && matches!(request.info.group, "" | "events.k8s.io") => false,
        Operation::Create => request.subresource.is_empty(),
        Operation::Update if is("pods") => request.subresource == "resize" || has_deadline(request.get()) != has_deadline(request.old()),
        // The status names classes that scopes choose by.
        Operation::Update if is("persistentvolumeclaims") => request.subresource.is_empty() || request.subresource == "status",
        Operation::Update => request.subresource.is_empty(),
        _ => false,
    }
}

fn scoped(object: &dyn kinds::Object) -> Scoped<'_> {
    object.get::<Pod>().map(Scoped::Pod).or(object.get::<PersistentVolumeClaim>().map(Scoped::Claim)).unwrap_or(Scoped::Other)
}

fn usage(objects: &Objects, request: &AdmissionRequest<'_>, object: &dyn kinds::Object) -> Usage {
    if let Some(pod) = object.get::<Pod>() {
        return quota::pod(pod, base::clock::now());
    }
    if let Some(service) = object.get::<Service>() {
        return quota::service(service);
    }
    if let Some(claim) = object.get::<ResourceClaim>() {
        let namespace = Some(request.namespace);
        let pod = devices::owner(claim).and_then(|owner| objects.get::<Pod>(namespace, &owner.name));
        let pod = pod.filter(|pod| devices::is_covered(claim, pod, &objects.list::<ResourceClaim>(namespace)));
        let charged = pod.map(|pod| quota::pod(&pod, base::clock::now())).unwrap_or_default();
        return devices::usage(claim, &objects.list::<DeviceClass>(None), &charged);
    }
    match object.get::<PersistentVolumeClaim>() {
        Some(claim) => quota::claim(claim),
        None => quota::count(request.info.group, request.info.resource),
    }
}

/// What an update frees is found by the controller.
fn added(objects: &Objects, request: &AdmissionRequest<'_>, new: &dyn kinds::Object) -> Usage {
    let mut delta = usage(objects, request, new);
    if let Some(old) = request.old_object() {
        for (name, amount) in usage(objects, request, old) {
            *delta.entry(name).or_insert(Amount::from_int(0, amount.format())) -= amount;
        }
        delta.retain(|_, amount| amount.sign() > 0);
    }
    delta
}

impl Plugin for ResourceQuotas {
    fn name(&self) -> &'static str {
        "ResourceQuota"
    }

    fn connect(&self, client: &kube::Client, tasks: &base::Tasks) {
        self.ledger.connect(client, tasks);
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.namespace.is_empty() || !counts(request) {
                return Ok(());
            }
            let concerned = self.concerned(request)?;
            let charged = concerned.iter().map(|(name, delta)| self.ledger.charge(request.namespace, name, delta, request.dry_run));
            // All of them, then the first refusal by name: what others have taken is given back when it is dropped.
            for charge in futures::future::join_all(charged).await {
                match charge {
                    Ok(charge) => request.charges.extend(charge),
                    // A status tells of what has happened already; the controller counts it.
                    Err(Refusal::Exceeded(_)) if request.subresource == "status" => {}
                    Err(Refusal::Exceeded(cause)) => return Err(forbid(request, cause)),
                    Err(Refusal::Failed(error)) => return Err(error),
                }
            }
            Ok(())
        })
    }
}
