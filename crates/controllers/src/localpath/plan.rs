//! Which claims the provisioner of a node serves, what volume they get and when that ends. Pure.

use std::path::{Path, PathBuf};

use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::storage::v1::StorageClass;
use api::volumes::{PROVISIONED_BY, PROVISIONER, SELECTED_NODE, annotation, spec, volume_name, volume_phase, volume_spec};
use codec::Codec;
use serde_json::json;

/// In StorageClasses and annotations.
pub const NAME: &str = "oxikube.io/local-path";
/// What upstream's library for provisioners uses: the volume stays until its data is gone.
const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Where volumes are made.
pub struct Location {
    pub node: String,
    pub folder: PathBuf,
}

/// Whether the claim waits for a volume on this node. The binder names the provisioner, the scheduler the node; where the class does not wait for a pod, any
/// node will do.
pub fn is_ours(claim: &PersistentVolumeClaim, place: &Location) -> bool {
    volume_name(claim).is_none()
        && claim.metadata.deletion_timestamp.is_none()
        && annotation(&claim.metadata, PROVISIONER) == Some(NAME)
        && annotation(&claim.metadata, SELECTED_NODE).is_none_or(|node| node == place.node)
}

/// The claim's volume; the error is for people. All access modes will do: every pod that mounts it must come to this node.
pub fn volume(claim: &PersistentVolumeClaim, class: Option<&StorageClass>, place: &Location) -> Result<PersistentVolume, String> {
    let class = class.ok_or("failed to get target node: the claim's StorageClass does not exist")?;
    let wanted = spec(claim);
    let refused = |cause: &str| format!("failed to provision volume with StorageClass {:?}: {cause}", class_name(class));
    if wanted.volume_mode.as_deref() == Some("Block") {
        return Err(refused("only volumeMode Filesystem is supported"));
    }
    // An empty folder would pass for the clone or the restored snapshot.
    if wanted.data_source.is_some() || wanted.data_source_ref.is_some() {
        return Err(refused("dataSource and dataSourceRef are not supported: only empty volumes can be created"));
    }
    let key = client::key_of(claim);
    let policy = class.reclaim_policy.as_deref().unwrap_or("Delete");
    let finalizers = Some(FINALIZER).filter(|_| policy == "Delete");
    let name = format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or_default());
    let volume = json!({
        "metadata": { "name": name, "annotations": { PROVISIONED_BY: NAME }, "finalizers": finalizers.as_slice() },
        "spec": {
            "capacity": { "storage": wanted.resources.as_ref().and_then(|resources| resources.requests.as_ref()?.get("storage")) },
            "accessModes": wanted.access_modes,
            "volumeMode": "Filesystem",
            "storageClassName": class_name(class),
            "persistentVolumeReclaimPolicy": policy,
            "claimRef": client::object_ref(claim),
            "local": { "path": place.folder.join(format!("{name}_{}_{}", key.namespace, key.name)) },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [
                { "matchExpressions": [{ "key": HOSTNAME, "operator": "In", "values": [place.node] }] }] } },
        },
    });
    PersistentVolume::decode_value(&volume).map_err(|error| codec::without_place(&error))
}

fn class_name(class: &StorageClass) -> &str {
    class.metadata.name.as_deref().unwrap_or_default()
}

/// The folder of a volume that this provisioner made on this node, and of no other one.
pub fn folder(volume: &PersistentVolume, place: &Location) -> Option<PathBuf> {
    let spec = volume_spec(volume);
    let terms = spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms.iter();
    let here = terms
        .flat_map(|term| term.match_expressions.iter().flatten())
        .any(|requirement| requirement.key == HOSTNAME && requirement.values.as_ref().is_some_and(|values| values.contains(&place.node)));
    let path = Path::new(&spec.local.as_ref()?.path);
    let made =
        annotation(&volume.metadata, PROVISIONED_BY) == Some(NAME) && path.parent() == Some(&place.folder) && path.file_name().is_some();
    (here && made).then(|| path.to_owned())
}

#[derive(Debug, PartialEq, Eq)]
pub enum Removal {
    WithData(PathBuf),
    /// Somebody deleted the volume whose data is to be kept.
    OnlyVolume,
}

/// How the volume ends, if it is time for that.
pub fn removal(volume: &PersistentVolume, place: &Location) -> Option<Removal> {
    let folder = folder(volume, place)?;
    let delete = volume_spec(volume).persistent_volume_reclaim_policy.as_deref() == Some("Delete");
    let deleting = volume.metadata.deletion_timestamp.is_some();
    match volume_phase(volume) {
        "Bound" => None,
        "Released" if delete => Some(Removal::WithData(folder)),
        _ if deleting && delete => Some(Removal::WithData(folder)),
        _ if deleting => Some(Removal::OnlyVolume),
        _ => None,
    }
}

/// Without our finalizer.
pub fn let_go(volume: &PersistentVolume) -> PersistentVolume {
    let mut volume = volume.clone();
    volume.metadata.finalizers.get_or_insert_default().retain(|finalizer| finalizer != FINALIZER);
    volume
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> Location {
        Location { node: "one".into(), folder: "/data/volumes".into() }
    }

    fn claim(node: &str, provisioner: &str) -> PersistentVolumeClaim {
        let claim = json!({"metadata": {"name": "data", "namespace": "team", "uid": "u",
                "annotations": {SELECTED_NODE: node, PROVISIONER: provisioner}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        serde_json::from_value(claim).expect("a claim")
    }

    fn class() -> StorageClass {
        serde_json::from_value(json!({"metadata": {"name": "local-path"}, "provisioner": NAME, "reclaimPolicy": "Delete"}))
            .expect("a class")
    }

    #[test]
    fn serves_its_node() {
        assert!(is_ours(&claim("one", NAME), &place()));
        assert!(!is_ours(&claim("two", NAME), &place()));
        assert!(!is_ours(&claim("one", "other"), &place()));
        let mut immediate = claim("two", NAME);
        immediate.metadata.annotations.get_or_insert_default().remove(SELECTED_NODE);
        assert!(is_ours(&immediate, &place()));
        let volume = volume(&claim("one", NAME), Some(&class()), &place()).expect("a volume");
        assert_eq!(folder(&volume, &place()), Some("/data/volumes/pvc-u_team_data".into()));
        assert_eq!(folder(&volume, &Location { node: "two".into(), ..place() }), None);
        assert_eq!(folder(&volume, &Location { folder: "/data".into(), ..place() }), None);
    }

    #[test]
    fn a_claim_with_a_source_gets_no_empty_volume() {
        for field in ["dataSource", "dataSourceRef"] {
            let mut copy = serde_json::to_value(claim("one", NAME)).expect("JSON");
            copy["spec"][field] = json!({"kind": "PersistentVolumeClaim", "name": "original"});
            let copy = serde_json::from_value(copy).expect("a claim");
            assert!(volume(&copy, Some(&class()), &place()).is_err_and(|cause| cause.contains(field)), "{field}");
        }
    }

    #[test]
    fn ends() {
        let check = |phase: &str, policy: &str, deleted: bool, wanted: Option<Removal>| {
            let mut volume = volume(&claim("one", NAME), Some(&class()), &place()).expect("a volume");
            volume.spec.get_or_insert_default().persistent_volume_reclaim_policy = Some(policy.into());
            volume.status.get_or_insert_default().phase = Some(phase.into());
            volume.metadata.deletion_timestamp = deleted.then_some(api::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));
            assert_eq!(removal(&volume, &place()), wanted, "{phase} {policy} {deleted}");
        };
        let data = || Some(Removal::WithData("/data/volumes/pvc-u_team_data".into()));
        check("Bound", "Delete", false, None);
        check("Bound", "Delete", true, None);
        check("Released", "Delete", false, data());
        check("Released", "Delete", true, data());
        check("Released", "Retain", false, None);
        check("Released", "Retain", true, Some(Removal::OnlyVolume));
        check("Available", "Delete", false, None);
        check("Pending", "Delete", true, data());
    }
}
