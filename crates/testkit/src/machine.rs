//! A test host with its own root file system, processes, cgroups and clock. Unlike on a [`crate::TestHost`], oxikube runs in its default
//! directories, so a disk can be cloned as it is, and a mistyped path cannot reach the real machine's files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use namespaces::{Isolation, Namespaces};

use crate::clock;
use crate::host::run;
use crate::lan::Lans;

/// Where a machine mounts the directory that it shares with others, as it would a file server.
pub const SHARED: &str = "/mnt/shared";
const BINARY: &str = "/opt/bin/oxikube";
const PATH: &str = "/opt/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin";

pub struct Machine {
    number: u8,
    shared: PathBuf,
    /// `None` while the power is off.
    namespaces: Option<Namespaces>,
    disk: tempfile::TempDir,
}

impl Machine {
    /// A new installation, powered off. `number` is the last part of its address on LAN 0.
    pub fn new(hostname: &str, number: u8, shared: &Path) -> Result<Self> {
        let disk = tempfile::Builder::new().prefix("oxi-machine-").tempdir()?;
        let machine = Self { number, shared: shared.to_owned(), namespaces: None, disk };
        machine.write("/etc/hostname", hostname)?;
        machine.write("/etc/hosts", "127.0.0.1 localhost\n")?;
        machine.write("/etc/resolv.conf", &format!("nameserver {}\n", Lans::gateway(0)))?;
        machine.write("/etc/passwd", "root:x:0:0::/root:/bin/sh\n")?;
        machine.write("/etc/group", "root:x:0:\n")?;
        machine.write("/etc/protocols", "icmp 1\ntcp 6\nudp 17\nipv6-icmp 58\nsctp 132\n")?;
        machine.reset_machine_id()?;
        fs::create_dir_all(machine.path("/opt/bin"))?;
        machine.set_clock_offset(0)?;
        Ok(machine)
    }

    pub fn reset_machine_id(&self) -> Result<()> {
        self.write("/etc/machine-id", &fs::read_to_string("/proc/sys/kernel/random/uuid")?.replace('-', ""))
    }

    /// Replaces `oxikube` on the machine's PATH. This is cheap if `binary` is on the file system of the temporary directory.
    pub fn install(&self, binary: &Path) -> Result<()> {
        let target = self.path(BINARY);
        if target.exists() {
            fs::remove_file(&target)?;
        }
        Ok(fs::hard_link(binary, &target).or_else(|_| fs::copy(binary, &target).map(drop))?)
    }

    /// Does nothing if it is on. Starts no daemon.
    pub fn power_on(&mut self, lans: &Lans) -> Result<()> {
        if self.is_on() {
            return Ok(());
        }
        let (disk, shared) = (self.disk.path().to_string_lossy(), self.shared.to_string_lossy());
        let init = ["sh", "-c", include_str!("machine.sh"), "init", &disk, &shared, &self.cgroup()];
        let namespaces = Namespaces::with_holder(Isolation::Full, init)?;
        lans.plug(namespaces.handle(), 0, self.number)?;
        namespaces.handle().configure(format!("{}/24", self.address()).parse()?, Lans::gateway(0).parse()?)?;
        self.namespaces = Some(namespaces);
        Ok(())
    }

    /// Kills all processes at once. Unlike in a real power cut, unsynced writes survive.
    pub fn power_off(&mut self) -> Result<()> {
        if self.namespaces.take().is_some() {
            namespaces::remove_cgroups(&self.cgroup())?;
        }
        Ok(())
    }

    pub fn is_on(&self) -> bool {
        self.namespaces.is_some()
    }

    /// Copies `original`'s disk over this new one, with the hostname and the machine ID. The binary for `oxikube rollback` is left out for its size.
    pub fn clone_disk_from(&self, original: &Self) -> Result<()> {
        ensure!(!self.is_on() && !original.is_on(), "both machines must be powered off");
        let copy = r#"tar -cS -C "$0" --exclude ./opt --exclude former . | tar -xp -C "$1""#;
        run(Command::new("bash").args(["-o", "pipefail", "-c", copy]).args([original.disk.path(), self.disk.path()]))?;
        self.install(&original.path(BINARY))
    }

    /// Running processes see the jump at once. The offset survives a power cycle.
    pub fn set_clock_offset(&self, seconds: i64) -> Result<()> {
        clock::set_offset(&self.path("/opt"), seconds)
    }

    /// A shell command line that runs as root on the machine.
    pub fn shell(&self, line: &str) -> Result<Command> {
        let mut command = self.namespaces.as_ref().context("the machine is powered off")?.handle().command("env");
        command.env_clear().envs([("PATH", PATH), ("HOME", "/root")]);
        command.args(clock::environment(Path::new("/opt")).map(|(name, value)| format!("{name}={}", value.display())));
        command.args(["sh", "-c", line]);
        Ok(command)
    }

    /// Where this process finds a path of the machine's disk.
    pub fn path(&self, path: &str) -> PathBuf {
        self.disk.path().join(path.trim_start_matches('/'))
    }

    /// Writes in place, as an editor does, and creates missing directories.
    pub fn write(&self, path: &str, text: &str) -> Result<()> {
        let path = self.path(path);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    }

    /// The lowest ID, on the machine, of a process with this argument.
    pub fn find_process(&self, argument: &str) -> Option<u32> {
        let processes = fs::read_dir(self.namespaces.as_ref()?.handle().root().join("proc")).ok()?.flatten();
        let matching = processes.filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            fs::read_to_string(entry.path().join("cmdline")).ok()?.split('\0').any(|word| word == argument).then_some(pid)
        });
        matching.min()
    }

    pub fn address(&self) -> String {
        Lans::address(0, self.number)
    }

    fn cgroup(&self) -> String {
        self.disk.path().file_name().unwrap_or_default().to_string_lossy().into_owned()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.power_off() {
            eprintln!("machine {}: {error:#}", self.number);
        }
    }
}
