//! A user's object replaces a default, by each way of writing it, and only with the permissions to delete and create it.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testkit::Cluster;
use testkit::host::{fails_with, output};

const GATEWAY: &str = "gateway.networking.k8s.io";

fn object(group: &str, kind: &str, name: &str, mut fields: Value) -> String {
    (fields["apiVersion"], fields["kind"], fields["metadata"]["name"]) = (json!(format!("{group}/v1")), json!(kind), json!(name));
    fields.to_string()
}

fn runtime_class(name: &str, handler: &str) -> String {
    object("node.k8s.io", "RuntimeClass", name, json!({"handler": handler}))
}

/// As in an older bundle, without the version that ours stores.
fn definition(kind: &str) -> String {
    let plural = format!("{}s", kind.to_lowercase());
    let version = json!({"name": "v1alpha2", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": GATEWAY, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]});
    let fields = json!({"metadata": {"annotations": {"api-approved.kubernetes.io": "unapproved"}}, "spec": spec});
    object("apiextensions.k8s.io", "CustomResourceDefinition", &format!("{plural}.{GATEWAY}"), fields)
}

fn send(cluster: &Cluster, command: &str, manifest: &str) -> Result<String> {
    cluster.kubectl_with(&command.split(' ').chain(["-f", "-"]).collect::<Vec<_>>(), manifest)
}

pub fn run(cluster: &Cluster) -> Result<()> {
    cluster.wait_value(&["gatewayclass", "oxikube"], "{.status.conditions[?(@.type==\"Accepted\")].status}", "True", 120)?;
    permissions_and_helm(cluster)?;
    fails_with(send(cluster, "create", &runtime_class("crun", "again")), "already exists")?;
    fails_with(send(cluster, "apply", &runtime_class("crun", "again")), "immutable")?;
    fails_with(cluster.kubectl(&["patch", "runtimeclass", "runsc", "-p", r#"{"handler":"own"}"#]), "immutable")?;
    cluster.kubectl(&["label", "runtimeclass", "nvidia", "edited=true"])?;
    fails_with(send(cluster, "create", &runtime_class("nvidia", "own")), "already exists")?;
    for (command, manifest) in [
        ("create --dry-run=server", runtime_class("runsc", "dry")),
        ("replace", runtime_class("runsc", "own")),
        ("apply", object("storage.k8s.io", "StorageClass", "local-path", json!({"provisioner": "a.test/own"}))),
        ("apply --server-side", object("networking.k8s.io", "IngressClass", "oxikube", json!({"spec": {"controller": "a.test/own"}}))),
        ("create", object(GATEWAY, "GatewayClass", "oxikube", json!({"spec": {"controllerName": "a.test/own"}}))),
        ("apply --server-side", definition("TCPRoute")),
    ] {
        send(cluster, command, &manifest)?;
    }
    let listeners = json!([{"name": "a", "port": 81, "protocol": "HTTP"}]);
    let spec = json!({"gatewayClassName": "none", "listeners": listeners, "tls": {"frontend": {}}});
    send(cluster, "create --validate=false", &object(GATEWAY, "Gateway", "kept", json!({"spec": spec})))?;
    fails_with(send(cluster, "create", &definition("Gateway")), "was previously a storage version")?;
    ensure!(cluster.get(&["gateway", "kept"])?["spec"]["tls"] == spec["tls"], "client certificate validation is pruned");
    Ok(())
}

fn permissions_and_helm(cluster: &Cluster) -> Result<()> {
    let grant = |verbs: &[&str]| {
        let rules = json!({"rules": [{"apiGroups": ["node.k8s.io"], "resources": ["runtimeclasses"], "verbs": verbs}]});
        cluster.apply(&object("rbac.authorization.k8s.io", "ClusterRole", "installer", rules))
    };
    let token = format!("Authorization: Bearer {}", cluster.kubectl(&["create", "token", "default"])?.trim());
    let helm = |method: &str| {
        let mut curl = cluster.host.command("curl");
        curl.args(["-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-A", "Helm/3.19.0", "-H", &token, "-X", method]);
        output(curl.arg(format!("https://{}:6443/apis/node.k8s.io/v1/runtimeclasses/crun", cluster.host.address())))
    };
    let helm_gets = |code: &str| {
        testkit::wait::until(std::time::Duration::from_secs(30), &format!("Helm gets {code} for RuntimeClass crun"), || {
            helm("GET").and_then(|got| if got == code { Ok(()) } else { Err(anyhow::anyhow!(got)) })
        })
    };
    let create = || send(cluster, "create --as=system:serviceaccount:default:default", &runtime_class("crun", "own"));
    cluster.kubectl(&["create", "clusterrolebinding", "installer", "--clusterrole=installer", "--serviceaccount=default:default"])?;
    grant(&["get", "create", "update"])?;
    helm_gets("200")?;
    fails_with(create(), "cannot delete")?;
    grant(&["get", "create", "update", "delete"])?;
    helm_gets("404")?;
    ensure!(helm("DELETE")? == "404", "Helm deletes a default that it never saw");
    create()?;
    helm_gets("200")
}

/// After a restart, which supplies the defaults again.
pub fn stay_replaced(cluster: &Cluster) -> Result<()> {
    let objects = ["runtimeclass/crun", "runtimeclass/runsc", "sc/local-path", "ingressclass/oxikube", "gatewayclass/oxikube"];
    let fields = cluster.jsonpath(&objects, "{range .items[*]}{.handler}{.provisioner}{.spec.controller}{.spec.controllerName},{end}")?;
    ensure!(fields == "own,own,a.test/own,a.test/own,a.test/own,", "{fields}");
    ensure!(!cluster.get(&objects)?.to_string().contains("is-default-class"), "a field of a default remains");
    cluster.kubectl(&["get", "--raw", &format!("/apis/{GATEWAY}/v1alpha2/tcproutes")]).map(drop)
}
