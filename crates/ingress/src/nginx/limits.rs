//! The `limit-*` annotations: request rates and concurrent requests per client address, and response bandwidth.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use http::StatusCode;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::reader::{Reader, cidrs, contains};
use crate::response::Bandwidth;

/// Per Ingress; about what nginx's 5 MB zone holds.
const MAX_CLIENTS: usize = 40_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

pub struct Limits {
    pub bandwidth: Option<Bandwidth>,
    rates: [Option<Rate>; 2],
    concurrency: Option<u32>,
    exempt: Vec<IpNet>,
    rate_status: StatusCode,
    concurrency_status: StatusCode,
    /// With the time of the last sweep.
    clients: Mutex<(HashMap<IpAddr, Client>, Instant)>,
}

/// A leaky bucket, as nginx's `limit_req` with `nodelay`.
#[derive(Clone, Copy)]
struct Rate {
    interval: Duration,
    burst: Duration,
}

struct Client {
    /// When each bucket will be empty.
    drained: [Instant; 2],
    permits: Arc<()>,
}

/// Counts as one concurrent request while it lives.
pub struct Permit {
    _count: Arc<()>,
}

impl Limits {
    pub fn parse(reader: &mut Reader<'_>) -> Self {
        let mut positive = |name| reader.parsed::<u32>(name).filter(|number| *number > 0);
        let multiplier = positive("limit-burst-multiplier").unwrap_or(5);
        let rates = [("limit-rps", 1), ("limit-rpm", 60)].map(|(name, seconds)| {
            let period = Duration::from_secs(seconds);
            positive(name).map(|requests| Rate { interval: period / requests, burst: period * multiplier })
        });
        let [rate, after] = ["limit-rate", "limit-rate-after"].map(|name| positive(name).map(|kilobytes| u64::from(kilobytes) * 1024));
        let concurrency = positive("limit-connections");
        let exempt = ["limit-allowlist", "limit-whitelist"].into_iter().find_map(|name| reader.with(name, "CIDRs", cidrs));
        Self {
            bandwidth: rate.map(|bytes_per_second| Bandwidth { bytes_per_second, after: after.unwrap_or(0) }),
            rates,
            concurrency,
            exempt: exempt.unwrap_or_default(),
            rate_status: reader.global.and_then(|global| global.rate_status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE),
            concurrency_status: reader.global.and_then(|global| global.connections_status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE),
            clients: Mutex::new((HashMap::new(), base::clock::monotonic())),
        }
    }

    /// A rejected request is not counted.
    pub fn admit(&self, address: IpAddr, now: Instant) -> Result<Option<Permit>, StatusCode> {
        if (self.concurrency.is_none() && self.rates.iter().all(Option::is_none)) || contains(&self.exempt, address) {
            return Ok(None);
        }
        let (clients, swept) = &mut *self.clients.lock();
        if clients.len() >= MAX_CLIENTS || now.duration_since(*swept) >= SWEEP_INTERVAL {
            sweep(clients, now);
            *swept = now;
        }
        let client = clients.entry(address).or_insert_with(|| Client { drained: [now; 2], permits: Arc::default() });
        if self.concurrency.is_some_and(|limit| Arc::strong_count(&client.permits) > limit as usize) {
            return Err(self.concurrency_status);
        }
        if self.rates.iter().zip(client.drained).any(|(rate, drained)| rate.is_some_and(|rate| drained.duration_since(now) > rate.burst)) {
            return Err(self.rate_status);
        }
        for (rate, drained) in self.rates.iter().zip(&mut client.drained) {
            *drained = now.max(*drained) + rate.map_or(Duration::ZERO, |rate| rate.interval);
        }
        Ok(Some(Permit { _count: client.permits.clone() }))
    }
}

/// Forgets idle clients and, in a full table, the half that is furthest from its limit.
fn sweep(clients: &mut HashMap<IpAddr, Client>, now: Instant) {
    let drained = |client: &Client| client.drained[0].max(client.drained[1]);
    let mut cutoff = now;
    if clients.len() >= MAX_CLIENTS {
        cutoff = now.max(*clients.values().map(drained).collect::<Vec<_>>().select_nth_unstable(MAX_CLIENTS / 2).1);
    }
    clients.retain(|_, client| Arc::strong_count(&client.permits) > 1 || drained(client) > cutoff);
}
