//! Runs the operator's commands, and interrupts some.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Child;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::Rng;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;
use testkit::wait;

use crate::invariants::Invariant;
use crate::model::{DATA, LOG, World};

/// Longer than any timeout of oxikube's own.
const HUNG: Duration = Duration::from_secs(420);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub struct Outcome {
    pub succeeded: bool,
    /// Standard output and standard error.
    pub text: String,
    line: String,
}

impl Outcome {
    /// For a command that the manual says will work.
    pub fn required(self) -> Result<String> {
        let error = self.text.rsplit("Error: ").next().unwrap_or_default().trim().replace('\n', " ");
        ensure!(self.succeeded, "{}: `{}` failed: {error}", Invariant::Recoverable, self.line);
        Ok(self.text)
    }
}

#[derive(Clone, Copy, Debug)]
enum Interruption {
    CtrlC,
    Kill,
    PowerCut,
}

struct Running {
    child: Child,
    output: NamedTempFile,
}

impl Running {
    /// `None` if it is still running when `should_stop` returns true.
    fn wait(&mut self, mut should_stop: impl FnMut() -> bool) -> Result<Option<bool>> {
        let started = wait::now();
        while !should_stop() {
            crate::cancel::check()?;
            if let Some(status) = self.child.try_wait()? {
                return Ok(Some(status.success()));
            }
            if started.elapsed() > HUNG {
                bail!("{}: the command hangs after: {}", Invariant::Recoverable, fs::read_to_string(&self.output)?);
            }
            sleep(POLL_INTERVAL.max(started.elapsed() / 50));
        }
        Ok(None)
    }

    fn signal(&mut self, signal: Signal) -> Result<()> {
        let group = Pid::from_child(&self.child);
        kill_process_group(group, signal)?;
        self.child.wait()?;
        // That was nsenter; the command may still be cleaning up.
        wait::until(HUNG, "the interrupted command exits", || rustix::process::test_kill_process_group(group).err().context("it runs"))
            .map(drop)
    }
}

impl World<'_> {
    fn spawn(&mut self, host: usize, line: &str) -> Result<Running> {
        self.power_on(host)?;
        self.trace.note(format!("{}# {line}", self.hosts[host].label));
        let (mut command, output) = (self.hosts[host].machine.shell(line)?, NamedTempFile::new()?);
        let child = command.stdout(output.as_file().try_clone()?).stderr(output.as_file().try_clone()?).process_group(0).spawn()?;
        Ok(Running { child, output })
    }

    fn finish(&self, running: &Running, line: &str, succeeded: bool) -> Result<Outcome> {
        let text = fs::read_to_string(&running.output)?;
        self.trace.quote(&text);
        self.check_hosts()?;
        Ok(Outcome { succeeded, text, line: line.split(" --token").next().unwrap_or(line).to_owned() })
    }

    /// Runs a shell command line, powering the machine on if necessary.
    pub fn attempt(&mut self, host: usize, line: &str) -> Result<Outcome> {
        let mut running = self.spawn(host, line)?;
        let succeeded = running.wait(|| false)? == Some(true);
        self.finish(&running, line, succeeded)
    }

    pub fn run(&mut self, host: usize, line: &str) -> Result<String> {
        self.attempt(host, line)?.required()
    }

    /// Runs a command, and with a chance of `percent` interrupts it. `None` if that happened; the machine may then be off.
    ///
    /// The moment is measured in the command's progress, as changes to its output and directories, so that it depends little on the machine's speed.
    pub fn interruptible(&mut self, host: usize, line: &str, percent: u32) -> Result<Option<Outcome>> {
        if !self.chance(percent) {
            return self.attempt(host, line).map(Some);
        }
        let how = self.choose(&[Interruption::CtrlC, Interruption::Kill, Interruption::PowerCut])?;
        let mut changes_left = self.rng.random_range(1..=7);
        let mut running = self.spawn(host, line)?;
        let watched = [self.hosts[host].machine.path(DATA), self.hosts[host].machine.path("/etc/kubernetes"), running.output.path().into()];
        let progress = || watched.each_ref().map(|path| path.metadata().and_then(|metadata| metadata.modified()).ok());
        let mut last = progress();
        let status = running.wait(|| {
            changes_left -= u32::from(std::mem::replace(&mut last, progress()) != last);
            changes_left == 0
        })?;
        if let Some(succeeded) = status {
            return self.finish(&running, line, succeeded).map(Some);
        }
        match how {
            Interruption::CtrlC => running.signal(Signal::INT)?,
            Interruption::Kill => running.signal(Signal::KILL)?,
            Interruption::PowerCut => {
                self.power_off(host)?;
                running.child.wait()?;
            }
        }
        self.finish(&running, line, false)?;
        self.note(host, &format!("interrupted: {how:?}"));
        Ok(None)
    }

    /// Runs a command that must succeed, sometimes after an interrupted attempt.
    pub fn run_carelessly(&mut self, host: usize, line: &str) -> Result<String> {
        self.interruptible(host, line, 30)?.map_or_else(|| self.run(host, line), Outcome::required)
    }

    /// Runs a command that starts a node, and checks its claim that the node is ready.
    pub fn start_with(&mut self, host: usize, line: &str) -> Result<()> {
        self.run_carelessly(host, line)?;
        self.reported_ready(host)
    }

    /// Starts the daemon as a service manager does, without waiting for it.
    pub fn boot(&mut self, host: usize) -> Result<()> {
        self.run(host, &format!("setsid -f oxikube up --foreground >>{LOG} 2>&1")).map(drop)
    }

    /// Boots a node unless it is running, and waits for it.
    pub fn ensure_booted(&mut self, host: usize) -> Result<()> {
        if self.hosts[host].is_running {
            return Ok(());
        }
        self.boot(host)?;
        self.wait_until_healthy(host)
    }

    /// Waits until `oxikube status` succeeds, and checks that claim.
    pub fn wait_until_healthy(&mut self, host: usize) -> Result<()> {
        self.hosts[host].is_running = true;
        let what = format!("{}: {} becomes healthy", Invariant::Recoverable, self.hosts[host].label);
        self.eventually(&what, || self.node_works(host))?;
        // A control plane also reports the nodes that are down.
        if self.has(|other| other.is_node() && !other.is_running) {
            return Ok(());
        }
        wait::until(self.options.timeout, &what, || self.run(host, "oxikube status"))?;
        self.reported_ready(host)
    }
}
