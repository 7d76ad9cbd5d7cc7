//! What the cluster keeps of its own configuration, for nodes and control planes that come later: two ConfigMaps, and encrypted certificates in a Secret
//! (cmd/kubeadm/app/phases/uploadconfig, phases/copycerts).

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use api::core::v1::{ConfigMap, Secret};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::{Api, Client};
use rand::Rng;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use serde_json::{Map, Value, json};

use crate::certs::command::random_key;
use crate::config::{ClusterConfiguration, documents, to_yaml, yaml};
use crate::joining::node_reader;
use crate::objects::{apply, config_map, group, reader};
use crate::root::Root;
use crate::settings::Settings;
use crate::token::{JOINERS, Token, secret_name};
use crate::{components, token};

pub const CONFIGURATION: &str = "kubeadm-config";
pub const KUBELET: &str = "kubelet-config";
pub const CERTIFICATES: &str = "kubeadm-certs";
/// What other control planes must have the same: name in the Secret, file.
const SHARED: [(&str, &str); 8] = [
    ("ca.crt", "ca.crt"),
    ("ca.key", "ca.key"),
    ("sa.pub", "sa.pub"),
    ("sa.key", "sa.key"),
    ("front-proxy-ca.crt", "front-proxy-ca.crt"),
    ("front-proxy-ca.key", "front-proxy-ca.key"),
    ("etcd-ca.crt", "etcd/ca.crt"),
    ("etcd-ca.key", "etcd/ca.key"),
];
const NONCE: usize = 12;

/// The ConfigMap kubeadm-config and who may read it.
pub fn configuration(settings: &Settings) -> Result<Vec<Value>> {
    let map = config_map("kube-system", CONFIGURATION, json!({ "ClusterConfiguration": to_yaml(&settings.cluster)? }));
    Ok([&[map][..], &node_reader("kubeadm:nodes-kubeadm-config", CONFIGURATION)].concat())
}

/// The ConfigMap kubelet-config and who may read it.
pub fn kubelet(settings: &Settings) -> Result<Vec<Value>> {
    let config = components::kubelet(settings.kubelet.as_ref(), &settings.cluster)?;
    let map = config_map("kube-system", KUBELET, json!({ "kubelet": yaml(&config)? }));
    Ok([&[map][..], &node_reader("kubeadm:kubelet-config", KUBELET)].concat())
}

async fn text(client: &Client, name: &str, key: &str) -> Result<String> {
    let map = Api::<ConfigMap>::namespaced(client.clone(), "kube-system").get(name).await;
    let data = map.with_context(|| format!("failed to get config map kube-system/{name}"))?.data;
    data.and_then(|mut data| data.remove(key)).with_context(|| format!("the ConfigMap kube-system/{name} has no {key}"))
}

pub async fn cluster_configuration(client: &Client) -> Result<ClusterConfiguration> {
    let text = text(client, CONFIGURATION, "ClusterConfiguration").await?;
    let found = documents::parse(&text).with_context(|| format!("the ConfigMap kube-system/{CONFIGURATION}"))?;
    let mut cluster = found.cluster.with_context(|| format!("the ConfigMap kube-system/{CONFIGURATION} has no ClusterConfiguration"))?;
    cluster.fill();
    Ok(cluster)
}

pub async fn kubelet_configuration(client: &Client) -> Result<Value> {
    let text = text(client, KUBELET, "kubelet").await?;
    yaml::value(&text).map_err(|error| anyhow!("the ConfigMap kube-system/{KUBELET}: {error}"))
}

fn cipher(key: &str) -> Result<LessSafeKey> {
    let key = hex::decode(key).context("the certificate key is no hex")?;
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).map_err(|_| anyhow!("the certificate key must have 32 bytes"))?))
}

/// AES-GCM as Go's `Seal` writes it behind its nonce.
fn encrypt(cipher: &LessSafeKey, text: &[u8]) -> Result<Vec<u8>> {
    let nonce: [u8; NONCE] = rand::rng().random();
    let mut sealed = text.to_vec();
    cipher
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut sealed)
        .map_err(|_| anyhow!("encrypting failed"))?;
    Ok([&nonce[..], &sealed].concat())
}

fn decrypt(cipher: &LessSafeKey, data: &[u8]) -> Result<Vec<u8>> {
    let (nonce, sealed) = data.split_at_checked(NONCE).context("it is too short")?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| anyhow!("it has no nonce"))?;
    let mut sealed = sealed.to_vec();
    let text = cipher
        .open_in_place(nonce, Aad::empty(), &mut sealed)
        .map_err(|_| anyhow!("the certificate key is not the one that it was encrypted with"))?;
    Ok(text.to_vec())
}

/// The Secret with the shared certificates. It goes with `owner`, a token that ends after two hours.
pub fn certificates(root: &Root, settings: &Settings, key: &str, owner: &Secret) -> Result<Vec<Value>> {
    let cipher = cipher(key)?;
    let mut data = Map::new();
    for (name, file) in SHARED.iter().filter(|(name, _)| settings.has_local_etcd() || !name.starts_with("etcd")) {
        let text =
            root.read(settings.pki(file))?.with_context(|| format!("{} is needed to let other control planes join", settings.pki(file)))?;
        data.insert((*name).to_owned(), json!(STANDARD.encode(encrypt(&cipher, text.as_bytes())?)));
    }
    let reference = json!({
        "apiVersion": "v1", "kind": "Secret", "name": owner.metadata.name, "uid": owner.metadata.uid, "blockOwnerDeletion": true, "controller": true,
    });
    let metadata = json!({ "name": CERTIFICATES, "namespace": "kube-system", "ownerReferences": [reference] });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data });
    Ok([&[secret][..], &reader("kube-system", "kubeadm:kubeadm-certs", &format!("secrets/{CERTIFICATES}"), &[group(JOINERS)])].concat())
}

/// The token that the certificates go with: it proves nothing and opens nothing.
pub async fn owner(client: &Client) -> Result<Secret> {
    let known = Token::random();
    let token = crate::config::types::BootstrapToken {
        token: known.to_string(),
        description: "Proxy for managing TTL for the kubeadm-certs secret".into(),
        ttl: Some(crate::config::types::Span::seconds(2 * 3600)),
        ..Default::default()
    };
    token::register(client, &token).await?;
    Ok(Api::<Secret>::namespaced(client.clone(), "kube-system").get(&secret_name(&known.id)).await?)
}

/// Writes the shared certificates where this machine's control plane looks for them. Those that are there must be the same.
pub async fn download(client: &Client, root: &Root, settings: &Settings, key: &str) -> Result<()> {
    let secret = Api::<Secret>::namespaced(client.clone(), "kube-system")
        .get_opt(CERTIFICATES)
        .await
        .context("error downloading the secret kubeadm-certs")?;
    let Some(secret) = secret else {
        bail!(
            "Secret {CERTIFICATES:?} was not found in the \"kube-system\" Namespace. This Secret might have expired. Please, run `kubeadm init phase upload-certs --upload-certs` on a control plane to generate a new one"
        );
    };
    let (cipher, data) = (cipher(key)?, secret.data.unwrap_or_default());
    for (name, file) in SHARED.iter().filter(|(name, _)| settings.has_local_etcd() || !name.starts_with("etcd")) {
        let sealed = data.get(*name).with_context(|| format!("the Secret {CERTIFICATES} has no {name}"))?;
        let text = String::from_utf8(decrypt(&cipher, &sealed.0).with_context(|| format!("{name} of the Secret {CERTIFICATES}"))?)?;
        let path = settings.pki(file);
        if let Some(present) = root.read(&path)? {
            ensure!(present == text, "{path} is of another cluster: remove it, or run `kubeadm reset` first");
            continue;
        }
        let mode = if file.ends_with(".key") { pki::files::KEY_MODE } else { pki::files::CERTIFICATE_MODE };
        root.write(&path, &text, mode)?;
    }
    Ok(())
}

/// The settings of a cluster whose certificates are in `folder`, with a store of its own.
fn with_certificates(folder: &Path) -> Settings {
    let mut settings = Settings::default();
    settings.cluster.certificates_dir = folder.display().to_string();
    settings
}

/// Keeps the authorities of `folder` in the cluster for two hours, for machines that get a control plane. Returns the key that opens them.
pub async fn share(client: &Client, folder: &Path) -> Result<String> {
    let key = random_key();
    let owner = owner(client).await?;
    for object in certificates(&Root::default(), &with_certificates(folder), &key, &owner)? {
        apply(client, "oxikube", &object).await?;
    }
    Ok(key)
}

/// Takes them from there to `folder`.
pub async fn fetch(client: &Client, folder: &Path, key: &str) -> Result<()> {
    let there = Api::<Secret>::namespaced(client.clone(), "kube-system").get_opt(CERTIFICATES).await;
    if there.context("asking for the cluster's authorities")?.is_none() {
        bail!(
            "the cluster keeps its authorities for new control planes for two hours only. On one that it has, `oxikube token --control-plane` prints a new line"
        );
    }
    let taken = download(client, &Root::default(), &with_certificates(folder), key).await;
    taken.context("the cluster's authorities cannot be taken over. Each new line for control planes replaces the one before: `oxikube token --control-plane` prints one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_opens_what_is_uploaded() {
        let key = "00".repeat(32);
        let sealed = encrypt(&cipher(&key).unwrap(), b"secret").unwrap();
        assert_eq!(sealed.len(), NONCE + 6 + 16);
        assert_eq!(decrypt(&cipher(&key).unwrap(), &sealed).unwrap(), b"secret");
        let other = cipher(&"01".repeat(32)).unwrap();
        assert!(decrypt(&other, &sealed).unwrap_err().to_string().contains("not the one"));
        assert!(decrypt(&other, b"short").is_err() && cipher("0011").is_err());
    }
}
