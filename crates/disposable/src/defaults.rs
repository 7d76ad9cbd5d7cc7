//! Objects that manifests and tools expect in a local cluster.

use anyhow::{Context, Result};
use api::core::v1::ConfigMap;
use api::meta::v1::ObjectMeta;
use api::storage::v1::StorageClass;
use client::{Api, Client};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

/// A user's class replaces one that only this field manager has written.
const MANAGER: &str = "oxikube";
const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
// KEP-1755.
const HOSTING_NAMESPACE: &str = "kube-public";
const HOSTING_NAME: &str = "local-registry-hosting";
const HOSTING_KEY: &str = "localRegistryHosting.v1";

fn params() -> PostParams {
    PostParams { field_manager: Some(MANAGER.into()), ..PostParams::default() }
}

/// `local-path` under the name that kind and minikube use.
pub async fn standard_class(client: &Client, is_default: bool) -> Result<()> {
    let classes = Api::<StorageClass>::all(client.clone());
    let (Some(local), None) = (classes.get_opt("local-path").await?, classes.get_opt("standard").await?) else { return Ok(()) };
    let mut metadata = ObjectMeta { name: Some("standard".into()), ..ObjectMeta::default() };
    if is_default {
        metadata.annotations = Some([(IS_DEFAULT.into(), "true".into())].into());
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { IS_DEFAULT: "false" } } }));
        classes.patch("local-path", &PatchParams::apply(MANAGER), &patch).await?;
    }
    classes.create(&params(), &StorageClass { metadata, ..local }).await.map(drop).context("creating StorageClass standard")
}

pub async fn announce_registry(client: &Client, port: u16) -> Result<()> {
    let metadata = ObjectMeta { name: Some(HOSTING_NAME.into()), ..ObjectMeta::default() };
    let map =
        ConfigMap { metadata, data: Some([(HOSTING_KEY.into(), format!("host: \"localhost:{port}\"\n"))].into()), ..ConfigMap::default() };
    Api::namespaced(client.clone(), HOSTING_NAMESPACE).create(&params(), &map).await.map(drop).context("announcing the registry")
}

/// Its `HOST:PORT` on the host.
pub async fn announced_registry(client: &Client) -> Option<String> {
    let map = Api::<ConfigMap>::namespaced(client.clone(), HOSTING_NAMESPACE).get_opt(HOSTING_NAME).await.ok()??;
    Some(yaml::value(map.data?.get(HOSTING_KEY)?).ok()?["host"].as_str()?.to_owned())
}
