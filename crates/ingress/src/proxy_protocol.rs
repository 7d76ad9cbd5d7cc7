//! Reads the PROXY protocol header, version 1 or 2, with which a load balancer names the client of a connection.

use std::io::{self, ErrorKind};
use std::net::IpAddr;

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::stream::POLL_INTERVAL;

/// As in nginx.
const MAX_LENGTH: usize = 4096;
const SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0"];

/// What the peer claims. `RealIp` decides whether to trust it.
#[derive(Clone, Copy)]
pub struct Proxied {
    pub client: IpAddr,
    /// The load balancer's port.
    pub port: Option<u16>,
}

/// Consumes only the header. One without addresses, as in a health check, stands for `peer`.
pub async fn read(stream: &mut TcpStream, peer: IpAddr) -> io::Result<Option<Proxied>> {
    let mut buffer = vec![0; MAX_LENGTH];
    loop {
        let length = stream.peek(&mut buffer).await?;
        let start = &buffer[..length];
        if length == 0 || !SIGNATURES.iter().any(|signature| start.starts_with(signature) || signature.starts_with(start)) {
            return Ok(None);
        }
        match ProxyHeader::parse(start, ParseConfig::default()) {
            Ok((header, length)) => {
                let client = header.proxied_address().map_or(peer, |addresses| addresses.source.ip().to_canonical());
                let port = header.proxied_address().map(|addresses| addresses.destination.port());
                stream.read_exact(&mut buffer[..length]).await?;
                return Ok(Some(Proxied { client, port }));
            }
            Err(Error::BufferTooShort) if length < MAX_LENGTH => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => return Err(io::Error::new(ErrorKind::InvalidData, error)),
        }
    }
}
