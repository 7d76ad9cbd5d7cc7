//! Regression tests for upstream's advisories and hardening changes, indexed in docs/contributing/upstream-hardening.md.

use std::sync::Arc;

use apiserver::auth::PeerCertificates;
use bytes::Bytes;
use client::InProcessUser;
use http::{Method, Request};
use http_body_util::Full;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::issuers::webhook;
use crate::nodes::{User, admin, merged, node};
use crate::server::{Running, THINGS, skip, start, start_in, until};

const PODS: &str = "/api/v1/namespaces/default/pods";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

async fn cluster(gates: &[&str]) -> Running {
    start(|options| {
        options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
        options.feature_gates = gates.iter().map(|gate| (*gate).to_owned()).collect();
        options.runtime_config = vec!["certificates.k8s.io/v1beta1=true".into()];
    })
    .await
}

/// The user `jo`, with these verbs on everything in the namespace `default`.
async fn user_with<'s>(server: &'s Running, verbs: &[&str]) -> User<'s> {
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let metadata = json!({"name": verbs.join("-")});
    server
        .make(&format!("{rbac}/roles"), json!({"metadata": metadata, "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": verbs}]}))
        .await;
    let binding =
        json!({"metadata": metadata, "roleRef": {"kind": "Role", "name": metadata["name"]}, "subjects": [{"kind": "User", "name": "jo"}]});
    server.make(&format!("{rbac}/rolebindings"), binding).await;
    User(server, InProcessUser::new("jo", &[]))
}

fn pod(spec: Value) -> Value {
    json!({"metadata": {"name": "p"}, "spec": merged(json!({"nodeName": "a", "containers": [{"name": "c", "image": "x"}]}), spec)})
}

#[tokio::test]
async fn pod_streams_need_create() {
    const AUTHORIZED: &str = r#"pods "p" not found"#;
    for (gate, reader_gets) in [("", "cannot create"), ("AuthorizePodWebsocketUpgradeCreatePermission=false", AUTHORIZED)] {
        let server = cluster(&[gate]).await;
        for (verbs, expected) in [(&["get", "list", "watch"][..], reader_gets), (&["create"], AUTHORIZED)] {
            let user = user_with(&server, verbs).await;
            user.check("GET", &format!("{PODS}/p/log"), Value::Null, AUTHORIZED).await;
            for stream in ["exec", "attach", "portforward", "%65xec/"] {
                user.check("GET", &format!("{PODS}/p/{stream}"), Value::Null, expected).await;
            }
            user.check("GET", "/api/v1/watch/namespaces/default/pods/p/exec", Value::Null, expected).await;
        }
    }
}

#[tokio::test]
async fn mirror_pods_reference_no_api_objects() {
    let server = cluster(&["PodCertificateRequest=true"]).await;
    let uid = server.make("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "a", "uid": uid, "controller": true});
    let mirror = json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "x"}, "ownerReferences": [owner]}});
    let projected = |source: Value| json!({"volumes": [{"name": "v", "projected": {"sources": [source]}}]});
    for (spec, refusal) in [
        (json!({"resourceClaims": [{"name": "c", "resourceClaimName": "c"}]}), "reference resourceclaims"),
        (json!({"resourceClaims": [{"name": "c", "resourceClaimTemplateName": "t"}]}), "reference resourceclaims"),
        (json!({"volumes": [{"name": "v", "csi": {"driver": "d"}}]}), "reference csidrivers"),
        (projected(json!({"serviceAccountToken": {"path": "t"}})), "reference serviceaccounts"),
        (projected(json!({"podCertificate": {"signerName": "example.com/s", "keyType": "ED25519"}})), "reference podcertificates"),
        (json!({}), ""),
    ] {
        node(&server, "a").check("POST", PODS, merged(pod(spec), mirror.clone()), refusal).await;
    }
}

#[tokio::test]
async fn a_node_gets_only_the_identities_of_its_pods() {
    let server = cluster(&["PodCertificateRequest=true"]).await;
    let create = async |path, object| server.make(path, object).await["metadata"]["uid"].take();
    let node_uid = create("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await;
    let account_uid = create(ACCOUNTS, json!({"metadata": {"name": "default"}})).await;
    let pod_uid = create(PODS, pod(json!({}))).await;
    let node = node(&server, "a");

    let token = json!({"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": pod_uid}}});
    for (change, refusal) in [
        (json!({"metadata": {"uid": account_uid}}), ""),
        (json!({"metadata": {"uid": "recreated"}}), "does not match the UID of the service account"),
        (json!({"spec": {"audiences": ["vault"]}}), "not authorized to request tokens"),
        (json!({"spec": {"boundObjectRef": null}}), "not bound to a pod"),
    ] {
        node.check("POST", &format!("{ACCOUNTS}/default/token"), merged(token.clone(), change), refusal).await;
    }

    let spec = json!({"podName": "p", "podUID": pod_uid, "nodeName": "a", "nodeUID": node_uid, "serviceAccountName": "default", "serviceAccountUID": account_uid});
    // The last one passes admission, and then fails validation.
    for (field, refusal) in
        [("nodeUID", "names node UID"), ("serviceAccountUID", "names service account UID"), ("signerName", "is invalid")]
    {
        let request = json!({"metadata": {"name": "r"}, "spec": merged(spec.clone(), json!({field: "other"}))});
        node.check("POST", "/apis/certificates.k8s.io/v1beta1/namespaces/default/podcertificaterequests", request, refusal).await;
    }

    let claims = json!({"status": {"resourceClaimStatuses": [{"name": "c", "resourceClaimName": "foreign"}]}});
    node.check("PATCH", &format!("{PODS}/p/status"), claims, "cannot update resource claim").await;
    let slice = json!({"metadata": {"name": "s"}, "spec": {"nodeName": "b"}});
    node.check("POST", "/apis/resource.k8s.io/v1/resourceslices", slice, "same NodeName").await;
    let csr =
        pki::authority::request(&pki::Leaf::client("system:node:b", Some("system:nodes")), &pki::PrivateKey::generate().unwrap()).unwrap();
    let spec = json!({"signerName": "kubernetes.io/kubelet-serving", "request": api::ByteString(csr.into()), "usages": ["server auth"]});
    let csr = json!({"metadata": {"name": "c"}, "spec": spec});
    node.check("POST", "/apis/certificates.k8s.io/v1/certificatesigningrequests", csr, "CN=system:node:a").await;
}

#[tokio::test]
async fn a_token_that_is_bound_to_a_node_ends_with_it() {
    let server = cluster(&[]).await;
    server.make("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await;
    server.make(ACCOUNTS, json!({"metadata": {"name": "default"}})).await;
    let post =
        async |path: &str, spec: Value| server.send(Method::POST, path, "application/json", json!({"spec": spec})).await.1["status"].take();
    let issued =
        post(&format!("{ACCOUNTS}/default/token"), json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Node", "name": "a"}})).await;
    let review = async || post("/apis/authentication.k8s.io/v1/tokenreviews", json!({"token": issued["token"]})).await;
    let extra = review().await["user"]["extra"].take();
    assert!(
        extra["authentication.kubernetes.io/node-name"][0] == "a" && extra["authentication.kubernetes.io/credential-id"].is_array(),
        "{extra}"
    );
    admin(&server).check("DELETE", "/api/v1/nodes/a", Value::Null, "").await;
    assert_ne!(review().await["authenticated"], true);
}

#[tokio::test]
async fn authorizers_see_only_selectors_that_restrict_the_request() {
    let has_selector = |spec: &Value| ["fieldSelector", "labelSelector"].iter().any(|name| spec["resourceAttributes"][name].is_object());
    let (_webhook, kubeconfig, _) = webhook(move |spec| json!({"allowed": has_selector(spec)})).await;
    let server = start_in(|options, directory| {
        std::fs::write(options.auth.webhooks.authorization_webhook_config_file.insert(directory.join("webhook")), kubeconfig.to_string())
            .unwrap();
        options.auth.authorization_mode = vec!["Webhook".into()];
    })
    .await;
    for query in ["labelSelector=owner%3Djo", "fieldSelector=spec.nodeName%3Da"] {
        for (method, name, expected) in
            [(Method::GET, "", 200), (Method::GET, "/p", 403), (Method::DELETE, "/p", 403), (Method::POST, "", 403)]
        {
            assert_eq!(server.code_as("team", method.clone(), &format!("{PODS}{name}?{query}")).await, expected, "{method} {name} {query}");
        }
    }
}

#[tokio::test]
async fn paths_stay_within_their_scope() {
    let server = cluster(&[]).await;
    server.define_things(json!({"type": "object"})).await;
    server.make(THINGS, json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "marked"}})).await;
    let mut global = crate::server::things(json!({"type": "object"}));
    global = merged(
        global,
        json!({"metadata": {"name": "globals.example.com"}, "spec": {"scope": "Cluster", "names": {"plural": "globals", "kind": "Global"}}}),
    );
    server.make(crate::server::DEFINITIONS, global).await;
    let globals = "/apis/example.com/v1/globals";
    until("globals are served", async || server.page(globals).await.0 == 200).await;
    server.make(globals, json!({"apiVersion": "example.com/v1", "kind": "Global", "metadata": {"name": "marked"}})).await;
    for path in [
        "namespaces/default/globals",
        "namespaces/default/globals/marked",
        "namespaces/../things",
        "namespaces/%2E%2E/things",
        "globals/..%2Fthings%2Fdefault%2Fmarked",
    ] {
        let (code, body) = server.page(&format!("/apis/example.com/v1/{path}")).await;
        assert!(code >= 400 || !body.contains("marked"), "{path}: {body}");
    }
    for path in ["/marked", "/api/v1/marked", "/api/v1/namespaces/default/pods/p/marked"] {
        server.ask(Method::from_bytes(b"marked").unwrap(), path, &[("user-agent", "marked")], "").await;
    }
    assert!(!server.page("/metrics").await.1.contains("marked"), "a client chose a metric label");
}

#[tokio::test]
async fn endpoints_name_no_host_local_addresses() {
    let server = cluster(&[]).await;
    for (ip, refusal) in [("127.0.0.2", "loopback"), ("169.254.1.1", "link-local"), ("0127.0.0.2", "Invalid"), ("192.0.2.1", "")] {
        let slice = json!({"metadata": {"name": "s"}, "addressType": "IPv4", "endpoints": [{"addresses": [ip]}]});
        admin(&server).check("POST", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?dryRun=All", slice, refusal).await;
    }
    let edit = admin(&server).get("/apis/rbac.authorization.k8s.io/v1/clusterroles/system:aggregate-to-edit").await;
    assert!(!edit["rules"].to_string().contains("endpoint"), "{edit}");
}

#[tokio::test]
async fn ephemeral_containers_and_env_from_pass_admission() {
    let is_good = |spec: &Value| spec["containers"].as_array().unwrap().iter().all(|container| container["image"] == "x");
    let (_webhook, kubeconfig, _) = webhook(move |spec| json!({"allowed": is_good(spec), "reason": "unknown image"})).await;
    let server = start_in(|options, directory| {
        std::fs::write(directory.join("webhook"), kubeconfig.to_string()).unwrap();
        let plugin = json!({"name": "ImagePolicyWebhook", "configuration": {"imagePolicy": {"kubeConfigFile": directory.join("webhook")}}});
        let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [plugin]});
        std::fs::write(options.admission.admission_control_config_file.insert(directory.join("admission")), config.to_string()).unwrap();
        options.admission.enable_admission_plugins = vec!["ImagePolicyWebhook".into()];
    })
    .await;
    let admin = admin(&server);
    let baseline = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    admin.check("PATCH", "/api/v1/namespaces/default", baseline, "").await;
    admin.get("/api/v1/namespaces").await;
    server
        .make(ACCOUNTS, json!({"metadata": {"name": "default", "annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}}))
        .await;
    server.make(PODS, pod(json!({}))).await;
    for (change, refusal) in [
        (json!({"image": "other"}), "unknown image"),
        (json!({"envFrom": [{"secretRef": {"name": "unlisted"}}]}), "does not reference that secret"),
        (json!({"securityContext": {"capabilities": {"add": ["SYS_ADMIN"]}}}), "violates PodSecurity"),
    ] {
        let containers = [merged(json!({"name": "d", "image": "x"}), change)];
        admin.check("PATCH", &format!("{PODS}/p/ephemeralcontainers"), json!({"spec": {"ephemeralContainers": containers}}), refusal).await;
        for (list, refusal) in [("containers", refusal), ("initContainers", refusal), ("ephemeralContainers", "on create")] {
            admin.check("POST", PODS, merged(pod(json!({list: containers})), json!({"metadata": {"name": "q"}})), refusal).await;
        }
    }
}

#[tokio::test]
async fn a_node_update_is_admitted_against_the_stored_node() {
    let server = cluster(&[]).await;
    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic";
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes", "nodes/status"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "object.metadata.labels == oldObject.metadata.labels"}]});
    server.make(&format!("{policies}ies"), json!({"metadata": {"name": "frozen"}, "spec": spec})).await;
    let binding = json!({"metadata": {"name": "frozen"}, "spec": {"policyName": "frozen", "validationActions": ["Deny"]}});
    server.make(&format!("{policies}ybindings"), binding).await;
    server.make("/api/v1/nodes", json!({"metadata": {"name": "a", "labels": {"k": "old"}}})).await;
    for path in ["/api/v1/nodes/a", "/api/v1/nodes/a/status"] {
        admin(&server).check("PATCH", path, json!({"metadata": {"labels": {"k": "new"}}}), "frozen").await;
    }
}

#[tokio::test]
async fn the_requestheader_ca_is_reloaded_and_republished() {
    let (now, file) = (base::clock::now(), tempfile::NamedTempFile::new().unwrap());
    let [old, new] = ["old", "new"].map(|name| pki::Authority::create(name, now).unwrap());
    std::fs::write(&file, &old.certificate_pem).unwrap();
    let server = start(|options| options.auth.requestheader_client_ca_file = Some(file.path().into())).await;
    let is_trusted = async |ca: &pki::Authority| {
        let (pem, _) = ca.issue(&pki::Leaf::client("proxy", None), now).unwrap();
        let peer = PeerCertificates(Arc::from([pki::Certificate::from_pem(&pem).unwrap().der]));
        let request = Request::get("/api").header("x-remote-user", "jo").extension(peer).body(Full::<Bytes>::default()).unwrap();
        server.service.clone().oneshot(request).await.unwrap().status() == 200
    };
    assert!(is_trusted(&old).await && !is_trusted(&new).await);
    std::fs::write(&file, &new.certificate_pem).unwrap();
    skip(6).await;
    until("the new CA is trusted", async || is_trusted(&new).await).await;
    assert!(!is_trusted(&old).await);
    // A new CRD wakes the publisher before its next period.
    server.define_things(json!({"type": "object"})).await;
    let published = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    until("it is published", async || server.page(published).await.1.contains(&json!(new.certificate_pem).to_string())).await;
}

#[tokio::test]
async fn an_audit_rule_can_match_all_groups() {
    let server = start_in(|options, directory| {
        let rules = json!([{"level": "Metadata", "resources": [{"group": "*", "resources": ["deployments"]}]}]);
        let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules});
        std::fs::write(options.audit.audit_policy_file.insert(directory.join("policy")), policy.to_string()).unwrap();
        options.audit.audit_log_path = Some(directory.join("log"));
    })
    .await;
    server.page("/apis/apps/v1/deployments").await;
    let log = server.folder.path().join("log");
    until("the request is logged", async || std::fs::read_to_string(&log).is_ok_and(|log| log.contains("deployments"))).await;
}

#[tokio::test]
async fn impersonation_for_reads_opens_no_stream() {
    let server = cluster(&[]).await;
    let role = json!({"kind": "ClusterRole", "name": "cluster-admin"});
    let binding = json!({"metadata": {"name": "owner"}, "roleRef": role, "subjects": [{"kind": "ServiceAccount", "name": "owner"}]});
    server.make("/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", binding).await;
    // An authorized request finds no pod.
    for (verb, exec) in [("impersonate-on:serviceaccount:get", 403), ("impersonate-on:serviceaccount:create", 404)] {
        let User(_, user) = user_with(&server, &["impersonate:serviceaccount", verb]).await;
        for (subresource, expected) in [("log", 404), ("exec", exec)] {
            let request = Request::get(format!("{PODS}/p/{subresource}")).header("impersonate-user", "system:serviceaccount:default:owner");
            let response = server.service.clone().oneshot(request.extension(user.clone()).body(Full::<Bytes>::default()).unwrap()).await;
            assert_eq!(response.unwrap().status(), expected, "{verb} {subresource}");
        }
    }
}

#[tokio::test]
async fn default_roles_grant_nothing_unused() {
    for (gate, expected) in [("", 404), ("StorageVersionMigrator=true", 200)] {
        let server = cluster(&[gate]).await;
        let migrator = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:controller:storage-version-migrator-controller";
        assert_eq!(server.page(migrator).await.0, expected);
        let scheduler = User(&server, InProcessUser::new("system:kube-scheduler", &[]));
        scheduler.check("GET", "/api/v1/namespaces/kube-system/configmaps?watch=1&timeoutSeconds=1", Value::Null, "cannot watch").await;
    }
}
