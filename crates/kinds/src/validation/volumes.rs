//! Rules on the volumes of pods (pkg/apis/core/validation: ValidateVolumes). Their sources are in `volume_sources` and `projected`.

use api::core::v1::{CSIVolumeSource, EmptyDirVolumeSource, PersistentVolumeClaimTemplate, Volume};
use api::{FieldErrors, Path, names};
use codec::Fields;

use super::{claims, each, metadata, one_of_present, projected, required, required_text, volume_sources};

/// A relative path that stays inside its folder and has a name there that is not reserved.
pub fn local_path(errors: &mut FieldErrors, path: &Path, text: &str) {
    descending_path(errors, path, text);
    if text.starts_with("..") && !text.starts_with("../") {
        errors.invalid(path, text, "must not start with '..'");
    }
}

/// A path that is relative and never climbs.
pub fn descending_path(errors: &mut FieldErrors, path: &Path, text: &str) {
    if text.starts_with('/') {
        errors.invalid(path, text, "must be a relative path");
    }
    no_backsteps(errors, path, text);
}

pub fn no_backsteps(errors: &mut FieldErrors, path: &Path, text: &str) {
    if text.split('/').any(|part| part == "..") {
        errors.invalid(path, text, "must not contain '..'");
    }
}

/// The permissions of a file in a volume.
pub fn mode(errors: &mut FieldErrors, path: &Path, mode: Option<i32>) {
    if let Some(mode) = mode.filter(|mode| !(0..=0o777).contains(mode)) {
        errors.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// Answers with the volumes that containers may mount: those that are right. `pod` is the name of the pod, none in a template.
pub fn volumes<'a>(errors: &mut FieldErrors, path: &Path, volumes: &'a [Volume], pod: Option<&str>) -> Vec<&'a Volume> {
    let mut known: Vec<&Volume> = Vec::new();
    let claim_name = |volume: &Volume| pod.map(|pod| format!("{pod}-{}", volume.name));
    for (index, volume) in volumes.iter().enumerate() {
        let path = path.index(index);
        let before = errors.0.len();
        sources(errors, &path, volume, pod.is_some());
        if let Some(name) = claim_name(volume).filter(|_| volume.ephemeral.is_some() && !volume.name.is_empty()) {
            for problem in names::dns_subdomain(&name) {
                errors.invalid(&path.child("name"), &volume.name, &format!("PVC name {name:?}: {problem}"));
            }
        }
        required_text(errors, &path.child("name"), &volume.name, names::dns_label);
        if known.iter().any(|other| other.name == volume.name) {
            errors.duplicate(&path.child("name"), &volume.name);
        }
        if errors.0.len() == before {
            known.push(volume);
        }
        if let Some(claim) = volume.persistent_volume_claim.as_ref().map(|source| &source.claim_name)
            && volumes.iter().any(|other| other.ephemeral.is_some() && claim_name(other).as_ref() == Some(claim))
        {
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            errors.invalid(&path.child("persistentVolumeClaim").child("claimName"), claim, detail);
        }
    }
    known
}

/// The fields of a volume beside its name, in the order in which upstream looks for them: of several, the first counts. `(field, its name in the
/// error about a second one)`.
const ORDER: &[(&str, &str)] = &[
    ("emptyDir", "emptyDir"),
    ("hostPath", "hostPath"),
    ("gitRepo", "gitRepo"),
    ("gcePersistentDisk", "gcePersistentDisk"),
    ("awsElasticBlockStore", "awsElasticBlockStore"),
    ("secret", "secret"),
    ("nfs", "nfs"),
    ("iscsi", "iscsi"),
    ("glusterfs", "glusterfs"),
    ("flocker", "flocker"),
    ("persistentVolumeClaim", "persistentVolumeClaim"),
    ("rbd", "rbd"),
    ("cinder", "cinder"),
    ("cephfs", "cephFS"),
    ("quobyte", "quobyte"),
    ("downwardAPI", "downwarAPI"),
    ("fc", "fc"),
    ("flexVolume", "flexVolume"),
    ("configMap", "configMap"),
    ("azureFile", "azureFile"),
    ("vsphereVolume", "vsphereVolume"),
    ("photonPersistentDisk", "photonPersistentDisk"),
    ("portworxVolume", "portworxVolume"),
    ("azureDisk", "azureDisk"),
    ("storageos", "storageos"),
    ("projected", "projected"),
    ("scaleIO", "scaleIO"),
    ("csi", "csi"),
    ("ephemeral", "ephemeral"),
    ("image", "image"),
];

fn sources(errors: &mut FieldErrors, path: &Path, volume: &Volume, in_pod: bool) {
    let fields: &dyn Fields = volume;
    let given: Vec<&str> = fields.names().filter(|name| *name != "name").collect();
    let mut there = ORDER.iter().filter(|(field, _)| given.contains(field));
    let Some((first, _)) = there.next() else {
        errors.required(path, "must specify a volume type");
        return;
    };
    volume_sources::check(errors, path, first, || fields.get(first).to_value());
    own_sources(errors, path, first, volume, in_pod);
    for (_, shown) in there {
        errors.forbidden(&path.child(shown), "may not specify more than 1 volume type");
    }
    if let Some(source) = volume.iscsi.as_ref().filter(|source| source.initiator_name.is_some())
        && volume.name.len() + 1 + source.target_portal.len() > 64
    {
        errors.invalid(&path.child("name"), &volume.name, INITIATOR_DETAIL);
    }
}

pub const INITIATOR_DETAIL: &str =
    "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

/// The sources that only pods have.
fn own_sources(errors: &mut FieldErrors, path: &Path, name: &str, volume: &Volume, in_pod: bool) {
    let path = path.child(name);
    match name {
        "emptyDir" => volume.empty_dir.iter().for_each(|source| empty_dir(errors, &path, source)),
        "secret" => {
            if let Some(source) = &volume.secret {
                required(errors, &path.child("secretName"), source.secret_name.as_deref().unwrap_or_default(), "");
                mode(errors, &path.child("defaultMode"), source.default_mode);
                owner(errors, &path, "defaultUser", source.default_user);
                projected::items(errors, &path.child("items"), source.items.as_deref());
            }
        }
        "configMap" => {
            if let Some(source) = &volume.config_map {
                required(errors, &path.child("name"), &source.name, "");
                mode(errors, &path.child("defaultMode"), source.default_mode);
                owner(errors, &path, "defaultUser", source.default_user);
                projected::items(errors, &path.child("items"), source.items.as_deref());
            }
        }
        "downwardAPI" => {
            if let Some(source) = &volume.downward_api {
                mode(errors, &path.child("defaultMode"), source.default_mode);
                owner(errors, &path, "defaultUser", source.default_user);
                projected::downward_files(errors, &path, source.items.as_deref());
            }
        }
        "projected" => volume.projected.iter().for_each(|source| projected::projected(errors, &path, source)),
        "persistentVolumeClaim" => {
            let name = volume.persistent_volume_claim.as_ref().map_or("", |source| &source.claim_name);
            required(errors, &path.child("claimName"), name, "");
        }
        "csi" => volume.csi.iter().for_each(|source| csi(errors, &path, source)),
        "ephemeral" => {
            let template = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref());
            claim_template(errors, &path.child("volumeClaimTemplate"), template);
        }
        "image" => {
            if let Some(source) = &volume.image {
                if in_pod {
                    required(errors, &path.child("reference"), source.reference.as_deref().unwrap_or_default(), "");
                }
                one_of_present(errors, &path.child("pullPolicy"), source.pull_policy.as_deref(), &["Always", "IfNotPresent", "Never"]);
            }
        }
        _ => {}
    }
}

fn empty_dir(errors: &mut FieldErrors, path: &Path, source: &EmptyDirVolumeSource) {
    if let Some(limit) = &source.size_limit
        && api::quantity::parse(&limit.0).map_or(true, |amount| amount.sign() < 0)
    {
        errors.forbidden(&path.child("sizeLimit"), "SizeLimit field must be a valid resource quantity");
    }
    if let Some(mode) = source.mode.filter(|mode| !(0..=0o1777).contains(mode)) {
        errors.invalid(&path.child("mode"), mode, "must be a number between 0 and 01777 (octal), both inclusive");
    }
}

fn csi(errors: &mut FieldErrors, path: &Path, source: &CSIVolumeSource) {
    volume_sources::driver_name(errors, &path.child("driver"), &source.driver);
    let Some(secret) = &source.node_publish_secret_ref else { return };
    if secret.name.is_empty() {
        errors.required(&path.child("nodePublishSecretRef").child("name"), "");
    } else {
        each(errors, &path.child("name"), &secret.name, names::dns_subdomain(&secret.name));
    }
}

/// The claim that is made for an ephemeral volume.
fn claim_template(errors: &mut FieldErrors, path: &Path, template: Option<&PersistentVolumeClaimTemplate>) {
    let Some(template) = template else {
        errors.required(path, "");
        return;
    };
    metadata::of_claim_template(errors, &path.child("metadata"), template.metadata.as_ref());
    claims::claim_spec(errors, &path.child("spec"), &template.spec);
}

/// The user that owns a projected file.
pub fn owner(errors: &mut FieldErrors, path: &Path, field: &str, user: Option<i64>) {
    if let Some(user) = user {
        super::each_int(errors, &path.child(field), user, names::in_range(user, 0, i32::MAX.into()));
    }
}
