//! Who may do what, over the in-process service: tokens, roles, nodes, escalation, admission.

use std::sync::Arc;

use api::authentication::v1::{BoundObjectReference, SelfSubjectReview, TokenRequest, TokenRequestSpec, TokenReview};
use api::authorization::v1::{SelfSubjectAccessReview, SelfSubjectRulesReview};
use api::core::v1::{Namespace, Node, Pod, ResourceQuota, Secret, ServiceAccount};
use api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use apiserver::{ApiServer, Options};
use bytes::Bytes;
use client::{Client, InProcessUser};
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use store::{Engine, EngineOptions};
use tower::ServiceExt;

use crate::server::{Running, skip, start, start_in, until};

struct Server(Running);

async fn server() -> Server {
    let options = |options: &mut Options| {
        options.auth.authorization_mode = vec!["Node".into(), "RBAC".into()];
        options.auth.anonymous_auth = true;
    };
    Server(start(options).await)
}

fn from<K: serde::de::DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

impl Server {
    fn client(&self, name: &str, groups: &[&str]) -> Client {
        client::in_process(self.0.service.clone(), InProcessUser::new(name, groups))
    }

    fn root(&self) -> Client {
        self.client("root", &["system:masters"])
    }

    fn node(&self, name: &str) -> Client {
        self.client(&format!("system:node:{name}"), &["system:nodes"])
    }

    async fn get(&self, path: &str, headers: &[(&str, &str)]) -> (u16, Value) {
        let mut request = Request::get(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = self.0.service.clone().oneshot(request.body(Full::new(Bytes::new())).unwrap()).await.unwrap();
        let code = response.status().as_u16();
        (code, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap_or(Value::Null))
    }

    /// A namespace with its default account.
    async fn namespace(&self, name: &str) {
        let root = self.root();
        Api::<Namespace>::all(root.clone()).create(&PostParams::default(), &from(json!({"metadata": {"name": name}}))).await.unwrap();
        self.create::<ServiceAccount>(&root, name, json!({"metadata": {"name": "default"}})).await.unwrap();
    }

    async fn create<K>(&self, client: &Client, namespace: &str, value: Value) -> Result<K, kube::Error>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
        K: serde::Serialize + serde::de::DeserializeOwned + Clone + std::fmt::Debug,
    {
        Api::<K>::namespaced(client.clone(), namespace).create(&PostParams::default(), &from(value)).await
    }

    async fn token(&self, namespace: &str, account: &str, spec: TokenRequestSpec) -> Result<TokenRequest, kube::Error> {
        let accounts = Api::<ServiceAccount>::namespaced(self.root(), namespace);
        let request = TokenRequest { spec: Some(spec), ..TokenRequest::default() };
        accounts.create_token_request(account, &PostParams::default(), &request).await
    }
}

fn message<T: std::fmt::Debug>(result: Result<T, kube::Error>) -> String {
    match result.unwrap_err() {
        kube::Error::Api(status) => status.message.clone(),
        other => panic!("{other}"),
    }
}

fn pod(name: &str, node: Option<&str>) -> Value {
    json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": "c", "image": "x"}]}})
}

#[tokio::test]
async fn anonymous_sees_health_and_version() {
    let server = server().await;
    for (path, expected) in [("/healthz", 200), ("/version", 200), ("/api", 403), ("/api/v1/pods", 403)] {
        assert_eq!(server.get(path, &[]).await.0, expected, "{path}");
    }
    let (code, status) = server.get("/api/v1/namespaces/default/pods", &[]).await;
    let expected =
        "pods is forbidden: User \"system:anonymous\" cannot list resource \"pods\" in API group \"\" in the namespace \"default\"";
    assert_eq!((code, status["message"].as_str()), (403, Some(expected)));
    assert_eq!(server.get("/version", &[("authorization", "Bearer junk")]).await.0, 401);
}

#[tokio::test]
async fn tokens_live_with_their_pod() {
    let server = server().await;
    server.namespace("team").await;
    let root = server.root();
    let made: Pod = server.create(&root, "team", pod("p", None)).await.unwrap();
    let bound_object_ref = Some(BoundObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Pod".into()),
        name: Some("p".into()),
        uid: made.metadata.uid.clone(),
    });
    let spec = TokenRequestSpec { bound_object_ref, ..TokenRequestSpec::default() };
    let token = server.token("team", "default", spec.clone()).await.unwrap().status.unwrap().token.unwrap();
    let (code, _) = server.get("/api", &[("authorization", &format!("Bearer {token}"))]).await;
    assert_eq!(code, 200);
    let review = async || {
        let asked: TokenReview = from(json!({"spec": {"token": token}}));
        let status = Api::<TokenReview>::all(root.clone()).create(&PostParams::default(), &asked).await.unwrap().status.unwrap();
        (status.authenticated.unwrap_or(false), status.user.unwrap_or_default())
    };
    let (good, user) = review().await;
    assert!(good);
    assert_eq!(user.username.as_deref(), Some("system:serviceaccount:team:default"));
    assert_eq!(user.extra.unwrap()["authentication.kubernetes.io/pod-name"], ["p"]);
    let other = TokenRequestSpec {
        bound_object_ref: spec.bound_object_ref.clone().map(|r| BoundObjectReference { uid: Some("x".into()), ..r }),
        ..TokenRequestSpec::default()
    };
    assert!(message(server.token("team", "default", other).await).contains("does not match the UID in record"));
    Api::<Pod>::namespaced(root.clone(), "team").delete("p", &DeleteParams::default().grace_period(0)).await.unwrap();
    assert!(!review().await.0);
    let short = TokenRequestSpec { expiration_seconds: Some(60), ..TokenRequestSpec::default() };
    assert!(message(server.token("team", "default", short).await).contains("may not specify a duration less than 10 minutes"));
}

#[tokio::test]
async fn roles_take_effect_and_cannot_be_exceeded() {
    let server = server().await;
    server.namespace("team").await;
    let (root, jo) = (server.root(), server.client("jo", &[]));
    let pods = Api::<Pod>::namespaced(jo.clone(), "team");
    assert!(message(pods.list(&ListParams::default()).await).starts_with("pods is forbidden: User \"jo\" cannot list"));
    let bind = |role: &str| {
        let group = "rbac.authorization.k8s.io";
        json!({"metadata": {"name": role}, "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": role},
            "subjects": [{"apiGroup": group, "kind": "User", "name": "jo"}]})
    };
    let _: RoleBinding = server.create(&root, "team", bind("admin")).await.unwrap();
    pods.list(&ListParams::default()).await.unwrap();
    let role =
        |verbs: Value| json!({"metadata": {"name": "r"}, "rules": [{"apiGroups": [""], "resources": ["pods", "nodes"], "verbs": verbs}]});
    let refused = message(server.create::<Role>(&jo, "team", role(json!(["get", "list"]))).await);
    assert_eq!(
        refused,
        "roles.rbac.authorization.k8s.io \"r\" is forbidden: user \"jo\" (groups=[\"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"nodes\"], Verbs:[\"get\" \"list\"]}"
    );
    assert!(message(server.create::<RoleBinding>(&jo, "team", bind("cluster-admin")).await).contains("not currently held"));
    let _: RoleBinding = server.create(&jo, "team", bind("view")).await.unwrap();
    let review: SelfSubjectAccessReview =
        from(json!({"spec": {"resourceAttributes": {"verb": "delete", "resource": "pods", "namespace": "team"}}}));
    let status = Api::all(jo.clone()).create(&PostParams::default(), &review).await.unwrap().status.unwrap();
    assert!(status.allowed);
    // One whose role is missing gives nothing, so the list lacks nothing.
    let _: RoleBinding = server.create(&server.root(), "team", json!({"metadata": {"name": "lost"}, "subjects": [{"kind": "User", "name": "jo"}], "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "none"}})).await.unwrap();
    server.0.page("/apis/rbac.authorization.k8s.io/v1/rolebindings").await;
    let rules: SelfSubjectRulesReview = from(json!({"spec": {"namespace": "team"}}));
    let rules = Api::all(jo.clone()).create(&PostParams::default(), &rules).await.unwrap().status.unwrap();
    assert!(rules.evaluation_error.is_some());
    assert!(!rules.incomplete && rules.resource_rules.len() > 20 && !rules.non_resource_rules.is_empty());
}

#[tokio::test]
async fn aggregated_roles_follow_their_parts() {
    let server = server().await;
    let root = server.root();
    let part: ClusterRole = from(json!({
        "metadata": {"name": "part", "labels": {"acme.com/aggregate": "true"}},
        "rules": [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]}],
    }));
    let whole: ClusterRole = from(json!({
        "metadata": {"name": "whole"}, "rules": [],
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"acme.com/aggregate": "true"}}]},
    }));
    let roles = Api::<ClusterRole>::all(root.clone());
    roles.create(&PostParams::default(), &whole).await.unwrap();
    let group = "rbac.authorization.k8s.io";
    let binding: ClusterRoleBinding = from(json!({
        "metadata": {"name": "b"}, "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "whole"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "jo"}],
    }));
    Api::all(root.clone()).create(&PostParams::default(), &binding).await.unwrap();
    let nodes = Api::<Node>::all(server.client("jo", &[]));
    assert!(nodes.list(&ListParams::default()).await.is_err());
    roles.create(&PostParams::default(), &part).await.unwrap();
    // The cache follows the store within moments.
    while nodes.list(&ListParams::default()).await.is_err() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_second_start_writes_no_defaults() {
    let tasks = base::Tasks::new();
    let engine: Arc<dyn store::Kv> = Arc::new(Engine::in_memory(EngineOptions::default(), &tasks));
    let mut versions = Vec::new();
    for _ in 0..2 {
        let mut options = Options::default();
        options.auth.authorization_mode = vec!["RBAC".into()];
        let server = ApiServer::new(options, engine.clone()).unwrap();
        server.start(&tasks).await.unwrap();
        let root = client::in_process(server.service(), InProcessUser::new("root", &["system:masters"]));
        let roles = Api::<ClusterRole>::all(root.clone()).list(&ListParams::default()).await.unwrap();
        let bindings = Api::<ClusterRoleBinding>::all(root.clone()).list(&ListParams::default()).await.unwrap();
        let local = Api::<Role>::all(root.clone()).list(&ListParams::default()).await.unwrap();
        let of = |meta: &api::meta::v1::ObjectMeta| (meta.name.clone(), meta.resource_version.clone());
        let roles = roles.items.iter().map(|o| of(&o.metadata));
        let bindings = bindings.items.iter().map(|o| of(&o.metadata));
        versions.push(roles.chain(bindings).chain(local.items.iter().map(|o| of(&o.metadata))).collect::<Vec<_>>());
    }
    assert!(versions[0].len() > 100);
    assert_eq!(versions[0], versions[1]);
    tasks.stop();
}

#[tokio::test]
async fn nodes_keep_to_their_own() {
    let server = server().await;
    server.namespace("team").await;
    let (root, node) = (server.root(), server.node("n1"));
    for name in ["used", "other"] {
        let _: Secret = server.create(&root, "team", json!({"metadata": {"name": name}})).await.unwrap();
    }
    let mut mine = pod("p", Some("n1"));
    mine["spec"]["volumes"] = json!([{"name": "v", "secret": {"secretName": "used"}}]);
    let _: Pod = server.create(&root, "team", mine).await.unwrap();
    let _: Pod = server.create(&root, "team", pod("q", Some("n2"))).await.unwrap();
    let secrets = Api::<Secret>::namespaced(node.clone(), "team");
    while secrets.get("used").await.is_err() {
        tokio::task::yield_now().await;
    }
    assert!(message(secrets.get("other").await).ends_with("no relationship found between node 'n1' and this object"));
    let pods = Api::<Pod>::namespaced(node.clone(), "team");
    assert_eq!(pods.list(&ListParams::default().fields("spec.nodeName=n1")).await.unwrap().items.len(), 1);
    assert!(pods.list(&ListParams::default()).await.is_err());
    assert!(message(pods.delete("q", &DeleteParams::default()).await).contains("can only delete pods with spec.nodeName set to itself"));
    let nodes = Api::<Node>::all(node.clone());
    let made = nodes.create(&PostParams::default(), &from(json!({"metadata": {"name": "n1"}}))).await.unwrap();
    assert_eq!(made.spec.unwrap().taints.unwrap()[0].key, "node.kubernetes.io/not-ready");
    assert!(nodes.create(&PostParams::default(), &from(json!({"metadata": {"name": "n2"}}))).await.is_err());
    let label = Patch::Merge(json!({"metadata": {"labels": {"node-restriction.kubernetes.io/x": "y"}}}));
    assert!(message(nodes.patch("n1", &PatchParams::default(), &label).await).contains("is not allowed to modify labels"));
    let owner = Patch::Merge(json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "x", "uid": "x"}]}}));
    assert!(message(nodes.patch("n1", &PatchParams::default(), &owner).await).ends_with("is not allowed to modify ownerReferences"));
}

#[tokio::test]
async fn impersonation_needs_leave() {
    let server = server().await;
    let token = {
        server.namespace("team").await;
        server.token("team", "default", TokenRequestSpec::default()).await.unwrap().status.unwrap().token.unwrap()
    };
    let bearer = format!("Bearer {token}");
    let (code, status) = server.get("/api", &[("authorization", &bearer), ("impersonate-user", "root")]).await;
    assert_eq!(code, 403, "{status}");
    let review: SelfSubjectReview = SelfSubjectReview::default();
    let me = Api::<SelfSubjectReview>::all(server.client("system:serviceaccount:team:default", &[]));
    let user = me.create(&PostParams::default(), &review).await.unwrap().status.unwrap().user_info.unwrap();
    assert_eq!(user.groups.unwrap(), ["system:serviceaccounts", "system:serviceaccounts:team", "system:authenticated"]);
}

#[tokio::test]
async fn pods_are_completed_and_namespaces_guarded() {
    let server = server().await;
    server.namespace("team").await;
    let root = server.root();
    let made: Pod = server.create(&root, "team", pod("p", None)).await.unwrap();
    let spec = made.spec.unwrap();
    assert_eq!((spec.service_account_name.as_deref(), spec.priority), (Some("default"), Some(0)));
    assert_eq!(spec.tolerations.unwrap().len(), 2);
    assert!(spec.containers[0].volume_mounts.as_ref().unwrap()[0].name.starts_with("kube-api-access-"));
    assert_eq!(message(server.create::<Secret>(&root, "none", json!({"metadata": {"name": "a"}})).await), "namespaces \"none\" not found");
    let namespaces = Api::<Namespace>::all(root.clone());
    let refused = message(namespaces.delete("default", &DeleteParams::default()).await);
    assert_eq!(refused, "namespaces \"default\" is forbidden: this namespace may not be deleted");
    namespaces.delete("team", &DeleteParams::default()).await.unwrap();
    let refused = message(server.create::<Secret>(&root, "team", json!({"metadata": {"name": "a"}})).await);
    assert_eq!(refused, "secrets \"a\" is forbidden: unable to create new content in namespace team because it is being terminated");
}

#[tokio::test]
async fn quotas_are_charged() {
    let server = server().await;
    server.namespace("team").await;
    let root = server.root();
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "1", "count/secrets": "5"}}});
    let _: ResourceQuota = server.create(&root, "team", quota).await.unwrap();
    let quotas = Api::<ResourceQuota>::namespaced(root.clone(), "team");
    // What the resourcequota controller does first.
    let status = json!({"status": {"hard": {"pods": "1", "count/secrets": "5"}, "used": {"pods": "0", "count/secrets": "0"}}});
    quotas.patch_status("q", &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
    while server.create::<Secret>(&root, "team", json!({"metadata": {"generateName": "a"}})).await.is_ok() {}
    let _: Pod = server.create(&root, "team", pod("p", None)).await.unwrap();
    let used = || async { quotas.get("q").await.unwrap().status.unwrap().used.unwrap() };
    assert_eq!((used().await["pods"].0.as_str(), used().await["count/secrets"].0.as_str()), ("1", "5"));
    let refused = message(server.create::<Pod>(&root, "team", pod("q", None)).await);
    assert_eq!(refused, "pods \"q\" is forbidden: exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1");
}

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

impl Server {
    /// A role of the user's name, bound to it; `place` is `cluster` or `namespaces/NAME/`.
    async fn grant(&self, place: &str, user: &str, rules: Value) {
        self.0.make(&format!("{RBAC}/{place}roles"), json!({"metadata": {"name": user}, "rules": rules})).await;
        let role = json!({"kind": if place == "cluster" { "ClusterRole" } else { "Role" }, "name": user});
        let binding = json!({"metadata": {"name": user}, "roleRef": role, "subjects": [{"kind": "User", "name": user}]});
        self.0.make(&format!("{RBAC}/{place}rolebindings"), binding).await;
    }
}

#[tokio::test]
async fn labels_of_roles_are_rights() {
    let server = server().await;
    let rules = json!([{"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "verbs": ["patch"]}]);
    server.grant("cluster", "jo", rules).await;
    let roles = Api::<ClusterRole>::all(server.client("jo", &[]));
    let patch = async |name: &str, change: Value| roles.patch(name, &PatchParams::default(), &Patch::Merge(change)).await;
    let label = json!({"metadata": {"labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}});
    assert!(message(patch("cluster-admin", label).await).contains("not currently held"));
    let emptied = json!({"aggregationRule": null, "rules": null});
    assert!(message(patch("view", emptied).await).ends_with("must have cluster-admin privileges to use the aggregationRule"));
    patch("cluster-admin", json!({"metadata": {"finalizers": ["example.com/held"]}})).await.unwrap();
}

#[tokio::test]
async fn rights_follow_each_change() {
    let server = server().await;
    let may =
        async |namespace: &str| Api::<Pod>::namespaced(server.client("jo", &[]), namespace).list(&ListParams::default()).await.is_ok();
    let change = async |method: Method, collection: &str, body: Value| {
        let path = format!("{RBAC}/{collection}");
        assert_eq!(server.0.send(method, &format!("{path}/jo"), "application/merge-patch+json", body).await.0, 200);
        server.0.page(&path).await;
    };
    let rules = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]);
    for name in ["a", "b"] {
        server.namespace(name).await;
        assert!(!may(name).await);
        server.grant(&format!("namespaces/{name}/"), "jo", rules.clone()).await;
        assert!(may(name).await);
    }
    change(Method::PATCH, "namespaces/a/roles", json!({"rules": null})).await;
    assert_eq!((may("a").await, may("b").await), (false, true));
    server.0.ask(Method::DELETE, &format!("{RBAC}/namespaces/b/rolebindings"), &[], "").await;
    server.0.page(&format!("{RBAC}/rolebindings")).await;
    assert!(!may("b").await);
    let binding =
        json!({"metadata": {"name": "jo"}, "roleRef": {"kind": "ClusterRole", "name": "jo"}, "subjects": [{"kind": "User", "name": "jo"}]});
    server.0.make(&format!("{RBAC}/namespaces/b/rolebindings"), binding).await;
    assert!(!may("b").await);
    server.grant("cluster", "jo", rules).await;
    assert!(may("a").await);
    change(Method::PATCH, "clusterrolebindings", json!({"subjects": null})).await;
    assert_eq!((may("a").await, may("b").await), (false, true));
    change(Method::PATCH, "clusterroles", json!({"rules": null})).await;
    assert!(!may("b").await);
}

#[tokio::test]
async fn nodes_get_what_the_volumes_of_their_pods_need() {
    let server = server().await;
    server.namespace("team").await;
    let (team, size) = ("/api/v1/namespaces/team", json!({"storage": "1"}));
    for name in ["inline", "claimed", "unused"] {
        let driver = json!({"metadata": {"name": name}, "spec": {"tokenRequests": [{"audience": name}]}});
        server.0.make("/apis/storage.k8s.io/v1/csidrivers", driver).await;
    }
    let iscsi = json!({"targetPortal": "192.0.2.1", "iqn": "iqn.2026-01.com.example:a", "lun": 0, "secretRef": {"name": "chap"}});
    let mut mine = pod("p", Some("n1"));
    let mut volumes = vec![json!({"name": "inline", "csi": {"driver": "inline"}})];
    for (name, source) in [("csi", json!({"driver": "claimed", "volumeHandle": "a"})), ("iscsi", iscsi)] {
        let spec =
            json!({name: source, "capacity": size, "accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": "team", "name": name}});
        server.0.make("/api/v1/persistentvolumes", json!({"metadata": {"name": name}, "spec": spec})).await;
        let spec = json!({"volumeName": name, "resources": {"requests": size}, "accessModes": ["ReadWriteOnce"]});
        server.0.make(&format!("{team}/persistentvolumeclaims"), json!({"metadata": {"name": name}, "spec": spec})).await;
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    (mine["spec"]["volumes"], mine["spec"]["automountServiceAccountToken"]) = (volumes.into(), false.into());
    let made = server.0.make(&format!("{team}/pods"), mine).await;
    server.0.make(&format!("{team}/secrets"), json!({"metadata": {"name": "chap"}})).await;
    Api::<Secret>::namespaced(server.node("n1"), "team").get("chap").await.unwrap();

    let rules = json!([{"apiGroups": [""], "resources": ["api://registry"], "verbs": ["request-serviceaccounts-token-audience"]}]);
    server.grant("cluster", "system:node:n1", rules).await;
    let accounts = Api::<ServiceAccount>::namespaced(server.node("n1"), "team");
    let token = async |audiences: &[&str]| {
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": made["metadata"]["uid"]});
        let request = from(json!({"spec": {"audiences": audiences, "boundObjectRef": bound}}));
        accounts.create_token_request("default", &PostParams::default(), &request).await
    };
    for audience in ["inline", "claimed", "api://registry"] {
        token(&[audience]).await.unwrap();
    }
    assert!(message(token(&["unused"]).await).ends_with(r#"system:node:n1 is not authorized to request tokens for audience "unused""#));
    assert!(message(token(&[]).await).ends_with(r#"for audience """#), "the pod has no token for the API");
}

#[tokio::test]
async fn a_certificate_that_is_refused_is_not_anonymous() {
    let now = base::clock::now();
    let server = start_in(|options, folder| {
        std::fs::write(folder.join("ca.crt"), pki::Authority::create("own", now).unwrap().certificate_pem).unwrap();
        std::fs::write(folder.join("tokens"), "secret,jo,1").unwrap();
        (options.auth.client_ca_file, options.auth.token_auth_file) = (Some(folder.join("ca.crt")), Some(folder.join("tokens")));
        options.auth.authorization_mode = vec!["RBAC".into()];
    })
    .await;
    let (pem, _) = pki::Authority::create("other", now).unwrap().issue(&pki::Leaf::client("jo", None), now).unwrap();
    let peer = apiserver::auth::PeerCertificates(Arc::from([pki::Certificate::from_pem(&pem).unwrap().der]));
    for (authorization, expected) in [("", 401), ("Bearer secret", 200)] {
        let request = Request::get("/api").extension(peer.clone()).header("authorization", authorization);
        assert_eq!(server.service.clone().oneshot(request.body(Full::new(Bytes::new())).unwrap()).await.unwrap().status(), expected);
    }
}

#[tokio::test]
async fn owners_are_taken_away_only_by_who_may_delete() {
    let options = |options: &mut Options| {
        options.auth.authorization_mode = vec!["RBAC".into()];
        options.admission.enable_admission_plugins = vec!["OwnerReferencesPermissionEnforcement".into()];
    };
    let server = Server(start(options).await);
    server.grant("cluster", "jo", json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": ["patch"]}])).await;
    let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": "x", "uid": "x"}]);
    server.0.make("/api/v1/namespaces/default/secrets", json!({"metadata": {"name": "a", "ownerReferences": owners}})).await;
    let (secrets, free) = (Api::<Secret>::namespaced(server.client("jo", &[]), "default"), json!({"metadata": {"ownerReferences": null}}));
    assert!(message(secrets.patch("a", &PatchParams::default(), &Patch::Merge(free)).await).contains("on a resource you can't delete"));
}

#[tokio::test]
async fn authorities_for_clients_change_while_the_server_runs() {
    let now = base::clock::now();
    let [old, new] = ["old", "new"].map(|name| pki::Authority::create(name, now).unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &old.certificate_pem).unwrap();
    let server = start(|options| {
        options.auth.client_ca_file = Some(file.path().into());
        options.auth.authorization_mode = vec!["RBAC".into()];
    })
    .await;
    let leaves = [&old, &new].map(|authority| authority.issue(&pki::Leaf::client("jo", None), now).unwrap().0);
    let is_known = async |pem: &str| {
        let peer = apiserver::auth::PeerCertificates(Arc::from([pki::Certificate::from_pem(pem).unwrap().der]));
        let request = Request::get("/api").extension(peer).body(Full::new(Bytes::new())).unwrap();
        server.service.clone().oneshot(request).await.unwrap().status() != 401
    };
    assert!(is_known(&leaves[0]).await && !is_known(&leaves[1]).await);
    std::fs::write(&file, &new.certificate_pem).unwrap();
    skip(6).await;
    until("the new authority counts", async || is_known(&leaves[1]).await).await;
    assert!(!is_known(&leaves[0]).await);
}
