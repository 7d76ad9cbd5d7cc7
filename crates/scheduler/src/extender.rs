//! Programs that have a say in placements over HTTP (k8s.io/kube-scheduler/extender/v1): what they are asked, and how their answers are read.

mod answers;
mod cycle;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::core::v1::Node;
use client::Client;
use client::known::KnownPod;
use codec::Codec;
use serde_json::{Value, json};

use self::answers::Answer;
use crate::SchedulerError;
use crate::advice::Advice;
use crate::config::ExtenderFile;
use crate::preemption::Room;
use crate::state::PodInfo;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Extenders give 0 to 10.
const SCALE: i64 = crate::framework::MAX_NODE_SCORE / 10;

pub(crate) struct Extender {
    file: ExtenderFile,
    timeout: Duration,
    client: OnceLock<Client>,
}

/// A pod as extenders get it.
fn sent(pod: &KnownPod) -> Value {
    pod.whole.as_ref().map_or_else(|| pod.encode_value(), |whole| whole.encode_value())
}

impl Extender {
    pub fn new(file: &ExtenderFile, at: usize) -> Result<Self, SchedulerError> {
        let fault = |field: &str, why: &str| Err(SchedulerError::Config(format!("extenders[{at}].{field}: {why}")));
        if !file.url_prefix.starts_with("http://") && !file.url_prefix.starts_with("https://") {
            return fault("urlPrefix", &format!("Invalid value: {:?}: wanted http://HOST:PORT/PATH", file.url_prefix));
        }
        if !file.prioritize_verb.is_empty() && file.weight <= 0 {
            return fault("weight", &format!("Invalid value: {}: must have a positive weight applied to it", file.weight));
        }
        let timeout = match file.http_timeout.as_deref().map(base::duration::parse) {
            None => TIMEOUT,
            Some(Ok(time)) if time.is_zero() => TIMEOUT,
            Some(Ok(time)) => time,
            Some(Err(_)) => return fault("httpTimeout", "must be a duration such as 5s or 500ms"),
        };
        Ok(Self { file: file.clone(), timeout, client: OnceLock::new() })
    }

    /// Reads certificates, so that a mistake shows when the scheduler starts. The extender itself may come later.
    pub async fn client(&self) -> Result<&Client, SchedulerError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let url = &self.file.url_prefix;
        let fault = |error: &dyn std::fmt::Display| SchedulerError::Config(format!("extender {url}: {error}"));
        let tls = self.file.tls_config.clone().unwrap_or_default();
        // As upstream: `enableHTTPS` without an authority takes any certificate.
        let is_unchecked = tls.insecure || self.file.enable_https && tls.ca_file.is_none() && tls.ca_data.is_none();
        if is_unchecked {
            tracing::warn!(url, "the extender's certificate is not verified; set tlsConfig.caFile");
        }
        let cluster = json!({ "server": url.trim_end_matches('/'), "insecure-skip-tls-verify": is_unchecked, "tls-server-name": tls.server_name,
            "certificate-authority": tls.ca_file, "certificate-authority-data": tls.ca_data });
        let user = json!({ "client-certificate": tls.cert_file, "client-certificate-data": tls.cert_data, "client-key": tls.key_file,
            "client-key-data": tls.key_data });
        let config = client::config_of(&cluster, &user).await.map_err(|error| fault(&error))?;
        let proxy = outbound::Proxy::from_environment(&config.cluster_url);
        let client = client::through(proxy, config, "kube-scheduler").map_err(|error| fault(&error))?;
        Ok(self.client.get_or_init(|| client))
    }

    /// It may look after some resources only.
    pub fn is_interested(&self, pod: &PodInfo) -> bool {
        let managed = &self.file.managed_resources;
        let names = |resources: &api::core::v1::ResourceRequirements| {
            let mut names = resources.requests.iter().chain(&resources.limits).flat_map(|map| map.keys());
            names.any(|name| managed.iter().any(|managed| managed.name == *name))
        };
        let spec = pod.pod.spec.as_ref();
        let mut containers = spec.into_iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        managed.is_empty() || containers.any(|container| container.resources.as_ref().is_some_and(names))
    }

    pub fn binds(&self) -> bool {
        !self.file.bind_verb.is_empty()
    }

    pub fn preempts(&self) -> bool {
        !self.file.preempt_verb.is_empty()
    }

    async fn ask(&self, verb: &str, question: Value) -> Result<Answer, String> {
        let url = format!("{}/{verb}", self.file.url_prefix.trim_end_matches('/'));
        let client = self.client().await.map_err(|error| error.to_string())?;
        let request = http::Request::post(format!("/{verb}")).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(question.to_string().into_bytes()).map_err(|error| format!("extender {url}: {error}"))?;
        let answer = tokio::time::timeout(self.timeout, client.request_text(request)).await;
        let text = match answer {
            Ok(Ok(text)) => text,
            Ok(Err(kube::Error::Api(status))) => return Err(format!("failed {verb} with extender at URL {url}, code {}", status.code)),
            Ok(Err(error)) => {
                let deepest = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source()).last();
                return Err(format!("Post {url:?}: {}", deepest.unwrap_or(&error)));
            }
            Err(_) => return Err(format!("Post {url:?}: no response within {:?}", self.timeout)),
        };
        Answer::read(&text).map_err(|why| format!("extender {url}: {why}"))
    }

    fn question(&self, pod: &KnownPod, nodes: &[Arc<Node>]) -> Value {
        if self.file.node_cache_capable {
            let names: Vec<&str> = nodes.iter().filter_map(|node| node.metadata.name.as_deref()).collect();
            return json!({ "Pod": sent(pod), "Nodes": null, "NodeNames": names });
        }
        let items: Vec<Value> = nodes.iter().map(|node| node.encode_value()).collect();
        json!({ "Pod": sent(pod), "Nodes": { "metadata": {}, "items": items }, "NodeNames": null })
    }

    /// Takes away the nodes that the extender does not want.
    async fn filter(&self, pod: &KnownPod, nodes: &mut Vec<Arc<Node>>, advice: &mut Advice) -> Result<(), String> {
        if self.file.filter_verb.is_empty() {
            return Ok(());
        }
        let answer = self.ask(&self.file.filter_verb, self.question(pod, nodes)).await?;
        let left = answer.nodes();
        for (node, reason) in answer.texts("failedNodes") {
            advice.refuse(&node, &reason, true);
        }
        for (node, reason) in answer.texts("failedAndUnresolvableNodes") {
            advice.refuse(&node, &reason, false);
        }
        let has = |node: &Arc<Node>, name: &String| node.metadata.name.as_ref() == Some(name);
        if let Some(stranger) = left.iter().find(|name| !nodes.iter().any(|node| has(node, name))) {
            return Err(format!(
                "extender {:?} claims a filtered node {stranger:?} which is not found in the input node list",
                self.file.url_prefix
            ));
        }
        nodes.retain(|node| left.iter().any(|name| has(node, name)));
        Ok(())
    }

    /// Adds to the scores. What goes wrong here is no reason to wait.
    async fn prioritize(&self, pod: &KnownPod, nodes: &[Arc<Node>], scores: &mut HashMap<String, i64>) {
        if self.file.prioritize_verb.is_empty() {
            return;
        }
        let answer = self.ask(&self.file.prioritize_verb, self.question(pod, nodes)).await;
        match answer.and_then(|answer| answer.priorities()) {
            Ok(priorities) => {
                for (node, score) in priorities {
                    scores.entry(node).and_modify(|sum| *sum = sum.saturating_add(score.saturating_mul(self.file.weight * SCALE)));
                }
            }
            Err(error) => tracing::warn!(error, "an extender gave no scores, the pod is placed without them"),
        }
    }

    /// Takes away the rooms that the extender does not want, and victims that need not go.
    async fn preempt(&self, pod: &KnownPod, rooms: Vec<Arc<Room>>) -> Result<Vec<Arc<Room>>, String> {
        let victims = |room: &Arc<Room>| {
            let pods: Vec<Value> = match self.file.node_cache_capable {
                true => room.victims.iter().map(|victim| json!({ "UID": victim.uid })).collect(),
                false => room.victims.iter().map(|victim| sent(&victim.pod)).collect(),
            };
            (room.node.clone(), json!({ "Pods": pods, "NumPDBViolations": room.violations }))
        };
        let all: serde_json::Map<String, Value> = rooms.iter().map(victims).collect();
        let (full, meta) = if self.file.node_cache_capable { (Value::Null, all.into()) } else { (all.into(), Value::Null) };
        let question = json!({ "Pod": sent(pod), "NodeNameToVictims": full, "NodeNameToMetaVictims": meta });
        let answer = self.ask(&self.file.preempt_verb, question).await?;
        answer.rooms(&rooms)
    }

    pub async fn bind(&self, pod: &PodInfo, node: &str) -> Result<(), String> {
        let question = json!({ "PodName": pod.key.name, "PodNamespace": pod.key.namespace, "PodUID": pod.uid, "Node": node });
        self.ask(&self.file.bind_verb, question).await.map(drop)
    }
}

#[cfg(test)]
mod tests;
