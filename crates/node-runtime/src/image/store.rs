//! containerd's image store: image records, blobs and unpacked layers.

use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};

use container_api::content::content_client::ContentClient;
use container_api::content::{ReadContentRequest, ReadContentResponse};
use container_api::images::{CreateImageRequest, DeleteImageRequest, Image, UpdateImageRequest};
use container_api::snapshots::{
    RemoveSnapshotRequest, StatSnapshotRequest, StatSnapshotResponse, ViewSnapshotRequest, ViewSnapshotResponse,
};
use kubelet::runtime::containerd::{call, list_images, namespaced};
use tokio::runtime::Handle;
use tonic::{Code, Response, Status, Streaming};

use super::Error;
use crate::runtime::Runtime;

/// Labels a `name@digest` record that does not stem from a pull.
pub(super) const LOADED: &str = "oxikube.io/loaded";

#[derive(Clone)]
pub struct Store {
    pub runtime: Runtime,
    /// The snapshotter that the CRI plugin runs containers from.
    pub(super) snapshotter: String,
    /// Where it keeps unpacked layers.
    pub(super) directory: PathBuf,
}

impl Store {
    pub async fn connect(socket: &Path) -> anyhow::Result<Self> {
        let runtime = Runtime::connect(socket).await?;
        anyhow::ensure!(
            runtime.name == "containerd",
            "oxikube manages images only in containerd, not in {}. CRI-O uses podman's images: podman load --input FILE",
            runtime.name
        );
        let directory = runtime.image_directory().await?;
        let snapshotter = directory.file_name().and_then(|name| name.to_str()?.strip_prefix("io.containerd.snapshotter.v1."));
        Ok(Self { runtime, snapshotter: snapshotter.unwrap_or("overlayfs").to_owned(), directory })
    }

    /// One record per tag, per `name@digest` and per image ID.
    pub(super) async fn records(&self) -> Result<Vec<Image>, Error> {
        Ok(list_images(&self.runtime.channel).await?.into_inner().images)
    }

    pub(super) async fn record(&self, name: &str) -> Result<Image, Error> {
        self.records().await?.into_iter().find(|record| record.name == name).ok_or_else(|| Error::NotFound(name.to_owned()))
    }

    pub(super) async fn label(&self, name: &str, (key, value): (&str, &str)) -> Result<(), Error> {
        let labels = [(key.to_owned(), value.to_owned())].into();
        let image = Image { name: name.to_owned(), labels, target: Some(Default::default()), ..Image::default() };
        let mut request = UpdateImageRequest { image: Some(image), ..Default::default() };
        request.update_mask.get_or_insert_default().paths.push(format!("labels.{key}"));
        call::<()>(&self.runtime.channel, "/containerd.services.images.v1.Images/Update", request).await?;
        Ok(())
    }

    /// Records `REPOSITORY@DIGEST` as a pull does, for the image's manifest and its index. A shared image arrives without its `index`.
    pub(super) async fn add_digests(&self, record: &Image, index: Option<&str>) -> Result<(), Error> {
        let manifest = super::manifest::Manifest::read(self, record).await?.descriptor.digest;
        for digest in std::collections::BTreeSet::from_iter([target(record), &manifest].into_iter().chain(index)) {
            let name = format!("{}@{digest}", kubelet::pod::keyring::repository(&record.name));
            let image = Image { name, target: record.target.clone(), labels: [(LOADED.into(), "true".into())].into(), ..Image::default() };
            let request = CreateImageRequest { image: Some(image), ..Default::default() };
            match call::<()>(&self.runtime.channel, "/containerd.services.images.v1.Images/Create", request).await {
                Err(status) if status.code() != Code::AlreadyExists => return Err(status.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes a name, and with the last tag the image's data. CRI's RemoveImage would remove the other tags too, and does not see damaged images.
    pub async fn remove(&self, name: &str) -> Result<(), Error> {
        let records = self.records().await?;
        let Some(record) = records.iter().find(|record| record.name == name) else { return Ok(()) };
        let mut aliases: Vec<&Image> = records.iter().filter(|other| other.name != name && target(other) == target(record)).collect();
        if aliases.iter().any(|alias| is_tag(&alias.name)) {
            aliases.clear();
        }
        for image in aliases.into_iter().chain([record]) {
            let request = DeleteImageRequest { name: image.name.clone(), sync: image.name == name, ..Default::default() };
            found(call::<()>(&self.runtime.channel, "/containerd.services.images.v1.Images/Delete", request).await)?;
        }
        Ok(())
    }

    /// A reader for use on a blocking thread.
    pub(super) fn blob(&self, digest: &str) -> std::io::Result<impl Read + use<>> {
        let request = namespaced(ReadContentRequest { digest: digest.to_owned(), ..Default::default() });
        let response = Handle::current().block_on(ContentClient::new(self.runtime.channel.clone()).read(request));
        Ok(Blob { stream: response.map_err(io_error)?.into_inner(), chunk: Cursor::default() })
    }

    /// When the layer with this chain ID was unpacked, in Unix milliseconds.
    pub(super) async fn unpacked_at(&self, chain_id: &str) -> Result<Option<i64>, Error> {
        let request = StatSnapshotRequest { snapshotter: self.snapshotter.clone(), key: chain_id.to_owned() };
        let response: Option<StatSnapshotResponse> =
            found(call(&self.runtime.channel, "/containerd.services.snapshots.v1.Snapshots/Stat", request).await)?;
        Ok(response.and_then(|response| response.info?.created_at).map(|time| time.seconds * 1000 + i64::from(time.nanos) / 1_000_000))
    }

    /// Runs `inspect` on the directory of an unpacked layer. Snapshotters that use block devices have none, and are skipped.
    pub(super) async fn with_layer(
        &self,
        chain_id: &str,
        inspect: impl FnOnce(&Path) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (snapshotter, key) = (self.snapshotter.clone(), format!("oxikube-view-{:016x}", rand::random::<u64>()));
        // An overlayfs view only names the layer's own directory, so it may be collected at any time. Other views are copies, which must outlive `inspect`.
        let root = (snapshotter != "overlayfs").then(|| ("containerd.io/gc.root".to_owned(), base::clock::now().to_string()));
        let labels = root.into_iter().collect();
        let request = ViewSnapshotRequest { snapshotter: snapshotter.clone(), key: key.clone(), parent: chain_id.to_owned(), labels };
        let view = call::<ViewSnapshotResponse>(&self.runtime.channel, "/containerd.services.snapshots.v1.Snapshots/View", request).await?;
        let directory = view.get_ref().mounts.first().and_then(|mount| match mount.r#type.as_str() {
            "bind" => Some(PathBuf::from(&mount.source)),
            _ => mount.options.iter().find_map(|option| option.strip_prefix("lowerdir=")?.split(':').next()).map(PathBuf::from),
        });
        let result = tokio::task::spawn_blocking(move || directory.map_or(Ok(()), |directory| inspect(&directory))).await;
        let request = RemoveSnapshotRequest { snapshotter, key };
        found(call::<()>(&self.runtime.channel, "/containerd.services.snapshots.v1.Snapshots/Remove", request).await)?;
        result?
    }

    /// Syncs the whole file system: containerd syncs blobs and metadata, but not the files that it unpacks.
    pub(super) async fn sync(&self) -> Result<(), Error> {
        let directory = std::fs::File::open(&self.directory)?;
        Ok(tokio::task::spawn_blocking(move || rustix::fs::syncfs(directory)).await?.map_err(std::io::Error::from)?)
    }
}

/// The digest of the manifest or index that a record points to.
pub fn target(record: &Image) -> &str {
    record.target.as_ref().map_or("", |target| &target.digest)
}

pub fn is_tag(name: &str) -> bool {
    !name.starts_with("sha256:") && !name.contains('@')
}

fn found<T>(response: Result<Response<T>, Status>) -> Result<Option<T>, Error> {
    match response {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status.into()),
    }
}

fn io_error(status: Status) -> std::io::Error {
    std::io::Error::other(status.message().to_owned())
}

struct Blob {
    stream: Streaming<ReadContentResponse>,
    chunk: Cursor<Vec<u8>>,
}

impl Read for Blob {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let Some(message) = Handle::current().block_on(self.stream.message()).map_err(io_error)? else { return Ok(0) };
            self.chunk = Cursor::new(message.data);
        }
        self.chunk.read(buffer)
    }
}
