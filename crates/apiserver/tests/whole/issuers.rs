//! Users and rights that others know of: issuers of tokens, and webhooks, each a server on this machine's loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use apiserver::{ApiServer, Options};
use base64::Engine as _;
use bytes::Bytes;
use client::InProcessUser;
use http::Request;
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use pki::jws::SigningKey;
use serde_json::{Value, json};
use store::{Engine, EngineOptions};
use testkit::answers::{self, Answer};
use tower::ServiceExt;

use crate::server::{Running, start_in};

const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

struct Server(Running);

async fn server(change: impl FnOnce(&mut Options, &Path)) -> Server {
    let configure = |options: &mut Options, folder: &Path| {
        options.auth.authorization_mode = vec!["RBAC".into()];
        change(options, folder);
    };
    Server(start_in(configure).await)
}

impl Server {
    async fn send(&self, request: Request<Full<Bytes>>) -> (u16, Value) {
        let response = self.0.service.clone().oneshot(request).await.unwrap();
        let code = response.status().as_u16();
        (code, serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap_or_default())
    }

    /// Name and groups of the bearer, or the code of the refusal.
    async fn who(&self, token: &str) -> Result<(String, Value), u16> {
        let request = Request::post(REVIEWS).header("authorization", format!("Bearer {token}")).header("content-type", "application/json");
        let (code, review) = self.send(request.body("{}".into()).unwrap()).await;
        let user = &review["status"]["userInfo"];
        if code == 201 { Ok((user["username"].as_str().unwrap().to_owned(), user["groups"].clone())) } else { Err(code) }
    }

    async fn get_as(&self, user: &str, path: &str) -> (u16, Value) {
        let mut request = Request::get(path).body(Full::default()).unwrap();
        request.extensions_mut().insert(InProcessUser::new(user, &[]));
        self.send(request).await
    }
}

/// An issuer that can be started after its address is known.
struct Issuer {
    url: String,
    address: SocketAddr,
    ca: String,
    certificate: String,
    key: String,
    keys: Arc<Mutex<Vec<Value>>>,
    /// What `/realm/groups` answers: a token.
    groups: Arc<Mutex<String>>,
}

impl Issuer {
    async fn new() -> Self {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (ca, certificate, key) = answers::certificates(&["issuer.test"], vec![address.ip()]).unwrap();
        Self { url: format!("https://{address}/realm"), address, ca, certificate, key, keys: Arc::default(), groups: Arc::default() }
    }

    async fn start(&self, tasks: &base::Tasks) {
        let jwks = format!("{}/keys", self.url.replace("accounts.google.com", &format!("{}/realm", self.address)));
        let (url, keys, groups) = (self.url.clone(), self.keys.clone(), self.groups.clone());
        let answer: Arc<Answer> = Arc::new(move |path, _| match path {
            "/realm/.well-known/openid-configuration" => (200, json!({"issuer": url, "jwks_uri": jwks})),
            "/realm/keys" => (302, json!("moved/keys")),
            "/realm/moved/keys" => (200, json!({"keys": *keys.lock()})),
            "/realm/groups" => (200, json!(*groups.lock())),
            _ => (404, Value::Null),
        });
        let listener = tokio::net::TcpListener::bind(self.address).await.unwrap();
        let serve = answers::accept(listener, &self.certificate, &self.key, answer, Arc::new(AtomicUsize::new(0))).unwrap();
        tasks.spawn("test-issuer", serve);
    }

    fn signing(&self) -> SigningKey {
        let key = SigningKey::new(&pki::PrivateKey::generate().unwrap()).unwrap();
        self.keys.lock().push(key.public.to_jwk());
        key
    }

    fn token(&self, key: &SigningKey, change: Value) -> String {
        let mut claims =
            json!({"iss": self.url, "aud": "kubernetes", "sub": "jo", "groups": ["devs"], "exp": base::clock::now().as_second() + 600});
        json_patch::merge(&mut claims, &change);
        key.sign(claims.to_string().as_bytes()).unwrap()
    }
}

#[tokio::test]
async fn tokens_of_an_issuer_that_comes_and_goes() {
    let issuer = Issuer::new().await;
    let config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [{
            "issuer": {"url": issuer.url, "audiences": ["kubernetes"], "certificateAuthority": issuer.ca},
            "claimMappings": {"username": {"expression": "'ext:' + claims.sub"}, "groups": {"claim": "groups", "prefix": "ext:"}},
            "userValidationRules": [{"expression": "user.username != 'ext:eve'", "message": "not her"}],
        }],
        "anonymous": {"enabled": true, "conditions": [{"path": "/livez"}]},
    });
    let server = server(|options, folder| {
        let file = folder.join("authentication.yaml");
        std::fs::write(&file, config.to_string()).unwrap();
        options.auth.authentication_config = Some(file);
    })
    .await;
    let first = issuer.signing();
    let good = issuer.token(&first, json!({}));
    assert_eq!(server.who(&good).await, Err(401), "the server runs, the issuer does not");
    issuer.start(&server.0.tasks).await;
    while server.who(&good).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(server.who(&good).await, Ok(("ext:jo".into(), json!(["ext:devs", "system:authenticated"]))));
    for wrong in [json!({"aud": "other"}), json!({"exp": 5}), json!({"sub": "eve"}), json!({"iss": "https://other"}), json!({"sub": null})]
    {
        assert_eq!(server.who(&issuer.token(&first, wrong.clone())).await, Err(401), "{wrong}");
    }
    let stranger = SigningKey::new(&pki::PrivateKey::generate().unwrap()).unwrap();
    assert_eq!(server.who(&issuer.token(&stranger, json!({}))).await, Err(401));

    let second = issuer.signing();
    let newer = issuer.token(&second, json!({"sub": "al"}));
    while server.who(&newer).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    for (path, expected) in [("/livez", 200), ("/healthz", 401), ("/version", 401)] {
        assert_eq!(server.send(Request::get(path).body(Full::default()).unwrap()).await.0, expected, "{path}");
    }
    let without = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"});
    std::fs::write(server.0.folder.path().join("authentication.yaml"), without.to_string()).unwrap();
    // What was believed a moment ago is for some seconds more.
    while server.who(&newer).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(server.send(Request::get("/version").body(Full::default()).unwrap()).await.0, 200);
}

/// A proxy on a socket that leads every `CONNECT` to `target`. Gives what it was asked.
fn proxy(socket: &Path, target: SocketAddr) -> Arc<Mutex<Vec<String>>> {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    let (listener, asked) = (tokio::net::UnixListener::bind(socket).unwrap(), Arc::<Mutex<Vec<String>>>::default());
    let seen = asked.clone();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (mut near, mut head) = (BufReader::new(near), String::new());
            while !head.ends_with("\r\n\r\n") && near.read_line(&mut head).await.unwrap() > 0 {}
            seen.lock().extend(head.lines().next().map(str::to_owned));
            let mut far = tokio::net::TcpStream::connect(target).await.unwrap();
            near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    asked
}

#[tokio::test]
async fn an_issuer_is_reached_by_the_proxy_that_it_names() {
    const WAYS: [&str; 2] = ["cluster", "controlplane"];
    for chosen in WAYS {
        // Only the proxies know where it is.
        let (ca, certificate, key) = answers::certificates(&["issuer.test"], Vec::new()).unwrap();
        let issuer = Issuer { url: "https://issuer.test/realm".into(), ca, certificate, key, ..Issuer::new().await };
        let (tasks, token) = (base::Tasks::new(), issuer.token(&issuer.signing(), json!({})));
        issuer.start(&tasks).await;
        let mut asked = Vec::new();
        let server = server(|options, folder| {
            asked.extend(WAYS.map(|way| proxy(&folder.join(way), issuer.address)));
            let selections = WAYS.map(|way| {
                json!({"name": way, "connection": {"proxyProtocol": "HTTPConnect", "transport": {"uds": {"udsName": folder.join(way)}}}})
            });
            let egress =
                json!({"apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration", "egressSelections": selections});
            std::fs::write(options.egress_selector_config_file.insert(folder.join("egress.json")), egress.to_string()).unwrap();
            let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [{
                "issuer": {"url": issuer.url, "audiences": ["kubernetes"], "certificateAuthority": issuer.ca, "egressSelectorType": chosen},
                "claimMappings": {"username": {"claim": "sub", "prefix": ""}}}]});
            std::fs::write(options.auth.authentication_config.insert(folder.join("authentication.json")), config.to_string()).unwrap();
        })
        .await;
        crate::server::until("the token is believed", async || server.who(&token).await.is_ok()).await;
        for (way, asked) in WAYS.into_iter().zip(asked) {
            assert_eq!(asked.lock().first().map(String::as_str), (way == chosen).then_some("CONNECT issuer.test:443 HTTP/1.1"), "{way}");
        }
        tasks.stop();
    }
}

#[tokio::test]
async fn an_issuer_by_flags() {
    let issuer = Issuer::new().await;
    let server = server(|options, folder| {
        let file = folder.join("ca.crt");
        std::fs::write(&file, &issuer.ca).unwrap();
        let oidc = &mut options.auth.oidc;
        (oidc.oidc_issuer_url, oidc.oidc_client_id) = (Some(issuer.url.clone()), Some("kubernetes".into()));
        (oidc.oidc_ca_file, oidc.oidc_groups_claim) = (Some(file), Some("groups".into()));
        oidc.oidc_signing_algs = vec!["ES256".into(), "ES512".into()];
        oidc.oidc_required_claim = vec!["team=a".into()];
    })
    .await;
    let key = issuer.signing();
    issuer.start(&server.0.tasks).await;
    let token = issuer.token(&key, json!({"team": "a"}));
    while server.who(&token).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(server.who(&token).await, Ok((format!("{}#jo", issuer.url), json!(["devs", "system:authenticated"]))));
    assert_eq!(server.who(&issuer.token(&key, json!({"team": "b"}))).await, Err(401));

    // Groups that are too many for a token are told by another one.
    let sources = json!({"a": {"endpoint": format!("{}/groups", issuer.url), "access_token": "secret"}});
    let distributed = |sub: &str| {
        issuer.token(&key, json!({"team": "a", "sub": sub, "groups": null, "_claim_names": {"groups": "a"}, "_claim_sources": sources}))
    };
    *issuer.groups.lock() = issuer.token(&key, json!({"groups": ["many"]}));
    assert_eq!(server.who(&distributed("al")).await.map(|(_, groups)| groups), Ok(json!(["many", "system:authenticated"])));
    *issuer.groups.lock() = issuer.token(&key, json!({"groups": ["many"], "aud": "other"}));
    assert_eq!(server.who(&distributed("bo")).await, Err(401), "it is for somebody else");
}

/// A webhook with the kubeconfig that names it.
pub async fn webhook(answer: impl Fn(&Value) -> Value + Send + Sync + 'static) -> (answers::Server, Value, Arc<Mutex<Vec<Value>>>) {
    let asked: Arc<Mutex<Vec<Value>>> = Arc::default();
    let seen = asked.clone();
    let answer: Arc<Answer> = Arc::new(move |_, review| {
        seen.lock().push(review.clone());
        (200, json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "status": answer(&review["spec"])}))
    });
    let server = answers::Server::start(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), &[], answer).await.unwrap();
    let ca = base64::engine::general_purpose::STANDARD.encode(&server.ca_pem);
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "webhook", "user": "me"}}],
        "clusters": [{"name": "webhook", "cluster": {"server": server.url("/ask"), "certificate-authority-data": ca}}],
        "users": [{"name": "me", "user": {"token": "secret"}}],
    });
    (server, config, asked)
}

#[tokio::test]
async fn webhooks_know_tokens_and_rights() {
    let (_tokens, knows_tokens, tokens_asked) = webhook(|spec| match spec["token"].as_str() {
        Some("good") => json!({"authenticated": true, "user": {"username": "jo", "groups": ["devs"]}}),
        _ => json!({"authenticated": false}),
    })
    .await;
    let (_rights, knows_rights, rights_asked) = webhook(|spec| match spec["user"].as_str() {
        Some("jo") => json!({"allowed": true, "reason": "jo may"}),
        Some("eve") => json!({"allowed": false, "denied": true, "reason": "never"}),
        _ => json!({"allowed": false}),
    })
    .await;
    let server = server(|options, folder| {
        let write = |name: &str, config: &Value| {
            let file = folder.join(name);
            std::fs::write(&file, config.to_string()).unwrap();
            Some(file)
        };
        options.auth.authorization_mode = vec!["Webhook".into(), "RBAC".into()];
        options.auth.webhooks.authentication_token_webhook_config_file = write("tokens.yaml", &knows_tokens);
        options.auth.webhooks.authorization_webhook_config_file = write("rights.yaml", &knows_rights);
    })
    .await;
    assert_eq!(server.who("good").await, Ok(("jo".into(), json!(["devs", "system:authenticated"]))));
    assert_eq!((server.who("bad").await, server.who("bad").await), (Err(401), Err(401)));
    let asked = tokens_asked.lock().clone();
    assert_eq!(
        (asked.len(), &asked[0]["apiVersion"], &asked[0]["spec"]["token"]),
        (2, &json!("authentication.k8s.io/v1beta1"), &json!("good"))
    );

    assert_eq!(server.get_as("jo", MAPS).await.0, 200);
    let (code, refused) = server.get_as("eve", MAPS).await;
    assert!(code == 403 && refused["message"].as_str().unwrap().ends_with(": never"), "{refused}");
    assert_eq!((server.get_as("al", MAPS).await.0, server.get_as("al", "/version").await.0), (403, 200), "RBAC decides what it does not");
    let asked = rights_asked.lock().clone();
    let spec = &asked.iter().find(|review| review["spec"]["user"] == "eve").unwrap()["spec"];
    let about = json!({"verb": "list", "version": "v1", "resource": "configmaps", "namespace": "default"});
    assert_eq!((&spec["resourceAttributes"], &spec["group"]), (&about, &json!(["system:authenticated"])));
}

#[tokio::test]
async fn authorizers_of_a_file() {
    let works = Arc::new(AtomicBool::new(true));
    let answers = works.clone();
    let answer = move |_: &Value| if answers.load(Ordering::Relaxed) { json!({"allowed": true}) } else { json!("nonsense") };
    let (_rights, knows_rights, asked) = webhook(answer).await;
    let config = |failure: &str| {
        json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
            "authorizers": [
                {"type": "Webhook", "name": "own", "webhook": {
                    "timeout": "30s", "cacheAuthorizedRequests": false, "unauthorizedTTL": "1ms", "subjectAccessReviewVersion": "v1",
                    "matchConditionSubjectAccessReviewVersion": "v1", "failurePolicy": failure,
                    "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "PLACE"},
                    "matchConditions": [{"expression": "has(request.resourceAttributes)"}, {"expression": "request.user == 'jo'"}],
                }},
                {"type": "RBAC", "name": "rbac"},
            ],
        })
        .to_string()
    };
    let server = server(|options, folder| {
        let (file, place) = (folder.join("authorization.yaml"), folder.join("rights.yaml"));
        std::fs::write(&place, knows_rights.to_string()).unwrap();
        std::fs::write(&file, config("NoOpinion").replace("PLACE", place.to_str().unwrap())).unwrap();
        options.auth.authorization_mode = Vec::new();
        options.auth.authorization_config = Some(file);
    })
    .await;
    assert_eq!((server.get_as("jo", MAPS).await.0, server.get_as("al", MAPS).await.0), (200, 403));
    assert_eq!(server.get_as("jo", "/version").await.0, 200);
    assert!(asked.lock().iter().all(|review| review["spec"]["user"] == "jo" && review["apiVersion"] == "authorization.k8s.io/v1"));
    works.store(false, Ordering::Relaxed);
    let (code, refused) = server.get_as("jo", MAPS).await;
    assert!(code == 403 && refused["message"].as_str().unwrap().contains("cannot call the authorization webhook"), "{refused}");

    // RBAC lets everybody see the version, unless a webhook that fails has the last word.
    let folder = server.0.folder.path();
    let strict = config("Deny").replace("has(request.resourceAttributes)", "true");
    std::fs::write(folder.join("authorization.yaml"), strict.replace("PLACE", folder.join("rights.yaml").to_str().unwrap())).unwrap();
    while server.get_as("jo", "/version").await.0 != 403 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(server.get_as("al", "/version").await.0, 200);
}

#[tokio::test]
async fn all_or_nothing() {
    for (mode, expected) in [("AlwaysAllow", 200), ("AlwaysDeny", 403)] {
        let server = server(|options, _| options.auth.authorization_mode = vec![mode.into()]).await;
        assert_eq!(server.get_as("jo", MAPS).await.0, expected);
    }
}

#[tokio::test]
async fn several_issuers_have_their_own_keys() {
    let issuers = [Issuer::new().await, Issuer::new().await];
    let jwt = [(&issuers[0], "one:", "controlplane"), (&issuers[1], "two:", "cluster")].map(|(issuer, prefix, egress)| {
        json!({"issuer": {"url": issuer.url, "audiences": ["kubernetes"], "certificateAuthority": issuer.ca, "egressSelectorType": egress},
            "claimMappings": {"username": {"claim": "sub", "prefix": prefix}}})
    });
    let (keys, tasks) = (issuers.each_ref().map(Issuer::signing), base::Tasks::new());
    for issuer in &issuers {
        issuer.start(&tasks).await;
    }
    let server = server(|options, folder| {
        let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": jwt});
        std::fs::write(options.auth.authentication_config.insert(folder.join("authentication.yaml")), config.to_string()).unwrap();
    })
    .await;
    let who = async |issuer: usize, key: usize| server.who(&issuers[issuer].token(&keys[key], json!({}))).await.map(|(name, _)| name);
    assert_eq!((who(0, 0).await, who(1, 1).await, who(1, 0).await), (Ok("one:jo".into()), Ok("two:jo".into()), Err(401)));
    tasks.stop();
}

#[tokio::test]
async fn tokens_of_an_earlier_issuer_hold_with_its_key() {
    let key = pki::PrivateKey::generate().unwrap();
    for (is_named, has_key) in [(true, true), (true, false), (false, true)] {
        let server = server(|options, folder| {
            std::fs::write(folder.join("earlier.key"), key.to_pem()).unwrap();
            options.auth.service_account_key_file = vec![folder.join("sa.key")];
            options.auth.service_account_key_file.extend(has_key.then(|| folder.join("earlier.key")));
            options.auth.service_account_issuer.extend(is_named.then(|| "https://earlier".into()));
        })
        .await;
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        let (_, account, _) = server.0.send(http::Method::POST, accounts, "application/json", json!({"metadata": {"name": "a"}})).await;
        server.0.send(http::Method::GET, accounts, "", Value::Null).await;
        let (name, now) = ("system:serviceaccount:default:a", base::clock::now().as_second());
        let claims = json!({"iss": "https://earlier", "aud": ["https://earlier"], "sub": name, "iat": now, "nbf": now, "exp": now + 600,
            "kubernetes.io": {"namespace": "default", "serviceaccount": {"name": "a", "uid": account["metadata"]["uid"]}}});
        let token = SigningKey::new(&key).unwrap().sign(claims.to_string().as_bytes()).unwrap();
        assert_eq!(server.who(&token).await.map(|(name, _)| name), if is_named && has_key { Ok(name.into()) } else { Err(401) });
    }
}

#[test]
fn what_contradicts_itself_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config.yaml");
    let check = |change: &dyn Fn(&mut Options), text: &str, expected: &str| {
        std::fs::write(&file, text).unwrap();
        let mut options = Options::default();
        change(&mut options);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _inside = runtime.enter();
        let engine = Engine::in_memory(EngineOptions::default(), &base::Tasks::new());
        let error = ApiServer::new(options, Arc::new(engine)).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(expected), "{text}: {error}");
    };
    let authorization = |options: &mut Options| options.auth.authorization_config = Some(file.clone());
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\n";
    check(&authorization, "a: 1", "AuthorizationConfiguration in apiserver.config.k8s.io/v1 or");
    check(&authorization, head, "authorizers: Required value: at least one");
    check(
        &authorization,
        &format!("{head}authorizers: [{{type: RBAC, name: a}}, {{type: RBAC, name: b}}]"),
        "authorizers[1].type: Duplicate value",
    );
    check(&authorization, &format!("{head}authorizers: [{{type: Own, name: a}}]"), "authorizers[0].type: Unsupported value: \"Own\"");
    check(&authorization, &format!("{head}authorizers: [{{type: Webhook, name: a}}]"), "authorizers[0].webhook: Required value");
    let both = |options: &mut Options| {
        authorization(options);
        options.auth.authorization_mode = vec!["RBAC".into()];
    };
    check(&both, head, "can not be specified when");
    check(&|options| options.auth.authorization_mode = vec!["Webhook".into()], "", "needs --authorization-webhook-config-file");
    check(&|options| options.auth.authorization_mode = vec!["Own".into()], "", "use ABAC, AlwaysAllow, AlwaysDeny, Node, RBAC, Webhook");
    check(
        &|options| options.auth.webhooks.authorization_webhook_config_file = Some(file.clone()),
        "",
        "needs --authorization-mode=Webhook",
    );
    check(
        &|options| options.auth.webhooks.authentication_token_webhook_config_file = Some(file.clone()),
        "clusters: []",
        "current-context",
    );
}

#[tokio::test]
async fn an_issuer_behind_a_proxy() {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    let issuer = Issuer { url: "https://issuer.test/realm".into(), ..Issuer::new().await };
    let (tasks, address, token) = (base::Tasks::new(), issuer.address, issuer.token(&issuer.signing(), json!({})));
    issuer.start(&tasks).await;
    let proxy = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    // Other tests in this process use loopback addresses and Services, which bypass the proxy.
    outbound::Environment { https_proxy: proxy.local_addr().unwrap().to_string(), http_proxy: String::new(), no_proxy: String::new() }
        .install();
    tokio::spawn(async move {
        while let Ok((stream, _)) = proxy.accept().await {
            tokio::spawn(async move {
                let (mut stream, mut head) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut head).await? > 2 {}
                assert!(head.starts_with("CONNECT issuer.test:443 "), "{head}");
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                tokio::io::copy_bidirectional(&mut stream, &mut tokio::net::TcpStream::connect(address).await?).await
            });
        }
    });
    let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [{
        "issuer": {"url": issuer.url, "audiences": ["kubernetes"], "certificateAuthority": issuer.ca},
        "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
    }]});
    let server = server(|options, folder| {
        std::fs::write(options.auth.authentication_config.insert(folder.join("authentication.yaml")), config.to_string()).unwrap();
    })
    .await;
    crate::server::until("the token is accepted", async || server.who(&token).await.is_ok()).await;
    outbound::Environment::inherited().install();
}

#[tokio::test]
async fn googles_issuer_escaped_claims_and_replaced_keys() {
    let (mut issuer, tasks) = (Issuer::new().await, base::Tasks::new());
    // Discovery and keys stay on loopback.
    let discovery =
        format!("{}/.well-known/openid-configuration", std::mem::replace(&mut issuer.url, "https://accounts.google.com".into()));
    let key = issuer.signing();
    issuer.start(&tasks).await;
    let jwt = json!({"issuer": {"url": issuer.url, "discoveryURL": discovery, "audiences": ["kubernetes"], "certificateAuthority": issuer.ca},
        "claimMappings": {"username": {"expression": "claims.kubernetes__dot__io.user__dash__name"}}});
    let server = server(|options, folder| {
        let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]});
        std::fs::write(folder.join("auth.json"), file.to_string()).unwrap();
        options.auth.authentication_config = Some(folder.join("auth.json"));
    });
    let server = server.await;
    let name = async |key: &SigningKey, iss: &str| {
        server.who(&issuer.token(key, json!({"iss": iss, "kubernetes.io": {"user-name": "jo"}}))).await.map(|(name, _)| name)
    };
    assert_eq!(name(&key, "accounts.google.com").await, Ok("jo".into()));
    assert_eq!(name(&key, "http://accounts.google.com").await, Err(401));
    let key_set = async || server.0.page("/metrics").await.1.lines().find(|line| line.contains("key_set_info{")).unwrap().to_owned();
    let before = key_set().await;

    // The server learns the old key under the ID of the next one.
    let (next, other) = (issuer.signing(), issuer.signing());
    issuer.keys.lock()[1] = crate::nodes::merged(key.public.to_jwk(), json!({"kid": next.public.id}));
    crate::server::skip(6).await;
    assert!(name(&other, &issuer.url).await.is_ok() && name(&next, &issuer.url).await.is_err());
    issuer.keys.lock()[1] = next.public.to_jwk();
    crate::server::skip(6).await;
    assert_eq!(name(&next, &issuer.url).await, Ok("jo".into()));
    assert_ne!(key_set().await, before);
    tasks.stop();
}
