//! PodGroupWorkloadExists and JobValidation, which only Kubernetes 1.36 has: a PodGroup's template exists, and a gang keeps its size.

use api::StatusError;
use api::batch::v1::Job;
use api::scheduling::v1beta1::{PodGroup, Workload};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, forbid};
use crate::Objects;
use crate::changes::MUTABLE_GANGS;

pub struct PodGroupWorkloadExists(pub Objects);

pub struct JobValidation(pub Objects);

fn applies(request: &AdmissionRequest<'_>, operation: Operation) -> bool {
    request.operation == operation && request.subresource.is_empty() && !request.features.includes(MUTABLE_GANGS)
}

impl Plugin for PodGroupWorkloadExists {
    fn name(&self) -> &'static str {
        "PodGroupWorkloadExists"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["podgroups"]
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let group = request.get::<PodGroup>().filter(|_| applies(request, Operation::Create));
            let Some(reference) = group.and_then(|group| group.spec.workload_ref.as_ref()) else { return Ok(()) };
            let (name, template) = (&reference.workload_name, &reference.template_name);
            let cause = match self.0.read::<Workload>(Some(request.namespace), name).await? {
                None => format!("Workload {name:?} not found"),
                Some(workload) if workload.metadata.deletion_timestamp.is_some() => format!("Workload {name:?} is being deleted"),
                Some(workload) if workload.spec.pod_group_templates.iter().flatten().any(|known| known.name == *template) => return Ok(()),
                Some(_) => format!("PodGroupTemplate {template:?} not found in Workload {name:?}"),
            };
            Err(forbid(request, format!("PodGroup rejected: {cause}")))
        })
    }
}

/// The PodGroup that the Job's pods name, or else one that the Job controls.
fn is_group_of(job: &Job, group: &PodGroup) -> bool {
    match job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()?.scheduling_group.as_ref()?.pod_group_name.as_ref()) {
        Some(name) => group.metadata.name.as_ref() == Some(name),
        None => {
            let mut owners = group.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.controller == Some(true) && job.metadata.uid.as_ref() == Some(&owner.uid))
        }
    }
}

impl Plugin for JobValidation {
    fn name(&self) -> &'static str {
        "JobValidation"
    }

    fn resources(&self) -> &'static [&'static str] {
        &["jobs"]
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let (Some(old), Some(new)) = (request.old::<Job>(), request.get::<Job>()) else { return Ok(()) };
            let parallelism = |job: &Job| job.spec.as_ref()?.parallelism;
            if !applies(request, Operation::Update) || parallelism(old) == parallelism(new) {
                return Ok(());
            }
            let groups = self.0.list::<PodGroup>(Some(request.namespace));
            let Some(gang) = groups.iter().find(|group| group.spec.scheduling_policy.gang.is_some() && is_group_of(old, group)) else {
                return Ok(());
            };
            let name = gang.metadata.name.as_deref().unwrap_or_default();
            Err(forbid(request, format!("cannot change parallelism for a Job referencing gang-scheduled PodGroup {name:?}")))
        })
    }
}
