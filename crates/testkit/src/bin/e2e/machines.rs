//! A dual-stack cluster of three machines: the first is made by `up`, a neighbour and one behind another subnet come by the line that `up` prints.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::manifests;

/// A web server that says its node's name, on one node.
pub fn web(node: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: web-{node}, labels: {{app: web}}}}\nspec:\n  nodeName: {node}\n  terminationGracePeriodSeconds: 0\n  \
         containers:\n  - name: web\n    image: oxikube.io/busybox:1\n    command: [sh, -c, 'echo {node} >index.html; echo serving; exec httpd -f -p 80']\n    \
         readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 1}}\n"
    )
}

const SERVICE: &str = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ipFamilyPolicy: RequireDualStack, selector: {app: web}, ports: [{port: 80}]}\n";

const RANGES: [&str; 4] = ["--pod-network-cidr", "10.244.0.0/16,fd00:10:244::/48", "--service-cidr", "10.96.0.0/16,fd00:10:96::/108"];

const NODES: [&str; 3] = ["node-1", "near", "far"];

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(2)?;
    let machine = |name: &str, lan, number| Ok::<_, anyhow::Error>(Cluster::on(TestHost::on_lan(name, &lans, lan, number)?, binary));
    let (mut first, near, far) = (machine("one", 0, 1)?, machine("near", 0, 2)?, machine("far", 1, 1)?);
    // A join command must also work while no signer runs, as during a leader election.
    let no_signer = "--kube-controller-manager-arg=controllers=*,-bootstrap-signer-controller";
    // As if `near` had a former address of the control plane.
    let reserved_address = "--apiserver-cert-extra-sans=198.19.0.2";
    let told = first.start(&[&RANGES[..], &[no_signer, reserved_address]].concat())?;
    let line =
        told.lines().map(str::trim).find(|line| line.starts_with("oxikube join ")).with_context(|| format!("no line to join: {told}"))?;
    refusals(&near, line)?;
    for (machine, name) in [(&near, "near"), (&far, "far")] {
        let told = join(machine, line, &["--node-name", name])?;
        ensure!(told.contains(&format!("This host is node {name} of the cluster")), "{told}");
        ensure!(join(machine, line, &[])?.contains("already"), "a second time changes nothing");
    }
    for node in NODES {
        first.wait_value(&["node", node], "{.status.conditions[?(@.type==\"Ready\")].status}", "True", 20)?;
    }
    pods_reach_each_other(&first)?;
    through_the_api_server(&first)?;
    a_killed_node_comes_back(&first, &near)?;
    the_first_one_moves(&mut first, [&near, &far])?;
    leaving(&first, &near, &far)?;
    first.down().map(|_| ())
}

/// Types the printed line, with the program's own path.
pub fn join(machine: &Cluster, line: &str, more: &[&str]) -> Result<String> {
    let mut command = machine.oxikube("join");
    command.args(line.split(' ').skip(2)).args(machine.place()).args(more);
    output(&mut command).with_context(|| format!("the end of the node's log:\n{}", machine.log_tail(40)))
}

/// Everything that is wrong is named at once, and nothing is written.
fn refusals(machine: &Cluster, line: &str) -> Result<()> {
    let refused = |setup: &[&str], line: &str, more: &[&str], wanted: &[&str]| -> Result<()> {
        let mut command = machine.host.command(setup.first().copied().unwrap_or("env"));
        command.args(setup.iter().skip(1)).arg(machine.binary()).arg("join").args(line.split(' ').skip(2)).args(machine.place()).args(more);
        let result = command.output().context("running oxikube join")?;
        let text = String::from_utf8_lossy(&result.stderr).into_owned();
        ensure!(!result.status.success(), "it must fail: {line} {more:?}");
        for words in wanted {
            ensure!(text.contains(words), "wanted {words:?} in: {text}");
        }
        ensure!(!machine.host.path("data").join("member.json").exists(), "nothing is half done: {text}");
        Ok(())
    };
    let hash = line.rsplit(' ').next().context("the line ends with the hash")?;
    let token = line.split(' ').nth(4).context("the line has a token")?;
    let taken = machine.host.listen(10250)?;
    let wrong = line.replace(hash, "sha256:00").replace(token, "abcdef.0123456789abcdef");
    refused(
        &[],
        &wrong,
        &[],
        &["port 10250 is in use", "--kubelet-port", "does not know the token abcdef", "oxikube token", hash, "another cluster"],
    )?;
    drop(taken);
    let secret = format!("{}.0123456789abcdef", token.split('.').next().unwrap_or_default());
    refused(&[], &line.replace(token, &secret), &[], &["the secret of token"])?;
    refused(&[], line, &["--node-name", "node-1"], &["has a node node-1 already", "--node-name"])?;
    refused(&[], line, &["--node-name", "Not_One"], &["invalid node name \"Not_One\""])?;
    refused(&["faketime", "-f", "-2h"], line, &[], &["behind the cluster's", "Set the clock"])?;
    let nowhere = line.replace(line.split(' ').nth(2).unwrap_or_default(), "198.19.0.77:6443");
    refused(&[], &nowhere, &[], &["no API server responds at https://198.19.0.77:6443", "oxikube status"])
}

fn pods_reach_each_other(cluster: &Cluster) -> Result<()> {
    cluster.apply(SERVICE)?;
    for node in NODES {
        cluster.apply(&web(node))?;
    }
    let pods = NODES.map(|node| format!("web-{node}"));
    pods.iter().try_for_each(|pod| cluster.wait_ready(pod, 40))?;
    for to in &pods {
        let addresses = cluster.jsonpath(&["pod", to], "{.status.podIPs[*].ip}")?;
        let (v4, v6) = addresses.split_once(' ').with_context(|| format!("{to} has two addresses: {addresses}"))?;
        for from in &pods {
            let script = format!("timeout 3 wget -qO- http://{v4}/ && timeout 3 wget -qO- http://[{v6}]/");
            let seen = cluster.exec(from, &["sh", "-c", &script]);
            let seen = seen.with_context(|| format!("{from} asks {to} by {addresses}"))?;
            ensure!(seen.lines().count() == 2 && seen.lines().all(|node| to.ends_with(node)), "{from} asks {to} and hears {seen}");
        }
    }
    by_each_family(cluster, &pods)?;
    // By the Service's name, which asks cluster DNS, until all have answered.
    for from in &pods {
        let script = "for n in $(seq 60); do wget -qO- http://web.default.svc.cluster.local/; done | sort -u | wc -l";
        let seen = cluster.exec(from, &["sh", "-c", script])?;
        ensure!(seen.trim() == "3", "{from} meets {seen} of 3 pods by the Service's name");
    }
    let slices = cluster.jsonpath(
        &["endpointslices", "-n", "kube-system", "-l", "kubernetes.io/service-name=kube-dns"],
        "{.items[*].endpoints[*].nodeName}",
    )?;
    ensure!(NODES.iter().all(|node| slices.contains(node)), "cluster DNS answers on each node: {slices}");
    Ok(())
}

/// The Service and cluster DNS have an address of each family, and both answer, with both.
fn by_each_family(cluster: &Cluster, pods: &[String]) -> Result<()> {
    let addresses = |service: &[&str]| cluster.jsonpath(&[&["service"], service].concat(), "{.spec.clusterIPs[*]}");
    let (web, dns) = (addresses(&["web"])?, addresses(&["-n", "kube-system", "kube-dns"])?);
    ensure!(web.contains("10.96.") && web.contains("fd00:10:96::") && dns == "10.96.0.10 fd00:10:96::a", "{web} {dns}");
    let mut script = String::new();
    for ip in web.split(' ') {
        let url = if ip.contains(':') { format!("http://[{ip}]/") } else { format!("http://{ip}/") };
        script.push_str(&format!("for n in $(seq 40); do timeout 3 wget -qO- {url}; done | sort -u | wc -l\n"));
    }
    for server in dns.split(' ') {
        for kind in ["a", "aaaa"] {
            script.push_str(&format!("nslookup -type={kind} web.default.svc.cluster.local. {server} | grep -o 'Address: .*'\n"));
        }
    }
    let answers: Vec<String> = web.split(' ').map(|ip| format!("Address: {ip}")).collect();
    let wanted = [&["3".to_owned(), "3".to_owned()], &answers[..], &answers[..]].concat();
    for from in pods {
        let seen = cluster.exec(from, &["sh", "-c", &script])?;
        ensure!(seen.lines().eq(&wanted), "{from} meets 3 pods by each address, and DNS gives both: {wanted:?}, not {seen}");
    }
    Ok(())
}

/// The API server reaches the kubelets, whose certificates the cluster signed.
fn through_the_api_server(cluster: &Cluster) -> Result<()> {
    for node in NODES {
        let pod = format!("web-{node}");
        ensure!(cluster.kubectl(&["logs", &pod])?.contains("serving"), "logs of {pod}");
        ensure!(cluster.exec(&pod, &["cat", "index.html"])?.trim() == node, "exec in {pod}");
    }
    Ok(())
}

fn a_killed_node_comes_back(cluster: &Cluster, machine: &Cluster) -> Result<()> {
    let facts = "{.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount} {.status.podIP}";
    let before = cluster.jsonpath(&["pod", "web-near"], facts)?;
    let pid = machine.pid()?;
    kill_process(Pid::from_raw(pid).context("a pid file holds a positive number")?, Signal::KILL)?;
    // A busy machine takes its time even for that.
    wait::until(Duration::from_secs(10), "the process ends", || match std::fs::read_link(format!("/proc/{pid}/exe")) {
        Ok(_) => bail!("it is there"),
        Err(_) => Ok(()),
    })?;
    // It needs no token any more, nor the address.
    output(machine.oxikube("join").args(machine.place())).with_context(|| machine.log_tail(40))?;
    let status = output(machine.oxikube("status").args(machine.place()))?;
    ensure!(status.contains("near") && !status.contains("FAILED"), "{status}");
    let after = cluster.jsonpath(&["pod", "web-near"], facts)?;
    ensure!(after == before, "the container was adopted, not restarted: {before} became {after}");
    ensure!(cluster.exec("web-near", &["cat", "index.html"])?.trim() == "near", "and it works");
    Ok(())
}

/// It starts with its machine, as systemd would have it, and has another address then. The nodes find it when the new line is typed there.
fn the_first_one_moves(cluster: &mut Cluster, nodes: [&Cluster; 2]) -> Result<()> {
    let run = cluster.host.path("run");
    cluster.host.reboot(&run, 24, "198.19.0.254", "198.19.0.9")?;
    // It ends with the host.
    cluster.oxikube("up").args(cluster.place()).args(["--again", "--foreground"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    wait::until(Duration::from_secs(30), "the API server at its new address", || cluster.kubectl(&["get", "--raw", "/readyz"]))?;
    let line = output(cluster.oxikube("token").args(cluster.place()))?;
    ensure!(line.contains("198.19.0.9:6443"), "{line}");
    for node in nodes {
        let told = join(node, line.trim(), &[])?;
        ensure!(told.contains("to https://198.19.0.9:6443."), "{told}");
    }
    for node in NODES {
        cluster.wait_value(&["node", node], "{.status.conditions[?(@.type==\"Ready\")].status}", "True", 30)?;
    }
    // Its own pods began anew, with the machine.
    cluster.wait_ready("web-node-1", 40)?;
    pods_reach_each_other(cluster)
}

fn leaving(cluster: &Cluster, near: &Cluster, far: &Cluster) -> Result<()> {
    cluster.apply(manifests::HELLO)?;
    cluster.kubectl(&["rollout", "status", "deployment/hello", "--timeout=60s"])?;
    let told = output(near.oxikube("leave").args(near.place()))?;
    ensure!(told.contains("all evicted") && told.contains("removed from the cluster"), "{told}");
    let nodes = cluster.jsonpath(&["nodes"], "{.items[*].metadata.name}")?;
    ensure!(nodes == "far node-1", "{nodes}");
    cluster.kubectl(&["rollout", "status", "deployment/hello", "--timeout=60s"])?;
    let links = output(near.host.command("ip").args(["-o", "link"]))?;
    ensure!(!links.contains("oxi"), "interfaces stay behind: {links}");
    ensure!(!near.host.path("config").join("kubelet.conf").exists(), "its credentials are gone");
    // A node whose cluster does not answer leaves all the same, and says what is left to do.
    let down = output(far.oxikube("down").args(far.place()))?;
    ensure!(down.contains("oxikube join") && down.contains("oxikube leave"), "{down}");
    wait::until(Duration::from_secs(20), "the routes to the node that left are gone", || {
        let routes = output(cluster.host.command("ip").args(["route", "show", "proto", "79"]))?;
        if routes.contains("198.19.0.2") { bail!("{routes}") } else { Ok(()) }
    })?;
    output(far.oxikube("leave").args(far.place())).map(|_| ())
}
