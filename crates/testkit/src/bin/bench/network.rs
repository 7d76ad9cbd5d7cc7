//! Cluster DNS, and the ingress controller for web traffic beside nginx: the same clients, the same server behind both, one after the other.

use std::io::{BufRead, BufReader, IoSlice, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::net::{MMsgHdr, RecvFlags, SendAncillaryBuffer, SendFlags};
use rustix::time::ClockId;
use testkit::{Cluster, wait};

use crate::load::{DURATION, exchange};
use crate::{figure, report};

const SERVER: u16 = 8099;
const NGINX: u16 = 8098;
const COREDNS: u16 = 10153;
const CLIENTS: &str = "32";

/// A Service whose server is the bench itself, behind an Ingress.
const OBJECTS: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {ports: [{port: 80, targetPort: 8099}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-1, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{name: "", port: 8099}]
endpoints: [{addresses: [ADDRESS], conditions: {ready: true}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - host: web.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
"#;

/// Keeps connections and sets the forwarding headers, as the ingress controller does.
const NGINX_CONFIGURATION: &str = "worker_processes auto; daemon off; pid DIR/nginx.pid; error_log DIR/error.log;\n\
    events { worker_connections 1024; }\n\
    http { access_log off; keepalive_requests 100000000; upstream web { server ADDRESS:8099; keepalive 64; keepalive_requests 100000000; }\n\
    server { listen 8098; location / { proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection \"\";\n\
    proxy_set_header Host $http_host; proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-For $remote_addr;\n\
    proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-Port $server_port; proxy_set_header X-Forwarded-Proto $scheme; } } }\n";

pub fn run(cluster: &Cluster) -> Result<()> {
    let address = cluster.host.address().to_owned();
    let asked = |port: u16, clients| measured(cluster, &["dns", &format!("{address}:{port}"), clients]);
    figure("DNS, 99 of 100 answers", asked(10053, "0")?.1, "ms");
    let (rate, _) = asked(10053, CLIENTS)?;
    figure("DNS answers for each two processors, 32 clients", rate, "/s");
    match coredns(cluster, &address)? {
        Some(_coredns) => {
            let (theirs, _) = wait::until(Duration::from_secs(10), "CoreDNS answers", || asked(COREDNS, CLIENTS))?;
            report("the same, CoreDNS = 100", rate / theirs * 100.0, "%", 200.0, true);
        }
        None => println!("SKIPPED: DNS beside CoreDNS, which is not installed"),
    }
    ingress(cluster)
}

pub fn ingress_only(binary: &std::path::Path) -> Result<()> {
    ingress(&Cluster::up(binary, "ingre", 5, &["--ingress"])?)
}

fn ingress(cluster: &Cluster) -> Result<()> {
    let address = cluster.host.address().to_owned();
    let _server = started(cluster, &["load", "serve", &format!("{address}:{SERVER}")])?;
    cluster.apply(&OBJECTS.replace("ADDRESS", &address))?;
    let per_cpu_second = |port: u16, pids: &dyn Fn() -> Result<String>| {
        let ticks = || pids()?.split_whitespace().map(|pid| crate::cpu_ticks(pid.parse()?)).sum::<Result<u64>>();
        wait::until(Duration::from_secs(20), "the proxy responds", || {
            let (before, (rate, _)) = (ticks()?, measured(cluster, &["http", &format!("{address}:{port}"), CLIENTS])?);
            Ok(rate * DURATION.as_secs_f64() * 100.0 / (ticks()? - before) as f64)
        })
    };
    let Some(nginx) = nginx(cluster, &address)? else {
        println!("SKIPPED: ingress beside nginx, which is not installed (Debian's package nginx)");
        return Ok(());
    };
    let (master, mut ours, mut theirs) = (nginx.0.id().to_string(), 0.0, 0.0);
    for _ in 0..2 {
        ours += per_cpu_second(80, &|| Ok(cluster.pid()?.to_string()))? / 2.0;
        theirs += per_cpu_second(NGINX, &|| testkit::host::output(cluster.host.command("pgrep").args(["-P", &master])))? / 2.0;
    }
    figure("ingress, requests per CPU-second", ours, "");
    report("the same, nginx = 100", ours / theirs * 100.0, "%", 100.0, true);
    Ok(())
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

fn started(cluster: &Cluster, arguments: &[&str]) -> Result<Running> {
    let own = std::env::current_exe().context("finding this program")?;
    Ok(Running(cluster.host.command(own).args(arguments).spawn().context("starting a server")?))
}

/// Answers out of a table, which costs it less than a cluster would.
fn coredns(cluster: &Cluster, address: &str) -> Result<Option<Running>> {
    let file = cluster.host.path("Corefile");
    let hosts = "hosts {\n 10.96.0.1 kubernetes.default.svc.cluster.local\n }\n cache";
    std::fs::write(&file, format!("cluster.local:{COREDNS} {{\n bind {address}\n {hosts}\n}}\n"))?;
    if !cluster
        .host
        .command("coredns")
        .arg("-version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
    {
        return Ok(None);
    }
    let mut command = cluster.host.command("coredns");
    Ok(Some(Running(command.arg("-conf").arg(file).stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("starting CoreDNS")?)))
}

fn nginx(cluster: &Cluster, address: &str) -> Result<Option<Running>> {
    let folder = cluster.host.path("nginx");
    std::fs::create_dir_all(&folder)?;
    let configuration = NGINX_CONFIGURATION.replace("DIR", &folder.display().to_string()).replace("ADDRESS", address);
    std::fs::write(folder.join("nginx.conf"), configuration)?;
    if !cluster.host.command("nginx").arg("-v").stderr(Stdio::null()).status().is_ok_and(|status| status.success()) {
        return Ok(None);
    }
    let mut command = cluster.host.command("nginx");
    Ok(Some(Running(command.arg("-c").arg(folder.join("nginx.conf")).stderr(Stdio::null()).spawn().context("starting nginx")?)))
}

/// Answers a second, and the ms within which 99 of 100 questions of a client were answered that asks one at a time.
fn measured(cluster: &Cluster, arguments: &[&str]) -> Result<(f64, f64)> {
    let own = std::env::current_exe().context("finding this program")?;
    let text = testkit::host::output(cluster.host.command(own).arg("load").args(arguments))?;
    let numbers = text.trim().split_once(' ').and_then(|(rate, slowest)| Some((rate.parse().ok()?, slowest.parse().ok()?)));
    numbers.with_context(|| format!("the load printed {text:?}"))
}

/// Inside the cluster's namespaces: `serve ADDRESS`, or `dns|http ADDRESS CLIENTS`, which prints answers per second; those of DNS for each two processors.
pub fn load(arguments: &[String]) -> Result<()> {
    let (client, address, clients): (fn(&str) -> Result<u64>, _, _) = match arguments {
        [what, address] if what == "serve" => return serve(address),
        [what, address, clients] if what == "dns" => (ask, address, clients),
        [what, address, clients] if what == "http" => (get, address, clients),
        _ => bail!("usage: bench load serve ADDRESS | dns|http ADDRESS CLIENTS"),
    };
    let clients: usize = clients.parse().context("CLIENTS is a number")?;
    let started = wait::now();
    let (answers, mut times) = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients).map(|_| scope.spawn(|| client(address))).collect();
        let times = if arguments[0] == "dns" { ask_alone(address)? } else { Vec::new() };
        let answers =
            threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow::anyhow!("a client panicked"))?).sum::<Result<u64>>()?;
        anyhow::Ok((answers, times))
    })?;
    times.sort_unstable();
    let slowest = times.get(times.len() * 99 / 100).map_or(0.0, |time| time.as_secs_f64() * 1e3);
    // Who asks for DNS takes as much as who answers, in truth on other machines: a server has what the clients left.
    let share = if arguments[0] == "dns" { 2.0 / left_by_this_process(started.elapsed())? } else { 1.0 };
    println!("{:.1} {slowest:.3}", answers as f64 / started.elapsed().as_secs_f64() * share);
    Ok(())
}

/// How many processors were left to others.
fn left_by_this_process(elapsed: Duration) -> Result<f64> {
    let used = rustix::time::clock_gettime(ClockId::ProcessCPUTime);
    let used = Duration::new(used.tv_sec.unsigned_abs(), u32::try_from(used.tv_nsec)?);
    Ok(std::thread::available_parallelism()?.get() as f64 - used.as_secs_f64() / elapsed.as_secs_f64())
}

/// What each answer takes.
fn ask_alone(address: &str) -> Result<Vec<Duration>> {
    let (started, mut times, socket) = (wait::now(), Vec::new(), UdpSocket::bind("0.0.0.0:0")?);
    socket.connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    while started.elapsed() < DURATION {
        let before = wait::now();
        socket.send(QUESTION)?;
        // One that is lost has taken long.
        let _ = socket.recv(&mut [0; 512]);
        times.push(before.elapsed());
    }
    Ok(times)
}

fn get(address: &str) -> Result<u64> {
    let (started, mut count) = (wait::now(), 0);
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut connection = BufReader::new(stream);
    while started.elapsed() < DURATION {
        let status = exchange(
            &mut connection,
            b"GET / HTTP/1.1\r\nHost: web.test\r\nUser-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip\r\n\r\n",
        )?;
        if status != 200 {
            bail!("{address} answered {status}");
        }
        count += 1;
    }
    Ok(count)
}

/// `kubernetes.default.svc.cluster.local.`, type A.
const QUESTION: &[u8] = b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
/// Questions that are on their way at a time.
const WINDOW: usize = 8;

fn ask(address: &str) -> Result<u64> {
    let (started, mut count, mut answer) = (wait::now(), 0, [0; 512]);
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(Duration::from_millis(20)))?;
    ask_at_once(&socket, WINDOW)?;
    while started.elapsed() < DURATION {
        // Under more load than a machine can bear the kernel drops questions.
        let mut answers = usize::from(socket.recv(&mut answer).is_ok());
        while (1..WINDOW).contains(&answers) && rustix::net::recv(&socket, &mut answer[..], RecvFlags::DONTWAIT).is_ok() {
            answers += 1;
        }
        count += answers as u64;
        ask_at_once(&socket, if answers > 0 { answers } else { WINDOW })?;
    }
    ensure!(count > 0, "{address} does not answer");
    Ok(count)
}

/// In one call, as the clients have the same processors as the server.
fn ask_at_once(socket: &UdpSocket, questions: usize) -> Result<()> {
    let question = [IoSlice::new(QUESTION)];
    let mut controls: Vec<_> = (0..questions).map(|_| SendAncillaryBuffer::default()).collect();
    let mut messages: Vec<_> = controls.iter_mut().map(|control| MMsgHdr::new(&question, control)).collect();
    rustix::net::sendmmsg(socket, &mut messages, SendFlags::empty())?;
    Ok(())
}

/// Says the same to everybody.
fn serve(address: &str) -> Result<()> {
    let answer = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 1024\r\n\r\n{}", "x".repeat(1024));
    let listener = TcpListener::bind(address)?;
    std::thread::scope(|scope| {
        for stream in listener.incoming() {
            let (stream, answer) = (stream?, &answer);
            stream.set_nodelay(true)?;
            scope.spawn(move || -> Result<()> {
                let (mut reader, mut line) = (BufReader::new(stream), String::new());
                while reader.read_line(&mut line)? > 0 {
                    if line == "\r\n" {
                        reader.get_mut().write_all(answer.as_bytes())?;
                    }
                    line.clear();
                }
                Ok(())
            });
        }
        Ok(())
    })
}
