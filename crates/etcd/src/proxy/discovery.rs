//! The addresses of a proxy: where it listens, and its endpoints from flags or DNS SRV records.

use base::Tasks;
use tokio_rustls::TlsConnector;

use super::{ProxyError, listen_address, refuse_loop};
use crate::Dial;
use crate::bootstrap::{ClientRecord, client_records};
use crate::client::transport::Endpoint;

#[derive(clap::Args, Debug)]
pub struct Addresses {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:23790", value_parser = listen_address)]
    pub listen_addr: String,
    /// Client endpoints of the cluster, comma-separated
    #[arg(long, default_value = "127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Read the endpoints from this domain's SRV records instead
    #[arg(long, default_value = "")]
    discovery_srv: String,
    /// Suffix of the SRV service name
    #[arg(long, default_value = "")]
    discovery_srv_name: String,
    /// Use discovered endpoints without verifying that they have a certificate for the domain
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", value_parser = crate::options::switch, action = clap::ArgAction::Set)]
    insecure_discovery: bool,
}

impl Addresses {
    pub(super) async fn endpoints(&self, tls: Option<&TlsConnector>, tasks: &Tasks) -> Result<Vec<ClientRecord>, ProxyError> {
        let records = if self.discovery_srv.is_empty() {
            self.endpoints.iter().map(|url| ClientRecord { url: url.clone(), priority: 0, weight: 0 }).collect()
        } else {
            let records = client_records(&self.discovery_srv, &self.discovery_srv_name).await?;
            if self.insecure_discovery { records } else { self.verified(records, tls, tasks).await? }
        };
        for record in &records {
            refuse_loop(&self.listen_addr, &record.url).await?;
        }
        Ok(records)
    }

    /// DNS is not authenticated, so an endpoint has to prove that it belongs to the domain.
    async fn verified(
        &self,
        records: Vec<ClientRecord>,
        tls: Option<&TlsConnector>,
        tasks: &Tasks,
    ) -> Result<Vec<ClientRecord>, ProxyError> {
        let dial = Dial { server_name: Some(self.discovery_srv.clone()), ..Dial::default() };
        let mut verified = Vec::new();
        for record in records {
            let handshake = if record.url.starts_with("https://") {
                Endpoint::parse(&record.url, tls, &dial)?.sender(tasks).await.map(drop)
            } else {
                Err("it does not use TLS".to_owned())
            };
            match handshake {
                Ok(()) => verified.push(record),
                Err(reason) => tracing::warn!(endpoint = record.url, reason, "ignoring a discovered endpoint"),
            }
        }
        if verified.is_empty() {
            let reason = format!("no endpoint has a trusted certificate for {}; --insecure-discovery skips this check", self.discovery_srv);
            return Err(ProxyError::Flag("discovery-srv", reason));
        }
        Ok(verified)
    }
}
