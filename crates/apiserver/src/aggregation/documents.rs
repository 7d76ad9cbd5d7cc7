//! What other API servers offer, put into this one's discovery documents.

use std::sync::Arc;

use futures::future::join_all;
use serde_json::{Map, Value, json};

use super::ask::get;
use super::registration::{built_in, priority};
use super::{Aggregation, Extension};

struct Offer {
    extension: Arc<Extension>,
    /// The APIResourceList; `None` while it does not answer.
    resources: Option<Arc<Value>>,
}

/// The offers of one time.
#[derive(Default)]
pub struct Merged(Vec<Offer>);

impl Aggregation {
    pub fn merged(&self) -> Merged {
        let extensions = self.extensions();
        let offer = |extension: &Arc<Extension>| Offer { extension: extension.clone(), resources: self.offer(&extension.name) };
        Merged(extensions.iter().map(offer).collect())
    }
}

impl PartialEq for Merged {
    /// Documents that are made of the one are good for the other.
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(a, b): (&Offer, &Offer)| {
            Arc::ptr_eq(&a.extension, &b.extension) && a.resources.as_ref().map(Arc::as_ptr) == b.resources.as_ref().map(Arc::as_ptr)
        };
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(is_same)
    }
}

impl Merged {
    /// An APIGroupList.
    pub fn groups(&self, mut local: Value) -> Value {
        for Offer { extension, .. } in &self.0 {
            let Some(groups) = local["groups"].as_array_mut().filter(|_| !extension.group.is_empty()) else { continue };
            let group = self.place(groups, extension, |group| group["name"] == extension.group, || json!({"name": extension.group}));
            self.add_version(group, extension);
        }
        local
    }

    /// One APIGroup.
    pub fn group(&self, name: &str, local: Option<Value>) -> Option<Value> {
        let mut group = local;
        for Offer { extension, .. } in self.0.iter().filter(|offer| offer.extension.group == name && !name.is_empty()) {
            self.add_version(group.get_or_insert_with(|| json!({"kind": "APIGroup", "apiVersion": "v1", "name": name})), extension);
        }
        group
    }

    /// The list of paths at `/`.
    pub fn paths(&self, mut local: Value) -> Value {
        if let Some(paths) = local["paths"].as_array_mut() {
            let roots = self.0.iter().flat_map(|offer| [format!("/apis/{}", offer.extension.group), offer.extension.root()]);
            let roots: Vec<Value> = roots.map(Value::from).filter(|path| !paths.contains(path)).collect();
            paths.extend(roots);
            paths.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            paths.dedup();
        }
        local
    }

    /// An APIGroupDiscoveryList. What does not answer is said to be stale, so that clients know what they miss.
    pub fn aggregated(&self, mut local: Value) -> Value {
        for Offer { extension, resources } in &self.0 {
            let Some(items) = local["items"].as_array_mut().filter(|_| !extension.group.is_empty()) else { continue };
            let named = || json!({"metadata": {"name": extension.group}, "versions": []});
            let item = self.place(items, extension, |item| item["metadata"]["name"] == extension.group, named);
            let mut version = json!({"version": extension.version, "freshness": if resources.is_some() { "Current" } else { "Stale" }});
            if let Some(resources) = resources {
                version["resources"] = discovered(resources, extension).into();
            }
            self.insert_version(item, extension, version);
        }
        local
    }

    /// The index of `/openapi/v3`: documents of others are fetched from them.
    pub fn openapi(&self, mut index: Value) -> Value {
        for Offer { extension, .. } in self.0.iter().filter(|offer| offer.resources.is_some()) {
            let path = extension.root();
            index["paths"][path.trim_start_matches('/')] = json!({"serverRelativeURL": format!("/openapi/v3{path}")});
        }
        index
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The `/openapi/v2` of all that answer.
    pub async fn described(&self) -> Vec<Description> {
        let answering = self.0.iter().filter(|offer| offer.resources.is_some());
        join_all(answering.map(|offer| Description::of(&offer.extension))).await.into_iter().flatten().collect()
    }
}

/// How a server describes itself, of which one group's version counts.
pub struct Description {
    root: String,
    document: Value,
}

impl Description {
    async fn of(extension: &Extension) -> Option<Self> {
        let found = get(extension.remote.as_ref().ok()?, "/openapi/v2").await;
        let document = found.inspect_err(|cause| tracing::debug!(apiservice = extension.name, cause, "it is not described")).ok()?;
        Some(Self { root: format!("{}/", extension.root()), document })
    }

    /// Types of the same name are the same: all servers have those of Kubernetes.
    pub fn add_to(&self, document: &mut Value) {
        let paths = self.document["paths"].as_object().into_iter().flatten();
        for (path, item) in paths.filter(|(path, _)| format!("{path}/").starts_with(&self.root)) {
            document["paths"][path] = item.clone();
        }
        let Some(known) = document["definitions"].as_object_mut() else { return };
        for (name, definition) in self.document["definitions"].as_object().into_iter().flatten() {
            known.entry(name.as_str()).or_insert_with(|| definition.clone());
        }
    }
}

/// The order of groups and versions.
impl Merged {
    fn of<'m>(&'m self, group: &'m str) -> impl Iterator<Item = &'m Extension> {
        self.0.iter().map(|offer| &*offer.extension).filter(move |extension| extension.group == group)
    }

    /// The highest that any of its versions asks for.
    fn of_group(&self, group: &str) -> i32 {
        self.of(group).map(|extension| extension.priority.0).chain(built_in(group)).max().unwrap_or_else(|| priority(group, "").0)
    }

    fn of_version(&self, group: &str, version: &str) -> i32 {
        self.of(group).find(|extension| extension.version == version).map_or_else(|| priority(group, version), |found| found.priority).1
    }

    /// The extension's group in a list of groups; a new one comes before all of lower priority.
    fn place<'l>(
        &self,
        list: &'l mut Vec<Value>,
        extension: &Extension,
        is_it: impl Fn(&Value) -> bool,
        make: impl Fn() -> Value,
    ) -> &'l mut Value {
        let index = list.iter().position(is_it).unwrap_or_else(|| {
            let name = |group: &Value| group["name"].as_str().or(group["metadata"]["name"].as_str()).unwrap_or_default().to_owned();
            let is_lower = |group: &Value| self.of_group(&name(group)) < self.of_group(&extension.group);
            let index = list.iter().position(is_lower).unwrap_or(list.len());
            list.insert(index, make());
            index
        });
        &mut list[index]
    }

    fn add_version(&self, group: &mut Value, extension: &Extension) {
        let version = json!({"groupVersion": format!("{}/{}", extension.group, extension.version), "version": extension.version});
        self.insert_version(group, extension, version);
        group["preferredVersion"] = group["versions"][0].clone();
    }

    /// In the order of the versions' priorities. One that is there already is the other server's from now on.
    fn insert_version(&self, group: &mut Value, extension: &Extension, version: Value) {
        if !group["versions"].is_array() {
            group["versions"] = json!([]);
        }
        let Some(versions) = group["versions"].as_array_mut() else { return };
        if let Some(known) = versions.iter_mut().find(|known| known["version"] == extension.version) {
            *known = version;
            return;
        }
        let order = |version: &str| (self.of_version(&extension.group, version), kinds::custom::versions::rank(version));
        let is_lower = |known: &Value| order(known["version"].as_str().unwrap_or_default()) < order(&extension.version);
        let index = versions.iter().position(is_lower).unwrap_or(versions.len());
        versions.insert(index, version);
    }
}

/// The resources of an APIResourceList as aggregated discovery has them (KEP-3352).
fn discovered(list: &Value, extension: &Extension) -> Vec<Value> {
    let kind = |resource: &Value| {
        let or = |field: &str, usual: &str| resource[field].as_str().filter(|text| !text.is_empty()).unwrap_or(usual).to_owned();
        json!({"group": or("group", &extension.group), "version": or("version", &extension.version), "kind": resource["kind"]})
    };
    let (mut found, mut parts): (Vec<Value>, Vec<(String, Value)>) = (Vec::new(), Vec::new());
    for resource in list["resources"].as_array().into_iter().flatten() {
        let name = resource["name"].as_str().unwrap_or_default();
        if let Some((parent, part)) = name.split_once('/') {
            parts.push((parent.to_owned(), json!({"subresource": part, "responseKind": kind(resource), "verbs": resource["verbs"]})));
            continue;
        }
        let mut entry = Map::new();
        entry.insert("resource".into(), name.into());
        entry.insert("responseKind".into(), kind(resource));
        entry.insert("scope".into(), if resource["namespaced"] == true { "Namespaced" } else { "Cluster" }.into());
        entry.insert("singularResource".into(), resource["singularName"].clone());
        for field in ["verbs", "shortNames", "categories"] {
            if let Some(value) = resource.get(field) {
                entry.insert(field.into(), value.clone());
            }
        }
        found.push(Value::Object(entry));
    }
    for (parent, part) in parts {
        let Some(parent) = found.iter_mut().find(|resource| resource["resource"] == parent) else { continue };
        match parent["subresources"].as_array_mut() {
            Some(known) => known.push(part),
            None => parent["subresources"] = json!([part]),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::callouts::CallError;

    fn offer(group: &str, version: &str, priority: (i32, i32), resources: Option<Value>) -> Offer {
        let remote = Err(CallError("none".into()));
        let extension =
            Extension { name: String::new(), group: group.into(), version: version.into(), priority, is_available: true, remote };
        Offer { extension: Arc::new(extension), resources: resources.map(Arc::new) }
    }

    fn names(list: &Value, pointer: &str) -> Vec<String> {
        list.as_array().unwrap().iter().map(|group| group.pointer(pointer).unwrap().as_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn groups_are_placed_by_priority() {
        let merged =
            Merged(vec![offer("high", "v1", (17790, 1), None), offer("low", "v1", (10, 1), None), offer("apps", "v0", (1, 1), None)]);
        let local = json!({"groups": [{"name": "apps", "versions": [{"version": "v1"}]}, {"name": "batch", "versions": []}, {"name": "own.example.com"}]});
        let list = merged.groups(local);
        assert_eq!(names(&list["groups"], "/name"), ["apps", "high", "batch", "own.example.com", "low"]);
        assert_eq!(names(&list["groups"][0]["versions"], "/version"), ["v1", "v0"]);
        assert_eq!(merged.group("low", None).unwrap()["preferredVersion"]["groupVersion"], "low/v1");
        assert_eq!(merged.group("none", None), None);
    }

    #[test]
    fn who_does_not_answer_is_stale() {
        let resources = json!({"resources": [
            {"name": "things", "singularName": "thing", "namespaced": true, "kind": "Thing", "verbs": ["get"], "shortNames": ["t"]},
            {"name": "things/status", "singularName": "", "namespaced": true, "kind": "Thing", "verbs": ["get"]}]});
        let merged = Merged(vec![offer("a.b", "v1", (100, 9), Some(resources)), offer("c.d", "v1", (100, 9), None)]);
        let list = merged.aggregated(json!({"items": []}));
        assert_eq!(names(&list["items"], "/metadata/name"), ["a.b", "c.d"]);
        let thing = &list["items"][0]["versions"][0]["resources"][0];
        assert_eq!(
            (&thing["responseKind"], &thing["scope"]),
            (&json!({"group": "a.b", "version": "v1", "kind": "Thing"}), &json!("Namespaced"))
        );
        assert_eq!(thing["subresources"][0]["subresource"], "status");
        assert_eq!(list["items"][1]["versions"][0], json!({"version": "v1", "freshness": "Stale"}));
    }

    #[test]
    fn offers_are_ordered_among_themselves() {
        let offers = [("a", "v1", (20, 5)), ("a", "v1beta1", (5, 10)), ("a", "v2", (5, 5)), ("b", "v1", (10, 1)), ("c", "v1", (30, 1))];
        let list =
            Merged(offers.map(|(group, version, priority)| offer(group, version, priority, None)).into()).groups(json!({"groups": []}));
        assert_eq!(names(&list["groups"], "/name"), ["c", "a", "b"]);
        assert_eq!(names(&list["groups"][1]["versions"], "/version"), ["v1beta1", "v2", "v1"]);
        assert_eq!(list["groups"][1]["preferredVersion"]["version"], "v1beta1");
    }
}
