//! Rules on Jobs (pkg/apis/batch/validation). Those on their policies and their status are in `validation`.

use api::batch::v1::{Job, JobSchedulingConfiguration, JobSpec, JobStatus};
use api::core::v1::{Affinity, Container, PodSpec};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};

use crate::changes;
use crate::validation::{
    IMMUTABLE, each, immutable, job_policies, keyed, not_negative_opt, one_of_present, pod_template, selectors, shown,
};

/// The rules that a job and the template of a CronJob have in common.
pub fn spec(errors: &mut FieldErrors, path: &Path, spec: &JobSpec, features: &Features) {
    for (field, value) in [
        ("parallelism", spec.parallelism),
        ("completions", spec.completions),
        ("backoffLimit", spec.backoff_limit),
        ("ttlSecondsAfterFinished", spec.ttl_seconds_after_finished),
        ("backoffLimitPerIndex", spec.backoff_limit_per_index),
        ("maxFailedIndexes", spec.max_failed_indexes),
    ] {
        not_negative_opt(errors, &path.child(field), value);
    }
    not_negative_opt(errors, &path.child("activeDeadlineSeconds"), spec.active_deadline_seconds);
    if spec.max_failed_indexes.is_some() && spec.backoff_limit_per_index.is_none() {
        errors.required(&path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    if let Some(manager) = &spec.managed_by {
        managed_by(errors, &path.child("managedBy"), manager);
    }
    one_of_present(errors, &path.child("completionMode"), spec.completion_mode.as_deref(), &["NonIndexed", "Indexed"]);
    match spec.completion_mode.as_deref() {
        Some("Indexed") => indexed(errors, path, spec),
        None | Some("NonIndexed") => {
            for (field, value) in [("backoffLimitPerIndex", spec.backoff_limit_per_index), ("maxFailedIndexes", spec.max_failed_indexes)] {
                if let Some(value) = value {
                    errors.invalid(&path.child(field), value, "requires indexed completion mode");
                }
            }
        }
        Some(_) => {}
    }
    job_policies::failure_policy(errors, &path.child("podFailurePolicy"), spec);
    job_policies::success_policy(errors, &path.child("successPolicy"), spec);
    let replacements: &[&str] = if spec.pod_failure_policy.is_some() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    one_of_present(errors, &path.child("podReplacementPolicy"), spec.pod_replacement_policy.as_deref(), replacements);
    pod_template::pod_template(errors, &path.child("template"), &spec.template, features);
    restart_policy(errors, &path.child("template").child("spec").child("restartPolicy"), spec);
    spec.scheduling.iter().for_each(|own| scheduling(errors, &path.child("scheduling"), own));
}

fn restart_policy(errors: &mut FieldErrors, path: &Path, spec: &JobSpec) {
    match spec.template.spec.as_ref().and_then(|pod| pod.restart_policy.as_deref()).unwrap_or_default() {
        "" | "Always" => errors.required(path, "valid values: \"OnFailure\", \"Never\""),
        "Never" => {}
        "OnFailure" if spec.pod_failure_policy.is_some() => {
            errors.invalid(path, "OnFailure", "only \"Never\" is supported when podFailurePolicy is specified");
        }
        "OnFailure" => {}
        other => errors.not_supported(path, other, &["OnFailure", "Never"]),
    }
}

/// `example.com/name`.
fn managed_by(errors: &mut FieldErrors, path: &Path, manager: &str) {
    const DETAIL: &str = "must be a domain-prefixed path (such as \"acme.io/foo\")";
    match manager.split_once('/') {
        _ if manager.is_empty() => errors.required(path, ""),
        Some((domain, rest)) if !domain.is_empty() && !rest.is_empty() => {
            each(errors, path, domain, names::dns_subdomain(domain));
            let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c);
            if !rest.chars().all(is_in_path) {
                const SHAPE: &str = "[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+";
                errors.invalid(path, rest, &names::regex_error("Invalid path", SHAPE, &[]));
            }
        }
        _ => errors.invalid(path, manager, DETAIL),
    }
    if manager.len() > 63 {
        errors.too_long(path, 63);
    }
}

/// The most indexes that are kept track of without a limit on failures.
const MANY: i32 = 100_000;
const FEWER: i32 = 10_000;

fn indexed(errors: &mut FieldErrors, path: &Path, spec: &JobSpec) {
    let (parallelism, max_failed) = (spec.parallelism.unwrap_or(0), spec.max_failed_indexes.unwrap_or(0));
    let (parallelism_path, max_path) = (path.child("parallelism"), path.child("maxFailedIndexes"));
    if parallelism > MANY {
        let detail = format!("must be less than or equal to {MANY} when completion mode is Indexed");
        errors.invalid(&parallelism_path, parallelism, &detail);
    }
    if max_failed > MANY {
        errors.invalid(&max_path, max_failed, &format!("must be less than or equal to {MANY}"));
    }
    let Some(completions) = spec.completions else {
        errors.required(&path.child("completions"), "when completion mode is Indexed");
        return;
    };
    if spec.max_failed_indexes > Some(completions) {
        errors.invalid(&max_path, max_failed, "must be less than or equal to completions");
    }
    if completions <= MANY || spec.backoff_limit_per_index.is_none() {
        return;
    }
    if spec.max_failed_indexes.is_none() {
        errors.required(&max_path, &format!("must be specified when completions is above {MANY}"));
    }
    let detail = format!("must be less than or equal to {FEWER} when completions are above {MANY} and used with backoff limit per index");
    for (path, count) in [(&parallelism_path, parallelism), (&max_path, max_failed)] {
        if count > FEWER {
            errors.invalid(path, count, &detail);
        }
    }
}

/// A job's own selector, generated or not.
pub fn selector(errors: &mut FieldErrors, path: &Path, spec: &JobSpec) {
    if spec.selector.is_none() {
        errors.required(&path.child("selector"), "");
    }
    let before = errors.0.len();
    selectors::label_selector(errors, &path.child("selector"), spec.selector.as_ref());
    if errors.0.len() == before {
        pod_template::selected(errors, &path.child("template"), &spec.template, spec.selector.as_ref());
    }
}

/// The jobs of a CronJob select their pods by themselves.
pub fn no_selector(errors: &mut FieldErrors, path: &Path, spec: &JobSpec) {
    if let Some(selector) = &spec.selector {
        errors.invalid(&path.child("selector"), &shown(selector), "`selector` will be auto-generated");
    }
    if spec.manual_selector == Some(true) {
        errors.not_supported(&path.child("manualSelector"), true, &["nil", "false"]);
    }
}

/// Labels by which a new job finds its pods, and the names that they get.
pub fn create(errors: &mut FieldErrors, job: &Job) {
    let Some(spec) = &job.spec else { return };
    let name = job.metadata.name.as_deref().unwrap_or_default();
    if let Some(completions) = spec.completions.filter(|count| *count > 0 && spec.completion_mode.as_deref() == Some("Indexed")) {
        let last = format!("{name}-{}", completions - 1);
        if !names::dns_label(&last).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {last}");
            errors.invalid(&Path::new("metadata").child("name"), name, &detail);
        }
    }
}

pub fn update(new: &Job, old: &Job, errors: &mut FieldErrors, features: &Features) {
    let (Some(spec), Some(before)) = (&new.spec, &old.spec) else { return };
    let path = Path::new("spec");
    if spec.completion_mode.as_deref() != Some("Indexed") {
        immutable(errors, &path.child("completions"), &spec.completions, &before.completions);
    } else if let Some(completions) =
        spec.completions.filter(|_| spec.completions != before.completions && spec.completions != spec.parallelism)
    {
        errors.invalid(&path.child("completions"), completions, "can only be modified in tandem with spec.parallelism");
    }
    immutable(errors, &path.child("selector"), &spec.selector, &before.selector);
    template_update(errors, spec, before, &old.status.clone().unwrap_or_default(), features);
    immutable(errors, &path.child("scheduling"), &fixed_scheduling(spec), &fixed_scheduling(before));
    immutable(errors, &path.child("completionMode"), &spec.completion_mode, &before.completion_mode);
    immutable(errors, &path.child("podFailurePolicy"), &spec.pod_failure_policy, &before.pod_failure_policy);
    immutable(errors, &path.child("backoffLimitPerIndex"), &spec.backoff_limit_per_index, &before.backoff_limit_per_index);
    immutable(errors, &path.child("managedBy"), &spec.managed_by, &before.managed_by);
    immutable(errors, &path.child("successPolicy"), &spec.success_policy, &before.success_policy);
}

/// Whether no pod of a suspended job runs: it never started, or the controller has stopped it.
fn is_at_rest(status: &JobStatus, features: &Features) -> bool {
    let is_stopped = status.conditions.iter().flatten().any(|condition| condition.type_ == "Suspended" && condition.status == "True");
    (is_stopped || (status.start_time.is_none() && features.includes(changes::UNSTARTED_JOB_MUTABLE))) && status.active.unwrap_or(0) == 0
}

/// What decides where pods go may change while a job rests (KEP-2926), but for affinity between pods.
fn scheduling_directives(spec: &mut PodSpec, before: &PodSpec) {
    let mut affinity = spec.affinity.take().unwrap_or_default();
    affinity.node_affinity = before.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
    spec.affinity = Some(affinity).filter(|affinity| before.affinity.is_some() || *affinity != Affinity::default());
    spec.node_selector.clone_from(&before.node_selector);
    spec.tolerations.clone_from(&before.tolerations);
    spec.scheduling_gates.clone_from(&before.scheduling_gates);
}

/// So may what its containers ask for: a queue fits them to the room that it has.
fn resources(containers: &mut [Container], before: &[Container]) {
    for (container, before) in containers.iter_mut().zip(before) {
        container.resources.clone_from(&before.resources);
    }
}

/// Without `manualSelector`, the selector and the template's labels must be the generated ones.
pub fn generated_selector(errors: &mut FieldErrors, job: &Job, spec: &JobSpec) {
    let Some(selector) = spec.selector.as_ref().filter(|_| spec.manual_selector != Some(true)) else { return };
    let (name, uid) = (job.metadata.name.as_deref().unwrap_or_default(), job.metadata.uid.as_deref().unwrap_or_default());
    let expected =
        [("controller-uid", uid), ("job-name", name), ("batch.kubernetes.io/controller-uid", uid), ("batch.kubernetes.io/job-name", name)];
    let (path, labels) =
        (Path::new("spec.template.metadata.labels"), spec.template.metadata.as_ref().and_then(|meta| meta.labels.as_ref()));
    for (key, value) in expected {
        match labels.and_then(|labels| labels.get(key)) {
            None => errors.required(&path.key(key), &format!("must be '{value}'")),
            Some(own) if own != value => errors.invalid(&path.key(key), &shown(&labels), &format!("must be '{value}'")),
            Some(_) => {}
        }
    }
    let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    if api::selector::Selector::from_label_selector(selector).is_ok_and(|parsed| !parsed.matches_opt(Some(&expected))) {
        errors.invalid(&Path::new("spec.selector"), &shown(selector), "`selector` not auto-generated");
    }
}

/// A suspended Job may change where its pods run and what they request.
fn template_update(errors: &mut FieldErrors, spec: &JobSpec, before: &JobSpec, status: &JobStatus, features: &Features) {
    if spec.template == before.template {
        return;
    }
    let is_suspended = before.suspend == Some(true);
    let is_at_rest = is_suspended && is_at_rest(status, features);
    let may_move = if features.has(Gate::MutableSchedulingDirectivesForSuspendedJobs) {
        is_at_rest
    } else {
        is_suspended && status.start_time.is_none()
    };
    let may_resize = is_at_rest && features.has(Gate::MutablePodResourcesForSuspendedJobs);
    let (mut pod, old) = (spec.template.spec.clone().unwrap_or_default(), before.template.spec.clone().unwrap_or_default());
    if may_move {
        scheduling_directives(&mut pod, &old);
    }
    if may_resize {
        resources(&mut pod.containers, &old.containers);
        resources(pod.init_containers.as_deref_mut().unwrap_or_default(), old.init_containers.as_deref().unwrap_or_default());
        if pod != old {
            errors.invalid(&Path::new("spec.template.spec"), &codec::Codec::encode_value(&spec.template)["spec"], IMMUTABLE);
        }
    } else if !may_move || pod != old {
        errors.invalid(&Path::new("spec.template"), &codec::Codec::encode_value(&spec.template), IMMUTABLE);
    }
}

fn scheduling(errors: &mut FieldErrors, path: &Path, scheduling: &JobSchedulingConfiguration) {
    if let Some(policy) = &scheduling.scheduling_policy {
        let path = path.child("schedulingPolicy");
        if policy.basic.is_some() == policy.gang.is_some() {
            errors.invalid(&path, "", "must specify exactly one of: `basic`, `gang`");
        }
        if let Some(count) = policy.gang.as_ref().and_then(|gang| gang.min_count).filter(|count| *count < 1) {
            errors.invalid(&path.child("gang.minCount"), count, "must be greater than or equal to 1");
        }
    }
    if scheduling.disruption_mode.as_ref().is_some_and(|mode| mode.single.is_some() == mode.all.is_some()) {
        errors.invalid(&path.child("disruptionMode"), "", "must specify exactly one of: `single`, `all`");
    }
    keyed(
        errors,
        &path.child("resourceClaims"),
        scheduling.resource_claims.as_deref(),
        4,
        |claim| &claim.name,
        |errors, path, claim| {
            each(errors, &path.child("name"), &claim.name, names::dns_label(&claim.name));
            if claim.resource_claim_name.is_some() == claim.resource_claim_template_name.is_some() {
                errors.invalid(path, "", "must specify exactly one of: `resourceClaimName`, `resourceClaimTemplateName`");
            }
        },
    );
}

/// Only the size of a gang may change.
fn fixed_scheduling(spec: &JobSpec) -> Option<JobSchedulingConfiguration> {
    let mut scheduling = spec.scheduling.clone()?;
    if let Some(gang) = scheduling.scheduling_policy.as_mut().and_then(|policy| policy.gang.as_mut()) {
        gang.min_count = None;
    }
    Some(scheduling)
}
