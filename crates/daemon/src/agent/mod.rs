//! The daemon's side of `steps::agent`. Whoever reaches it may read its state, but only a signed order makes it write or run anything.

pub mod server;
#[cfg(test)]
mod tests;
mod upload;

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http::StatusCode;
use kubelet::node::info::architecture;
use kubelet::server::images::ImageReceiver;
use node_runtime::image::share;
use node_state::{Installation, layout};
use parking_lot::Mutex;
use serde_json::{Value, json};
use steps::agent::{Binary, Info, Order, OrderError, PREFIX};
use steps::{binary, preflight};

use self::upload::Upload;
use crate::supervisor::{Exit, Supervisor};

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("404 page not found")]
    UnknownPath,
    #[error("this node has opted out with remote-upgrade=false")]
    OptedOut,
    #[error("a command or an upgrade is changing this node")]
    Busy,
    #[error("unknown or superseded upload")]
    UnknownUpload,
}

pub struct Agent {
    node: Arc<Installation>,
    supervisor: Supervisor,
    ca_bundle: String,
    sha256: OnceLock<std::io::Result<String>>,
    nonce: Mutex<String>,
    upload: Mutex<Option<Upload>>,
    is_installing: AtomicBool,
}

fn new_nonce() -> String {
    format!("{:032x}", rand::random::<u128>())
}

impl Agent {
    pub fn new(node: Arc<Installation>, supervisor: Supervisor) -> Result<Arc<Self>> {
        let ca_bundle = steps::ca_rotation::fingerprint(&pki::files::read_required(&node.layout.pki().join("ca.crt"))?)?;
        let (sha256, upload, is_installing) = Default::default();
        Ok(Arc::new(Self { node, supervisor, ca_bundle, sha256, nonce: new_nonce().into(), upload, is_installing }))
    }

    /// `path`: what follows the prefix.
    async fn handle(self: Arc<Self>, path: String, body: Bytes) -> (StatusCode, String) {
        match tokio::task::spawn_blocking(move || self.respond(&path, &body)).await.map_err(anyhow::Error::from).flatten() {
            Ok(response) => (StatusCode::OK, response.to_string()),
            Err(error) if matches!(error.downcast_ref(), Some(Refusal::UnknownPath)) => (StatusCode::NOT_FOUND, error.to_string()),
            Err(error) if error.is::<OrderError>() => (StatusCode::FORBIDDEN, error.to_string()),
            Err(error) => (StatusCode::CONFLICT, format!("{error:#}")),
        }
    }

    fn respond(self: &Arc<Self>, path: &str, body: &[u8]) -> Result<Value> {
        let take = |id: &str| self.upload.lock().take_if(|upload| id.parse() == Ok(upload.id)).ok_or(Refusal::UnknownUpload);
        match path.split('/').collect::<Vec<_>>()[..] {
            ["info"] => return Ok(json!(self.info())),
            ["binary"] => return Ok(json!(self.binary()?)),
            ["uploads"] => return Ok(json!(self.begin(&String::from_utf8_lossy(body))?)),
            ["check"] => self.check(&String::from_utf8_lossy(body))?,
            ["refresh"] => self.supervisor.refresh().notify_one(),
            ["uploads", id] => {
                self.upload.lock().as_mut().filter(|upload| id.parse() == Ok(upload.id)).ok_or(Refusal::UnknownUpload)?.append(body)?
            }
            ["uploads", id, "install"] => {
                // No other order may replace the file between its verification and its use.
                let _orders = self.nonce.lock();
                self.install(take(id)?.finish()?);
            }
            _ => return Err(Refusal::UnknownPath.into()),
        }
        Ok(Value::Null)
    }

    fn check(&self, version: &str) -> Result<()> {
        let pending = self.supervisor.report().borrow().pending.join(", ");
        ensure!(pending.is_empty() || self.node.is_witness(), "it has not applied the cluster's {pending} yet. Run `oxikube up` there");
        steps::cluster_version::check(&self.node, version.parse()?)
    }

    fn is_busy(&self) -> bool {
        self.is_installing.load(Ordering::SeqCst) || self.node.layout.is_locked()
    }

    fn info(&self) -> Info {
        let problem = self.supervisor.report().borrow().problem();
        Info { kubernetes_version: self.node.release().to_string(), problem, is_busy: self.is_busy(), ca_bundle: self.ca_bundle.clone() }
    }

    fn binary(&self) -> Result<Binary> {
        let sha256 = self.sha256.get_or_init(|| binary::sha256(std::fs::File::open(binary::OWN)?));
        Ok(Binary {
            sha256: sha256.as_ref().map_err(|error| anyhow::anyhow!("reading the binary: {error}"))?.clone(),
            architecture: architecture().into(),
            has_opted_out: !self.node.config.remote_upgrade,
            obstacle: is_replaceable(&self.node.layout.data).err().map(|error| format!("{error:#}")),
            nonce: self.nonce.lock().clone(),
            failure: pki::files::read(&self.node.layout.upgrade_failure_file())?,
        })
    }

    fn begin(&self, signed: &str) -> Result<u64> {
        let mut nonce = self.nonce.lock();
        let order = Order::verify(signed, &self.node, &nonce)?;
        ensure!(self.node.config.remote_upgrade, Refusal::OptedOut);
        ensure!(!self.is_busy(), Refusal::Busy);
        *nonce = new_nonce();
        layout::remove(&self.node.layout.upgrade_failure_file())?;
        let mut upload = self.upload.lock();
        *upload = None;
        Ok(upload.insert(Upload::create(&self.node.layout, order)?).id)
    }

    fn install(self: &Arc<Self>, order: Order) {
        tracing::warn!(sha256 = order.sha256, "installing a binary on the order of a control plane");
        self.is_installing.store(true, Ordering::SeqCst);
        let this = self.clone();
        tokio::task::spawn_blocking(move || {
            let Err(error) = this.run_installer(&order) else { return this.supervisor.exit(Exit::Upgrade) };
            let text = format!("nothing was changed: {error:#}");
            let recorded = layout::write_private(&this.node.layout.upgrade_failure_file(), text.as_bytes());
            tracing::error!(?recorded, "the upgrade failed; {text}");
            this.is_installing.store(false, Ordering::SeqCst);
        });
    }

    /// A separate process, because it leaves one behind that must outlive this daemon and its systemd unit.
    fn run_installer(&self, order: &Order) -> Result<()> {
        let mut command = Command::new(binary::OWN);
        command.arg0("oxikube").args(["upgrade-node", "install", &order.timeout_seconds.to_string()]).args(self.node.layout.flags());
        let output = command.env_remove("NOTIFY_SOCKET").output().context("starting the installer")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("Error: "));
        Ok(())
    }
}

fn is_replaceable(data: &std::path::Path) -> Result<()> {
    let is_noexec = rustix::fs::statvfs(data)?.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC);
    ensure!(!is_noexec, "{} is mounted noexec, so a new binary cannot be checked there. Upgrade this node by hand", data.display());
    ensure!(std::process::id() != 1, "the daemon is a container's first process. Replace the container's image instead");
    preflight::writable(&binary::installed_binary()?)
}

/// What the daemon adds to the kubelet's API.
pub struct KubeletRoutes {
    pub agent: Arc<Agent>,
    pub images: share::Receiver,
}

impl std::fmt::Debug for KubeletRoutes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.images.fmt(formatter)
    }
}

impl ImageReceiver for KubeletRoutes {
    fn handle<'a>(&'a self, path: &'a [&'a str], body: Bytes) -> base::Boxed<'a, (StatusCode, String)> {
        match path {
            [PREFIX, rest @ ..] => Box::pin(self.agent.clone().handle(rest.join("/"), body)),
            _ => self.images.handle(path, body),
        }
    }
}
