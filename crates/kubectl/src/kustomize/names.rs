//! Updates references to resources whose name or namespace has changed.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::config::NameReference;
use super::order;
use super::resource::{Gvk, History, Id, Resource, string};

/// The identities of a resource, which stay readable while the resources change.
struct Entry<'a> {
    id: Id<'a>,
    previous: Vec<Id<'a>>,
    resource: &'a Resource,
}

impl Entry<'_> {
    fn original(&self) -> Id<'_> {
        self.previous.first().copied().unwrap_or(self.id)
    }

    /// A RoleBinding also sees the namespaces of its subjects.
    fn can_see(&self, other: Id<'_>) -> bool {
        let is_there = |subject: &Value| subject["kind"] == "ServiceAccount" && subject["namespace"] == other.namespace;
        self.is_near(other)
            || self.id.gvk.kind == "RoleBinding" && self.resource.object["subjects"].as_array().is_some_and(|all| all.iter().any(is_there))
    }

    fn is_near(&self, other: Id<'_>) -> bool {
        self.id.is_cluster_scoped || other.is_cluster_scoped || self.id.scope() == other.scope()
    }
}

pub fn follow(resources: &mut [Resource], references: &[NameReference]) -> Result<()> {
    let mut references: Vec<_> = references.iter().collect();
    references.sort_by_cached_key(|reference| order::rank(reference.gvk()));
    let summaries: Vec<_> = resources.iter().map(summary).collect();
    let all: Vec<_> =
        summaries.iter().map(|resource| Entry { id: resource.id(), previous: resource.previous_ids().collect(), resource }).collect();
    for (resource, referrer) in resources.iter_mut().zip(&all) {
        let role = &referrer.resource.object["roleRef"];
        let role = role["apiGroup"].as_str().map(|group| Gvk { group, version: "", kind: string(&role["kind"]) });
        for reference in &references {
            for spec in reference.field_specs.iter().filter(|spec| spec.gvk().selects(referrer.original().gvk)) {
                let kinds = [reference.gvk()].into_iter().chain(role.filter(|_| spec.path.ends_with("roleRef/name"))).collect();
                let lookup = Lookup { all: &all, referrer, kinds };
                spec.update(resource, &mut |field| lookup.update(field))?;
            }
        }
    }
    Ok(())
}

fn summary(resource: &Resource) -> Resource {
    let (id, object) = (resource.id(), &resource.object);
    let object = json!({
        "apiVersion": object["apiVersion"], "kind": id.gvk.kind, "metadata": {"name": id.name, "namespace": id.namespace},
        "roleRef": object["roleRef"], "subjects": object["subjects"],
    });
    Resource { history: resource.history.clone(), has_cluster_schema: resource.has_cluster_schema, ..Resource::new(object) }
}

struct Lookup<'a> {
    all: &'a [Entry<'a>],
    referrer: &'a Entry<'a>,
    /// The target must match each of them.
    kinds: Vec<Gvk<'a>>,
}

impl<'a> Lookup<'a> {
    /// A reference is a name, a mapping with a name and a namespace, or a list of either.
    fn update(&self, field: &mut Value) -> Result<()> {
        if let Value::Array(items) = field {
            return items.iter_mut().try_for_each(|item| self.update(item));
        }
        let found = self.candidates(string(field.get("name").unwrap_or(field)), field["namespace"].as_str());
        let Some(Id { name, namespace, .. }) = found.first().map(|entry| entry.id) else { return Ok(()) };
        let agree = found.iter().all(|other| other.id.name == name && (field.is_string() || other.id.namespace == namespace));
        ensure!(agree, "found multiple possible referrals: {}", found.iter().map(|one| one.id.to_string()).collect::<Vec<_>>().join(", "));
        match field {
            Value::Object(fields) => {
                fields.insert("name".into(), name.into());
                fields.extend((!namespace.is_empty()).then(|| ("namespace".into(), namespace.into())));
            }
            _ => *field = name.into(),
        }
        Ok(())
    }

    fn candidates(&self, name: &str, namespace: Option<&str>) -> Vec<&'a Entry<'a>> {
        let visible = || self.all.iter().filter(|entry| self.referrer.can_see(entry.id));
        let mut found: Vec<_> = visible().filter(|entry| entry.previous.iter().any(|id| id.name == name)).collect();
        found.retain(|entry| {
            self.kinds.iter().all(|kind| entry.previous.iter().any(|id| kind.selects(id.gvk)))
                && (self.referrer.is_near(entry.id) || entry.id.gvk.kind == "ServiceAccount")
        });
        if let Some(namespace) = namespace {
            let is_original = visible().any(|entry| entry.original().scope() == namespace);
            found.retain(|entry| namespace == if is_original { entry.original().scope() } else { entry.id.scope() });
        }
        // If overlays include one base several times, a reference means the copy from its own overlay.
        for is_strict in [false, true] {
            if found.len() > 1 {
                found.retain(|entry| share_affixes(&entry.resource.history, &self.referrer.resource.history, is_strict));
            }
        }
        found
    }
}

/// Whether the outermost prefixes and suffixes agree. Unless strict, having none agrees with any.
fn share_affixes(a: &History, b: &History, is_strict: bool) -> bool {
    let agree = |a: &[String], b: &[String]| (a.ends_with(b) || b.ends_with(a)) && (!is_strict || a.is_empty() == b.is_empty());
    agree(&a.prefixes, &b.prefixes) && agree(&a.suffixes, &b.suffixes)
}
