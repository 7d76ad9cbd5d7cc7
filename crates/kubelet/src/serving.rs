//! The server's certificate from the cluster's own authority: asked for, kept, renewed while the server runs (`serverTLSBootstrap`; upstream:
//! pkg/kubelet/certificate/kubelet.go). Until there is one, no handshake succeeds.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::bootstrap::{BootstrapError, Wanted, private_key, request, store};
use crate::context::Context;
use crate::metrics::Renewed;
use crate::renewal::{PERIOD, is_due};
use crate::{paths, run_blocking};

const SERVER: &str = "kubelet-server";
const TRY_AGAIN: Duration = Duration::from_secs(5);

/// The certificate as far as there is one.
#[derive(Debug, Default)]
pub struct Requested {
    current: RwLock<Option<Arc<CertifiedKey>>>,
}

impl ResolvesServerCert for Requested {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current.read().clone()
    }
}

impl Requested {
    /// With the certificate that an earlier run got.
    pub fn load(folder: &Path) -> Arc<Self> {
        let requested = Self::default();
        if let Ok(Some(pem)) = pki::files::read(&paths::current_certificate(folder, SERVER)) {
            requested.take(&pem);
        }
        Arc::new(requested)
    }

    /// Certificate and key in one text.
    fn take(&self, pem: &str) {
        match pki::tls::certified_key(pem, pem) {
            Ok(pair) => *self.current.write() = Some(Arc::new(pair)),
            Err(error) => tracing::warn!(%error, "cannot use the server's certificate"),
        }
    }

    fn certificate(&self) -> Option<pki::Certificate> {
        let pair = self.current.read().clone()?;
        pki::Certificate::from_der(pair.cert.first()?.clone()).ok()
    }

    /// Whether it is time for another one.
    fn is_due(&self, addresses: &[std::net::IpAddr], now: jiff::Timestamp) -> bool {
        self.certificate().is_none_or(|certificate| is_due(&certificate, now) || !certificate.covers(&[], addresses))
    }
}

/// Keeps the certificate valid until the process stops.
pub async fn run(context: Arc<Context>, requested: Arc<Requested>) {
    let mut reserved = Vec::new();
    loop {
        let mut addresses = context.machine.read().addresses.iter().filter_map(|address| address.parse().ok()).collect::<Vec<_>>();
        addresses.retain(|address| !reserved.contains(address));
        context.cri.meters.certificate_ends(Renewed::Server, requested.certificate().map(|certificate| certificate.not_after));
        let mut pause = PERIOD;
        if requested.is_due(&addresses, base::clock::now())
            && let Err(error) = renew(&context, &requested, addresses.clone()).await
        {
            // oxikube's API server refuses the addresses in its own certificate, and then verifies this kubelet by the node's name.
            let is_refused = |address: &_| error.to_string().contains(&format!(" {address} is a name of the API server"));
            if let Some(address) = addresses.into_iter().find(is_refused) {
                tracing::warn!(%address, "the serving certificate omits this address, because the API server's certificate has it");
                reserved.push(address);
                continue;
            }
            tracing::warn!(%error, "the server has no valid certificate yet: logs and exec do not work until it has");
            context.cri.meters.renewal_failed(Renewed::Server);
            pause = TRY_AGAIN;
        }
        tokio::time::sleep(pause).await;
    }
}

async fn renew(context: &Context, requested: &Requested, addresses: Vec<std::net::IpAddr>) -> Result<(), BootstrapError> {
    let settings = &context.settings;
    let folder = settings.cert_dir.clone();
    let key = run_blocking(move || private_key(&folder, SERVER)).await?;
    let leaf = pki::layout::kubelet_leaf(&settings.node_name, &addresses);
    let wanted = Wanted { signer: "kubernetes.io/kubelet-serving", usage: "server auth", leaf };
    let certificate = request(&context.client, &wanted, &key).await?;
    let (folder, pem) = (settings.cert_dir.clone(), format!("{}\n{}", certificate.trim_end(), key.to_pem()));
    run_blocking(move || store(&folder, SERVER, &certificate, &key.to_pem())).await?;
    requested.take(&pem);
    tracing::info!("the server has a new certificate from the cluster");
    Ok(())
}
