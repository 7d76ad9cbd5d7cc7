//! The daemon's side of a rotation: applies the current phase on its turn, restarts, and reports. The restart also closes every connection
//! that was authenticated with a retired CA.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use api::core::v1::{Node, Secret};
use base::Tasks;
use client::{Api, Client, Informer, Selection};
use kube::api::{Patch, PatchParams};
use node_state::report::Readiness;
use node_state::{Installation, layout};
use pki::Certificate;
use pki::files::{read, read_required};
use serde_json::json;
use steps::ca_rotation::authorities::Successors;
use steps::ca_rotation::{ANNOTATION, NAME, NAMESPACE, Phase, Rotation, Turn, config_maps, files, fingerprint, service_account};
use steps::components;

use crate::supervisor::{Exit, Supervisor};

const COMPONENT: &str = "ca-rotation";
const TIMEOUT: Duration = Duration::from_secs(60);

struct Follower {
    node: Installation,
    client: Client,
    supervisor: Supervisor,
    /// The bundle that this process runs with.
    loaded: String,
}

pub async fn start(node: &Installation, client: &Client, supervisor: &Supervisor) -> Result<()> {
    let loaded = read_required(&node.layout.pki().join("ca.crt"))?;
    let follower = Arc::new(Follower { node: node.clone(), client: client.clone(), supervisor: supervisor.clone(), loaded });
    let start = move |tasks: Tasks| {
        tasks.spawn_critical(COMPONENT, follower.clone().run(tasks.clone()));
        std::future::ready(Ok(()))
    };
    supervisor.start(COMPONENT, start).await
}

impl Follower {
    async fn run(self: Arc<Self>, tasks: Tasks) {
        let maps = Informer::start(&config_maps(&self.client), Selection::new(format!("metadata.name={NAME}"), ""), &tasks);
        let mut changes = maps.subscribe();
        // The report lets the next control plane restart, so this node must be serving by then.
        _ = self.supervisor.report().wait_for(|report| report.readiness == Readiness::Ready).await;
        maps.synced().await;
        loop {
            let reconcile = async || self.reconcile(maps.get(Some(NAMESPACE), NAME).as_deref().map(Rotation::decode).transpose()?).await;
            let mut backoff = base::Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
            while let Err(error) = tokio::time::timeout(TIMEOUT, reconcile()).await.map_err(anyhow::Error::from).flatten() {
                tracing::warn!("cannot follow the CA rotation; retrying: {error:#}");
                tokio::time::sleep(backoff.next_delay()).await;
            }
            changes.recv().await;
        }
    }

    async fn reconcile(&self, rotation: Option<Rotation>) -> Result<()> {
        if let Some(rotation) = rotation {
            let changed = if self.node.is_control_plane() { self.control_plane(&rotation).await? } else { self.worker(&rotation).await? };
            if changed {
                self.supervisor.exit(Exit::Restart(format!("CA rotation, phase {:?}", rotation.phase)));
                return std::future::pending().await;
            }
        }
        // A witness has no Node, and is asked directly.
        if self.node.is_witness() || (!self.node.is_control_plane() && self.has_outdated_certificate()?) {
            return Ok(());
        }
        let (nodes, loaded) = (Api::<Node>::all(self.client.clone()), fingerprint(&self.loaded)?);
        let keys = self.node.is_control_plane().then_some(&loaded);
        let patch = json!({ "metadata": { "annotations": { ANNOTATION: loaded, service_account::ANNOTATION: keys } } });
        nodes.patch(self.node.name(), &PatchParams::default(), &Patch::Merge(&patch)).await.context("annotating the Node")?;
        Ok(())
    }

    fn has_applied(&self, rotation: &Rotation) -> Result<bool> {
        Ok(fingerprint(&self.loaded)? == fingerprint(&rotation.cluster_ca()?.bundle(rotation.phase))?)
    }

    /// Returns whether a restart is needed.
    async fn control_plane(&self, rotation: &Rotation) -> Result<bool> {
        let layout = &self.node.layout;
        if self.has_applied(rotation)? || rotation.turn != Turn::ControlPlane(self.node.name().into()) {
            return Ok(false);
        }
        let mut keys = BTreeMap::new();
        // Also in the first phase, so that an unreadable Secret stops the rotation before any signer has changed.
        if matches!(rotation.phase, Phase::Trust | Phase::Reissue) {
            keys = Successors::decrypt(&Api::<Secret>::namespaced(self.client.clone(), NAMESPACE).get(NAME).await?, layout)?.keys;
        }
        files::stage(layout, rotation, &keys)?;
        Ok(true)
    }

    /// Returns whether a restart is needed. `ca.crt` is written last, so an interrupted attempt is repeated.
    async fn worker(&self, rotation: &Rotation) -> Result<bool> {
        let ca = rotation.cluster_ca()?;
        let is_obsolete = rotation.phase == Phase::Complete && ca.verified_bundle(rotation.phase, &self.loaded).is_err();
        if rotation.turn != Turn::Workers || is_obsolete || (self.has_applied(rotation)? && !self.has_outdated_certificate()?) {
            return Ok(false);
        }
        let bundle = ca.verified_bundle(rotation.phase, &self.loaded)?;
        if self.is_outdated("client", &bundle)? {
            let settings = components::kubelet(&self.node, &self.node.addresses()?)?.resolve()?;
            kubelet::renewal::renew(&self.client, &settings).await?;
            anyhow::ensure!(!self.is_outdated("client", &bundle)?, "the kubelet's new certificate was signed by another CA");
        }
        if self.is_outdated("server", &bundle)? {
            // The kubelet requests one when it starts without.
            layout::remove(&self.certificate_file("server"))?;
        }
        steps::join::certificates::trust(&self.node, &bundle)?;
        Ok(true)
    }

    fn certificate_file(&self, purpose: &str) -> PathBuf {
        self.node.layout.kubelet().join(format!("pki/kubelet-{purpose}-current.pem"))
    }

    fn is_outdated(&self, purpose: &str, bundle: &str) -> Result<bool> {
        let Some(pem) = read(&self.certificate_file(purpose))? else { return Ok(false) };
        Ok(Certificate::from_pem(&pem)?.issuer != Certificate::from_pem(bundle)?.subject)
    }

    fn has_outdated_certificate(&self) -> Result<bool> {
        Ok(self.is_outdated("client", &self.loaded)? || self.is_outdated("server", &self.loaded)?)
    }
}
