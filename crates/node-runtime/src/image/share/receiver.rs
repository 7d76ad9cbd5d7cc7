//! A node's side of image distribution, behind the kubelet's authorization.
//!
//! | `POST /images/` | body | response |
//! |---|---|---|
//! | `sync` | catalog entries | applies removals; the names that the node lacks |
//! | `uploads` | one entry | an upload ID |
//! | `uploads/ID` | the next part of an OCI archive; empty at its end | the import's result, at the end |
//!
//! One import runs at a time. Until it ends, `sync` and `uploads` respond with 409.

use std::io::{Cursor, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use container_api::images::Image;
use http::StatusCode;
use kubelet::runtime::containerd::is_pinned;
use kubelet::server::images::ImageReceiver;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{Entry, GENERATION_LABEL, generation};
use crate::image::manifest::{Manifest, architecture};
use crate::image::{Error, Store, load};

/// An upload whose sender has gone away is abandoned after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Receiver {
    socket: PathBuf,
    tasks: base::Tasks,
    slot: Arc<Semaphore>,
    upload: Mutex<Option<Upload>>,
}

#[derive(Debug, thiserror::Error)]
#[error("the node already has this version or a newer one")]
struct Superseded;

struct Upload {
    id: String,
    parts: mpsc::Sender<Bytes>,
    result: oneshot::Receiver<Result<()>>,
}

impl std::fmt::Debug for Receiver {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Receiver").field(&self.socket).finish()
    }
}

impl ImageReceiver for Receiver {
    fn handle<'a>(&'a self, path: &'a [&'a str], body: Bytes) -> base::Boxed<'a, (StatusCode, String)> {
        Box::pin(async move {
            let result = match (path, self.slot.clone().try_acquire_owned()) {
                (["uploads", id], _) => self.append(id, body).await.map(|()| String::new()),
                (["sync"], Ok(_permit)) => self.sync(&body).await,
                (["uploads"], Ok(permit)) => self.begin(&body, permit).await,
                (["sync" | "uploads"], Err(_)) => return (StatusCode::CONFLICT, "another import is in progress".to_owned()),
                _ => return (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()),
            };
            match result {
                Ok(body) => (StatusCode::OK, body),
                Err(error) if error.is::<Superseded>() => (StatusCode::CONFLICT, error.to_string()),
                Err(error) if error.is::<serde_json::Error>() => (StatusCode::BAD_REQUEST, error.to_string()),
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")),
            }
        })
    }
}

impl Receiver {
    pub fn new(socket: PathBuf, tasks: base::Tasks) -> Self {
        Self { socket, tasks, slot: Arc::new(Semaphore::new(1)), upload: Mutex::default() }
    }

    async fn sync(&self, body: &[u8]) -> Result<String> {
        let entries: Vec<Entry> = serde_json::from_slice(body)?;
        let store = Store::connect(&self.socket).await?;
        let records = store.records().await?;
        let mut missing = Vec::new();
        for entry in entries.iter().filter(|entry| entry.architecture == architecture()) {
            match (records.iter().find(|record| record.name == entry.name), &entry.manifest) {
                (Some(record), _) if generation(record) >= Some(entry.generation) => {}
                (Some(record), None) if generation(record).is_some() => store.remove(&entry.name).await?,
                (_, None) => {}
                (Some(record), Some(digest)) if is_loaded(&store, record, digest).await => mark(&store, entry).await?,
                (_, Some(_)) => missing.push(&entry.name),
            }
        }
        Ok(serde_json::to_string(&missing)?)
    }

    async fn begin(&self, body: &[u8], permit: OwnedSemaphorePermit) -> Result<String> {
        let entry: Entry = serde_json::from_slice(body)?;
        let store = Store::connect(&self.socket).await?;
        // Another sender may have finished since this one's `sync`, possibly with a newer version.
        if store.record(&entry.name).await.is_ok_and(|record| generation(&record) >= Some(entry.generation)) {
            return Err(Superseded.into());
        }
        let ((parts, incoming), (report, result)) = (mpsc::channel(1), oneshot::channel());
        self.tasks.spawn("image import", async move {
            let import = async {
                load::load_from(&store, move || Ok(Box::new(Parts { incoming, part: Cursor::default() }))).await?;
                tracing::info!(image = entry.name, "imported a shared image");
                Ok(mark(&store, &entry).await?)
            };
            let outcome: Result<()> = import.await;
            drop(permit);
            // The sender may have gone away; it asks again with `sync`.
            drop(report.send(outcome));
        });
        let id = format!("{:016x}", rand::random::<u64>());
        *self.upload.lock() = Some(Upload { id: id.clone(), parts, result });
        Ok(id)
    }

    async fn append(&self, id: &str, part: Bytes) -> Result<()> {
        let upload = self.upload.lock().take_if(|upload| upload.id == id).context("unknown or expired upload")?;
        if !part.is_empty() && upload.parts.send(part).await.is_ok() {
            self.upload.lock().get_or_insert(upload);
            return Ok(());
        }
        drop(upload.parts);
        upload.result.await.context("the import was cancelled")?
    }
}

/// An import that was interrupted leaves a record without a pin.
async fn is_loaded(store: &Store, record: &Image, digest: &str) -> bool {
    is_pinned(record) && Manifest::read(store, record).await.is_ok_and(|manifest| manifest.descriptor.digest == digest)
}

async fn mark(store: &Store, entry: &Entry) -> Result<(), Error> {
    store.add_digests(&store.record(&entry.name).await?, entry.index.as_deref()).await?;
    store.label(&entry.name, (GENERATION_LABEL, &entry.generation.to_string())).await
}

/// The parts of an upload as one blocking reader.
struct Parts {
    incoming: mpsc::Receiver<Bytes>,
    part: Cursor<Bytes>,
}

impl Read for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.part.position() == self.part.get_ref().len() as u64 {
            let next = tokio::runtime::Handle::current().block_on(tokio::time::timeout(IDLE_TIMEOUT, self.incoming.recv()))?;
            self.part = Cursor::new(next.unwrap_or_default());
        }
        self.part.read(buffer)
    }
}
