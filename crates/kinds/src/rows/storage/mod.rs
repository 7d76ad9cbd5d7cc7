//! The group storage.k8s.io.

mod csi_driver;
mod csi_node;
mod csi_storage_capacity;
mod storage_class;
mod volume_attachment;
mod volume_attributes_class;

use std::collections::BTreeMap;

use api::{FieldErrors, Path, names};

use crate::row::{Row, TypedRow};
use crate::row_version::version_row;
use crate::validation::each;

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::storage::v1::CSIDriver>::new(),
    &TypedRow::<api::storage::v1::CSINode>::new(),
    &TypedRow::<api::storage::v1::CSIStorageCapacity>::new(),
    &TypedRow::<api::storage::v1::StorageClass>::new(),
    &TypedRow::<api::storage::v1::VolumeAttachment>::new(),
    &TypedRow::<api::storage::v1::VolumeAttributesClass>::new(),
    version_row!(api::storage::v1::VolumeAttributesClass, "v1beta1", "io.k8s.api.storage.v1beta1.VolumeAttributesClass"),
    version_row!(api::storage::v1::VolumeAttributesClass, "v1alpha1", "io.k8s.api.storage.v1alpha1.VolumeAttributesClass"),
];

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETERS_BYTES: usize = 256 * 1024;

/// Who makes volumes, or changes them.
fn provisioner(errors: &mut FieldErrors, path: &Path, name: &str) {
    let name = name.to_lowercase();
    if name.is_empty() {
        errors.required(path, "");
    } else {
        each(errors, path, &name, names::qualified_name(&name));
    }
}

/// What a driver is told in its own words.
fn parameters(errors: &mut FieldErrors, parameters: Option<&BTreeMap<String, String>>, may_be_empty: bool) {
    let path = Path::new("parameters");
    let empty = BTreeMap::new();
    let parameters = parameters.unwrap_or(&empty);
    if parameters.len() > MAX_PARAMETERS {
        return errors.too_long(&path, MAX_PARAMETERS);
    }
    if parameters.contains_key("") {
        errors.invalid(&path, "", "field can not be empty.");
    }
    if parameters.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_PARAMETERS_BYTES {
        errors.too_long(&path, MAX_PARAMETERS_BYTES);
    }
    if !may_be_empty && parameters.is_empty() {
        errors.required(&path, "must contain at least one key/value pair");
    }
}
