//! Upstream's hardening that needs a real node, indexed in docs/contributing/upstream-hardening.md, and the rule of one writer per volume.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use testkit::host::{fails_with, output};
use testkit::{Cluster, wait};

use crate::{Test, manifests};

pub const TESTS: &[Test] = &[
    ("hardening::a_reader_gets_no_shell", reader),
    ("hardening::static_pods_read_no_secrets", static_pod),
    ("hardening::a_pod_cannot_fill_the_disk_or_route_the_host", host_resources),
    ("hardening::namespaces_confine_their_pods", namespaces),
    ("hardening::a_pod_fails_only_after_it_stops", preemption),
    ("hardening::a_local_volume_has_one_pod", read_write_once_pod),
];

const LIMIT: Duration = Duration::from_secs(120);

pub fn wait_event(cluster: &Cluster, object: &str, text: &str) -> Result<()> {
    wait::until(LIMIT, &format!("an event of {object} says {text:?}"), || {
        let events = cluster.jsonpath(&["events", &format!("--field-selector=involvedObject.name={object}")], "{.items[*].message}")?;
        ensure!(events.contains(text), "{events}");
        Ok(())
    })
}

fn reader(cluster: &Cluster) -> Result<()> {
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "reads-all"},
        "rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]});
    cluster.apply(&role.to_string())?;
    cluster.kubectl(&["create", "serviceaccount", "reads-all"])?;
    cluster.kubectl(&["create", "clusterrolebinding", "reads-all", "--clusterrole=reads-all", "--serviceaccount=default:reads-all"])?;
    cluster.apply(&manifests::sleeper("guarded", ""))?;
    cluster.wait_ready("guarded", 120)?;
    let token = cluster.kubectl(&["create", "token", "reads-all"])?;
    let handshake = |endpoint: &str| {
        let mut curl = cluster.host.command("curl");
        curl.args(["-ski", "--http1.1", "--noproxy", "*", "--max-time", "60", "--oauth2-bearer", token.trim()]);
        for header in
            ["Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="]
        {
            curl.args(["-H", header]);
        }
        let response = curl.arg(format!("https://{}:{endpoint}?command=true&stdout=1", cluster.host.address())).output()?;
        anyhow::Ok(String::from_utf8_lossy(&response.stdout).split(' ').nth(1).unwrap_or_default().to_owned())
    };
    let endpoints = [
        "10250/healthz",
        "10250/exec/default/guarded/main",
        "6443/api/v1/nodes/node-1/proxy/exec/default/guarded/main",
        "6443/api/v1/namespaces/default/pods/guarded/exec",
    ];
    let codes = endpoints.into_iter().map(handshake).collect::<Result<Vec<_>>>()?;
    ensure!(codes == ["200", "403", "403", "403"], "{codes:?}");
    let user = "--as=system:serviceaccount:default:reads-all";
    fails_with(cluster.kubectl(&[user, "exec", "guarded", "--", "true"]), "cannot create")?;
    cluster.kubectl(&[user, "logs", "guarded"])?;
    cluster.exec("guarded", &["true"])?;
    cluster.kubectl(&["delete", "pod/guarded", "sa/reads-all", "clusterrole/reads-all", "clusterrolebinding/reads-all"]).map(drop)
}

fn static_pod(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(&["create", "secret", "generic", "neighbour", "--from-literal=WORD=plum"])?;
    let pod = manifests::sleeper("neighbour", "") + "    envFrom: [{secretRef: {name: neighbour}}]\n";
    cluster.apply(&pod)?;
    cluster.wait_ready("neighbour", 120)?;
    let files = ["neighbour", "plain"].map(|name| cluster.host.path(&format!("config/manifests/{name}.yaml")));
    pki::files::write(&files[0], pod.as_bytes(), 0o600)?;
    pki::files::write(&files[1], manifests::sleeper("plain", "").as_bytes(), 0o600)?;
    cluster.wait_value(&["pod", "plain-node-1"], "{.status.phase}", "Running", 120)?;
    let pods = cluster.kubectl(&["get", "--raw", "/api/v1/nodes/node-1/proxy/pods"])?;
    files.iter().try_for_each(std::fs::remove_file)?;
    ensure!(!pods.contains("neighbour-node-1"), "the kubelet runs the static pod");
    wait_event(cluster, "node-1", "static pods may not reference secrets")?;
    cluster.kubectl(&["delete", "pod,secret", "neighbour"]).map(drop)
}

fn host_resources(cluster: &Cluster) -> Result<()> {
    let script = "head -c 3000000 /dev/zero >>/etc/hosts; head -c 3000000 /dev/zero | tr '\\0' x >/dev/termination-log; exec sleep 600";
    cluster.apply(&manifests::script("hoarder", script, "Never", "    resources: {limits: {ephemeral-storage: 5M}}"))?;
    cluster.wait_value(&["pod", "hoarder"], "{.status.phase} {.status.reason}", "Failed Evicted", 120)?;
    let accept_ra = output(cluster.host.command("cat").arg("/proc/sys/net/ipv6/conf/oxi0/accept_ra"))?;
    ensure!(accept_ra.trim() == "0", "the pod bridge accepts router advertisements");
    cluster.kubectl(&["delete", "pod", "hoarder"]).map(drop)
}

/// A ControllerRevision cannot move a StatefulSet's pod to another namespace, and NetworkPolicies outlive the pods of a deleted one.
fn namespaces(cluster: &Cluster) -> Result<()> {
    let kubectl = |arguments: &[&str]| cluster.kubectl(&[&["-n", "confined"], arguments].concat());
    let create = |version: &str, kind: &str, mut object: serde_json::Value| {
        (object["apiVersion"], object["kind"]) = (version.into(), kind.into());
        object["metadata"] = json!({"name": "web", "namespace": "confined", "labels": {"app": "web"}});
        cluster.apply(&object.to_string())
    };
    kubectl(&["create", "namespace", "confined"])?;
    create("networking.k8s.io/v1", "NetworkPolicy", json!({"spec": {"podSelector": {}}}))?;
    let template = json!({"metadata": {"namespace": "default", "labels": {"app": "web"}, "finalizers": ["example.com/keep"]},
        "spec": {"schedulerName": "none", "containers": [{"name": "c", "image": "from-the-revision"}]}});
    create(
        "apps/v1",
        "ControllerRevision",
        json!({"revision": 1, "data": {"metadata": {"namespace": "default"}, "spec": {"template": template}}}),
    )?;
    let mut spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template});
    spec["template"]["spec"]["containers"][0]["image"] = "from-the-set".into();
    spec["updateStrategy"] = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}});
    spec["template"]["metadata"]["finalizers"].take();
    create("apps/v1", "StatefulSet", json!({"spec": spec}))?;
    // Below the partition, a pod is recreated from the current revision. The controller's own status write may undo the patch.
    wait::until(LIMIT, "the pod is created from the revision", || {
        if cluster.jsonpath(&["-n", "confined", "pod", "web-0"], "{.spec.containers[0].image}")? == "from-the-revision" {
            return Ok(());
        }
        kubectl(&["patch", "statefulset", "web", "--subresource=status", "-p", r#"{"status": {"currentRevision": "web"}}"#])?;
        kubectl(&["delete", "pod", "web-0", "--wait=false"])?;
        anyhow::bail!("not yet")
    })?;
    kubectl(&["delete", "namespace", "confined", "--wait=false"])?;
    cluster.wait_value(&["namespace", "confined"], "{.status.conditions[?(@.type=='NamespaceContentRemaining')].status}", "True", 120)?;
    kubectl(&["get", "networkpolicy", "web"])?;
    kubectl(&["patch", "pod", "web-0", "--type=merge", "-p", r#"{"metadata": {"finalizers": null}}"#]).map(drop)
}

/// Preemption takes the same path as eviction, but with the pod's own grace period.
fn preemption(cluster: &Cluster) -> Result<()> {
    let offer = |count: Option<&str>| {
        let patch = json!({"status": {"capacity": {"example.com/seat": count}}}).to_string();
        cluster.kubectl(&["patch", "node", "node-1", "--subresource=status", "-p", &patch])?;
        cluster.wait_value(&["node", "node-1"], r"{.status.allocatable.example\.com/seat}", count.unwrap_or_default(), 120)
    };
    offer(Some("1"))?;
    let seat = "    resources: {limits: {example.com/seat: 1}}\n";
    let writer = manifests::script("writer", "until [ -e /dev/shm/exit ]; do sleep 1; done; sleep 2", "Always", seat);
    cluster.apply(&writer.replace("GracePeriodSeconds: 1", "GracePeriodSeconds: 600"))?;
    cluster.wait_ready("writer", 120)?;
    cluster.apply(&(manifests::sleeper("critical", "  nodeName: node-1\n  priorityClassName: system-node-critical") + seat))?;
    cluster.wait_value(&["pod", "writer"], "{.status.conditions[?(@.type=='DisruptionTarget')].status}", "True", 120)?;
    let phase = cluster.jsonpath(&["pod", "writer"], "{.status.phase}")?;
    ensure!(phase == "Running", "the pod is {phase} while its container runs");
    // Now only the checkpoint tells the next kubelet to stop the pod.
    cluster.kubectl(&["delete", "pod", "critical", "--force"])?;
    cluster.kill()?;
    cluster.start(&[])?;
    wait::until(LIMIT, "the container still runs", || cluster.exec("writer", &["touch", "/dev/shm/exit"]))?;
    cluster.wait_value(&["pod", "writer"], "{.status.phase} {.status.reason}", "Failed Preempting", 120)?;
    cluster.kubectl(&["delete", "pod", "writer"])?;
    offer(None)
}

fn read_write_once_pod(cluster: &Cluster) -> Result<()> {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "exclusive"},
        "spec": {"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "1Mi"}}}});
    cluster.apply(&claim.to_string())?;
    let create = |name: &str, node: &str| {
        let spec = format!("  nodeName: '{node}'\n  volumes: [{{name: v, persistentVolumeClaim: {{claimName: exclusive}}}}]");
        cluster.apply(&(manifests::sleeper(name, &spec) + "    volumeMounts: [{name: v, mountPath: /v}]\n"))
    };
    create("holder", "")?;
    cluster.wait_ready("holder", 120)?;
    create("contender", "node-1")?;
    wait_event(cluster, "contender", "already in use by another pod")?;
    cluster.kill()?;
    cluster.start(&[])?;
    cluster.kubectl(&["delete", "events", "--field-selector=involvedObject.name=contender"])?;
    wait_event(cluster, "contender", "already in use by another pod")?;
    cluster.kubectl(&["delete", "pod", "holder"])?;
    cluster.wait_ready("contender", 120)?;
    cluster.kubectl(&["delete", "pod/contender", "pvc/exclusive"]).map(drop)
}
