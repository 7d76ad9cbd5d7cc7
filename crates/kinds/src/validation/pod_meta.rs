//! Rules on annotations that mean something for pods, in a Pod or in a template (pkg/apis/core/validation: ValidatePodSpecificAnnotations).

use std::collections::BTreeMap;

use api::core::v1::PodSpec;
use api::features::{Features, Gate};
use api::meta::v1::ObjectMeta;
use api::{FieldErrors, Path};

use super::{visit, volumes};

/// Says that the pod is the image of one that a kubelet has from a file.
pub const MIRROR: &str = "kubernetes.io/config.mirror";
pub const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
pub const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
pub const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

type Annotations = BTreeMap<String, String>;

pub fn is_mirror(meta: &ObjectMeta) -> bool {
    meta.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MIRROR))
}

pub fn annotations(errors: &mut FieldErrors, path: &Path, annotations: Option<&Annotations>, spec: &PodSpec, features: &Features) {
    let Some(annotations) = annotations else { return };
    if annotations.contains_key(MIRROR) && spec.node_name.as_deref().unwrap_or_default().is_empty() {
        errors.invalid(&path.key(MIRROR), &annotations[MIRROR], "must set spec.nodeName if mirror pod annotation is set");
    }
    for (key, value) in annotations {
        if key == SECCOMP_POD || key.starts_with(SECCOMP_CONTAINER) {
            seccomp(errors, &path.child(key), value);
        } else if let Some(container) = key.strip_prefix(APP_ARMOR) {
            app_armor(errors, &path.key(key), container, value, spec);
        } else if key == DELETION_COST && features.has(Gate::PodDeletionCost) && !is_deletion_cost(value) {
            errors.invalid(&path.key(key), value, "must be a 32bit integer");
        }
    }
}

/// A number as Go prints it: no leading zeros, no plus sign.
fn is_deletion_cost(text: &str) -> bool {
    text.parse::<i32>().is_ok_and(|cost| cost.to_string() == text)
}

fn seccomp(errors: &mut FieldErrors, path: &Path, profile: &str) {
    if matches!(profile, "runtime/default" | "docker/default" | "unconfined") {
        return;
    }
    match profile.strip_prefix("localhost/") {
        Some(local) => volumes::descending_path(errors, path, local),
        None => errors.invalid(path, profile, "must be a valid seccomp profile"),
    }
}

fn app_armor(errors: &mut FieldErrors, path: &Path, container: &str, profile: &str, spec: &PodSpec) {
    let mut is_there = false;
    visit(spec, path, |_, other| is_there |= other.name == container);
    if !is_there {
        errors.invalid(path, container, "container not found");
    }
    if !matches!(profile, "" | "runtime/default" | "unconfined") && !profile.starts_with("localhost/") {
        errors.invalid(path, profile, &format!("invalid AppArmor profile name: {profile:?}"));
    }
}

/// Where a profile stands in an annotation and in a field, both must say the same: for new pods and for templates.
pub fn profiles_agree(errors: &mut FieldErrors, path: &Path, annotations: Option<&Annotations>, spec: &PodSpec) {
    let Some(annotations) = annotations else { return };
    let context = spec.security_context.as_ref();
    if let (Some(profile), Some(annotation)) = (context.and_then(|c| c.seccomp_profile.as_ref()), annotations.get(SECCOMP_POD)) {
        let path = path.child("securityContext").child("seccompProfile");
        Pair { annotation, type_: &profile.type_, local: profile.localhost_profile.as_deref() }.check(errors, &path, "seccomp");
    }
    let is_windows = spec.os.as_ref().is_some_and(|os| os.name == "windows");
    visit(spec, path, |path, container| {
        let (path, own) = (path.child("securityContext"), container.security_context.as_ref());
        let annotation = annotations.get(&format!("{SECCOMP_CONTAINER}{}", container.name));
        if let (Some(profile), Some(annotation)) = (own.and_then(|own| own.seccomp_profile.as_ref()), annotation) {
            let pair = Pair { annotation, type_: &profile.type_, local: profile.localhost_profile.as_deref() };
            pair.check(errors, &path.child("seccompProfile"), "seccomp");
        }
        let profile = own.and_then(|own| own.app_armor_profile.as_ref()).or(context.and_then(|context| context.app_armor_profile.as_ref()));
        let annotation = annotations.get(&format!("{APP_ARMOR}{}", container.name));
        if let (Some(profile), Some(annotation), false) = (profile, annotation, is_windows) {
            let pair = Pair { annotation, type_: &profile.type_, local: profile.localhost_profile.as_deref() };
            pair.check(errors, &path.child("appArmorProfile"), "apparmor");
        }
    });
}

struct Pair<'a> {
    annotation: &'a str,
    type_: &'a str,
    local: Option<&'a str>,
}

impl Pair<'_> {
    fn check(&self, errors: &mut FieldErrors, path: &Path, what: &str) {
        let same_type = match self.type_ {
            "Unconfined" => self.annotation == "unconfined",
            "RuntimeDefault" => self.annotation == "runtime/default" || (what == "seccomp" && self.annotation == "docker/default"),
            "Localhost" => self.annotation.starts_with("localhost/"),
            _ => true,
        };
        if !same_type {
            errors.forbidden(&path.child("type"), &format!("{what} type in annotation and field must match"));
        } else if self.type_ == "Localhost" && self.annotation.strip_prefix("localhost/") != self.local {
            errors.forbidden(&path.child("localhostProfile"), &format!("{what} profile in annotation and field must match"));
        }
    }
}

/// Annotations that stay as the pod was created with them.
pub fn annotations_update(errors: &mut FieldErrors, path: &Path, new: Option<&Annotations>, old: Option<&Annotations>) {
    let none = Annotations::new();
    let (new, old) = (new.unwrap_or(&none), old.unwrap_or(&none));
    let is_fixed = |key: &&String| key.as_str() == MIRROR || key.starts_with(APP_ARMOR);
    let words = |key: &str| if key == MIRROR { "mirror pod annotation" } else { "AppArmor annotations" };
    for key in old.keys().filter(is_fixed).filter(|key| new.get(*key) != old.get(*key)) {
        errors.forbidden(&path.key(key), &format!("may not remove or update {}", words(key)));
    }
    for key in new.keys().filter(is_fixed).filter(|key| !old.contains_key(*key)) {
        errors.forbidden(&path.key(key), &format!("may not add {}", words(key)));
    }
}
