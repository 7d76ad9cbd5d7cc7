//! Device health as DRA drivers report it, for `allocatedResourcesStatus` (KEP-4680).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use api::core::v1::{Container, Pod, ResourceClaim, ResourceHealth, ResourceStatus};
use plugins::dra_health::{DeviceHealth, HealthStatus};
use tokio::time::Instant;

use super::{Claims, PreparedDevice, referenced_by};
use crate::pod::uid;

/// A report that is not renewed turns into Unknown.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The API's limit, in bytes.
const MAX_MESSAGE: usize = 1024;

struct Report {
    health: ResourceHealth,
    received: Instant,
    timeout: Duration,
}

/// The reports of one driver instance, by pool and device.
#[derive(Default)]
pub(super) struct Reports {
    devices: HashMap<(String, String), Report>,
    has_changed: bool,
}

impl Reports {
    pub fn update(&mut self, devices: Vec<DeviceHealth>) {
        for device in devices {
            let status = match device.health() {
                HealthStatus::Healthy => "Healthy",
                HealthStatus::Unhealthy => "Unhealthy",
                HealthStatus::Unknown => "Unknown",
            };
            let health = ResourceHealth { health: Some(status.into()), message: truncated(device.message), resource_id: String::new() };
            let seconds = u64::try_from(device.health_check_timeout_seconds).ok().filter(|seconds| *seconds > 0);
            let timeout = seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
            let Some(key) = device.device.map(|id| (id.pool_name, id.device_name)) else { continue };
            self.has_changed |= self.devices.get(&key).is_none_or(|report| report.health != health);
            self.devices.insert(key, Report { health, received: base::clock::monotonic(), timeout });
        }
    }

    pub fn clear(&mut self) {
        self.has_changed |= !std::mem::take(&mut self.devices).is_empty();
    }

    pub fn get(&self, pool: &str, device: &str) -> Option<ResourceHealth> {
        self.devices.get(&(pool.to_owned(), device.to_owned())).map(|report| report.health.clone())
    }

    /// Drops expired reports. Returns whether anything has changed since the last call.
    pub fn take_change(&mut self) -> bool {
        let count = self.devices.len();
        self.devices.retain(|_, report| report.received.elapsed() <= report.timeout);
        std::mem::take(&mut self.has_changed) || self.devices.len() < count
    }
}

fn truncated(mut message: String) -> Option<String> {
    if message.len() > MAX_MESSAGE {
        let end = (0..=MAX_MESSAGE - 3).rfind(|end| message.is_char_boundary(*end)).unwrap_or(0);
        message.replace_range(end.., "...");
    }
    Some(message).filter(|message| !message.is_empty())
}

impl Claims {
    /// One entry for each claim that the container references and that has devices.
    pub fn health(&self, pod: &Pod, container: &Container) -> Vec<ResourceStatus> {
        let prepared = self.prepared.lock().get(uid(pod)).cloned().unwrap_or_default();
        let status = |reference: &ResourceClaim| {
            let devices = referenced_by(reference, &prepared).into_iter().map(|(_, device)| self.device_health(device));
            let unique: BTreeMap<_, _> = devices.map(|health| (health.resource_id.clone(), health)).collect();
            let name = match reference.request.as_deref() {
                None | Some("") => format!("claim:{}", reference.name),
                Some(request) => format!("claim:{}/{request}", reference.name),
            };
            (!unique.is_empty()).then(|| ResourceStatus { name, resources: Some(unique.into_values().collect()) })
        };
        container.resources.iter().flat_map(|resources| resources.claims.iter().flatten()).filter_map(status).collect()
    }

    fn device_health(&self, PreparedDevice { cdi, driver, pool, name, .. }: &PreparedDevice) -> ResourceHealth {
        let resource_id = cdi.first().cloned().unwrap_or_else(|| format!("{driver}/{pool}/{name}"));
        match self.drivers.health(driver, pool, name) {
            Some(reported) => ResourceHealth { resource_id, ..reported },
            None => ResourceHealth { resource_id, health: Some("Unknown".into()), message: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use plugins::dra_health::DeviceIdentifier;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reports_are_truncated_and_expire() {
        let report = |name: &str, seconds| DeviceHealth {
            device: Some(DeviceIdentifier { pool_name: "p".into(), device_name: name.into() }),
            health: HealthStatus::Unhealthy.into(),
            health_check_timeout_seconds: seconds,
            message: "°".repeat(600),
        };
        let mut reports = Reports::default();
        for is_change in [true, false] {
            reports.update(vec![report("default", -1), report("lasting", i64::MAX)]);
            assert_eq!(reports.take_change(), is_change);
        }
        tokio::time::sleep(DEFAULT_TIMEOUT * 2).await;
        assert!(reports.take_change());
        assert_eq!(reports.get("p", "default"), None);
        assert_eq!(reports.get("p", "lasting").unwrap().message, Some("°".repeat(510) + "..."));
    }
}
