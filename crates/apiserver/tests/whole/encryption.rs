//! Encryption at rest of a whole server: what is in the store, and how keys are replaced.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::core::v1::{ConfigMap, Secret};
use apiserver::{ApiServer, Options};
use client::{Client, InProcessUser};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;
use store::{Engine, EngineOptions, KeyRange, Kv, RangeRequest};

const FIRST: &str = r#"{aescbc: {keys: [{name: one, secret: "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="}]}}"#;
const SECOND: &str = r#"{secretbox: {keys: [{name: two, secret: "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}]}}"#;
const IDENTITY: &str = "{identity: {}}";

fn write(path: &Path, providers: &[&str]) {
    let list = providers.join(", ");
    let text = format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [secrets, '*.example.com']\n  providers: [{list}]\n"
    );
    std::fs::write(path, text).unwrap();
}

/// Another start on the same store.
async fn start(engine: &Arc<dyn Kv>, file: Option<&Path>) -> Result<(Client, base::Tasks), String> {
    let tasks = base::Tasks::new();
    let options = Options {
        encryption_provider_config: file.map(Path::to_owned),
        encryption_provider_config_automatic_reload: true,
        ..Options::default()
    };
    let server = ApiServer::for_tests(options, engine.clone()).map_err(|error| error.to_string())?;
    server.start(&tasks).await.map_err(|error| error.to_string())?;
    Ok((client::in_process(server.service(), InProcessUser::new("root", &["system:masters"])), tasks))
}

async fn stored(engine: &Arc<dyn Kv>, key: &str) -> Vec<u8> {
    engine.range(RangeRequest::new(KeyRange::one(key.to_owned()))).await.unwrap().kvs[0].value.to_vec()
}

fn secret(name: &str) -> Secret {
    serde_json::from_value(json!({"metadata": {"name": name}, "stringData": {"password": "hidden"}})).unwrap()
}

#[tokio::test]
async fn keys_are_replaced_while_nothing_is_lost() {
    let (life, folder) = (base::Tasks::new(), tempfile::tempdir().unwrap());
    let engine: Arc<dyn Kv> = Arc::new(Engine::in_memory(EngineOptions::default(), &life));
    let file = folder.path().join("keys.yaml");
    let key = "/registry/secrets/default/a";

    let (client, tasks) = start(&engine, None).await.unwrap();
    Api::<Secret>::namespaced(client, "default").create(&PostParams::default(), &secret("old")).await.unwrap();
    tasks.stop();

    write(&file, &[FIRST, IDENTITY]);
    let (client, tasks) = start(&engine, Some(&file)).await.unwrap();
    let secrets = Api::<Secret>::namespaced(client.clone(), "default");
    secrets.create(&PostParams::default(), &secret("a")).await.unwrap();
    let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "a"}})).unwrap();
    Api::<ConfigMap>::namespaced(client, "default").create(&PostParams::default(), &map).await.unwrap();
    assert!(stored(&engine, key).await.starts_with(b"k8s:enc:aescbc:v1:one:"));
    assert!(stored(&engine, "/registry/configmaps/default/a").await.starts_with(b"{"));
    assert_eq!(secrets.get("a").await.unwrap().data.unwrap()["password"].0, b"hidden");
    // From the cache, which learnt of one by its watch and of the other at start.
    assert_eq!(secrets.list(&ListParams::default()).await.unwrap().items.len(), 2);
    let nothing = Patch::Merge(json!({}));
    secrets.patch("old", &PatchParams::default(), &nothing).await.unwrap();
    assert!(
        stored(&engine, "/registry/secrets/default/old").await.starts_with(b"k8s:enc:aescbc:v1:one:"),
        "a write that changes nothing renews it"
    );

    write(&file, &[SECOND, FIRST]);
    loop {
        let made =
            secrets.create(&PostParams::default(), &serde_json::from_value(json!({"metadata": {"generateName": "b"}})).unwrap()).await;
        let made = format!("/registry/secrets/default/{}", made.unwrap().metadata.name.unwrap());
        if stored(&engine, &made).await.starts_with(b"k8s:enc:secretbox:v1:two:") {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let before = secrets.get("a").await.unwrap().metadata.resource_version;
    secrets.patch("a", &PatchParams::default(), &nothing).await.unwrap();
    assert!(stored(&engine, key).await.starts_with(b"k8s:enc:secretbox:v1:two:"));
    let renewed = secrets.patch("a", &PatchParams::default(), &nothing).await.unwrap();
    assert_ne!(renewed.metadata.resource_version, before);
    assert_eq!(secrets.get("a").await.unwrap().metadata.resource_version, renewed.metadata.resource_version, "once");
    tasks.stop();

    for providers in [&[FIRST, IDENTITY][..], &[IDENTITY]] {
        write(&file, providers);
        let (client, tasks) = start(&engine, Some(&file)).await.unwrap();
        let error = Api::<Secret>::namespaced(client.clone(), "default").list(&ListParams::default()).await.unwrap_err().to_string();
        assert!(error.contains("/registry/secrets/default/") && error.contains("add the key"), "{error}");
        assert_eq!(Api::<ConfigMap>::namespaced(client, "default").list(&ListParams::default()).await.unwrap().items.len(), 1);
        tasks.stop();
    }
    write(&file, &[IDENTITY, SECOND, FIRST]);
    let (client, tasks) = start(&engine, Some(&file)).await.unwrap();
    let secrets = Api::<Secret>::namespaced(client, "default");
    assert_eq!(secrets.get("a").await.unwrap().data.unwrap()["password"].0, b"hidden");
    secrets.patch("a", &PatchParams::default(), &nothing).await.unwrap();
    assert!(stored(&engine, key).await.starts_with(b"{"), "and back");
    tasks.stop();
    life.stop();
}

#[tokio::test]
async fn an_object_that_nobody_can_read_spoils_its_resource_alone() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.yaml");
    write(&file, &[FIRST, IDENTITY]);
    let delete = json!({"apiVersion": "v1", "kind": "DeleteOptions", "ignoreStoreReadErrorWithClusterBreakingPotential": true});
    for has_feature in [false, true] {
        let server = crate::server::start(|options| {
            options.encryption_provider_config = Some(file.clone());
            options.feature_gates = vec![format!("AllowUnsafeMalformedObjectDeletion={has_feature}")];
        });
        let server = server.await;
        let all = "/api/v1/namespaces/default/secrets";
        let ask =
            async |method: http::Method, path: &str, body: serde_json::Value| server.send(method, path, "application/json", body).await;
        server
            .engine
            .put(store::PutRequest::new("/registry/secrets/default/lost", "k8s:enc:aescbc:v1:lost:0123456789abcdef"))
            .await
            .unwrap();
        let made = ask(http::Method::POST, all, json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "good"}})).await;
        assert_eq!(made.0, 201, "{made:?}");
        for path in [all, "/api/v1/secrets", "/api/v1/namespaces/default/secrets/lost"] {
            let (code, answer, _) = ask(http::Method::GET, path, json!(null)).await;
            let message = answer["message"].as_str().unwrap_or_default();
            assert!(
                code == 500 && message.contains("/registry/secrets/default/lost") && message.contains("add the key"),
                "{path} {answer}"
            );
        }
        assert_eq!(ask(http::Method::GET, &format!("{all}/good"), json!(null)).await.0, 200);
        assert_eq!(ask(http::Method::GET, "/api/v1/namespaces/kube-system/secrets", json!(null)).await.0, 200);
        let (code, answer, _) = ask(http::Method::DELETE, &format!("{all}/lost"), delete.clone()).await;
        assert_eq!(code, if has_feature { 200 } else { 500 }, "{answer}");
        assert_eq!(ask(http::Method::GET, all, json!(null)).await.0, if has_feature { 200 } else { 500 });
    }
}

#[tokio::test]
async fn others_can_read_it_with_the_key() {
    let (key, place) = ("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=", "/registry/example.com/things/default/a");
    for provider in ["aescbc", "aesgcm", "secretbox"] {
        let server = crate::server::start_in(|options, folder| {
            let file = options.encryption_provider_config.insert(folder.join("keys.yaml"));
            write(file, &[&json!({provider: {"keys": [{"name": "one", "secret": key}]}}).to_string()]);
        });
        let server = server.await;
        server.define_things(json!({"type": "string"})).await;
        let thing = json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": "hidden"});
        assert_eq!(server.send(http::Method::POST, crate::server::THINGS, "application/json", thing).await.0, 201);
        let engine: Arc<dyn Kv> = Arc::new(server.engine.clone());
        let bytes: Vec<String> = stored(&engine, place).await.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(crate::server::python("read_back.py", &["open", place, key, &bytes.concat()]).await, format!("{provider} hidden\n"));
    }
}

#[tokio::test]
async fn a_key_that_comes_late_makes_lists_work_again() {
    let (life, folder) = (base::Tasks::new(), tempfile::tempdir().unwrap());
    let engine: Arc<dyn Kv> = Arc::new(Engine::in_memory(EngineOptions::default(), &life));
    let (early, late) = (folder.path().join("early.yaml"), folder.path().join("late.yaml"));
    write(&early, &[SECOND, FIRST]);
    write(&late, &[FIRST]);
    let (writer, first) = start(&engine, Some(&early)).await.unwrap();
    let (reader, second) = start(&engine, Some(&late)).await.unwrap();
    Api::<Secret>::namespaced(writer, "default").create(&PostParams::default(), &secret("a")).await.unwrap();
    let secrets = Api::<Secret>::namespaced(reader, "default");
    let count = async || secrets.list(&ListParams::default()).await.ok().map(|list| list.items.len());
    assert_eq!(count().await, None);
    write(&late, &[SECOND, FIRST]);
    crate::server::until("the secret is listed", async || count().await == Some(1)).await;
    [first, second, life].iter().for_each(base::Tasks::stop);
}
