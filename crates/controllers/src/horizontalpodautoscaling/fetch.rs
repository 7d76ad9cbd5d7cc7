//! Asks the three metrics APIs: `metrics.k8s.io` for what pods use, `custom.metrics.k8s.io` for numbers of objects, `external.metrics.k8s.io` for all others
//! (pkg/controller/podautoscaler/metrics). Must not judge what they say.

use std::fmt::Write;
use std::time::Duration;

use api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec};
use api::selector::Selector;
use client::Client;
use jiff::Timestamp;
use serde_json::Value;

use super::replicas::PodMetric;
use super::sources::{Answer, Values};
use crate::common::discovery;
use crate::frame::text;

const CUSTOM: &str = "custom.metrics.k8s.io";
/// Newest first.
const CUSTOM_VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];
/// Of a metric that does not name its span of time.
const USUAL_WINDOW: Duration = Duration::from_secs(60);

/// One metric of an autoscaler. `selector`: of the target's pods, as text.
pub async fn fetch(client: &Client, namespace: &str, selector: &str, spec: &MetricSpec) -> Answer {
    if let Some(source) = &spec.resource {
        return resource(client, namespace, selector, &source.name, "").await;
    }
    if let Some(source) = &spec.container_resource {
        return resource(client, namespace, selector, &source.name, &source.container).await;
    }
    if let Some(source) = &spec.pods {
        let items = custom(client, namespace, "pods/*", &source.metric, selector).await?;
        return Ok(Values::OfPods(items.iter().filter_map(|item| Some((described(item)?, metric_of(item)?))).collect()));
    }
    if let Some(source) = &spec.object {
        let of = object_path(client, &source.described_object).await.map_err(from_custom)?;
        let items = custom(client, namespace, &of, &source.metric, "").await?;
        return match &items[..] {
            [one] => Ok(Values::Total(milli(&one["value"]))),
            many => {
                Err(from_custom(format!("the custom metrics API server returned {} results when we asked for exactly one", many.len())))
            }
        };
    }
    match &spec.external {
        Some(source) => external(client, namespace, &source.metric).await,
        None => Err(format!("unknown metric source type {:?}", spec.type_)),
    }
}

fn from_custom(cause: String) -> String {
    format!("unable to fetch metrics from custom metrics API: {cause}")
}

/// What is no letter of a path or a query is written `%41`.
fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            // Writing to a String cannot fail.
            _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

/// `what`: as client-go names it in its complaints.
async fn get(client: &Client, path: &str, what: &str) -> Result<Value, String> {
    let request = http::Request::get(path).body(Vec::new()).map_err(|error| error.to_string())?;
    client.request(request).await.map_err(|error| match &error {
        // Some server on the way has said it, not the API: these are client-go's words for the bare codes.
        kube::Error::Api(status) if status.code == 404 && status.reason != "NotFound" => {
            format!("the server could not find the requested resource (get {what})")
        }
        kube::Error::Api(status) if status.code == 503 && status.reason != "ServiceUnavailable" => {
            format!("the server is currently unable to handle the request (get {what})")
        }
        _ => text(&error),
    })
}

fn items(mut list: Value, api: &str) -> Result<Vec<Value>, String> {
    match list["items"].take() {
        Value::Array(items) if !items.is_empty() => Ok(items),
        _ => Err(format!("no metrics returned from {api} metrics API")),
    }
}

fn milli(value: &Value) -> i64 {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    api::quantity::parse(&text).map(|amount| amount.milli_value()).unwrap_or(0)
}

fn time(value: &Value) -> Timestamp {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn described(item: &Value) -> Option<String> {
    item["describedObject"]["name"].as_str().map(str::to_owned)
}

fn metric_of(item: &Value) -> Option<PodMetric> {
    // v1beta1 has another name for it.
    let seconds = item["windowSeconds"].as_u64().or(item["window"].as_u64());
    let window = seconds.map_or(USUAL_WINDOW, Duration::from_secs);
    Some(PodMetric { at: time(&item["timestamp"]), window, value: milli(item.get("value")?) })
}

async fn resource(client: &Client, namespace: &str, selector: &str, resource: &str, container: &str) -> Answer {
    let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods?labelSelector={}", encoded(selector));
    let list = get(client, &path, "pods.metrics.k8s.io").await;
    let list = list.map_err(|cause| format!("unable to fetch metrics from resource metrics API: {cause}"))?;
    Ok(Values::OfPods(items(list, "resource")?.iter().filter_map(|pod| used(pod, resource, container)).collect()))
}

/// What a pod, or one container of it, uses of a resource. A pod of which some container says nothing is not known.
fn used(pod: &Value, resource: &str, container: &str) -> Option<(String, PodMetric)> {
    let containers = pod["containers"].as_array()?;
    let mut wanted = containers.iter().filter(|one| container.is_empty() || one["name"] == container).peekable();
    wanted.peek()?;
    let value = wanted.map(|one| one["usage"].get(resource).map(milli)).sum::<Option<i64>>()?;
    let window = pod["window"].as_str().and_then(|text| base::duration::parse(text).ok()).unwrap_or_default();
    Some((pod["metadata"]["name"].as_str()?.to_owned(), PodMetric { at: time(&pod["timestamp"]), window, value }))
}

/// The values of a metric of `of` (`pods/*`, `services/web`); `selector`: of the objects.
async fn custom(client: &Client, namespace: &str, of: &str, metric: &MetricIdentifier, selector: &str) -> Result<Vec<Value>, String> {
    let list = async {
        let group = get(client, &format!("/apis/{CUSTOM}"), CUSTOM).await;
        let group = group.map_err(|_| format!("no custom metrics API ({CUSTOM}) registered"))?;
        let is_served = |version: &&str| group["versions"].as_array().into_iter().flatten().any(|served| served["version"] == *version);
        let version = CUSTOM_VERSIONS.iter().copied().find(is_served).unwrap_or(CUSTOM_VERSIONS[0]);
        let query = [("labelSelector", selector.to_owned()), ("metricLabelSelector", selector_text(metric)?)];
        let query: Vec<String> =
            query.iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| format!("{name}={}", encoded(text))).collect();
        let mark = if query.is_empty() { "" } else { "?" };
        let path = format!("/apis/{CUSTOM}/{version}/namespaces/{namespace}/{of}/{}{mark}{}", encoded(&metric.name), query.join("&"));
        get(client, &path, &format!("{}.{CUSTOM}", of.split('/').next().unwrap_or_default())).await
    };
    items(list.await.map_err(from_custom)?, "custom")
}

fn selector_text(metric: &MetricIdentifier) -> Result<String, String> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    Selector::from_label_selector(selector).map(|selector| selector.to_string()).map_err(|error| error.to_string())
}

/// Where the custom metrics API has an object: `ingresses.networking.k8s.io/main`.
async fn object_path(client: &Client, of: &CrossVersionObjectReference) -> Result<String, String> {
    let group = of.api_version.as_deref().and_then(|version| version.split_once('/')).map_or("", |(group, _)| group);
    if group.is_empty() && of.kind == "Namespace" {
        return Ok("metrics".into());
    }
    let resources = discovery::resources(client).await.map_err(|error| text(&error))?;
    let found = resources.iter().find(|resource| resource.api.group == group && resource.api.kind == of.kind);
    let found = found.ok_or_else(|| no_match(&of.kind, group))?;
    Ok(format!("{}/{}", found.title(), encoded(&of.name)))
}

/// In the words of client-go's REST mapper.
pub fn no_match(kind: &str, group: &str) -> String {
    format!("no matches for kind {kind:?} in group {group:?}")
}

async fn external(client: &Client, namespace: &str, metric: &MetricIdentifier) -> Answer {
    const EXTERNAL: &str = "external.metrics.k8s.io";
    let selector = selector_text(metric)?;
    let mark = if selector.is_empty() { "" } else { "?labelSelector=" };
    // To client-go the name is that of a resource, which it writes in lower case. Adapters count on that.
    let name = encoded(&metric.name.to_lowercase());
    let path = format!("/apis/{EXTERNAL}/v1beta1/namespaces/{namespace}/{name}{mark}{}", encoded(&selector));
    let list = get(client, &path, &format!("{}.{EXTERNAL}", metric.name)).await;
    let list = list.map_err(|cause| format!("unable to fetch metrics from external metrics API: {cause}"))?;
    Ok(Values::Total(items(list, "external")?.iter().fold(0, |sum, item| milli(&item["value"]).saturating_add(sum))))
}

#[cfg(test)]
mod tests {
    use client::script::Script;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_is_the_sum_of_its_containers() {
        let container = |name: &str, usage: Value| json!({"name": name, "usage": usage});
        let pod = json!({"metadata": {"name": "p"}, "timestamp": "2026-01-01T00:00:30Z", "window": "15.5s",
            "containers": [container("a", json!({"cpu": "250000001n", "memory": "1Ki"})), container("b", json!({"cpu": "1"}))]});
        let check = |resource: &str, container: &str, expected: Option<i64>| {
            let found = used(&pod, resource, container).map(|(name, metric)| {
                assert_eq!((name.as_str(), metric.window, metric.at.as_second() % 60), ("p", Duration::from_millis(15_500), 30));
                metric.value
            });
            assert_eq!(found, expected, "{resource} {container}");
        };
        check("cpu", "", Some(1251));
        check("cpu", "b", Some(1000));
        check("memory", "a", Some(1_024_000));
        check("memory", "", None);
        check("cpu", "none", None);
    }

    /// What is found, and the requests for it.
    async fn asked(spec: Value, answers: &[Value]) -> (Answer, Vec<String>) {
        let script = Script::new(answers.iter().map(Value::to_string));
        let spec: MetricSpec = serde_json::from_value(spec).unwrap();
        let found = fetch(&script.client(), "n", "app=a,tier in (x,y)", &spec).await;
        (found, script.requests())
    }

    #[tokio::test]
    async fn the_custom_metrics_api() {
        let group = json!({"versions": [{"version": "v1beta1"}]});
        let metric = json!({"name": "rps", "selector": {"matchLabels": {"verb": "GET"}}});
        let value = |name: &str, value: &str| json!({"describedObject": {"kind": "Pod", "name": name}, "timestamp": "1970-01-01T00:00:09Z", "window": 30, "value": value});
        let spec = json!({"type": "Pods", "pods": {"metric": metric, "target": {"type": "AverageValue", "averageValue": "5"}}});
        let (found, requests) = asked(spec, &[group.clone(), json!({"items": [value("a", "1500m"), value("b", "2k")]})]).await;
        let metric_of = |value| PodMetric { at: Timestamp::from_second(9).unwrap(), window: Duration::from_secs(30), value };
        assert_eq!(found, Ok(Values::OfPods([("a".to_owned(), metric_of(1500)), ("b".to_owned(), metric_of(2_000_000))].into())));
        let path = "namespaces/n/pods/*/rps?labelSelector=app%3Da%2Ctier%20in%20%28x%2Cy%29&metricLabelSelector=verb%3DGET";
        assert_eq!(requests, ["GET /apis/custom.metrics.k8s.io".to_owned(), format!("GET /apis/custom.metrics.k8s.io/v1beta1/{path}")]);

        let of = json!({"apiVersion": "v1", "kind": "Namespace", "name": "n"});
        let spec = json!({"type": "Object", "object": {"describedObject": of, "metric": {"name": "packets"}, "target": {"type": "Value", "value": "5"}}});
        let (found, requests) = asked(spec, &[group, json!({"items": [value("n", "7")]})]).await;
        assert_eq!(
            (found, requests[1].as_str()),
            (Ok(Values::Total(7000)), "GET /apis/custom.metrics.k8s.io/v1beta1/namespaces/n/metrics/packets")
        );
    }

    #[tokio::test]
    async fn the_external_metrics_api() {
        let spec = json!({"type": "External", "external": {"metric": {"name": "queue", "selector": {"matchLabels": {"name": "a"}}},
            "target": {"type": "Value", "value": "5"}}});
        let (found, requests) = asked(spec.clone(), &[json!({"items": [{"value": "1"}, {"value": "500m"}]})]).await;
        assert_eq!(found, Ok(Values::Total(1500)));
        assert_eq!(requests, ["GET /apis/external.metrics.k8s.io/v1beta1/namespaces/n/queue?labelSelector=name%3Da"]);
        let (found, _) = asked(spec, &[json!({"items": []})]).await;
        assert_eq!(found, Err("no metrics returned from external metrics API".into()));
    }

    #[test]
    fn nothing_is_an_error() {
        assert_eq!(items(json!({"items": []}), "external").unwrap_err(), "no metrics returned from external metrics API");
        assert_eq!(items(json!({"items": null}), "resource").unwrap_err(), "no metrics returned from resource metrics API");
    }

    #[tokio::test]
    async fn an_external_metric_is_asked_for_in_lower_case() {
        let spec = json!({"type": "External", "external": {"metric": {"name": "SQS|Visible", "selector": {"matchLabels": {"Name": "A"}}},
            "target": {"type": "Value", "value": "5"}}});
        let (_, requests) = asked(spec, &[json!({"items": [{"value": "1"}]})]).await;
        assert_eq!(requests, ["GET /apis/external.metrics.k8s.io/v1beta1/namespaces/n/sqs%7Cvisible?labelSelector=Name%3DA"]);
    }
}
