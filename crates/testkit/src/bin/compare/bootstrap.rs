//! What a server has from its start: feature gates and default roles.

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};

use crate::{Comparison, items, text};

pub fn gates(comparison: &mut Comparison) -> Result<()> {
    comparison.case("gates /metrics", |server| {
        let metrics = server.get("/metrics")?;
        let lines =
            text(&metrics["raw"]).lines().filter_map(|line| line.strip_prefix("kubernetes_feature_enabled{name=\"")?.split_once("\","));
        let gates: Map<_, _> = lines.map(|(name, state)| (name.to_owned(), json!(state.replace(['"', '}'], "")))).collect();
        ensure!(!gates.is_empty(), "no gate is reported");
        Ok(gates.into())
    })
}

pub fn roles(comparison: &mut Comparison) -> Result<()> {
    for resource in ["clusterroles", "clusterrolebindings", "roles", "rolebindings"] {
        comparison.case(&format!("roles {resource}"), |server| {
            let list = server.wait_for(&format!("/apis/rbac.authorization.k8s.io/v1/{resource}"), 200)?;
            Ok(items(&list["body"]["items"]).iter().cloned().map(comparable).collect())
        })?;
    }
    Ok(())
}

/// Rules become a set of single permissions, because their order and grouping mean nothing.
fn comparable(mut object: Value) -> (String, Value) {
    let mut permissions = Map::new();
    for rule in items(&object["rules"]) {
        let lists = ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"].map(|field| items(&rule[field]));
        let product = lists.iter().filter(|list| !list.is_empty()).fold(vec![String::new()], |starts, list| {
            starts.iter().flat_map(|start| list.iter().map(move |item| format!("{start}[{}]", text(item)))).collect()
        });
        permissions.extend(product.into_iter().map(|permission| (permission, json!(true))));
    }
    object["rules"] = permissions.into();
    object["metadata"]["managedFields"].take();
    (["namespace", "name"].map(|field| text(&object["metadata"][field])).join("/"), object)
}
