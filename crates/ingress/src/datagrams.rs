//! Datagrams that go on to pods: UDPRoutes of the Gateway API. Those of one client go to one pod until both have been silent for a while.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::Tasks;
use bytes::Bytes;
use connections::Pool;
use hashbrown::HashMap;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use crate::listen::Gate;
use crate::state::{State, View};

/// As long as Envoy waits.
const SILENCE: Duration = Duration::from_secs(60);
const LONGEST: usize = 65_535;
/// So many wait for a pod that does not keep up; more are lost, as on any way.
const WAITING: usize = 64;
/// So many clients are kept before those that are silent are looked for.
const FEW: usize = 64;

/// One address of an open port.
pub struct Port {
    socket: Arc<UdpSocket>,
    gate: Gate,
    state: Arc<State>,
    pool: Pool,
    tasks: Tasks,
    talks: HashMap<SocketAddr, Talk>,
    /// When to look for those that have ended.
    limit: usize,
}

/// What one client and a pod say to each other.
struct Talk {
    pod: SocketAddr,
    said: mpsc::Sender<Bytes>,
}

impl Port {
    /// Ends with the tasks, and all talks with it.
    pub fn new(socket: UdpSocket, gate: Gate, state: &Arc<State>, pool: &Pool, tasks: &Tasks) -> Self {
        let (state, pool, tasks) = (state.clone(), pool.clone(), tasks.clone());
        Self { socket: Arc::new(socket), gate, state, pool, tasks, talks: HashMap::new(), limit: FEW }
    }

    pub async fn serve(mut self) {
        let mut buffer = vec![0; LONGEST];
        loop {
            let (length, client) = match self.socket.recv_from(&mut buffer).await {
                Ok(taken) => taken,
                Err(error) => {
                    tracing::warn!(%error, "cannot receive a datagram");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let view = self.state.view.read().clone();
            let goes_on = self.talks.get(&client).is_some_and(|talk| !talk.said.is_closed() && view.has_pod(self.gate, talk.pod));
            if !goes_on {
                match self.begin(client, &view).await {
                    Ok(talk) => drop(self.talks.insert(client, talk)),
                    Err(error) => {
                        tracing::debug!(%client, error, "dropped a datagram");
                        continue;
                    }
                }
            }
            if let Some(talk) = self.talks.get(&client) {
                drop(talk.said.try_send(Bytes::copy_from_slice(&buffer[..length])));
            }
        }
    }

    async fn begin(&mut self, client: SocketAddr, view: &View) -> Result<Talk, String> {
        if self.talks.len() >= self.limit {
            self.talks.retain(|_, talk| !talk.said.is_closed());
            self.limit = FEW.max(self.talks.len() * 2);
        }
        let pod = *view.way(self.gate)?.pods.first().ok_or("no pod of its Service is ready")?;
        let connection = self.pool.admit(client.ip(), self.gate.port);
        let way = connect(pod).await.map_err(|error| error.to_string())?;
        let (said, heard) = mpsc::channel(WAITING);
        let socket = self.socket.clone();
        self.tasks.spawn("gateway-datagrams", async move {
            let _active = connection.activate();
            if let Ok(Err(error)) = connection.run(talk(&way, heard, &socket, client)).await {
                tracing::debug!(%client, %pod, %error, "cannot forward datagrams");
            }
        });
        Ok(Talk { pod, said })
    }
}

impl View {
    /// False once a pod has left: its clients begin anew with another one.
    fn has_pod(&self, gate: Gate, pod: SocketAddr) -> bool {
        let mut backends = self.whole.get(&gate).into_iter().flat_map(|action| action.backends());
        backends.any(|backend| self.targets.get(backend).is_some_and(|targets| targets.has(pod)))
    }
}

async fn connect(pod: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if pod.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let way = UdpSocket::bind((any, 0)).await?;
    way.connect(pod).await?;
    Ok(way)
}

async fn talk(way: &UdpSocket, mut heard: mpsc::Receiver<Bytes>, socket: &UdpSocket, client: SocketAddr) -> io::Result<()> {
    loop {
        tokio::select! {
            said = heard.recv() => match said {
                Some(datagram) => drop(way.send(&datagram).await?),
                None => return Ok(()),
            },
            ready = way.readable() => {
                ready?;
                // Only for the moment: thousands of clients would have one each.
                let mut datagram = Vec::with_capacity(LONGEST);
                match way.try_recv_buf(&mut datagram) {
                    Ok(_) => drop(socket.send_to(&datagram, client).await?),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Err(error),
                }
            }
            () = tokio::time::sleep(SILENCE) => return Ok(()),
        }
    }
}
