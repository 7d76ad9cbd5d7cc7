//! This program as a plugin of a node: `e2e plugin FOLDER KUBELET` serves a CSI driver whose volumes are folders in FOLDER, a device
//! plugin, and a driver of devices for claims, to the kubelet with the root folder KUBELET.

mod claims;
mod devices;
mod driver;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

use anyhow::{Context, Result};
use testkit::Cluster;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;

pub const COMMAND: &str = "plugin";
pub const DRIVER: &str = "csi.e2e.example.com";
pub const RESOURCE: &str = "e2e.example.com/gpu";
pub const DEVICES: &str = "dra.e2e.example.com";
/// A second registration socket of the DRA driver, as during a rolling update.
pub const OLD_INSTANCE: &str = "dra-old-reg.sock";

/// Serves until it is stopped.
pub fn serve() -> ExitCode {
    let served = || -> Result<()> {
        let mut arguments = std::env::args().skip(2).map(PathBuf::from);
        let (folder, kubelet) = (arguments.next().context("which folder?")?, arguments.next().context("which kubelet?")?);
        let all =
            async { tokio::try_join!(driver::run(&folder, &kubelet), devices::run(&kubelet), claims::run(&folder, &kubelet)).map(drop) };
        tokio::runtime::Runtime::new()?.block_on(all)
    };
    match served() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// A new socket, whoever had its path before.
fn listen(path: &Path) -> Result<UnixListenerStream> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    if path.exists() {
        std::fs::remove_file(path)?;
    }
    Ok(UnixListenerStream::new(UnixListener::bind(path).with_context(|| path.display().to_string())?))
}

/// Fails a call that has done its work, while the file `timeout-CALL` exists.
fn inject_timeout(folder: &Path, call: &str) -> Result<(), tonic::Status> {
    if folder.join(format!("timeout-{call}")).exists() { Err(tonic::Status::deadline_exceeded("injected by the test")) } else { Ok(()) }
}

fn server() -> Server {
    Server::builder()
}

/// The plugin's process on the cluster's host, and the folder where it registers; it ends with this value.
pub struct Plugin(Child, PathBuf);

impl Plugin {
    pub fn start(cluster: &Cluster) -> Result<Self> {
        let program = std::env::current_exe().context("the path of this program")?;
        let mut command: Command = cluster.host.command(program);
        let kubelet = cluster.host.path("data").join("kubelet");
        command.arg(COMMAND).arg(folder(cluster)).arg(&kubelet);
        let process = command.stdout(Stdio::null()).spawn().context("starting the plugin")?;
        Ok(Self(process, kubelet.join("plugins_registry")))
    }
}

/// What the plugin keeps: a folder per volume, and `calls`.
pub fn folder(cluster: &Cluster) -> PathBuf {
    cluster.host.path("plugin")
}

impl Drop for Plugin {
    fn drop(&mut self) {
        let ended = self.0.kill().and_then(|()| self.0.wait());
        if let Err(error) = ended {
            eprintln!("the plugin does not end: {error}");
        }
        // As registrars do when they end: by this the kubelet knows that the plugin has left.
        if let Err(error) = std::fs::remove_dir_all(&self.1) {
            eprintln!("{}: {error}", self.1.display());
        }
    }
}
