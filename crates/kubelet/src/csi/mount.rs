//! A driver's volume on its way into a pod: attached by a controller, staged for the node, published for the pod (csi_attacher.go, csi_mounter.go,
//! csi_block.go).

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::core::v1::{PersistentVolumeClaim, Pod, SecretReference};
use api::features::Gate;
use api::storage::v1::{CSIDriverSpec, VolumeAttachment};
use client::{Api, EventType};
use kube::api::{Patch, PatchParams};
use plugins::csi::{CapacityRange, NodeExpandVolumeRequest, NodePublishVolumeRequest, NodeStageVolumeRequest};
use serde_json::json;

use super::driver::{Driver, failed, renew_limit, with_timeout};
use super::expansion::Expansion;
use super::record::Record;
use super::source::Source;
use super::state::{MountState, is_final};
use crate::context::Context;
use crate::objects::api_text;
use crate::pod::{described, spec, uid};
use crate::run_blocking;

/// Upstream's podAttachAndMountTimeout, nearly.
const ATTACH: Duration = Duration::from_secs(120);
/// The cause of a mount that can never succeed on this node.
pub const ATTACH_LIMIT: &str = "the node has reached its volume attachment limit";

/// What a pod gets.
#[derive(Debug)]
pub struct Published {
    pub path: PathBuf,
    pub read_only: bool,
    /// The kubelet has to give the files to the pod's group.
    pub needs_group: bool,
    /// It was mounted with the pod's SELinux label.
    pub is_labelled: bool,
}

/// One volume, and all that calls about it need.
struct Mount<'a> {
    context: &'a Context,
    pod: &'a Pod,
    source: &'a Source,
    driver: Driver,
    rules: Option<CSIDriverSpec>,
    /// The pod's group, where the driver gives the files to it.
    group: Option<i64>,
    staging: PathBuf,
    target: PathBuf,
}

/// Brings the volume into the pod's folder, or finds it there.
pub async fn mount(context: &Context, pod: &Pod, volume: &str, source: Source) -> Result<Published, String> {
    let record = source.record.clone();
    let published = bring(context, pod, volume, source).await?;
    if context.csi.published(uid(pod), volume).is_none() {
        context.csi.published.lock().push((uid(pod).to_owned(), volume.to_owned(), record));
    }
    Ok(published)
}

async fn bring(context: &Context, pod: &Pod, volume: &str, mut source: Source) -> Result<Published, String> {
    context.csi.objects.synced().await;
    let rules = context.csi.objects.get(None, &source.record.driver).map(|driver| driver.spec.clone());
    source.check_mode(rules.as_ref())?;
    if source.needs_attachment(rules.as_ref()) {
        let record = &source.record;
        source.record.attachment = plugins::volumes::attachment(&record.driver, &record.handle, &context.settings.node_name);
    }
    source.record.label = label(context, pod, volume, &source, rules.as_ref()).await?;
    source.mount_options.extend(source.record.label.iter().map(|label| format!("context={label:?}")));
    let is_labelled = source.record.label.is_some();
    let root = &context.settings.root_dir;
    let group = spec(pod).security_context.as_ref().and_then(|security| security.fs_group);
    // fsGroupPolicy restricts only the kubelet's own ownership changes, not VOLUME_MOUNT_GROUP.
    let may_chown = group.is_some() && source.takes_group(rules.as_ref());
    let (staging, target) = (source.record.staging(root), source.record.target(root, uid(pod)));
    let is_there = is_published(context, uid(pod), &source.record).await?;
    let again = rules.as_ref().is_some_and(|rules| rules.requires_republish == Some(true));
    if is_there && !again && source.expansion.is_none() {
        let gives_group = context.csi.driver(&source.record.driver).is_ok_and(|driver| driver.gives_group);
        return Ok(Published { path: target, read_only: source.read_only, needs_group: may_chown && !gives_group, is_labelled });
    }
    let driver = context.csi.driver(&source.record.driver)?;
    let needs_group = may_chown && !driver.gives_group;
    let group = group.filter(|_| driver.gives_group);
    let mount = Mount { context, pod, source: &source, driver, rules, group, staging, target };
    if !is_there || again {
        mount.publish().await?;
    }
    if let Some(expansion) = &source.expansion {
        mount.expand(expansion).await?;
    }
    Ok(Published { path: mount.target, read_only: source.read_only, needs_group, is_labelled })
}

/// A mounted volume keeps its SELinux label when the gates change. Older records of ReadWriteOncePod volumes lack theirs.
async fn label(
    context: &Context,
    pod: &Pod,
    volume: &str,
    source: &Source,
    rules: Option<&CSIDriverSpec>,
) -> Result<Option<String>, String> {
    if !context.machine.read().selinux {
        return Ok(None);
    }
    let (root, pod_uid) = (context.settings.root_dir.clone(), uid(pod).to_owned());
    let records = run_blocking(move || super::record::of_pod(&root, &pod_uid)).await?;
    Ok(match records.into_iter().find(|record| record.is_same_volume(&source.record)) {
        Some(record) if record.label.is_some() || !source.is_exclusive() => record.label.filter(|label| !label.is_empty()),
        _ => source.label(pod, volume, rules, &context.settings.features),
    })
}

/// Whether the driver confirmed the volume and its mount still exists.
async fn is_published(context: &Context, pod_uid: &str, record: &Record) -> Result<bool, String> {
    if context.csi.state(pod_uid, record) != MountState::Mounted {
        return Ok(false);
    }
    let target = record.target(&context.settings.root_dir, pod_uid);
    let is_mounted = run_blocking(move || host::mounts::is_mount_point(&target)).await.map_err(|error| error.to_string())?;
    if !is_mounted {
        context.csi.set_state(pod_uid, record, MountState::Uncertain);
        // The staging mount may have disappeared with it.
        context.csi.staged.lock().remove(&record.unique_name());
    }
    Ok(is_mounted)
}

impl Mount<'_> {
    fn told(&self, path: &Path) -> String {
        self.context.settings.for_plugins(path)
    }

    async fn publish(&self) -> Result<(), String> {
        let record = self.source.record.clone();
        let name = record.unique_name();
        {
            // Whoever takes the volume from another pod now sees that this one wants it too.
            let _held = self.context.csi.locks.lock(&name).await;
            let _shield = self.context.shields.raise(uid(self.pod)).await;
            self.check_exclusive().await?;
            if self.context.machine.read().selinux {
                super::selinux::check(&record, uid(self.pod), &self.records().await?).map_err(|conflict| conflict.to_string())?;
            }
            let (root, uid) = (self.context.settings.root_dir.clone(), uid(self.pod).to_owned());
            run_blocking(move || record.save(&root, &uid)).await.map_err(|error| error.to_string())?;
            if self.source.record.attachment.is_empty() {
                self.release_unused_attachment(&name).await;
            } else if self.context.csi.in_use.lock().insert(name.clone()) {
                self.context.csi.news.notify_one();
            }
        }
        let attached = self.attached(&name).await?;
        let _held = self.context.csi.locks.lock(&name).await;
        let stages = self.driver.stages && !self.source.is_ephemeral();
        if stages && !self.context.csi.staged.lock().contains(&name) {
            self.stage(&attached).await?;
            self.context.csi.staged.lock().insert(name);
        }
        let mut context = self.source.context(self.pod, self.rules.as_ref());
        let mut secrets = self.secret(self.source.publish_secret.as_ref()).await?;
        if let Some(tokens) = self.tokens().await? {
            let in_secrets = self.rules.as_ref().and_then(|rules| rules.service_account_token_in_secrets) == Some(true);
            let place = if in_secrets { &mut secrets } else { &mut context };
            place.insert("csi.storage.k8s.io/serviceAccount.tokens".into(), tokens);
        }
        make(self.target.parent().unwrap_or(Path::new("/"))).await?;
        let request = NodePublishVolumeRequest {
            volume_id: self.source.record.handle.clone(),
            publish_context: attached,
            staging_target_path: if stages { self.told(&self.staging) } else { String::new() },
            target_path: self.told(&self.target),
            volume_capability: Some(self.source.capability(&self.driver, self.group)),
            readonly: self.source.read_only,
            secrets,
            volume_context: context,
        };
        self.call_publish(request).await
    }

    /// A pod may have waited for an attachment before the CSIDriver said that none is needed. A volume that may be mounted stays attached.
    async fn release_unused_attachment(&self, name: &str) {
        let csi = &self.context.csi;
        let is_in_use = csi.in_use.lock().contains(name);
        if is_in_use && !self.may_be_published().await && !super::unmount::may_exist(&self.staging).await {
            csi.in_use.lock().remove(name);
            csi.news.notify_one();
        }
    }

    /// The volume's records on this node, with their pods' UIDs.
    async fn records(&self) -> Result<Vec<(String, Record)>, String> {
        let root = self.context.settings.root_dir.clone();
        let mut records = run_blocking(move || super::record::all(&root)).await?;
        records.retain(|(_, record)| record.is_same_volume(&self.source.record));
        Ok(records)
    }

    async fn may_be_published(&self) -> bool {
        let Ok(records) = self.records().await else { return true };
        records.iter().any(|(pod, record)| self.context.csi.state(pod, record) != MountState::NotMounted)
    }

    /// The scheduler's check misses pods that set `nodeName`, and pods that were deleted by force but still run. Needs the volume's lock.
    async fn check_exclusive(&self) -> Result<(), String> {
        if !self.source.access_modes.iter().any(|mode| mode == "ReadWriteOncePod") {
            return Ok(());
        }
        // The first record owns the volume even before it is mounted, because a restarted kubelet cannot tell the difference.
        let (root, record) = (self.context.settings.root_dir.clone(), self.source.record.clone());
        let holders = run_blocking(move || super::record::holders(&root, &record)).await?;
        if holders.first().is_none_or(|owner| owner == uid(self.pod)) {
            return Ok(());
        }
        Err(crate::volumes::exclusive::Refusal::InUse.to_string())
    }

    fn needs_attachment(&self) -> bool {
        let driver = self.context.csi.objects.get(None, &self.source.record.driver);
        self.source.needs_attachment(driver.as_ref().map(|driver| &driver.spec))
    }

    async fn call_publish(&self, request: NodePublishVolumeRequest) -> Result<(), String> {
        let (csi, pod_uid, record) = (&self.context.csi, uid(self.pod), &self.source.record);
        let _shield = self.context.shields.raise(pod_uid).await;
        let before = csi.state(pod_uid, record);
        csi.set_state(pod_uid, record, before.publishing());
        let result = with_timeout(self.driver.client.clone().node_publish_volume(request)).await;
        csi.set_state(pod_uid, record, before.after_publish(result.as_ref().err()));
        result.map(drop).map_err(failed)
    }

    async fn stage(&self, attached: &HashMap<String, String>) -> Result<(), String> {
        let request = NodeStageVolumeRequest {
            volume_id: self.source.record.handle.clone(),
            publish_context: attached.clone(),
            staging_target_path: self.told(&self.staging),
            volume_capability: Some(self.source.capability(&self.driver, self.group)),
            secrets: self.secret(self.source.stage_secret.as_ref()).await?,
            volume_context: self.source.attributes.clone().into_iter().collect(),
        };
        let _shield = self.context.shields.raise(uid(self.pod)).await;
        let is_first = !super::unmount::may_exist(&self.staging).await;
        make(&self.staging).await?;
        let Err(status) = with_timeout(self.driver.client.clone().node_stage_volume(request)).await else { return Ok(()) };
        // The directory marks the volume as possibly staged.
        if is_first
            && is_final(&status)
            && let Err(cause) = super::unmount::remove_staging(self.context, &self.source.record).await
        {
            tracing::warn!(cause, "cannot remove the staging directory after NodeStageVolume failed");
        }
        Err(failed(status))
    }

    /// Waits until a controller has attached the volume, and returns what its driver says about that.
    async fn attached(&self, name: &str) -> Result<HashMap<String, String>, String> {
        if self.source.record.attachment.is_empty() {
            return Ok(HashMap::new());
        }
        let mut changes = self.context.csi.changes.subscribe();
        let listed = async {
            while !self.is_listed(name) && self.needs_attachment() {
                if changes.changed().await.is_err() {
                    break;
                }
            }
        };
        let listed = tokio::select! {
            listed = tokio::time::timeout(ATTACH, listed) => listed,
            () = self.attach_limit_reached(), if self.context.has(Gate::MutableCSINodeAllocatableCount) => return Err(ATTACH_LIMIT.into()),
        };
        if !self.needs_attachment() {
            return Err(format!("CSIDriver {} no longer requires an attachment; retrying without one", self.source.record.driver));
        }
        if listed.is_err() {
            return Err(format!("volume {name:?} is not attached to the node yet: timed out waiting for the condition"));
        }
        let api = Api::<VolumeAttachment>::all(self.context.client.clone());
        let id = &self.source.record.attachment;
        let attachment = api.get(id).await;
        let attachment = attachment.map_err(|error| format!("failed to get volume attachment {id}: {}", api_text(&error)))?;
        let status = attachment.status.unwrap_or_default();
        match status.attach_error.and_then(|error| error.message) {
            _ if status.attached && attachment.metadata.deletion_timestamp.is_none() => {
                Ok(status.attachment_metadata.unwrap_or_default().into_iter().collect())
            }
            Some(cause) => Err(cause),
            None => Err(format!("volume attachment {id} is not attached")),
        }
    }

    /// Resolves if attaching fails with ResourceExhausted, for drivers whose limit can change (KEP-4876).
    async fn attach_limit_reached(&self) {
        let (api, record) = (Api::<VolumeAttachment>::all(self.context.client.clone()), &self.source.record);
        while self.rules.as_ref().is_some_and(|rules| rules.node_allocatable_update_period_seconds.is_some()) {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let code = api.get(&record.attachment).await.ok().and_then(|attachment| attachment.status?.attach_error?.error_code);
            if code == Some(tonic::Code::ResourceExhausted.into()) {
                return renew_limit(self.context, &record.driver, &self.driver).await;
            }
        }
        std::future::pending().await
    }

    /// The node's status shows the volume both as attached and as one that must stay so.
    fn is_listed(&self, name: &str) -> bool {
        let Some(node) = self.context.node.get(None, &self.context.settings.node_name) else { return false };
        let Some(status) = &node.status else { return false };
        status.volumes_in_use.iter().flatten().any(|used| used == name)
            && status.volumes_attached.iter().flatten().any(|attached| attached.name == name)
    }

    async fn secret(&self, reference: Option<&SecretReference>) -> Result<HashMap<String, String>, String> {
        let Some(reference) = reference else { return Ok(HashMap::new()) };
        let (namespace, name) = (reference.namespace.as_deref().unwrap_or_default(), reference.name.as_deref().unwrap_or_default());
        let secret = self.context.objects.secret(namespace, name).await;
        let secret = secret.map_err(|error| format!("failed to get secret {namespace}/{name}: {error}"))?;
        let data = secret.data.unwrap_or_default();
        Ok(data.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect())
    }

    /// The pod's tokens for the audiences that the driver wants, as the JSON that drivers read.
    async fn tokens(&self) -> Result<Option<String>, String> {
        let wanted = self.rules.iter().flat_map(|rules| rules.token_requests.iter().flatten());
        let mut tokens = BTreeMap::new();
        for request in wanted {
            let seconds = request.expiration_seconds.unwrap_or(3600);
            let token = self.context.tokens.whole(self.pod, &request.audience, seconds).await.map_err(|error| error.to_string())?;
            let expires = api::meta::v1::Time(token.expires);
            tokens.insert(request.audience.clone(), json!({"token": token.token, "expirationTimestamp": expires}));
        }
        Ok((!tokens.is_empty()).then(|| json!(tokens).to_string()))
    }

    /// The file system follows the volume, which was made bigger, and the claim says so.
    async fn expand(&self, expansion: &Expansion) -> Result<(), String> {
        let mut error = None;
        if self.driver.expands {
            let bytes = api::quantity::parse(&expansion.capacity.0).map_or(0, |quantity| quantity.value());
            let request = NodeExpandVolumeRequest {
                volume_id: self.source.record.handle.clone(),
                volume_path: self.told(&self.target),
                capacity_range: Some(CapacityRange { required_bytes: bytes, limit_bytes: 0 }),
                staging_target_path: if self.driver.stages { self.told(&self.staging) } else { String::new() },
                volume_capability: Some(self.source.capability(&self.driver, self.group)),
                secrets: self.secret(self.source.expand_secret.as_ref()).await?,
            };
            let _held = self.context.csi.locks.lock(&self.source.record.unique_name()).await;
            let _shield = self.context.shields.raise(uid(self.pod)).await;
            error = with_timeout(self.driver.client.clone().node_expand_volume(request)).await.err();
        }
        let key = client::key_of(&expansion.claim);
        let api = Api::<PersistentVolumeClaim>::namespaced(self.context.client.clone(), &key.namespace);
        let written = api.patch_status(&key.name, &PatchParams::default(), &Patch::Merge(&expansion.patch(error.as_ref()))).await;
        written.map_err(|error| format!("error updating PVC {key}: {}", api_text(&error)))?;
        if let Some(cause) = error.map(failed) {
            let note = format!("NodeExpandVolume.NodeExpandVolume failed for volume {:?} : {cause}", self.source.record.name);
            self.context.event(self.pod, None, EventType::Warning, "VolumeResizeFailed", note);
            // The volume is still usable at its old size.
            return Ok(());
        }
        tracing::info!(pod = described(self.pod), volume = self.source.record.name, "expanded a volume's file system");
        let note = format!("MountVolume.NodeExpandVolume succeeded for volume {:?}", self.source.record.name);
        self.context.event(self.pod, None, EventType::Normal, "FileSystemResizeSuccessful", note);
        Ok(())
    }
}

async fn make(folder: &Path) -> Result<(), String> {
    let made = folder.to_owned();
    // A dead mount fails every stat, and only its driver can repair it.
    let done = run_blocking(move || if host::mounts::is_mount_point(&made)? { Ok(()) } else { crate::files::create_dir(&made) }).await;
    done.map_err(|error| format!("making {}: {error}", folder.display()))
}
