//! The background process of one cluster. Its standard input is a socket to the command that started it.

use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, bail, ensure};
use base::Tasks;
use node_state::config::Config;
use tokio::net::UnixListener;
use tokio::sync::mpsc;

use crate::cluster::{Cluster, Marker};
use crate::error::Error;
use crate::name::Name;
use crate::progress::Progress;
use crate::protocol::{ACCEPT_PAUSE, CONTROL_SOCKET, Channel, Detach, Event, Request, Response, Status};
use crate::spec::Kind;
use crate::{kubeconfig, real, settings, simulated};

enum Running {
    Real(Box<real::Nodes>),
    Simulated(Status),
}

/// Returns only with an error. SIGTERM, as at a reboot, stops the cluster; it deletes only a temporary or half-created one.
pub async fn supervise(name: &Name) -> Result<()> {
    let (cluster, tasks, (events, received)) = (Cluster::find(name)?, Tasks::new(), mpsc::unbounded_channel());
    ensure!(!cluster.pid_file().exists(), "this command is internal; use `oxikube cluster create`");
    rustix::process::setsid()?;
    let creator = Channel::from_std(std::io::stdin().as_fd().try_clone_to_owned()?.into())?;
    kubeadm::daemon::write_pid(&cluster.pid_file(), std::process::id())?;
    tasks.spawn("log rotation", kubeadm::logs::keep_rotated(vec![cluster.log()]));
    let (record, is_new, progress, running) = (cluster.record()?, !cluster.is_formed(), Progress(events), OnceLock::new());
    let serving = Box::pin(serve(&cluster, &running, &tasks, &progress));
    // After a failure it waits, so that the creator gets the cause before the cluster is deleted.
    let mut serving = std::pin::pin!(async {
        let Err(error) = serving.await;
        progress.send(Event::Failed(kubeadm::words(&error)));
        std::future::pending().await
    });
    let is_unfinished = tokio::select! {
        biased;
        _ = daemon::signals::end() => !cluster.is_formed(),
        _ = tokio::spawn(until_abandoned(creator, received)) => true,
        () = tasks.failed() => bail!("a component failed: {}", tasks.failure()),
        never = &mut serving => never,
    };
    if record.is_temporary() || (is_new && is_unfinished && !record.spec.retain) {
        // Replacing the process stops all threads and nodes at once, and releases the lock.
        let mut delete = Command::new("/proc/self/exe");
        delete.arg0("oxikube").args(["cluster", "delete", &name.to_string()]).stdout(Stdio::null()).stderr(Stdio::null());
        return Err(delete.exec()).context("deleting the cluster");
    }
    if let Some(Running::Real(nodes)) = running.get().map(Arc::as_ref) {
        nodes.handle(Request::Shutdown).await?;
    }
    cluster.mark(Marker::Stopped)?;
    std::process::exit(0)
}

/// Forwards events. Returns if the creator exits without detaching the cluster.
async fn until_abandoned(mut creator: Channel, mut events: mpsc::UnboundedReceiver<Event>) {
    loop {
        tokio::select! {
            // If the creator is gone, the next read says so.
            Some(event) = events.recv() => drop(creator.send(&event).await),
            message = creator.receive() => match message {
                Some(Detach) => break,
                None => return,
            },
        }
    }
    drop(events);
    std::future::pending().await
}

async fn start(cluster: &Cluster, tasks: &Tasks, progress: &Progress) -> Result<Running> {
    let mut record = cluster.record()?;
    let values = match (cluster.is_formed(), record.spec.kind.is_real()) {
        (false, _) => settings::load(&record.spec)?,
        // The file of --config may be gone or changed.
        (true, true) => real::stored_settings(cluster)?,
        (true, false) => node_state::Installation::require(&cluster.layout())?.sources.values()?,
    };
    base::logging::init(Config::from_values(&values)?.verbosity.into());
    record.spec.api_address = Some(api_address(cluster, record.spec.api_address(), progress));
    Ok(match &record.spec.kind {
        Kind::Real(spec) => Running::Real(real::start(cluster, &record, spec, values, tasks, progress).await?.into()),
        Kind::Simulated | Kind::Copy(_) => Running::Simulated(simulated::start(cluster, &record.spec, values, tasks, progress).await?),
    })
}

/// Prefers the port of the last start, so that copies of the kubeconfig keep working.
fn api_address(cluster: &Cluster, wanted: SocketAddr, progress: &Progress) -> SocketAddr {
    let Some(previous) = kubeconfig::published_address(cluster).filter(|_| wanted.port() == 0) else { return wanted };
    TcpListener::bind((wanted.ip(), previous.port())).and_then(|listener| listener.local_addr()).unwrap_or_else(|error| {
        progress.say(format!("Warning: the API server moves to another port: {previous}: {error}"));
        wanted
    })
}

async fn serve(
    cluster: &Cluster,
    running: &OnceLock<Arc<Running>>,
    tasks: &Tasks,
    progress: &Progress,
) -> Result<std::convert::Infallible> {
    let started = start(cluster, tasks, progress).await?;
    let running = running.get_or_init(|| Arc::new(started));
    node_state::layout::remove(&cluster.directory.join(CONTROL_SOCKET))?;
    let listener = UnixListener::bind(&cluster.socket(CONTROL_SOCKET)?.0)?;
    cluster.unmark(if cluster.is_formed() { Marker::Stopped } else { Marker::Incomplete })?;
    progress.send(Event::Ready);
    loop {
        match listener.accept().await {
            Ok((stream, _)) => tasks.spawn("control request", respond(Channel::new(stream), running.clone(), cluster.clone())),
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn respond(mut channel: Channel, running: Arc<Running>, cluster: Cluster) {
    let Some(request) = channel.receive().await else { return };
    let is_last = matches!(request, Request::Shutdown);
    let response: Response = match (&*running, request) {
        (Running::Real(nodes), request) => nodes.handle(request).await.map_err(|error| format!("{error:#}")),
        (Running::Simulated(status), Request::Status | Request::Shutdown) => Ok(status.clone()),
        (Running::Simulated(_), _) => Err(Error::NeedsRealNodes(cluster.name.clone()).to_string()),
    };
    if is_last {
        std::process::exit(cluster.mark(Marker::Stopped).is_err().into());
    }
    if let Err(error) = channel.send(&response).await {
        tracing::debug!(%error, "a command did not wait for its response");
    }
}
