//! MemoryQoS on cgroup v2: protects memory requests from reclaim, and throttles before a limit is reached. Pure.

use std::sync::Arc;

use api::core::v1::{Container, Pod};
use api::features::{Features, Gate};
use host::cgroups::Limits;

use crate::changes::{MEMORY_QOS_BETA, MEMORY_RESERVATION_POLICY};
use crate::options::{KubeletConfiguration, ReservationPolicy};
use crate::pod::pod_level;
use crate::pod::resources::{limit, pod_limit_milli, pod_request_milli, qos, request, units};

const ALPHA_FACTOR: f64 = 0.9;

#[derive(Clone, Copy, Debug)]
pub struct MemoryQos {
    factor: Option<f64>,
    policy: ReservationPolicy,
    is_beta: bool,
}

impl MemoryQos {
    /// `None` leaves the cgroups' values alone. With the gate off, both settings have been reset, which clears earlier values.
    pub fn read(config: &KubeletConfiguration, features: &Features) -> Option<Self> {
        let is_beta = features.includes(MEMORY_QOS_BETA);
        (is_beta || features.has(Gate::MemoryQoS)).then(|| Self {
            factor: config.memory_throttling_factor.or((!is_beta).then_some(ALPHA_FACTOR)),
            policy: if features.includes(MEMORY_RESERVATION_POLICY) { config.memory_reservation_policy } else { ReservationPolicy::Hard },
            is_beta,
        })
    }

    /// `memory.min` and `memory.low`.
    fn protection(self, class: &str, request: i64) -> (i64, i64) {
        match self.policy {
            ReservationPolicy::None => (0, 0),
            ReservationPolicy::TieredReservation if class != "Guaranteed" => (0, request),
            _ => (request, 0),
        }
    }

    /// The kernel rounds it down to whole pages.
    fn high(self, request: i64, limit: i64) -> Option<i64> {
        Some((request as f64 + (limit - request) as f64 * self.factor?) as i64).filter(|high| *high > request)
    }

    /// A pod with a limit of its own is throttled as a whole.
    fn pod_limit(self, pod: &Pod) -> Option<i64> {
        pod_limit_milli(pod, "memory").filter(|_| self.is_beta && pod_level::is_set(pod)).map(|milli| milli / 1000)
    }

    /// For the CRI's `unified`.
    pub fn of_container(self, pod: &Pod, container: &Container, allocatable: i64) -> [(String, String); 3] {
        let own_limit = limit(container, "memory");
        let request = units(request(container, "memory").or(own_limit));
        let high = match units(own_limit) {
            0 if self.pod_limit(pod).is_some() || request == 0 && !self.is_beta => None,
            0 => self.high(request, allocatable),
            limit => self.high(request, limit),
        };
        let (min, low) = self.protection(qos(pod), request);
        [("memory.min", Some(min)), ("memory.low", Some(low)), ("memory.high", high)]
            .map(|(file, bytes)| (file.to_owned(), bytes.map_or_else(|| "max".into(), |bytes| bytes.to_string())))
    }

    pub fn of_pod(self, pod: &Pod) -> Limits {
        let request = pod_request_milli(pod, "memory") / 1000;
        let high = self.pod_limit(pod).and_then(|limit| self.high(request, limit));
        Limits { memory_high: Some(high.unwrap_or(-1)), ..protected(self.protection(qos(pod), request)) }
    }

    /// Of `kubepods` and of its burstable tier. A cgroup is protected only as far as its ancestors are.
    pub fn of_tiers(self, pods: &[Arc<Pod>]) -> (Limits, Limits) {
        let sum = |class| {
            self.protection(class, pods.iter().filter(|pod| qos(pod) == class).map(|pod| pod_request_milli(pod, "memory") / 1000).sum())
        };
        let ((guaranteed, _), (min, low)) = (sum("Guaranteed"), sum("Burstable"));
        (protected((guaranteed + min + low, low)), protected((min, low)))
    }
}

fn protected((min, low): (i64, i64)) -> Limits {
    Limits { memory_min: Some(min), memory_low: Some(low), ..Limits::default() }
}
