//! Which pods an affinity term or a spread constraint speaks of: by namespace and by labels.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::core::v1::{Namespace, PodAffinityTerm};
use api::meta::v1::LabelSelector;
use api::selector::{Requirement, Selector};
use client::labels::SelectorIndex;

use super::pod::PodInfo;

/// In an index, the namespace of selections that span several.
pub const ANY_NAMESPACE: &str = "";

/// The labels of namespaces, for terms that choose namespaces by them.
#[derive(Default)]
pub struct Namespaces(HashMap<String, BTreeMap<String, String>>);

impl Namespaces {
    /// False when the labels are as before.
    pub fn set(&mut self, namespace: &Namespace) -> bool {
        let labels = namespace.metadata.labels.clone().unwrap_or_default();
        let old = self.0.insert(namespace.metadata.name.clone().unwrap_or_default(), labels.clone());
        old.as_ref() != Some(&labels)
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    fn labels(&self, name: &str) -> Option<&BTreeMap<String, String>> {
        self.0.get(name)
    }
}

/// One condition: the pod is in one of the namespaces and has the labels.
#[derive(Clone, Debug)]
struct Part {
    namespaces: BTreeSet<String>,
    /// Pods of namespaces with such labels, too.
    namespace_labels: Option<Selector>,
    labels: Selector,
}

/// Pods that fulfil every part.
#[derive(Debug)]
pub struct Selection {
    parts: Vec<Part>,
    /// Pods that are being deleted are left out.
    living: bool,
    /// The same text for the same pods.
    key: String,
}

/// What cannot be read selects nothing. The API server refuses such a selector, so it is not met.
fn readable(selector: Option<&LabelSelector>) -> Selector {
    let Some(selector) = selector else { return Selector::nothing() };
    Selector::from_label_selector(selector).unwrap_or_else(|error| {
        tracing::warn!(%error, "a label selector cannot be read and selects nothing");
        Selector::nothing()
    })
}

fn text(selector: &Selector) -> String {
    if selector.requirements().is_empty() && !selector.is_everything() { "-".into() } else { selector.to_string() }
}

impl Selection {
    fn new(parts: Vec<Part>, living: bool) -> Self {
        let mut key = String::from(if living { "living" } else { "all" });
        for part in &parts {
            let namespaces = part.namespaces.iter().map(String::as_str).collect::<Vec<_>>().join(",");
            let selected = part.namespace_labels.as_ref().map(text).unwrap_or_else(|| "-".into());
            key.push_str(&format!("|{namespaces}|{selected}|{}", text(&part.labels)));
        }
        Self { parts, living, key }
    }

    /// The pods of an affinity term that a pod in `namespace` has.
    pub fn of_term(namespace: &str, term: &PodAffinityTerm) -> Self {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(namespace.to_owned());
        }
        let namespace_labels = term.namespace_selector.as_ref().map(|selector| readable(Some(selector)));
        Self::new(vec![Part { namespaces, namespace_labels, labels: readable(term.label_selector.as_ref()) }], false)
    }

    /// The pods of a spread constraint, which are those of one namespace that nobody deletes.
    pub fn living(namespace: &str, selector: Option<&LabelSelector>) -> Self {
        let part = Part { namespaces: BTreeSet::from([namespace.to_owned()]), namespace_labels: None, labels: readable(selector) };
        Self::new(vec![part], true)
    }

    /// The pods that all of these speak of.
    pub fn common<'a>(selections: impl Iterator<Item = &'a Self>) -> Self {
        Self::new(selections.flat_map(|selection| selection.parts.iter().cloned()).collect(), false)
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn reads_namespaces(&self) -> bool {
        self.parts.iter().any(|part| part.namespace_labels.is_some())
    }

    pub fn includes(&self, pod: &PodInfo, namespaces: &Namespaces) -> bool {
        self.holds(pod, |selector| selector.matches_opt(namespaces.labels(&pod.key.namespace)))
    }

    /// As `includes` where nobody knows the labels of namespaces: when in doubt, true.
    pub fn may_include(&self, pod: &PodInfo) -> bool {
        self.holds(pod, |_| true)
    }

    fn holds(&self, pod: &PodInfo, namespace: impl Fn(&Selector) -> bool) -> bool {
        !(self.living && pod.is_terminating())
            && self.parts.iter().all(|part| {
                part.labels.matches_opt(pod.labels())
                    && (part.namespaces.contains(&pod.key.namespace) || part.namespace_labels.as_ref().is_some_and(&namespace))
            })
    }

    /// A namespace and label requirements that every selected pod has, for indexes.
    pub fn scope(&self) -> (&str, &[Requirement]) {
        let Some(part) = self.parts.first() else { return (ANY_NAMESPACE, &[]) };
        let only = part.namespaces.first().filter(|_| part.namespaces.len() == 1 && part.namespace_labels.is_none());
        (only.map_or(ANY_NAMESPACE, String::as_str), part.labels.requirements())
    }
}

/// Things that each belong to a selection, found by a pod without a look at all of them.
pub struct BySelection<T> {
    entries: Vec<Option<(Arc<Selection>, T)>>,
    free: Vec<u32>,
    ids: HashMap<String, u32>,
    index: SelectorIndex<u32>,
}

impl<T> Default for BySelection<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), free: Vec::new(), ids: HashMap::new(), index: SelectorIndex::default() }
    }
}

impl<T> BySelection<T> {
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub fn id(&self, key: &str) -> Option<u32> {
        self.ids.get(key).copied()
    }

    pub fn get(&self, id: u32) -> Option<&T> {
        self.entries[id as usize].as_ref().map(|(_, value)| value)
    }

    pub fn get_mut(&mut self, id: u32) -> Option<&mut T> {
        self.entries[id as usize].as_mut().map(|(_, value)| value)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().flatten().map(|(_, value)| value)
    }

    /// `key` is new.
    pub fn insert(&mut self, key: &str, selection: &Arc<Selection>, value: T) -> u32 {
        let entry = Some((selection.clone(), value));
        let id = match self.free.pop() {
            Some(id) => {
                self.entries[id as usize] = entry;
                id
            }
            None => {
                self.entries.push(entry);
                self.entries.len() as u32 - 1
            }
        };
        self.ids.insert(key.to_owned(), id);
        let (namespace, requirements) = selection.scope();
        self.index.insert(id, namespace, requirements);
        id
    }

    pub fn remove(&mut self, key: &str) {
        let Some(id) = self.ids.remove(key) else { return };
        self.entries[id as usize] = None;
        self.free.push(id);
        self.index.remove(&id);
    }

    /// Removes what `keep` does not want, by key.
    pub fn retain(&mut self, keep: impl Fn(&Selection, &T) -> bool) {
        let entries = &self.entries;
        let leaves = |id: &u32| entries[*id as usize].as_ref().is_some_and(|(selection, value)| !keep(selection, value));
        let gone: Vec<String> = self.ids.iter().filter(|(_, id)| leaves(id)).map(|(key, _)| key.clone()).collect();
        gone.iter().for_each(|key| self.remove(key));
    }

    fn candidates(&self, pod: &PodInfo) -> Vec<u32> {
        let mut ids = self.index.candidates(&pod.key.namespace, pod.labels());
        if pod.key.namespace != ANY_NAMESPACE {
            ids.extend(self.index.candidates(ANY_NAMESPACE, pod.labels()));
        }
        ids
    }

    /// Every entry whose selection includes the pod.
    pub fn of_pod(&self, pod: &PodInfo, namespaces: &Namespaces) -> impl Iterator<Item = &T> {
        let entries = self.candidates(pod).into_iter().filter_map(move |id| self.entries[id as usize].as_ref());
        entries.filter(move |(selection, _)| selection.includes(pod, namespaces)).map(|(_, value)| value)
    }

    pub fn change_of_pod(&mut self, pod: &PodInfo, namespaces: &Namespaces, mut change: impl FnMut(&mut T)) {
        for id in self.candidates(pod) {
            if let Some((selection, value)) = &mut self.entries[id as usize]
                && selection.includes(pod, namespaces)
            {
                change(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(namespace: &str, labels: Value) -> PodInfo {
        let pod =
            json!({ "metadata": { "name": "p", "namespace": namespace, "uid": "p", "labels": labels }, "spec": { "containers": [] } });
        PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap()))
    }

    fn check(term: Value, pod: &PodInfo, wanted: bool) {
        let mut namespaces = Namespaces::default();
        namespaces.set(&serde_json::from_value(json!({ "metadata": { "name": "blue", "labels": { "team": "blue" } } })).unwrap());
        let selection = Arc::new(Selection::of_term("home", &serde_json::from_value(term.clone()).unwrap()));
        assert_eq!(selection.includes(pod, &namespaces), wanted, "{term}");
        let mut index = BySelection::default();
        index.insert("key", &selection, 1);
        assert_eq!(index.of_pod(pod, &namespaces).count(), usize::from(wanted), "{term}: the index agrees");
        index.remove("key");
        assert!(index.is_empty());
    }

    #[test]
    fn namespaces_and_labels() {
        let selector = json!({ "matchLabels": { "app": "db" } });
        let term = |extra: Value| {
            let mut term = json!({ "topologyKey": "zone", "labelSelector": selector });
            term.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
            term
        };
        let db = json!({ "app": "db" });
        check(term(json!({})), &pod("home", db.clone()), true);
        check(term(json!({})), &pod("home", json!({ "app": "web" })), false);
        check(term(json!({})), &pod("away", db.clone()), false);
        check(term(json!({ "namespaces": ["away"] })), &pod("away", db.clone()), true);
        check(term(json!({ "namespaces": ["away"] })), &pod("home", db.clone()), false);
        check(term(json!({ "namespaceSelector": {} })), &pod("away", db.clone()), true);
        check(term(json!({ "namespaceSelector": { "matchLabels": { "team": "blue" } } })), &pod("blue", db.clone()), true);
        check(term(json!({ "namespaceSelector": { "matchLabels": { "team": "blue" } } })), &pod("home", db.clone()), false);
        check(term(json!({ "labelSelector": null })), &pod("home", db.clone()), false);
        check(term(json!({ "labelSelector": {} })), &pod("home", db), true);
        check(
            term(json!({ "labelSelector": { "matchExpressions": [{ "key": "app", "operator": "Exists" }] } })),
            &pod("home", json!({})),
            false,
        );
    }
}
