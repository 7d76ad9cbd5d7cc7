//! The plugins by name, in the order in which upstream runs them (pkg/kubeapiserver/options/plugins.go), and which of them the flags enable.

use std::sync::Arc;

use api::features::{Features, Gate};

use super::config::Configuration;
use super::{AdmissionError, AdmissionOptions, Plugin};
use super::{
    always, always_pull_images, anti_affinity, certificates, default_ingress_class, default_toleration_seconds, event_rate_limit,
    extended_resource_toleration, external_ips, image_policy, limit_ranger, namespace_lifecycle, namespaces, node_restriction,
    node_selector, owner_references, pod_group_protection, pod_resize, pod_security, pod_topology_labels, priority, resource_quota,
    runtime_class, service_account, storage, taint_nodes_by_condition, toleration_restriction, workloads,
};
use crate::Objects;
use crate::auth::Authorizer;
use crate::callouts::Callouts;
use crate::metrics::admission::AdmissionMetrics;
use crate::{policies, webhooks};

/// What plugins are made of.
pub struct Parts<'a> {
    pub options: &'a AdmissionOptions,
    pub configuration: &'a Configuration,
    pub features: &'a Features,
    pub objects: &'a Objects,
    pub authorizer: &'a Arc<dyn Authorizer>,
    pub callouts: &'a Arc<Callouts>,
    pub meters: &'a AdmissionMetrics,
}

enum Make {
    Always(fn(&Parts<'_>) -> Box<dyn Plugin>),
    /// For a plugin that has to be told what to do.
    Told(fn(&Parts<'_>) -> Result<Box<dyn Plugin>, AdmissionError>),
}

struct Known {
    name: &'static str,
    by_default: bool,
    make: Make,
}

const fn known(name: &'static str, by_default: bool, make: fn(&Parts<'_>) -> Box<dyn Plugin>) -> Known {
    Known { name, by_default, make: Make::Always(make) }
}

const fn told(name: &'static str, make: fn(&Parts<'_>) -> Result<Box<dyn Plugin>, AdmissionError>) -> Known {
    Known { name, by_default: false, make: Make::Told(make) }
}

const ALL: &[Known] = &[
    known("AlwaysAdmit", false, |_| Box::new(always::AlwaysAdmit)),
    known("NamespaceAutoProvision", false, |p| Box::new(namespaces::NamespaceAutoProvision::new(p.objects.clone()))),
    known("NamespaceLifecycle", true, |p| Box::new(namespace_lifecycle::NamespaceLifecycle::new(p.objects.clone()))),
    known("NamespaceExists", false, |p| Box::new(namespaces::NamespaceExists::new(p.objects.clone()))),
    known("LimitPodHardAntiAffinityTopology", false, |_| Box::new(anti_affinity::LimitPodHardAntiAffinityTopology)),
    known("LimitRanger", true, |p| Box::new(limit_ranger::LimitRanger::new(p.objects.clone()))),
    known("ServiceAccount", true, |p| Box::new(service_account::ServiceAccounts::new(p.objects.clone()))),
    known("NodeRestriction", true, |p| Box::new(node_restriction::NodeRestriction::new(p.objects.clone(), p.authorizer.clone()))),
    known("TaintNodesByCondition", true, |_| Box::new(taint_nodes_by_condition::TaintNodesByCondition)),
    known("AlwaysPullImages", false, |_| Box::new(always_pull_images::AlwaysPullImages)),
    told("ImagePolicyWebhook", |p| Ok(Box::new(image_policy::ImagePolicyWebhook::new(p.configuration.images.as_ref(), p.callouts)?))),
    known("PodSecurity", true, |p| Box::new(pod_security::PodSecurity::new(p.objects.clone(), &p.configuration.pod_security))),
    known("PodNodeSelector", false, |p| {
        Box::new(node_selector::PodNodeSelector::new(p.objects.clone(), p.configuration.node_selectors.clone()))
    }),
    known("Priority", true, |p| Box::new(priority::Priority::new(p.objects.clone(), p.features.has(Gate::WorkloadAwarePreemption)))),
    known("DefaultTolerationSeconds", true, |p| {
        Box::new(default_toleration_seconds::DefaultTolerationSeconds {
            not_ready_seconds: p.options.default_not_ready_toleration_seconds,
            unreachable_seconds: p.options.default_unreachable_toleration_seconds,
        })
    }),
    known("PodTolerationRestriction", false, |p| {
        Box::new(toleration_restriction::PodTolerationRestriction::new(p.objects.clone(), p.configuration.tolerations.clone()))
    }),
    told("EventRateLimit", |p| Ok(Box::new(event_rate_limit::EventRateLimit::new(&p.configuration.event_rate_limit)?))),
    known("ExtendedResourceToleration", false, |_| Box::new(extended_resource_toleration::ExtendedResourceToleration)),
    known("DefaultStorageClass", true, |p| Box::new(storage::DefaultStorageClass::new(p.objects.clone()))),
    known("StorageObjectInUseProtection", true, |_| Box::new(storage::StorageObjectInUseProtection)),
    known("PodGroupProtection", true, |_| Box::new(pod_group_protection::PodGroupProtection)),
    known("OwnerReferencesPermissionEnforcement", false, |p| {
        Box::new(owner_references::OwnerReferences::new(p.authorizer.clone(), p.objects.clone()))
    }),
    known("PersistentVolumeClaimResize", true, |p| Box::new(storage::PersistentVolumeClaimResize::new(p.objects.clone()))),
    known("RuntimeClass", true, |p| Box::new(runtime_class::RuntimeClasses::new(p.objects.clone()))),
    known("CertificateApproval", true, |p| Box::new(certificates::CertificateApproval::new(p.authorizer.clone()))),
    known("CertificateSigning", true, |p| Box::new(certificates::CertificateSigning::new(p.authorizer.clone()))),
    known("ClusterTrustBundleAttest", true, |p| Box::new(certificates::ClusterTrustBundleAttest::new(p.authorizer.clone()))),
    known("CertificateSubjectRestriction", true, |_| Box::new(certificates::CertificateSubjectRestriction)),
    known("DefaultIngressClass", true, |p| Box::new(default_ingress_class::DefaultIngressClass::new(p.objects.clone()))),
    known("DenyServiceExternalIPs", false, |_| Box::new(external_ips::DenyServiceExternalIPs)),
    known("PodTopologyLabels", true, |p| {
        Box::new(pod_topology_labels::PodTopologyLabels::new(p.objects.clone(), p.features.has(Gate::PodTopologyLabelsAdmission)))
    }),
    known("PodGroupWorkloadExists", true, |p| Box::new(workloads::PodGroupWorkloadExists(p.objects.clone()))),
    known("NodeDeclaredFeatureValidator", true, |p| {
        Box::new(pod_resize::NodeDeclaredFeatureValidator { objects: p.objects.clone(), is_on: p.features.has(Gate::NodeDeclaredFeatures) })
    }),
    known("JobValidation", true, |p| Box::new(workloads::JobValidation(p.objects.clone()))),
    known("PodResizeValidator", true, |p| Box::new(pod_resize::PodResizeValidator(p.objects.clone()))),
    known("MutatingAdmissionPolicy", true, |p| {
        Box::new(policies::Mutating::new(p.configuration.manifests_of("MutatingAdmissionPolicy"), p.callouts.clone(), p.authorizer.clone()))
    }),
    known("MutatingAdmissionWebhook", true, |p| {
        let logins = p.configuration.mutating.clone();
        Box::new(webhooks::Mutating::new(
            p.configuration.manifests_of("MutatingAdmissionWebhook"),
            p.callouts.clone(),
            p.authorizer.clone(),
            logins,
            p.meters.clone(),
        ))
    }),
    known("ValidatingAdmissionPolicy", true, |p| {
        Box::new(policies::Validating::new(
            p.configuration.manifests_of("ValidatingAdmissionPolicy"),
            p.callouts.clone(),
            p.authorizer.clone(),
        ))
    }),
    known("ValidatingAdmissionWebhook", true, |p| {
        let logins = p.configuration.validating.clone();
        Box::new(webhooks::Validating::new(
            p.configuration.manifests_of("ValidatingAdmissionWebhook"),
            p.callouts.clone(),
            p.authorizer.clone(),
            logins,
            p.meters.clone(),
        ))
    }),
    known("ResourceQuota", true, |p| Box::new(resource_quota::ResourceQuotas::new(p.objects.clone(), p.configuration.quota.clone()))),
    known("AlwaysDeny", false, |_| Box::new(always::AlwaysDeny)),
];

/// The names that flags enable, in order.
fn enabled(enable: &[String], disable: &[String]) -> Result<Vec<&'static Known>, AdmissionError> {
    for name in enable.iter().chain(disable) {
        if !ALL.iter().any(|plugin| plugin.name == name) {
            return Err(AdmissionError(format!("admission-control plugin {name:?} is unknown")));
        }
    }
    for name in enable {
        if disable.contains(name) {
            return Err(AdmissionError(format!("{name:?} in enable-admission-plugins and disable-admission-plugins overlapped")));
        }
    }
    let has = |list: &[String], name: &str| list.iter().any(|n| n == name);
    Ok(ALL.iter().filter(|p| has(enable, p.name) || (p.by_default && !has(disable, p.name))).collect())
}

pub fn make(parts: &Parts<'_>) -> Result<Vec<Box<dyn Plugin>>, AdmissionError> {
    let enabled = enabled(&parts.options.enable_admission_plugins, &parts.options.disable_admission_plugins)?;
    let made = enabled.into_iter().map(|plugin| match plugin.make {
        Make::Always(make) => Ok(make(parts)),
        Make::Told(make) => make(parts),
    });
    made.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(enable: &[&str], disable: &[&str]) -> Result<Vec<&'static str>, String> {
        let own = |list: &[&str]| list.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        enabled(&own(enable), &own(disable)).map(|list| list.iter().map(|p| p.name).collect()).map_err(|e| e.to_string())
    }

    #[test]
    fn flags_enable_and_disable() {
        let usual = names(&[], &[]).unwrap();
        assert_eq!(usual[..4], ["NamespaceLifecycle", "LimitRanger", "ServiceAccount", "NodeRestriction"]);
        assert!(names(&["OwnerReferencesPermissionEnforcement"], &[]).unwrap().contains(&"OwnerReferencesPermissionEnforcement"));
        assert!(!names(&[], &["Priority"]).unwrap().contains(&"Priority"));
        assert_eq!(names(&["Nothing"], &[]).unwrap_err(), "admission-control plugin \"Nothing\" is unknown");
        assert!(names(&["Priority"], &["Priority"]).unwrap_err().contains("overlapped"));
    }
}
