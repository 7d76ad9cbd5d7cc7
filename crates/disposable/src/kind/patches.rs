//! Applies `kubeadmConfigPatches` to empty documents, so that the result is exactly what the user asks for.

use serde_json::{Map, Value, json};

use super::config::JsonPatch;
use super::findings::Findings;

/// kind skips a patch for another version than it generates, which has been one of these since Kubernetes 1.23.
const VERSIONS: [&str; 5] =
    ["", "kubeadm.k8s.io/v1beta3", "kubeadm.k8s.io/v1beta4", "kubelet.config.k8s.io/v1beta1", "kubeproxy.config.k8s.io/v1alpha1"];

/// By kind, with the containers that a JSON patch may add to. Flags are always a map.
pub fn empty_documents() -> Value {
    let node = json!({ "nodeRegistration": { "kubeletExtraArgs": {} } });
    let component = json!({ "extraArgs": {} });
    json!({
        "ClusterConfiguration": {
            "apiServer": { "certSANs": [], "extraArgs": {} }, "controllerManager": component, "scheduler": component, "networking": {},
        },
        "InitConfiguration": node, "JoinConfiguration": node, "KubeletConfiguration": {}, "KubeProxyConfiguration": {},
    })
}

/// `unused`: the kinds that kubeadm does not read on this node.
pub fn apply(documents: &mut Value, field: &str, merges: &[String], operations: &[JsonPatch], unused: &[&str], findings: &mut Findings) {
    for (index, text) in merges.iter().enumerate() {
        let field = format!("{field}[{index}]");
        let parsed = findings.check(&field, yaml::documents(text, yaml::Dialect::Object)).unwrap_or_default();
        for mut patch in parsed.into_iter().map(|document| document.value).filter(|patch| !patch.is_null()) {
            let [kind, version, _] = ["/kind", "/apiVersion", "/metadata"].map(|pointer| text_of(&take(&mut patch, pointer)));
            if let Some(document) = target(documents, &field, (&kind, &version), unused, findings) {
                normalize_flags(&mut patch);
                if let (Some(Value::Array(new)), Value::Array(known)) =
                    (patch.pointer_mut("/apiServer/certSANs"), &document["apiServer"]["certSANs"])
                {
                    new.extend(known.iter().cloned());
                }
                json_patch::merge(document, &patch);
            }
        }
    }
    for (index, patch) in operations.iter().enumerate() {
        let (field, version) = (format!("{field}JSON6902[{index}]"), format!("{}/{}", patch.group, patch.version));
        let Some(document) = target(documents, &field, (&patch.kind, version.trim_matches('/')), unused, findings) else { continue };
        findings.check(&field, apply_operations(document, &patch.patch));
    }
}

fn target<'a>(
    documents: &'a mut Value,
    field: &str,
    (kind, version): (&str, &str),
    unused: &[&str],
    findings: &mut Findings,
) -> Option<&'a mut Value> {
    let reason = match documents.get_mut(kind) {
        None => format!("no document has the kind {kind:?}"),
        Some(_) if !VERSIONS.contains(&version) => format!("{version} is not a current apiVersion"),
        Some(_) if unused.contains(&kind) => format!("this node does not use {kind}"),
        document => return document,
    };
    findings.warn(field, format!("has no effect, as in kind: {reason}"));
    None
}

fn apply_operations(document: &mut Value, text: &str) -> anyhow::Result<()> {
    let json_patch::Patch(operations) = serde_json::from_value(yaml::object(text)?)?;
    for operation in operations {
        json_patch::patch(document, &[operation])?;
        normalize_flags(document);
    }
    anyhow::ensure!(document.is_object(), "the result is not an object");
    Ok(())
}

/// v1beta4 has lists of `{name, value}`, in which a flag may repeat. A JSON patch that appends to such a list leaves the key `-`.
fn normalize_flags(value: &mut Value) {
    for (key, child) in value.as_object_mut().into_iter().flatten() {
        let (mut flags, items) = match (key.as_str(), &mut *child) {
            ("extraArgs" | "kubeletExtraArgs", Value::Array(items)) => (Map::new(), std::mem::take(items)),
            ("extraArgs" | "kubeletExtraArgs", Value::Object(flags)) => {
                let appended = Vec::from_iter(flags.remove("-"));
                (std::mem::take(flags), appended)
            }
            _ => {
                normalize_flags(child);
                continue;
            }
        };
        for item in items {
            let values = flags.entry(text_of(item.get("name").unwrap_or(&item))).or_insert(Value::Null);
            *values = items_of(values.take()).into_iter().chain([item["value"].clone()]).collect();
        }
        *child = flags.into();
    }
}

/// Removes a field. Null if there is none.
pub fn take(document: &mut Value, pointer: &str) -> Value {
    pointer.rsplit_once('/').and_then(|(parent, key)| document.pointer_mut(parent)?.as_object_mut()?.remove(key)).unwrap_or_default()
}

pub fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub fn items_of(value: Value) -> Vec<Value> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items,
        other => vec![other],
    }
}

/// The paths of the fields that have a value.
pub fn leaves(path: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) => fields.iter().flat_map(|(key, value)| leaves(&format!("{path}.{key}"), value)).collect(),
        Value::Null => Vec::new(),
        Value::Array(items) if items.is_empty() => Vec::new(),
        _ => vec![path.to_owned()],
    }
}
