//! `etcd gateway`: a TCP load balancer. TLS passes through to the members.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::Tasks;
use connections::Pool;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::discovery::Addresses;
use super::{ProxyError, without_scheme};
use crate::bootstrap::ClientRecord;
use crate::server::listener::listen;
use crate::{Error, EtcdTls};

/// Below etcdctl's dial timeout, so that a client outlasts one unresponsive member.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(clap::Args, Debug)]
#[group(skip)]
pub struct Options {
    #[command(flatten)]
    addresses: Addresses,
    /// CA that verifies the endpoints found by --discovery-srv
    #[arg(long)]
    trusted_ca_file: Option<PathBuf>,
    /// How long to avoid an endpoint after a failed connection
    #[arg(long, default_value = "1m0s", value_parser = base::duration::parse)]
    retry_delay: Duration,
}

pub async fn start(options: Options, tasks: &Tasks) -> Result<String, ProxyError> {
    let tls = options.trusted_ca_file.map(|ca_file| EtcdTls { ca_file, cert_file: None, key_file: None }.connector()).transpose()?;
    let records = options.addresses.endpoints(tls.as_ref(), tasks).await?;
    let members = records.iter().map(Member::new).collect::<Result<Vec<_>, _>>()?;
    let failed = |source| Error::Bind { url: options.addresses.listen_addr.clone(), source };
    let addresses: Vec<_> = tokio::net::lookup_host(&options.addresses.listen_addr).await.map_err(failed)?.collect();
    let listener = listen(&addresses, false).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?.to_string();
    let endpoints: Vec<_> = members.iter().map(|member| &member.address).collect();
    tracing::info!(address, ?endpoints, "ready to proxy client requests");
    let balancer = Balancer { members: Mutex::new(members), retry_delay: options.retry_delay };
    tasks.spawn_critical("etcd gateway", serve(listener, Arc::new(balancer), tasks.clone()));
    Ok(address)
}

async fn serve(listener: TcpListener, balancer: Arc<Balancer>, tasks: Tasks) {
    loop {
        let (mut client, from, slot) = Pool::shared().accept(&listener).await;
        let balancer = balancer.clone();
        tasks.spawn("etcd gateway connection", async move {
            let Some(mut member) = balancer.connect().await else { return };
            // Requests are opaque here: the member decides who is authenticated or idle.
            slot.authenticated_as(&from.ip().to_string());
            let _active = slot.activate();
            if let Ok(Err(error)) = slot.run(tokio::io::copy_bidirectional(&mut client, &mut member)).await {
                tracing::debug!(%error, %from, "connection ended");
            }
        });
    }
}

struct Member {
    address: String,
    priority: u16,
    weight: i64,
    /// The running score of smooth weighted round-robin.
    credit: i64,
    failed_at: Option<Instant>,
}

impl Member {
    fn new(record: &ClientRecord) -> Result<Self, ProxyError> {
        let address = without_scheme(&record.url);
        if !address.parse::<http::uri::Authority>().is_ok_and(|authority| authority.port_u16().is_some()) {
            return Err(ProxyError::Flag("endpoints", format!("expected HOST:PORT, got {:?}", record.url)));
        }
        // RFC 2782 gives weight 0 a very small share.
        let weight = (i64::from(record.weight) * 100).max(1);
        Ok(Self { address: address.into(), priority: record.priority, weight, credit: 0, failed_at: None })
    }
}

struct Balancer {
    members: Mutex<Vec<Member>>,
    retry_delay: Duration,
}

impl Balancer {
    /// Members that failed recently are the last resort, so a restarted cluster is reachable before the retry delay is over.
    fn pick(&self, tried: &[usize]) -> Option<(usize, String)> {
        let now = base::clock::monotonic();
        let rank = |member: &Member| (member.failed_at.is_some_and(|at| now - at < self.retry_delay), member.priority);
        let mut members = self.members.lock();
        let mut candidates: Vec<_> = members.iter_mut().enumerate().filter(|(index, _)| !tried.contains(index)).collect();
        let best = candidates.iter().map(|(_, member)| rank(member)).min()?;
        candidates.retain(|(_, member)| rank(member) == best);
        let mut total = 0;
        for (_, member) in &mut candidates {
            member.credit += member.weight;
            total += member.weight;
        }
        let (index, member) = candidates.into_iter().min_by_key(|(_, member)| -member.credit)?;
        member.credit -= total;
        Some((index, member.address.clone()))
    }

    async fn connect(&self) -> Option<TcpStream> {
        let mut tried = Vec::new();
        loop {
            let (index, address) = self.pick(&tried)?;
            let dialed = dial(&address).await;
            let previous = std::mem::replace(&mut self.members.lock()[index].failed_at, dialed.is_err().then(base::clock::monotonic));
            match (&dialed, previous) {
                (Ok(_), Some(_)) => tracing::info!(address, "activated endpoint"),
                (Err(error), None) => tracing::warn!(address, %error, "deactivated endpoint"),
                _ => {}
            }
            match dialed {
                Ok(stream) => return Some(stream),
                Err(_) => tried.push(index),
            }
        }
    }
}

async fn dial(address: &str) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn picks_by_health_then_priority_then_weight() {
        let member = |(priority, weight)| Member::new(&ClientRecord { url: "http://member:1".into(), priority, weight }).unwrap();
        let members = Mutex::new([(0, 3), (0, 1), (5, 0), (5, 0)].map(member).into());
        let balancer = Balancer { members, retry_delay: Duration::from_secs(60) };
        let shares = |tried: &[usize]| {
            let mut counts = [0; 4];
            (0..8).filter_map(|_| balancer.pick(tried)).for_each(|(index, _)| counts[index] += 1);
            counts
        };
        assert_eq!(shares(&[]), [6, 2, 0, 0]);
        balancer.members.lock()[0].failed_at = Some(base::clock::monotonic());
        assert_eq!(shares(&[]), [0, 8, 0, 0]);
        assert_eq!(shares(&[1]), [0, 0, 4, 4]);
        assert_eq!(shares(&[1, 2, 3]), [8, 0, 0, 0]);
        assert_eq!(shares(&[0, 1, 2, 3]), [0; 4]);
        tokio::time::advance(balancer.retry_delay).await;
        assert_eq!(shares(&[]), [6, 2, 0, 0]);
    }
}
