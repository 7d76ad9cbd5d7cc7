//! Finds plugins by their sockets in the folder `plugins_registry`, takes them in and tells them so (pkg/kubelet/pluginmanager).

use std::collections::{HashMap, HashSet};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plugins::registration::registration_client::RegistrationClient;
use plugins::registration::{InfoRequest, PluginInfo, RegistrationStatus};
use tokio::time::Instant;

use crate::context::Context;
use crate::csi::driver;
use crate::devices;
use crate::run_blocking;
use crate::runtime::cri::{RpcError, channel};

/// The folder is listed so often.
const POLL: Duration = Duration::from_secs(1);
/// Waits after failures grow between these (upstream's exponential backoff).
const RETRY: Duration = Duration::from_millis(500);
const MAX_RETRY: Duration = Duration::from_secs(122);
const TIMEOUT: Duration = Duration::from_secs(10);

/// A socket, and which one it is: a plugin that starts anew has a new file under the same name.
type Socket = (PathBuf, u64, i64);

enum Known {
    Registered { kind: String, name: String },
    Failed { again: Instant, delay: Duration },
}

impl Known {
    fn csi_driver(&self) -> Option<&str> {
        match self {
            Self::Registered { kind, name } if kind == "CSIPlugin" => Some(name),
            _ => None,
        }
    }
}

/// Runs until the process stops.
pub async fn run(context: Arc<Context>) {
    let folder = context.settings.root_dir.join("plugins_registry");
    let mut ticks = tokio::time::interval(POLL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut known: HashMap<Socket, Known> = HashMap::new();
    let mut announced = false;
    loop {
        ticks.tick().await;
        if !announced {
            announced = driver::announce(&context).await.inspect_err(|cause| tracing::debug!(cause, "no CSINode yet")).is_ok();
            continue;
        }
        let listed = folder.clone();
        let sockets: HashSet<Socket> = match run_blocking(move || sockets(&listed)).await {
            Ok(sockets) => sockets.into_iter().collect(),
            Err(error) => {
                tracing::warn!(folder = %folder.display(), %error, "cannot scan for plugins");
                continue;
            }
        };
        let gone: Vec<Socket> = known.keys().filter(|socket| !sockets.contains(*socket)).cloned().collect();
        for socket in gone {
            let is_replaced = sockets.iter().any(|(path, ..)| *path == socket.0);
            deregister(&context, &mut known, &socket, is_replaced).await;
        }
        for socket in sockets {
            let last = match known.get(&socket) {
                Some(Known::Registered { .. }) => continue,
                Some(Known::Failed { again, .. }) if *again > base::clock::monotonic() => continue,
                Some(Known::Failed { delay, .. }) => Some(*delay),
                None => None,
            };
            let state = match register(&context, &socket.0).await {
                Ok(info) => Known::Registered { kind: info.r#type, name: info.name },
                Err(cause) => {
                    tracing::warn!(socket = %socket.0.display(), cause, "cannot register a plugin; retrying");
                    let delay = last.map_or(RETRY, |last| (last * 2).min(MAX_RETRY));
                    Known::Failed { again: base::clock::monotonic() + delay, delay }
                }
            };
            known.insert(socket, state);
        }
    }
}

/// All sockets at and below the folder, which is made where it is missing: plugins look for it.
fn sockets(folder: &Path) -> std::io::Result<Vec<Socket>> {
    crate::files::create_dir(folder)?;
    let (mut found, mut folders) = (Vec::new(), vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)?.filter_map(Result::ok) {
            // What is gone by now is no plugin.
            let Ok(meta) = entry.metadata() else { continue };
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }
            if meta.is_dir() {
                folders.push(entry.path());
            } else if meta.file_type().is_socket() {
                found.push((entry.path(), meta.ino(), meta.ctime() * 1_000_000_000 + meta.ctime_nsec()));
            }
        }
    }
    Ok(found)
}

async fn register(context: &Arc<Context>, socket: &Path) -> Result<PluginInfo, String> {
    let mut client = RegistrationClient::new(channel(socket.to_owned()));
    let info = timely(client.get_info(InfoRequest {})).await?;
    let endpoint = if info.endpoint.is_empty() { socket.to_owned() } else { PathBuf::from(&info.endpoint) };
    let taken = match info.r#type.as_str() {
        "CSIPlugin" => driver::register(context, &info.name, &info.supported_versions, endpoint).await,
        "DRAPlugin" => context.claims.drivers.register(&context.tasks, &info, socket, endpoint),
        "DevicePlugin" => devices::register(context, &info.name, endpoint, None),
        other => Err(format!("no handler registered for plugin type: {other} at socket {}", socket.display())),
    };
    let status = RegistrationStatus { plugin_registered: taken.is_ok(), error: taken.clone().err().unwrap_or_default() };
    timely(client.notify_registration_status(status)).await?;
    taken.map(|()| info)
}

/// Handles a socket that is gone. Device plugins need nothing: the end of their stream deregisters them.
async fn deregister(context: &Context, known: &mut HashMap<Socket, Known>, socket: &Socket, is_replaced: bool) {
    context.claims.drivers.deregister(&socket.0);
    let Some(name) = known.remove(socket).and_then(|plugin| plugin.csi_driver().map(str::to_owned)) else { return };
    // Other instances of the driver register again, so that calls go to one that still exists.
    let others = known.extract_if(|(path, ..), plugin| plugin.csi_driver() == Some(&name) && path.exists()).count();
    if others == 0
        && !is_replaced
        && let Err(cause) = driver::deregister(context, &name).await
    {
        tracing::warn!(plugin = name, cause, "cannot remove a deregistered plugin from the API");
    }
}

async fn timely<T>(answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, String> {
    match tokio::time::timeout(TIMEOUT, answer).await {
        Ok(answer) => answer.map(tonic::Response::into_inner).map_err(|status| RpcError(status).to_string()),
        Err(_) => Err("the plugin does not respond".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_are_found_and_told_apart() {
        let folder = tempfile::tempdir().unwrap();
        let registry = folder.path().join("plugins_registry");
        assert!(sockets(&registry).unwrap().is_empty());
        std::fs::create_dir(registry.join("driver")).unwrap();
        std::fs::write(registry.join("file"), "").unwrap();
        let path = registry.join("driver/reg.sock");
        let first = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let before = sockets(&registry).unwrap();
        assert_eq!(before.iter().map(|(path, ..)| path).collect::<Vec<_>>(), [&path]);
        std::fs::remove_file(&path).unwrap();
        let _second = std::os::unix::net::UnixListener::bind(&path).unwrap();
        drop(first);
        assert_ne!(sockets(&registry).unwrap(), before);
    }
}
