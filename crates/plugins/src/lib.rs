//! How a kubelet and the plugins of its node talk over sockets: messages and services, generated from `proto`, and the names of volumes.

#![forbid(unsafe_code)]

/// How a plugin makes itself known (k8s.io/kubelet/pkg/apis/pluginregistration/v1).
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}

/// Volumes: the parts of the Container Storage Interface, version 1, that a node calls.
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// Devices that are counted (k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1).
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod devices {
    tonic::include_proto!("v1beta1");
}

/// Devices that claims have (k8s.io/kubelet/pkg/apis/dra/v1).
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod dra {
    tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
}

/// The health of DRA devices (k8s.io/kubelet/pkg/apis/dra-health/v1alpha1).
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod dra_health {
    tonic::include_proto!("v1alpha1");
}

/// Which devices containers have (k8s.io/kubelet/pkg/apis/podresources/v1).
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod podresources {
    tonic::include_proto!("v1");
}

/// The pods of a node (k8s.io/kubelet/pkg/apis/pods/v1alpha1).
#[allow(clippy::all, missing_docs, reason = "generated code")]
pub mod pods {
    tonic::include_proto!("pods/v1alpha1");
}

pub mod volumes;
