//! The provisioner of `oxikube.io/local-path`: makes folders of a node into volumes, and removes them. It runs on every node, for that node only, and is no
//! part of the controller manager.

mod plan;

use std::path::PathBuf;

use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::storage::v1::StorageClass;
use base::Tasks;
use client::{Api, Client, EventType, Informer, Informers, ObjectKey, Recorder, WorkQueue};
use kube::api::{DeleteParams, PostParams};
use prometheus_client::registry::Registry;
use trash::Trash;

use crate::frame::{Controller, Error, Metrics, Next, Result, run};
use plan::{Location, Removal};

/// A key with a namespace is a claim, one without is a volume.
pub struct LocalPath {
    place: Location,
    /// Without one, the directories of released volumes are deleted at once.
    trash: Option<Trash>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    client: Client,
    recorder: Recorder,
}

impl LocalPath {
    /// Serves the claims of pods on `node` with folders below `folder`, until the tasks are stopped.
    pub fn start(client: Client, node: &str, folder: PathBuf, tasks: &Tasks) {
        Self::start_with_trash(client, node, folder, None, tasks);
    }

    /// The caller keeps the trash within its limits.
    pub fn start_with_trash(client: Client, node: &str, folder: PathBuf, trash: Option<Trash>, tasks: &Tasks) {
        let informers = Informers::new(client.clone(), tasks.clone());
        let provisioner = Self {
            place: Location { node: node.into(), folder },
            trash,
            claims: informers.of(),
            volumes: informers.of(),
            classes: informers.of(),
            recorder: Recorder::new(client.clone(), plan::NAME, node),
            client,
        };
        run(provisioner, 2, tasks, &Metrics::new(&mut Registry::default()));
    }

    async fn provision(&self, claim: &PersistentVolumeClaim, key: &ObjectKey) -> Result<()> {
        let about = client::object_ref(claim);
        let class = api::volumes::class_of(claim).and_then(|name| self.classes.get(None, name));
        let volume = match plan::volume(claim, class.as_deref(), &self.place) {
            Ok(volume) => volume,
            Err(cause) => {
                self.recorder.event(&about, EventType::Warning, "ProvisioningFailed", "", cause);
                return Ok(());
            }
        };
        let name = client::key_of(&volume).name;
        if self.volumes.get(None, &name).is_some() {
            return Ok(());
        }
        let note = format!("External provisioner is provisioning volume for claim \"{key}\"");
        self.recorder.event(&about, EventType::Normal, "Provisioning", "", note);
        let Some(folder) = plan::folder(&volume, &self.place) else { return Ok(()) };
        self.recover(&volume).await?;
        let made = folder.clone();
        blocking(move || make(&made)).await?;
        let api = Api::<PersistentVolume>::all(self.client.clone());
        match api.create(&PostParams::default(), &volume).await.map_err(Error::from) {
            Err(error) if error.is_already_exists() => {
                if api.get_opt(&name).await?.is_some_and(|volume| plan::folder(&volume, &self.place).is_none()) {
                    // Another node was first. Nobody wrote there yet.
                    blocking(move || std::fs::remove_dir(folder)).await?;
                }
                return Ok(());
            }
            created => created?,
        };
        self.recorder.event(&about, EventType::Normal, "ProvisioningSucceeded", "", format!("Successfully provisioned volume {name}"));
        Ok(())
    }

    /// The record is the PersistentVolume, which has the claim's name, UID, class, size and access modes.
    async fn discard(&self, volume: &PersistentVolume, directory: PathBuf) -> Result<()> {
        tracing::info!(directory = %directory.display(), to_trash = self.trash.is_some(), "removing a volume whose claim is gone");
        let (trash, mut owner, now) = (self.trash.clone(), volume.clone(), base::clock::now());
        owner.metadata.managed_fields = None;
        let discard = move || match trash {
            Some(trash) => trash.put(&directory, serde_json::to_value(&owner)?, now).map_err(std::io::Error::other),
            None => trash::remove(&directory).map_err(std::io::Error::other),
        };
        blocking(discard).await.inspect_err(|error| {
            self.recorder.event(&client::object_ref(volume), EventType::Warning, "VolumeFailedDelete", "", error.to_string());
        })
    }

    /// A restore of the datastore can bring back a volume whose directory is in the trash.
    async fn recover(&self, volume: &PersistentVolume) -> Result<()> {
        let (Some(trash), Some(directory)) = (self.trash.clone(), plan::folder(volume, &self.place)) else { return Ok(()) };
        blocking(move || {
            if trash.recover(&directory).map_err(std::io::Error::other)? {
                tracing::info!(directory = %directory.display(), "recovered a volume from the trash");
            }
            Ok(())
        })
        .await
    }

    async fn remove(&self, volume: &PersistentVolume, removal: Removal) -> Result<()> {
        let api = Api::<PersistentVolume>::all(self.client.clone());
        let name = client::key_of(volume).name;
        // Removing data cannot be undone, and the cache may predate a restore or a change of the reclaim policy.
        if api.get_opt(&name).await?.is_none_or(|latest| latest.metadata.resource_version != volume.metadata.resource_version) {
            return Ok(());
        }
        if let Removal::WithData(folder) = removal {
            self.discard(volume, folder).await?;
        }
        if volume.metadata.deletion_timestamp.is_none() {
            // Our finalizer keeps it until the next look.
            api.delete(&name, &DeleteParams::default()).await?;
            return Ok(());
        }
        match api.replace(&name, &PostParams::default(), &plan::let_go(volume)).await.map_err(Error::from) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

/// Everybody may write there, as in an emptyDir: what user a container runs as is not known here.
fn make(folder: &std::path::Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::create_dir_all(folder)?;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o777))
}

async fn blocking(work: impl FnOnce() -> std::io::Result<()> + Send + 'static) -> Result<()> {
    let done = base::simulation::spawn_blocking(work).await.map_err(std::io::Error::other).flatten();
    done.map_err(|error| Error::Retry(format!("the volume's directory: {error}")))
}

impl Controller for LocalPath {
    type Key = ObjectKey;

    fn name(&self) -> &'static str {
        plan::NAME
    }

    fn watch(&self, queue: &WorkQueue<ObjectKey>) {
        let on = queue.clone();
        self.claims.on_change(move |delta| on.add(client::key_of(&**delta.object())));
        let on = queue.clone();
        self.volumes.on_change(move |delta| {
            on.add(client::key_of(&**delta.object()));
            // After a restore, the claim can be pending again while the cache still has its volume.
            if let client::Delta::Deleted(volume) = delta
                && let Some(claim) = &api::volumes::volume_spec(volume).claim_ref
            {
                on.add(ObjectKey::new(claim.namespace.clone().unwrap_or_default(), claim.name.clone().unwrap_or_default()));
            }
        });
    }

    async fn synced(&self) {
        tokio::join!(self.claims.synced(), self.volumes.synced(), self.classes.synced());
    }

    async fn reconcile(&self, key: &ObjectKey) -> Result<Next> {
        if key.namespace.is_empty() {
            let Some(volume) = self.volumes.get_key(key) else { return Ok(Next::Done) };
            match plan::removal(&volume, &self.place) {
                Some(removal) => self.remove(&volume, removal).await?,
                None => self.recover(&volume).await?,
            }
        } else if let Some(claim) = self.claims.get_key(key).filter(|claim| plan::is_ours(claim, &self.place)) {
            self.provision(&claim, key).await?;
        }
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod tests {
    use client::script::{Script, event, initial_events_end};
    use serde_json::json;

    use super::*;

    fn provisioner(volume_events: String, response: String) -> LocalPath {
        let informers = |events: Option<String>| Informers::new(Script::new(events).client(), Tasks::new());
        let (client, place) = (Script::new([response]).client(), Location { node: "n".into(), folder: PathBuf::new() });
        let (claims, volumes, classes) = (informers(None).of(), informers(Some(volume_events)).of(), informers(None).of());
        LocalPath { place, trash: None, claims, volumes, classes, recorder: Recorder::new(client.clone(), "test", ""), client }
    }

    #[tokio::test(start_paused = true)]
    async fn a_volume_that_vanishes_queues_its_claim() {
        let volume = json!({"metadata": {"name": "v"}, "spec": {"claimRef": {"namespace": "n", "name": "c"}}});
        let events = event("ADDED", volume.clone()) + &initial_events_end(5) + &event("DELETED", volume);
        let (provisioner, queue) = (provisioner(events, String::new()), WorkQueue::new());
        provisioner.watch(&queue);
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(queue.len(), 2);
    }

    #[tokio::test]
    async fn data_stays_if_the_cached_volume_is_outdated() {
        let volume = |version: &str| json!({"metadata": {"name": "v", "resourceVersion": version}});
        let (data, cached) = (tempfile::tempdir().unwrap(), serde_json::from_value(volume("1")).unwrap());
        provisioner(String::new(), volume("2").to_string()).remove(&cached, Removal::WithData(data.path().into())).await.unwrap();
        assert!(data.path().exists());
    }
}
