//! `--from`, as root on the very host of the running original, where its kubelet, webhook and volumes are all within reach.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use testkit::host::{fails_with, output};
use testkit::workstation::{NOBODY, User, Workstation};
use testkit::{Cluster, wait};

use super::simulated::OBJECTS;
use super::{TIMEOUT, prints, refuses};

const WEBHOOK_PORT: u16 = 9443;
const EXTENSIONS: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.test
  clientConfig: {url: 'https://127.0.0.1:9443'}
  rules: [{apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [CREATE]}]
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 2
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.remote.test}
spec: {group: remote.test, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: default, name: absent}}
";
const CONVERTED: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {url: 'https://127.0.0.1:9443'}}}
  versions:
  - {name: v1, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
";

pub fn run(binary: &Path) -> Result<()> {
    let workstation = Workstation::new(binary, "copy")?;
    let (original, root, nobody) = (&workstation.node, &workstation.user(0), &workstation.user(NOBODY));
    let webhook = original.host.listen(WEBHOOK_PORT)?;
    webhook.set_nonblocking(true)?;
    let backup = nobody.home.join("backup");
    save_original(original, &backup)?;

    let (admin, before) = (original.kubeconfig(), std::fs::read(original.kubeconfig())?);
    let created = root.oxikube("cluster create copy --from").arg(&backup).env("KUBECONFIG", &admin).output()?;
    let notes = String::from_utf8_lossy(&created.stderr);
    ensure!(std::fs::read(&admin)? == before, "cluster create changed the node's admin.conf");
    ensure!(notes.contains(&format!("export KUBECONFIG='{}/.kube/config'", root.home.display())), "{notes}");
    refuses(root, &[(&format!("cluster create other --simulated --kubeconfig {}", admin.display()), "belongs to a node")])?;
    // The checks below then cover a restarted copy.
    root.run("cluster stop copy").and_then(|_| root.run("cluster start copy"))?;
    ensure!(created.status.success() && notes.contains("skipped: guard") && notes.contains("removed: v1.remote.test"), "{notes}");
    rehearse(root)?;
    credentials_are_separate(root, original)?;
    ensure!(original.exec("db", &["cat", "/data/row"])? == "kept\n", "the original's volume changed");
    ensure!(webhook.accept().is_err(), "the copy connected to the original's webhook");
    fails_with(original.kubectl(&["create", "deployment", "web", "--image=absent"]), "guard.example.test")?;
    ensure!(webhook.accept().is_ok(), "the listener does not detect the original's call either");

    // The archive has volumes that only root could extract.
    std::os::unix::fs::chown(&backup, Some(NOBODY), None)?;
    nobody.run("cluster run --from backup -- ../oxikube kubectl get secret saved")?;
    original.down().map(drop)
}

fn save_original(original: &Cluster, backup: &Path) -> Result<()> {
    original.start(&["--secrets-encryption", "--service-cidr", "10.50.0.0/16"])?;
    wait::until(TIMEOUT, "the objects are accepted", || original.apply(OBJECTS))?;
    original.wait_ready("db", TIMEOUT.as_secs())?;
    original.exec("db", &["sh", "-c", "echo kept >/data/row"])?;
    original.kubectl(&["create", "secret", "generic", "saved", "--from-literal=key=value"])?;
    original.apply(EXTENSIONS)?;
    output(original.oxikube("backup").args(["save", "--backup-volumes"]).arg(backup).args(original.place())).map(drop)
}

fn rehearse(user: &User<'_>) -> Result<()> {
    prints(user, "kubectl get secret saved -o yaml", "dmFsdWU=")?;
    user.run("kubectl create deployment web --image=absent --replicas=2")?;
    prints(user, "kubectl get deployment web", "2/2")?;
    prints(user, "kubectl get pod db -o jsonpath={.spec.nodeName},{.status.phase},{..restartCount}", "node-1,Running,0")?;
    refuses(user, &[("kubectl logs db", "unreachable")])?;
    user.apply(CONVERTED)?;
    wait::until(TIMEOUT, "conversion is blocked", || {
        fails_with(user.apply("apiVersion: example.test/v1\nkind: Gadget\nmetadata: {name: a}"), "unreachable")
    })?;
    user.run("kubectl create namespace scratch")?;
    user.run("kubectl delete pod/db pvc/db namespace/scratch --timeout=180s")?;
    prints(user, "kubectl get pv", "Released")
}

fn credentials_are_separate(user: &User<'_>, original: &Cluster) -> Result<()> {
    let token = user.run("kubectl create token default --audience https://kubernetes.default.svc.cluster.local")?;
    let review = format!("apiVersion: authentication.k8s.io/v1\nkind: TokenReview\nspec: {{token: {}}}", token.trim());
    let accepted = original.kubectl_with(&["create", "--validate=false", "-f", "-", "-o", "jsonpath={.status.authenticated}"], &review)?;
    ensure!(accepted != "true", "the original accepts the copy's token");
    let ca = |directory: &Path| fs::read(directory.join("config/pki/ca.crt"));
    ensure!(ca(&user.clusters().join("copy"))? != ca(original.host.folder())?, "the copy has the original's CA");
    Ok(())
}
