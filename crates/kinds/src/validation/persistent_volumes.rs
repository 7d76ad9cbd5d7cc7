//! Rules on PersistentVolumes (pkg/apis/core/validation: ValidatePersistentVolume).

use api::core::v1::{PersistentVolume, PersistentVolumeSpec, SecretReference, VolumeNodeAffinity};
use api::features::{Features, Gate};
use api::{FieldErrors, Path, names};
use serde_json::{Map, Value};

use super::volumes::INITIATOR_DETAIL;
use super::{claims, each, immutable, one_of_present, optional_text, required, required_text, scheduling, shown, volume_sources};

/// The fields of the spec that say where the data is.
fn source_of(spec: &PersistentVolumeSpec) -> Map<String, Value> {
    const OTHERS: &[&str] = &[
        "accessModes",
        "capacity",
        "claimRef",
        "mountOptions",
        "nodeAffinity",
        "persistentVolumeReclaimPolicy",
        "storageClassName",
        "volumeAttributesClassName",
        "volumeMode",
    ];
    let Value::Object(mut fields) = codec::Codec::encode_value(spec) else { return Map::new() };
    fields.retain(|key, _| !OTHERS.contains(&key.as_str()));
    fields
}

pub fn volume(errors: &mut FieldErrors, volume: &PersistentVolume) {
    let default = PersistentVolumeSpec::default();
    let (path, spec) = (Path::new("spec"), volume.spec.as_ref().unwrap_or(&default));
    claims::access_modes(errors, &path.child("accessModes"), spec.access_modes.as_deref().unwrap_or_default(), "");
    capacity(errors, &path.child("capacity"), spec);
    let policy = spec.persistent_volume_reclaim_policy.as_deref();
    one_of_present(errors, &path.child("persistentVolumeReclaimPolicy"), policy, &["Delete", "Recycle", "Retain"]);
    if let Some(affinity) = &spec.node_affinity {
        match &affinity.required {
            Some(selector) => scheduling::node_selector(errors, &path.child("nodeAffinity").child("required"), selector),
            None => errors.required(&path.child("nodeAffinity").child("required"), "must specify required node constraints"),
        }
    }
    source(errors, &path, spec, volume.metadata.name.as_deref().unwrap_or_default());
    let is_root = |path: &str| path.starts_with('/') && path.split('/').all(|part| matches!(part, "" | "."));
    if policy == Some("Recycle") && spec.host_path.as_ref().is_some_and(|host| is_root(&host.path)) {
        errors.forbidden(&path.child("persistentVolumeReclaimPolicy"), "may not be 'recycle' for a hostPath mount of '/'");
    }
    optional_text(errors, &path.child("storageClassName"), spec.storage_class_name.as_deref(), names::dns_subdomain);
    one_of_present(errors, &path.child("volumeMode"), spec.volume_mode.as_deref(), &["Block", "Filesystem"]);
    if let Some(class) = &spec.volume_attributes_class_name {
        let class_path = path.child("volumeAttributesClassName");
        match class.as_str() {
            "" => errors.required(&class_path, "an empty string is disallowed"),
            class => each(errors, &class_path, class, names::dns_subdomain(class)),
        }
        if spec.csi.is_none() {
            errors.required(&path.child("csi"), "has to be specified when using volumeAttributesClassName");
        }
    }
}

fn capacity(errors: &mut FieldErrors, path: &Path, spec: &PersistentVolumeSpec) {
    let list = spec.capacity.clone().unwrap_or_default();
    if list.is_empty() {
        errors.required(path, "");
    }
    if list.len() != 1 || !list.contains_key("storage") {
        errors.not_supported(path, &shown(&list), &["storage"]);
    }
    for (name, quantity) in &list {
        claims::size(errors, &path.key(name), quantity);
    }
}

fn source(errors: &mut FieldErrors, path: &Path, spec: &PersistentVolumeSpec, name: &str) {
    let sources = source_of(spec);
    let mut given = SOURCE_ORDER.split(' ').filter_map(|field| sources.get_key_value(field));
    let Some((first, value)) = given.next() else {
        errors.required(path, "must specify a volume type");
        return;
    };
    volume_sources::check(errors, path, first, || value.clone());
    for (extra, _) in given {
        errors.forbidden(&path.child(if extra == "cephfs" { "cephFS" } else { extra }), "may not specify more than 1 volume type");
    }
    match first.as_str() {
        "local" if spec.node_affinity.is_none() => {
            errors.required(&path.child("nodeAffinity"), "Local volume requires node affinity");
        }
        // Secrets of pods are in the pods' namespace, those of volumes must say theirs.
        "cinder" | "storageos" if value["secretRef"].is_object() => {
            let namespace = value["secretRef"]["namespace"].as_str().unwrap_or_default();
            required(errors, &path.child(first).child("secretRef").child("namespace"), namespace, "");
        }
        "azureFile" if value["secretNamespace"] == "" => errors.required(&path.child("azureFile").child("secretNamespace"), ""),
        "glusterfs" => {
            let path = path.child("glusterfs").child("endpointsNamespace");
            match value["endpointsNamespace"].as_str() {
                Some("") => errors.invalid(&path, "", "if the endpointnamespace is set, it must be a valid namespace name"),
                namespace => optional_text(errors, &path, namespace, names::dns_label),
            }
        }
        "iscsi" => {
            if value["secretRef"].is_object() {
                required(errors, &path.child("iscsi.secretRef.name"), value["secretRef"]["name"].as_str().unwrap_or_default(), "");
            }
            let portal = value["targetPortal"].as_str().unwrap_or_default();
            if value["initiatorName"].is_string() && name.len() + 1 + portal.len() > 64 {
                errors.invalid(&path.child("iscsi").child("targetportal"), portal, INITIATOR_DETAIL);
            }
        }
        "csi" => csi(errors, &path.child("csi"), spec),
        _ => {}
    }
}

fn csi(errors: &mut FieldErrors, path: &Path, spec: &PersistentVolumeSpec) {
    let Some(source) = &spec.csi else { return };
    volume_sources::driver_name(errors, &path.child("driver"), &source.driver);
    required(errors, &path.child("volumeHandle"), &source.volume_handle, "");
    for (field, secret) in [
        ("controllerPublishSecretRef", &source.controller_publish_secret_ref),
        ("controllerExpandSecretRef", &source.controller_expand_secret_ref),
        ("nodePublishSecretRef", &source.node_publish_secret_ref),
        ("nodeExpandSecretRef", &source.node_expand_secret_ref),
    ] {
        if let Some(secret) = secret {
            secret_reference(errors, &path.child(field), secret);
        }
    }
}

fn secret_reference(errors: &mut FieldErrors, path: &Path, secret: &SecretReference) {
    required_text(errors, &path.child("name"), secret.name.as_deref().unwrap_or_default(), names::dns_subdomain);
    required_text(errors, &path.child("namespace"), secret.namespace.as_deref().unwrap_or_default(), names::dns_label);
}

/// Data does not move. Some of upstream's errors leave out the `spec`.
pub fn update(errors: &mut FieldErrors, new: &PersistentVolume, old: &PersistentVolume, features: &Features) {
    let (Some(new), Some(old)) = (&new.spec, &old.spec) else { return };
    let mut comparable = new.clone();
    if let (Some(csi), Some(old_csi)) = (&mut comparable.csi, &old.csi)
        && old_csi.controller_expand_secret_ref.is_none()
    {
        // What a volume needs to grow can come later.
        csi.controller_expand_secret_ref = None;
    }
    if source_of(&comparable) != source_of(old) {
        let path = Path::new("spec").child("persistentvolumesource");
        errors.forbidden(&path, "spec.persistentvolumesource is immutable after creation\n");
    }
    immutable(errors, &Path::new("volumeMode"), &new.volume_mode, &old.volume_mode);
    if let Some(old) = &old.node_affinity
        && !features.has(Gate::MutablePVNodeAffinity)
        && !new.node_affinity.as_ref().is_some_and(|new| new == old || is_renamed(new, old))
    {
        let detail = "field is immutable, except for updating from beta label to GA";
        errors.invalid(&Path::new("nodeAffinity"), &shown(&new.node_affinity), detail);
    }
    if old.volume_attributes_class_name.is_some() && new.volume_attributes_class_name.is_none() {
        let path = Path::new("spec").child("volumeAttributesClassName");
        errors.forbidden(&path, "update from non-nil value to nil is forbidden");
    }
}

/// Whether nothing but the old names of labels changed.
fn is_renamed(new: &VolumeNodeAffinity, old: &VolumeNodeAffinity) -> bool {
    let mut old = old.clone();
    let terms = old.required.iter_mut().flat_map(|selector| &mut selector.node_selector_terms);
    for requirement in terms.flat_map(|term| term.match_expressions.iter_mut().flatten()) {
        let key = match requirement.key.as_str() {
            "beta.kubernetes.io/os" => "kubernetes.io/os",
            "beta.kubernetes.io/arch" => "kubernetes.io/arch",
            "failure-domain.beta.kubernetes.io/zone" => "topology.kubernetes.io/zone",
            "failure-domain.beta.kubernetes.io/region" => "topology.kubernetes.io/region",
            "beta.kubernetes.io/instance-type" => "node.kubernetes.io/instance-type",
            _ => continue,
        };
        key.clone_into(&mut requirement.key);
    }
    *new == old
}

/// Of several sources, the first in this order is checked and the others are refused.
const SOURCE_ORDER: &str = "hostPath gcePersistentDisk awsElasticBlockStore glusterfs flocker nfs rbd quobyte cephfs iscsi cinder fc flexVolume \
    azureFile vsphereVolume photonPersistentDisk portworxVolume azureDisk scaleIO local storageos csi";

/// The volume that a VolumeAttachment carries in place of a PersistentVolume's name.
pub fn inline(errors: &mut FieldErrors, path: &Path, spec: &PersistentVolumeSpec) {
    let differs = |value: &Option<String>, allowed: &[&str]| value.as_deref().is_some_and(|value| !allowed.contains(&value));
    for (field, is_wrong, rule) in [
        ("claimRef", spec.claim_ref.is_some(), "may not be specified"),
        ("capacity", spec.capacity.as_ref().is_some_and(|list| !list.is_empty()), "may not be specified"),
        ("persistentVolumeReclaimPolicy", differs(&spec.persistent_volume_reclaim_policy, &["", "Retain"]), "may only be Retain"),
        ("nodeAffinity", spec.node_affinity.is_some(), "may not be specified"),
        ("storageClassName", differs(&spec.storage_class_name, &[""]), "may not be specified"),
        ("volumeMode", differs(&spec.volume_mode, &["Filesystem"]), "may not specify volumeMode other than Filesystem"),
    ] {
        if is_wrong {
            errors.forbidden(&path.child(field), &format!("{rule} in the context of inline volumes"));
        }
    }
    if spec.csi.is_none() {
        errors.required(&path.child("csi"), "has to be specified in the context of inline volumes");
    }
    claims::access_modes(errors, &path.child("accessModes"), spec.access_modes.as_deref().unwrap_or_default(), "");
    source(errors, path, spec, "");
}
