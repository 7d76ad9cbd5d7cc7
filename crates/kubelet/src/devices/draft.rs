//! Chooses a pod's devices on a copy of the device manager's state, near the NUMA nodes that the topology manager names.

use std::collections::{BTreeMap, BTreeSet};

use api::core::v1::{Container, Pod};
use plugins::devices::device_plugin_client::DevicePluginClient;
use plugins::devices::{ContainerPreferredAllocationRequest, PreferredAllocationRequest};
use tonic::transport::Channel;

use super::choose::{Wish, choose, wishes};
use super::{Devices, State};
use crate::csi::driver::call;
use crate::pod::uid;
use crate::topology::hints::{Hint, Mask, Subject};

pub(super) const NO_DEVICES: &str = "no healthy devices present; cannot allocate unhealthy devices";

/// The devices of one resource.
#[derive(Default)]
struct Stock {
    nodes: BTreeMap<String, Mask>,
    free: BTreeSet<String>,
    /// Of init containers that have exited by the time the next container starts.
    reusable: BTreeSet<String>,
    /// The plugin, if it has preferences.
    advisor: Option<DevicePluginClient<Channel>>,
}

impl Stock {
    fn is_near(&self, id: &str, mask: Mask) -> bool {
        self.nodes.get(id).is_some_and(|nodes| nodes.overlaps(mask))
    }

    fn hints(&self, count: u64, host: Mask) -> Option<Vec<Hint>> {
        let located: Mask = self.nodes.values().flat_map(|mask| mask.nodes()).collect();
        let fits_when_idle = |mask| self.nodes.values().filter(|nodes| nodes.overlaps(mask)).count() as u64 >= count;
        let fits_now = |mask| {
            self.reusable.iter().all(|id| self.is_near(id, mask) || !self.nodes.contains_key(id))
                && self.free.union(&self.reusable).filter(|id| self.is_near(id, mask)).count() as u64 >= count
        };
        (count > 0 && !located.is_empty()).then(|| Hint::all(located.intersection(host), fits_when_idle, fits_now))
    }

    async fn take(&mut self, wish: &Wish, nodes: Mask) -> Result<BTreeSet<String>, String> {
        let near: BTreeSet<String> = self.free.iter().filter(|id| self.is_near(id, nodes)).cloned().collect();
        let (offered, required) = match !nodes.is_empty() && near.len() + self.reusable.len() >= wish.count {
            true => (near, self.reusable.clone()),
            false => (&self.free - &near, &self.reusable | &near),
        };
        let preferred = match &mut self.advisor {
            Some(plugin) if offered.len() + required.len() > wish.count => ask(plugin, wish, &offered, &required).await,
            _ => None,
        };
        let ids = choose(wish, &offered, &required, preferred)?;
        self.free = &self.free - &ids;
        self.reusable = if wish.passes_on { &self.reusable | &ids } else { &self.reusable - &ids };
        Ok(ids)
    }
}

pub struct Draft {
    wishes: Vec<Wish>,
    stocks: BTreeMap<String, Stock>,
    pub chosen: Vec<(Wish, BTreeSet<String>)>,
}

impl Draft {
    /// One list for each requested resource whose plugin reports NUMA nodes.
    pub fn hints(&self, subject: Subject<'_>, host: Mask) -> Vec<Vec<Hint>> {
        let count = |resource: &str, container: &Container| {
            self.wishes
                .iter()
                .find(|wish| wish.resource == resource && wish.container == container.name)
                .map_or(0, |wish| wish.count as u64)
        };
        self.stocks
            .iter()
            .filter_map(|(resource, stock)| stock.hints(subject.amount(|container| count(resource, container)), host))
            .collect()
    }

    pub async fn assign(&mut self, container: &Container, nodes: Mask) -> Result<(), String> {
        for wish in &self.wishes {
            if wish.container == container.name {
                let ids = self.stocks.get_mut(&wish.resource).ok_or(NO_DEVICES)?.take(wish, nodes).await?;
                self.chosen.push((wish.clone(), ids));
            }
        }
        Ok(())
    }

    #[cfg(test)]
    pub fn with_free_devices(pod: &Pod, resource: &str, nodes: BTreeMap<String, Mask>) -> Self {
        let stock = Stock { free: nodes.keys().cloned().collect(), nodes, ..Stock::default() };
        Self { wishes: wishes(pod, |name| name == resource), stocks: [(resource.to_owned(), stock)].into(), chosen: Vec::new() }
    }
}

impl State {
    fn open_wishes(&self, pod: &Pod) -> Vec<Wish> {
        wishes(pod, |name| self.known.contains(name) && !self.given.contains_key(uid(pod)) && !crate::claims::stands_for(pod, name))
    }

    fn stock(&self, name: &str) -> Option<Stock> {
        let (resource, taken) = (self.resources.get(name)?, self.taken(name));
        let healthy = resource.devices.iter().filter(|(_, healthy)| **healthy && resource.lost.is_none()).map(|(id, _)| id);
        Some(Stock {
            nodes: resource.nodes.clone(),
            free: healthy.filter(|id| !taken.contains(*id)).cloned().collect(),
            advisor: resource.options.get_preferred_allocation_available.then(|| resource.client.clone()),
            ..Stock::default()
        })
    }
}

impl Devices {
    /// Whether the pod needs devices and has none yet.
    pub fn is_missing(&self, pod: &Pod) -> bool {
        !self.state.lock().open_wishes(pod).is_empty()
    }

    pub fn draft(&self, pod: &Pod) -> Draft {
        let state = self.state.lock();
        let wishes = state.open_wishes(pod);
        let stocks = wishes.iter().filter_map(|wish| Some((wish.resource.clone(), state.stock(&wish.resource)?))).collect();
        Draft { wishes, stocks, chosen: Vec::new() }
    }
}

/// What the plugin would choose. One that cannot say is not asked again, and chooses nothing.
async fn ask(
    client: &mut DevicePluginClient<Channel>,
    wish: &Wish,
    free: &BTreeSet<String>,
    passed_on: &BTreeSet<String>,
) -> Option<Vec<String>> {
    let request = ContainerPreferredAllocationRequest {
        available_device_i_ds: free.union(passed_on).cloned().collect(),
        must_include_device_i_ds: passed_on.iter().take(wish.count).cloned().collect(),
        allocation_size: i32::try_from(wish.count).unwrap_or(i32::MAX),
    };
    match call(client.get_preferred_allocation(PreferredAllocationRequest { container_requests: vec![request] })).await {
        Ok(answer) => answer.container_responses.into_iter().next().map(|answer| answer.device_i_ds),
        Err(cause) => {
            tracing::warn!(resource = wish.resource, cause, "cannot get the device plugin's preferred allocation");
            None
        }
    }
}
