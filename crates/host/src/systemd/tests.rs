//! Tests against a private dbus-daemon with fake services. `make vm-test` runs the same calls against real systemd.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc;

use zbus::{Connection, MessageStream};

use super::logind::{Logind, Shutdown};
use super::*;

const LIMITS: Limits = Limits {
    cpu_shares: Some(1024),
    cpu_quota_us: Some(12_345),
    cpu_period_us: 100_000,
    memory_bytes: Some(1 << 20),
    pids: Some(-1),
    memory_min: None,
    memory_low: None,
    memory_high: None,
};

#[test]
fn limits_become_unit_properties() {
    // 12.345 % of a CPU is rounded up to 13 %.
    let expected = [("CPUWeight", 100), ("MemoryMax", 1 << 20), ("CPUQuotaPerSecUSec", 130_000), ("TasksMax", u64::MAX)];
    assert_eq!(properties(&LIMITS, Version::V2), expected);
    assert_eq!(assignments(&LIMITS, Version::V2)[..4], ["CPUWeight=100", "MemoryMax=1048576", "CPUQuota=13%", "TasksMax=infinity"]);
    let unlimited = Limits { cpu_quota_us: Some(-1), cpu_period_us: 100_000, cpu_shares: Some(2), ..Limits::default() };
    assert_eq!(properties(&unlimited, Version::V1), [("CPUShares", 2), ("CPUQuotaPerSecUSec", u64::MAX)]);
    assert_eq!(assignments(&unlimited, Version::V1)[..2], ["CPUShares=2", "CPUQuota="]);
}

#[test]
fn bus_addresses() {
    assert_eq!(bus::socket_path("tcp:host=a;unix:guid=0,path=/run/bus"), Some("/run/bus".into()));
    assert_eq!(bus::socket_path("unix:abstract=/tmp/x"), None);
}

struct TestBus {
    daemon: Child,
    socket: PathBuf,
    _directory: tempfile::TempDir,
}

impl TestBus {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("bus");
        let mut command = Command::new("dbus-daemon");
        command.args(["--session", "--print-address", &format!("--address=unix:path={}", socket.display())]);
        let daemon = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("dbus-daemon (scripts/deps test)");
        let mut bus = Self { daemon, socket, _directory: directory };
        BufReader::new(bus.daemon.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        bus
    }

    async fn connect_as(&self, name: &'static str) -> Connection {
        zbus::connection::Builder::unix_stream(bus::dial(&self.socket).unwrap()).name(name).build().await.unwrap()
    }
}

impl Drop for TestBus {
    fn drop(&mut self) {
        self.daemon.kill().unwrap();
        self.daemon.wait().unwrap();
    }
}

/// The result of a job, or the name of the error that refuses it.
type Outcome = Result<&'static str, &'static str>;

async fn fake_systemd(mut calls: MessageStream, outcome: Outcome, seen: mpsc::Sender<String>) -> zbus::Result<()> {
    let connection = Connection::from(&calls);
    let job = |id: u32| OwnedObjectPath::try_from(format!("/job/{id}")).unwrap();
    while let Some(Ok(call)) = calls.next().await {
        let header = call.header();
        let Some(member) = header.member().filter(|_| call.message_type() == zbus::message::Type::MethodCall) else { continue };
        seen.send(member.to_string()).unwrap();
        match outcome {
            _ if member.as_str() == "SetUnitProperties" => connection.reply(&header, &()).await?,
            Err(name) => connection.reply_error(&header, name, &"refused").await?,
            Ok(result) => {
                // More signals than zbus queues, all before the reply.
                for id in 0..=100 {
                    let body = (id, job(id), "a.slice", if id == 100 { result } else { "canceled" });
                    connection.emit_signal(None::<&str>, PATH, MANAGER, "JobRemoved", &body).await?;
                }
                connection.reply(&header, &job(100)).await?;
            }
        }
    }
    Ok(())
}

/// Returns the result as text, and the methods that were called.
fn with(outcome: Outcome, call: impl Fn(&Systemd) -> io::Result<()>) -> (String, Vec<String>) {
    let (bus, (send, seen)) = (TestBus::start(), mpsc::channel());
    let calls = MessageStream::from(zbus::block_on(bus.connect_as(SERVICE)));
    std::thread::spawn(move || zbus::block_on(fake_systemd(calls, outcome, send)).is_ok());
    let result = call(&Systemd::at(&bus.socket)).map_or_else(|error| error.to_string(), |()| "done".into());
    (result, seen.try_iter().collect())
}

#[test]
fn a_slice_is_started_or_updated() {
    let start = |systemd: &Systemd| systemd.start_slice("a.slice", &LIMITS, Version::V2);
    assert_eq!(with(Ok("done"), start), ("done".into(), vec!["StartTransientUnit".into()]));
    let exists = Err("org.freedesktop.systemd1.UnitExists");
    assert_eq!(with(exists, start), ("done".into(), vec!["StartTransientUnit".into(), "SetUnitProperties".into()]));
    assert_eq!(with(Ok("failed"), start).0, "failed to start systemd unit a.slice: job result is \"failed\"");
    assert!(with(Err("org.freedesktop.DBus.Error.AccessDenied"), start).0.contains("AccessDenied"));
}

#[test]
fn stopping_a_missing_slice_succeeds() {
    let stop = |systemd: &Systemd| systemd.stop("a.slice");
    assert_eq!(with(Err("org.freedesktop.systemd1.NoSuchUnit"), stop).0, "done");
    assert_eq!(with(Ok("done"), stop), ("done".into(), vec!["StopUnit".into()]));
}

#[test]
fn a_missing_or_silent_bus_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("bus");
    let systemd = Systemd { bus: Some(socket.clone()), timeout: Duration::from_millis(10) };
    assert!(systemd.stop("a.slice").unwrap_err().to_string().contains(socket.to_str().unwrap()));
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    assert_eq!(systemd.stop("a.slice").unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[test]
fn only_logind_can_announce_a_shutdown() {
    let bus = TestBus::start();
    zbus::block_on(async {
        let (real, other) = (bus.connect_as(logind::SERVICE).await, bus.connect_as("org.example.Other").await);
        let mut logind = Logind::connect(&bus.socket).await.unwrap();
        let proxy = zbus::fdo::DBusProxy::new(&other).await.unwrap();
        // Signals with a destination bypass the bus's match rules.
        let names = proxy.list_names().await.unwrap();
        for destination in names.iter().map(|name| name.as_str()).filter(|name| name.starts_with(':')).map(Some).chain([None]) {
            other.emit_signal(destination, logind::PATH, logind::MANAGER, "PrepareForShutdown", &true).await.unwrap();
        }
        // After this round trip the bus has delivered them.
        proxy.list_names().await.unwrap();
        for (started, expected) in [(false, Shutdown::Cancelled), (true, Shutdown::Started)] {
            real.emit_signal(None::<&str>, logind::PATH, logind::MANAGER, "PrepareForShutdown", &started).await.unwrap();
            assert_eq!(logind.next_event().await.unwrap(), expected);
        }
    });
}
