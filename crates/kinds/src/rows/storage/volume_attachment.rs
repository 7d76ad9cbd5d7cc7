//! VolumeAttachment.

use api::features::Features;
use api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentStatus};
use api::{FieldErrors, Path, names};
use serde_json::{Value, json};

use crate::defaults::volumes;
use crate::kind::{Column, Kind, KindInfo, Scope, Subresource};
use crate::printing::{AGE, NAME, age, column, name};
use crate::rows::hooks::spec_and_status;
use crate::validation::{each, immutable, volume_sources};

const MAX_METADATA_BYTES: usize = 256 * 1024;
const MAX_MESSAGE_BYTES: usize = 1024;

impl Kind for VolumeAttachment {
    const INFO: KindInfo = KindInfo {
        singular: "volumeattachment",
        scope: Scope::Cluster,
        subresources: &[Subresource::STATUS],
        schema: "io.k8s.api.storage.v1.VolumeAttachment",
        unconditional_update: false,
        ..KindInfo::of::<Self>()
    };

    fn default_fields(&mut self, _: &Features) {
        if let Some(spec) = &mut self.spec.source.inline_volume_spec {
            volumes::persistent(spec);
        }
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors, _: &Features) {
        let path = Path::new("spec");
        volume_sources::driver_name(errors, &path.child("attacher"), &self.spec.attacher);
        source(errors, &path.child("source"), &self.spec.source);
        each(errors, &path.child("nodeName"), &self.spec.node_name, names::dns_subdomain(&self.spec.node_name));
        status(errors, self.status.as_ref());
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors, _: &Features) {
        status(errors, self.status.as_ref());
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors, _: &Features) {
        immutable(errors, &Path::new("spec"), &self.spec, &old.spec);
    }

    fn columns() -> &'static [Column] {
        const {
            &[
                NAME,
                Column { format: "name", ..column("Attacher", "string") },
                column("PV", "string"),
                column("Node", "string"),
                column("Attached", "boolean"),
                AGE,
            ]
        }
    }

    fn cells(&self, now: jiff::Timestamp) -> Vec<Value> {
        let volume = self.spec.source.persistent_volume_name.clone().unwrap_or_default();
        let attached = self.status.as_ref().is_some_and(|status| status.attached);
        vec![
            name(&self.metadata),
            json!(self.spec.attacher),
            json!(volume),
            json!(self.spec.node_name),
            json!(attached),
            age(&self.metadata, now),
        ]
    }
}

fn source(errors: &mut FieldErrors, path: &Path, source: &VolumeAttachmentSource) {
    let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    match (&source.persistent_volume_name, &source.inline_volume_spec) {
        (None, None) => errors.required(path, detail),
        (Some(_), Some(_)) => errors.forbidden(path, detail),
        (Some(name), None) if name.is_empty() => {
            errors.required(&path.child("persistentVolumeName"), "must specify non empty persistentVolumeName");
        }
        (Some(_), None) => {}
        (None, Some(spec)) => crate::validation::persistent_volumes::inline(errors, &path.child("inlineVolumeSpec"), spec),
    }
    if let Some(name) = &source.persistent_volume_name {
        each(errors, &path.child("persistentVolumeName"), name, names::dns_subdomain(name));
    }
}

fn status(errors: &mut FieldErrors, status: Option<&VolumeAttachmentStatus>) {
    let (path, Some(status)) = (Path::new("status"), status) else { return };
    let metadata = status.attachment_metadata.iter().flatten();
    if metadata.map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_METADATA_BYTES {
        errors.too_long(&path.child("attachmentMetadata"), MAX_METADATA_BYTES);
    }
    for (field, error) in [("attachError", &status.attach_error), ("detachError", &status.detach_error)] {
        if let Some(code) = error.as_ref().and_then(|error| error.error_code).map(i64::from) {
            crate::validation::each_int(errors, &path.child(field).child("errorCode"), code, names::in_range(code, 0, i32::MAX.into()));
        }
        if error.as_ref().and_then(|error| error.message.as_ref()).is_some_and(|message| message.len() > MAX_MESSAGE_BYTES) {
            // The number is upstream's.
            errors.too_long(&path.child(field).child("message"), MAX_METADATA_BYTES);
        }
    }
}
