//! What a node refuses to run.

use super::*;

const CONTENT: &[u8] = b"#!/bin/sh\n# not an ELF file\n";

fn agent(settings: &str) -> (tempfile::TempDir, Arc<Agent>) {
    let directory = tempfile::tempdir().unwrap();
    let node = Installation::example(directory.path(), settings);
    steps::credentials::ensure(&node).unwrap();
    (directory, Agent::new(Arc::new(node), Supervisor::default()).unwrap())
}

fn order(agent: &Agent) -> Order {
    let (sha256, nonce) = (binary::sha256(CONTENT).unwrap(), agent.nonce.lock().clone());
    Order { node: agent.node.name().into(), nonce, sha256, size: CONTENT.len() as u64, timeout_seconds: 1 }
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn an_order_needs_the_ca_key_and_works_once() {
    let (_directory, agent) = agent("");
    let (layout, claims) = (&agent.node.layout, json!(order(&agent)).to_string());
    refused(agent.begin(&claims), "not signed");
    for key in ["sa.key", "apiserver.key", "kubelet.key", "front-proxy-ca.key"] {
        let key = pki::jws::SigningKey::from_pem(&std::fs::read_to_string(layout.pki().join(key)).unwrap()).unwrap();
        refused(agent.begin(&key.sign(claims.as_bytes()).unwrap()), "not signed");
    }
    refused(agent.begin(&Order { node: "other".into(), ..order(&agent) }.sign(layout).unwrap()), "another node");
    assert!(!layout.staged_binary().exists());
    let signed = order(&agent).sign(layout).unwrap();
    let id = agent.begin(&signed).unwrap();
    refused(agent.begin(&signed), "has been used");
    refused(agent.respond(&format!("uploads/{}", id ^ 1), CONTENT), "unknown");
}

#[test]
fn a_node_can_opt_out() {
    let (_directory, agent) = agent("remote-upgrade: false");
    refused(agent.begin(&order(&agent).sign(&agent.node.layout).unwrap()), "opted out");
}

#[test]
fn a_wrong_binary_is_deleted() {
    let (_directory, agent) = agent("");
    for (content, expected) in
        [(&CONTENT[1..], "checksum"), (&CONTENT.to_ascii_uppercase()[..], "checksum"), (CONTENT, "is not for linux/")]
    {
        let id = agent.begin(&order(&agent).sign(&agent.node.layout).unwrap()).unwrap();
        agent.respond(&format!("uploads/{id}"), content).unwrap();
        refused(agent.respond(&format!("uploads/{id}/install"), b""), expected);
        assert!(!agent.node.layout.staged_binary().exists());
    }
    let id = agent.begin(&order(&agent).sign(&agent.node.layout).unwrap()).unwrap();
    refused(agent.respond(&format!("uploads/{id}"), &CONTENT.repeat(2)), "larger");
}
