//! The images of a node and where each came from.

use container_api::images::Image;
use kubelet::runtime::containerd::{PINNED, is_pinned};
use serde::Serialize;

use super::manifest::Manifest;
use super::store::{LOADED, is_tag, target};
use super::{BUSYBOX, Error, PAUSE, Store, share};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    BuiltIn,
    /// Loaded for the whole cluster.
    Shared,
    /// Loaded on this node only.
    Local,
    Registry,
}

#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// A tag, or the ID of an image that has none.
    pub name: String,
    /// `None` if the manifest is unreadable.
    pub id: Option<String>,
    /// Each `REPOSITORY@DIGEST` by which a pod can refer to it.
    pub digests: Vec<String>,
    pub size: Option<u64>,
    pub source: Source,
    pub pinned: bool,
}

pub async fn list(store: &Store) -> Result<Vec<Summary>, Error> {
    let records = store.records().await?;
    let mut images = Vec::new();
    for record in &records {
        let is_untagged_id = record.name.starts_with("sha256:") && !aliases(record, &records).any(is_tag);
        if is_tag(&record.name) || is_untagged_id || (record.name.contains('@') && is_pinned(record)) {
            let (size, id) = Manifest::read(store, record).await.ok().map(|manifest| (manifest.size(), manifest.config.digest)).unzip();
            let digests = aliases(record, &records).filter(|name| name.contains('@')).map(str::to_owned).collect();
            images.push(Summary {
                name: record.name.clone(),
                id,
                digests,
                size,
                source: source(record, &records),
                pinned: is_pinned(record),
            });
        }
    }
    Ok(images)
}

/// The entries that a name or an ID (at least 12 digits) refers to.
pub fn find<'a>(images: &'a [Summary], reference: &str) -> Vec<&'a Summary> {
    let (name, digits) = (normalize(reference), reference.trim_start_matches("sha256:"));
    let has_id = |id: &String| digits.len() >= 12 && id.trim_start_matches("sha256:").starts_with(digits);
    images
        .iter()
        .filter(|image| {
            image.name == reference || image.name == name || image.digests.contains(&name) || image.id.as_ref().is_some_and(has_id)
        })
        .collect()
}

/// `app` is `docker.io/library/app:latest`. A digest supersedes a tag.
pub fn normalize(reference: &str) -> String {
    let last = reference.rsplit('/').next().unwrap_or_default();
    let suffix = last.find('@').or(last.find(':')).map_or(":latest", |start| &last[start..]);
    kubelet::pod::keyring::repository(reference) + suffix
}

/// Pins the images that earlier releases, or `ctr`, imported without a pin, and records their digests.
pub async fn pin_unpulled(store: &Store) -> Result<(), Error> {
    let records = store.records().await?;
    for record in &records {
        if is_tag(&record.name) && !is_pinned(record) && source(record, &records) != Source::Registry {
            store.label(&record.name, PINNED).await?;
        }
        if is_tag(&record.name)
            && matches!(source(record, &records), Source::Local | Source::Shared)
            && let Err(error) = store.add_digests(record, None).await
        {
            tracing::warn!(image = record.name, %error, "cannot record the digest of a loaded image");
        }
    }
    Ok(())
}

fn aliases<'a>(record: &'a Image, records: &'a [Image]) -> impl Iterator<Item = &'a str> {
    records.iter().filter(move |other| target(other) == target(record)).map(|other| other.name.as_str())
}

fn source(record: &Image, records: &[Image]) -> Source {
    let is_pull = |other: &Image| target(other) == target(record) && other.name.contains('@') && !other.labels.contains_key(LOADED);
    if [PAUSE, BUSYBOX, kubeadm::PROGRAM].contains(&record.name.as_str()) {
        Source::BuiltIn
    } else if share::generation(record).is_some() {
        Source::Shared
    } else if !is_pinned(record) && records.iter().any(is_pull) {
        // Every CRI pull also records `name@digest`.
        Source::Registry
    } else {
        Source::Local
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_found_by_short_name_or_id() {
        let id = Some("sha256:0123456789abcdef".to_owned());
        let image = |name: &str| Summary {
            name: name.into(),
            id: id.clone(),
            digests: vec![format!("{}@sha256:1", kubelet::pod::keyring::repository(name))],
            size: None,
            source: Source::Local,
            pinned: true,
        };
        let images = [image("docker.io/library/app:latest"), image("localhost:5000/app:2")];
        for (reference, count) in
            [("app", 1), ("app:2", 0), ("app:2@sha256:1", 1), ("localhost:5000/app:2", 1), ("0123456789ab", 2), ("01", 0), ("", 0)]
        {
            assert_eq!(find(&images, reference).len(), count, "{reference}");
        }
    }
}
