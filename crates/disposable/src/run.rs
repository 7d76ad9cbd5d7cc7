//! `oxikube cluster run`: a cluster that lives as long as one command.

#![allow(unsafe_code, reason = "pre_exec")]

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;

use anyhow::Result;
use rustix::fs::Mode;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};

use crate::cluster::Cluster;
use crate::create::Attached;
use crate::progress::report;
use crate::spec::Spec;

const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

// Exit codes as in a shell.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;
const SIGNALED: i32 = 128;

/// Returns the command's exit code; `umask` is the one that it runs with. Must run on the main thread, whose exit kills the command.
pub async fn run(spec: Spec, program: &OsStr, arguments: &[OsString], umask: Mode) -> Result<i32> {
    let mut signals = Signals::new()?;
    let mut attached = Attached::spawn(&format!("run-{:08x}", rand::random::<u32>()).parse()?, spec, None).await?;
    let outcome = tokio::select! {
        signal = signals.next() => Ok(SIGNALED + signal.as_raw()),
        ready = attached.ready() => match ready.and_then(|()| command(&attached.cluster, program, umask)) {
            Ok(mut command) => execute(command.args(arguments), &mut signals, &mut attached).await,
            Err(error) => Err(error),
        },
    };
    attached.delete().await;
    outcome
}

fn command(cluster: &Cluster, program: &OsStr, umask: Mode) -> Result<Command> {
    let mut command = Command::new(program);
    command.env("KUBECONFIG", cluster.kubeconfig()).env("OXIKUBE_CLUSTER", cluster.name.to_string());
    // Last, so that the host's own kubectl takes precedence.
    let (tools, mut path) = (cluster.directory.join("bin"), std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into()));
    crate::tools::link(&tools, &["kubectl", "oxikube"])?;
    path.extend([OsStr::new(":"), tools.as_os_str()]);
    command.env("PATH", path);
    // SAFETY: umask and prctl are async-signal-safe.
    unsafe {
        command.pre_exec(move || {
            rustix::process::umask(umask);
            rustix::thread::disable_transparent_huge_pages(false)?;
            Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?)
        });
    }
    Ok(command)
}

async fn execute(command: &mut Command, signals: &mut Signals, attached: &mut Attached) -> Result<i32> {
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            report(&format!("Error: cannot run {}: {error}", command.as_std().get_program().display()));
            return Ok(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE });
        }
    };
    let mut is_running = true;
    let status = loop {
        let signal = tokio::select! {
            status = child.wait() => break status?,
            signal = signals.next() => signal,
            status = attached.exited(), if is_running => {
                report(&format!("Warning: the cluster has exited before the command ({})", status?));
                is_running = false;
                continue;
            }
        };
        // The terminal sends Ctrl-C to the command too, and test runners skip their cleanup on a second one.
        let is_delivered = signal == Signal::INT && is_in_foreground();
        if let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).filter(|_| !is_delivered) {
            kill_process(pid, signal)?;
        }
    };
    Ok(status.code().unwrap_or_else(|| SIGNALED + status.signal().unwrap_or_default()))
}

fn is_in_foreground() -> bool {
    std::fs::File::open("/dev/tty").is_ok_and(|terminal| rustix::termios::tcgetpgrp(terminal) == Ok(rustix::process::getpgrp()))
}

/// Any other fatal signal kills this process, and the supervisor cleans up. SIGHUP is left alone for `nohup`.
struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self { interrupt: unix::signal(SignalKind::interrupt())?, terminate: unix::signal(SignalKind::terminate())? })
    }

    async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}
