//! Pushes catalog entries and their images to kubelets, through the API server's node proxy. Responses come from nodes and are not trusted.

use std::io::{BufWriter, ErrorKind, Write};
use std::time::Duration;

use api::core::v1::Node;
use bytes::Bytes;
use client::{Client, ResourceExt};
use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use kubelet::server::images::MAX_BODY_BYTES;
use serde_json::json;
use tokio::sync::mpsc;

use super::Entry;
use crate::image::manifest::Manifest;
use crate::image::{Error, Store, archive};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// For a node to unpack and sync an image, or to finish another sender's import.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("the node is not Ready")]
    NotReady,
    #[error("its kubelet does not accept images: it runs an older release, or was not started by `oxikube up` or `join`")]
    Unsupported,
    #[error("another import is in progress")]
    Busy,
    #[error("the node did not respond in time")]
    Timeout,
    #[error("this node does not have the shared version of {0}")]
    NoSource(String),
    #[error("{0}: {1:?}")]
    Refused(StatusCode, String),
    #[error("{0}")]
    Transport(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Store(#[from] Error),
}

fn transport(error: impl std::error::Error + Send + Sync + 'static) -> SendError {
    SendError::Transport(Box::new(error))
}

#[derive(Clone)]
pub struct Sender {
    pub client: Client,
    pub store: Store,
}

impl Sender {
    /// How many nodes to update at a time.
    pub const PARALLELISM: usize = 4;

    /// Brings one node up to date with `entries`.
    pub async fn update(&self, node: &Node, entries: &[Entry]) -> Result<(), SendError> {
        if !is_ready(node) {
            return Err(SendError::NotReady);
        }
        let started = base::clock::monotonic();
        loop {
            match self.attempt(node, entries).await {
                Err(SendError::Busy) if started.elapsed() < IMPORT_TIMEOUT => tokio::time::sleep(Duration::from_secs(1)).await,
                result => return result,
            }
        }
    }

    async fn attempt(&self, node: &Node, entries: &[Entry]) -> Result<(), SendError> {
        let name = node.name_any();
        let missing = self.post(&name, "sync", json!(entries).to_string().into(), REQUEST_TIMEOUT).await?;
        let missing: Vec<String> = serde_json::from_slice(&missing).map_err(transport)?;
        let mut result = Ok(());
        // Only catalog entries are sent, whatever the node asks for. One image that fails does not hold back the others.
        for entry in entries {
            if missing.contains(&entry.name) && entry.applies_to(node) {
                result = result.and(self.upload(&name, entry).await);
            }
        }
        result
    }

    async fn upload(&self, node: &str, entry: &Entry) -> Result<(), SendError> {
        let manifest = match self.store.record(&entry.name).await {
            Err(Error::NotFound(name)) => return Err(SendError::NoSource(name)),
            record => Manifest::read(&self.store, &record?).await?,
        };
        if entry.manifest.as_ref() != Some(&manifest.descriptor.digest) {
            return Err(SendError::NoSource(entry.name.clone()));
        }
        let id = self.post(node, "uploads", json!(entry).to_string().into(), REQUEST_TIMEOUT).await?;
        // Parsed, so that a node cannot choose the path of a request that carries the admin's credentials.
        let path = format!("uploads/{:016x}", u64::from_str_radix(&String::from_utf8_lossy(&id), 16).map_err(transport)?);
        let ((parts, mut outgoing), store, name) = (mpsc::channel(1), self.store.clone(), entry.name.clone());
        let output = BufWriter::with_capacity(MAX_BODY_BYTES, Parts(parts));
        let export = tokio::task::spawn_blocking(move || archive::export(&store, &name, &manifest, output));
        while let Some(part) = outgoing.recv().await {
            self.post(node, &path, part, REQUEST_TIMEOUT).await?;
        }
        let imported = self.post(node, &path, Vec::new(), IMPORT_TIMEOUT).await;
        export.await.map_err(Error::from)?.map_err(Error::from)?;
        imported.map(drop)
    }

    async fn post(&self, node: &str, path: &str, body: Vec<u8>, timeout: Duration) -> Result<Bytes, SendError> {
        let request = http::Request::post(format!("/api/v1/nodes/{node}/proxy/images/{path}")).body(body.into()).map_err(transport)?;
        let exchange = async {
            let (head, body) = self.client.send(request).await.map_err(transport)?.into_parts();
            let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(SendError::Transport)?.to_bytes();
            match head.status {
                StatusCode::OK => Ok(body),
                StatusCode::CONFLICT => Err(SendError::Busy),
                StatusCode::NOT_FOUND => Err(SendError::Unsupported),
                status => Err(SendError::Refused(status, String::from_utf8_lossy(&body).chars().take(500).collect())),
            }
        };
        tokio::time::timeout(timeout, exchange).await.map_err(|_| SendError::Timeout)?
    }
}

impl Entry {
    pub fn applies_to(&self, node: &Node) -> bool {
        node.labels().get("kubernetes.io/arch") == Some(&self.architecture)
    }
}

pub fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Turns each write into one part of an upload.
struct Parts(mpsc::Sender<Vec<u8>>);

impl Write for Parts {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        let part = &buffer[..buffer.len().min(MAX_BODY_BYTES)];
        self.0.blocking_send(part.to_vec()).map_err(|_| ErrorKind::BrokenPipe)?;
        Ok(part.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
