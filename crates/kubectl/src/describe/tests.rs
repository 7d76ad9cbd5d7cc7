//! Upstream's descriptions of small objects, as its program printed them: `testdata/x.json` is what a cluster had, `x.txt` what was printed.
//! The lines that 1.37 changed in probes and StatefulSets follow its source instead.

use std::path::Path;

use client::script::{Script, status};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::{Cluster, describe, of, written};
use crate::fields::Fields;
use crate::resources::Resource;
use crate::session::Session;

#[test]
fn descriptions_are_upstreams() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/describe/testdata");
    let mut count = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|end| end != "json") {
            continue;
        }
        let case: Value = serde_json::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
        let now: Timestamp = case.text("now").parse().unwrap();
        let text = written(
            of(case.text("group"), case.text("object.kind")),
            case.at("object"),
            case.at("found"),
            case.at("events"),
            now.to_zoned(TimeZone::UTC),
        );
        let wanted = std::fs::read_to_string(path.with_extension("txt")).unwrap();
        assert!(text == wanted, "{}:\n{text}\nbut upstream:\n{wanted}", path.display());
        count += 1;
    }
    assert!(count > 20, "{count} cases");
}

/// The words of a description for which the server refuses all that is asked.
async fn refused(group: &str, version: &str, kind: &str, spec: Value, refusals: &[(u16, &str)]) -> Result<String, String> {
    let script = Script::new(refusals.iter().map(|(code, why)| status(*code, why).to_string()));
    refusals.iter().enumerate().for_each(|(index, (code, _))| script.code(index, *code));
    let session = Session::scripted(&script);
    let resource = Resource { group: group.into(), version: version.into(), kind: kind.into(), is_namespaced: true, ..Resource::default() };
    let object = json!({"metadata": {"namespace": "n", "name": "x", "uid": "1"}, "spec": spec});
    let text = describe(&Cluster { session: &session, chunk: 500 }, &resource, object, true).await.map_err(|error| error.to_string())?;
    assert_eq!(script.requests().len(), refusals.len());
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[tokio::test]
async fn what_cannot_be_looked_up_is_not_shown_as_empty() {
    let spec = json!({"ports": [{"port": 80, "protocol": "TCP", "targetPort": 80}]});
    let text = refused("", "v1", "Service", spec, &[(403, "no slices"), (403, "no events")]).await.unwrap();
    assert!(text.contains(" Endpoints: <error: no slices> "), "{text}");
    assert!(text.ends_with(" Warning EventsSearchFailed <unknown> no events"), "{text}");
    let text = refused("", "v1", "ConfigMap", Value::Null, &[(500, "no")]).await.unwrap();
    assert!(text.ends_with(" Warning EventsSearchFailed <unknown> no"), "{text}");
}

#[tokio::test]
async fn a_version_that_cannot_be_read_is_not_described_as_another() {
    let missing = (404, "the server could not find the requested resource");
    let result = refused("apps", "v1beta1", "Deployment", Value::Null, &[missing]).await;
    assert_eq!(result, Err(missing.1.to_owned()));
    let spec = json!({"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "targetCPUUtilizationPercentage": 50, "maxReplicas": 3});
    let text = refused("autoscaling", "v1", "HorizontalPodAutoscaler", spec, &[missing, (403, "no")]).await.unwrap();
    let wanted =
        " Reference: Deployment/web Target CPU utilization: 50% Current CPU utilization: <unknown>% Min replicas: <unset> Max replicas: 3 ";
    assert!(text.contains(wanted), "{text}");
}
