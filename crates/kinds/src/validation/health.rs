//! Volume health, as pods, claims and CSINodes report it.

use api::core::v1::{PodStatus, VolumeHealthCondition};
use api::storage::v1::CSINodeStatus;
use api::{FieldErrors, Path};

use super::{at_most, claims, keyed, one_of, one_of_present, required, volume_sources};

const MAX_CONDITIONS: usize = 16;

pub fn of_pod(errors: &mut FieldErrors, status: &PodStatus) {
    keyed(
        errors,
        &Path::new("status.volumeHealth"),
        status.volume_health.as_deref(),
        usize::MAX,
        |volume| &volume.name,
        |errors, path, volume| {
            required(errors, &path.child("name"), &volume.name, "");
            of_volume(errors, path, volume.health_conditions.as_deref());
        },
    );
}

pub fn of_volume(errors: &mut FieldErrors, path: &Path, conditions: Option<&[VolumeHealthCondition]>) {
    keyed(
        errors,
        &path.child("healthConditions"),
        conditions,
        MAX_CONDITIONS,
        |condition| (&condition.status, &condition.reason),
        |errors, path, condition| {
            one_of(errors, &path.child("status"), Some(&condition.status), &["DataLoss", "Degraded", "Inaccessible"]);
            explanation(errors, path, &condition.reason, condition.message.as_deref());
        },
    );
}

pub fn of_node(errors: &mut FieldErrors, status: &CSINodeStatus) {
    keyed(
        errors,
        &Path::new("status.storageHealth"),
        status.storage_health.as_deref(),
        usize::MAX,
        |driver| &driver.name,
        |errors, path, driver| {
            volume_sources::driver_name(errors, &path.child("name"), &driver.name);
            let (path, conditions) = (path.child("healthConditions"), driver.health_conditions.as_deref().unwrap_or_default());
            if conditions.len() > MAX_CONDITIONS {
                return errors.too_many(&path, conditions.len(), MAX_CONDITIONS);
            }
            for (index, condition) in conditions.iter().enumerate() {
                let path = path.index(index);
                one_of(errors, &path.child("status"), Some(&condition.status), &["StorageDegraded", "StorageUnreachable"]);
                explanation(errors, &path, &condition.reason, condition.message.as_deref());
                one_of_present(errors, &path.child("accessMode"), condition.access_mode.as_deref(), claims::ACCESS_MODES);
                one_of_present(errors, &path.child("volumeMode"), condition.volume_mode.as_deref(), &["Block", "Filesystem"]);
            }
        },
    );
}

fn explanation(errors: &mut FieldErrors, path: &Path, reason: &str, message: Option<&str>) {
    required(errors, &path.child("reason"), reason, "");
    at_most(errors, &path.child("reason"), reason, 256);
    at_most(errors, &path.child("message"), message.unwrap_or_default(), 1024);
}
