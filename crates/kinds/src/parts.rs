//! What a write of an object, or of a part of it that is a subresource (`status`, `approval`...), leaves alone beside what the row's hooks keep:
//! metadata, and fields that its writer does not own (upstream: PrepareForUpdate and GetResetFields in pkg/registry, each strategy in its own way).

use api::meta::v1::ObjectMeta;

use crate::kind::KindInfo;

/// Metadata that such a write takes from the stored object, whatever was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    Nothing,
    Labels,
    Owners,
    /// Labels, annotations, finalizers and owners.
    All,
}

impl Kept {
    pub fn restore(self, new: &mut ObjectMeta, old: &ObjectMeta) {
        if matches!(self, Self::Labels | Self::All) {
            new.labels.clone_from(&old.labels);
        }
        if matches!(self, Self::Owners | Self::All) {
            new.owner_references.clone_from(&old.owner_references);
        }
        if self == Self::All {
            new.annotations.clone_from(&old.annotations);
            new.finalizers.clone_from(&old.finalizers);
        }
    }
}

/// The rules of one endpoint. Paths are field names with dots; `*` is any item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    pub kept: Kept,
    /// What the writer does not own, though it was sent.
    pub unowned: &'static [&'static str],
    /// Where there are any: all that the writer may own.
    pub owned: &'static [&'static str],
}

const RESIZED: &[&str] = &[
    "spec.resources",
    "spec.containers.*.resources",
    "spec.containers.*.resizePolicy",
    "spec.initContainers.*.resources",
    "spec.initContainers.*.resizePolicy",
];

/// `part` is empty for the object itself.
pub fn of(info: &KindInfo, part: &str) -> Part {
    let (kept, unowned): (Kept, &[&str]) = match (info.group, info.resource, part) {
        ("", "pods", "ephemeralcontainers") => return Part { kept: Kept::All, unowned: &[], owned: &["spec.ephemeralContainers"] },
        ("", "pods", "resize") => return Part { kept: Kept::All, unowned: &[], owned: RESIZED },
        ("", "pods", "status") => (Kept::Owners, &["spec", "metadata.deletionTimestamp", "metadata.ownerReferences"]),
        ("", "namespaces", "finalize") => (Kept::Nothing, &["status"]),
        ("apps", "deployments", "status") => (Kept::Labels, &["spec", "metadata.labels"]),
        ("certificates.k8s.io", "certificatesigningrequests", "") => (Kept::Nothing, &["spec", "status"]),
        ("certificates.k8s.io", "certificatesigningrequests", "status") => (Kept::Nothing, &["spec", "status.conditions"]),
        ("certificates.k8s.io", _, "approval") => (Kept::Nothing, &["spec", "status.certificate"]),
        ("resource.k8s.io", "resourceclaims" | "devicetaintrules", "status") | ("networking.k8s.io", "servicecidrs", "status") => {
            (Kept::All, &["spec"])
        }
        ("admissionregistration.k8s.io", "validatingadmissionpolicies", "status")
        | ("apiregistration.k8s.io", "apiservices", "status")
        | ("flowcontrol.apiserver.k8s.io" | "scheduling.k8s.io" | "lifecycle.k8s.io", _, "status")
        | ("certificates.k8s.io", "podcertificaterequests", "status")
        | ("storage.k8s.io", "volumeattachments", "status") => (Kept::All, &["spec", "metadata"]),
        (_, _, "status") => (Kept::Nothing, &["spec"]),
        (_, _, "") if info.subresources.iter().any(|known| known.name == "status") => (Kept::Nothing, &["status"]),
        _ => (Kept::Nothing, &[]),
    };
    Part { kept, unowned, owned: &[] }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every built-in kind with a status: what a write of it leaves of the sent metadata.
    const KEPT: &[(&str, Kept)] = &[
        ("apiservices.apiregistration.k8s.io", Kept::All),
        ("certificatesigningrequests.certificates.k8s.io", Kept::Nothing),
        ("compositepodgroups.scheduling.k8s.io", Kept::All),
        ("cronjobs.batch", Kept::Nothing),
        ("csinodes.storage.k8s.io", Kept::Nothing),
        ("customresourcedefinitions.apiextensions.k8s.io", Kept::Nothing),
        ("daemonsets.apps", Kept::Nothing),
        ("deployments.apps", Kept::Labels),
        ("devicetaintrules.resource.k8s.io", Kept::All),
        ("evictionrequests.lifecycle.k8s.io", Kept::All),
        ("evictions.lifecycle.k8s.io", Kept::All),
        ("flowschemas.flowcontrol.apiserver.k8s.io", Kept::All),
        ("horizontalpodautoscalers.autoscaling", Kept::Nothing),
        ("ingresses.networking.k8s.io", Kept::Nothing),
        ("jobs.batch", Kept::Nothing),
        ("namespaces.", Kept::Nothing),
        ("nodes.", Kept::Nothing),
        ("persistentvolumeclaims.", Kept::Nothing),
        ("persistentvolumes.", Kept::Nothing),
        ("podcertificaterequests.certificates.k8s.io", Kept::All),
        ("poddisruptionbudgets.policy", Kept::Nothing),
        ("podgroups.scheduling.k8s.io", Kept::All),
        ("pods.", Kept::Owners),
        ("prioritylevelconfigurations.flowcontrol.apiserver.k8s.io", Kept::All),
        ("replicasets.apps", Kept::Nothing),
        ("replicationcontrollers.", Kept::Nothing),
        ("resourceclaims.resource.k8s.io", Kept::All),
        ("resourcepoolstatusrequests.resource.k8s.io", Kept::Nothing),
        ("resourcequotas.", Kept::Nothing),
        ("servicecidrs.networking.k8s.io", Kept::All),
        ("services.", Kept::Nothing),
        ("statefulsets.apps", Kept::Nothing),
        ("storageversionmigrations.storagemigration.k8s.io", Kept::Nothing),
        ("storageversions.internal.apiserver.k8s.io", Kept::Nothing),
        ("validatingadmissionpolicies.admissionregistration.k8s.io", Kept::All),
        ("volumeattachments.storage.k8s.io", Kept::All),
    ];

    #[test]
    fn each_status_keeps_its_own_metadata() {
        let rows = crate::rows().iter().map(|row| row.info());
        let mut seen: Vec<(String, Kept)> = rows
            .filter(|info| info.subresources.iter().any(|part| part.name == "status"))
            .map(|info| (format!("{}.{}", info.resource, info.group), of(info, "status").kept))
            .collect();
        seen.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        seen.dedup();
        let seen: Vec<(&str, Kept)> = seen.iter().map(|(name, kept)| (name.as_str(), *kept)).collect();
        assert_eq!(seen, KEPT);
    }

    #[test]
    fn what_is_kept_comes_from_the_stored_object() {
        let meta = |name: &str| ObjectMeta {
            labels: Some([(name.to_owned(), String::new())].into()),
            annotations: Some([(name.to_owned(), String::new())].into()),
            finalizers: Some(vec![name.to_owned()]),
            ..ObjectMeta::default()
        };
        let after = |kept: Kept| {
            let mut new = meta("new");
            kept.restore(&mut new, &meta("old"));
            new
        };
        assert_eq!(after(Kept::All), meta("old"));
        assert_eq!(after(Kept::Nothing), meta("new"));
        assert_eq!(after(Kept::Labels), ObjectMeta { labels: meta("old").labels, ..meta("new") });
    }
}
