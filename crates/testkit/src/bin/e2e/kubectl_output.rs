//! Our kubectl passes no control sequences from objects to the terminal, and no Secret values to diagnostics.

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::Cluster;

use crate::Test;

pub const TESTS: &[Test] = &[
    ("kubectl_output::control_characters", control_characters),
    ("kubectl_output::secret_values", secret_values),
    ("kubectl_output::why_exec_fails", why_exec_fails),
];

/// Standard output and error, whatever the exit code.
pub fn printed(cluster: &Cluster, arguments: &str) -> Result<String> {
    let mut command = cluster.oxikube("kubectl");
    let output = command.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.host.folder()).args(arguments.split(' ')).output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

fn control_characters(cluster: &Cluster) -> Result<()> {
    let text = "x\u{1b}[31mred\rover\u{8}\u{9b}";
    let file = cluster.host.path("escapes.json");
    std::fs::write(&file, json!({"data": {text: ""}}).to_string().replace('\u{9b}', "\\u009b"))?;
    cluster.kubectl(&["create", "configmap", "escapes", &format!("--from-literal=a={text}")])?;
    let rejected = format!("patch cm escapes --patch-file {}", file.display());
    for arguments in ["get cm escapes -o custom-columns=A:.data.a", "describe cm escapes", &rejected] {
        let shown = printed(cluster, arguments)?;
        ensure!(shown.contains(r"x^[[31mred\rover") && !shown.contains(['\u{1b}', '\r', '\u{8}', '\u{9b}']), "{arguments}: {shown:?}");
    }
    ensure!(printed(cluster, "get cm escapes -o jsonpath={.data.a}")? == text, "templates print the exact bytes");
    cluster.kubectl(&["delete", "configmap", "escapes"]).map(drop)
}

fn secret_values(cluster: &Cluster) -> Result<()> {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "quoted"}, "data": {"old": "hiddenAA"}});
    cluster.apply(&secret.to_string())?;
    cluster.kubectl(&["create", "role", "quoted", "--verb=get", "--resource=secrets"])?;
    cluster.kubectl(&["create", "rolebinding", "quoted", "--role=quoted", "--user=secret-reader"])?;
    let file = cluster.host.path("secret.json");
    for (arguments, field, value, expected) in [
        ("apply --server-side", "data", json!({"new": "hidden!"}), "illegal base64"),
        ("apply --as=secret-reader", "stringData", json!({"new": "hidden"}), "applying patch"),
        ("apply --validate=false", "kind", json!(""), "'Kind' is missing"),
        ("diff", "data", json!({"old": "hiddenBB"}), "*** (after)"),
        ("get -o jsonpath={.data[9]}", "type", json!("Opaque"), "error executing jsonpath"),
    ] {
        let mut changed = secret.clone();
        changed[field] = value;
        std::fs::write(&file, changed.to_string())?;
        let shown = printed(cluster, &format!("{arguments} -f {}", file.display()))?;
        ensure!(shown.contains(expected) && !shown.contains("hidden"), "{arguments}: {shown}");
    }
    cluster.kubectl(&["delete", "secret,role,rolebinding", "quoted"]).map(drop)
}

fn why_exec_fails(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["run", "waiting", "--image=absent", "--image-pull-policy=Never"])?;
    cluster.wait_value(&["pod/waiting"], "{..waiting.reason}", "ErrImageNeverPull", 60)?;
    let shown = printed(cluster, "exec waiting -- true")?;
    ensure!(shown.contains(r#"unable to upgrade connection: container not found ("waiting")"#), "{shown}");
    cluster.kubectl(&["delete", "pod/waiting", "--now"]).map(drop)
}
