//! The plugins that flags switch on, and the file that tells them what to do.

use http::Method;
use serde_json::{Value, json};

use crate::issuers::webhook;
use crate::server::{Running, start_in};

const FILE: &str = r#"
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: PodSecurity
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: baseline}
    exemptions: {namespaces: [exempt]}
- name: PodNodeSelector
  configuration:
    podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: env=test}
- name: PodTolerationRestriction
  configuration:
    apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1
    kind: Configuration
    default: [{key: team, operator: Exists}]
    whitelist: [{key: team, operator: Exists}, {key: node.kubernetes.io/not-ready, operator: Exists}, {key: node.kubernetes.io/unreachable, operator: Exists}]
- name: EventRateLimit
  configuration:
    apiVersion: eventratelimit.admission.k8s.io/v1alpha1
    kind: Configuration
    limits: [{type: Namespace, qps: 1, burst: 1}]
- name: ResourceQuota
  configuration:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources: [{resource: pods, matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical]}]}]
"#;

const PLUGINS: &[&str] = &[
    "AlwaysPullImages",
    "DenyServiceExternalIPs",
    "EventRateLimit",
    "LimitPodHardAntiAffinityTopology",
    "NamespaceAutoProvision",
    "PodNodeSelector",
    "PodTolerationRestriction",
];

async fn post(server: &Running, path: &str, body: Value) -> (u16, Value) {
    let (code, answer, _) = server.send(Method::POST, path, "application/json", body).await;
    (code, answer)
}

fn pod(name: &str, rest: Value) -> Value {
    let mut spec = json!({"containers": [{"name": "main", "image": "a", "imagePullPolicy": "Never"}]});
    spec.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
    json!({"metadata": {"name": name}, "spec": spec})
}

async fn configured() -> Running {
    start_in(|options, folder| {
        let file = folder.join("admission.yaml");
        std::fs::write(&file, FILE).unwrap();
        options.admission.admission_control_config_file = Some(file);
        options.admission.enable_admission_plugins = PLUGINS.iter().map(|name| (*name).to_owned()).collect();
        // Nobody makes accounts here.
        options.admission.disable_admission_plugins = vec!["ServiceAccount".into()];
    })
    .await
}

#[tokio::test]
async fn plugins_do_what_the_file_says() {
    let server = configured().await;
    let pods = "/api/v1/namespaces/new/pods";
    let (code, made) = post(&server, pods, pod("a", json!({}))).await;
    assert_eq!(code, 201, "a namespace is made for it: {made}");
    assert_eq!(made["spec"]["containers"][0]["imagePullPolicy"], "Always");
    assert_eq!(made["spec"]["nodeSelector"], json!({"env": "test"}));
    assert!(made["spec"]["tolerations"].as_array().unwrap().contains(&json!({"key": "team", "operator": "Exists"})), "{made}");

    let refused = [
        (pod("b", json!({"hostNetwork": true})), 403, r#"violates PodSecurity "baseline:latest": host namespaces (hostNetwork=true)"#),
        (pod("b", json!({"nodeSelector": {"env": "other"}})), 403, "conflicts with its namespace node label selector"),
        (pod("b", json!({"tolerations": [{"key": "other", "operator": "Exists"}]})), 500, "conflict with its cluster whitelist"),
        (
            pod("b", json!({"priorityClassName": "system-node-critical"})),
            500,
            "insufficient quota to match these scopes: [{PriorityClass In [system-node-critical]}]",
        ),
        (
            pod(
                "b",
                json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                    {"topologyKey": "zone", "labelSelector": {}}]}}}),
            ),
            403,
            "has TopologyKey zone but only key kubernetes.io/hostname is allowed",
        ),
    ];
    for (pod, expected, cause) in refused {
        let (code, answer) = post(&server, pods, pod).await;
        assert!(code == expected && answer["message"].as_str().unwrap().contains(cause), "{cause}: {code} {answer}");
    }
    let exempt = post(&server, "/api/v1/namespaces/exempt/pods", pod("a", json!({"hostNetwork": true}))).await;
    assert_eq!(exempt.0, 201, "{}", exempt.1);

    let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]}});
    let (code, answer) = post(&server, "/api/v1/namespaces/new/services", service).await;
    assert_eq!(
        (code, &answer["message"]),
        (403, &json!(r#"services "a" is forbidden: Use of external IPs is denied by admission control"#))
    );

    let event = |name: &str| json!({"metadata": {"name": name}, "involvedObject": {"namespace": "new", "kind": "Pod", "name": "a"}});
    let events = "/api/v1/namespaces/new/events";
    assert_eq!(post(&server, events, event("a")).await.0, 201);
    let (code, answer) = post(&server, events, event("b")).await;
    assert_eq!((code, &answer["message"]), (429, &json!("limit reached on type Namespace for key new")));
}

#[tokio::test]
async fn pods_learn_their_zone() {
    let server = start_in(|options, _| options.admission.disable_admission_plugins = vec!["ServiceAccount".into()]).await;
    let labels = json!({"topology.kubernetes.io/zone": "a", "topology.kubernetes.io/region": "b", "other": "c"});
    assert_eq!(post(&server, "/api/v1/nodes", json!({"metadata": {"name": "n", "labels": labels}})).await.0, 201);
    // A list waits until the cache has seen the node.
    server.send(Method::GET, "/api/v1/nodes", "", Value::Null).await;
    let pods = "/api/v1/namespaces/default/pods";
    assert_eq!(post(&server, pods, pod("bound", json!({}))).await.0, 201);
    let binding = json!({"metadata": {"name": "bound"}, "target": {"kind": "Node", "name": "n"}});
    assert_eq!(post(&server, &format!("{pods}/bound/binding"), binding).await.0, 201);
    assert_eq!(post(&server, pods, pod("placed", json!({"nodeName": "n"}))).await.0, 201);
    for name in ["bound", "placed"] {
        let (_, pod, _) = server.send(Method::GET, &format!("{pods}/{name}"), "", Value::Null).await;
        let expected = json!({"topology.kubernetes.io/zone": "a", "topology.kubernetes.io/region": "b"});
        assert_eq!(pod["metadata"]["labels"], expected, "{name}");
    }
}

#[tokio::test]
async fn a_server_decides_about_images() {
    let (_images, kubeconfig, asked) = webhook(|spec| match spec["containers"][0]["image"].as_str() {
        Some("good") => json!({"allowed": true}),
        _ => json!({"allowed": false, "reason": "nobody knows it"}),
    })
    .await;
    let server = start_in(|options, folder| {
        let (kube, file) = (folder.join("images.yaml"), folder.join("admission.yaml"));
        std::fs::write(&kube, kubeconfig.to_string()).unwrap();
        let policy =
            json!({"name": "ImagePolicyWebhook", "configuration": {"imagePolicy": {"kubeConfigFile": kube, "defaultAllow": false}}});
        let document = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [policy]});
        std::fs::write(&file, document.to_string()).unwrap();
        options.admission.admission_control_config_file = Some(file);
        options.admission.enable_admission_plugins = vec!["ImagePolicyWebhook".into()];
        options.admission.disable_admission_plugins = vec!["ServiceAccount".into()];
    })
    .await;
    let pods = "/api/v1/namespaces/default/pods";
    let of = |name: &str, image: &str| json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "main", "image": image}]}});
    assert_eq!(post(&server, pods, of("a", "good")).await.0, 201);
    assert_eq!(post(&server, pods, of("b", "good")).await.0, 201);
    assert_eq!(asked.lock().len(), 1, "its word holds for a while");
    let (code, answer) = post(&server, pods, of("c", "bad")).await;
    let expected = r#"pods "c" is forbidden: image policy webhook backend denied one or more images: nobody knows it"#;
    assert_eq!((code, &answer["message"]), (403, &json!(expected)));
}

#[tokio::test]
async fn a_claim_outside_a_later_range_can_go() {
    let server = start_in(|_, _| {}).await;
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}});
    server.make(claims, json!({"metadata": {"name": "a", "finalizers": ["example.com/held"]}, "spec": spec})).await;
    let limits = json!([{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}]);
    server.make("/api/v1/namespaces/default/limitranges", json!({"metadata": {"name": "small"}, "spec": {"limits": limits}})).await;
    let claim = format!("{claims}/a");
    let free = || server.send(Method::PATCH, &claim, "application/merge-patch+json", json!({"metadata": {"finalizers": null}}));
    assert_eq!(free().await.0, 403);
    assert_eq!(server.send(Method::DELETE, &claim, "", Value::Null).await.0, 200);
    let (code, answer, _) = free().await;
    assert_eq!(code, 200, "{answer}");
    assert_eq!(server.page(&claim).await.0, 404);
}

#[tokio::test]
async fn pods_keep_to_the_secrets_of_their_account() {
    let server = start_in(|_, _| {}).await;
    let meta = json!({"name": "sa", "annotations": {"kubernetes.io/enforce-mountable-secrets": "True"}});
    server.make("/api/v1/namespaces/default/serviceaccounts", json!({"metadata": meta, "imagePullSecrets": [{"name": "pull"}]})).await;
    let pods = "/api/v1/namespaces/default/pods";
    let because = r#"secret.secretName="pull" is not allowed because service account sa does not reference that secret"#;
    let mounts = json!({"serviceAccountName": "sa", "imagePullSecrets": [{"name": "pull"}], "volumes": [{"name": "v", "secret": {"secretName": "pull"}}]});
    assert_eq!(post(&server, pods, pod("a", mounts)).await.1["message"], format!(r#"pods "a" is forbidden: volume with {because}"#));
    server.make(pods, pod("a", json!({"serviceAccountName": "sa"}))).await;
    let debug = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "a", "envFrom": [{"secretRef": {"name": "pull"}}]}]}});
    let (_, refused, _) = server.send(Method::PATCH, &format!("{pods}/a/ephemeralcontainers"), "application/merge-patch+json", debug).await;
    assert_eq!(refused["message"], format!(r#"pods "a" is forbidden: ephemeral container d with envFrom referencing {because}"#));
}

#[tokio::test]
async fn no_quota_refuses_the_status_of_a_claim() {
    let server = start_in(|_, _| {}).await;
    let (claims, quotas) = ("/api/v1/namespaces/default/persistentvolumeclaims", "/api/v1/namespaces/default/resourcequotas");
    let mut spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    server.make(claims, json!({"metadata": {"name": "a"}, "spec": spec})).await;
    let full = json!({"requests.storage": "0"});
    let scope = json!({"matchExpressions": [{"scopeName": "VolumeAttributesClass", "operator": "In", "values": ["fast"]}]});
    server.make(quotas, json!({"metadata": {"name": "q"}, "spec": {"hard": full, "scopeSelector": scope}})).await;
    let tell = async |path: String, status: Value| {
        server.send(Method::PATCH, &path, "application/merge-patch+json", json!({"status": status})).await
    };
    assert_eq!(tell(format!("{quotas}/q/status"), json!({"hard": full, "used": full})).await.0, 200);
    server.page(quotas).await;
    spec["volumeAttributesClassName"] = "fast".into();
    assert_eq!(post(&server, claims, json!({"metadata": {"name": "b"}, "spec": spec})).await.0, 403);
    let (code, answer, _) = tell(format!("{claims}/a/status"), json!({"currentVolumeAttributesClassName": "fast"})).await;
    assert_eq!(code, 200, "{answer}");
}

#[tokio::test]
async fn admin_access_to_devices_needs_the_label() {
    let server = start_in(|_, _| {}).await;
    let merge = async |path: &str, body: Value| server.send(Method::PATCH, path, "application/merge-patch+json", body).await;
    let label = async |value: Value| {
        merge("/api/v1/namespaces/default", json!({"metadata": {"labels": {"resource.kubernetes.io/admin-access": value}}})).await
    };
    let claims = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
    let spec = json!({"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "g", "adminAccess": true}}]}});
    let claim = json!({"metadata": {"name": "a"}, "spec": spec});
    let cause =
        "Forbidden: admin access to devices requires the `resource.kubernetes.io/admin-access: true` label on the containing namespace";
    let (code, refused) = post(&server, claims, claim.clone()).await;
    let expected = format!(r#"ResourceClaim.resource.k8s.io "a" is invalid: spec.devices.requests[0].adminAccess: {cause}"#);
    assert_eq!((code, &refused["message"]), (422, &json!(expected)));
    let template = json!({"metadata": {"name": "a"}, "spec": {"spec": spec}});
    assert_eq!(post(&server, &claims.replace("claims", "claimtemplates"), template).await.0, 422);
    label("true".into()).await;
    assert_eq!(post(&server, claims, claim).await.0, 201);

    let result = json!({"request": "r", "driver": "a.b", "pool": "p", "device": "d", "adminAccess": true});
    let (status, allocated) = (format!("{claims}/a/status"), json!({"status": {"allocation": {"devices": {"results": [result]}}}}));
    label(Value::Null).await;
    let (code, refused, _) = merge(&status, allocated.clone()).await;
    assert_eq!((code, &refused["details"]["causes"][0]["field"]), (422, &json!("status.allocation.devices.results[0].adminAccess")));
    label("true".into()).await;
    assert_eq!(merge(&status, allocated.clone()).await.0, 200);
    label(Value::Null).await;
    assert_eq!(merge(&status, allocated).await.0, 200, "what was granted stays");
}

#[tokio::test]
async fn the_priority_classes_of_the_system_stay() {
    let server = start_in(|_, _| {}).await;
    let path = "/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical";
    let (code, refused, _) = server.send(Method::DELETE, path, "application/json", Value::Null).await;
    let expected =
        r#"priorityclasses.scheduling.k8s.io "system-node-critical" is forbidden: this is a system priority class and cannot be deleted"#;
    assert_eq!((code, &refused["message"]), (403, &json!(expected)));
}
