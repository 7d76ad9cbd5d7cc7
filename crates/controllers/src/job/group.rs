//! The pods of a Job that are of no use without each other start together: the Job gets a Workload, and a PodGroup by its template (KEP-5547,
//! pkg/controller/job/job_scheduling_manager.go). Both are found by what they refer to, never by name.

use api::batch::v1::{Job, JobSpec};
use api::meta::v1::{ObjectMeta, OwnerReference};
use api::release::Release;
use api::scheduling::v1beta1::{
    PodGroup, PodGroupSpec, PodGroupTemplate, TypedLocalObjectReference, Workload, WorkloadReference, WorkloadSpec,
};
use client::{Api, Client, EventType, Informer, ObjectKey, Recorder};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use crate::changes;
use crate::common::template::short;
use crate::context::Context;
use crate::frame::Result;

/// What the longest names of objects and of templates leave for their endings.
const MAX_NAME: usize = 220;
const MAX_TEMPLATE: usize = 57;

/// Indexes Workloads by the name of their Job, and PodGroups by that of their Workload, both as `NAMESPACE/NAME`.
const BY_PARENT: &str = "parent";

pub struct Groups {
    release: Release,
    workloads: Informer<Workload>,
    groups: Informer<PodGroup>,
    client: Client,
    recorder: Recorder,
}

/// Whether all pods are needed at once: one for each index, all at the same time. Who names a group in the template looks after it.
fn is_gang(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
        && spec.parallelism.is_some_and(|parallelism| parallelism > 1 && spec.completions == Some(parallelism))
        && !has_own_group(spec)
}

/// The group that the Job asks for, still without a name.
fn wanted(spec: &JobSpec, release: Release) -> Option<PodGroupTemplate> {
    let mut template = if release.includes(changes::JOB_SCHEDULING_FIELD) {
        json!(spec.scheduling.as_ref().filter(|_| !has_own_group(spec))?)
    } else {
        is_gang(spec).then(|| json!({"schedulingPolicy": {"gang": {}}}))?
    };
    let policy = &mut template["schedulingPolicy"];
    match policy.get_mut("gang") {
        Some(gang) if gang["minCount"].is_null() => gang["minCount"] = spec.parallelism.unwrap_or(1).max(1).into(),
        Some(_) => {}
        None => *policy = json!({"basic": {}}),
    }
    serde_json::from_value(template).ok()
}

fn has_own_group(spec: &JobSpec) -> bool {
    spec.template.spec.as_ref().is_some_and(|spec| spec.scheduling_group.is_some())
}

/// Jobs that ran before the feature was switched on stay as they are.
fn is_new(job: &Job) -> bool {
    let status = job.status.clone().unwrap_or_default();
    let has_ended = status.succeeded.unwrap_or(0) + status.failed.unwrap_or(0) > 0;
    let was_suspended = status.conditions.iter().flatten().any(|condition| condition.type_ == "Suspended");
    status.start_time.is_none() && !has_ended && !was_suspended
}

/// Names are ASCII, and no part of one ends with a dot.
fn cut(name: &str, length: usize) -> &str {
    name.get(..length).unwrap_or(name).trim_end_matches(['.', '-'])
}

fn workload(job: &Job, wanted: PodGroupTemplate) -> Workload {
    let (name, uid) = (job.metadata.name.as_deref().unwrap_or_default(), job.metadata.uid.as_deref().unwrap_or_default());
    let template = PodGroupTemplate {
        // A label, where the name may have dots.
        name: format!("{}-pgt-0", cut(name, MAX_TEMPLATE).replace('.', "-")),
        ..wanted
    };
    Workload {
        metadata: ObjectMeta {
            name: Some(format!("{}-{}", cut(name, MAX_NAME), short(uid.as_bytes()))),
            namespace: job.metadata.namespace.clone(),
            owner_references: Some(vec![client::owner_reference(job)]),
            ..ObjectMeta::default()
        },
        spec: WorkloadSpec {
            controller_ref: Some(TypedLocalObjectReference { api_group: Some("batch".into()), kind: "Job".into(), name: name.to_owned() }),
            pod_group_templates: Some(vec![template]),
            composite_pod_group_templates: None,
        },
    }
}

/// The group that the template describes.
fn pod_group(job: &Job, workload: &Workload, template: &PodGroupTemplate, release: Release) -> PodGroup {
    let of = workload.metadata.name.clone().unwrap_or_default();
    let hash = short(format!("{of}{}", template.name).as_bytes());
    let by_workload = OwnerReference {
        api_version: api::versions::api_version::<Workload>(release).unwrap_or_default().into(),
        kind: "Workload".into(),
        name: of.clone(),
        uid: workload.metadata.uid.clone().unwrap_or_default(),
        ..OwnerReference::default()
    };
    PodGroup {
        metadata: ObjectMeta {
            name: Some(format!("{}-{}-{hash}", cut(&of, MAX_NAME - template.name.len()), template.name)),
            namespace: job.metadata.namespace.clone(),
            owner_references: Some(vec![client::owner_reference(job), by_workload]),
            ..ObjectMeta::default()
        },
        spec: PodGroupSpec {
            workload_ref: Some(WorkloadReference { workload_name: of, template_name: template.name.clone() }),
            scheduling_policy: template.scheduling_policy.clone(),
            scheduling_constraints: template.scheduling_constraints.clone(),
            disruption_mode: template.disruption_mode.clone(),
            priority_class_name: template.priority_class_name.clone(),
            resource_claims: template.resource_claims.clone(),
            ..PodGroupSpec::default()
        },
        status: None,
    }
}

fn job_of(workload: &Workload) -> Vec<String> {
    let job = workload.spec.controller_ref.iter().filter(|of| of.api_group.as_deref() == Some("batch") && of.kind == "Job");
    job.map(|job| format!("{}/{}", workload.metadata.namespace.as_deref().unwrap_or_default(), job.name)).collect()
}

fn workload_of(group: &PodGroup) -> Vec<String> {
    group
        .spec
        .workload_ref
        .iter()
        .map(|of| format!("{}/{}", group.metadata.namespace.as_deref().unwrap_or_default(), of.workload_name))
        .collect()
}

impl Groups {
    pub fn new(context: &Context, service_account: &str) -> Self {
        Self {
            release: context.features.release(),
            workloads: context.informer().index(BY_PARENT, job_of).clone(),
            groups: context.informer().index(BY_PARENT, workload_of).clone(),
            client: context.client(service_account),
            recorder: context.recorder(service_account),
        }
    }

    pub async fn synced(&self) {
        tokio::join!(self.workloads.synced(), self.groups.synced());
    }

    /// The name of the group that the Job's next pods belong to, if they belong together.
    pub async fn of(&self, key: &ObjectKey, job: &Job, spec: &JobSpec, has_pods: bool) -> Result<Option<String>> {
        let Some(wanted) = wanted(spec, self.release) else { return Ok(None) };
        let uid = job.metadata.uid.as_deref().unwrap_or_default();
        let workloads = self.workloads.by_index(BY_PARENT, &key.to_string());
        let workload = match &workloads[..] {
            [] if has_pods || spec.scheduling.is_none() && !is_new(job) => return Ok(None),
            [] => self.make_workload(key, job, wanted.clone()).await?,
            [one] if client::is_controlled_by(&one.metadata, uid) => Workload::clone(one),
            // Somebody else says how these pods are to be placed.
            _ => return Ok(None),
        };
        let Some([template]) = workload.spec.pod_group_templates.as_deref() else { return Ok(None) };
        let groups = self.groups.by_index(BY_PARENT, &client::key_of(&workload).to_string());
        match &groups[..] {
            [] => {
                let api = Api::<PodGroup>::namespaced(self.client.clone(), &key.namespace);
                let made = api.create(&PostParams::default(), &pod_group(job, &workload, template, self.release)).await?;
                self.groups.seen(client::meta::revision_of(&made.metadata)).await;
                Ok(made.metadata.name)
            }
            [one] if client::is_controlled_by(&one.metadata, uid) => {
                if spec.scheduling.is_some() && one.spec.scheduling_policy.gang != wanted.scheduling_policy.gang {
                    let patch = Patch::Merge(json!({"spec": {"schedulingPolicy": wanted.scheduling_policy}}));
                    let api = Api::<PodGroup>::namespaced(self.client.clone(), &key.namespace);
                    if let Err(error) = api.patch(&client::key_of(&**one).name, &PatchParams::default(), &patch).await {
                        tracing::warn!(job = %key, %error, "cannot update the PodGroup's minCount; retrying at the next sync");
                    }
                }
                Ok(one.metadata.name.clone())
            }
            _ => Ok(None),
        }
    }

    async fn make_workload(&self, key: &ObjectKey, job: &Job, wanted: PodGroupTemplate) -> Result<Workload> {
        let api = Api::<Workload>::namespaced(self.client.clone(), &key.namespace);
        let made = api.create(&PostParams::default(), &workload(job, wanted)).await?;
        // The next look must find it: with pods but without a Workload the Job would count as an old one.
        self.workloads.seen(client::meta::revision_of(&made.metadata)).await;
        let note = format!("Created Workload {} for Job {}", made.metadata.name.as_deref().unwrap_or_default(), key.name);
        self.recorder.event(&client::object_ref(job), EventType::Normal, "WorkloadCreated", "", note);
        Ok(made)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn who_needs_all_pods_at_once() {
        let check = |spec: Value, wanted: bool| {
            let mut whole =
                json!({"parallelism": 4, "completions": 4, "completionMode": "Indexed", "template": {"spec": {"containers": []}}});
            spec.as_object().unwrap().iter().for_each(|(field, value)| whole[field] = value.clone());
            assert_eq!(is_gang(&serde_json::from_value(whole).unwrap()), wanted, "{spec}");
        };
        check(json!({}), true);
        check(json!({"parallelism": 1, "completions": 1}), false);
        check(json!({"completions": 8}), false);
        check(json!({"completionMode": "NonIndexed"}), false);
        check(json!({"template": {"spec": {"containers": [], "schedulingGroup": {"podGroupName": "own"}}}}), false);
    }

    #[test]
    fn a_workload_and_its_group() {
        let check = |name: &str| {
            let job: Job =
                serde_json::from_value(json!({"metadata": {"name": name, "namespace": "n", "uid": "u"}, "spec": {"template": {}}}))
                    .unwrap();
            assert!(is_new(&job));
            let spec = serde_json::from_value(json!({"parallelism": 4, "scheduling": {"schedulingPolicy": {"gang": {}}}})).unwrap();
            assert_eq!(wanted(&spec, Release::of(36)), None);
            let workload = workload(&job, wanted(&spec, Release::of(37)).unwrap());
            assert_eq!(job_of(&workload), [format!("n/{name}")]);
            let template = &workload.spec.pod_group_templates.as_ref().unwrap()[0];
            assert_eq!(api::names::dns_label(&template.name), Vec::<String>::new());
            let group = pod_group(&job, &workload, template, Release::of(37));
            assert!(workload_of(&group) == [client::key_of(&workload).to_string()] && client::is_controlled_by(&group.metadata, "u"));
            assert_eq!(group.spec.scheduling_policy.gang.as_ref().map(|gang| gang.min_count), Some(4));
            for name in [workload.metadata.name, group.metadata.name] {
                assert_eq!(api::names::dns_subdomain(&name.unwrap()), Vec::<String>::new());
            }
        };
        check("training");
        check(&"long.name".repeat(27));
    }
}
