//! Which fields a field selector may name in each resource, and what is said when it names another one. Upstream has this beside the types of each
//! version (AddFieldLabelConversionFunc), with texts of their own.

mod read;

pub use read::{Selectable, read};

use crate::{KindInfo, Row};

/// A name of a field, and the name that the owner of the bytes has for it.
type Names = &'static [(&'static str, &'static str)];

/// Fields that a resource calls otherwise than the row that owns its bytes, or has two names for, by group and resource.
const OTHER_NAMES: &[(&str, &str, Names)] = &[
    // `status.podIPs` may be asked for, and is empty for every pod.
    ("", "pods", &[("spec.host", "spec.nodeName"), ("status.podIPs", "status.podIPs")]),
    (
        "events.k8s.io",
        "events",
        &[
            ("reason", "reason"),
            ("regarding.kind", "involvedObject.kind"),
            ("regarding.namespace", "involvedObject.namespace"),
            ("regarding.name", "involvedObject.name"),
            ("regarding.uid", "involvedObject.uid"),
            ("regarding.apiVersion", "involvedObject.apiVersion"),
            ("regarding.resourceVersion", "involvedObject.resourceVersion"),
            ("regarding.fieldPath", "involvedObject.fieldPath"),
            ("reportingController", "reportingComponent"),
            ("type", "type"),
        ],
    ),
];

/// What field selectors may name in one resource.
pub struct SelectableFields {
    info: KindInfo,
    is_custom: bool,
    /// With the name that the owner of the bytes has for it.
    known: Vec<(&'static str, &'static str)>,
}

impl SelectableFields {
    pub fn of(row: &dyn Row) -> Self {
        let info = *row.info();
        let is_custom = crate::find(info.group, info.version, info.resource).is_none();
        let others = OTHER_NAMES.iter().find(|(group, resource, _)| (*group, *resource) == (info.group, info.resource));
        let own = row.selectable_names().into_iter().map(|name| (name, name));
        Self { info, is_custom, known: own.chain(others.into_iter().flat_map(|(_, _, names)| names.iter().copied())).collect() }
    }

    /// The name that the owner of the bytes has for a field, or why there is none.
    pub fn find(&self, name: &str) -> Result<&'static str, String> {
        let only_metadata = self.known.is_empty() && !self.is_custom;
        match name {
            "metadata.name" => return Ok("metadata.name"),
            "metadata.namespace" if self.info.is_namespaced() || only_metadata => return Ok("metadata.namespace"),
            _ => {}
        }
        let found = self.known.iter().find(|(known, _)| *known == name).map(|(_, owners)| *owners);
        found.ok_or_else(|| match (self.info.group, self.info.kind) {
            ("batch", "Job") => format!("field label {name:?} not supported for Job"),
            ("resource.k8s.io", "ResourceSlice") => {
                format!("field label not supported for resource.k8s.io/{}, Kind=ResourceSlice: {name}", self.info.version)
            }
            ("apps", "ReplicaSet") => unknown(name),
            _ if only_metadata => unknown(name),
            _ => format!("field label not supported: {name}"),
        })
    }
}

/// Upstream: DefaultMetaV1FieldSelectorConversion in apimachinery/pkg/runtime/conversion.go.
fn unknown(name: &str) -> String {
    format!("{name:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// From upstream's list (kubernetes.io, Field Selectors) and its conversions of labels; all other kinds have metadata only.
    const UPSTREAMS: &[(&str, &str, &str)] = &[
        (
            "",
            "pods",
            "spec.host spec.hostNetwork spec.nodeName spec.restartPolicy spec.schedulerName spec.serviceAccountName status.nominatedNodeName \
             status.phase status.podIP status.podIPs",
        ),
        (
            "",
            "events",
            "involvedObject.apiVersion involvedObject.fieldPath involvedObject.kind involvedObject.name involvedObject.namespace \
             involvedObject.resourceVersion involvedObject.uid reason reportingComponent source type",
        ),
        (
            "events.k8s.io",
            "events",
            "reason regarding.apiVersion regarding.fieldPath regarding.kind regarding.name regarding.namespace regarding.resourceVersion \
             regarding.uid reportingController type",
        ),
        ("", "namespaces", "status.phase"),
        ("", "nodes", "spec.unschedulable"),
        ("", "replicationcontrollers", "status.replicas"),
        ("", "secrets", "type"),
        ("", "services", "spec.clusterIP spec.type"),
        ("apps", "replicasets", "status.replicas"),
        ("batch", "jobs", "status.successful"),
        ("certificates.k8s.io", "certificatesigningrequests", "spec.signerName"),
        ("certificates.k8s.io", "clustertrustbundles", "spec.signerName"),
        ("certificates.k8s.io", "podcertificaterequests", "spec.nodeName spec.podName spec.signerName"),
        ("resource.k8s.io", "resourceslices", "spec.driver spec.nodeName spec.pool.name"),
    ];

    #[test]
    fn every_kind_has_upstreams_fields() {
        let expected: BTreeMap<_, _> = UPSTREAMS.iter().map(|(group, resource, names)| ((*group, *resource), *names)).collect();
        for row in crate::rows() {
            let (info, fields) = (row.info(), SelectableFields::of(*row));
            let mut seen: Vec<&str> = fields.known.iter().map(|(name, _)| *name).collect();
            seen.sort_unstable();
            let wanted = expected.get(&(info.group, info.resource)).copied().unwrap_or_default();
            assert_eq!(seen.join(" "), wanted, "{} {}", info.group, info.resource);
        }
    }

    #[test]
    fn other_names_lead_to_fields_of_the_owner() {
        for (group, resource, others) in OTHER_NAMES {
            let row = crate::find(group, "v1", resource).unwrap();
            let (owner, version, resource) = row.info().stored_as.unwrap_or((group, "v1", resource));
            let owners = crate::find(owner, version, resource).unwrap().selectable_names();
            for (name, owners_name) in others.iter().filter(|(name, _)| *name != "status.podIPs") {
                assert!(owners.contains(owners_name), "{group} {resource} {name}");
            }
        }
    }

    #[test]
    fn upstreams_words_for_others() {
        let check = |group: &str, version: &str, resource: &str, name: &str, expected: Result<&str, &str>| {
            let found = SelectableFields::of(crate::find(group, version, resource).unwrap()).find(name);
            assert_eq!(found.as_deref().map_err(String::as_str), expected, "{group} {resource}");
        };
        let unknown = Err(r#""foo.bar" is not a known field selector: only "metadata.name", "metadata.namespace""#);
        check("networking.k8s.io", "v1", "ingresses", "foo.bar", unknown);
        check("apps", "v1", "replicasets", "foo.bar", unknown);
        check("", "v1", "pods", "foo.bar", Err("field label not supported: foo.bar"));
        check("", "v1", "pods", "spec.host", Ok("spec.nodeName"));
        check("batch", "v1", "jobs", "foo.bar", Err(r#"field label "foo.bar" not supported for Job"#));
        let slices = "field label not supported for resource.k8s.io/v1, Kind=ResourceSlice: foo.bar";
        check("resource.k8s.io", "v1", "resourceslices", "foo.bar", Err(slices));
        check("events.k8s.io", "v1", "events", "source", Err("field label not supported: source"));
        check("events.k8s.io", "v1", "events", "reportingController", Ok("reportingComponent"));
        // Where nothing but metadata is known, a namespace may be asked for that no object has.
        check("", "v1", "nodes", "metadata.namespace", Err("field label not supported: metadata.namespace"));
        check("", "v1", "persistentvolumes", "metadata.namespace", Ok("metadata.namespace"));
    }
}
