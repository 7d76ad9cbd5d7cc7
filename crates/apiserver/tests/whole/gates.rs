//! Admission, authentication and diagnostics follow the release and its feature gates.

use api::release::Release;
use apiserver::recent_clients::{self, Report};
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Full;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::nodes::{admin, merged, node};
use crate::server::{start, start_at, start_in, until};

const PODS: &str = "/api/v1/namespaces/default/pods";

fn pod(spec: Value) -> Value {
    json!({"metadata": {"name": "p"}, "spec": merged(json!({"containers": [{"name": "c", "image": "x"}]}), spec)})
}

#[tokio::test]
async fn bindings_pod_security_and_pages_follow_the_release() {
    for (minor, is_new) in [(34, false), (37, true)] {
        let server = start_at(minor, "").await;
        let admin = admin(&server);
        server.make(PODS, pod(json!({}))).await;
        admin.check("PATCH", &format!("{PODS}/p/status"), json!({"status": {"nominatedNodeName": "a"}}), "").await;
        let binding = json!({"metadata": {"name": "p", "labels": {"zone": "a"}}, "target": {"name": "a"}});
        admin.check("POST", &format!("{PODS}/p/binding"), binding, "").await;
        let bound = admin.get(&format!("{PODS}/p")).await;
        assert_eq!((bound["status"]["nominatedNodeName"].is_null(), bound["metadata"]["labels"]["zone"] == "a"), (is_new, is_new));

        let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
        admin.check("PATCH", "/api/v1/namespaces/default", labels, "").await;
        let sysctl = json!({"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_notsent_lowat", "value": "1"}]}});
        let probe =
            json!({"containers": [{"name": "c", "image": "x", "livenessProbe": {"tcpSocket": {"host": "example.com", "port": 80}}}]});
        for (spec, refusal) in [(probe, "baseline:latest"), (sysctl, if is_new { "" } else { "forbidden sysctls" })] {
            admin.check("POST", PODS, merged(pod(spec), json!({"metadata": {"name": "q"}})), refusal).await;
        }

        assert_eq!(server.page("/statusz").await.0, if is_new { 200 } else { 404 });
        let accept = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
        let (code, headers, _) = server.ask(Method::GET, "/metrics", &[("accept", accept)], "").await;
        assert_eq!((code, headers["content-type"].to_str().unwrap().contains("protobuf")), (200, is_new));
    }
}

#[tokio::test]
async fn a_gate_lets_nodes_request_certificates_for_other_names() {
    let server = start_at(36, "AllowInsecureKubeletCertificateSigningRequests=true").await;
    let csr =
        pki::authority::request(&pki::Leaf::client("system:node:b", Some("system:nodes")), &pki::PrivateKey::generate().unwrap()).unwrap();
    let spec = json!({"signerName": "kubernetes.io/kubelet-serving", "request": api::ByteString(csr.into()), "usages": ["server auth"]});
    let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    node(&server, "a").check("POST", path, json!({"metadata": {"name": "c"}, "spec": spec}), "").await;
}

#[tokio::test]
async fn uid_headers_need_their_gate() {
    for is_on in [true, false] {
        let server = start_in(|options, directory| {
            std::fs::write(directory.join("ca.crt"), pki::Authority::create("ca", base::clock::now()).unwrap().certificate_pem).unwrap();
            options.auth.requestheader_client_ca_file = Some(directory.join("ca.crt"));
            options.auth.requestheader_uid_headers = vec!["X-Remote-Uid".into()];
            options.feature_gates = vec![format!("RemoteRequestHeaderUID={is_on}")];
        });
        let (server, path) = (server.await, "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication");
        until("the published configuration", async || server.page(path).await.0 == 200).await;
        assert_eq!(server.page(path).await.1.contains("X-Remote-Uid"), is_on);
    }
}

#[tokio::test]
async fn a_gang_needs_its_template_and_keeps_its_size() {
    let server = start(|options| {
        options.feature_gates = vec!["GenericWorkload=true".into()];
        options.runtime_config = vec!["scheduling.k8s.io/v1alpha2=true".into()];
    });
    let (server, root) = (server.await, "/apis/scheduling.k8s.io/v1alpha2/namespaces/default");
    let gang = json!({"gang": {"minCount": 2}});
    let workload = json!({"metadata": {"name": "w"}, "spec": {"podGroupTemplates": [{"name": "t", "schedulingPolicy": gang}]}});
    server.make(&format!("{root}/workloads"), workload).await;
    for (workload, template, refusal) in
        [("x", "t", r#"Workload "x" not found"#), ("w", "x", r#"PodGroupTemplate "x" not found"#), ("w", "t", "")]
    {
        let reference = json!({"workload": {"workloadName": workload, "podGroupTemplateName": template}});
        let group = json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": gang, "podGroupTemplateRef": reference}});
        admin(&server).check("POST", &format!("{root}/podgroups"), group, refusal).await;
    }
    let (jobs, template) =
        ("/apis/batch/v1/namespaces/default/jobs", pod(json!({"restartPolicy": "Never", "schedulingGroup": {"podGroupName": "g"}})));
    server.make(jobs, json!({"metadata": {"name": "j"}, "spec": {"template": template}})).await;
    admin(&server).check("PATCH", &format!("{jobs}/j"), json!({"spec": {"parallelism": 5}}), "cannot change parallelism").await;
}

#[tokio::test]
async fn administrators_see_the_clients_of_apis_that_another_release_lacks() {
    let server = start_in(|options, directory| {
        std::fs::write(directory.join("tokens"), "secret,jo,1,system:masters\n").unwrap();
        options.auth.token_auth_file = Some(directory.join("tokens"));
        options.auth.authorization_mode = vec!["RBAC".into()];
        options.emulated_version = Release::of(37);
    });
    let (server, bundles) = (server.await, "/apis/certificates.k8s.io/v1/clustertrustbundles");
    for (path, header) in [(bundles, "user-agent"), (bundles, "user-agent"), (bundles, recent_clients::UNTRACKED), (PODS, "user-agent")] {
        let request = Request::get(path).header("authorization", "Bearer secret").header(header, "tool/1");
        assert_eq!(server.service.clone().oneshot(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap().status(), 200);
    }
    let report: Report = serde_json::from_value(admin(&server).get(recent_clients::PATH).await).unwrap();
    let clients: Vec<_> = report.clients.iter().map(|client| [&client.resource, &client.user, &client.user_agent]).collect();
    assert_eq!(clients, [["clustertrustbundles", "jo", "tool/1"]]);
    assert_eq!(server.code_as("system:monitoring", Method::GET, recent_clients::PATH).await, 403);
}

#[tokio::test]
async fn a_pods_token_has_an_id_and_names_the_node() {
    let server = start_at(34, "").await;
    server.make("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await;
    server.make(PODS, pod(json!({"nodeName": "a"}))).await;
    let post = async |path, spec| server.send(Method::POST, path, "application/json", json!({"spec": spec})).await.1["status"].take();
    let bound = json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p"}});
    let token = post("/api/v1/namespaces/default/serviceaccounts/default/token", bound).await;
    let review = post("/apis/authentication.k8s.io/v1/tokenreviews", json!({"token": token["token"]})).await;
    let extra = |name: &str| review["user"]["extra"][format!("authentication.kubernetes.io/{name}")][0].as_str().unwrap_or_default();
    assert!(extra("node-name") == "a" && extra("credential-id").starts_with("JTI="), "{review}");
}
