//! What `pluginConfig` tells the plugins (pkg/scheduler/apis/config/types_pluginargs.go), with upstream's limits.

use std::time::Duration;

use api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use api::features::{Features, Gate};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::file::PluginConfig;
use crate::framework::Plugin;
use crate::plugins::{
    DefaultPreemption, InterPodAffinity, NodeResourcesBalancedAllocation, NodeResourcesFit, PodTopologySpread, Strategy, VolumeBinding,
    Weighted,
};
use crate::preemption::Candidates;
use crate::state::affinity;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Preemption {
    min_candidate_nodes_percentage: i32,
    min_candidate_nodes_absolute: i32,
}

impl Default for Preemption {
    fn default() -> Self {
        Self { min_candidate_nodes_percentage: 10, min_candidate_nodes_absolute: 100 }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Neighbours {
    hard_pod_affinity_weight: i64,
    ignore_preferred_terms_of_existing_pods: bool,
}

impl Default for Neighbours {
    fn default() -> Self {
        Self { hard_pod_affinity_weight: 1, ignore_preferred_terms_of_existing_pods: false }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Added {
    added_affinity: Option<NodeAffinity>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ResourceSpec {
    name: String,
    #[serde(default)]
    weight: i64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Balanced {
    resources: Vec<ResourceSpec>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Fit {
    ignored_resources: Vec<String>,
    ignored_resource_groups: Vec<String>,
    scoring_strategy: Option<Scoring>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Scoring {
    r#type: String,
    resources: Vec<ResourceSpec>,
    requested_to_capacity_ratio: Option<Ratio>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Ratio {
    shape: Vec<Point>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Point {
    utilization: i64,
    score: i64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Spreading {
    default_constraints: Vec<TopologySpreadConstraint>,
    defaulting_type: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Binding {
    bind_timeout_seconds: Option<u64>,
    shape: Vec<Point>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Devices {
    filter_timeout: Option<String>,
    binding_timeout: Option<String>,
}

/// The arguments of one profile's plugins.
pub struct Arguments<'a> {
    list: &'a [PluginConfig],
    /// Resources that extenders look after alone.
    ignored: Vec<String>,
}

impl<'a> Arguments<'a> {
    pub fn new(list: &'a [PluginConfig], ignored: Vec<String>) -> Result<Self, String> {
        let takes = [
            "DefaultPreemption",
            "DynamicResources",
            "InterPodAffinity",
            "NodeAffinity",
            "NodeResourcesBalancedAllocation",
            "NodeResourcesFit",
            "PodTopologySpread",
            "VolumeBinding",
        ];
        for (at, one) in list.iter().enumerate() {
            if list[..at].iter().any(|other| other.name == one.name) {
                return Err(format!("pluginConfig[{at}]: Duplicate value: {:?}", one.name));
            }
            if !takes.contains(&one.name.as_str()) {
                return Err(format!(
                    "pluginConfig[{at}]: plugin {:?} takes no arguments; those that do are {}",
                    one.name,
                    takes.join(", ")
                ));
            }
        }
        Ok(Self { list, ignored })
    }

    fn of<T: DeserializeOwned + Default>(&self, plugin: &str) -> Result<T, String> {
        let Some(config) = self.list.iter().find(|config| config.name == plugin) else { return Ok(T::default()) };
        let mut args = config.args.clone();
        if let Value::Object(fields) = &mut args {
            fields.remove("apiVersion");
            if let Some(kind) = fields.remove("kind").filter(|kind| *kind != format!("{plugin}Args")) {
                return Err(format!("pluginConfig of {plugin}: kind {kind}: wanted \"{plugin}Args\""));
            }
        }
        if args.is_null() {
            return Ok(T::default());
        }
        yaml::leniently(&args).map_err(|error| format!("pluginConfig of {plugin}: {error}"))
    }

    /// The default plugin of this name with its arguments; `None` where it takes none.
    pub fn plugin(&self, name: &str, features: &Features) -> Result<Option<Box<dyn Plugin>>, String> {
        let fault = |field: &str, value: String, why: &str| Err(format!("pluginConfig of {name}: {field}: Invalid value: {value}: {why}"));
        Ok(Some(match name {
            "DefaultPreemption" => {
                let args: Preemption = self.of(name)?;
                let (share, least) = (args.min_candidate_nodes_percentage, args.min_candidate_nodes_absolute);
                if !(0..=100).contains(&share) {
                    return fault("minCandidateNodesPercentage", share.to_string(), "not in valid range [0, 100]");
                }
                if least < 0 || share == 0 && least == 0 {
                    return fault(
                        "minCandidateNodesAbsolute",
                        least.to_string(),
                        "must be above zero, or minCandidateNodesPercentage must be",
                    );
                }
                Box::new(DefaultPreemption { candidates: Candidates { percentage: share as usize, at_least: least as usize } })
            }
            "InterPodAffinity" => {
                let args: Neighbours = self.of(name)?;
                let weight = args.hard_pod_affinity_weight;
                if !(0..=100).contains(&weight) {
                    return fault("hardPodAffinityWeight", weight.to_string(), "not in valid range [0, 100]");
                }
                let ignore_preferred_terms_of_existing_pods = args.ignore_preferred_terms_of_existing_pods;
                Box::new(InterPodAffinity { hard_pod_affinity_weight: weight, ignore_preferred_terms_of_existing_pods })
            }
            "NodeAffinity" => {
                let args: Added = self.of(name)?;
                let added = args.added_affinity.as_ref().map(affinity::NodeAffinity::of).unwrap_or_default();
                Box::new(crate::plugins::NodeAffinity { added })
            }
            "NodeResourcesFit" => {
                let mut plugin = fit(self.of(name)?).map_err(|why| format!("pluginConfig of {name}: {why}"))?;
                plugin.ignored.extend(self.ignored.iter().cloned());
                Box::new(plugin)
            }
            "NodeResourcesBalancedAllocation" => {
                let args: Balanced = self.of(name)?;
                if let Some(one) = args.resources.iter().find(|one| one.weight > 1) {
                    return fault("resources.weight", one.weight.to_string(), "must be 1");
                }
                Box::new(NodeResourcesBalancedAllocation { resources: weighted(args.resources) })
            }
            "PodTopologySpread" => Box::new(spread(self.of(name)?).map_err(|why| format!("pluginConfig of {name}: {why}"))?),
            "VolumeBinding" => Box::new(binding(self.of(name)?, features).map_err(|why| format!("pluginConfig of {name}: {why}"))?),
            _ => return Ok(None),
        }))
    }

    /// How long a pod's volumes and devices may take.
    pub fn volume_timeout(&self) -> Result<Duration, String> {
        let args: Binding = self.of("VolumeBinding")?;
        let devices: Devices = self.of("DynamicResources")?;
        for (field, text) in [("filterTimeout", &devices.filter_timeout), ("bindingTimeout", &devices.binding_timeout)] {
            let Some(text) = text else { continue };
            base::duration::parse(text)
                .map_err(|why| format!("pluginConfig of DynamicResources: {field}: Invalid value: {text:?}: {why}"))?;
            tracing::warn!(
                "{field} of DynamicResourcesArgs has no effect: allocation is limited by steps, and device binding uses the volume binding timeout"
            );
        }
        Ok(Duration::from_secs(args.bind_timeout_seconds.unwrap_or(600)))
    }
}

fn binding(args: Binding, features: &Features) -> Result<VolumeBinding, String> {
    if !features.has(Gate::StorageCapacityScoring) {
        if !args.shape.is_empty() {
            tracing::warn!("shape of VolumeBindingArgs has no effect without the feature gate StorageCapacityScoring");
        }
        return Ok(VolumeBinding::default());
    }
    Ok(VolumeBinding { shape: if args.shape.is_empty() { vec![(0, 100), (100, 0)] } else { shape("shape", Ratio { shape: args.shape })? } })
}

fn weighted(list: Vec<ResourceSpec>) -> Vec<Weighted> {
    if list.is_empty() {
        return Weighted::defaults();
    }
    list.into_iter().map(|one| Weighted::new(&one.name, if one.weight == 0 { 1 } else { one.weight })).collect()
}

fn fit(args: Fit) -> Result<NodeResourcesFit, String> {
    let scoring = args.scoring_strategy.unwrap_or_default();
    if let Some(one) = scoring.resources.iter().find(|one| !(0..=100).contains(&one.weight)) {
        return Err(format!(
            "scoringStrategy.resources: weight of {}: Invalid value: {}: must be in the range 1-100",
            one.name, one.weight
        ));
    }
    let strategy = match scoring.r#type.as_str() {
        "" | "LeastAllocated" => Strategy::LeastAllocated,
        "MostAllocated" => Strategy::MostAllocated,
        "RequestedToCapacityRatio" => Strategy::RequestedToCapacityRatio(shape(
            "scoringStrategy.requestedToCapacityRatio.shape",
            scoring.requested_to_capacity_ratio.unwrap_or_default(),
        )?),
        other => {
            return Err(format!(
                "scoringStrategy.type: Unsupported value: {other:?}: supported values: \"LeastAllocated\", \"MostAllocated\", \"RequestedToCapacityRatio\""
            ));
        }
    };
    Ok(NodeResourcesFit {
        strategy,
        resources: weighted(scoring.resources),
        ignored: args.ignored_resources,
        ignored_groups: args.ignored_resource_groups,
    })
}

/// Scores are given from 0 to 10.
fn shape(field: &str, ratio: Ratio) -> Result<Vec<(i64, i64)>, String> {
    if ratio.shape.is_empty() {
        return Err(format!("{field}: Required value: at least one point must be specified"));
    }
    for (at, point) in ratio.shape.iter().enumerate() {
        if !(0..=100).contains(&point.utilization) || !(0..=10).contains(&point.score) {
            return Err(format!("{field}[{at}]: utilization must be from 0 to 100, and score from 0 to 10"));
        }
        if at > 0 && ratio.shape[at - 1].utilization >= point.utilization {
            return Err(format!(
                "{field}[{at}].utilization: Invalid value: {}: values must be sorted in increasing order",
                point.utilization
            ));
        }
    }
    Ok(ratio.shape.into_iter().map(|point| (point.utilization, point.score * 10)).collect())
}

fn spread(args: Spreading) -> Result<PodTopologySpread, String> {
    match args.defaulting_type.as_deref().unwrap_or_default() {
        "" | "System" if args.default_constraints.is_empty() => return Ok(PodTopologySpread::default()),
        "" | "System" => return Err("defaultingType: Invalid value: \"System\": when .defaultConstraints are not empty".into()),
        "List" => {}
        other => return Err(format!("defaultingType: Unsupported value: {other:?}: supported values: \"System\", \"List\"")),
    }
    for (at, one) in args.default_constraints.iter().enumerate() {
        let path = format!("defaultConstraints[{at}]");
        if one.max_skew <= 0
            || one.topology_key.is_empty()
            || !["DoNotSchedule", "ScheduleAnyway"].contains(&one.when_unsatisfiable.as_str())
        {
            return Err(format!("{path}: needs a topologyKey, a maxSkew above 0, and whenUnsatisfiable DoNotSchedule or ScheduleAnyway"));
        }
        if one.label_selector.is_some() {
            return Err(format!("{path}.labelSelector: Forbidden: constraint must not define a selector, as they deduced for each pod"));
        }
    }
    Ok(PodTopologySpread { default_constraints: args.default_constraints, is_system_defaulted: false })
}
