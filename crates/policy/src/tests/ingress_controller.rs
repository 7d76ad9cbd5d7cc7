//! Which rules match the built-in ingress controller.

use super::*;
use crate::ingress_controller::addresses;

#[test]
fn only_the_controller_is_admitted_as_ingress_nginx() {
    let node = |number: u8, label: &str| {
        let node = json!({"metadata": {"labels": {label: ""}}, "spec": {"podCIDRs": [format!("10.244.{number}.0/24")]}});
        addresses(&api::core::v1::Node::decode_value(&node).unwrap())
    };
    let controllers = [node(1, "node-role.kubernetes.io/ingress"), node(2, "unapproved")].concat();
    let labelled = |key: &str, value: &str| json!({"matchLabels": {key: value}});
    let (named, app) = (labelled("kubernetes.io/metadata.name", "ingress-nginx"), labelled("app.kubernetes.io/name", "ingress-nginx"));
    let existing = || vec![namespace("ingress-nginx", json!({"team": "edge"}))];
    for (peer, namespaces, expected) in [
        (json!({"namespaceSelector": named}), vec![], true),
        (json!({"namespaceSelector": {}, "podSelector": app}), vec![], true),
        (json!({"namespaceSelector": labelled("team", "edge")}), existing(), true),
        (json!({"namespaceSelector": labelled("team", "edge")}), vec![], false),
        (json!({"namespaceSelector": app}), existing(), false),
        (json!({"namespaceSelector": named, "podSelector": labelled("app", "other")}), vec![], false),
        (json!({"podSelector": app}), vec![], false),
    ] {
        let spec = json!({"podSelector": {}, "ingress": [{"from": [peer], "ports": [{"port": "web"}]}], "egress": [{"to": [peer]}]});
        let (pods, policies) = (vec![pod("shop/web", json!({}), "10.244.0.2", "a")], vec![policy("shop/web", spec)]);
        let mut nodes = Nodes::new(&[&World { namespaces, pods, policies, wide: Vec::new() }]);
        for (cluster, ruleset) in &mut nodes.0 {
            cluster.set_ingress_controllers(controllers.iter().copied().collect());
            *ruleset = cluster.ruleset();
        }
        let passes = |from: &str, to: &str| nodes.pass(from.parse().unwrap(), to.parse().unwrap(), Protocol::Tcp);
        assert_eq!(passes("10.244.1.1", "10.244.0.2:8080"), expected, "{peer}");
        assert!(!["10.244.1.0", "10.244.1.2", "10.244.2.1"].iter().any(|other| passes(other, "10.244.0.2:8080")), "{peer}");
        assert!(!passes("10.244.1.1", "10.244.0.2:22") && !passes("10.244.0.2", "10.244.1.1:22"), "{peer}");
    }
}
