//! Component options.

use node_state::Installation;
use serde_json::json;

use crate::components;

fn node(text: &str) -> Installation {
    Installation::example("/nonexistent".as_ref(), text)
}

#[test]
fn component_flags_act_or_are_refused() {
    let apiserver = |arg: &str| components::apiserver(&node(&format!("kube-apiserver-arg: {arg}")));
    assert_eq!(apiserver("event-ttl=1m").unwrap().auth.authorization_mode, ["Node", "RBAC"]);
    assert_eq!(apiserver("authorization-mode=AlwaysAllow").unwrap().auth.authorization_mode, ["AlwaysAllow"]);
    assert!(!apiserver("allow-privileged=false").unwrap().allow_privileged);
    assert!(apiserver("secure-port=1").unwrap_err().to_string().contains("oxikube manages this flag"));
    assert!(apiserver("no-such-flag=1").unwrap_err().to_string().contains("no-such-flag"));
    let manager = components::controller_manager(&node("disable: servicelb\nkube-controller-manager-arg: concurrent-gc-syncs=3")).unwrap();
    assert!(manager.concurrent_gc_syncs == 3 && !manager.runs("service-lb-controller", false));
    assert!(components::kube_proxy(&node("kube-proxy-arg: masquerade-all=true"), &[]).unwrap().settings.masquerade_all);
    assert_eq!(crate::etcd_config::etcd_options(&node("etcd-arg: quota-backend-bytes=7")).unwrap().quota_backend_bytes, 7);
}

#[test]
fn upstream_kinds_override_our_defaults() {
    let node = node(
        "kubelet-arg: max-pods=7\n\
         ---\n{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, maxPods: 9, imageGCHighThresholdPercent: 90}\n\
         ---\n{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, conntrack: {min: 5}}\n\
         ---\n{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, leaderElection: {resourceName: own}}",
    );
    let kubelet = components::kubelet(&node, &[]).unwrap().resolve().unwrap().effective;
    let fields = ["maxPods", "imageGCHighThresholdPercent", "failSwapOn", "registryPullQPS", "serializeImagePulls"];
    assert_eq!(json!(fields.map(|field| &kubelet[field])), json!([7, 90, false, 0, false]));
    assert_eq!(components::kube_proxy(&node, &[]).unwrap().conntrack.min, 5);
    assert_eq!(components::scheduler(&node).unwrap().0.leader_elect_resource_name, "own");
}

#[test]
fn every_component_has_the_clusters_version() {
    let old = node("kubernetes-version: 1.34\nkube-apiserver-arg: emulated-version=1.36");
    let versions = [
        components::apiserver(&old).unwrap().emulated_version,
        components::controller_manager(&old).unwrap().emulated_version,
        components::scheduler(&old).unwrap().0.emulated_version,
        components::kubelet(&old, &[]).unwrap().emulated_version,
    ];
    assert_eq!(versions.map(String::from), ["1.34"; 4]);
    assert!(components::warnings(&old.config).concat().contains("emulated-version has no effect"));
}

#[test]
fn gates_are_checked_against_another_version() {
    for component in ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"] {
        let node = node(&format!("{component}-arg: feature-gates=HPAGeneration=true"));
        let check = |minor| crate::cluster_version::check(&node, api::release::Release::of(minor));
        check(37).unwrap();
        assert!(format!("{:#}", check(36).expect_err(component)).contains("newer than Kubernetes 1.36"), "{component}");
    }
}
