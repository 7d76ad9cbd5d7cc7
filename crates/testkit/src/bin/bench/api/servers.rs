//! The API servers and etcd members of one side of the comparison, with their CPU time and memory.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::wait;

use super::client::{Client, JSON, Request};
use crate::Running;

/// A multiple of one and of three control planes.
const CONNECTIONS: usize = 3;
const API_SERVER_FLAGS: &str = "--authorization-mode=Node,RBAC --client-ca-file=ca.crt --bind-address=127.0.0.1 \
    --tls-cert-file=apiserver.crt --tls-private-key-file=apiserver.key --service-cluster-ip-range=10.96.0.0/16 \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=sa.key \
    --service-account-signing-key-file=sa.key";

#[derive(Clone)]
pub enum Binaries {
    Oxikube(PathBuf),
    /// A directory.
    Upstream(PathBuf),
}

pub struct Servers {
    processes: Vec<Running>,
    ports: Vec<u16>,
    tls: Arc<rustls::ClientConfig>,
    pub clients: Vec<Client>,
    directory: tempfile::TempDir,
}

impl Servers {
    /// Uses 30 ports from `base` on.
    pub async fn start(binaries: &Binaries, planes: u16, base: u16) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("oxi-bench-").permissions(PermissionsExt::from_mode(0o700)).tempdir()?;
        let (tls, ports) = (certificates(directory.path())?, (base..base + planes).collect::<Vec<_>>());
        let mut servers = Self { processes: Vec::new(), ports: ports.clone(), tls, clients: Vec::new(), directory };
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
        for number in 0..CONNECTIONS {
            let ready = until(async || {
                let client = servers.connect(number).await?;
                client.drain(&Request::get("/readyz", JSON)).await.map(|_| client)
            });
            let client = ready.await.with_context(|| servers.logs())?;
            servers.clients.push(client);
        }
        Ok(servers)
    }

    fn spawn(&mut self, binaries: &Binaries, name: &str, flags: &str) -> Result<()> {
        let (binary, subcommand) = match binaries {
            Binaries::Oxikube(binary) => (binary.clone(), Some(name)),
            Binaries::Upstream(directory) => (directory.join(name), None),
        };
        let mut command = Command::new(&binary);
        command.args(subcommand).args(flags.split_whitespace()).current_dir(&self.directory);
        let process = Running::start(&mut command, &self.log(self.processes.len()));
        self.processes.push(process.with_context(|| binary.display().to_string())?);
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
        self.ports.len()
    }

    /// Connections go to the API servers round-robin.
    pub async fn connect(&self, number: usize) -> Result<Client> {
        Client::connect(self.ports[number % self.ports.len()], self.tls.clone()).await
    }

    /// Nanoseconds by thread. The totals in /proc/PID/stat count 10 ms ticks, which is too coarse for short turns.
    pub fn cpu_times(&self) -> std::collections::HashMap<PathBuf, u64> {
        let threads = self.processes.iter().flat_map(|process| std::fs::read_dir(format!("/proc/{}/task", process.pid())));
        let time = |thread: &Path| std::fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok();
        threads.flatten().flatten().filter_map(|thread| Some((thread.path(), time(&thread.path())?))).collect()
    }

    /// The sum of a line of smaps_rollup, such as `Pss:`.
    pub fn megabytes(&self, label: &str) -> Result<f64> {
        let of = |process: &Running| {
            let text = std::fs::read_to_string(format!("/proc/{}/smaps_rollup", process.pid()))?;
            let number = text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next());
            Ok(number.with_context(|| format!("smaps_rollup has no {label}"))?.parse::<f64>()? / 1024.0)
        };
        self.processes.iter().map(of).sum()
    }
}

/// Writes the servers' certificates, and returns the TLS configuration of a client in system:masters.
fn certificates(directory: &Path) -> Result<Arc<rustls::ClientConfig>> {
    let now = base::clock::now();
    let (authority, signing) = (pki::Authority::create("kubernetes", now)?, pki::PrivateKey::generate()?.to_pem());
    let (server, server_key) = authority.issue(&pki::Leaf::server("kube-apiserver", vec!["kubernetes".into()], Vec::new()), now)?;
    let (client, client_key) = authority.issue(&pki::Leaf::client("bench", Some("system:masters")), now)?;
    let ca = &authority.certificate_pem;
    for (name, text) in [("ca.crt", ca), ("apiserver.crt", &server), ("apiserver.key", &server_key.to_pem()), ("sa.key", &signing)] {
        std::fs::write(directory.join(name), text)?;
    }
    let mut tls = pki::tls::client_config(ca, Some((&client, &client_key.to_pem())))?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(tls))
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
