//! Simulated clusters and `cluster run`, as an unprivileged user.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use testkit::host::{fails_with, output};
use testkit::wait;
use testkit::workstation::{NOBODY, User, Workstation};

use super::{TIMEOUT, crash, nothing_is_left, prints, reboot, refuses};

/// A CRD, and a pod with a local-path volume.
pub const OBJECTS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]
  containers: [{name: db, image: 'oxikube.io/busybox:1', command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]
";

pub fn run(binary: &Path) -> Result<()> {
    let workstation = Workstation::new(binary, "sim")?;
    let user = &workstation.user(NOBODY);
    user.run("cluster create dev --simulated --nodes 3")?;
    let nodes = output(
        user.host
            .command("kubectl")
            .env("HOME", user.host.folder())
            .env("KUBECONFIG", user.home.join(".kube/config"))
            .args(["get", "nodes"]),
    )?;
    ensure!(nodes.matches(" Ready").count() == 3, "{nodes}");
    controllers(user)?;
    bad_input(user)?;
    reboot(user, "dev")?;
    user.run("cluster save dev fixture")?;
    crash(user, "dev")?;
    refuses(user, &[("cluster create dev --simulated", "left over from a crash"), ("cluster save dev other", "cluster delete dev")])?;
    user.run("cluster delete dev absent")?;
    nothing_is_left(user)?;
    exit_codes(user)?;
    signals(user)
}

fn controllers(user: &User<'_>) -> Result<()> {
    user.apply(OBJECTS)?;
    user.run("kubectl create deployment web --image=absent --replicas=4")?;
    prints(user, "kubectl get deployment web", "4/4")?;
    prints(user, "kubectl get pod db", "Running")?;
    user.run("kubectl delete deployment web")?;
    prints(user, "kubectl get pods -l app=web -o json", "\"items\": []")
}

fn bad_input(user: &User<'_>) -> Result<()> {
    let foreign = user.clusters().join("foreign");
    fs::create_dir_all(foreign.join("work"))?;
    fs::write(user.home.join("ingress.yaml"), "ingress: true")?;
    fs::write(user.home.join("junk"), "{[")?;
    user.run("kubectl config set-context oxikube-taken")?;
    let cases = [
        ("cluster create dev --simulated", "already exists"),
        ("cluster create ../up --simulated", "a cluster name has"),
        ("cluster create a", "with sudo, or add --simulated"),
        ("cluster create a --nodes 2 --control-planes 3", "includes the control planes"),
        ("cluster create a --simulated --port 80:80", "cannot be used with"),
        ("cluster create a --simulated --config ingress.yaml", "ingress cannot be set"),
        ("cluster create a --simulated --kubeconfig junk", "fix the kubeconfig"),
        ("cluster create a --from junk", "cannot use the backup"),
        ("cluster create taken --simulated", "delete-context oxikube-taken"),
        ("cluster create foreign --simulated", "is not a cluster"),
        ("cluster supervise dev", "internal"),
        ("cluster save dev junk", "already exists"),
        ("cluster stop-node dev dev-0", "needs real nodes"),
        ("image load junk --cluster dev", "needs real nodes"),
        ("image load junk --cluster absent", "has no cluster absent"),
    ];
    refuses(user, &cases)?;
    user.run("cluster delete foreign")?;
    ensure!(foreign.join("work").exists() && fs::read(user.home.join("junk"))? == b"{[", "the user's files were changed");
    user.run("kubectl config delete-context oxikube-taken")?;
    Ok(fs::remove_dir_all(foreign)?)
}

fn exit_codes(user: &User<'_>) -> Result<()> {
    let script = r#""$OXIKUBE" kubectl get widgets,pods -o name && "$OXIKUBE" kubectl get nodes -o name | wc -l && exit 7"#;
    let result = user.oxikube("cluster run --from fixture --nodes 1 -- sh -c").arg(script).output()?;
    ensure!(result.status.code() == Some(7) && result.stdout == b"pod/db\n4\n", "{result:?}");
    fails_with(user.run("cluster run --simulated -- ./absent"), "exit status: 127")?;
    fails_with(user.run("cluster run --from absent -- true"), "exit status: 125")?;
    // The container image's entry point waits for the supervisor in this way.
    let script = r#"pid=$(cat "$0/$OXIKUBE_CLUSTER/supervisor.pid") && kill -KILL "$pid" && timeout 30 tail -f --pid="$pid" /dev/null"#;
    let result = user.oxikube("cluster run --simulated -- sh -c").arg(script).arg(user.clusters()).output()?;
    ensure!(result.status.success() && String::from_utf8_lossy(&result.stderr).contains("the cluster has exited"), "{result:?}");
    nothing_is_left(user)
}

/// Returns `cluster run`, the process ID of its command, and the cluster's name.
fn start_sleeping(user: &User<'_>) -> Result<(Child, String, String)> {
    let mut command = user.oxikube("cluster run --simulated -- sh -c");
    let mut child = command.arg("echo $$ $OXIKUBE_CLUSTER; exec sleep 1d").stdout(Stdio::piped()).spawn()?;
    let line = BufReader::new(child.stdout.take().context("no output")?).lines().next().context("the command did not start")??;
    let (pid, name) = line.split_once(' ').context("no cluster name")?;
    Ok((child, pid.to_owned(), name.to_owned()))
}

fn signals(user: &User<'_>) -> Result<()> {
    // With the supervisor killed too, the next run has to clean up.
    let (mut child, _, name) = start_sleeping(user)?;
    crash(user, &name)?;
    child.kill().and_then(|()| child.wait())?;

    let (mut child, ..) = start_sleeping(user)?;
    output(user.host.command("kill").arg(child.id().to_string()))?;
    ensure!(child.wait()?.code() == Some(128 + 15), "SIGTERM did not reach the command");
    nothing_is_left(user)?;

    let (mut child, pid, _) = start_sleeping(user)?;
    child.kill().and_then(|()| child.wait())?;
    wait::until(TIMEOUT, "cleanup after SIGKILL", || {
        ensure!(!Path::new(&format!("/proc/{pid}/exe")).exists(), "the command still runs");
        nothing_is_left(user)
    })
}
