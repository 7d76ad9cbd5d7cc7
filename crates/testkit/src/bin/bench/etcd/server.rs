//! The servers that are compared: processes of their own, on the same disk.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use testkit::wait;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Etcd,
    Oxikube,
}

pub struct Server {
    process: Child,
    pub kind: Kind,
    pub address: String,
    binary: PathBuf,
    dir: PathBuf,
    /// Its name, its peer address and the whole `--initial-cluster`.
    member: Member,
}

#[derive(Clone)]
struct Member {
    name: String,
    peer: String,
    cluster: String,
}

fn free_address() -> Result<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

impl Server {
    /// `binary` is ours; etcd is the one on the path.
    pub fn start(kind: Kind, binary: &Path, dir: &Path) -> Result<Self> {
        let mut alone = Self::start_cluster(kind, binary, dir, 1)?;
        alone.pop().context("one server was started")
    }

    /// As many members of one cluster.
    pub fn start_cluster(kind: Kind, binary: &Path, dir: &Path, members: usize) -> Result<Vec<Self>> {
        let peers = (0..members).map(|n| Ok((format!("m{n}"), free_address()?))).collect::<Result<Vec<_>>>()?;
        let cluster = peers.iter().map(|(name, peer)| format!("{name}=http://{peer}")).collect::<Vec<_>>().join(",");
        let start = |(name, peer): (String, String)| {
            let (dir, address) = (dir.with_extension(&name), free_address()?);
            let member = Member { name, peer, cluster: cluster.clone() };
            let process = spawn(kind, binary, &dir, &address, &member)?;
            Ok(Self { process, kind, address, binary: binary.to_owned(), dir, member })
        };
        let mut servers = peers.into_iter().map(start).collect::<Result<Vec<_>>>()?;
        servers.iter_mut().try_for_each(Self::wait_ready)?;
        Ok(servers)
    }

    fn wait_ready(&mut self) -> Result<()> {
        let started = wait::now();
        while TcpStream::connect(&self.address).is_err() || !self.answers() {
            if started.elapsed() > Duration::from_secs(120) || self.process.try_wait()?.is_some() {
                bail!("{} did not start: look at {}", self.name(), log_of(&self.dir).display());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Whether a linearizable read works.
    fn answers(&self) -> bool {
        let call = || -> Result<bool> {
            let mut connection = super::wire::Connection::open(&self.address, "/etcdserverpb.KV/Range")?;
            connection.set_patience(Duration::from_secs(2))?;
            connection.call(&super::wire::Message::default().bytes(1, b"ready").0, true);
            let (mut answered, mut ended) = (false, false);
            while !ended {
                connection.turn(|_, event| match event {
                    super::wire::Event::Data(_) => answered = true,
                    super::wire::Event::End => ended = true,
                })?;
            }
            Ok(answered)
        };
        call().unwrap_or(false)
    }

    pub fn name(&self) -> &'static str {
        match self.kind {
            Kind::Etcd => "etcd",
            Kind::Oxikube => "oxikube",
        }
    }

    /// Stops it as an operator does and starts it again; returns how long the start took, until it answers.
    pub fn restart(&mut self) -> Result<Duration> {
        let pid = rustix::process::Pid::from_child(&self.process);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        self.process.wait()?;
        let started = wait::now();
        self.process = spawn(self.kind, &self.binary, &self.dir, &self.address, &self.member)?;
        self.wait_ready()?;
        Ok(started.elapsed())
    }

    /// Seconds of processor time so far.
    pub fn cpu(&self) -> Result<f64> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        let fields: Vec<&str> = stat.rsplit_once(')').context("a stat line")?.1.split_whitespace().collect();
        // The kernel counts in hundredths of a second (USER_HZ).
        Ok((fields[11].parse::<f64>()? + fields[12].parse::<f64>()?) / 100.0)
    }

    pub fn memory_mb(&self) -> Result<f64> {
        Ok(crate::memory::Memory::of(self.process.id().cast_signed())?.pss_mb)
    }
}

fn log_of(dir: &Path) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(".log");
    name.into()
}

fn spawn(kind: Kind, binary: &Path, dir: &Path, address: &str, member: &Member) -> Result<Child> {
    let peer = format!("http://{}", member.peer);
    let client = format!("http://{address}");
    let mut command = match kind {
        Kind::Etcd => {
            let mut command = Command::new("etcd");
            command.args(["--log-level", "error", "--logger", "zap"]);
            command
        }
        Kind::Oxikube => {
            let mut command = Command::new(binary);
            command.arg("etcd");
            command
        }
    };
    let log = std::fs::File::create(log_of(dir))?;
    command
        .arg("--data-dir")
        .arg(dir)
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client, "--quota-backend-bytes", "8589934592"])
        .args(["--name", &member.name, "--initial-cluster", &member.cluster])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .stdout(Stdio::null())
        .stderr(log);
    command.spawn().with_context(|| format!("starting {command:?}"))
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
