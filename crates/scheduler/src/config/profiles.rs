//! Makes profiles of what a configuration file says: the default plugins, less those that are off, with those that are on in the order in which they are
//! named (pkg/scheduler/framework/runtime/framework.go).

use api::features::Features;

use super::DEFAULT_SCHEDULER_NAME;
use super::arguments::Arguments;
use super::file::{ConfigFile, PluginName, PluginSet, ProfileFile};
use crate::SchedulerError;
use crate::framework::{Plugin, Points};
use crate::plugins::{self, ABSENT, BUILT_IN};
use crate::profile::{Profile, Stages};

/// Points that upstream's plugins extend and ours have no need of.
const IDLE: [(&str, &str); 3] = [("preEnqueue", "DynamicResources"), ("preEnqueue", "DefaultPreemption"), ("score", "VolumeBinding")];

impl ConfigFile {
    /// The profiles; the default one where the file names none.
    pub fn profiles(&self, features: &Features) -> Result<Vec<Profile>, SchedulerError> {
        let default = [ProfileFile::default()];
        let files = if self.profiles.is_empty() { default.as_slice() } else { &self.profiles };
        let managed = self.extenders.iter().flat_map(|extender| &extender.managed_resources);
        let ignored: Vec<String> = managed.filter(|one| one.ignored_by_scheduler).map(|one| one.name.clone()).collect();
        let mut profiles: Vec<Profile> = Vec::with_capacity(files.len());
        for (at, file) in files.iter().enumerate() {
            let name = file.scheduler_name.as_deref().unwrap_or(DEFAULT_SCHEDULER_NAME);
            if profiles.iter().any(|other| other.scheduler_name == name) {
                return Err(SchedulerError::Config(format!("profiles[{at}].schedulerName: Duplicate value: {name:?}")));
            }
            let mut profile =
                profile(name, file, &ignored, features).map_err(|why| SchedulerError::Config(format!("profile {name:?}: {why}")))?;
            let share = file.percentage_of_nodes_to_score.or(self.percentage_of_nodes_to_score).unwrap_or(0);
            profile.percentage_of_nodes_to_score = usize::try_from(share).unwrap_or(0);
            profiles.push(profile);
        }
        Ok(profiles)
    }
}

fn profile(name: &str, file: &ProfileFile, ignored: &[String], features: &Features) -> Result<Profile, String> {
    let arguments = Arguments::new(&file.plugin_config, ignored.to_vec())?;
    let mut list: Vec<(Box<dyn Plugin>, i64)> = Vec::new();
    for (plugin, weight) in plugins::defaults(features) {
        list.push((arguments.plugin(plugin.name(), features)?.unwrap_or(plugin), weight));
    }
    check_names(file, &list)?;
    let stages = Chosen { all: &list, everywhere: &file.plugins.multi_point }.stages(file)?;
    let volume_timeout = arguments.volume_timeout()?;
    let plugins = list.into_iter().map(|(plugin, _)| plugin).collect();
    Ok(Profile {
        scheduler_name: name.to_owned(),
        plugins,
        stages,
        percentage_of_nodes_to_score: 0,
        volume_timeout,
        timings: Default::default(),
    })
}

/// Every set with its name.
fn sets(file: &ProfileFile) -> [(&'static str, &PluginSet); 15] {
    let plugins = &file.plugins;
    [
        ("multiPoint", &plugins.multi_point),
        ("preEnqueue", &plugins.pre_enqueue),
        ("queueSort", &plugins.queue_sort),
        ("preFilter", &plugins.pre_filter),
        ("filter", &plugins.filter),
        ("postFilter", &plugins.post_filter),
        ("preScore", &plugins.pre_score),
        ("score", &plugins.score),
        ("reserve", &plugins.reserve),
        ("permit", &plugins.permit),
        ("preBind", &plugins.pre_bind),
        ("bind", &plugins.bind),
        ("postBind", &plugins.post_bind),
        ("placementGenerate", &plugins.placement_generate),
        ("placementScore", &plugins.placement_score),
    ]
}

fn names(set: &[PluginName], name: &str) -> bool {
    set.iter().any(|plugin| plugin.name == name)
}

fn check_names(file: &ProfileFile, list: &[(Box<dyn Plugin>, i64)]) -> Result<(), String> {
    for (point, set) in sets(file) {
        for plugin in set.enabled.iter().chain(set.disabled.iter().filter(|plugin| plugin.name != "*")) {
            let name = plugin.name.as_str();
            if !BUILT_IN.contains(&name) && !ABSENT.contains(&name) && !list.iter().any(|(known, _)| known.name() == name) {
                if !names(&set.enabled, name) {
                    // Files switch off what earlier versions had.
                    tracing::warn!(plugin = name, point, "there is no such plugin to disable");
                    continue;
                }
                let known: Vec<&str> = list.iter().map(|(plugin, _)| plugin.name()).collect();
                return Err(format!("plugins.{point}: plugin {name:?} does not exist; those that do are {}", known.join(", ")));
            }
        }
        let is_there = |plugin: &&PluginName| list.iter().any(|(known, _)| known.name() == plugin.name);
        if let Some(absent) = set.enabled.iter().filter(|plugin| !is_there(plugin)).find(|plugin| ABSENT.contains(&plugin.name.as_str())) {
            tracing::warn!(plugin = absent.name, "this plugin has no effect without its feature gate");
        }
    }
    for (point, set, needed) in [("queueSort", &file.plugins.queue_sort, "PrioritySort"), ("bind", &file.plugins.bind, "DefaultBinder")] {
        let everywhere = &file.plugins.multi_point;
        let off = |set: &PluginSet| (names(&set.disabled, "*") || names(&set.disabled, needed)) && !names(&set.enabled, needed);
        if off(set) || off(everywhere) && !names(&set.enabled, needed) {
            return Err(format!("plugins.{point}: {needed} cannot be disabled: there is no other plugin for it"));
        }
    }
    Ok(())
}

/// The plugins that `multiPoint` leaves.
struct Chosen<'a> {
    all: &'a [(Box<dyn Plugin>, i64)],
    everywhere: &'a PluginSet,
}

impl Chosen<'_> {
    /// Places of the plugins. Without the defaults the file's order counts.
    fn everywhere(&self) -> Vec<usize> {
        let set = self.everywhere;
        let place = |plugin: &PluginName| self.all.iter().position(|(known, _)| known.name() == plugin.name);
        if names(&set.disabled, "*") {
            return set.enabled.iter().filter_map(place).collect();
        }
        let is_on = |place: &usize| {
            let name = self.all[*place].0.name();
            names(&set.enabled, name) || !names(&set.disabled, name)
        };
        (0..self.all.len()).filter(is_on).collect()
    }

    /// Those named at the point itself come first where `multiPoint` has them too, then the others of `multiPoint`, then the rest.
    fn at(&self, point: Points, field: &str, set: &PluginSet) -> Result<Vec<usize>, String> {
        let mut own = Vec::new();
        for plugin in &set.enabled {
            let Some(place) = self.all.iter().position(|(known, _)| known.name() == plugin.name) else { continue };
            if !self.all[place].0.points().has(point) {
                if IDLE.contains(&(field, plugin.name.as_str())) {
                    continue;
                }
                return Err(format!("plugins.{field}: plugin {:?} does not extend {field}", plugin.name));
            }
            if own.contains(&place) {
                return Err(format!("plugins.{field}: plugin {:?} already registered", plugin.name));
            }
            own.push(place);
        }
        let has = |place: &usize| self.all[*place].0.points().has(point);
        let off = |place: &usize| names(&set.disabled, "*") || names(&set.disabled, self.all[*place].0.name());
        let everywhere: Vec<usize> = self.everywhere().into_iter().filter(has).collect();
        let (first, last): (Vec<usize>, Vec<usize>) = own.iter().partition(|place| everywhere.contains(place));
        let others = everywhere.into_iter().filter(|place| !own.contains(place) && !off(place));
        Ok(first.into_iter().chain(others).chain(last).collect())
    }

    fn stages(&self, file: &ProfileFile) -> Result<Stages, String> {
        let plugins = &file.plugins;
        let score = self.at(Points::SCORE, "score", &plugins.score)?;
        let weight = |place: usize| {
            let (plugin, default) = &self.all[place];
            let set = plugins.score.enabled.iter().chain(&self.everywhere.enabled).find(|one| one.name == plugin.name());
            // A plugin that is named without a weight has weight 1.
            match set {
                Some(one) => one.weight.filter(|weight| *weight != 0).unwrap_or(1),
                None => *default,
            }
        };
        if let Some(one) =
            plugins.score.enabled.iter().chain(&self.everywhere.enabled).find(|one| one.weight.is_some_and(|weight| weight < 0))
        {
            return Err(format!(
                "plugins.score: weight of {:?}: Invalid value: {}: must not be below zero",
                one.name,
                one.weight.unwrap_or(0)
            ));
        }
        Ok(Stages {
            pre_enqueue: self.at(Points::PRE_ENQUEUE, "preEnqueue", &plugins.pre_enqueue)?,
            pre_filter: self.at(Points::PRE_FILTER, "preFilter", &plugins.pre_filter)?,
            filter: self.at(Points::FILTER, "filter", &plugins.filter)?,
            post_filter: self.at(Points::POST_FILTER, "postFilter", &plugins.post_filter)?,
            score: score.into_iter().map(|place| (place, weight(place))).collect(),
            reserve: self.at(Points::RESERVE, "reserve", &plugins.reserve)?,
            permit: self.at(Points::PERMIT, "permit", &plugins.permit)?,
            pre_bind: self.at(Points::PRE_BIND, "preBind", &plugins.pre_bind)?,
            placement_generate: self.at(Points::PLACEMENT_GENERATE, "placementGenerate", &plugins.placement_generate)?,
        })
    }
}
