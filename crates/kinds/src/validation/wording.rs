//! Errors that other releases word or place differently. The rules themselves report as 1.36 does.

use std::sync::LazyLock;

use api::features::Features;
use api::field::FieldErrorKind;
use api::release::Change;
use api::{FieldErrors, Path};
use regex::Regex;

use crate::changes::{MESSAGES_1_35, MESSAGES_1_36, MESSAGES_1_37};

enum When {
    Before(Change),
    Since(Change),
}

/// The start of the kind's name, a pattern for `PATH: MESSAGE`, and its replacement.
type Rewording = (&'static str, &'static str, &'static str);

const REWORDINGS: &[(When, &[Rewording])] = &[
    (
        When::Before(MESSAGES_1_36),
        &[
            ("", "when pod `restartPolicy` is", "when `restartPolicy` is"),
            ("HorizontalPodAutoscaler", "Required value: must be set and greater", "Invalid value: 0: must be greater"),
            ("HorizontalPodAutoscaler", "^(spec.maxReplicas.*) or equal to 1$", "$1 0"),
            ("Job", "Invalid value.* for unsuspended job once set", "Required value: startTime cannot be removed for unsuspended job"),
            ("Pod", r"^(status.resourceClaimStatuses\[[0-9]+\]).resourceClaimName", "$1.name"),
            ("Pod", r"^spec.initContainers\[[0-9]+\](: .* for) init or sidecar", "spec$1 sidecar"),
            (
                "StorageClass",
                "^(parameters|provisioner|reclaimPolicy): .*field is immutable$",
                "$1: Forbidden: updates to $1 are forbidden.",
            ),
        ],
    ),
    (
        When::Before(MESSAGES_1_35),
        &[
            ("", "a valid label key must", "a qualified name must"),
            ("", "must be no more than 63 bytes$", "must be no more than 63 characters"),
            ("Pod", "resize of pods with pod-level resources is forbidden.*", "pods with pod-level resources cannot be resized"),
            ("RuntimeClass", "^scheduling(.tolerations)([^:]*: [^D])", "scheduling$1$1$2"),
            ("Resource", r"((devices.requests|firstAvailable|^spec.devices|sharedCounters)\[[0-9]+\]): Duplicate", "$1.name: Duplicate"),
            ("Resource", r"(consumesCounters\[[0-9]+\]): Duplicate", "$1.counterSet: Duplicate"),
            ("Resource", r"^(status.reservedFor\[[0-9]+\]): Duplicate", "$1.uid: Duplicate"),
            ("Resource", r"^(status.devices\[[0-9]+\]): Duplicate", "$1.deviceID: Duplicate"),
            ("Resource", "Invalid value: \"\": (exactly one value|the domain|the name) must", "Required value: $1 must"),
            ("Resource", "a fully qualified name must be a domain and a name separated by a slash", "must include a domain"),
        ],
    ),
    (
        When::Since(MESSAGES_1_37),
        &[
            (
                "",
                "^(metadata.ownerReferences[^:]*): Invalid value: \"\": (version )?must not be empty",
                "$1: Required value: must not be empty",
            ),
            ("", "^(metadata.ownerReferences.*)version must not be empty", "${1}must be <group>/<version> or <version>"),
        ],
    ),
];

static PATTERNS: LazyLock<Vec<Vec<Regex>>> = LazyLock::new(|| {
    let compile = |(_, pattern, _): &Rewording| Regex::new(pattern).expect("a valid pattern");
    REWORDINGS.iter().map(|(_, list)| list.iter().map(compile).collect()).collect()
});

pub fn reword(errors: &mut FieldErrors, kind: &str, features: &Features) {
    for (index, (when, list)) in REWORDINGS.iter().enumerate() {
        let applies = match when {
            When::Before(change) => !features.includes(*change),
            When::Since(change) => features.includes(*change),
        };
        for error in errors.0.iter_mut().filter(|_| applies) {
            let original = error.to_string();
            let rules = list.iter().zip(&PATTERNS[index]).filter(|((start, ..), _)| kind.starts_with(start));
            let text = rules.fold(original.clone(), |text, ((.., replacement), pattern)| pattern.replace(&text, *replacement).into_owned());
            let Some((path, message)) = text.split_once(": ").filter(|_| text != original) else { continue };
            error.kind = match message.split(':').next() {
                Some("Required value") => FieldErrorKind::Required,
                Some("Forbidden") => FieldErrorKind::Forbidden,
                Some("Invalid value") => FieldErrorKind::Invalid,
                _ => error.kind,
            };
            (error.path, error.message) = (Path::new(path), message.to_owned());
        }
    }
}
