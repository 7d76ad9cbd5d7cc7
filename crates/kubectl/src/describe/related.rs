//! What a description shows besides the object itself.

use anyhow::Result;
use http::StatusCode;
use serde_json::{Value, json};

use super::page::instant;
use crate::failure::Refused;
use crate::fields::{Fields, controller, selector};
use crate::resources::{Resource, encoded};
use crate::session::Session;

/// Where related objects come from.
pub struct Cluster<'a> {
    pub session: &'a Session,
    /// How many objects an answer may hold; 0 for all.
    pub chunk: i64,
}

impl Cluster<'_> {
    /// All objects of a path, chunk by chunk.
    pub async fn list(&self, path: &str, query: &[(&str, &str)]) -> Result<Vec<Value>> {
        let query: String = query.iter().map(|(name, value)| format!("&{name}={}", encoded(value))).collect();
        let (mut items, mut next) = (Vec::new(), String::new());
        loop {
            let mut answer = self.session.get(&format!("{path}?limit={}{query}{next}", self.chunk)).await?;
            if let Some(Value::Array(more)) = answer.get_mut("items").map(Value::take) {
                items.extend(more);
            }
            match answer.text("metadata.continue") {
                "" => return Ok(items),
                token => next = format!("&continue={}", encoded(token)),
            }
        }
    }

    /// The same object as another version of its group has it.
    pub async fn in_version(&self, resource: &Resource, version: &str, object: &Value) -> Result<Value> {
        let resource = Resource { version: version.to_owned(), ..resource.clone() };
        self.session.get(&resource.object_path(object.text("metadata.namespace"), object.text("metadata.name"))).await
    }

    async fn pods(&self, object: &Value, query: &[(&str, &str)]) -> Result<Vec<Value>> {
        self.list(&format!("/api/v1/namespaces/{}/pods", object.text("metadata.namespace")), query).await
    }

    async fn slices_of(&self, namespace: &str, service: &str) -> Result<Vec<Value>> {
        let path = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices");
        self.list(&path, &[("labelSelector", &format!("kubernetes.io/service-name={service}"))]).await
    }
}

fn refused_as(error: &anyhow::Error, code: StatusCode) -> bool {
    error.downcast_ref::<Refused>().is_some_and(|Refused(status)| status.code == code.as_u16())
}

/// How many pods of a controller are in which phase.
pub async fn counts(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let labels = match object.text("kind") {
        "ReplicationController" => selector(&json!({ "matchLabels": object.at("spec.selector") }))?,
        _ => selector(object.at("spec.selector"))?,
    };
    let pods = cluster.pods(object, &[("labelSelector", &labels)]).await?;
    let own = |pod: &&Value| controller(pod).is_some_and(|owner| owner["uid"] == object["metadata"]["uid"]);
    let mut counts = json!({ "Running": 0, "Pending": 0, "Succeeded": 0, "Failed": 0 });
    for pod in pods.iter().filter(own) {
        if let Some(count) = counts.get_mut(pod.text("status.phase")) {
            *count = (count.as_i64().unwrap_or_default() + 1).into();
        }
    }
    Ok(counts)
}

pub async fn counts_or_why_not(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    Ok(counts(cluster, object).await.unwrap_or_else(|error| json!({ "error": error.to_string() })))
}

/// A deployment's replica sets, the one of its present template apart.
pub async fn replica_sets(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let path = format!("/apis/apps/v1/namespaces/{}/replicasets", object.text("metadata.namespace"));
    let mut sets = cluster.list(&path, &[("labelSelector", &selector(object.at("spec.selector"))?)]).await.unwrap_or_default();
    sets.retain(|set| controller(set).is_some_and(|owner| owner["uid"] == object["metadata"]["uid"]));
    sets.sort_by_cached_key(|set| (instant(set.at("metadata.creationTimestamp")), set.text("metadata.name").to_owned()));
    let present = sets.iter().position(|set| template(set) == template(object)).map(|index| sets.remove(index));
    Ok(json!({ "old": sets, "new": Vec::from_iter(present) }))
}

/// What a deployment asks of its pods, without the label that tells its replica sets apart.
fn template(object: &Value) -> Value {
    let mut template = object.at("spec.template").clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove("pod-template-hash");
    }
    template
}

/// Those of a service, or why they are not known.
pub async fn slices(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let slices = cluster.slices_of(object.text("metadata.namespace"), object.text("metadata.name")).await;
    Ok(slices.map_or_else(|error| json!({ "error": error.to_string() }), Value::from))
}

/// The services behind an ingress by their names, each with its slices, or why they are not known.
pub async fn backends(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let namespace = object.text("metadata.namespace");
    let rules = object.list("spec.rules").iter().flat_map(|rule| rule.list("http.paths"));
    let backends = rules.map(|path| path.at("backend")).chain([object.at("spec.defaultBackend")]);
    let mut found = json!({});
    for name in backends.map(|backend| backend.text("service.name")).filter(|name| !name.is_empty()) {
        if found.has(name) {
            continue;
        }
        let path = format!("/api/v1/namespaces/{namespace}/services/{name}");
        let both = async {
            anyhow::Ok(json!({ "slices": cluster.slices_of(namespace, name).await?, "service": cluster.session.get(&path).await? }))
        };
        found[name] = both.await.unwrap_or_else(|error| json!({ "error": error.to_string() }));
    }
    Ok(found)
}

/// The names of the pods that use a claim, one for each volume of it, and of those that it was made for.
pub async fn users(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let name = object.text("metadata.name");
    let mut names = Vec::new();
    for pod in cluster.pods(object, &[]).await? {
        let volumes = pod.list("spec.volumes").iter().filter(|volume| volume.text("persistentVolumeClaim.claimName") == name).count();
        let is_owner = |owner: &Value| owner["kind"] == "Pod" && owner["uid"] == pod["metadata"]["uid"];
        let count = if object.list("metadata.ownerReferences").iter().any(is_owner) { volumes.max(1) } else { volumes };
        names.extend(std::iter::repeat_n(pod.text("metadata.name").to_owned(), count));
    }
    names.sort_unstable();
    Ok(names.into())
}

pub async fn of_namespace(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let mut found = json!({});
    for plural in ["resourcequotas", "limitranges"] {
        let path = format!("/api/v1/namespaces/{}/{plural}", object.text("metadata.name"));
        found[plural] = match cluster.list(&path, &[]).await {
            Ok(items) => items.into(),
            Err(error) if refused_as(&error, StatusCode::NOT_FOUND) => Value::Null,
            Err(error) => return Err(error),
        };
    }
    Ok(found)
}

/// A node's pods, where they may be seen, its lease and the devices that only it has.
pub async fn of_node(cluster: &Cluster<'_>, object: &Value) -> Result<Value> {
    let name = object.text("metadata.name");
    let running = format!("spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed");
    let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{name}");
    let own = format!("spec.nodeName={name}");
    let (running, own) = ([("fieldSelector", running.as_str())], [("fieldSelector", own.as_str())]);
    let (pods, slices, lease) = futures::join!(
        cluster.list("/api/v1/pods", &running),
        cluster.list("/apis/resource.k8s.io/v1/resourceslices", &own),
        cluster.session.get(&lease),
    );
    let pods = match pods {
        Ok(pods) => pods.into(),
        Err(error) if refused_as(&error, StatusCode::FORBIDDEN) => Value::Null,
        Err(error) => return Err(error),
    };
    let lease = lease.unwrap_or_else(|error| json!({ "error": error.to_string() }));
    Ok(json!({ "pods": pods, "slices": slices.unwrap_or_default(), "lease": lease }))
}
