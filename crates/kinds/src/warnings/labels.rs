//! Old names of labels, annotations and volumes, and what upstream says about each.

use api::Path;
use api::core::v1::{NodeSelectorTerm, PersistentVolumeSpec, Volume};

const LABELS: &[(&str, &str)] = &[
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    ("failure-domain.beta.kubernetes.io/region", "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead"),
    ("failure-domain.beta.kubernetes.io/zone", "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"),
    ("beta.kubernetes.io/instance-type", "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"),
    ("app.kubernetes.io/created-by", "deprecated since v1.19"),
    ("scheduler.alpha.kubernetes.io/preferAvoidPods", "deprecated since v1.22; use Taints and Tolerations instead"),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
];

pub const CLAIM_CLASS: &[(&str, &str)] =
    &[("volume.beta.kubernetes.io/storage-class", "deprecated since v1.8; use \"storageClassName\" attribute instead")];

pub const VOLUME: &[(&str, &str)] =
    &[CLAIM_CLASS[0], ("volume.beta.kubernetes.io/mount-options", "deprecated since v1.31; use \"mountOptions\" attribute instead")];

pub const POD: &[(&str, &str)] = &[
    ("scheduler.alpha.kubernetes.io/critical-pod", "non-functional in v1.16+; use the \"priorityClassName\" field instead"),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];

/// Sources of volumes that nothing mounts any more, by field.
const VOLUME_SOURCES: &[(&str, &str)] = &[
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// What is said about a node's label, if anything is.
pub fn of_node(key: &str) -> Option<&'static str> {
    LABELS.iter().find(|(label, _)| *label == key).map(|(_, text)| *text)
}

/// Keys of a map that are old.
pub fn keys<'a>(path: &Path, keys: impl Iterator<Item = &'a String>, found: &mut Vec<String>) {
    found.extend(keys.filter_map(|key| Some(format!("{}: {}", path.key(key), of_node(key)?))));
}

/// Annotations of `list` that an object has.
pub fn annotations(path: &Path, meta: &api::meta::v1::ObjectMeta, list: &[(&str, &str)], found: &mut Vec<String>) {
    let annotations = meta.annotations.iter().flat_map(|annotations| annotations.keys());
    for key in annotations {
        let texts = list.iter().filter(|(name, _)| name == key);
        found.extend(texts.map(|(_, text)| format!("{}: {text}", path.key(key))));
    }
}

pub fn node_term(path: &Path, term: &NodeSelectorTerm, found: &mut Vec<String>) {
    for (index, requirement) in term.match_expressions.iter().flatten().enumerate() {
        if let Some(text) = of_node(&requirement.key) {
            let path = path.child("matchExpressions").index(index).child("key");
            found.push(format!("{path}: {} is {text}", requirement.key));
        }
    }
}

fn source(path: &Path, fields: &dyn codec::Fields, found: &mut Vec<String>) {
    let there = VOLUME_SOURCES.iter().filter(|(field, _)| fields.names().any(|name| name == *field));
    found.extend(there.map(|(field, text)| format!("{}: {text}", path.child(if *field == "storageos" { "storageOS" } else { field }))));
}

pub fn volume(path: &Path, volume: &Volume, found: &mut Vec<String>) {
    source(path, volume, found);
}

pub fn persistent_volume(path: &Path, spec: &PersistentVolumeSpec, found: &mut Vec<String>) {
    if spec.flocker.is_none() && spec.quobyte.is_none() {
        source(path, spec, found);
    }
}
