//! A server beside a KMS plugin that falls ill and gets well again.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;
use prost::Message;
use serde_json::json;
use tokio::net::UnixListener;

use crate::server::{skip, start, until};

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(string, tag = "2")]
    healthz: String,
    #[prost(string, tag = "3")]
    key_id: String,
}

#[derive(Clone, PartialEq, Message)]
struct Encrypted {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
}

/// Plays a plugin that encrypts nothing. Gives the file that names it, and what says whether it is well.
fn plugin(folder: &Path) -> (PathBuf, Arc<AtomicBool>) {
    let socket = folder.join("kms.sock");
    let (listener, is_well) = (UnixListener::bind(&socket).unwrap(), Arc::new(AtomicBool::new(true)));
    let state = is_well.clone();
    let answer = move |method: &str, question: bytes::Bytes| {
        let healthz = if state.load(Ordering::Relaxed) { "ok" } else { "the vault is sealed" };
        match method {
            "/v2.KeyManagementService/Status" => {
                Status { version: "v2".into(), healthz: healthz.into(), key_id: "one".into() }.encode_to_vec()
            }
            // In all of these questions and answers the bytes come first.
            _ if healthz == "ok" => Encrypted { key_id: "one".into(), ..Encrypted::decode(question).unwrap() }.encode_to_vec(),
            _ => Vec::new(),
        }
    };
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            crate::grpc::serve(connection, answer.clone());
        }
    });
    let kms = json!({"apiVersion": "v2", "name": "p", "endpoint": format!("unix://{}", socket.display()), "timeout": "10m"});
    let resources = json!([{"resources": ["secrets"], "providers": [{"kms": kms}]}]);
    let keys = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources});
    let file = folder.join("keys.json");
    std::fs::write(&file, keys.to_string()).unwrap();
    (file, is_well)
}

#[tokio::test]
async fn what_another_server_wrote_waits_for_the_plugin() {
    let folder = tempfile::tempdir().unwrap();
    let (file, is_well) = plugin(folder.path());
    let reader = start(|options| options.encryption_provider_config = Some(file.clone())).await;
    let options = apiserver::Options { encryption_provider_config: Some(file), ..Default::default() };
    let writer = apiserver::ApiServer::for_tests(options, Arc::new(reader.engine.clone())).unwrap();
    writer.start(&reader.tasks).await.unwrap();
    is_well.store(false, Ordering::Relaxed);
    let secrets = kube::Api::<api::core::v1::Secret>::namespaced(writer.client(client::InProcessUser::new("root", &[])), "default");
    secrets.create(&Default::default(), &serde_json::from_value(json!({"metadata": {"name": "late"}})).unwrap()).await.unwrap();
    // Each list disturbs the cache, which waits for the plugin.
    let list = async || reader.page("/api/v1/namespaces/default/secrets?timeout=200ms").await;
    assert_eq!([list().await.0, list().await.0], [504; 2]);
    is_well.store(true, Ordering::Relaxed);
    until("the secret is listed", async || list().await.1.contains(r#""name":"late""#)).await;
}

#[tokio::test]
async fn readiness_fails_before_writes_do() {
    let folder = tempfile::tempdir().unwrap();
    let (file, is_well) = plugin(folder.path());
    let server = start(|options| options.encryption_provider_config = Some(file)).await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let write = async || server.send(Method::POST, secrets, "application/json", json!({"metadata": {"generateName": "a"}})).await;
    let check = async || server.page("/readyz/kms-providers").await.0;
    assert_eq!((check().await, write().await.0), (200, 201));

    is_well.store(false, Ordering::Relaxed);
    skip(21).await;
    assert_eq!((check().await, write().await.0, server.page("/livez").await.0), (500, 201, 200));
    let (code, page) = server.page("/readyz").await;
    assert!(code == 500 && page.contains("[-]kms-providers failed: reason withheld\n"), "{page}");

    skip(180).await;
    let (code, refused, _) = write().await;
    assert!(code == 500 && refused["message"].as_str().unwrap().contains(r#"the KMS plugin "p""#), "{refused}");
    assert_eq!((check().await, server.page(secrets).await.0), (500, 200));

    is_well.store(true, Ordering::Relaxed);
    skip(4).await;
    assert_eq!((check().await, write().await.0), (200, 201));
}
