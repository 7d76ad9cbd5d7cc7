//! The API servers and etcd members of one side of the comparison, with their CPU time and memory.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::{Cluster, wait};

use super::client::{Body, Client, JSON, Request, open_http1};
use crate::Running;

/// A multiple of one and of three control planes.
const CONNECTIONS: usize = 3;
const API_SERVER_FLAGS: &str = "--authorization-mode=Node,RBAC --client-ca-file=ca.crt --bind-address=127.0.0.1 \
    --tls-cert-file=apiserver.crt --tls-private-key-file=apiserver.key --service-cluster-ip-range=10.96.0.0/12 \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=sa.key \
    --service-account-signing-key-file=sa.key";

/// Without the client-side rate limits, which would only add idle time.
const CONTROLLER_FLAGS: &str = "--kubeconfig=admin.conf --leader-elect=false --secure-port=0 --kube-api-qps=5000 --kube-api-burst=5000";

#[derive(Clone)]
pub enum Binaries {
    Oxikube(PathBuf),
    /// A directory.
    Upstream(PathBuf),
}

impl Binaries {
    /// `upstream`, or the path of an oxikube binary. `None`: upstream's binaries are not at hand.
    pub fn of_peer(peer: &str) -> Result<Option<Self>> {
        if peer != "upstream" {
            return Ok(Some(Self::Oxikube(Path::new(peer).canonicalize().with_context(|| format!("--peer {peer}"))?)));
        }
        let Some(directory) = std::env::var_os("UPSTREAM").filter(|directory| !directory.is_empty()) else {
            println!("SKIPPED: the comparison with upstream. Set UPSTREAM to the directory that scripts/upstream prints");
            return Ok(None);
        };
        Ok(Some(Self::Upstream(Path::new(&directory).canonicalize().context("UPSTREAM")?)))
    }
}

pub struct Servers {
    /// Those that were started here.
    processes: Vec<(Command, Running)>,
    pub pids: Vec<i32>,
    addresses: Vec<SocketAddr>,
    /// Of a member of system:masters.
    pub kubeconfig: PathBuf,
    tls: Arc<rustls::ClientConfig>,
    pub clients: Vec<Client>,
    directory: tempfile::TempDir,
}

impl Servers {
    fn new(kubeconfig: PathBuf, addresses: Vec<SocketAddr>, directory: tempfile::TempDir) -> Result<Self> {
        let file = pki::kubeconfig::Kubeconfig::read(&kubeconfig)?.context("no kubeconfig")?;
        let (cluster, user) = file.current().context("no current context")?;
        let ((ca, certificate), key) = cluster.ca_pem().zip(user.certificate_pem()).zip(user.key_pem()).context("no credentials")?;
        let mut tls = pki::tls::client_config(&ca, Some((&certificate, &key)))?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { processes: Vec::new(), pids: Vec::new(), addresses, kubeconfig, tls: tls.into(), clients: Vec::new(), directory })
    }

    /// The control planes that `up` and `join` have started.
    pub async fn of_cluster(planes: &[Cluster]) -> Result<Self> {
        let addresses = planes.iter().map(|plane| Ok(SocketAddr::new(plane.host.address().parse()?, 6443))).collect::<Result<_>>()?;
        let mut servers = Self::new(planes[0].kubeconfig().with_file_name("super-admin.conf"), addresses, tempfile::tempdir()?)?;
        servers.pids = planes.iter().map(Cluster::pid).collect::<Result<_>>()?;
        servers.wait_ready().await.map(|()| servers)
    }

    /// Uses 30 ports from `base` on.
    pub async fn start(binaries: &Binaries, planes: u16, base: u16) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("oxi-bench-").permissions(PermissionsExt::from_mode(0o700)).tempdir()?;
        let ports: Vec<_> = (base..base + planes).collect();
        let addresses = ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
        let mut servers = Self::new(certificates(directory.path(), base)?, addresses, directory)?;
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let members = ports.iter().map(|port| format!("m{port}={}", url(port + 20))).collect::<Vec<_>>().join(",");
        for port in &ports {
            let (client, peer) = (url(port + 10), url(port + 20));
            let storage = if planes == 1 && matches!(binaries, Binaries::Oxikube(_)) {
                "--data-dir=data".to_owned()
            } else {
                let flags = format!(
                    "--name=m{port} --data-dir=m{port} --initial-cluster={members} --listen-client-urls={client} \
                     --advertise-client-urls={client} --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"
                );
                servers.spawn(binaries, "etcd", &flags)?;
                format!("--etcd-servers={client}")
            };
            servers.spawn(binaries, "kube-apiserver", &format!("{API_SERVER_FLAGS} --secure-port={port} {storage}"))?;
        }
        servers.wait_ready().await.map(|()| servers)
    }

    pub fn start_controllers(&mut self, binaries: &Binaries) -> Result<()> {
        let keys = "--root-ca-file=ca.crt --service-account-private-key-file=sa.key \
            --cluster-signing-cert-file=ca.crt --cluster-signing-key-file=ca.key";
        self.spawn(binaries, "kube-controller-manager", &format!("{CONTROLLER_FLAGS} {keys}"))?;
        self.spawn(binaries, "kube-scheduler", CONTROLLER_FLAGS)
    }

    /// Kills the processes of one control plane and starts them again.
    pub async fn restart(&mut self) -> Result<()> {
        let commands: Vec<_> = self.processes.drain(..).map(|(command, _)| command).collect();
        self.pids.clear();
        for command in commands {
            // The controller manager exits unless the API server is there.
            let is_server = command.get_args().any(|flag| flag == "--client-ca-file=ca.crt");
            self.launch(command)?;
            if is_server {
                self.wait_ready().await?;
            }
        }
        Ok(())
    }

    async fn wait_ready(&mut self) -> Result<()> {
        self.clients.clear();
        for number in 0..CONNECTIONS {
            let ready = until(async || {
                let client = self.connect(number).await?;
                client.drain(&Request::get("/readyz", JSON)).await.map(|_| client)
            });
            let client = ready.await.with_context(|| self.logs())?;
            self.clients.push(client);
        }
        Ok(())
    }

    fn spawn(&mut self, binaries: &Binaries, name: &str, flags: &str) -> Result<()> {
        let (binary, subcommand) = match binaries {
            Binaries::Oxikube(binary) => (binary.clone(), Some(name)),
            Binaries::Upstream(directory) => (directory.join(name), None),
        };
        let mut command = Command::new(&binary);
        command.args(subcommand).args(flags.split_whitespace()).current_dir(&self.directory);
        self.launch(command).with_context(|| binary.display().to_string())
    }

    fn launch(&mut self, mut command: Command) -> Result<()> {
        let process = Running::start(&mut command, &self.log(self.processes.len()))?;
        self.pids.push(process.pid());
        self.processes.push((command, process));
        Ok(())
    }

    fn log(&self, process: usize) -> PathBuf {
        self.directory.path().join(format!("{process}.log"))
    }

    fn logs(&self) -> String {
        let last = |process| Some(std::fs::read_to_string(self.log(process)).ok()?.lines().last()?.to_owned());
        format!("the servers did not start; their logs end with {:#?}", (0..self.processes.len()).filter_map(last).collect::<Vec<_>>())
    }

    pub fn planes(&self) -> usize {
        self.addresses.len()
    }

    /// Connections go to the API servers round-robin.
    pub async fn connect(&self, number: usize) -> Result<Client> {
        Client::connect(self.addresses[number % self.addresses.len()], self.tls.clone()).await
    }

    pub async fn open_http1(&self, number: usize, request: &Request) -> Result<Body> {
        open_http1(self.addresses[number % self.addresses.len()], (*self.tls).clone(), request).await
    }

    /// Nanoseconds by thread. The totals in /proc/PID/stat count 10 ms ticks, which is too coarse for short turns.
    pub fn cpu_times(&self) -> std::collections::HashMap<PathBuf, u64> {
        let threads = self.pids.iter().flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")));
        let time = |thread: &Path| std::fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok();
        threads.flatten().flatten().filter_map(|thread| Some((thread.path(), time(&thread.path())?))).collect()
    }

    /// The sum of a line in a file of /proc/PID, such as `Pss:` in smaps_rollup.
    pub fn megabytes(&self, file: &str, label: &str) -> Result<f64> {
        let of = |pid: &i32| {
            let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"))?;
            let number = text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next());
            Ok(number.with_context(|| format!("{file} has no {label}"))?.parse::<f64>()? / 1024.0)
        };
        self.pids.iter().map(of).sum()
    }
}

/// Writes the servers' certificates, and returns the kubeconfig of a client in system:masters.
fn certificates(directory: &Path, port: u16) -> Result<PathBuf> {
    let now = base::clock::now();
    let (authority, signing) = (pki::Authority::create("kubernetes", now)?, pki::PrivateKey::generate()?.to_pem());
    let (server, server_key) =
        authority.issue(&pki::Leaf::server("kube-apiserver", vec!["kubernetes".into()], vec![[127, 0, 0, 1].into()]), now)?;
    let (client, client_key) = authority.issue(&pki::Leaf::client("bench", Some("system:masters")), now)?;
    let ca = &authority.certificate_pem;
    for (name, text) in [("ca.crt", ca), ("apiserver.crt", &server), ("apiserver.key", &server_key.to_pem()), ("sa.key", &signing)] {
        std::fs::write(directory.join(name), text)?;
    }
    std::fs::write(directory.join("ca.key"), authority.key.to_pem())?;
    let (url, path) = (format!("https://127.0.0.1:{port}"), directory.join("admin.conf"));
    pki::kubeconfig::Kubeconfig::with_certificate("bench", &url, ca, "bench", &client, &client_key.to_pem()).write(&path)?;
    Ok(path)
}

/// Retries for up to three minutes.
pub async fn until<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let started = wait::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < Duration::from_secs(180) => tokio::time::sleep(Duration::from_millis(100)).await,
            result => return result,
        }
    }
}
