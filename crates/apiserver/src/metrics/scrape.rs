//! What is only looked up when somebody asks for it: how many objects there are, which other API servers are missing.

use std::fmt;

use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::MetricType;

use crate::Objects;

pub struct Scrape {
    pub objects: Objects,
}

impl fmt::Debug for Scrape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Scrape")
    }
}

fn gauge<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (L, usize)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in samples {
        metric.encode_family(&labels)?.encode_gauge(&(value as u64))?;
    }
    Ok(())
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (encoder, table) = (&mut encoder, self.objects.rows());
        let held: Vec<_> = table.collections().map(|held| (held.row.info(), held.size().0)).collect();
        let of = held.iter().map(|(info, count)| ([("group", info.group), ("resource", info.resource)], *count));
        gauge(encoder, "apiserver_resource_objects", "Number of stored objects", of)?;
        let named = held.iter().map(|(info, count)| {
            let name = if info.group.is_empty() { info.resource.to_owned() } else { format!("{}.{}", info.resource, info.group) };
            ([("resource", name)], *count)
        });
        gauge(encoder, "apiserver_storage_objects", "Number of stored objects (older metric name)", named)?;

        let services = self.objects.list::<APIService>(None);
        let others = services.iter().filter(|service| service.spec.as_ref().is_some_and(|spec| spec.service.is_some()));
        let missing = others.map(|service| {
            let is_there = crate::aggregation::is_available(service);
            ([("name", service.metadata.name.as_deref().unwrap_or_default())], usize::from(!is_there))
        });
        gauge(encoder, "aggregator_unavailable_apiservice", "API servers that cannot be reached, by APIService", missing)
    }
}
