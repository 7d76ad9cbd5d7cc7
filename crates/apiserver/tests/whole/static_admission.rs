//! Policies and webhooks from `staticManifestsDir`.

use std::path::Path;

use api::release::Release;
use serde_json::{Value, json};

use crate::nodes::{admin, merged};
use crate::server::{Running, skip, start_in, until};
use crate::webhooks::{hook, patch};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const NAME: &str = "guard.static.k8s.io";

fn object(kind: &str, fields: Value) -> Value {
    merged(json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": NAME}}), fields)
}

fn rules(resource: &str) -> Value {
    json!([{"operations": ["CREATE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["secrets", resource]}])
}

fn write(directory: &Path, text: &str) {
    std::fs::create_dir_all(directory.join("static")).unwrap();
    std::fs::write(directory.join("static/guard.yaml"), text).unwrap();
}

async fn server(plugin: &str, kind: &str, manifest: &str) -> Running {
    let server = start_in(|options, directory| {
        write(directory, manifest);
        let (version, file) = ("apiserver.config.k8s.io/v1", directory.join("admission.json"));
        let configuration = json!({"apiVersion": version, "kind": kind, "staticManifestsDir": directory.join("static")});
        let plugins = json!([{"name": plugin, "configuration": configuration}]);
        std::fs::write(&file, json!({"apiVersion": version, "kind": "AdmissionConfiguration", "plugins": plugins}).to_string()).unwrap();
        (options.admission.admission_control_config_file, options.emulated_version) = (Some(file), Release::of(37));
    });
    server.await
}

#[tokio::test]
async fn static_policies_guard_the_api_and_survive_a_bad_edit() {
    let binding = object("ValidatingAdmissionPolicyBinding", json!({"spec": {"policyName": NAME, "validationActions": ["Deny"]}}));
    let manifest = |message: &str| {
        let validation = json!({"expression": "object.metadata.name != 'bad'", "message": message});
        let spec = json!({"matchConstraints": {"resourceRules": rules("validatingadmissionpolicybindings")}, "validations": [validation]});
        format!("{}\n---\n{binding}", object("ValidatingAdmissionPolicy", json!({"spec": spec})))
    };
    let server = server("ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyConfiguration", &manifest("first")).await;
    let (admin, bad, bindings) =
        (admin(&server), json!({"metadata": {"name": "bad"}}), format!("{GROUP}/validatingadmissionpolicybindings"));
    admin.check("POST", SECRETS, json!({"metadata": {"name": "good"}}), "").await;
    admin.check("POST", &bindings, merged(binding.clone(), bad.clone()), "first").await;
    admin.check("POST", &bindings, binding.clone(), "reserved for static").await;
    assert_eq!(admin.get(&bindings).await["items"], json!([]));
    for (text, status, message) in [("kind: [".to_owned(), "failure", "first"), (manifest("second"), "success", "second")] {
        write(server.folder.path(), &text);
        skip(5).await;
        let sample = format!(r#"plugin="ValidatingAdmissionPolicy",status="{status}""#);
        until("the reload", async || server.page("/metrics").await.1.contains(&sample)).await;
        admin.check("POST", SECRETS, bad.clone(), message).await;
    }
}

#[tokio::test]
async fn static_webhooks_see_webhook_configurations() {
    let (hook, _) = hook(|_, _| patch(json!([{"op": "add", "path": "/metadata/labels", "value": {"seen": "yes"}}]))).await;
    let client = json!({"url": hook.url("/"), "caBundle": api::ByteString(hook.ca_pem.clone().into())});
    let webhook = json!({"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "clientConfig": client,
        "rules": rules("validatingwebhookconfigurations")});
    let manifest = object("MutatingWebhookConfiguration", json!({"webhooks": [webhook]})).to_string();
    let server = server("MutatingAdmissionWebhook", "WebhookAdmissionConfiguration", &manifest).await;
    for path in [SECRETS, &format!("{GROUP}/validatingwebhookconfigurations")] {
        assert_eq!(server.make(path, json!({"metadata": {"name": "a"}})).await["metadata"]["labels"]["seen"], "yes");
    }
}
