//! The devices that a node can use: of each pool only the newest generation, and only if all of it is known.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::core::v1::NodeSelector;
use api::quantity::{Amount, parse};
use api::resource::v1::{Device, DeviceTaint, ResourceSlice};
use api::resource::v1beta2::DeviceTaintRule;

use super::shares::{Id, Taken};
use crate::state::NodeInfo;
use crate::state::affinity::NodeAffinity;
use crate::state::volumes::Known;

/// Driver, pool, set, name.
type Counter = (String, String, String, String);

pub struct Offer<'s> {
    pub id: Id,
    pub device: &'s Device,
    pub slice: &'s ResourceSlice,
    /// The driver's, and those of DeviceTaintRules.
    pub taints: Vec<DeviceTaint>,
    /// What it takes of that which it shares with other devices (KEP-4815).
    pub counters: Vec<(Counter, Amount)>,
}

pub struct Offers<'s> {
    pub list: Vec<Offer<'s>>,
    /// What taken devices leave of shared counters.
    pub left: BTreeMap<Counter, Amount>,
}

/// Slices by the node that alone has them; those of several nodes under the empty name.
#[derive(Default)]
pub struct Slices {
    by_node: HashMap<String, Vec<Arc<ResourceSlice>>>,
    pub rules: Vec<Arc<DeviceTaintRule>>,
}

impl Slices {
    pub fn new(known: &Known<ResourceSlice>, rules: &Known<DeviceTaintRule>) -> Self {
        let mut all = Self { by_node: HashMap::new(), rules: rules.list() };
        for slice in known.list() {
            all.by_node.entry(slice.spec.node_name.clone().unwrap_or_default()).or_default().push(slice);
        }
        all
    }

    pub fn of(&self, node: &str) -> Vec<Arc<ResourceSlice>> {
        ["", node].iter().filter_map(|name| self.by_node.get(*name)).flatten().cloned().collect()
    }
}

fn selects(selector: Option<&NodeSelector>, node: &NodeInfo) -> bool {
    selector.is_some_and(|selector| NodeAffinity::required(Some(selector)).required_holds(&node.name, node.labels()))
}

/// The slices of each pool that is complete.
fn pools(slices: &[Arc<ResourceSlice>]) -> Vec<Vec<&ResourceSlice>> {
    let mut pools: BTreeMap<(&str, &str), Vec<&ResourceSlice>> = BTreeMap::new();
    for slice in slices {
        let of_pool = pools.entry((&slice.spec.driver, &slice.spec.pool.name)).or_default();
        let newest = of_pool.first().map_or(i64::MIN, |known| known.spec.pool.generation);
        if slice.spec.pool.generation > newest {
            of_pool.clear();
        }
        if slice.spec.pool.generation >= newest {
            of_pool.push(slice);
        }
    }
    let is_complete = |of_pool: &Vec<&ResourceSlice>| {
        usize::try_from(of_pool[0].spec.pool.resource_slice_count).is_ok_and(|count| of_pool.len() >= count)
    };
    let mut complete: Vec<_> = pools.into_values().filter(is_complete).collect();
    complete.iter_mut().for_each(|of_pool| of_pool.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name)));
    complete
}

/// Whether the node can use the device.
fn is_here(slice: &ResourceSlice, device: &Device, node: &NodeInfo) -> bool {
    let here = |all: Option<bool>, name: Option<&String>, selector: Option<&NodeSelector>| {
        all == Some(true) || name.is_some_and(|name| **name == *node.name) || selects(selector, node)
    };
    let spec = &slice.spec;
    here(spec.all_nodes, spec.node_name.as_ref(), spec.node_selector.as_ref())
        || spec.per_device_node_selection == Some(true) && here(device.all_nodes, device.node_name.as_ref(), device.node_selector.as_ref())
}

fn counters(driver: &str, pool: &str, device: &Device) -> Vec<(Counter, Amount)> {
    let sets = device.consumes_counters.iter().flatten();
    let each = sets.flat_map(|set| set.counters.iter().map(|(name, counter)| (&set.counter_set, name, counter)));
    let named = |set: &String, name: &String| (driver.to_owned(), pool.to_owned(), set.clone(), name.clone());
    each.filter_map(|(set, name, counter)| Some((named(set, name), parse(&counter.value.0).ok()?))).collect()
}

impl<'s> Offers<'s> {
    pub fn new(slices: &'s [Arc<ResourceSlice>], rules: &[Arc<DeviceTaintRule>], node: &NodeInfo, taken: &Taken) -> Self {
        let mut offers = Self { list: Vec::new(), left: BTreeMap::new() };
        for of_pool in pools(slices) {
            for slice in &of_pool {
                for set in slice.spec.shared_counters.iter().flatten() {
                    for (name, counter) in set.counters.iter() {
                        let id = (slice.spec.driver.clone(), slice.spec.pool.name.clone(), set.name.clone(), name.clone());
                        offers.left.extend(parse(&counter.value.0).ok().map(|amount| (id, amount)));
                    }
                }
            }
            for slice in of_pool {
                slice.spec.devices.iter().flatten().for_each(|device| offers.add(slice, device, rules, node, taken));
            }
        }
        offers
    }

    fn add(&mut self, slice: &'s ResourceSlice, device: &'s Device, rules: &[Arc<DeviceTaintRule>], node: &NodeInfo, taken: &Taken) {
        let (driver, pool) = (&slice.spec.driver, &slice.spec.pool.name);
        let (id, counters) = ((driver.clone(), pool.clone(), device.name.clone()), counters(driver, pool, device));
        if taken.has(&id) {
            for (counter, amount) in &counters {
                self.left.entry(counter.clone()).and_modify(|left| *left -= *amount);
            }
        }
        if is_here(slice, device, node) {
            // A share more of a device costs no more of its counters.
            let counters = if taken.has(&id) { Vec::new() } else { counters };
            let taints = api::devices::taints(driver, pool, device, rules);
            self.list.push(Offer { id, device, slice, taints, counters });
        }
    }
}
