//! Marked values, planted wherever a workload can echo them, appear neither in `why` nor in a support bundle.

use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::host::output;
use testkit::{Cluster, wait};

const SECRET: &str = r#"{apiVersion: v1, kind: Secret, metadata: {name: marked}, stringData: {V: "/hush-one\nhush\"two"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: binary}, stringData: {V: "hush\0end"}}"#;
const ECHO: &str = r#"{exec: {command: [sh, -c, 'echo "$V"; exit 1']}"#;
const CONTAINERS: [(&str, &str); 7] = [
    ("hook", "SLEEP, lifecycle: {postStart: ECHO}, preStop: ECHO}}"),
    ("probe", "SLEEP, livenessProbe: ECHO, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}"),
    ("command", "command: ['connect $(V)']"),
    ("binary", "SLEEP, env: [{name: B, valueFrom: {secretKeyRef: {name: binary, key: V}}}]"),
    ("path", "SLEEP, volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(V)}]"),
    ("message", r#"command: [sh, -c, 'echo "$V" | tee /dev/termination-log; exit 1']"#),
    ("plain", "command: [sh, -c, 'echo $DB_PASS $URL; exit 1'], env: [{name: DB_PASS, value: hush3}, {name: URL, value: 'a://b:hush4@c'}]"),
];

pub fn run(cluster: &Cluster) -> Result<()> {
    super::write(cluster, "config/addons/bad.yaml", "{apiVersion: v1, kind: Secret, metadata: {name: bad}, stringData: hush5}\n")?;
    let pods = CONTAINERS.map(|(name, fields)| {
        let fields = fields.replace("SLEEP", "command: [sleep, '900']").replace("ECHO", ECHO);
        format!(
            "\n---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 1, volumes: [{{name: v}}], \
             containers: [{{name: c, image: 'oxikube.io/busybox:1', envFrom: [{{secretRef: {{name: marked}}}}], {fields}}}]}}}}"
        )
    });
    cluster.apply(&format!("---\n{SECRET}{}", pods.concat()))?;
    let mut printed = String::new();
    wait::until(Duration::from_secs(240), "why has reported every pod", || {
        let why = cluster.oxikube("why").env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.host.folder()).output()?;
        let text = String::from_utf8_lossy(&why.stdout);
        printed += &text;
        ensure!(CONTAINERS.iter().all(|(name, _)| printed.contains(&format!("of Pod/{name} "))), "{text}");
        Ok(())
    })?;
    // The bundle must not depend on the values still being known.
    cluster.kubectl(&["delete", "secret", "marked", "binary"])?;
    let path = cluster.host.path("bundle.tar.gz");
    output(cluster.oxikube("support-bundle").args(cluster.place()).arg(&path))?;
    printed += &output(cluster.host.command("tar").arg("-xzOf").arg(&path))?;
    cluster.kubectl(&["delete", "pods", "--all", "--wait=false"])?;
    let leaks: std::collections::BTreeSet<&str> = printed.lines().filter(|line| line.contains("hush")).collect();
    ensure!(leaks.is_empty(), "marked values are printed: {leaks:#?}");
    ensure!(printed.contains("the postStart hook failed") && printed.contains("output: <hidden>"), "the failures themselves are missing");
    Ok(())
}
