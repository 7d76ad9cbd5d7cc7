//! Which volumes a node shall have, by what is attached, wanted and still in use (pkg/controller/volume/attachdetach/reconciler). Pure.

use std::sync::Arc;

use api::core::v1::{AttachedVolume, PersistentVolume};
use api::meta::v1::ObjectMeta;
use api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use api::volumes::volume_spec;
use client::known::KnownPod;

/// A volume that pods of the node need.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub volume: Arc<PersistentVolume>,
    pub users: Vec<Arc<KnownPod>>,
}

#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    pub create: Vec<VolumeAttachment>,
    /// Names of attachments that nobody needs.
    pub remove: Vec<String>,
    /// Nobody needs them, but the node has not unmounted them.
    pub mounted: Vec<String>,
    /// For the node's status: the kubelet mounts nothing else.
    pub attached: Vec<AttachedVolume>,
    /// Names of volumes that another node has, and that only one may have.
    pub taken: Vec<String>,
}

/// Driver and handle.
fn source(volume: &PersistentVolume) -> Option<(&str, &str)> {
    volume_spec(volume).csi.as_ref().map(|csi| (csi.driver.as_str(), csi.volume_handle.as_str()))
}

fn name_of(volume: &PersistentVolume) -> &str {
    volume.metadata.name.as_deref().unwrap_or_default()
}

pub fn volume_of(attachment: &VolumeAttachment) -> &str {
    attachment.spec.source.persistent_volume_name.as_deref().unwrap_or_default()
}

/// What the volume's attachment to the node is called.
fn id_of(volume: &PersistentVolume, node: &str) -> Option<String> {
    source(volume).map(|(driver, handle)| plugins::volumes::attachment(driver, handle, node))
}

/// Whether it is one as this controller makes them. The shape of its name must tell: the handle that is hashed in it goes with the volume.
fn is_own(attachment: &VolumeAttachment, volume: Option<&PersistentVolume>) -> bool {
    let hash = attachment.metadata.name.as_deref().and_then(|name| name.strip_prefix("csi-"));
    hash.is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|digit| digit.is_ascii_hexdigit()))
        && !volume_of(attachment).is_empty()
        && volume.is_none_or(|volume| source(volume).is_some())
}

/// Whether several nodes may have the volume (IsMultiAttachAllowed).
fn is_for_many(volume: &PersistentVolume) -> bool {
    let modes = volume_spec(volume).access_modes.as_deref().unwrap_or_default();
    modes.is_empty() || modes.iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

/// `in_use` is what the node has mounted, `here` are its attachments, `elsewhere` says whether another node has a volume. `force`: the node will not
/// unmount that attachment any more.
pub fn plan(
    (name, in_use): (&str, &[String]),
    wanted: &[Wanted],
    here: &[(Arc<VolumeAttachment>, Option<Arc<PersistentVolume>>)],
    elsewhere: impl Fn(&str) -> bool,
    force: impl Fn(&str) -> bool,
) -> Plan {
    let mut plan = Plan::default();
    for volume in wanted.iter().map(|wanted| &*wanted.volume) {
        let Some((driver, handle)) = source(volume) else { continue };
        let id = Some(plugins::volumes::attachment(driver, handle, name));
        if here.iter().any(|(attachment, _)| attachment.metadata.name == id) {
            continue;
        }
        if !is_for_many(volume) && elsewhere(name_of(volume)) {
            plan.taken.push(name_of(volume).to_owned());
            continue;
        }
        plan.create.push(VolumeAttachment {
            metadata: ObjectMeta { name: id, ..ObjectMeta::default() },
            spec: VolumeAttachmentSpec {
                attacher: driver.to_owned(),
                node_name: name.to_owned(),
                source: VolumeAttachmentSource { persistent_volume_name: Some(name_of(volume).to_owned()), inline_volume_spec: None },
            },
            status: None,
        });
    }
    let needed: Vec<String> = wanted.iter().filter_map(|wanted| id_of(&wanted.volume, name)).collect();
    for (attachment, volume) in here {
        if attachment.metadata.deletion_timestamp.is_some() || !is_own(attachment, volume.as_deref()) {
            continue;
        }
        let id = attachment.metadata.name.clone().unwrap_or_default();
        let is_this = |handle: &str| plugins::volumes::attachment(&attachment.spec.attacher, handle, name) == id;
        let unique = match volume.as_deref().and_then(source).filter(|(_, handle)| is_this(handle)) {
            Some((driver, handle)) => Some(plugins::volumes::unique_name(driver, handle)),
            // The node knows the handle of what it has mounted even when the volume is gone.
            None => in_use.iter().find(|used| used.split_once('^').is_some_and(|(_, handle)| is_this(handle))).cloned(),
        };
        match (needed.contains(&id), unique.as_ref().is_some_and(|unique| in_use.contains(unique))) {
            (false, true) if !force(&id) => plan.mounted.push(id),
            (false, _) => {
                plan.remove.push(id);
                continue;
            }
            (true, _) => {}
        }
        let is_attached = attachment.status.as_ref().is_some_and(|status| status.attached);
        plan.attached.extend(unique.filter(|_| is_attached).map(|name| AttachedVolume { name, device_path: String::new() }));
    }
    plan.attached.sort_by(|a, b| a.name.cmp(&b.name));
    plan
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn volume(mode: &str) -> Arc<PersistentVolume> {
        let spec = json!({"accessModes": [mode], "csi": {"driver": "d", "volumeHandle": "h"}});
        Arc::new(serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": spec})).unwrap())
    }

    fn attachment(attached: bool) -> Arc<VolumeAttachment> {
        let name = plugins::volumes::attachment("d", "h", "n");
        let spec = json!({"attacher": "d", "nodeName": "n", "source": {"persistentVolumeName": "pv"}});
        Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec, "status": {"attached": attached}})).unwrap())
    }

    #[test]
    fn steps() {
        // Wanted, attached here, in use, attached elsewhere; create, remove, still mounted, shown as attached, taken.
        let check = |wanted: bool, here: Option<bool>, in_use: bool, elsewhere: bool, force: bool, outcome: [usize; 5]| {
            let wanted: Vec<_> = wanted.then(|| Wanted { volume: volume("ReadWriteOnce"), users: Vec::new() }).into_iter().collect();
            let here: Vec<_> = here.map(|attached| (attachment(attached), Some(volume("ReadWriteOnce")))).into_iter().collect();
            let used = Vec::from_iter(in_use.then(|| "kubernetes.io/csi/d^h".to_owned()));
            let plan = plan(("n", &used), &wanted, &here, |_| elsewhere, |_| force);
            let counts = [plan.create.len(), plan.remove.len(), plan.mounted.len(), plan.attached.len(), plan.taken.len()];
            assert_eq!(counts, outcome, "{plan:?}");
        };
        check(true, None, false, false, false, [1, 0, 0, 0, 0]);
        check(true, Some(false), true, false, false, [0, 0, 0, 0, 0]);
        check(true, Some(true), true, false, false, [0, 0, 0, 1, 0]);
        check(true, None, false, true, false, [0, 0, 0, 0, 1]);
        check(false, Some(true), true, false, false, [0, 0, 1, 1, 0]);
        check(false, Some(true), true, false, true, [0, 1, 0, 0, 0]);
        check(false, Some(true), false, false, false, [0, 1, 0, 0, 0]);
    }

    #[test]
    fn several_nodes_may_share_what_is_for_many() {
        let wanted = [Wanted { volume: volume("ReadWriteMany"), users: Vec::new() }];
        let plan = plan(("n", &[]), &wanted, &[], |_| true, |_| false);
        assert_eq!(plan.create[0].metadata.name, Some(plugins::volumes::attachment("d", "h", "n")));
    }

    #[test]
    fn only_its_own_attachments_are_removed() {
        // Removed, still mounted.
        let check = |attachment: VolumeAttachment, volume: Option<Arc<PersistentVolume>>, used: &[&str], outcome: [usize; 2]| {
            let used: Vec<String> = used.iter().map(|&name| name.to_owned()).collect();
            let plan = plan(("n", &used), &[], &[(Arc::new(attachment), volume)], |_| false, |_| false);
            assert_eq!([plan.remove.len(), plan.mounted.len()], outcome, "{plan:?}");
        };
        let own = || VolumeAttachment::clone(&attachment(true));
        let (mut named, mut inline) = (own(), own());
        named.metadata.name = Some("by-hand".into());
        inline.spec.source = VolumeAttachmentSource { persistent_volume_name: None, inline_volume_spec: Some(Default::default()) };
        check(named.clone(), None, &[], [0, 0]);
        check(named, Some(volume("ReadWriteOnce")), &[], [0, 0]);
        check(inline, None, &[], [0, 0]);
        check(own(), None, &[], [1, 0]);
        check(own(), None, &["kubernetes.io/csi/d^h"], [0, 1]);
    }
}
