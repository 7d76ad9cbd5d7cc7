//! Lets a local root process pause the pod workers, so that it can stop containers without the kubelet restarting them.
//!
//! The pause lasts as long as the connection to the socket: when the caller is interrupted, the kubelet brings its pods back.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::context::Context;
use crate::files;

const SOCKET: &str = "pause.sock";
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a pause waits for operations in flight, such as a container start.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the pod workers paused until it is dropped.
pub struct Pause {
    _connection: UnixStream,
}

impl Pause {
    /// Fails if the kubelet is not running, does not respond, or is too old to have the socket.
    pub async fn request(root: &Path) -> io::Result<Self> {
        let mut connection = UnixStream::connect(root.join(SOCKET)).await?;
        tokio::time::timeout(ACK_TIMEOUT, connection.read_u8()).await??;
        Ok(Self { _connection: connection })
    }
}

pub(crate) async fn serve(context: Arc<Context>) {
    if let Err(error) = accept(&context).await {
        tracing::warn!(%error, "failed to serve the kubelet's {SOCKET}");
    }
}

async fn accept(context: &Arc<Context>) -> io::Result<()> {
    let path = context.settings.root_dir.join(SOCKET);
    if path.exists() {
        std::fs::remove_file(&path)?;
    }
    let listener = UnixListener::bind(&path)?;
    files::restrict(&path, files::STATE_MODE)?;
    loop {
        let (connection, _) = listener.accept().await?;
        if connection.peer_cred().is_ok_and(|peer| peer.uid() == 0) {
            context.tasks.spawn("pause", hold(context.clone(), connection));
        }
    }
}

async fn hold(context: Arc<Context>, mut connection: UnixStream) {
    tracing::info!("pausing pod workers: the node is being stopped");
    context.pauses.send_modify(|count| *count += 1);
    if tokio::time::timeout(DRAIN_TIMEOUT, context.shields.all_lowered()).await.is_err() {
        tracing::warn!("cancelling pod operations that did not complete in time");
    }
    if connection.write_u8(0).await.is_ok() {
        while connection.read_u8().await.is_ok() {}
    }
    context.pauses.send_modify(|count| *count -= 1);
    tracing::info!("resuming pod workers");
}
