//! Keeps the granted claims in a ConfigMap, so that hosts keep their owners across restarts. Tenants cannot write to it.

use std::time::Duration;

use api::core::v1::ConfigMap;
use client::{Api, Client};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::Claim;
use crate::references::{Objects, Reference};

const NAME: &str = "oxikube-ingress-hosts";
const KEY: &str = "claims";

pub struct Record {
    api: Api<ConfigMap>,
    pub claims: Vec<Claim>,
    saved: Vec<Claim>,
}

impl Record {
    /// Retries until the API server responds: routing without the record could give a host to the wrong namespace.
    pub async fn load(client: &Client) -> Self {
        let api = Api::<ConfigMap>::namespaced(client.clone(), "kube-system");
        let text = loop {
            match api.get_opt(NAME).await {
                Ok(found) => break found.and_then(|map| map.data?.remove(KEY)),
                Err(error) => tracing::warn!(%error, "failed to read ConfigMap kube-system/{NAME}; retrying"),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        let claims: Vec<Claim> = serde_json::from_str(text.as_deref().unwrap_or("[]")).unwrap_or_else(|error| {
            tracing::warn!(%error, "ConfigMap kube-system/{NAME} is invalid; each host goes to its oldest object");
            Vec::new()
        });
        Self { api, saved: claims.clone(), claims }
    }

    /// On a node that does not write the record: the stored claims take precedence over those that it has granted itself.
    pub fn follow(&mut self, objects: &dyn Objects) {
        if let Some(stored) = objects.data(&Reference::system(NAME)).and_then(|data| serde_json::from_slice(data.get(KEY)?).ok()) {
            self.saved = stored;
            self.claims.splice(..0, self.saved.iter().cloned());
        }
    }

    pub fn is_saved(&self) -> bool {
        self.saved == self.claims
    }

    pub async fn save(&mut self) {
        if self.is_saved() {
            return;
        }
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": {KEY: json!(self.claims).to_string()}});
        match self.api.patch_briefly(NAME, &PatchParams::apply("oxikube-ingress").force(), &Patch::Apply(map)).await {
            Ok(_) => self.saved.clone_from(&self.claims),
            Err(error) => tracing::warn!(%error, "failed to write ConfigMap kube-system/{NAME}; retrying"),
        }
    }
}
