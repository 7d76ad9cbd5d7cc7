//! Pod rules that oxikube 0.3.0 lacked. They skip objects that have a controller: a workload that is already stored must still get
//! its ReplicaSets, Jobs and pods.

use api::core::v1::{PodSpec, Toleration};
use api::features::{Features, Gate};
use api::{FieldErrors, Path};

use super::{each, one_of_present, prefixed_key, resources, scheduling, visit};
use crate::changes;
use crate::row::Object;
use crate::warnings::pods_of::pod_of;

const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const LINUX_SIGNALS: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT RTMAX RTMIN SEGV STKFLT STOP SYS \
    TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";

pub fn check(errors: &mut FieldErrors, object: &dyn Object, features: &Features) {
    if object.meta().owner_references.iter().flatten().any(|owner| owner.controller == Some(true)) {
        return;
    }
    let Some(pod) = pod_of(object) else { return };
    let (path, Some(spec), is_template) = (pod.path.child("spec"), pod.spec, pod.path != Path::default()) else { return };
    if let Some(text) = pod.meta.and_then(|meta| meta.annotations.as_ref()?.get(TOLERATIONS)).filter(|text| !text.is_empty()) {
        let path = pod.path.child(if is_template { "annotations" } else { "metadata.annotations" });
        match serde_json::from_str::<Option<Vec<Toleration>>>(text) {
            Ok(list) => scheduling::tolerations(errors, &path.child(TOLERATIONS), &list.unwrap_or_default(), features),
            Err(error) => errors.invalid(&path, TOLERATIONS, &error.to_string()),
        }
    }
    let relabeling = spec.security_context.as_ref().and_then(|context| context.se_linux_change_policy.as_deref());
    if relabeling == Some("MountOption") && !features.has(Gate::SELinuxMount) {
        one_of_present(errors, &path.child("securityContext.seLinuxChangePolicy"), relabeling, &["Recursive"]);
    }
    if let Some(overhead) = &spec.overhead {
        resources::huge_pages_alone(errors, &path.child("overhead"), overhead.keys());
    }
    if spec.scheduling_group.as_ref().is_some_and(|group| group.pod_group_name.is_none()) {
        errors.invalid(&path.child("schedulingGroup.podGroupName"), &serde_json::Value::Null, "must specify one of: `podGroupName`");
    }
    if features.has(Gate::ContainerStopSignals) {
        stop_signals(errors, &path, spec);
    }
    volumes(errors, &path, spec, is_template && features.includes(changes::TEMPLATE_NEEDS_IMAGE_REFERENCE));
}

fn volumes(errors: &mut FieldErrors, path: &Path, spec: &PodSpec, needs_reference: bool) {
    for (index, volume) in spec.volumes.iter().flatten().enumerate() {
        let path = || path.child("volumes").index(index);
        if needs_reference && volume.image.as_ref().is_some_and(|image| image.reference.as_deref().is_none_or(str::is_empty)) {
            errors.required(&path().child("image.reference"), "");
        }
        for (index, source) in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()).enumerate() {
            for (key, _) in source.pod_certificate.iter().flat_map(|certificate| certificate.user_annotations.iter().flatten()) {
                let path = path().child("projected.sources").index(index).child("podCertificate.userAnnotations");
                each(errors, &path, key, prefixed_key(&key.to_lowercase()));
            }
        }
    }
}

fn stop_signals(errors: &mut FieldErrors, path: &Path, spec: &PodSpec) {
    visit(spec, path, |path, container| {
        let Some(signal) = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.as_deref()) else { return };
        let path = path.child("lifecycle.stopSignal");
        match spec.os.as_ref().map(|os| os.name.as_str()) {
            None => errors.forbidden(&path, "may not be set for containers with empty `spec.os.name`"),
            Some("windows") => one_of_present(errors, &path, Some(signal), &["SIGKILL", "SIGTERM"]),
            Some(_) => {
                let mut signals: Vec<_> = LINUX_SIGNALS.split(' ').map(|name| format!("SIG{name}")).collect();
                signals
                    .extend((1..=15).map(|offset| format!("SIGRTMIN+{offset}")).chain((1..=14).map(|offset| format!("SIGRTMAX-{offset}"))));
                signals.sort();
                one_of_present(errors, &path, Some(signal), &signals.iter().map(String::as_str).collect::<Vec<_>>());
            }
        }
    });
}
