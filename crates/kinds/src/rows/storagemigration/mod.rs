//! The group storagemigration.k8s.io.

mod storage_version_migration;

use crate::row::{Row, TypedRow};
use crate::row_version::version_row;

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::storagemigration::v1beta1::StorageVersionMigration>::new(),
    version_row!(api::storagemigration::v1beta1::StorageVersionMigration, "v1", "io.k8s.api.storagemigration.v1.StorageVersionMigration"),
    version_row!(
        api::storagemigration::v1beta1::StorageVersionMigration,
        "v1alpha1",
        "io.k8s.api.storagemigration.v1alpha1.StorageVersionMigration"
    ),
];
