//! What a webhook and a policy add to each write that they judge.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use base64::Engine;
use serde_json::{Value, json};
use testkit::Cluster;
use testkit::answers::{self, Answer, Answering};

use crate::{Running, figure, loaded};

const PORT: u16 = 8097;

/// Writes that are only tried pass all checks and no disk: what they take is what the checks take. Only config maps are judged; secrets beside them show how quick the
/// machine is at that moment.
pub fn run(cluster: &Cluster) -> Result<()> {
    let tried = || loaded(cluster, "tried", 1).map(|(_, median)| median);
    let alone = tried()?;
    let address = cluster.host.address();
    let (ca, certificate, key) = answers::certificates(&[], vec![address.parse()?])?;
    let mut command = cluster.host.command(std::env::current_exe().context("finding this program")?);
    command.args(["load", "webhook", &format!("{address}:{PORT}")]).env("CERTIFICATE", certificate).env("KEY", key);
    let webhook = Running::start(&mut command, &cluster.host.path("webhook.log"))?;
    cluster.apply(&configuration(address, &ca).to_string())?;
    std::thread::sleep(std::time::Duration::from_secs(2));
    figure("a webhook adds to a write", tried()? - alone, "ms");
    cluster.kubectl(&["delete", "validatingwebhookconfiguration", "bench"])?;
    drop(webhook);
    cluster.apply(POLICY)?;
    std::thread::sleep(std::time::Duration::from_secs(2));
    figure("a policy in CEL adds to a write", (tried()? - alone) * 1e3, "us");
    cluster.kubectl(&["delete", "validatingadmissionpolicy,validatingadmissionpolicybinding", "bench"])?;
    Ok(())
}

fn configuration(address: &str, ca: &str) -> Value {
    let client = json!({"caBundle": base64::engine::general_purpose::STANDARD.encode(ca), "url": format!("https://{address}:{PORT}/")});
    let hook = json!({"name": "bench.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "clientConfig": client,
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}]});
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "bench"}, "webhooks": [hook]})
}

const POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: bench}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]
  validations:
  - expression: "object.data.all(key, size(object.data[key]) < 1000) && !object.metadata.name.startsWith('forbidden-')"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: bench}
spec: {policyName: bench, validationActions: [Deny]}
"#;

/// `load webhook ADDRESS`: allows everything, until it is stopped.
pub fn serve(arguments: &[String]) -> Result<()> {
    let [_, address] = arguments else { bail!("usage: bench load webhook ADDRESS") };
    let [certificate, key] = ["CERTIFICATE", "KEY"].map(|name| std::env::var(name).with_context(|| format!("${name} is not set")));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let answer: Arc<Answer> = Arc::new(|_, review| {
            let response = json!({"uid": review["request"]["uid"], "allowed": true});
            (200, json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}))
        });
        let (listener, answer) = (tokio::net::TcpListener::bind(address).await?, Answering { answer, may_block: false });
        answers::accept_with(listener, &certificate?, &key?, answer, Arc::default())?.await;
        Ok(())
    })
}
