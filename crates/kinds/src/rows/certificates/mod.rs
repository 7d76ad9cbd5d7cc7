//! The group certificates.k8s.io.

pub mod certificate_signing_request;
mod cluster_trust_bundle;
pub mod pod_certificate_request;
mod request_rules;

use crate::row::{Row, TypedRow};
use crate::row_version::version_row;

pub(super) static ROWS: &[&dyn Row] = &[
    &TypedRow::<api::certificates::v1::CertificateSigningRequest>::new(),
    &TypedRow::<api::certificates::v1beta1::ClusterTrustBundle>::new(),
    &TypedRow::<api::certificates::v1beta1::PodCertificateRequest>::new(),
    version_row!(api::certificates::v1beta1::ClusterTrustBundle, "v1alpha1", "io.k8s.api.certificates.v1alpha1.ClusterTrustBundle"),
    version_row!(api::certificates::v1beta1::ClusterTrustBundle, "v1", "io.k8s.api.certificates.v1.ClusterTrustBundle"),
    version_row!(api::certificates::v1beta1::PodCertificateRequest, "v1", "io.k8s.api.certificates.v1.PodCertificateRequest"),
    version_row!(api::certificates::v1beta1::PodCertificateRequest, "v1alpha1", "io.k8s.api.certificates.v1alpha1.PodCertificateRequest"),
];
