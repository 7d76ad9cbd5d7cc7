//! The APIServices of what this server answers itself: one for each version of each group (cmd/kube-apiserver/app/aggregator.go). Pure.

use std::collections::BTreeMap;

use api::meta::v1::ObjectMeta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};

use crate::resource_metrics::GROUP as METRICS;
use crate::table::Table;

const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// Of groups that definitions make: after all others.
const CUSTOM: (i32, i32) = (1000, 100);

/// In the order of discovery.
const GROUPS: &[(&str, i32)] = &[
    ("", 18000),
    ("apps", 17800),
    ("events.k8s.io", 17750),
    ("authentication.k8s.io", 17700),
    ("authorization.k8s.io", 17600),
    ("autoscaling", 17500),
    ("batch", 17400),
    ("certificates.k8s.io", 17300),
    ("networking.k8s.io", 17200),
    ("policy", 17100),
    ("rbac.authorization.k8s.io", 17000),
    ("storage.k8s.io", 16800),
    ("apiextensions.k8s.io", 16700),
    ("admissionregistration.k8s.io", 16700),
    ("scheduling.k8s.io", 16600),
    ("coordination.k8s.io", 16500),
    ("node.k8s.io", 16300),
    ("discovery.k8s.io", 16200),
    ("flowcontrol.apiserver.k8s.io", 16100),
    ("internal.apiserver.k8s.io", 16000),
    ("resource.k8s.io", 15900),
    ("storagemigration.k8s.io", 15800),
    // As the manifest of metrics-server has it.
    (METRICS, 100),
];

/// The priority of a group that this server has without any definition.
pub fn built_in(group: &str) -> Option<i32> {
    GROUPS.iter().find(|(name, _)| *name == group).map(|(_, priority)| *priority)
}

/// Of a group that this server answers, and of a version in it.
pub fn priority(group: &str, version: &str) -> (i32, i32) {
    let Some(priority) = built_in(group) else { return CUSTOM };
    let of_version = match (group, version) {
        ("", _) => 1,
        ("autoscaling", "v2") => 30,
        ("flowcontrol.apiserver.k8s.io", "v1") => 21,
        (METRICS, _) => 100,
        (_, "v1") => 15,
        _ => 9,
    };
    (priority, of_version)
}

#[derive(Debug, PartialEq)]
pub enum Step {
    Create(APIService),
    Update(APIService),
    /// By name.
    Delete(String),
}

/// What makes the managed ones be as they should. Those of others stay as they are.
pub fn plan(table: &Table, existing: &[std::sync::Arc<APIService>]) -> Vec<Step> {
    let mut wanted: BTreeMap<String, APIService> = BTreeMap::new();
    for info in table.all().iter().map(|resource| resource.info()).filter(|info| info.group != "apiregistration.k8s.io") {
        let name = format!("{}.{}", info.version, info.group);
        wanted.entry(name.clone()).or_insert_with(|| own(name, info.group, info.version));
    }
    let mut steps = Vec::new();
    for service in existing {
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let is_managed = service.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(MANAGED));
        match wanted.remove(name) {
            _ if !is_managed => {}
            // Whoever applies the manifest of a metrics server leaves the label where it is.
            Some(_) if is_taken_over(service) => {}
            None => steps.push(Step::Delete(name.to_owned())),
            Some(wanted) if wanted.spec == service.spec => {}
            Some(wanted) => steps.push(Step::Update(APIService { spec: wanted.spec, ..APIService::clone(service) })),
        }
    }
    steps.extend(wanted.into_values().map(Step::Create));
    steps
}

/// Whether an installed metrics server has the place of this one.
fn is_taken_over(service: &APIService) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.group.as_deref() == Some(METRICS) && spec.service.is_some())
}

fn own(name: String, group: &str, version: &str) -> APIService {
    let (group_priority_minimum, version_priority) = priority(group, version);
    let is_custom = (group_priority_minimum, version_priority) == CUSTOM;
    let labels = [(MANAGED.to_owned(), if is_custom { "true" } else { "onstart" }.to_owned())].into();
    let spec = APIServiceSpec {
        group: (!group.is_empty()).then(|| group.to_owned()),
        version: Some(version.to_owned()),
        group_priority_minimum,
        version_priority,
        ..APIServiceSpec::default()
    };
    APIService { metadata: ObjectMeta { name: Some(name), labels: Some(labels), ..ObjectMeta::default() }, spec: Some(spec), status: None }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::ServiceReference;

    use super::*;

    #[test]
    fn every_version_has_one() {
        let table = Table::new(kinds::rows());
        let made: Vec<Arc<APIService>> = plan(&table, &[])
            .into_iter()
            .map(|step| match step {
                Step::Create(service) => Arc::new(service),
                other => panic!("{other:?}"),
            })
            .collect();
        let names: Vec<&str> = made.iter().filter_map(|service| service.metadata.name.as_deref()).collect();
        assert!(names.contains(&"v1.") && names.contains(&"v2.autoscaling") && !names.contains(&"v1.apiregistration.k8s.io"), "{names:?}");
        assert!(plan(&table, &made).is_empty());
    }

    #[test]
    fn an_installed_metrics_server_stays() {
        let mut table = Table::new(kinds::rows());
        crate::resource_metrics::add_rows(&mut table);
        let changes = |service: APIService| {
            let steps = plan(&table, &[Arc::new(service)]).into_iter();
            steps
                .filter(|step| !matches!(step, Step::Create(other) if other.metadata.name.as_deref() != Some("v1beta1.metrics.k8s.io")))
                .count()
        };
        let mut service = own("v1beta1.metrics.k8s.io".into(), METRICS, "v1beta1");
        assert_eq!(changes(service.clone()), 0);
        let spec = service.spec.as_mut().unwrap();
        assert_eq!((spec.group_priority_minimum, spec.version_priority), (100, 100));
        spec.service = Some(ServiceReference { name: Some("metrics-server".into()), ..ServiceReference::default() });
        spec.insecure_skip_tls_verify = Some(true);
        assert_eq!(changes(service), 0);
        assert_eq!(changes(own("v1.apps".into(), "apps", "v1")), 1, "it is made again when it is deleted");
    }

    #[test]
    fn only_managed_ones_are_touched() {
        let table = Table::new(kinds::rows());
        let existing = |name: &str, is_managed: bool| {
            let mut service = own(name.to_owned(), "other.example.com", "v1");
            service.metadata.labels = service.metadata.labels.filter(|_| is_managed);
            Arc::new(service)
        };
        let changes = |service| plan(&table, &[service]).into_iter().filter(|step| !matches!(step, Step::Create(_))).collect::<Vec<_>>();
        assert_eq!(changes(existing("v1.other.example.com", true)), [Step::Delete("v1.other.example.com".into())]);
        assert_eq!(changes(existing("v1.other.example.com", false)), []);
        assert!(matches!(changes(existing("v1.apps", true))[..], [Step::Update(_)]));
        assert_eq!(changes(existing("v1.apps", false)), []);
    }
}
