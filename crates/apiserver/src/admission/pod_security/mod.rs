//! PodSecurity: what a namespace's labels allow its pods to do to their node
//! (KEP-2579, staging/src/k8s.io/pod-security-admission/admission).

mod checks;
mod policy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use api::core::v1::{Namespace, Pod, PodSpec};
use api::meta::v1::ObjectMeta;
use api::{FieldErrors, StatusError};
use base::Boxed;

use super::{AdmissionRequest, Operation, Plugin, forbid, templates};
use crate::Objects;

use checks::violations;
pub use policy::Configuration;
use policy::{Exemptions, Level, PREFIX, Policies, Policy};

pub struct PodSecurity {
    objects: Objects,
    defaults: Policies,
    exemptions: Exemptions,
}

impl PodSecurity {
    pub fn new(objects: Objects, configuration: &Configuration) -> Self {
        Self { objects, defaults: configuration.defaults(), exemptions: configuration.exemptions.clone() }
    }

    fn policies(&self, namespace: &str) -> Policies {
        let labels = self.objects.labels::<Namespace>(None, namespace, policy::PREFIX);
        labels.map_or(self.defaults, |labels| Policies::of(&labels, self.defaults))
    }

    fn has_exempt_class(&self, spec: &PodSpec) -> bool {
        spec.runtime_class_name.as_ref().is_some_and(|class| self.exemptions.runtime_classes.contains(class))
    }

    /// Whether nothing is asked of the pod, which is noted.
    fn is_exempt(&self, request: &AdmissionRequest<'_>, spec: &PodSpec) -> bool {
        let why = if self.exemptions.namespaces.iter().any(|name| name == request.namespace) {
            "namespace"
        } else if self.exemptions.usernames.contains(&request.user.name) {
            "user"
        } else if self.has_exempt_class(spec) {
            "runtimeClass"
        } else {
            return false;
        };
        request.record.annotate(format!("{PREFIX}exempt"), why);
        true
    }

    fn pod(&self, request: &mut AdmissionRequest<'_>) -> Result<(), StatusError> {
        let Some(pod) = request.get::<Pod>() else { return Ok(()) };
        let Some(spec) = &pod.spec else { return Ok(()) };
        if self.is_exempt(request, spec) {
            return Ok(());
        }
        // Only a change of what matters is judged again.
        if request.operation == Operation::Update && request.old::<Pod>().is_some_and(|old| !matters(old, pod)) {
            return Ok(());
        }
        let policies = self.policies(request.namespace);
        if request.record.is_audited() {
            request.record.annotate(format!("{PREFIX}enforce-policy"), policies.enforce.to_string());
        }
        if policies.is_open() {
            return Ok(());
        }
        let meta = Some(&pod.metadata);
        note(request, policies.audit, meta, spec);
        let found = violations(policies.enforce.within(request.features.release()), meta, spec);
        if !found.is_empty() {
            return Err(forbid(request, format!("violates PodSecurity \"{}\": {}", policies.enforce, found.join(", "))));
        }
        request.record.warn(warning(request, policies.warn, meta, spec));
        Ok(())
    }

    /// What makes pods is let in, but it is told what they will be refused for.
    fn template(&self, request: &AdmissionRequest<'_>) {
        let Some((_, meta, spec)) = request.new_object().and_then(templates::pod_spec) else { return };
        let policies = self.policies(request.namespace);
        if (policies.audit.level, policies.warn.level) != Default::default() && !self.is_exempt(request, spec) {
            note(request, policies.audit, meta, spec);
            request.record.warn(warning(request, policies.warn, meta, spec));
        }
    }

    fn namespace(&self, request: &AdmissionRequest<'_>) -> Result<(), StatusError> {
        let Some(namespace) = request.get::<Namespace>() else { return Ok(()) };
        let labels_of = |namespace: &Namespace| namespace.metadata.labels.clone().unwrap_or_default();
        let (labels, before) = (labels_of(namespace), request.old::<Namespace>().map(labels_of));
        let errors = policy::validate(&labels);
        let text = |errors: &FieldErrors| errors.0.iter().map(ToString::to_string).collect::<Vec<_>>();
        // What was wrong before may stay: the namespace could not be changed otherwise.
        if !errors.is_empty() && before.as_ref().is_none_or(|before| text(&policy::validate(before)) != text(&errors)) {
            return Err(StatusError::invalid("", "Namespace", request.name, &errors));
        }
        let now = Policies::of(&labels, self.defaults);
        let then = before.map(|before| Policies::of(&before, self.defaults).enforce);
        let is_relaxed = |then: Policy| then.minor == now.enforce.minor && now.enforce.level <= then.level;
        if then.is_some_and(|then| now.enforce.level == Level::Privileged || is_relaxed(then)) {
            return Ok(());
        }
        if self.exemptions.namespaces.iter().any(|name| name == request.name) {
            let asked = now.asked(&labels);
            if !asked.is_empty() && now != self.defaults {
                let name = request.name;
                request.record.warn([format!("namespace {name:?} is exempt from Pod Security, and the policy ({asked}) will be ignored")]);
            }
        } else if then.is_some() {
            self.tell(request, now.enforce);
        }
        Ok(())
    }

    /// Tightening a namespace tells which of its pods would not be let in now.
    fn tell(&self, request: &AdmissionRequest<'_>, policy: Policy) {
        let mut found: BTreeMap<String, (String, usize)> = BTreeMap::new();
        /// Upstream's limit.
        const MAX_CHECKED: usize = 3000;
        let pods = self.objects.entries::<Pod>(Some(request.name), |_| true);
        if pods.len() > MAX_CHECKED {
            let all = pods.len();
            request
                .record
                .warn([format!("new PodSecurity enforce level only checked against the first {MAX_CHECKED} of {all} existing pods")]);
        }
        for pod in pods.iter().take(MAX_CHECKED).filter_map(|entry| self.objects.decode_entry::<Pod>(entry)) {
            let Some(spec) = pod.spec.as_ref().filter(|spec| !self.has_exempt_class(spec)) else { continue };
            let list = violations(policy.within(request.features.release()), Some(&pod.metadata), spec);
            if !list.is_empty() {
                let short = list.iter().map(|v| v.split(" (").next().unwrap_or(v)).collect::<Vec<_>>().join(", ");
                let entry = found.entry(short).or_insert_with(|| (pod.metadata.name.clone().unwrap_or_default(), 0));
                entry.1 += 1;
            }
        }
        if found.is_empty() {
            return;
        }
        let name = request.name;
        request.record.warn([format!("existing pods in namespace {name:?} violate the new PodSecurity enforce level \"{policy}\"")]);
        let mut lines: Vec<String> = found
            .into_iter()
            .map(|(what, (pod, count))| match count {
                1 => format!("{pod}: {what}"),
                2 => format!("{pod} (and 1 other pod): {what}"),
                _ => format!("{pod} (and {} other pods): {what}", count - 1),
            })
            .collect();
        lines.sort();
        request.record.warn(lines);
    }
}

/// Tells the audit log what the namespace's mode `audit` has to say.
fn note(request: &AdmissionRequest<'_>, policy: Policy, meta: Option<&ObjectMeta>, spec: &PodSpec) {
    if request.record.is_audited()
        && let Some(text) = warning(request, policy, meta, spec)
    {
        request.record.annotate(format!("{PREFIX}audit-violations"), text);
    }
}

fn warning(request: &AdmissionRequest<'_>, policy: Policy, meta: Option<&ObjectMeta>, spec: &PodSpec) -> Option<String> {
    let found = violations(policy.within(request.features.release()), meta, spec);
    (!found.is_empty()).then(|| format!("would violate PodSecurity \"{policy}\": {}", found.join(", ")))
}

/// Whether an update is judged: one that brings an image or a container. Nothing else that can change is anything that the checks look at.
fn matters(old: &Pod, new: &Pod) -> bool {
    let images = |pod: &Pod| -> Vec<(String, Option<String>)> {
        let Some(spec) = &pod.spec else { return Vec::new() };
        let containers = spec.init_containers.iter().flatten().chain(&spec.containers).map(|c| (c.name.clone(), c.image.clone()));
        containers.chain(spec.ephemeral_containers.iter().flatten().map(|c| (c.name.clone(), c.image.clone()))).collect()
    };
    images(old) != images(new)
}

impl Plugin for PodSecurity {
    fn name(&self) -> &'static str {
        "PodSecurity"
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if !matches!(request.operation, Operation::Create | Operation::Update) {
                return Ok(());
            }
            match (request.info.group, request.info.resource, request.subresource) {
                ("", "pods", "" | "ephemeralcontainers" | "resize") => self.pod(request),
                ("", "namespaces", "") => self.namespace(request),
                (_, _, "") => {
                    self.template(request);
                    Ok(())
                }
                _ => Ok(()),
            }
        })
    }
}
