//! Conversion webhooks: versions of custom resources that only their author can turn into each other
//! (apiextensions-apiserver/pkg/apiserver/conversion).

pub mod review;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::StatusError;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, WebhookClientConfig};
use serde_json::Value;

use crate::callouts::{Callouts, Destination, Peer, Remote, Trust};

/// As long as a webhook may take at most.
const TIMEOUT: Duration = Duration::from_secs(30);
/// One question has no more objects.
const BATCH: usize = 1000;

pub struct Converter {
    /// `stable.example.com`.
    group: String,
    kind: String,
    version: Result<&'static str, String>,
    server: Result<(Peer, String), String>,
    remote: OnceLock<Arc<Remote>>,
}

impl Converter {
    /// `None`: all versions have the same fields.
    pub fn of(definition: &CustomResourceDefinition) -> Option<Arc<Self>> {
        let conversion = definition.spec.conversion.as_ref().filter(|conversion| conversion.strategy == "Webhook")?;
        let webhook = conversion.webhook.as_ref();
        let versions = webhook.map(|webhook| webhook.conversion_review_versions.as_slice()).unwrap_or_default();
        let known = versions.iter().find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| known == version));
        Some(Arc::new(Self {
            group: definition.spec.group.clone(),
            kind: definition.spec.names.kind.clone(),
            version: known.ok_or_else(|| "no supported conversion review versions".to_owned()),
            server: server(webhook.and_then(|webhook| webhook.client_config.as_ref())),
            remote: OnceLock::new(),
        }))
    }

    fn remote(&self, callouts: &Callouts) -> Result<(&Remote, &str), String> {
        let (peer, path) = self.server.as_ref().map_err(Clone::clone)?;
        let remote = match self.remote.get() {
            Some(remote) => remote,
            None => {
                let remote = callouts.remote(peer).map_err(|error| error.0)?;
                self.remote.get_or_init(|| remote)
            }
        };
        Ok((remote.as_ref(), path.as_str()))
    }

    /// The objects in the wanted version, `GROUP/VERSION`, in their order. Those that have it already are not sent.
    pub async fn convert(&self, callouts: &Callouts, wanted: &str, mut objects: Vec<Value>) -> Result<Vec<Value>, StatusError> {
        let others: Vec<usize> = (0..objects.len()).filter(|index| objects[*index]["apiVersion"] != wanted).collect();
        for batch in others.chunks(BATCH) {
            let asked: Vec<&Value> = batch.iter().map(|index| &objects[*index]).collect();
            let from = asked[0]["apiVersion"].as_str().unwrap_or(&self.group);
            let about = format!("conversion webhook for {from}, Kind={}", self.kind);
            let converted = self.ask(callouts, wanted, &asked).await;
            let converted = converted.map_err(|cause| StatusError::internal(format!("{about} failed: {cause}")))?;
            let converted =
                review::checked(&asked, converted, wanted).map_err(|cause| StatusError::internal(format!("{about} returned {cause}")))?;
            for (index, object) in batch.iter().zip(converted) {
                objects[*index] = object;
            }
        }
        Ok(objects)
    }

    async fn ask(&self, callouts: &Callouts, wanted: &str, objects: &[&Value]) -> Result<Vec<Value>, String> {
        let version = self.version.as_ref().copied().map_err(Clone::clone)?;
        let (remote, path) = self.remote(callouts)?;
        let uid = uuid::Uuid::new_v4().to_string();
        let question = review::question(version, &uid, wanted, objects)?;
        let answer = remote.post(path, question, TIMEOUT).await.map_err(|error| error.0)?;
        review::answer(&answer, version, &uid)
    }
}

fn server(config: Option<&WebhookClientConfig>) -> Result<(Peer, String), String> {
    let config = config.ok_or("spec.conversion.webhook has no server")?;
    let (place, path) = match (&config.service, &config.url) {
        (Some(service), _) => {
            (Destination::of_service(&service.namespace, &service.name, service.port), service.path.clone().unwrap_or_default())
        }
        (None, Some(url)) => Destination::of_url(url)?,
        (None, None) => return Err("spec.conversion.webhook.clientConfig has neither service nor URL".into()),
    };
    Ok((Peer { place, trust: Trust::of(config.ca_bundle.as_ref().map(|bundle| bundle.0.as_slice())), identity: None }, path))
}
