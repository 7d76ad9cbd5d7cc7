//! The group scheduling.k8s.io.

mod group_rules;
mod pod_group;
pub mod priority_class;
mod workload;

use crate::row::{Row, TypedRow};
use crate::row_version::version_row;

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::scheduling::v1::PriorityClass>::new(),
    &TypedRow::<api::scheduling::v1beta1::PodGroup>::new(),
    &TypedRow::<api::scheduling::v1beta1::Workload>::new(),
    &TypedRow::<api::scheduling::v1alpha3::CompositePodGroup>::new(),
    version_row!(api::scheduling::v1beta1::PodGroup, "v1alpha3", "io.k8s.api.scheduling.v1alpha3.PodGroup"),
    version_row!(api::scheduling::v1beta1::PodGroup, "v1alpha2", "io.k8s.api.scheduling.v1alpha2.PodGroup"),
    version_row!(api::scheduling::v1beta1::Workload, "v1alpha3", "io.k8s.api.scheduling.v1alpha3.Workload"),
    version_row!(api::scheduling::v1beta1::Workload, "v1alpha2", "io.k8s.api.scheduling.v1alpha2.Workload"),
    version_row!(api::scheduling::v1beta1::Workload, "v1alpha1", "io.k8s.api.scheduling.v1alpha1.Workload"),
];
