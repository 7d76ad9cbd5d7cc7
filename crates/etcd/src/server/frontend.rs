//! etcd's client API over a datastore that this process has already opened. A standalone datastore appears as a cluster of one member.

use std::fs::{self, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{CoreRuntimes, Tasks};
use store::{Engine, Member};

use super::core::Core;
use super::identity::Identity;
use super::listener::{Router, Serves, Socket};
use super::tls::Tls;
use super::{Error, auth, leader, metrics};
use crate::bootstrap;
use crate::options::{Options, urls};

/// Its listeners run until the tasks stop. It never closes the datastore.
pub struct Frontend {
    router: Router,
    options: Options,
    lanes: CoreRuntimes,
    tasks: Tasks,
}

impl Frontend {
    /// Takes the member's name, its advertised URLs and the client TLS settings from `options`. Listens nowhere yet.
    pub fn new(engine: &Engine, options: &Options, tasks: &Tasks) -> Result<Self, Error> {
        let (identity, standalone) = match engine.raft_status() {
            Some(raft) => (Identity { cluster_id: raft.cluster_id, member_id: raft.member_id }, None),
            None => {
                let id = bootstrap::urls::member_id(&[], &options.name, None);
                let client_urls = urls("advertise-client-urls", &options.advertise_client_urls)?;
                let member = Member { id, name: options.name.clone(), client_urls, ..Member::default() };
                (Identity { cluster_id: bootstrap::urls::cluster_id(std::iter::once(id)), member_id: id }, Some(member))
            }
        };
        let limits = options.engine()?;
        let core = Arc::new(Core {
            engine: engine.acting_as(store::Identity::Anonymous),
            gate: auth::Gate::new(&options.auth, options.client_tls.client_cert_auth)?,
            identity,
            standalone,
            metrics: metrics::Metrics { calls: metrics::Calls::new(options.measures_calls()?), ..metrics::Metrics::default() },
            quota_bytes: limits.quota_bytes,
            max_request_bytes: limits.max_request_bytes,
            leader_patience: Duration::from_millis(options.election_timeout) * leader::PATIENCE,
            tasks: tasks.child(),
        });
        let router = Router::new(core, options.max_concurrent_streams, &options.web);
        let lanes = CoreRuntimes::new("etcd-frontend", tasks).map_err(Error::Threads)?;
        Ok(Self { router, options: options.clone(), lanes, tasks: tasks.clone() })
    }

    /// Adds listeners to a running member. They share its metrics, peer traffic included.
    pub fn of_server(server: &super::Server, options: &Options) -> Self {
        Self { router: server.router.clone(), options: options.clone(), lanes: server.lanes.clone(), tasks: server.core.tasks.clone() }
    }

    /// Serves clients on an `https://` URL.
    pub async fn listen_tls(&self, url: &str) -> Result<(), Error> {
        let tls = Tls::load(&self.options.tls()?.0, &self.options.tls_limits()?)?;
        self.serve(Socket::bind(url, tls.as_ref(), false).await?, Serves::All);
        Ok(())
    }

    /// Serves clients on a Unix socket without TLS. The socket needs a directory of its own: mode 0700 on it is the access control.
    pub async fn listen_unix(&self, path: &Path) -> Result<(), Error> {
        let failed = |source| Error::Io { path: path.to_owned(), source };
        let dir = path.parent().unwrap_or(path);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
        let socket = Socket::bind(&format!("unix://{}", path.display()), None, false).await?;
        fs::set_permissions(path, Permissions::from_mode(0o600)).map_err(failed)?;
        self.serve(socket, Serves::All);
        Ok(())
    }

    /// Serves only health and metrics. An `https://` URL uses the client TLS settings.
    pub async fn listen_metrics(&self, url: &str) -> Result<(), Error> {
        let tls = if url.starts_with("https:") { Tls::load(&self.options.tls()?.0, &self.options.tls_limits()?)? } else { None };
        self.serve(Socket::bind(url, tls.as_ref(), false).await?, Serves::Metrics);
        Ok(())
    }

    fn serve(&self, socket: Socket, serves: Serves) {
        tracing::info!(url = socket.url, ?serves, "serving etcd clients");
        let router = Arc::new(self.router.behind(&socket, serves));
        self.tasks.spawn_critical("etcd client listener", socket.serve(self.lanes.clone(), router));
    }
}
