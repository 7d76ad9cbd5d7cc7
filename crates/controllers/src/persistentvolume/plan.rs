//! The next step of binding, for a claim or for a volume (pkg/controller/volume/persistentvolume/pv_controller.go). Pure. A step writes one object; what the
//! caches see of it leads to the next one.

use std::sync::Arc;

use api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use api::storage::v1::StorageClass;
use api::volumes::{
    BETA_PROVISIONER, BIND_COMPLETED, BOUND_BY_CONTROLLER, PROVISIONED_BY, PROVISIONER, SELECTED_NODE, annotate, annotation, candidates,
    class_of, is_meant_for, meant_for, mismatch, volume_name, volume_phase, volume_spec,
};
use client::EventType;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub write: Option<Write>,
    /// About the object that the plan is for: type, reason, message.
    pub event: Option<(EventType, &'static str, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    Claim(Box<PersistentVolumeClaim>),
    ClaimStatus(Box<PersistentVolumeClaim>),
    Volume(Box<PersistentVolume>),
    VolumeStatus(Box<PersistentVolume>),
}

impl Plan {
    fn write(write: Option<Write>) -> Self {
        Self { write, event: None }
    }

    fn with(mut self, kind: EventType, reason: &'static str, message: impl Into<String>) -> Self {
        self.event = Some((kind, reason, message.into()));
        self
    }
}

/// What a claim's plan looks at.
pub struct Snapshot<'a> {
    pub volumes: &'a [Arc<PersistentVolume>],
    pub classes: &'a [Arc<StorageClass>],
    /// Names of pods without a node that use the claim.
    pub waiting_pods: &'a [String],
}

pub fn for_claim(claim: &PersistentVolumeClaim, seen: &Snapshot<'_>) -> Plan {
    let named = |name: &str| seen.volumes.iter().find(|volume| volume.metadata.name.as_deref() == Some(name));
    let completed = annotation(&claim.metadata, BIND_COMPLETED).is_some();
    match (volume_name(claim), completed) {
        (None, false) => unbound(claim, seen),
        (Some(name), false) => asks_for(claim, named(name)),
        (None, true) => lost(claim, "ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"),
        (Some(name), true) => match named(name) {
            None => lost(claim, "ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"),
            Some(volume) => match &volume_spec(volume).claim_ref {
                Some(reference) if reference.uid != claim.metadata.uid => {
                    lost(claim, "ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly")
                }
                _ => bind(claim, volume),
            },
        },
    }
}

/// The user does not care which volume it is.
fn unbound(claim: &PersistentVolumeClaim, seen: &Snapshot<'_>) -> Plan {
    let class_name = class_of(claim).unwrap_or_default();
    let class = seen.classes.iter().find(|class| !class_name.is_empty() && class.metadata.name.as_deref() == Some(class_name));
    let delayed = class.is_some_and(|class| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"));
    // What waits for a pod gets its volume from the scheduler, which knows the node.
    let free = || candidates(claim, seen.volumes).first().copied().filter(|_| !delayed);
    if let Some(volume) = meant_for(claim, seen.volumes).or_else(free) {
        return bind(claim, volume);
    }
    if class_of(claim).is_none()
        && let Some(default) = default_class(seen.classes)
    {
        let mut classed = claim.clone();
        classed.spec.get_or_insert_default().storage_class_name = Some(default.into());
        return Plan::write(Some(Write::Claim(Box::new(classed))));
    }
    if delayed && annotation(&claim.metadata, SELECTED_NODE).is_none() {
        let plan = Plan::write(claim_phase(claim, "Pending", None));
        return match seen.waiting_pods {
            [] => plan.with(EventType::Normal, "WaitForFirstConsumer", "waiting for first consumer to be created before binding"),
            [pod] => plan.with(EventType::Normal, "WaitForPodScheduled", format!("waiting for pod {pod} to be scheduled")),
            pods => plan.with(EventType::Normal, "WaitForPodScheduled", format!("waiting for pods {} to be scheduled", pods.join(","))),
        };
    }
    if class_name.is_empty() {
        let message = "no persistent volumes available for this claim and no storage class is set";
        return Plan::write(claim_phase(claim, "Pending", None)).with(EventType::Normal, "FailedBinding", message);
    }
    match class {
        Some(class) => provision(claim, class),
        None => {
            let message = format!("storageclass.storage.k8s.io {class_name:?} not found");
            Plan::default().with(EventType::Warning, "ProvisioningFailed", message)
        }
    }
}

/// Tells the class's provisioner that it is its turn; no provisioner is part of this controller.
fn provision(claim: &PersistentVolumeClaim, class: &StorageClass) -> Plan {
    let provisioner = &class.provisioner;
    if provisioner.starts_with("kubernetes.io/") {
        let message = format!("no volume plugin matched name: {provisioner}");
        return Plan::default().with(EventType::Warning, "ProvisioningFailed", message);
    }
    let mut told = claim.clone();
    annotate(&mut told.metadata, BETA_PROVISIONER, provisioner);
    annotate(&mut told.metadata, PROVISIONER, provisioner);
    let message = format!(
        "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered."
    );
    Plan::write((told != *claim).then(|| Write::Claim(Box::new(told)))).with(EventType::Normal, "ExternalProvisioning", message)
}

/// The user, or a binding that was cut short, names the volume.
fn asks_for(claim: &PersistentVolumeClaim, volume: Option<&Arc<PersistentVolume>>) -> Plan {
    let pending = || Plan::write(claim_phase(claim, "Pending", None));
    let Some(volume) = volume else { return pending() };
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    if is_meant_for(volume, claim) {
        return bind(claim, volume);
    }
    if volume_spec(volume).claim_ref.is_some() {
        return pending().with(EventType::Warning, "FailedBinding", format!("volume {name:?} already bound to a different claim."));
    }
    match mismatch(claim, volume, true) {
        Some(reason) => pending().with(EventType::Warning, "VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {reason}")),
        None => bind(claim, volume),
    }
}

fn lost(claim: &PersistentVolumeClaim, reason: &'static str, message: &str) -> Plan {
    match claim_phase(claim, "Lost", None) {
        None => Plan::default(),
        write => Plan::write(write).with(EventType::Warning, reason, message),
    }
}

/// First the volume refers to the claim, then the claim to the volume, then their phases say so.
fn bind(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Plan {
    if volume_spec(volume).claim_ref.as_ref().is_none_or(|reference| reference.uid != claim.metadata.uid) {
        return Plan::write(Some(Write::Volume(Box::new(claimed(volume, claim)))));
    }
    let mut bound = claim.clone();
    if volume_name(claim) != volume.metadata.name.as_deref() {
        bound.spec.get_or_insert_default().volume_name.clone_from(&volume.metadata.name);
        annotate(&mut bound.metadata, BOUND_BY_CONTROLLER, "yes");
    }
    annotate(&mut bound.metadata, BIND_COMPLETED, "yes");
    if bound != *claim {
        return Plan::write(Some(Write::Claim(Box::new(bound))));
    }
    Plan::write(claim_phase(claim, "Bound", Some(volume)))
}

fn claimed(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> PersistentVolume {
    let mut volume = volume.clone();
    if !is_meant_for(&volume, claim) {
        annotate(&mut volume.metadata, BOUND_BY_CONTROLLER, "yes");
    }
    let reference = client::object_ref(claim);
    volume.spec.get_or_insert_default().claim_ref = Some(reference);
    volume
}

fn claim_phase(claim: &PersistentVolumeClaim, phase: &str, volume: Option<&PersistentVolume>) -> Option<Write> {
    let mut changed = claim.clone();
    let status = changed.status.get_or_insert_default();
    let was_bound = status.phase.as_deref() == Some("Bound");
    status.phase = Some(phase.into());
    match volume.map(volume_spec) {
        None => (status.access_modes, status.capacity) = (None, None),
        Some(spec) => {
            status.access_modes.clone_from(&spec.access_modes);
            status.current_volume_attributes_class_name.clone_from(&spec.volume_attributes_class_name);
            // Later the capacity is that of whoever resizes the volume.
            if !was_bound {
                status.capacity.clone_from(&spec.capacity);
            }
        }
    }
    (changed != *claim).then(|| Write::ClaimStatus(Box::new(changed)))
}

/// `claim` is the one that the volume refers to, if it exists under that name, whatever its uid.
pub fn for_volume(volume: &PersistentVolume, claim: Option<&PersistentVolumeClaim>) -> Plan {
    let reference = volume_spec(volume).claim_ref.as_ref();
    let Some(uid) = reference.and_then(|reference| reference.uid.as_deref()).filter(|uid| !uid.is_empty()) else {
        return volume_is(volume, "Available", None);
    };
    let Some(claim) = claim.filter(|claim| claim.metadata.uid.as_deref() == Some(uid)) else { return released(volume) };
    match volume_name(claim) {
        // The claim's own plan goes on from here.
        None => Plan::default(),
        Some(name) if volume.metadata.name.as_deref() == Some(name) => volume_is(volume, "Bound", None),
        // The claim went to another volume: one that was made for it goes, any other one is free again.
        Some(_) if annotation(&volume.metadata, PROVISIONED_BY).is_some() && reclaim_policy(volume) == "Delete" => released(volume),
        Some(_) => Plan::write(Some(Write::Volume(Box::new(freed(volume))))),
    }
}

fn freed(volume: &PersistentVolume) -> PersistentVolume {
    let mut volume = volume.clone();
    let by_controller = volume.metadata.annotations.as_mut().and_then(|annotations| annotations.remove(BOUND_BY_CONTROLLER)).is_some();
    let spec = volume.spec.get_or_insert_default();
    // What a user wrote there stays, but for the uid.
    spec.claim_ref = spec.claim_ref.take().filter(|_| !by_controller).map(|reference| ObjectReference { uid: None, ..reference });
    volume
}

fn reclaim_policy(volume: &PersistentVolume) -> &str {
    volume_spec(volume).persistent_volume_reclaim_policy.as_deref().unwrap_or("Retain")
}

/// The claim is gone.
fn released(volume: &PersistentVolume) -> Plan {
    if !matches!(volume_phase(volume), "Released" | "Failed") {
        return volume_is(volume, "Released", None);
    }
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let (reason, message) = match reclaim_policy(volume) {
        // Whoever made the volume removes it, or its driver, which takes only one that is Released.
        "Delete" if annotation(&volume.metadata, PROVISIONED_BY).is_some() || volume_spec(volume).csi.is_some() => return Plan::default(),
        "Delete" => {
            ("VolumeFailedDelete", format!("error getting deleter volume plugin for volume {name:?}: no deletable volume plugin matched"))
        }
        "Recycle" => ("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned()),
        _ => return Plan::default(),
    };
    match volume_is(volume, "Failed", Some(&message)) {
        Plan { write: None, .. } => Plan::default(),
        plan => plan.with(EventType::Warning, reason, message),
    }
}

fn volume_is(volume: &PersistentVolume, phase: &str, message: Option<&str>) -> Plan {
    if volume_phase(volume) == phase {
        return Plan::default();
    }
    let mut changed = volume.clone();
    let status = changed.status.get_or_insert_default();
    status.phase = Some(phase.into());
    status.message = message.map(str::to_owned);
    Plan::write(Some(Write::VolumeStatus(Box::new(changed))))
}

/// What a claim gets that was made before there was a default class (KEP-3333).
fn default_class(classes: &[Arc<StorageClass>]) -> Option<&str> {
    let is_default =
        |class: &&Arc<StorageClass>| annotation(&class.metadata, "storageclass.kubernetes.io/is-default-class") == Some("true");
    let newest = classes.iter().filter(is_default).max_by_key(|class| class.metadata.creation_timestamp.as_ref().map(|time| time.0))?;
    newest.metadata.name.as_deref()
}

#[cfg(test)]
mod tests;
