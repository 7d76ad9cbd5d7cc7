//! Where an object has its pod: a Pod itself, or the template of a workload.

use api::Path;
use api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::batch::v1::{CronJob, Job};
use api::core::v1::{Pod, PodSpec, PodTemplate, PodTemplateSpec, ReplicationController};
use api::meta::v1::ObjectMeta;

use crate::row::Object;

pub struct PodOf<'a> {
    /// Of what holds `metadata` and `spec`; empty for a pod itself.
    pub path: Path,
    pub meta: Option<&'a ObjectMeta>,
    pub spec: Option<&'a PodSpec>,
}

pub fn pod_of(object: &dyn Object) -> Option<PodOf<'_>> {
    if let Some(pod) = object.get::<Pod>() {
        return Some(PodOf { path: Path::default(), meta: Some(&pod.metadata), spec: pod.spec.as_ref() });
    }
    let (path, template) = template_of(object)?;
    let path = path.split('.').fold(Path::default(), |path, part| path.child(part));
    Some(PodOf { path, meta: template.metadata.as_ref(), spec: template.spec.as_ref() })
}

fn template_of(object: &dyn Object) -> Option<(&'static str, &PodTemplateSpec)> {
    let in_spec = |template| Some(("spec.template", template));
    if let Some(object) = object.get::<Deployment>() {
        in_spec(&object.spec.template)
    } else if let Some(object) = object.get::<ReplicaSet>() {
        in_spec(object.spec.template.as_ref()?)
    } else if let Some(object) = object.get::<DaemonSet>() {
        in_spec(&object.spec.template)
    } else if let Some(object) = object.get::<StatefulSet>() {
        in_spec(&object.spec.template)
    } else if let Some(object) = object.get::<Job>() {
        in_spec(&object.spec.as_ref()?.template)
    } else if let Some(object) = object.get::<ReplicationController>() {
        in_spec(object.spec.as_ref()?.template.as_ref()?)
    } else if let Some(object) = object.get::<CronJob>() {
        Some(("spec.jobTemplate.spec.template", &object.spec.job_template.spec.as_ref()?.template))
    } else {
        Some(("template", object.get::<PodTemplate>()?.template.as_ref()?))
    }
}
