//! The API of each release: its fields, versions, documents and stored forms.

use api::features::{Features, Gate};
use api::release::Release;
use api::scheduling::v1beta1::PodGroup;
use http::Method;
use serde_json::{Value, json};

use crate::server::{Running, start, until};

const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";
const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";

async fn server(minor: u8, gates: &str) -> Running {
    start(|options| {
        options.emulated_version = Release::of(minor);
        options.feature_gates = gates.split(',').map(str::to_owned).collect();
        options.runtime_config = vec!["api/all=true".into()];
    })
    .await
}

async fn get(server: &Running, path: &str) -> Value {
    serde_json::from_str(&server.page(path).await.1).unwrap()
}

#[tokio::test]
async fn a_field_of_a_newer_release_is_unknown() {
    let spec = json!({"containers": [{"name": "a", "image": "a"}], "volumes": [{"name": "a", "emptyDir": {"mode": 448}}]});
    let object = json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "a"}, "template": {"spec": spec}});
    let mode = |object: &Value| object.pointer("/template/spec/volumes/0/emptyDir/mode").cloned();
    assert_eq!(mode(&server(37, "EmptyDirVolumeMode=true").await.make(TEMPLATES, object.clone()).await), Some(json!(448)));
    let (server, path) = (server(36, "").await, format!("{TEMPLATES}/a"));
    for (method, path, media) in [(Method::POST, TEMPLATES, JSON), (Method::PUT, &path, JSON), (Method::PATCH, &path, MERGE)] {
        let (_, refusal, _) = server.send(method.clone(), &format!("{path}?fieldValidation=Strict"), media, object.clone()).await;
        assert!(refusal["message"].as_str().unwrap().contains("unknown field"), "{refusal}");
        let (code, stored, warnings) = server.send(method, path, media, object.clone()).await;
        assert_eq!((code / 100, mode(&stored), warnings.len()), (2, None, 1), "{stored}");
    }
    let (_, refusal, _) =
        server.send(Method::PATCH, &format!("{path}?fieldManager=a"), "application/apply-patch+yaml", object.clone()).await;
    assert!(refusal["message"].as_str().unwrap().contains("mode: field not declared in schema"), "{refusal}");
    let protobuf = [("content-type", "application/vnd.kubernetes.protobuf")];
    let (code, headers, _) = server.ask(Method::PUT, &path, &protobuf, kinds::proto::from_value(&object).unwrap()).await;
    assert_eq!((code, headers.get("warning"), mode(&get(&server, &path).await)), (200, None, None));
    let nodes = "/apis/storage.k8s.io/v1/csinodes";
    assert_eq!(server.make(nodes, json!({"metadata": {"name": "a"}})).await.get("status"), None);
    assert_eq!(server.page(&format!("{nodes}/a/status")).await.0, 404);
}

#[tokio::test]
async fn a_stored_deployment_keeps_a_disabled_field_and_so_do_its_replica_sets() {
    let (server, apps) = (server(36, "").await, "/apis/apps/v1/namespaces/default");
    let pod = json!({"os": {"name": "linux"}, "containers": [{"name": "a", "image": "a", "lifecycle": {"stopSignal": "SIGHUP"}}]});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": pod}});
    let has_signal = |object: &Value| object["spec"].to_string().contains("SIGHUP");
    let mut deployment = server.make(&format!("{apps}/deployments"), json!({"metadata": {"name": "a"}, "spec": spec})).await;
    assert!(!has_signal(&deployment) && deployment["metadata"]["managedFields"].to_string().contains("f:stopSignal"));
    deployment["spec"] = spec.clone();
    deployment["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    server.store("deployments/default/a", deployment.to_string()).await;
    assert!(has_signal(&get(&server, &format!("{apps}/deployments")).await["items"][0]));
    assert!(has_signal(&server.send(Method::PATCH, &format!("{apps}/deployments/a"), MERGE, json!({"spec": {"replicas": 2}})).await.1));
    for (uid, expected) in [(&deployment["metadata"]["uid"], true), (&json!("other"), false)] {
        let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a", "uid": uid, "controller": true});
        let set = json!({"metadata": {"generateName": "a", "ownerReferences": [owner]}, "spec": spec});
        assert_eq!(has_signal(&server.make(&format!("{apps}/replicasets"), set).await), expected);
    }
}

#[tokio::test]
async fn a_pod_group_has_one_type_for_clients_and_the_version_of_the_release_at_rest() {
    let old = server(36, "GenericWorkload=true,WorkloadAwarePreemption=true").await;
    let client = client::in_process(old.service.clone(), client::InProcessUser::new("root", &["system:masters"]));
    let client = client::for_release(client, &Features::of(Release::of(36)).with(Gate::GenericWorkload, true));
    let groups = client::Api::<PodGroup>::namespaced(client, "default");
    let informer = client::Informer::start(&groups, Default::default(), &old.tasks);
    informer.synced().await;
    let templates = json!([{"name": "t", "schedulingPolicy": {"basic": {}}}]);
    let workload = json!({"metadata": {"name": "w"}, "spec": {"podGroupTemplates": templates}});
    old.make("/apis/scheduling.k8s.io/v1alpha2/namespaces/default/workloads", workload).await;
    let reference = json!({"workloadName": "w", "templateName": "t"});
    let spec = json!({"schedulingPolicy": {"basic": {}}, "disruptionMode": {"all": {}}, "workloadRef": reference, "priority": 0});
    let group: PodGroup = serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap();
    assert_eq!(groups.create(&Default::default(), &group).await.unwrap().spec, group.spec);
    assert_eq!(groups.list(&Default::default()).await.unwrap().items[0].spec, group.spec);
    until("the informer has it", async || informer.get(Some("default"), "a").is_some_and(|seen| seen.spec == group.spec)).await;
    let stored = old.stored("podgroups/default/a").await;
    for part in [r#"{"apiVersion":"scheduling.k8s.io/v1alpha2","kind""#, r#""disruptionMode":"PodGroup""#, r#""podGroupTemplateName":"t""#]
    {
        assert!(stored.contains(part), "{stored}");
    }
    let new = server(37, "GenericWorkload=true").await;
    new.store("podgroups/default/a", stored).await;
    let path = "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups/a";
    assert_eq!(new.send(Method::PATCH, path, MERGE, json!({"metadata": {"labels": {"a": "b"}}})).await.1["spec"], spec);
}

#[tokio::test]
async fn documents_follow_the_release_and_its_gates() {
    let off = "OpenAPIEnums=false,StorageVersionHash=false,AggregatedDiscoveryRemoveBetaType=false";
    for (minor, gates, is_new) in [(34, off, false), (37, "", true)] {
        let server = server(minor, gates).await;
        assert_eq!(get(&server, "/version").await["gitVersion"], format!("v1.{minor}.0"));
        let (resources, schemas) =
            (server.page("/apis/storage.k8s.io/v1").await.1, server.page("/openapi/v3/apis/storage.k8s.io/v1").await.1);
        for (document, part) in
            [(&resources, "csinodes/status"), (&resources, "storageVersionHash"), (&schemas, "CSINodeStatus"), (&schemas, "\"enum\"")]
        {
            assert_eq!(document.contains(part), is_new, "1.{minor} {part}");
        }
        let beta = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";
        assert_eq!(server.ask(Method::GET, "/apis", &[("accept", beta)], "").await.1["content-type"] != beta, is_new);
    }
}

#[tokio::test]
async fn a_trust_bundle_holds_distinct_ca_certificates() {
    let (server, now) = (server(37, "").await, base::clock::now());
    let authority = pki::Authority::create("ca", now).unwrap();
    let (ca, (leaf, key)) =
        (pki::certificate::to_pem(&authority.certificate.der), authority.issue(&pki::Leaf::client("a", None), now).unwrap());
    for (bundle, expected) in [
        (leaf, "entry 0 does not have the CA bit set"),
        (ca.clone() + &key.to_pkcs8_pem(), "entry 1 has bad block type: PRIVATE KEY"),
        (ca[..200].to_owned(), "entry 0 does not parse"),
        (ca.repeat(2), "duplicate trust anchor (indices [0 1])"),
        (ca, "creationTimestamp"),
    ] {
        let bundle = json!({"metadata": {"name": "a"}, "spec": {"trustBundle": bundle}});
        let (_, response, _) = server.send(Method::POST, "/apis/certificates.k8s.io/v1/clustertrustbundles", JSON, bundle).await;
        assert!(response.to_string().contains(expected), "{response}");
    }
}

#[tokio::test]
async fn a_pod_certificate_is_issued_to_the_key_that_signed_the_request() {
    let (server, now) = (server(37, "").await, base::clock::now());
    let path = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
    let [own, other] =
        [(); 2].map(|()| pki::authority::request(&pki::Leaf::client("a", None), &pki::PrivateKey::generate().unwrap()).unwrap());
    let [own, other] = [own, other].map(|pem| pki::Request::from_pem(pem.as_bytes()).unwrap());
    let mut damaged = own.der.clone();
    *damaged.last_mut().unwrap() ^= 1;
    for (stub, expected) in [(Vec::new(), "exactly one of"), (damaged, "invalid signature"), (own.der.clone(), "creationTimestamp")] {
        let spec = json!({"signerName": "example.com/a", "podName": "a", "podUID": "1", "serviceAccountName": "a", "serviceAccountUID": "2",
            "nodeName": "a", "nodeUID": "3", "stubPKCS10Request": api::ByteString(stub)});
        let (_, response, _) = server.send(Method::POST, path, JSON, json!({"metadata": {"name": "a"}, "spec": spec})).await;
        assert!(response.to_string().contains(expected), "{response}");
    }
    let (authority, minutes) = (pki::Authority::create("ca", now).unwrap(), jiff::SignedDuration::from_mins);
    for (request, seconds, expected) in
        [(&other, 7200, "not issued to the requested"), (&own, 99_000, "lifetime must be <="), (&own, 7200, "BEGIN")]
    {
        // The authority backdates by five minutes.
        let pem = authority.sign_request(request, &[], seconds, now + minutes(5)).unwrap();
        let leaf = pki::Certificate::from_pem(&pem).unwrap();
        let [start, refresh, end] = [leaf.not_before, leaf.not_before + minutes(30), leaf.not_after].map(|time| time.to_string());
        let status = json!({"certificateChain": pem, "notBefore": start, "beginRefreshAt": refresh, "notAfter": end,
            "conditions": [{"type": "Issued", "status": "True", "reason": "A", "lastTransitionTime": start}]});
        let (_, response, _) = server.send(Method::PATCH, &format!("{path}/a/status"), MERGE, json!({"status": status})).await;
        assert!(response.to_string().contains(expected), "{response}");
    }
}
