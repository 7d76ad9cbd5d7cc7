//! A host for one cluster: network and mount namespaces of its own with an uplink to this machine. Everything in it ends with it.

use std::ffi::OsString;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, bail};
use namespaces::{Isolation, Namespaces};

use crate::clock;
use crate::lan::Lans;

/// What the hosts' commands have as PATH, where a test run wants other programs than this machine's.
static PATH: OnceLock<OsString> = OnceLock::new();

/// The programs in `folder` come before all others on every host that is made from now on.
pub fn prefer_programs(folder: &Path) -> Result<()> {
    let present = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(folder.to_owned()).chain(std::env::split_paths(&present))).context("a PATH")?;
    PATH.set(path).map_err(|_| anyhow!("the programs are chosen already"))
}

/// Namespaces held open by a sleeping process, an interface `eth0` with a default route, and a folder for files.
pub struct TestHost {
    name: String,
    namespaces: Namespaces,
    folder: tempfile::TempDir,
    address: String,
}

impl TestHost {
    /// `name` is short (up to 5 letters); interfaces are called `oxi-NAME` with digits of this process. `slot` (0 to 63) keeps the addresses of several hosts
    /// of a process apart, the process's number those of several processes.
    pub fn new(name: &str, slot: u8) -> Result<Self> {
        let (process, subnet) = (std::process::id(), u32::from(slot) * 4);
        let prefix = format!("198.18.{}", process % 250);
        let host = Self::unwired(name, format!("{prefix}.{}", subnet + 2))?;
        host.wire(&format!("{prefix}.{}", subnet + 1))?;
        Ok(host)
    }

    /// One of several that reach one another, and nothing else. `number` (1 to 200) is the last part of its address.
    pub fn on_lan(name: &str, lans: &Lans, lan: u8, number: u8) -> Result<Self> {
        let host = Self::unwired(name, Lans::address(lan, number))?;
        lans.plug(host.namespaces.handle(), lan, number)?;
        host.configure(24, &Lans::gateway(lan))?;
        run(host.command("ip").args(["address", "add", &format!("{}/64", Lans::address_v6(lan, number)), "dev", "eth0", "nodad"]))?;
        run(host.command("ip").args(["-6", "route", "add", "default", "via", &Lans::gateway_v6(lan)]))?;
        Ok(host)
    }

    fn unwired(name: &str, address: String) -> Result<Self> {
        if !rustix::process::geteuid().is_root() {
            bail!("tests with real containers need root: they make network namespaces and mounts");
        }
        let folder = tempfile::Builder::new().prefix(&format!("oxi-{name}-")).tempdir().context("making a folder for the test host")?;
        let namespaces = Namespaces::new(Isolation::NetworkAndMounts)?;
        let name = format!("{name}{}", std::process::id() % 10_000);
        let host = Self { name, namespaces, folder, address };
        host.hide_namespaces()?;
        Ok(host)
    }

    /// The runtime mounts pods' namespaces on files in /run/netns: a folder of this host's own, or the files would outlive the mounts.
    fn hide_namespaces(&self) -> Result<()> {
        run(self.command("mkdir").args(["-p", "/run/netns"]))?;
        run(self.command("mount").args(["-t", "tmpfs", "netns", "/run/netns"]))
    }

    fn wire(&self, gateway: &str) -> Result<()> {
        let link = self.link();
        let pid = self.namespaces.handle().pid.to_string();
        let peer = format!("{link}p");
        run(Command::new("ip").args(["link", "add", &link, "type", "veth", "peer", "name", &peer]))?;
        run(Command::new("ip").args(["link", "set", &peer, "netns", &pid, "name", "eth0"]))?;
        run(Command::new("ip").args(["address", "add", &format!("{gateway}/30"), "dev", &link]))?;
        run(Command::new("ip").args(["link", "set", &link, "up"]))?;
        self.configure(30, gateway)
    }

    fn configure(&self, prefix: u8, gateway: &str) -> Result<()> {
        Ok(self.namespaces.handle().configure(format!("{}/{prefix}", self.address).parse()?, gateway.parse()?)?)
    }

    /// What a reboot leaves: the files but those in `run`, and none of the processes, mounts, interfaces and rules. The host comes up again at `address`.
    pub fn reboot(&mut self, run: &Path, prefix: u8, gateway: &str, address: &str) -> Result<()> {
        self.namespaces.kill_processes(self.folder.path())?;
        let forget = "findmnt -rno TARGET | grep -e \"^$0/\" -e ^/run/netns/ | sort -r | xargs -r -n1 umount -l; rm -rf \"$1\" /run/netns/*; nft flush ruleset; \
                      for link in $(ip -o link | sed 's/^[0-9]*: \\([^:@]*\\).*/\\1/' | grep -vx -e lo -e eth0); do ip link delete $link 2>/dev/null; done; \
                      ip -4 address flush dev eth0; ip route flush proto 79; ip -6 route flush proto 79; true";
        self::run(self.command("sh").args(["-c", forget]).arg(self.folder.path()).arg(run))?;
        self.address = address.to_owned();
        self.configure(prefix, gateway)
    }

    /// Signals every process of the host, including its containers.
    pub fn signal(&self, signal: rustix::process::Signal) {
        self.namespaces.signal_processes(self.folder.path(), signal);
    }

    /// Kills every process. In cgroup v1, a frozen one dies only when it is thawed.
    pub fn power_off(&self) -> Result<()> {
        self.signal(rustix::process::Signal::KILL);
        let thaw = r#"find "/sys/fs/cgroup/freezer/$0"* -name freezer.state | while read -r file; do echo THAWED >"$file"; done; true"#;
        run(Command::new("sh").args(["-c", thaw, &self.cgroup_prefix()]))
    }

    /// A node names its cgroup after its data directory.
    fn cgroup_prefix(&self) -> String {
        format!("oxikube{}-", self.folder.path().display()).replace('/', "-")
    }

    fn link(&self) -> String {
        format!("oxi-{}", self.name)
    }

    /// A command that runs on this host.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = self.namespaces.handle().command(program);
        // `sudo make test` must not change the commands that oxikube prints.
        command.env_remove("SUDO_UID");
        if let Some(path) = PATH.get() {
            command.env("PATH", path);
        }
        if clock::exists(self.folder()) {
            command.envs(clock::environment(self.folder()));
        }
        command
    }

    /// Shifts the wall clock of every oxikube process that was started after the first call. Running ones see the jump at once.
    pub fn set_clock_offset(&self, seconds: i64) -> Result<()> {
        clock::set_offset(self.folder(), seconds)
    }

    /// Copies the `data` and `config` directories of `original`, without images and pods. Paths in text files and links are rewritten, because
    /// each test host has its own directory; a [`crate::machine::Machine`] gives an exact clone. Stop a control plane first.
    pub fn clone_disk_from(&self, original: &Self) -> Result<()> {
        let script = r#"set -eo pipefail; cd "$1"
            tar -cS -C "$0" --exclude={data/containerd,data/former,data/kubelet/pods,'data/*.log'} data config | tar -xp
            grep -rlIZF --exclude-dir={store,etcd} "$0" data config | xargs -0 sed -i "s|$0|$1|g"
            for link in $(find data config -lname "$0/*"); do target=$(readlink "$link"); ln -sfn "$1${target#"$0"}" "$link"; done"#;
        run(Command::new("bash").args(["-c", script]).args([original.folder(), self.folder()]))
    }

    /// Takes a port of the host.
    pub fn listen(&self, port: u16) -> Result<TcpListener> {
        self.enter(|| TcpListener::bind(("0.0.0.0", port)).with_context(|| format!("taking port {port}")))
    }

    /// Runs `work` in the host's network namespace. Sockets that it opens stay there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.namespaces.handle().enter_network(work)?
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The address of `eth0`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for TestHost {
    fn drop(&mut self) {
        let cgroups = self.cgroup_prefix();
        if let Err(error) = self.namespaces.kill_processes(self.folder.path()).and_then(|()| namespaces::remove_cgroups(&cgroups)) {
            eprintln!("{}: {error}", self.name);
        }
        // A cluster that was not taken down leaves the link that leads to its kubelet.
        let kubelet = Path::new("/var/lib/kubelet");
        if std::fs::read_link(kubelet).is_ok_and(|target| target.starts_with(self.folder.path()))
            && let Err(error) = std::fs::remove_file(kubelet)
        {
            eprintln!("{}: {}: {error}", self.name, kubelet.display());
        }
        // The kernel destroys a namespace asynchronously, and the next host may reuse the name.
        let link = self.link();
        if Path::new("/sys/class/net").join(&link).exists()
            && let Err(error) = run(Command::new("ip").args(["link", "delete", &link]))
        {
            eprintln!("{}: {error:#}", self.name);
        }
    }
}

/// Runs to the end; an error carries what it printed.
pub fn run(command: &mut Command) -> Result<()> {
    output(command).map(|_| ())
}

/// Succeeds if `result` is an error that contains `words`.
pub fn fails_with(result: Result<String>, words: &str) -> Result<()> {
    match result {
        Err(error) if error.root_cause().to_string().contains(words) => Ok(()),
        Err(error) => Err(error.context(format!("expected an error with {words:?}"))),
        Ok(text) => bail!("expected an error with {words:?}, but it succeeded: {text}"),
    }
}

/// Runs to the end and returns standard output; an error carries what it printed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    if !output.status.success() {
        bail!(
            "{command:?} failed ({}):\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
