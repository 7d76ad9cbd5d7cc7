//! What the community's dashboards and alerts ask for (kubernetes-mixin, kube-prometheus).

use std::sync::Arc;

use http::Method;
use serde_json::json;
use testkit::answers::{self, Answer};

use crate::server::{Running, THINGS, start_in};

/// The start of lines that must be there.
const EXPECTED: &[&str] = &[
    r#"apiserver_request_total{verb="POST",group="",version="v1",resource="configmaps",subresource="",scope="namespace",component="apiserver",dry_run="",code="201"} "#,
    r#"apiserver_request_duration_seconds_bucket{le="0.005",verb="LIST""#,
    r#"apiserver_request_sli_duration_seconds_bucket{le="1.0",verb="POST""#,
    r#"apiserver_response_sizes_count{verb="LIST""#,
    r#"apiserver_requested_deprecated_apis{group="",version="v1",resource="componentstatuses",subresource="",removed_release=""} 1"#,
    r#"apiserver_current_inflight_requests{request_kind="mutating"}"#,
    r#"apiserver_storage_size_bytes{storage_cluster_id="etcd-0"} "#,
    r#"apiserver_resource_objects{group="",resource="configmaps"}"#,
    r#"apiserver_storage_objects{resource="priorityclasses.scheduling.k8s.io"} 2"#,
    r#"apiserver_admission_step_admission_duration_seconds_count{type="validate",operation="CREATE",rejected="false"}"#,
    r#"apiserver_admission_controller_admission_duration_seconds_count{name="NamespaceLifecycle",type="admit",operation="CREATE",rejected="false"}"#,
    r#"apiserver_admission_webhook_admission_duration_seconds_count{name="a.example.com",type="validating",operation="CREATE",rejected="true"} 1"#,
    r#"apiserver_admission_webhook_rejection_count{name="a.example.com",type="validating",operation="CREATE",error_type="no_error",rejection_code="403"} 1"#,
    "apiserver_client_certificate_expiration_seconds_count 0",
    r#"kubernetes_build_info{major="1",minor="36",git_version="v1.36"#,
    r#"kubernetes_feature_enabled{name="WatchList",stage="BETA"} 1"#,
    "process_resident_memory_bytes ",
    "process_cpu_seconds_total ",
];

async fn send(server: &Running, method: Method, path: &str, body: &str) -> (u16, String) {
    let (code, _, bytes) = server.ask(method, path, &[("content-type", "application/json")], body.to_owned()).await;
    (code, String::from_utf8(bytes.to_vec()).unwrap())
}

#[tokio::test]
async fn dashboards_find_their_metrics() {
    let server = start_in(|_, _| {}).await;
    let answer: Arc<Answer> = Arc::new(|_, review| {
        let response = json!({"uid": review["request"]["uid"], "allowed": false, "status": {"code": 403}});
        (200, json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
    });
    let hook = answers::Server::start(([127, 0, 0, 1], 0).into(), &[], answer).await.unwrap();
    let bundle = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, &hook.ca_pem);
    let configuration = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "a"}, "webhooks": [{"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": hook.url("/"), "caBundle": bundle},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}]}]});
    let configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    assert_eq!(send(&server, Method::POST, configurations, &configuration.to_string()).await.0, 201);
    let maps = "/api/v1/namespaces/default/configmaps";
    assert_eq!(send(&server, Method::POST, maps, r#"{"metadata": {"name": "a"}}"#).await.0, 201);
    while send(&server, Method::POST, "/api/v1/namespaces/default/secrets?dryRun=All", r#"{"metadata": {"name": "a"}}"#).await.0 != 403 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert_eq!(send(&server, Method::GET, maps, "").await.0, 200);
    assert_eq!(send(&server, Method::GET, "/api/v1/componentstatuses", "").await.0, 200);

    let (code, text) = send(&server, Method::GET, "/metrics", "").await;
    assert_eq!(code, 200);
    for start in EXPECTED {
        assert!(text.lines().any(|line| line.starts_with(start)), "{start} is missing in\n{text}");
    }
    assert!(text.contains("# TYPE apiserver_request_total counter\n") && !text.contains("# EOF"));
    assert_eq!(send(&server, Method::GET, "/livez", "").await.0, 200);
    let (_, slis) = send(&server, Method::GET, "/metrics/slis", "").await;
    for line in [
        r#"kubernetes_healthcheck{name="ping",type="livez"} 1"#,
        r#"kubernetes_healthchecks_total{name="etcd",type="livez",status="success"} 1"#,
    ] {
        assert!(slis.lines().any(|seen| seen == line), "{line} is missing in\n{slis}");
    }
}

#[tokio::test]
async fn requests_to_the_store_are_counted_by_operation_and_resource() {
    let server = start_in(|options, _| options.etcd_prefix = "/other".into()).await;
    server.define_things(json!({"type": "string"})).await;
    let thing = json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}});
    let made = server.make(THINGS, thing).await;
    let (one, version) = (format!("{THINGS}/a"), made["metadata"]["resourceVersion"].as_str().unwrap());
    assert_eq!(server.send(Method::PATCH, &one, "application/merge-patch+json", json!({"spec": "b"})).await.0, 200);
    assert_eq!(send(&server, Method::DELETE, &one, "").await.0, 200);
    for _ in 0..2 {
        assert_eq!(server.page("/apis/apps/v1/namespaces/default/deployments/a").await.0, 404);
    }
    // The store no longer has what this list asks it for.
    let revision: i64 = version.parse().unwrap();
    store::Kv::compact(&server.engine, revision, false).await.unwrap();
    assert_eq!(server.page("/apis/batch/v1/jobs?resourceVersion=1&resourceVersionMatch=Exact").await.0, 410);

    let (_, text) = server.page("/metrics").await;
    let own: Vec<&str> = text.lines().filter(|line| line.contains("etcd_request")).collect();
    for line in [
        "# TYPE etcd_request_duration_seconds histogram",
        "# TYPE etcd_requests_total counter",
        "# TYPE etcd_request_errors_total counter",
        r#"etcd_requests_total{operation="create",group="example.com",resource="things"} 1"#,
        r#"etcd_requests_total{operation="delete",group="example.com",resource="things"} 1"#,
        r#"etcd_requests_total{operation="update",group="example.com",resource="things"} 1"#,
        r#"etcd_requests_total{operation="get",group="apps",resource="deployments"} 2"#,
        r#"etcd_request_errors_total{operation="get",group="apps",resource="deployments"} 0"#,
        r#"etcd_request_errors_total{operation="get",group="batch",resource="jobs"} 1"#,
        r#"etcd_request_duration_seconds_count{operation="get",group="apps",resource="deployments"} 2"#,
        r#"etcd_request_duration_seconds_bucket{le="60.0",operation="get",group="apps",resource="deployments"} 2"#,
        r#"etcd_request_duration_seconds_bucket{le="+Inf",operation="get",group="apps",resource="deployments"} 2"#,
    ] {
        assert!(own.contains(&line), "{line} is missing in {:#?}", own.iter().filter(|line| !line.contains("_bucket")).collect::<Vec<_>>());
    }
    let series: std::collections::HashSet<&str> = own.iter().map(|line| line.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(series.len(), own.len(), "each series is there once");
}
