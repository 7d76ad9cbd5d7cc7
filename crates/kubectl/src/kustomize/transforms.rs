//! What a kustomization does to all its resources: namespace, names, labels, annotations, images, replicas.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use regex::Regex;
use serde_json::{Value, json};

use super::fields::{FieldSpec, Image, Labels, Replicas};
use super::resource::{Resource, visit};

/// Kinds whose names are not the user's to choose.
const FIXED_NAMES: &[&str] = &["APIService", "CustomResourceDefinition", "Namespace"];
const SCALED: &[&str] = &["Deployment", "StatefulSet", "ReplicaSet", "ReplicationController"];
/// Where pods are described.
const TEMPLATES: &[(&str, &str)] = &[
    ("CronJob", "spec/jobTemplate"),
    ("CronJob", "spec/jobTemplate/spec/template"),
    ("DaemonSet", "spec/template"),
    ("Deployment", "spec/template"),
    ("Job", "spec/template"),
    ("ReplicaSet", "spec/template"),
    ("ReplicationController", "spec/template"),
    ("StatefulSet", "spec/template"),
];
/// Where pods are selected, and whether a selector is made where there is none.
const SELECTORS: &[(&str, &str, bool)] = &[
    ("CronJob", "spec/jobTemplate/spec/selector/matchLabels", false),
    ("DaemonSet", "spec/selector/matchLabels", true),
    ("Deployment", "spec/selector/matchLabels", true),
    ("Job", "spec/selector/matchLabels", false),
    ("NetworkPolicy", "spec/egress/to/podSelector/matchLabels", false),
    ("NetworkPolicy", "spec/ingress/from/podSelector/matchLabels", false),
    ("NetworkPolicy", "spec/podSelector/matchLabels", false),
    ("PodDisruptionBudget", "spec/selector/matchLabels", false),
    ("ReplicaSet", "spec/selector/matchLabels", true),
    ("ReplicationController", "spec/selector", true),
    ("Service", "spec/selector", true),
    ("StatefulSet", "spec/selector/matchLabels", true),
];
/// Below a pod's spec, in Deployments and StatefulSets.
const AFFINITIES: &[&str] = &[
    "affinity/podAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels",
    "affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels",
    "affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels",
    "affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels",
    "topologySpreadConstraints/labelSelector/matchLabels",
];

pub fn namespace(resources: &mut [Resource], namespace: &str) -> Result<()> {
    for resource in resources.iter_mut() {
        match resource.kind() {
            "Namespace" => resource.object["metadata"]["name"] = namespace.into(),
            _ if resource.is_namespaced() => resource.object["metadata"]["namespace"] = namespace.into(),
            "APIService" => visit(&mut resource.object, "spec/service", false, &mut |service| {
                if service.is_object() {
                    service["namespace"] = namespace.into();
                }
            }),
            "CustomResourceDefinition" => {
                visit(&mut resource.object, "spec/conversion/webhook/clientConfig/service/namespace", false, &mut |place| {
                    *place = namespace.into()
                });
            }
            _ => {}
        }
        if matches!(resource.kind(), "RoleBinding" | "ClusterRoleBinding") {
            // Each namespace has a service account of this name; others are found by their resources.
            visit(&mut resource.object, "subjects", false, &mut |subject| {
                if subject["kind"] == "ServiceAccount" && subject["name"] == "default" {
                    subject["namespace"] = namespace.into();
                }
            });
        }
        resource.note();
    }
    // Of two with one name, the cluster would only keep the last.
    match resources.iter().enumerate().find(|(at, resource)| resources[..*at].iter().any(|known| known.is(resource))) {
        Some((_, resource)) => Err(anyhow!("namespace transformation produces ID conflict: {}", resource.id())),
        None => Ok(()),
    }
}

pub fn affixes(resources: &mut [Resource], prefix: &str, suffix: &str) {
    for resource in resources.iter_mut().filter(|resource| !FIXED_NAMES.contains(&resource.kind())) {
        resource.rename(format!("{prefix}{}{suffix}", resource.name()));
    }
}

/// The resource's kind for the tables above; none where another group only has a kind of that name. Upstream does not look so closely at the others.
fn listed_kind(resource: &Resource) -> String {
    let group = match resource.kind() {
        "StatefulSet" => "apps",
        "Job" | "CronJob" => "batch",
        "NetworkPolicy" => "networking.k8s.io",
        "PodDisruptionBudget" => "policy",
        _ => resource.group(),
    };
    if group == resource.group() { resource.kind().to_owned() } else { String::new() }
}

fn add(map: &mut Value, pairs: &BTreeMap<String, String>) {
    if !map.is_object() {
        *map = json!({});
    }
    pairs.iter().for_each(|(key, value)| map[key] = value.clone().into());
}

pub fn labels(resources: &mut [Resource], labels: &Labels) {
    let pairs = &labels.pairs;
    let mut set = |map: &mut Value| add(map, pairs);
    for resource in resources {
        let kind = listed_kind(resource);
        let fields: Vec<_> = labels.fields.iter().filter(|field| is_for(field, resource.text("apiVersion"), resource.kind())).collect();
        let object = &mut resource.object;
        visit(object, "metadata/labels", true, &mut set);
        if labels.include_selectors || labels.include_templates {
            for (_, path) in TEMPLATES.iter().filter(|(known, _)| *known == kind) {
                visit(object, &format!("{path}/metadata/labels"), true, &mut set);
            }
            if kind == "StatefulSet" {
                visit(object, "spec/volumeClaimTemplates", false, &mut |claim| visit(claim, "metadata/labels", true, &mut set));
            }
        }
        if labels.include_selectors {
            for (_, path, create) in SELECTORS.iter().filter(|(known, ..)| *known == kind) {
                visit(object, path, *create, &mut set);
            }
            if matches!(kind.as_str(), "Deployment" | "StatefulSet") {
                AFFINITIES.iter().for_each(|path| visit(object, &format!("spec/template/spec/{path}"), false, &mut set));
            }
        }
        for FieldSpec { path, create, .. } in fields {
            visit(object, path, *create, &mut set);
        }
    }
}

fn is_for(field: &FieldSpec, api_version: &str, kind: &str) -> bool {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let fits = |wanted: &str, known: &str| wanted.is_empty() || wanted == known;
    fits(&field.group, group) && fits(&field.version, version) && fits(&field.kind, kind)
}

pub fn annotations(resources: &mut [Resource], pairs: &BTreeMap<String, String>) {
    for resource in resources {
        let kind = if resource.kind() == "StatefulSet" { "StatefulSet".to_owned() } else { listed_kind(resource) };
        visit(&mut resource.object, "metadata/annotations", true, &mut |map| add(map, pairs));
        for (_, path) in TEMPLATES.iter().filter(|(known, _)| *known == kind) {
            visit(&mut resource.object, &format!("{path}/metadata/annotations"), true, &mut |map| add(map, pairs));
        }
    }
}

pub fn replicas(resources: &mut [Resource], replicas: &Replicas) -> Result<()> {
    let is_named =
        |resource: &&mut Resource| SCALED.contains(&resource.kind()) && resource.names.iter().any(|(_, name)| *name == replicas.name);
    let mut is_found = false;
    for resource in resources.iter_mut().filter(is_named) {
        visit(&mut resource.object, "spec/replicas", true, &mut |count| *count = replicas.count.into());
        is_found = true;
    }
    if is_found {
        return Ok(());
    }
    let kinds: Vec<String> = SCALED.iter().map(|kind| format!("{kind}.[noVer].[noGrp]")).collect();
    Err(anyhow!("resource with name {} does not match a config with the following GVK [{}]", replicas.name, kinds.join(" ")))
}

/// Changes the image wherever containers are described, in custom resources too.
pub fn images(resources: &mut [Resource], image: &Image) {
    let Some(pattern) = pattern(image) else { return };
    let mut change = |known: &mut Value| {
        if let Some(text) = known.as_str().filter(|text| pattern.is_match(text)) {
            *known = changed(text, image).into();
        }
    };
    for resource in resources.iter_mut().filter(|resource| resource.kind() != "CustomResourceDefinition") {
        containers(&mut resource.object, &mut change);
        for path in ["spec/volumes/image/reference", "spec/template/spec/volumes/image/reference"] {
            visit(&mut resource.object, path, false, &mut change);
        }
    }
}

/// The name is a regular expression, which may have a tag as well.
fn pattern(image: &Image) -> Option<Regex> {
    Regex::new(&format!("^(?:{})(:[^/@]*)?(@.*)?$", image.name)).ok()
}

fn containers(value: &mut Value, change: &mut dyn FnMut(&mut Value)) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                if matches!(key.as_str(), "containers" | "initContainers") && value.is_array() {
                    visit(value, "image", false, change);
                }
                containers(value, change);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| containers(item, change)),
        _ => {}
    }
}

/// The new reference for one to the image that is meant.
fn changed(known: &str, image: &Image) -> String {
    let (rest, digest) = known.split_once('@').map_or((known, ""), |(rest, digest)| (rest, digest));
    // A colon before the last slash parts a host from its port.
    let colon = rest.rfind(':').filter(|at| !rest[*at..].contains('/'));
    let (name, tag) = colon.map_or((rest, ""), |at| (&rest[..at], &rest[at + 1..]));
    let name = if image.new_name.is_empty() { name } else { &image.new_name };
    let (tag, digest) = match (image.new_tag.as_str(), image.digest.as_str()) {
        ("", "") if image.tag_suffix.is_empty() => (tag.to_owned(), digest),
        ("", "") => (format!("{tag}{}", image.tag_suffix), ""),
        (tag, digest) => (tag.to_owned(), digest),
    };
    let with = |mark: &str, text: &str| if text.is_empty() { String::new() } else { format!("{mark}{text}") };
    format!("{name}{}{}", with(":", &tag), with("@", digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_to_images() {
        let image = |new_name: &str, new_tag: &str, digest: &str| Image {
            name: "h:5000/a".into(),
            new_name: new_name.into(),
            new_tag: new_tag.into(),
            digest: digest.into(),
            ..Image::default()
        };
        for (known, image, wanted) in [
            ("h:5000/a:1", image("", "2", ""), Some("h:5000/a:2")),
            ("h:5000/a", image("b", "", ""), Some("b")),
            ("h:5000/a:1@sha256:0", image("b", "", ""), Some("b:1@sha256:0")),
            ("h:5000/a:1", image("", "", "sha256:1"), Some("h:5000/a@sha256:1")),
            ("h:5000/a@sha256:1", image("", "2", ""), Some("h:5000/a:2")),
            ("h:5000/ab", image("b", "", ""), None),
        ] {
            assert_eq!(pattern(&image).unwrap().is_match(known).then(|| changed(known, &image)).as_deref(), wanted, "{known}");
        }
    }
}
