//! The DRA drivers of this node. During a rolling update a driver has several instances, each with its own registration socket.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::core::v1::ResourceHealth;
use http::uri::PathAndQuery;
use parking_lot::{Mutex, RwLock};
use plugins::dra_health::{NodeWatchResourcesRequest, NodeWatchResourcesResponse};
use plugins::registration::PluginInfo;
use prost::Message;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::health::Reports;
use crate::csi::driver::call;
use crate::runtime::calls::ready;
use crate::runtime::cri::channel;

/// In order of preference. Their messages are identical.
const SERVICES: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];
const RECONNECT: Duration = Duration::from_secs(5);

pub(super) struct Instance {
    driver: String,
    registration: PathBuf,
    service: &'static str,
    health_method: &'static str,
    channel: Channel,
    /// A driver that is killed leaves its registration socket behind.
    is_connected: AtomicBool,
    health: Mutex<Reports>,
    tasks: base::Tasks,
}

impl Instance {
    pub fn check_connected(&self) -> Result<(), String> {
        if self.is_connected.load(Ordering::Relaxed) { Ok(()) } else { Err(format!("DRA driver {} is not connected", self.driver)) }
    }

    pub async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R, String> {
        let path = PathAndQuery::try_from(format!("/k8s.io.kubelet.pkg.apis.dra.{}/{method}", self.service)).expect("made of constants");
        let response = call(async { wire::unary(&mut ready(&self.channel).await?, Request::new(request), path).await }).await;
        response.map_err(|cause| format!("{method} of {}: {cause}", self.driver))
    }

    /// The health stream doubles as a connection check: even a driver without that service responds, with Unimplemented.
    async fn monitor(self: Arc<Self>) {
        loop {
            let mut watch = std::pin::pin!(self.watch_health());
            let result = match tokio::time::timeout(Duration::from_secs(1), &mut watch).await {
                Ok(result) => result,
                Err(_) => {
                    // grpc-go sends no response headers until there is a first report.
                    self.is_connected.store(true, Ordering::Relaxed);
                    watch.await
                }
            };
            let is_transport_error = result.is_err_and(|status| status.source().is_some());
            self.is_connected.store(!is_transport_error, Ordering::Relaxed);
            self.health.lock().clear();
            tokio::time::sleep(RECONNECT).await;
        }
    }

    async fn watch_health(&self) -> Result<(), Status> {
        let (request, path) = (Request::new(NodeWatchResourcesRequest {}), PathAndQuery::from_static(self.health_method));
        let codec = tonic_prost::ProstCodec::<_, NodeWatchResourcesResponse>::default();
        let mut stream = ready(&self.channel).await?.server_streaming(request, path, codec).await?.into_inner();
        while let Some(response) = stream.message().await? {
            self.health.lock().update(response.devices);
        }
        Ok(())
    }
}

#[derive(Default)]
pub struct Drivers {
    /// Oldest first.
    instances: RwLock<Vec<Arc<Instance>>>,
    has_lost_instance: AtomicBool,
}

impl Drivers {
    pub fn register(&self, tasks: &base::Tasks, info: &PluginInfo, registration: &Path, endpoint: PathBuf) -> Result<(), String> {
        let (driver, versions) = (&info.name, &info.supported_versions);
        let service = SERVICES.into_iter().find(|service| versions.iter().any(|version| version == service));
        let instance = Arc::new(Instance {
            driver: driver.clone(),
            registration: registration.to_owned(),
            service: service
                .ok_or_else(|| format!("DRA driver {driver} serves {versions:?}, but the kubelet needs one of {SERVICES:?}"))?,
            // The messages of both versions are identical.
            health_method: match versions.iter().any(|version| version == "v1.DRAResourceHealth") {
                true => "/v1.DRAResourceHealth/NodeWatchResources",
                false => "/v1alpha1.DRAResourceHealth/NodeWatchResources",
            },
            channel: channel(endpoint),
            is_connected: AtomicBool::new(true),
            health: Mutex::default(),
            tasks: tasks.child(),
        });
        self.deregister(registration);
        instance.tasks.spawn("dra-health", instance.clone().monitor());
        self.instances.write().push(instance);
        tracing::info!(driver, socket = %registration.display(), "registered a DRA driver");
        Ok(())
    }

    /// Removes the instance with this registration socket, if there is one.
    pub fn deregister(&self, registration: &Path) {
        for instance in self.instances.write().extract_if(.., |instance| instance.registration == registration) {
            instance.tasks.stop();
            self.has_lost_instance.store(true, Ordering::Relaxed);
            tracing::info!(driver = instance.driver, socket = %registration.display(), "deregistered a DRA driver");
        }
    }

    /// The newest instance, preferably a connected one.
    pub(super) fn get(&self, driver: &str) -> Result<Arc<Instance>, String> {
        let instances = self.instances.read();
        let best = instances.iter().filter(|one| one.driver == driver).max_by_key(|one| one.is_connected.load(Ordering::Relaxed));
        best.cloned().ok_or_else(|| format!("DRA driver {driver} is not registered"))
    }

    pub(super) fn connected(&self) -> BTreeSet<String> {
        self.instances.read().iter().filter(|one| one.is_connected.load(Ordering::Relaxed)).map(|one| one.driver.clone()).collect()
    }

    pub(super) fn health(&self, driver: &str, pool: &str, device: &str) -> Option<ResourceHealth> {
        self.instances.read().iter().rev().filter(|one| one.driver == driver).find_map(|one| one.health.lock().get(pool, device))
    }

    /// Whether the health of any device has changed since the last call.
    pub fn take_health_change(&self) -> bool {
        let changed = self.instances.read().iter().filter(|instance| instance.health.lock().take_change()).count();
        self.has_lost_instance.swap(false, Ordering::Relaxed) || changed > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn instances_of_a_driver_come_and_go_independently() {
        let (drivers, tasks, directory) = (Drivers::default(), base::Tasks::new(), tempfile::tempdir().unwrap());
        let register = |socket: &str, version: &str| {
            let info = PluginInfo { name: "gpu".into(), supported_versions: vec![version.into()], ..PluginInfo::default() };
            drivers.register(&tasks, &info, Path::new(socket), directory.path().join(socket))
        };
        assert!(register("ancient", "v1alpha3.Node").is_err());
        for (stopped, left) in [("old", "v1.DRAPlugin"), ("new", "v1beta1.DRAPlugin")] {
            register("old", "v1beta1.DRAPlugin").unwrap();
            register("new", "v1.DRAPlugin").unwrap();
            assert_eq!(drivers.get("gpu").unwrap().service, "v1.DRAPlugin");
            drivers.deregister(Path::new(stopped));
            assert_eq!(drivers.get("gpu").unwrap().service, left);
        }
        tokio::time::sleep(RECONNECT / 2).await;
        assert!(drivers.connected().is_empty(), "nothing listens on the socket");
        drivers.deregister(Path::new("old"));
        assert!(drivers.get("gpu").is_err());
    }
}
