//! The group resource.k8s.io.

mod claim_status;
mod device_class;
mod device_rules;
mod device_taint_rule;
mod devices;
mod parts;
mod resource_claim;
mod resource_claim_template;
mod resource_pool_status_request;
mod resource_slice;
mod slice_rules;
mod v1beta1;

use crate::row::{Row, TypedRow};
use crate::row_version::version_row;

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::resource::v1::DeviceClass>::new(),
    &TypedRow::<api::resource::v1::ResourceClaim>::new(),
    &TypedRow::<api::resource::v1::ResourceClaimTemplate>::new(),
    &TypedRow::<api::resource::v1::ResourceSlice>::new(),
    version_row!(api::resource::v1::DeviceClass, "v1beta2", "io.k8s.api.resource.v1beta2.DeviceClass"),
    version_row!(api::resource::v1::ResourceClaim, "v1beta2", "io.k8s.api.resource.v1beta2.ResourceClaim"),
    version_row!(api::resource::v1::ResourceClaimTemplate, "v1beta2", "io.k8s.api.resource.v1beta2.ResourceClaimTemplate"),
    version_row!(api::resource::v1::ResourceSlice, "v1beta2", "io.k8s.api.resource.v1beta2.ResourceSlice"),
    &TypedRow::<api::resource::v1beta2::DeviceTaintRule>::new(),
    version_row!(api::resource::v1::DeviceClass, "v1beta1", "io.k8s.api.resource.v1beta1.DeviceClass"),
    version_row!(
        api::resource::v1::ResourceClaim,
        "v1beta1",
        "io.k8s.api.resource.v1beta1.ResourceClaim",
        v1beta1::claim_to_own,
        v1beta1::claim_to_stored
    ),
    version_row!(
        api::resource::v1::ResourceClaimTemplate,
        "v1beta1",
        "io.k8s.api.resource.v1beta1.ResourceClaimTemplate",
        v1beta1::claim_to_own,
        v1beta1::claim_to_stored
    ),
    version_row!(
        api::resource::v1::ResourceSlice,
        "v1beta1",
        "io.k8s.api.resource.v1beta1.ResourceSlice",
        v1beta1::slice_to_own,
        v1beta1::slice_to_stored
    ),
    version_row!(api::resource::v1beta2::DeviceTaintRule, "v1alpha3", "io.k8s.api.resource.v1alpha3.DeviceTaintRule"),
    &TypedRow::<api::resource::v1alpha3::ResourcePoolStatusRequest>::new(),
    version_row!(api::resource::v1beta2::DeviceTaintRule, "v1", "io.k8s.api.resource.v1.DeviceTaintRule"),
];
