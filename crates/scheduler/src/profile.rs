//! The plugins that place the pods of one scheduler name, and whom each extension point asks in which order.

use std::time::Duration;

use crate::framework::Plugin;
use crate::timings::Timings;

pub struct Profile {
    pub scheduler_name: String,
    pub plugins: Vec<Box<dyn Plugin>>,
    pub stages: Stages,
    /// Share of the nodes to find before scoring; 0: by the cluster's size.
    pub percentage_of_nodes_to_score: usize,
    /// How long the volumes of a pod may take.
    pub volume_timeout: Duration,
    pub timings: Timings,
}

/// For each point the plugins, by their place in the profile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stages {
    pub pre_enqueue: Vec<usize>,
    pub pre_filter: Vec<usize>,
    pub filter: Vec<usize>,
    pub post_filter: Vec<usize>,
    /// With the weight of each.
    pub score: Vec<(usize, i64)>,
    pub reserve: Vec<usize>,
    pub permit: Vec<usize>,
    pub pre_bind: Vec<usize>,
    pub placement_generate: Vec<usize>,
}

impl Profile {
    pub fn at<'a>(&'a self, stage: &'a [usize]) -> impl Iterator<Item = &'a dyn Plugin> {
        stage.iter().map(move |place| &*self.plugins[*place])
    }
}
