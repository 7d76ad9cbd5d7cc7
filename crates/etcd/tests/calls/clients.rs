//! Client libraries of others do what their own documentation shows, on our server as on a real etcd.

#[path = "../clients/etcd_client.rs"]
pub mod examples;

use crate::common::{OurEtcd, RealEtcd, run};

/// Answer by answer: the crate `etcd-client`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rust_etcd_client() {
    let (real, ours) = (RealEtcd::start().await, OurEtcd::start().await);
    let (expected, found) = tokio::join!(examples::story(&real.endpoint), examples::story(&ours.endpoint));
    for (line, (expected, found)) in expected.lines().zip(found.lines()).enumerate() {
        assert_eq!(found, expected, "answer {line}");
    }
    assert_eq!(found.lines().count(), expected.lines().count());
    ours.stop().await;
}

/// Debian's package python3-etcd3; `OXIKUBE_PYTHON` names another Python that has the library.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_etcd3() {
    let python = std::env::var("OXIKUBE_PYTHON").unwrap_or_else(|_| "/usr/bin/python3".to_owned());
    check(&python, "etcd3_examples.py", "python etcd3: all examples pass\n").await;
}

/// `npm install etcd3`, and `NODE_PATH` names the folder `node_modules` that it made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs npm's etcd3 in NODE_PATH"]
async fn node_etcd3() {
    check("node", "etcd3_examples.js", "node etcd3: all examples pass\n").await;
}

/// A script is right only if it passes on a real etcd too.
async fn check(program: &str, script: &str, expected: &str) {
    let script = format!("{}/tests/clients/{script}", env!("CARGO_MANIFEST_DIR"));
    let (real, ours) = (RealEtcd::start().await, OurEtcd::start().await);
    for endpoint in [&real.endpoint, &ours.endpoint] {
        let (host, port) = endpoint.trim_start_matches("http://").split_once(':').expect("an endpoint has a port");
        assert_eq!(run(program, &[&script, host, port], &[], None).await, expected, "{endpoint}");
    }
    ours.stop().await;
}
