//! systemd's manager: slices for pods, and the scope of a background process. Every call blocks until systemd has finished the job.
//!
//! Calls go over the system bus. A host without one gets its slices through `systemctl`, since systemd's private socket is not a public interface.

mod bus;
pub mod logind;

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures::StreamExt;
use zbus::{OwnedObjectPath, Proxy, Variant};

use crate::cgroups::{Limits, Version, weight};
pub use bus::system_bus;

const SERVICE: &str = "org.freedesktop.systemd1";
const PATH: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";

type Properties = Vec<(&'static str, Variant<'static>)>;

/// Whether systemd is the init system (sd_booted(3)).
pub fn is_booted() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Whether systemd manages the host that this process sees. A node in a network namespace of its own is a separate host that only shares the file system.
pub fn manages_this_host() -> bool {
    let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).ok();
    is_booted() && namespace("1").is_none_or(|init| Some(init) == namespace("self"))
}

/// Runs `systemctl` and returns its standard output.
pub fn systemctl(arguments: &[&str]) -> io::Result<String> {
    let failed = |cause: &str| io::Error::other(format!("systemctl {}: {}", arguments.join(" "), cause.trim()));
    let output =
        Command::new("systemctl").args(arguments).env_remove("NOTIFY_SOCKET").output().map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[derive(Clone, Debug)]
pub struct Systemd {
    /// `None`: the system bus.
    bus: Option<PathBuf>,
    timeout: Duration,
}

impl Default for Systemd {
    fn default() -> Self {
        Self { bus: None, timeout: bus::TIMEOUT }
    }
}

impl Systemd {
    /// The systemd on another bus than this host's.
    pub fn at(bus: impl Into<PathBuf>) -> Self {
        Self { bus: Some(bus.into()), ..Self::default() }
    }

    fn needs_systemctl(&self) -> bool {
        self.bus.is_none() && !system_bus().exists()
    }

    fn call(&self, action: &str, unit: &str, exchange: impl AsyncFnOnce(Proxy<'static>) -> zbus::Result<()>) -> io::Result<()> {
        let stream = bus::dial(&self.bus.clone().unwrap_or_else(system_bus));
        let exchange = async |connection| exchange(Proxy::new(&connection, SERVICE, PATH, MANAGER).await?).await;
        let result = stream.and_then(|stream| bus::run(stream, self.timeout, exchange));
        result.map_err(|error| io::Error::new(error.kind(), format!("failed to {action} systemd unit {unit}: {error}")))
    }

    /// Starts a slice, such as `kubepods-burstable.slice`, with its limits. A running one only gets the limits.
    pub fn start_slice(&self, unit: &str, limits: &Limits, version: Version) -> io::Result<()> {
        if self.needs_systemctl() {
            systemctl(&["start", unit])?;
            return self.set(unit, limits, version);
        }
        let mut properties: Properties =
            vec![("Description", format!("Kubernetes pods {unit}").into()), ("DefaultDependencies", false.into())];
        properties.extend(ACCOUNTING.map(|name| (name, true.into())));
        properties.extend(variants(limits, version));
        self.call("start", unit, async |manager| match start_transient(&manager, unit, properties).await {
            Err(error) if is_named(&error, ".UnitExists") => set_limits(&manager, unit, limits, version).await,
            result => result,
        })
    }

    /// Changes the limits of a slice until the next boot.
    pub fn set(&self, unit: &str, limits: &Limits, version: Version) -> io::Result<()> {
        if self.needs_systemctl() {
            let settings = assignments(limits, version);
            let arguments: Vec<&str> = ["set-property", "--runtime", unit].into_iter().chain(settings.iter().map(String::as_str)).collect();
            return systemctl(&arguments).map(drop);
        }
        self.call("update", unit, async |manager| set_limits(&manager, unit, limits, version).await)
    }

    /// Stops a slice and everything in it.
    pub fn stop(&self, unit: &str) -> io::Result<()> {
        if self.needs_systemctl() {
            systemctl(&["stop", unit])?;
            return systemctl(&["revert", "--no-reload", unit]).map(drop);
        }
        self.call("stop", unit, async |manager| match run_job(&manager, manager.call("StopUnit", &(unit, "replace"))).await {
            Err(error) if is_named(&error, ".NoSuchUnit") => Ok(()),
            result => result,
        })
    }

    /// Moves this process, and so its future children, to a new scope in `system.slice`.
    pub fn enter_scope(&self, unit: &str, description: &str, stop_timeout: Duration) -> io::Result<()> {
        let properties: Properties = vec![
            ("Description", description.to_owned().into()),
            ("PIDs", vec![std::process::id()].into()),
            // Also keeps all controllers enabled in the root cgroup, where pods need them.
            ("Delegate", true.into()),
            ("TasksMax", u64::MAX.into()),
            ("TimeoutStopUSec", u64::try_from(stop_timeout.as_micros()).unwrap_or(u64::MAX).into()),
            ("CollectMode", "inactive-or-failed".into()),
        ];
        self.call("start", unit, async |manager| start_transient(&manager, unit, properties).await)
    }
}

async fn start_transient(manager: &Proxy<'_>, unit: &str, properties: Properties) -> zbus::Result<()> {
    let auxiliary: Vec<(&str, Properties)> = Vec::new();
    run_job(manager, manager.call("StartTransientUnit", &(unit, "replace", properties, auxiliary))).await
}

async fn set_limits(manager: &Proxy<'_>, unit: &str, limits: &Limits, version: Version) -> zbus::Result<()> {
    manager.call("SetUnitProperties", &(unit, true, variants(limits, version))).await
}

/// Sends a call that enqueues a job, and waits for the job's result.
async fn run_job(manager: &Proxy<'_>, call: impl Future<Output = zbus::Result<OwnedObjectPath>>) -> zbus::Result<()> {
    let mut signals = manager.receive_signal("JobRemoved").await?;
    // Signals are read while the call is pending: a full queue would stall the connection, and the reply with it.
    let mut call = std::pin::pin!(call);
    let early: Vec<zbus::Message>;
    let job = {
        let mut pending = signals.by_ref().take_until(call.as_mut());
        early = pending.by_ref().collect().await;
        pending.take_result().ok_or_else(disconnected)??
    };
    let mut signals = futures::stream::iter(early).chain(signals);
    while let Some(signal) = signals.next().await {
        let (_id, path, _unit, result): (u32, OwnedObjectPath, String, String) = signal.body().deserialize()?;
        if path == job {
            return if result == "done" { Ok(()) } else { Err(zbus::Error::Failure(format!("job result is {result:?}"))) };
        }
    }
    Err(disconnected())
}

fn disconnected() -> zbus::Error {
    zbus::Error::Failure("the D-Bus connection was closed".into())
}

fn is_named(error: &zbus::Error, suffix: &str) -> bool {
    matches!(error, zbus::Error::MethodError(name, ..) if name.as_str().ends_with(suffix))
}

const ACCOUNTING: [&str; 3] = ["CPUAccounting", "MemoryAccounting", "TasksAccounting"];

fn variants(limits: &Limits, version: Version) -> Properties {
    properties(limits, version).into_iter().map(|(name, value)| (name, value.into())).collect()
}

/// The limits in the syntax of unit files.
fn assignments(limits: &Limits, version: Version) -> Vec<String> {
    let limits = properties(limits, version).into_iter().map(|property| match property {
        ("CPUQuotaPerSecUSec", u64::MAX) => "CPUQuota=".to_owned(),
        ("CPUQuotaPerSecUSec", quota) => format!("CPUQuota={}%", quota / 10_000),
        (name, u64::MAX) => format!("{name}=infinity"),
        (name, value) => format!("{name}={value}"),
    });
    limits.chain(ACCOUNTING.map(|name| format!("{name}=yes"))).collect()
}

/// The limits as systemd names them. It counts CPU time per second and takes whole percents; a little more than asked for lets the groups below have
/// theirs, as libcontainer does it.
fn properties(limits: &Limits, version: Version) -> Vec<(&'static str, u64)> {
    let number = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);
    let quota = |quota: i64| match u64::try_from(quota) {
        Ok(quota) => (quota * 1_000_000 / limits.cpu_period_us.max(1).unsigned_abs()).next_multiple_of(10_000),
        Err(_) => u64::MAX,
    };
    let mut out = Vec::new();
    match version {
        Version::V1 => {
            out.extend(limits.cpu_shares.map(|shares| ("CPUShares", number(shares))));
            out.extend(limits.memory_bytes.map(|bytes| ("MemoryLimit", number(bytes))));
        }
        Version::V2 => {
            out.extend(limits.cpu_shares.map(|shares| ("CPUWeight", weight(shares))));
            out.extend(limits.memory_bytes.map(|bytes| ("MemoryMax", number(bytes))));
            out.extend(limits.memory_min.map(|bytes| ("MemoryMin", number(bytes))));
            out.extend(limits.memory_low.map(|bytes| ("MemoryLow", number(bytes))));
            out.extend(limits.memory_high.map(|bytes| ("MemoryHigh", number(bytes))));
        }
    }
    out.extend(limits.cpu_quota_us.map(|microseconds| ("CPUQuotaPerSecUSec", quota(microseconds))));
    out.extend(limits.pids.map(|count| ("TasksMax", number(count))));
    out
}

#[cfg(test)]
mod tests;
