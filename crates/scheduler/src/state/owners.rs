//! Which pods belong together by their Services and controllers, for the default spread constraints (plugins/helper/spread.go).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::apps::v1::{ReplicaSet, StatefulSet};
use api::core::v1::{ReplicationController, Service};
use api::meta::v1::LabelSelector;
use client::{Delta, Object, ObjectKey, key_of};

use super::pod::PodInfo;
use super::selection::{BySelection, Namespaces, Selection};

type Labels = BTreeMap<String, String>;

#[derive(Default)]
pub struct Owners {
    /// What the pods of each Service have in common.
    services: BySelection<Labels>,
    /// By kind.
    controllers: HashMap<(&'static str, ObjectKey), LabelSelector>,
}

/// A controller whose pods are spread together.
pub trait Controller: Object {
    const KIND: &'static str;
    fn selector(&self) -> Option<LabelSelector>;
}

impl Controller for ReplicationController {
    const KIND: &'static str = "ReplicationController";
    fn selector(&self) -> Option<LabelSelector> {
        let labels = self.spec.as_ref()?.selector.clone()?;
        Some(LabelSelector { match_labels: Some(labels), match_expressions: None })
    }
}

impl Controller for ReplicaSet {
    const KIND: &'static str = "ReplicaSet";
    fn selector(&self) -> Option<LabelSelector> {
        Some(self.spec.selector.clone())
    }
}

impl Controller for StatefulSet {
    const KIND: &'static str = "StatefulSet";
    fn selector(&self) -> Option<LabelSelector> {
        Some(self.spec.selector.clone())
    }
}

impl Owners {
    pub fn service_changed(&mut self, delta: &Delta<Service>) {
        let key = key_of(&**delta.object());
        let name = key.to_string();
        self.services.remove(&name);
        let labels = delta.current().and_then(|service| service.spec.as_ref()?.selector.clone());
        if let Some(labels) = labels.filter(|labels| !labels.is_empty()) {
            let selector = LabelSelector { match_labels: Some(labels.clone()), match_expressions: None };
            self.services.insert(&name, &Arc::new(Selection::living(&key.namespace, Some(&selector))), labels);
        }
    }

    pub fn controller_changed<K: Controller>(&mut self, delta: &Delta<K>) {
        let key = (K::KIND, key_of(&**delta.object()));
        match delta.current().and_then(|controller| controller.selector()) {
            Some(selector) => _ = self.controllers.insert(key, selector),
            None => _ = self.controllers.remove(&key),
        }
    }

    /// What the pods have in common that are spread together with this one; `None`: it is alone.
    pub fn selector_for(&self, pod: &PodInfo) -> Option<LabelSelector> {
        let mut together = Labels::new();
        for labels in self.services.of_pod(pod, &Namespaces::default()) {
            together.extend(labels.iter().map(|(key, value)| (key.clone(), value.clone())));
        }
        let mut expressions = None;
        let owner = client::controller_of(&pod.pod.metadata);
        let kind = owner.and_then(|owner| match (owner.api_version.as_str(), owner.kind.as_str()) {
            ("v1", "ReplicationController") => Some(ReplicationController::KIND),
            ("apps/v1", "ReplicaSet") => Some(ReplicaSet::KIND),
            ("apps/v1", "StatefulSet") => Some(StatefulSet::KIND),
            _ => None,
        });
        if let (Some(owner), Some(kind)) = (owner, kind)
            && let Some(own) = self.controllers.get(&(kind, ObjectKey::new(&*pod.key.namespace, &*owner.name)))
        {
            together.extend(own.match_labels.iter().flatten().map(|(key, value)| (key.clone(), value.clone())));
            expressions = own.match_expressions.clone().filter(|list| !list.is_empty());
        }
        (!together.is_empty() || expressions.is_some())
            .then_some(LabelSelector { match_labels: Some(together), match_expressions: expressions })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(pod: Value, wanted: Option<Value>) {
        let mut owners = Owners::default();
        let service = json!({ "metadata": { "name": "s", "namespace": "d" }, "spec": { "selector": { "app": "web" } } });
        owners.service_changed(&Delta::Added(Arc::new(serde_json::from_value(service).unwrap())));
        let set = json!({ "metadata": { "name": "r", "namespace": "d" }, "spec": { "selector": { "matchLabels": { "hash": "1" } } } });
        owners.controller_changed(&Delta::<ReplicaSet>::Added(Arc::new(serde_json::from_value(set).unwrap())));
        let pod = PodInfo::new(Arc::new(serde_json::from_value(json!({ "metadata": pod })).unwrap()));
        assert_eq!(owners.selector_for(&pod), wanted.map(|wanted| serde_json::from_value(wanted).unwrap()));
    }

    #[test]
    fn services_and_controllers_together() {
        let owner = json!([{ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true }]);
        check(json!({ "name": "p", "namespace": "d" }), None);
        check(json!({ "name": "p", "namespace": "e", "labels": { "app": "web" } }), None);
        check(
            json!({ "name": "p", "namespace": "d", "labels": { "app": "web", "x": "y" } }),
            Some(json!({ "matchLabels": { "app": "web" } })),
        );
        check(
            json!({ "name": "p", "namespace": "d", "labels": { "app": "web", "hash": "1" }, "ownerReferences": owner }),
            Some(json!({ "matchLabels": { "app": "web", "hash": "1" } })),
        );
    }
}
