//! Where kinds keep the spec of their pods. Must not judge it.

use api::Path;
use api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::batch::v1::{CronJob, Job};
use api::core::v1::{Pod, PodSpec, PodTemplate, PodTemplateSpec, ReplicationController};
use api::meta::v1::ObjectMeta;
use kinds::Object;

/// The metadata and the spec of a pod, or of the pods that a workload makes, with the path of the spec.
pub fn pod_spec(object: &dyn Object) -> Option<(Path, Option<&ObjectMeta>, &PodSpec)> {
    if let Some(pod) = object.get::<Pod>() {
        return Some((Path::new("spec"), Some(&pod.metadata), pod.spec.as_ref()?));
    }
    let (path, template) = template(object)?;
    Some((path.child("spec"), template.metadata.as_ref(), template.spec.as_ref()?))
}

fn template(object: &dyn Object) -> Option<(Path, &PodTemplateSpec)> {
    let usual = || Path::new("spec").child("template");
    macro_rules! of {
        ($($kind:ty),*) => { $(
            if let Some(object) = object.get::<$kind>() {
                return Some((usual(), &object.spec.template));
            }
        )* };
    }
    of!(Deployment, DaemonSet, StatefulSet);
    if let Some(object) = object.get::<Job>() {
        return Some((usual(), &object.spec.as_ref()?.template));
    }
    if let Some(object) = object.get::<ReplicaSet>() {
        return Some((usual(), object.spec.template.as_ref()?));
    }
    if let Some(object) = object.get::<ReplicationController>() {
        return Some((usual(), object.spec.as_ref()?.template.as_ref()?));
    }
    if let Some(object) = object.get::<CronJob>() {
        let path = Path::new("spec").child("jobTemplate").child("spec").child("template");
        return Some((path, &object.spec.job_template.spec.as_ref()?.template));
    }
    let template = object.get::<PodTemplate>()?.template.as_ref()?;
    Some((Path::new("template"), template))
}
