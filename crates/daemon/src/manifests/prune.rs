//! Decides what happens to an object that its file no longer contains. Pure. Only what the manifest could bring back is deleted.

use std::collections::BTreeSet;

use kube::core::DynamicObject;

use super::objects::{FIELD_MANAGER, FILE_ANNOTATION};

/// What one pass over the directory has seen.
#[derive(Default)]
pub struct Observed {
    /// UIDs, because one object can have several `Id`s, one per API version for example.
    pub applied: BTreeSet<String>,
    /// The UIDs of the direct and indirect owners of claims, volumes, namespaces and CRDs.
    pub data_owners: BTreeSet<String>,
    /// The text of the files that could not be loaded.
    pub unloaded: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Delete,
    /// It has been replaced or adopted, or is being deleted.
    Forget,
    /// With the reason.
    Keep(&'static str),
}

pub const DATA_KINDS: [(&str, &str); 4] = [
    ("v1", "PersistentVolumeClaim"),
    ("v1", "PersistentVolume"),
    ("v1", "Namespace"),
    ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
];

pub fn plan(file: &str, kind: &str, live: &DynamicObject, observed: &Observed) -> Verdict {
    let metadata = &live.metadata;
    let (uid, name) = (metadata.uid.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default());
    let owner = metadata.annotations.as_ref().and_then(|annotations| annotations.get(FILE_ANNOTATION));
    if owner.is_none_or(|owner| owner != file) || observed.applied.contains(uid) || metadata.deletion_timestamp.is_some() {
        return Verdict::Forget;
    }
    let deletes_claims = live.data["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Delete";
    // Those of Services and Pods only release addresses and counters.
    let has_finalizers = !matches!(kind, "Service" | "Pod") && metadata.finalizers.as_ref().is_some_and(|all| !all.is_empty());
    let mut others = metadata.managed_fields.iter().flatten().filter(|entry| entry.manager.as_deref() != Some(FIELD_MANAGER));
    let has_foreign_data =
        kind == "Secret" && others.any(|entry| entry.fields_v1.as_ref().is_some_and(|set| set.0.get("f:data").is_some()));
    let mentions = |text: &str, word| text.split(|c: char| c.is_whitespace() || "\"',{}".contains(c)).any(|found| found == word);
    let reasons = [
        (DATA_KINDS.iter().any(|(_, known)| *known == kind), "it may hold data"),
        (deletes_claims || observed.data_owners.contains(uid), "its data would be deleted with it"),
        (has_finalizers, "its finalizers may delete data"),
        (has_foreign_data && live.data["type"] != "kubernetes.io/service-account-token", "others have written data to it"),
        (
            observed.unloaded.iter().any(|text| mentions(text, kind) && mentions(text, name)),
            "it may have moved to a file that is not applied",
        ),
    ];
    reasons.into_iter().find(|(applies, _)| *applies).map_or(Verdict::Delete, |(_, reason)| Verdict::Keep(reason))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_a_manifest_can_bring_back_is_deleted() {
        let unloaded = vec!["kind: Role\nmetadata: {name: moved}\n[".into()];
        let observed = Observed { applied: ["applied".into()].into(), data_owners: ["owner".into()].into(), unloaded };
        let written_by = |manager| json!({"managedFields": [{"manager": manager, "fieldsV1": {"f:data": {}}}]});
        for (kind, mut metadata, when_deleted, expected) in [
            ("StatefulSet", json!({}), "Retain", "Delete"),
            ("StatefulSet", json!({}), "Delete", "its data"),
            ("Database", json!({"uid": "owner"}), "", "its data"),
            ("VolumeSnapshot", json!({"finalizers": ["a"]}), "", "finalizers"),
            ("Service", json!({"finalizers": ["a"]}), "", "Delete"),
            ("Namespace", json!({}), "", "may hold data"),
            ("Secret", written_by("issuer"), "", "others"),
            ("Secret", written_by(FIELD_MANAGER), "", "Delete"),
            ("Role", json!({"name": "moved"}), "", "moved"),
            ("Role", json!({"name": "move"}), "", "Delete"),
            ("Role", json!({"uid": "applied"}), "", "Forget"),
        ] {
            metadata["annotations"] = json!({FILE_ANNOTATION: "a.yaml"});
            let live = json!({"metadata": metadata, "spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": when_deleted}}});
            let live = serde_json::from_value(live).unwrap();
            let verdict = format!("{:?}", plan("a.yaml", kind, &live, &observed));
            assert!(verdict.contains(expected), "{kind} {metadata}: {verdict}");
            assert_eq!(plan("b.yaml", kind, &live, &observed), Verdict::Forget);
        }
    }
}
