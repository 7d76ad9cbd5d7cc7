//! Priority levels and flow schemas as they hold now. Made anew when an object has changed; the queues of levels live on.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration, PriorityLevelConfigurationSpec};
use http::HeaderValue;
use kinds::rows::flowcontrol::defaults::{CATCH_ALL, EXEMPT};
use tokio::time::Instant;

use super::flows::{self, Flow};
use super::level::Level;
use super::metrics::FairnessMetrics;
use super::queues::Shape;
use super::shares::{self, Claim, Share};
use crate::auth::Attributes;

pub struct Plan {
    /// In the order in which they are asked. The last takes everybody.
    flows: Vec<Arc<Flow>>,
    levels: BTreeMap<String, Ranked>,
}

struct Ranked {
    level: Arc<Level>,
    uid: Option<HeaderValue>,
    share: Share,
}

impl Plan {
    /// Both lists must hold what is named `exempt` and `catch-all`.
    pub fn new(
        levels: &[Arc<PriorityLevelConfiguration>],
        schemas: &[Arc<FlowSchema>],
        seats: usize,
        before: Option<&Self>,
        meters: &FairnessMetrics,
    ) -> Self {
        let specs: Vec<(&str, Option<&str>, &PriorityLevelConfigurationSpec)> =
            levels.iter().filter_map(|level| Some((level.metadata.name.as_deref()?, level.metadata.uid.as_deref(), &level.spec))).collect();
        let shares = shares::divide(seats, specs.iter().map(|(.., spec)| *spec));
        let rank = |((name, uid, spec), share): (&(&str, Option<&str>, &PriorityLevelConfigurationSpec), Share)| {
            let known = before.and_then(|plan| plan.levels.get(*name)).map(|ranked| ranked.level.clone());
            let level = known.unwrap_or_else(|| Arc::new(Level::new(name, *name == EXEMPT)));
            level.shape(share.nominal, shape(spec));
            ((*name).to_owned(), Ranked { level, uid: flows::uid(*uid), share })
        };
        let levels: BTreeMap<_, _> = specs.iter().zip(shares).map(rank).collect();
        let mut schemas: Vec<&Arc<FlowSchema>> = schemas.iter().collect();
        schemas.sort_by_key(|schema| {
            let (name, spec) = (schema.metadata.name.as_deref().unwrap_or_default(), &schema.spec);
            (name == CATCH_ALL, Reverse(name == EXEMPT), spec.matching_precedence, name.to_owned())
        });
        // One whose level is missing takes no request.
        let flow = |schema: &Arc<FlowSchema>| {
            let ranked = levels.get(&schema.spec.priority_level_configuration.name)?;
            let meters = meters.flow(&ranked.level.name, schema.metadata.name.as_deref()?);
            Some(Arc::new(Flow::new(schema, ranked.level.clone(), ranked.uid.clone(), meters)))
        };
        let flows = schemas.into_iter().filter_map(flow).collect();
        let plan = Self { flows, levels };
        plan.allot(base::clock::monotonic(), meters);
        plan
    }

    pub fn find(&self, asked: &Attributes<'_>) -> Arc<Flow> {
        let found = self.flows.iter().find(|flow| flow.matches(asked)).or(self.flows.last());
        found.expect("there always is a flow schema for all others").clone()
    }

    pub fn has_level(&self, name: &str) -> bool {
        self.levels.contains_key(name)
    }

    /// In the order of their names.
    pub fn levels(&self) -> impl Iterator<Item = &Level> {
        self.levels.values().map(|ranked| &*ranked.level)
    }

    /// Gives the levels their seats, as they have needed them lately.
    pub fn allot(&self, now: Instant, meters: &FairnessMetrics) {
        let mut left = self.levels.values().map(|ranked| ranked.share.nominal as f64).sum::<f64>();
        let (mut limited, mut claims) = (Vec::new(), Vec::new());
        for ranked in self.levels.values() {
            let (share, (highest, demand)) = (ranked.share, ranked.level.needed(now));
            meters.demand(&ranked.level.name, highest, &demand);
            if ranked.level.is_exempt() {
                let used = share.least.max(highest);
                left -= used as f64;
                meters.limits(&ranked.level.name, share, used);
                meters.target(&ranked.level.name, used as f64);
                continue;
            }
            let least = share.least.max(share.nominal.min(highest)) as f64;
            // Unlike upstream, a level that was idle still has its own seats for a sudden need, if nobody else wants them.
            claims.push(Claim { least, most: share.most as f64, target: demand.smoothed.max(share.nominal as f64).max(least) });
            limited.push(ranked);
        }
        let (fair, allotted) = shares::allot(left.max(0.0), &claims);
        meters.fair.set(fair);
        for ((ranked, claim), seats) in limited.into_iter().zip(&claims).zip(allotted) {
            let seats = seats.round() as usize;
            meters.target(&ranked.level.name, claim.target);
            meters.limits(&ranked.level.name, ranked.share, seats);
            ranked.level.limit(now, seats);
        }
    }
}

fn shape(spec: &PriorityLevelConfigurationSpec) -> Shape {
    let response = spec.limited.as_ref().map(|limited| &limited.limit_response);
    let Some(queuing) = response.and_then(|response| response.queuing.as_ref()) else { return Shape::default() };
    let number = |value: Option<i32>| u32::try_from(value.unwrap_or(0)).unwrap_or(0);
    Shape { queues: number(queuing.queues), hand: number(queuing.hand_size), length: number(queuing.queue_length_limit) as usize }
}
