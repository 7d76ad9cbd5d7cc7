//! The pods of a Job (`addCompletionIndexEnvVariables`, `addIndexFailureCountAnnotation` and others in pkg/controller/job/indexed_job_utils.go). Pure.

use api::batch::v1::{Job, JobSpec};
use api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod, PodSchedulingGroup};
use client::known::KnownPod;

use super::failures::{Verdict, judge};
use super::plan::NewPod;
use super::view::{INDEX, INDEX_FAILURES, INDEX_IGNORED, TRACKING, annotated};
use crate::common::template;

const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// What generated names leave for their beginning (staging/src/k8s.io/apiserver/pkg/storage/names).
const MAX_PREFIX: usize = 58;

/// `group`: the name of the PodGroup that it belongs to.
pub fn pod(job: &Job, spec: &JobSpec, new: &NewPod, group: Option<&str>) -> Pod {
    let mut pod = template::pod(&spec.template, client::owner_reference(job));
    if let Some(group) = group {
        pod.spec.get_or_insert_default().scheduling_group = Some(PodSchedulingGroup { pod_group_name: Some(group.to_owned()) });
    }
    let finalizers = pod.metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|known| known == TRACKING) {
        finalizers.push(TRACKING.into());
    }
    if let Some(index) = new.index {
        number(&mut pod, job.metadata.name.as_deref().unwrap_or_default(), index);
    }
    if spec.backoff_limit_per_index.is_some() {
        let (failures, ignored) = index_failures(spec, new.replaces.as_deref());
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.insert(INDEX_FAILURES.into(), failures.to_string());
        if ignored > 0 {
            annotations.insert(INDEX_IGNORED.into(), ignored.to_string());
        }
    }
    pod
}

/// Tells a pod its index: by annotation, label, host name, name and environment.
fn number(pod: &mut Pod, job: &str, index: i32) {
    let suffix = format!("-{index}-");
    let room = MAX_PREFIX.saturating_sub(suffix.len()).min(job.len());
    pod.metadata.generate_name = Some(format!("{}{suffix}", job.get(..room).unwrap_or(job)));
    pod.metadata.annotations.get_or_insert_default().insert(INDEX.into(), index.to_string());
    pod.metadata.labels.get_or_insert_default().insert(INDEX.into(), index.to_string());
    let Some(spec) = &mut pod.spec else { return };
    spec.hostname = Some(format!("{job}-{index}"));
    spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()).for_each(add_variable);
}

fn add_variable(container: &mut Container) {
    let variables = container.env.get_or_insert_default();
    if variables.iter().any(|variable| variable.name == INDEX_VARIABLE) {
        return;
    }
    let field = ObjectFieldSelector { api_version: None, field_path: format!("metadata.labels['{INDEX}']") };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    variables.push(EnvVar { name: INDEX_VARIABLE.into(), value: None, value_from: Some(source) });
}

/// How often the index failed so far, counted and ignored.
fn index_failures(spec: &JobSpec, replaces: Option<&KnownPod>) -> (i32, i32) {
    let Some(last) = replaces else { return (0, 0) };
    let before = |key: &str| annotated(last, key).unwrap_or(0);
    let is_ignored = judge(spec.pod_failure_policy.as_ref(), last) == Verdict::Ignore;
    (before(INDEX_FAILURES) + i32::from(!is_ignored), before(INDEX_IGNORED) + i32::from(is_ignored))
}
