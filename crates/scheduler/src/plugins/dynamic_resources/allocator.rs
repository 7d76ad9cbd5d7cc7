//! Which devices a pod's claims get on a node: a search over all ways to fill their requests, in order, that ends with the first one which constraints allow
//! (staging/src/k8s.io/dynamic-resource-allocation/structured).

use std::collections::HashMap;
use std::sync::Arc;

use api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use api::devices::tolerates;
use api::meta::v1::Time;
use api::resource::v1::{
    AllocationResult, CapacityRequirements, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceAttribute, DeviceClass,
    DeviceRequest, DeviceRequestAllocationResult, DeviceSelector, DeviceTaint, DeviceToleration, ResourceClaim,
};

use super::offers::{Offer, Offers, Slices};
use super::selector::Selectors;
use super::shares::{Amounts, Taken, consumed};
use crate::state::NodeInfo;

/// A search that takes longer is given up: the pod asks for what could only be found by chance.
const MOST_STEPS: usize = 100_000;

/// The API server refuses a claim with more devices.
const MOST_RESULTS: usize = 32;

/// The place of a claim, and what is wrong with it.
type Fault = (usize, String);

/// A request, or one of its alternatives, in the same words.
struct Wish<'r> {
    claim: usize,
    name: String,
    class: &'r str,
    mode: Option<&'r str>,
    count: Option<i64>,
    selectors: Option<&'r [DeviceSelector]>,
    tolerations: Option<&'r [DeviceToleration]>,
    capacity: Option<&'r CapacityRequirements>,
    admin: bool,
}

/// One way to fill a request.
struct Choice<'c> {
    /// The place of its claim.
    claim: usize,
    /// `request`, or `request/alternative`.
    name: String,
    class: &'c DeviceClass,
    /// `None`: all that fit.
    count: Option<usize>,
    admin: bool,
    tolerations: &'c [DeviceToleration],
    /// How much of each device it wants, where it is not all.
    capacity: Option<&'c CapacityRequirements>,
    /// Places in the list of offers, and the error where a selector could not tell: that counts only if the device would be taken.
    fitting: Vec<(usize, Option<String>)>,
}

pub fn requests_of(claim: &ResourceClaim) -> impl Iterator<Item = &DeviceRequest> {
    claim.spec.iter().flat_map(|spec| &spec.devices).flat_map(|devices| devices.requests.iter().flatten())
}

fn tolerated(taint: &DeviceTaint, tolerations: &[DeviceToleration]) -> bool {
    taint.effect == "None" || tolerations.iter().any(|toleration| tolerates(toleration, taint))
}

/// Tells shares of one device apart: a random UUID.
fn share_id() -> String {
    let bits = rand::random::<u128>() & !(0xf000 << 64 | 0xc000 << 48) | 0x4000 << 64 | 0x8000 << 48;
    let text = format!("{bits:032x}");
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

/// An attribute; one without a domain is in that of the driver.
fn attribute<'d>(offer: &Offer<'d>, name: &str) -> Option<&'d DeviceAttribute> {
    let all = offer.device.attributes.as_ref()?;
    all.get(name).or_else(|| all.get(name.split_once('/').filter(|(domain, _)| *domain == offer.id.0)?.1))
}

/// Looks for the devices of one pod on one node.
pub struct Search<'a> {
    pub slices: &'a Slices,
    pub classes: &'a [Arc<DeviceClass>],
    pub selectors: &'a Selectors,
    /// What others have.
    pub taken: &'a Taken,
}

struct Way<'r, 's> {
    offers: &'r Offers<'s>,
    /// By request, those of one claim after those of the other.
    choices: &'r [Vec<Choice<'r>>],
    claims: &'r [&'r ResourceClaim],
    taken: &'r Taken,
    /// The request's place, that of its choice, and that of the offer.
    chosen: Vec<(usize, usize, usize)>,
    steps: usize,
    /// Ends the search.
    fault: Option<Fault>,
}

impl Search<'_> {
    /// The devices of each claim on this node; `None` where there are not enough. One search for all, as what one claim takes another may need.
    pub fn allocate(&self, claims: &[&ResourceClaim], node: &NodeInfo) -> Result<Option<Vec<AllocationResult>>, Fault> {
        if claims.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let slices = self.slices.of(&node.name);
        let offers = Offers::new(&slices, &self.slices.rules, node, self.taken);
        let mut choices = Vec::new();
        for (at, claim) in claims.iter().enumerate() {
            for request in requests_of(claim) {
                choices.push(self.choices(at, request, &offers.list).map_err(|cause| (at, cause))?);
            }
        }
        let mut way = Way { offers: &offers, choices: &choices, claims, taken: self.taken, chosen: Vec::new(), steps: 0, fault: None };
        if way.is_hopeless() || !way.fill(0) {
            return way.fault.map_or(Ok(None), Err);
        }
        Ok(Some((0..claims.len()).map(|claim| way.result(claim, node)).collect()))
    }

    /// All ways to fill a request.
    fn choices<'r>(&'r self, claim: usize, request: &'r DeviceRequest, offers: &[Offer<'_>]) -> Result<Vec<Choice<'r>>, String> {
        if let Some(exact) = &request.exactly {
            let wish = Wish {
                claim,
                name: request.name.clone(),
                class: &exact.device_class_name,
                mode: exact.allocation_mode.as_deref(),
                count: exact.count,
                selectors: exact.selectors.as_deref(),
                tolerations: exact.tolerations.as_deref(),
                capacity: exact.capacity.as_ref(),
                admin: exact.admin_access == Some(true),
            };
            return Ok(vec![self.choice(wish, offers)?]);
        }
        let alternatives = request.first_available.iter().flatten().map(|one| {
            let wish = Wish {
                claim,
                name: format!("{}/{}", request.name, one.name),
                class: &one.device_class_name,
                mode: one.allocation_mode.as_deref(),
                count: one.count,
                selectors: one.selectors.as_deref(),
                tolerations: one.tolerations.as_deref(),
                capacity: one.capacity.as_ref(),
                admin: false,
            };
            self.choice(wish, offers)
        });
        alternatives.collect()
    }

    fn choice<'r>(&'r self, wish: Wish<'r>, offers: &[Offer<'_>]) -> Result<Choice<'r>, String> {
        let name = wish.name;
        let class = self.classes.iter().find(|class| class.metadata.name.as_deref() == Some(wish.class));
        let class = class.ok_or_else(|| format!("request {name}: device class {} does not exist", wish.class))?;
        let count = (wish.mode != Some("All")).then(|| usize::try_from(wish.count.unwrap_or(1)).unwrap_or(1));
        let all = class.spec.iter().flat_map(|spec| &spec.selectors).flatten().chain(wish.selectors.into_iter().flatten());
        let programs = all.filter_map(|selector| Some(self.selectors.get(&selector.cel.as_ref()?.expression)));
        let programs = programs.collect::<Result<Vec<_>, _>>().map_err(|cause| format!("request {name}: {cause}"))?;
        let mut fitting = Vec::new();
        for (place, offer) in offers.iter().enumerate() {
            match programs.iter().map(|program| program.matches(&offer.id.0, offer.device)).find(|answer| *answer != Ok(true)) {
                None => fitting.push((place, None)),
                Some(Err(cause)) => fitting.push((place, Some(cause))),
                Some(Ok(_)) => {}
            }
        }
        let (admin, capacity, tolerations) = (wish.admin, wish.capacity, wish.tolerations.unwrap_or_default());
        Ok(Choice { claim: wish.claim, name, class, count, admin, tolerations, capacity, fitting })
    }
}

impl Way<'_, '_> {
    fn is_free(&self, choice: &Choice<'_>, place: usize) -> bool {
        let offer = &self.offers.list[place];
        if !offer.taints.iter().all(|taint| tolerated(taint, choice.tolerations)) {
            return false;
        }
        // Who looks after devices takes nothing of them.
        let Some(wanted) = consumed(offer.device, choice.capacity) else { return false };
        choice.admin || (self.has_left(place, &wanted) && self.has_counters(place))
    }

    /// What is chosen so far and takes something, with its places.
    fn takers(&self) -> impl Iterator<Item = (&Choice<'_>, usize)> {
        let chosen = self.chosen.iter().map(|(request, at, place)| (&self.choices[*request][*at], *place));
        chosen.filter(|(choice, _)| !choice.admin)
    }

    /// What is chosen so far for one claim.
    fn of_claim(&self, claim: usize) -> impl Iterator<Item = (&Choice<'_>, &Offer<'_>)> + Clone {
        let chosen = self.chosen.iter().map(|(request, at, place)| (&self.choices[*request][*at], &self.offers.list[*place]));
        chosen.filter(move |(choice, _)| choice.claim == claim)
    }

    /// The device is free, or it may be shared and so much is left of it.
    fn has_left(&self, place: usize, wanted: &Amounts) -> bool {
        let offer = &self.offers.list[place];
        let here = self.takers().filter(|(_, other)| *other == place);
        if offer.device.allow_multiple_allocations != Some(true) {
            return !self.taken.has(&offer.id) && here.count() == 0;
        }
        let others: Vec<Amounts> = here.filter_map(|(choice, _)| consumed(offer.device, choice.capacity)).collect();
        offer.device.capacity.iter().flatten().all(|(name, capacity)| {
            let of = |amounts: &Amounts| amounts.get(name).copied();
            let used = self.taken.share(&offer.id).into_iter().chain(&others).chain([wanted]).filter_map(of).sum();
            api::quantity::parse(&capacity.value.0).is_ok_and(|all| all >= used)
        })
    }

    /// Devices that are parts of one thing share its counters.
    fn has_counters(&self, place: usize) -> bool {
        let mut places: Vec<usize> = self.takers().map(|(_, other)| other).chain([place]).collect();
        places.sort_unstable();
        places.dedup();
        self.offers.list[place].counters.iter().all(|(counter, _)| {
            let needs = places.iter().flat_map(|place| &self.offers.list[*place].counters).filter(|(other, _)| other == counter);
            self.offers.left.get(counter).is_some_and(|left| *left >= needs.map(|(_, amount)| *amount).sum())
        })
    }

    /// Counting shows it. The search would try every order of too few devices.
    fn is_hopeless(&self) -> bool {
        let (mut is_open, mut needed) = (vec![false; self.offers.list.len()], 0);
        for choices in self.choices {
            let mut least: Option<usize> = None;
            for choice in choices {
                let (mut free, mut takes) = (0, !choice.admin);
                for (place, error) in choice.fitting.iter().filter(|(place, _)| self.is_free(choice, *place)) {
                    // Only the search knows whether that is told.
                    if error.is_some() {
                        return false;
                    }
                    (free, is_open[*place]) = (free + 1, is_open[*place] || !choice.admin);
                    takes &= self.offers.list[*place].device.allow_multiple_allocations != Some(true);
                }
                let count = choice.count.unwrap_or(1);
                if free >= count {
                    least = Some(least.unwrap_or(usize::MAX).min(if takes { count } else { 0 }));
                }
            }
            let Some(least) = least else { return true };
            needed += least;
        }
        needed > is_open.iter().filter(|is_open| **is_open).count()
    }

    /// False: the search is given up.
    fn step(&mut self) -> bool {
        self.steps += 1;
        self.steps <= MOST_STEPS && self.fault.is_none()
    }

    fn fill(&mut self, request: usize) -> bool {
        let Some(choices) = self.choices.get(request) else { return true };
        for (at, choice) in choices.iter().enumerate() {
            if !self.step() {
                return false;
            }
            if self.of_claim(choice.claim).count() + choice.count.unwrap_or(choice.fitting.len()) > MOST_RESULTS {
                continue;
            }
            let before = self.chosen.len();
            let found = match choice.count {
                Some(count) => self.pick(request, at, count, 0),
                // All means all: one that somebody has is one too few.
                None => {
                    !choice.fitting.is_empty()
                        && (0..choice.fitting.len()).all(|index| self.take(request, at, index))
                        && self.fill(request + 1)
                }
            };
            if found {
                return true;
            }
            self.chosen.truncate(before);
        }
        false
    }

    /// Chooses one of the devices that fit if it is free beside what is chosen so far, and the constraints allow it.
    fn take(&mut self, request: usize, at: usize, index: usize) -> bool {
        let choices = self.choices;
        let choice = &choices[request][at];
        let (place, error) = &choice.fitting[index];
        if !self.step() || !self.is_free(choice, *place) {
            return false;
        }
        if let Some(cause) = error {
            self.fault = Some((choice.claim, format!("request {}: {cause}", choice.name)));
            return false;
        }
        self.chosen.push((request, at, *place));
        let holds = self.holds(choice.claim);
        if !holds {
            self.chosen.pop();
        }
        holds
    }

    /// Takes `left` more devices for a request, from the place `from` on in those that fit.
    fn pick(&mut self, request: usize, at: usize, left: usize, from: usize) -> bool {
        if left == 0 {
            return self.fill(request + 1);
        }
        for index in from..self.choices[request][at].fitting.len() {
            if self.take(request, at, index) {
                if self.pick(request, at, left - 1, index + 1) {
                    return true;
                }
                self.chosen.pop();
            }
        }
        false
    }

    /// Whether the claim's constraints allow what is chosen for it so far.
    fn holds(&self, claim: usize) -> bool {
        let constraints =
            self.claims[claim].spec.iter().flat_map(|spec| &spec.devices).flat_map(|devices| devices.constraints.iter().flatten());
        constraints.into_iter().all(|constraint| {
            let named = |name: &str| {
                let names = constraint.requests.as_deref().unwrap_or_default();
                names.is_empty() || names.iter().any(|one| one == name || name.split_once('/').is_some_and(|(request, _)| request == one))
            };
            let concerned = self.of_claim(claim).filter(|(choice, _)| named(&choice.name));
            let values =
                |name: &str| -> Option<Vec<&DeviceAttribute>> { concerned.clone().map(|(_, offer)| attribute(offer, name)).collect() };
            let same = constraint
                .match_attribute
                .as_ref()
                .is_none_or(|name| values(name).is_some_and(|values| values.windows(2).all(|pair| pair[0] == pair[1])));
            let distinct = constraint.distinct_attribute.as_ref().is_none_or(|name| {
                values(name).is_some_and(|values| values.iter().enumerate().all(|(at, value)| !values[..at].contains(value)))
            });
            same && distinct
        })
    }

    fn result(&self, claim: usize, node: &NodeInfo) -> AllocationResult {
        let results = self.of_claim(claim).map(|(choice, offer)| {
            let (driver, pool, device) = offer.id.clone();
            let share = consumed(offer.device, choice.capacity).filter(|_| offer.device.allow_multiple_allocations == Some(true));
            DeviceRequestAllocationResult {
                request: choice.name.clone(),
                driver,
                pool,
                device,
                admin_access: choice.admin.then_some(true),
                tolerations: Some(choice.tolerations.to_vec()).filter(|tolerations| !tolerations.is_empty()),
                share_id: share.as_ref().map(|_| share_id()),
                consumed_capacity: share.map(|share| share.into_iter().map(|(name, amount)| (name, amount.to_quantity())).collect()),
                binding_conditions: offer.device.binding_conditions.clone(),
                binding_failure_conditions: offer.device.binding_failure_conditions.clone(),
                skip_node_operations: None,
            }
        });
        let results: Vec<_> = results.collect();
        // Drivers that take their time want to know when it began.
        let since = results.iter().any(|result| result.binding_conditions.is_some()).then(|| Time(base::clock::now()));
        let devices = DeviceAllocationResult { results: Some(results), config: Some(self.config(claim)).filter(|list| !list.is_empty()) };
        AllocationResult { devices: Some(devices), node_selector: self.node_selector(claim, node), allocation_timestamp: since }
    }

    /// The classes' words first, so that the claim's have the last one.
    fn config(&self, claim: usize) -> Vec<DeviceAllocationConfiguration> {
        let mut used: Vec<&Choice<'_>> = Vec::new();
        for (choice, _) in self.of_claim(claim) {
            if !used.iter().any(|known| known.name == choice.name) {
                used.push(choice);
            }
        }
        let of_classes = used.iter().flat_map(|choice| {
            choice.class.spec.iter().flat_map(|spec| &spec.config).flatten().map(|config| DeviceAllocationConfiguration {
                source: "FromClass".into(),
                requests: Some(vec![choice.name.clone()]),
                opaque: config.opaque.clone(),
            })
        });
        let of_claim = self.claims[claim].spec.iter().flat_map(|spec| &spec.devices).flat_map(|devices| devices.config.iter().flatten());
        let is_used = |name: &String| !name.contains('/') || used.iter().any(|choice| choice.name == *name);
        let of_claim = of_claim.filter(|config| config.requests.as_ref().is_none_or(|names| names.is_empty() || names.iter().any(is_used)));
        let of_claim = of_claim.map(|config| DeviceAllocationConfiguration {
            source: "FromClaim".into(),
            requests: config.requests.clone(),
            opaque: config.opaque.clone(),
        });
        of_classes.chain(of_claim).collect()
    }

    /// Where the devices can be used; `None` is everywhere.
    fn node_selector(&self, claim: usize, node: &NodeInfo) -> Option<NodeSelector> {
        let mut terms: HashMap<String, NodeSelectorRequirement> = HashMap::new();
        for (_, offer) in self.of_claim(claim) {
            let (device, spec) = (offer.device, &offer.slice.spec);
            let selector = spec.node_selector.as_ref().or(device.node_selector.as_ref());
            let by_name = selector.is_some_and(|selector| selector.node_selector_terms.iter().any(|term| term.match_fields.is_some()));
            if by_name || spec.node_name.is_some() || device.node_name.is_some() || device.binds_to_node == Some(true) {
                let values = Some(vec![node.name.to_string()]);
                let field = NodeSelectorRequirement { key: "metadata.name".into(), operator: "In".into(), values };
                let term = NodeSelectorTerm { match_fields: Some(vec![field]), match_expressions: None };
                return Some(NodeSelector { node_selector_terms: vec![term] });
            }
            let wanted = selector.into_iter().flat_map(|selector| selector.node_selector_terms.iter().take(1));
            for wanted in wanted.flat_map(|term| term.match_expressions.iter().flatten()) {
                terms.insert(format!("{wanted:?}"), wanted.clone());
            }
        }
        if terms.is_empty() {
            return None;
        }
        let mut expressions: Vec<_> = terms.into_iter().collect();
        expressions.sort_by(|a, b| a.0.cmp(&b.0));
        let term =
            NodeSelectorTerm { match_expressions: Some(expressions.into_iter().map(|(_, wanted)| wanted).collect()), match_fields: None };
        Some(NodeSelector { node_selector_terms: vec![term] })
    }
}

#[cfg(test)]
mod tests;
