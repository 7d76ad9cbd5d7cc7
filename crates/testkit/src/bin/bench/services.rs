//! kube-proxy alone on a machine, first with ten Services, then with 30,000 that have 150,000 endpoints; and how soon a network policy holds.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use host::{Entry, LinuxNet, Net, Words};
use testkit::host::output;
use testkit::lan::Lans;
use testkit::{Cluster, TestHost, wait};

use crate::load::{Server, exchange, services};
use crate::memory::Memory;
use crate::{figure, loaded, report};

const SERVER: u16 = 8099;
const ROUNDS: usize = 15;

/// Ten, of which one has a server.
fn few(address: &str) -> String {
    let service = |name: &str| format!("apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{ports: [{{port: 80}}]}}\n---\n");
    let slice = format!(
        "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {{name: web-1, labels: {{kubernetes.io/service-name: web}}}}\naddressType: IPv4\n\
         ports: [{{name: \"\", port: {SERVER}}}]\nendpoints: [{{addresses: [{address}], nodeName: node-1, conditions: {{ready: true}}}}]\n"
    );
    (1..10).map(|number| service(&format!("few-{number}"))).collect::<String>() + &service("web") + &slice
}

/// Ends with its value.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns when the rules are written, with the seconds that it took.
fn proxy(cluster: &Cluster, machine: &TestHost) -> Result<(Running, f64)> {
    let started = wait::now();
    let mut command = machine.command(cluster.binary());
    command.args(["kube-proxy", "--hostname-override=node-2", "--cluster-cidr=10.244.0.0/16", "--kubeconfig"]).arg(cluster.kubeconfig());
    let log = std::fs::File::create(machine.path("proxy.log"))?;
    let running = Running(command.stdout(Stdio::null()).stderr(log).spawn().context("starting kube-proxy")?);
    wait::closely(Duration::from_secs(120), "kube-proxy writes its rules", || {
        let metrics = output(machine.command("curl").args(["-sS", "-m", "1", "http://127.0.0.1:10249/metrics"]))?;
        let written = metrics.lines().find_map(|line| line.strip_prefix("kubeproxy_sync_proxy_rules_last_timestamp_seconds "));
        if written.is_some_and(|time| time.trim() != "0.0") { Ok(()) } else { bail!("no rules yet") }
    })?;
    Ok((running, started.elapsed().as_secs_f64()))
}

pub fn run(binary: &Path) -> Result<()> {
    let lans = Lans::new(1)?;
    let cluster = Cluster::on(TestHost::on_lan("serv", &lans, 0, 1)?, binary);
    cluster.start(&[])?;
    let machine = TestHost::on_lan("prox", &lans, 0, 2)?;
    let own = std::env::current_exe().context("finding this program")?;
    let address = cluster.host.address().to_owned();
    let _server = Running(cluster.host.command(&own).args(["load", "serve", &format!("{address}:{SERVER}")]).spawn()?);
    cluster.apply(&few(&address))?;
    let service = cluster.jsonpath(&["service", "web"], "{.spec.clusterIP}")?;
    let ask = |what: &str, target: &str| -> Result<f64> {
        output(machine.command(&own).args(["load", what, target]))?.trim().parse().context("the load prints a number")
    };
    let connect = || wait::until(Duration::from_secs(10), "the Service answers", || ask("connect", &format!("{service}:80")));
    let (running, _) = proxy(&cluster, &machine)?;
    let among_few = connect()?;
    drop(running);
    loaded(&cluster, "services", 16)?;
    let (running, seconds) = proxy(&cluster, &machine)?;
    figure("kube-proxy with 30,000 Services: start to rules", seconds, "s");
    report("the same: first packets, with ten Services = 100", connect()? / among_few * 100.0, "%", 110.0, false);
    figure("the same: a change until it is in the kernel", ask("change", &cluster.kubeconfig().display().to_string())?, "ms");
    Memory::of(running.0.id().cast_signed())?.print("the same: memory");
    drop(running);
    cluster.down().map(drop)
}

fn median(mut times: Vec<Duration>) -> Result<f64> {
    times.sort_unstable();
    Ok(times.get(times.len() / 2).context("nothing was measured")?.as_secs_f64() * 1e3)
}

/// `connect ADDRESS`: the ms that a connection takes. `change KUBECONFIG`: those until a Service's new endpoint is in this machine's packet filter.
pub fn load(arguments: &[String]) -> Result<()> {
    let median = match arguments {
        [what, address] if what == "connect" => {
            let connect = |_| {
                let before = wait::now();
                TcpStream::connect(address).map(|_| before.elapsed())
            };
            median((0..2000).map(connect).collect::<Result<_, _>>()?)?
        }
        [what, kubeconfig] if what == "change" => change(Path::new(kubeconfig))?,
        _ => bail!("usage: bench load connect ADDRESS | change KUBECONFIG"),
    };
    println!("{median:.4}");
    Ok(())
}

fn change(kubeconfig: &Path) -> Result<f64> {
    let (server, net) = (Server::read(kubeconfig)?, LinuxNet::here()?);
    let mut connection = server.connect()?;
    // Of the first Service that `load services` has made.
    let ip = services::address(0, 1)?;
    let key = Words::default().ip(ip).protocol(host::flows::TCP).port(80);
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let count = 5 + (round + 1) % 2;
        let set = if count == 6 { "services-6" } else { "services-5" };
        let request = services::patch(&server.host, 0, 1, count);
        let before = wait::now();
        ensure!(exchange(&mut connection, &request)? == 200, "the slice cannot be changed");
        while !net.has_entry(host::ruleset::Family::Ip, "kube-proxy", &Entry { set, key, value: Words::default() })? {
            ensure!(before.elapsed() < Duration::from_secs(10), "the change does not come");
            // Whoever makes the change needs the core.
            std::thread::sleep(Duration::from_micros(100));
        }
        times.push(before.elapsed());
        // Changes that follow one another are bundled.
        std::thread::sleep(Duration::from_millis(1200));
    }
    median(times)
}

const ECHO: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: echo, labels: {app: echo}}\nspec:\n  terminationGracePeriodSeconds: 0\n  containers:\n  - name: c\n    image: oxikube.io/busybox:1\n    \
                    command: [nc, -ll, -p, '7', -e, cat]\n    ports: [{containerPort: 7, hostPort: 7007}]\n";
const DENY: &str = r#"{"apiVersion":"networking.k8s.io/v1","kind":"NetworkPolicy","metadata":{"name":"deny"},"spec":{"podSelector":{"matchLabels":{"app":"echo"}},"policyTypes":["Ingress"]}}"#;

/// From the request until an open connection from outside is cut.
pub fn policy(cluster: &Cluster) -> Result<()> {
    cluster.apply(ECHO)?;
    cluster.wait_ready("echo", 30)?;
    let server = Server::read(&cluster.kubeconfig())?;
    let mut connection = server.connect()?;
    let (path, mut times) = ("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", Vec::new());
    for _ in 0..ROUNDS {
        let mut talk = wait::until(Duration::from_secs(10), "the pod answers", || {
            let mut talk = TcpStream::connect((cluster.host.address(), 7007))?;
            // Where the cut meets the pod's answer, this end would send nothing more, and so hear nothing, until it repeats its byte after 200 ms.
            talk.set_nodelay(true)?;
            talk.set_read_timeout(Some(Duration::from_secs(1)))?;
            talk.write_all(b"x")?;
            talk.read_exact(&mut [0])?;
            Ok(talk)
        })?;
        talk.set_read_timeout(Some(Duration::from_millis(1)))?;
        let before = wait::now();
        ensure!(exchange(&mut connection, &server.request("POST", path, DENY))? == 201, "the policy is refused");
        while is_open(&mut talk) {
            ensure!(before.elapsed() < Duration::from_secs(10), "the policy has no effect");
        }
        times.push(before.elapsed());
        ensure!(exchange(&mut connection, &server.request("DELETE", &format!("{path}/deny"), ""))? == 200, "the policy stays");
    }
    figure("a NetworkPolicy until it cuts a connection", median(times)?, "ms");
    cluster.kubectl(&["delete", "pod", "echo"]).map(drop)
}

fn is_open(talk: &mut TcpStream) -> bool {
    use std::io::ErrorKind::{TimedOut, WouldBlock};
    match talk.write_all(b"x").and_then(|()| talk.read(&mut [0; 64])) {
        Ok(length) => length > 0,
        Err(error) => [TimedOut, WouldBlock].contains(&error.kind()),
    }
}
