//! The files behind image access: a record for each pulled image, and an intent for each pull in progress.
//!
//! An image without a record counts as preloaded. The intent keeps a private image from looking so between the end of its pull and the
//! record, also if the kubelet dies there.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::pod::keyring::Login;
use crate::{files, run_blocking};

/// A full record starts over, which costs its users one more request to the registry.
const MAX_GRANTS: usize = 1000;

/// Who has shown that they can pull an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grant {
    /// Every pod: the pull was anonymous or used the node's credentials.
    Node,
    /// By UID, so that rotating the password keeps the access.
    Secret(String),
    /// By UID, for credential providers that exchange the pod's token.
    ServiceAccount(String),
    /// A hash of user name and password, which matches copies of a Secret.
    Credentials(String),
}

impl Grant {
    pub(super) fn of(login: &Login) -> BTreeSet<Self> {
        let hash = || Self::Credentials(plugins::volumes::hash(&[&login.username, "\0", &login.password]));
        matches!(login.source, Self::Secret(_)).then(hash).into_iter().chain([login.source.clone()]).collect()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Intent {
    pub image: String,
    /// The pull was cancelled, or belongs to a previous kubelet. It may have completed all the same.
    pub is_abandoned: bool,
    pub path: PathBuf,
}

pub struct ImageAccess {
    directory: PathBuf,
    intents: Mutex<Vec<Intent>>,
    /// Held by the blocking task, which outlives a cancelled caller.
    writing: Arc<tokio::sync::Mutex<()>>,
    pub(super) abandoned: Notify,
}

/// A pull in progress. Dropping it without `finish` abandons its intent.
pub struct Pull<'a>(&'a ImageAccess, Option<PathBuf>);

impl Pull<'_> {
    /// The pull has failed, or is recorded.
    pub async fn finish(self) {
        if let Some(path) = &self.1 {
            self.0.remove_intent(path).await;
        }
    }
}

impl Drop for Pull<'_> {
    fn drop(&mut self) {
        if let Some(intent) = self.0.intents.lock().iter_mut().find(|intent| Some(&intent.path) == self.1.as_ref()) {
            intent.is_abandoned = true;
            self.0.abandoned.notify_one();
        }
    }
}

pub(super) fn file_name(image_id: &str) -> String {
    image_id.replace(|c: char| !c.is_ascii_alphanumeric(), "-")
}

fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

pub(super) fn save(path: &Path, value: &impl Serialize) -> io::Result<()> {
    path.parent().map_or(Ok(()), files::create_dir)?;
    files::checkpoint(path, &serde_json::to_vec(value)?)
}

/// A damaged record grants nothing.
fn read(path: &Path) -> Option<BTreeSet<Grant>> {
    files::restore(path).unwrap_or_else(|_| Some(BTreeSet::new()))
}

impl ImageAccess {
    pub fn load(root: &Path) -> io::Result<Self> {
        let directory = root.join("image-access");
        let intent = |path: PathBuf| Some(Intent { image: files::restore(&path).ok()??, is_abandoned: true, path });
        let intents = Mutex::new(list(&directory.join("pulling"))?.into_iter().filter_map(intent).collect());
        Ok(Self { directory, intents, writing: Arc::default(), abandoned: Notify::new() })
    }

    pub async fn begin(&self, image: &str, logins: &[Login]) -> io::Result<Pull<'_>> {
        if logins.iter().all(|login| login.source == Grant::Node) {
            return Ok(Pull(self, None));
        }
        let (path, image) = (self.directory.join("pulling").join(uuid::Uuid::new_v4().to_string()), image.to_owned());
        self.intents.lock().push(Intent { image: image.clone(), is_abandoned: false, path: path.clone() });
        let pull = Pull(self, Some(path.clone()));
        self.write(move || save(&path, &image)).await?;
        Ok(pull)
    }

    async fn write(&self, change: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let held = self.writing.clone().lock_owned().await;
        run_blocking(move || {
            let _held = held;
            change()
        })
        .await
    }

    pub(super) fn intents(&self) -> Vec<Intent> {
        self.intents.lock().clone()
    }

    pub(super) async fn remove_intent(&self, path: &Path) {
        let file = path.to_owned();
        if let Err(error) = self.write(move || std::fs::remove_file(file)).await {
            tracing::warn!(path = %path.display(), %error, "cannot remove an image pull intent");
        }
        self.intents.lock().retain(|intent| intent.path != path);
    }

    fn record(&self, image_id: &str) -> PathBuf {
        self.directory.join("pulled").join(file_name(image_id))
    }

    /// `None` if the kubelet has not pulled the image.
    pub(super) async fn grants(&self, image_id: &str) -> Option<BTreeSet<Grant>> {
        let path = self.record(image_id);
        run_blocking(move || read(&path)).await
    }

    pub(super) async fn add(&self, image_id: &str, new: BTreeSet<Grant>) -> io::Result<()> {
        let path = self.record(image_id);
        self.write(move || {
            let mut grants = read(&path).filter(|grants| grants.len() < MAX_GRANTS).unwrap_or_default();
            grants.extend(new);
            if grants.contains(&Grant::Node) {
                grants = [Grant::Node].into();
            }
            save(&path, &grants)
        })
        .await
    }

    /// Removes the records of deleted images. `image_ids` runs under the lock, so that it cannot miss an image that has a record.
    pub(super) async fn prune(&self, image_ids: impl Future<Output = io::Result<Vec<String>>>) -> io::Result<()> {
        let _held = self.writing.lock().await;
        let present: BTreeSet<PathBuf> = image_ids.await?.iter().map(|id| self.record(id)).collect();
        let directory = self.directory.join("pulled");
        // An empty list more likely comes from a runtime that is not ready: there is always a pause image.
        let is_stale = move |path: &PathBuf| !present.is_empty() && !present.contains(path);
        run_blocking(move || list(&directory)?.into_iter().filter(is_stale).try_for_each(std::fs::remove_file)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(secret: &str, password: &str) -> Login {
        Login { username: "u".into(), password: password.into(), source: Grant::Secret(secret.into()) }
    }

    #[tokio::test]
    async fn records_match_rotated_and_copied_secrets_and_fail_closed() {
        let root = tempfile::tempdir().unwrap();
        let access = ImageAccess::load(root.path()).unwrap();
        access.add("sha256:1", Grant::of(&login("a", "one"))).await.unwrap();
        let grants = access.grants("sha256:1").await.unwrap();
        let matches = |(secret, password)| !grants.is_disjoint(&Grant::of(&login(secret, password)));
        assert_eq!([("a", "rotated"), ("copy", "one"), ("b", "two")].map(matches), [true, true, false]);
        std::fs::write(access.record("sha256:1"), "[").unwrap();
        for (images, expected) in [(vec![], Some(BTreeSet::new())), (vec!["sha256:1"], Some(BTreeSet::new())), (vec!["sha256:2"], None)] {
            access.prune(async { Ok(images.into_iter().map(str::to_owned).collect()) }).await.unwrap();
            assert_eq!(access.grants("sha256:1").await, expected);
        }
    }

    #[tokio::test]
    async fn an_interrupted_private_pull_leaves_its_intent() {
        let root = tempfile::tempdir().unwrap();
        let (access, logins) = (ImageAccess::load(root.path()).unwrap(), [login("a", "one")]);
        access.begin("finished:1", &logins).await.unwrap().finish().await;
        drop(access.begin("anonymous:1", &[]).await.unwrap());
        drop(access.begin("cancelled:1", &logins).await.unwrap());
        for intents in [access.intents(), ImageAccess::load(root.path()).unwrap().intents()] {
            assert!(matches!(&intents[..], [intent] if intent.image == "cancelled:1" && intent.is_abandoned), "{intents:?}");
        }
    }
}
