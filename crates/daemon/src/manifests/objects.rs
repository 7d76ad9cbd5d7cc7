//! Applies and prunes objects of any kind, using API discovery.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use api::meta::v1::APIResource;
use client::api::found;
use client::{Api, Client, ResourceExt};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::prune::{self, DATA_KINDS, Observed, Verdict};

pub const FIELD_MANAGER: &str = "oxikube-addons";
/// Names the file that last applied an object.
pub const FILE_ANNOTATION: &str = "oxikube.io/addon";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Id {
    api_version: String,
    kind: String,
    /// Ignored for cluster-scoped kinds.
    namespace: String,
    name: String,
}

impl Id {
    pub fn of(object: &Value) -> Result<Self> {
        let text = |field: &str, value: &Value, slashes: usize| {
            let text = value.as_str().filter(|text| !text.is_empty()).with_context(|| format!("{field} is missing or not a string"))?;
            // These become parts of a URL.
            ensure!(text.matches('/').count() <= slashes && !text.contains(['%', '?', '#']), "invalid {field} {text:?}");
            Ok(text.to_owned())
        };
        let namespace = &object["metadata"]["namespace"];
        Ok(Self {
            api_version: text("apiVersion", &object["apiVersion"], 1)?,
            kind: text("kind", &object["kind"], 0)?,
            name: text("metadata.name", &object["metadata"]["name"], 0)?,
            namespace: if namespace.is_null() || namespace == "" { "default".into() } else { text("metadata.namespace", namespace, 0)? },
        })
    }

    /// Prerequisites come first. Webhooks come last, because they reject writes until their backends run.
    pub fn phase(&self) -> u8 {
        match self.kind.as_str() {
            "Namespace" | "CustomResourceDefinition" => 0,
            "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => 2,
            _ => 1,
        }
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {:?}", self.kind, self.name)
    }
}

/// Lives for one pass over the directory.
pub struct Applier {
    client: Client,
    /// By API version.
    discovered: BTreeMap<String, Vec<APIResource>>,
    observed: Observed,
    knows_data_owners: bool,
}

impl Applier {
    pub fn new(client: &Client, unloaded: Vec<String>) -> Self {
        Self {
            client: client.clone(),
            discovered: BTreeMap::new(),
            observed: Observed { unloaded, ..Observed::default() },
            knows_data_owners: false,
        }
    }

    /// The API of the object's kind, if it is served, and whether the kind is namespaced.
    async fn api(&mut self, id: &Id) -> Result<Option<(Api<DynamicObject>, bool)>> {
        let (group, version) = id.api_version.split_once('/').unwrap_or(("", &id.api_version));
        if !self.discovered.contains_key(&id.api_version) {
            let list = match group {
                "" => self.client.list_core_api_resources(version).await,
                _ => self.client.list_api_group_resources(&id.api_version).await,
            };
            let is_absent = matches!(&list, Err(kube::Error::Api(status)) if status.code == 404);
            self.discovered.insert(id.api_version.clone(), if is_absent { Vec::new() } else { list?.resources });
        }
        let mut served = self.discovered.get(&id.api_version).into_iter().flatten();
        let Some(served) = served.find(|resource| resource.kind == id.kind && !resource.name.contains('/')) else { return Ok(None) };
        let (client, resource) =
            (self.client.clone(), ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, &id.kind), &served.name));
        let api = if served.namespaced { Api::namespaced_with(client, &id.namespace, &resource) } else { Api::all_with(client, &resource) };
        Ok(Some((api, served.namespaced)))
    }

    pub async fn apply(&mut self, file: &str, id: &Id, mut object: Value) -> Result<()> {
        let unknown = || format!("no matches for kind {:?} in version {:?}; is its CRD installed?", id.kind, id.api_version);
        let (api, is_namespaced) = self.api(id).await?.with_context(unknown)?;
        let metadata = object["metadata"].as_object_mut().context("metadata is not an object")?;
        // The output of `kubectl get` has server-set fields, which would act as preconditions.
        metadata.retain(|field, _| !["namespace", "resourceVersion", "uid", "managedFields"].contains(&field.as_str()));
        metadata.extend(is_namespaced.then(|| ("namespace".to_owned(), json!(id.namespace))));
        let annotations = metadata.entry("annotations").or_insert(Value::Null);
        ensure!(annotations.is_null() || annotations.is_object(), "metadata.annotations is not an object");
        annotations[FILE_ANNOTATION] = file.into();
        let live = api.patch(&id.name, &PatchParams::apply(FIELD_MANAGER).force().validation_strict(), &Patch::Apply(object)).await?;
        self.observed.applied.extend(live.metadata.uid);
        Ok(())
    }

    /// For an object that `file` no longer contains.
    pub async fn prune(&mut self, file: &str, id: &Id) -> Result<Verdict> {
        let Some((api, _)) = self.api(id).await? else { return Ok(Verdict::Forget) };
        let Some(live) = api.get_opt(&id.name).await? else { return Ok(Verdict::Forget) };
        // The owners are expensive to find, and can only prevent a deletion.
        if !self.knows_data_owners && prune::plan(file, &id.kind, &live, &self.observed) == Verdict::Delete {
            self.observed.data_owners = self.data_owners().await.context("finding the owners of volumes")?;
            self.knows_data_owners = true;
        }
        let verdict = prune::plan(file, &id.kind, &live, &self.observed);
        if verdict == Verdict::Delete {
            tracing::info!(file, "deleting {id}, which was removed from its add-on");
            let preconditions = Preconditions { uid: live.uid(), resource_version: live.resource_version() };
            found(api.delete(&id.name, &DeleteParams::background().preconditions(preconditions)).await)?;
        }
        Ok(verdict)
    }

    /// The objects whose deletion makes the garbage collector delete data.
    async fn data_owners(&mut self) -> Result<BTreeSet<String>> {
        let (mut owners, mut dependents) = (BTreeSet::new(), Vec::new());
        for (api_version, kind) in DATA_KINDS {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            let api =
                Api::<DynamicObject>::all_with(self.client.clone(), &ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)));
            dependents.extend(api.list(&ListParams::default()).await?.items.into_iter().map(|object| object.metadata));
        }
        while let Some(dependent) = dependents.pop() {
            for owner in dependent.owner_references.unwrap_or_default() {
                // A pod's claims are ephemeral volumes.
                if owner.kind == "Pod" || !owners.insert(owner.uid) {
                    continue;
                }
                let metadata = json!({"name": owner.name, "namespace": dependent.namespace});
                let Ok(id) = Id::of(&json!({"apiVersion": owner.api_version, "kind": owner.kind, "metadata": metadata})) else { continue };
                if let Some((api, _)) = self.api(&id).await? {
                    dependents.extend(api.get_opt(&id.name).await?.map(|object| object.metadata));
                }
            }
        }
        Ok(owners)
    }
}
