//! The metrics of the watch cache.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use super::Cache;
use crate::definitions::Tables;

impl Cache {
    pub fn register_metrics(&self, registry: &mut Registry) {
        registry.register("apiserver_storage_consistency_checks", "Comparisons of the watch cache with the datastore", self.checks.clone());
        registry.register_collector(Box::new(Visited(self.tables.clone())));
    }
}

struct Visited(Arc<Tables>);

impl fmt::Debug for Visited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Visited")
    }
}

impl Collector for Visited {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Cached objects examined for lists, including the server's own";
        let mut metric = encoder.encode_descriptor("apiserver_cache_list_fetched_objects", help, None, MetricType::Counter)?;
        for collection in self.0.now().collections() {
            let info = collection.row.info();
            ConstCounter::new(collection.visited()).encode(metric.encode_family(&[("group", info.group), ("resource", info.resource)])?)?;
        }
        Ok(())
    }
}
