//! Renews the client certificate before it ends (`rotateCertificates`), and has the client use what the kubeconfig's files hold now, whoever renewed them
//! (client-go/util/certificate, pkg/kubelet/certificate/transport.go).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use client::Client;
use futures::future::BoxFuture;
use http::{Request, Response};
use kube::client::Body;
use pki::kubeconfig::Kubeconfig;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tower::Service;

use crate::bootstrap::{BootstrapError, CLIENT, Wanted, private_key, request, store};
use crate::metrics::{Metrics, Renewed};
use crate::options::Settings;
use crate::{paths, run_blocking};

/// How often the certificate's age is looked at: some clusters sign for ten minutes only.
pub(crate) const PERIOD: Duration = Duration::from_secs(60);
/// The certificate's file is looked at no more often than this.
const LOOK: Duration = Duration::from_secs(30);

/// The file of the client certificate that the kubeconfig names.
fn certificate_file(kubeconfig: &Path) -> Option<PathBuf> {
    let config = Kubeconfig::read(kubeconfig).ok()??;
    let (_, user) = config.current()?;
    let file = user.rest.get("client-certificate")?.as_str()?;
    Some(kubeconfig.parent()?.join(file))
}

/// Whether four fifths of the certificate's life are over (upstream renews between 70 % and 90 %).
pub(crate) fn is_due(certificate: &pki::Certificate, now: jiff::Timestamp) -> bool {
    let life = certificate.not_after.as_second() - certificate.not_before.as_second();
    (now.as_second() - certificate.not_before.as_second()) * 5 >= life * 4
}

/// Renews until the process stops.
pub async fn run(client: Client, settings: Settings, kubeconfig: PathBuf, meters: Arc<Metrics>) {
    let current = paths::current_certificate(&settings.cert_dir, CLIENT);
    let known = kubeconfig.clone();
    if run_blocking(move || certificate_file(&known)).await.as_ref() != Some(&current) {
        tracing::warn!(
            kubeconfig = %kubeconfig.display(),
            "the client certificate is not renewed: for rotateCertificates the kubeconfig's client-certificate must be {}",
            current.display()
        );
        return std::future::pending().await;
    }
    loop {
        let (file, told) = (current.clone(), meters.clone());
        let due = run_blocking(move || {
            let certificate = pki::files::read_required(&file).and_then(|pem| pki::Certificate::from_pem(&pem))?;
            told.certificate_ends(Renewed::Client, Some(certificate.not_after));
            Ok::<_, pki::Error>(is_due(&certificate, base::clock::now()))
        });
        let renewed = match due.await {
            Ok(false) => Ok(()),
            Ok(true) => renew(&client, &settings).await,
            Err(error) => Err(error.into()),
        };
        if let Err(error) = renewed {
            meters.renewal_failed(Renewed::Client);
            tracing::warn!(%error, "cannot renew the client certificate yet");
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// Requests and stores a new client certificate now.
pub async fn renew(client: &Client, settings: &Settings) -> Result<(), BootstrapError> {
    let folder = settings.cert_dir.clone();
    let key = run_blocking(move || private_key(&folder, CLIENT)).await?;
    let certificate = request(client, &Wanted::client(&settings.node_name), &key).await?;
    let folder = settings.cert_dir.clone();
    run_blocking(move || store(&folder, CLIENT, &certificate, &key.to_pem())).await?;
    tracing::info!("the client certificate is renewed");
    Ok(())
}

/// A client that connects anew when the certificate's file has changed. `client` was made from the same kubeconfig.
pub fn follow(client: Client, kubeconfig: PathBuf) -> base::Boxed<'static, Client> {
    Box::pin(renewed(client, kubeconfig))
}

async fn renewed(client: Client, kubeconfig: PathBuf) -> Client {
    let known = kubeconfig.clone();
    let Some(file) = run_blocking(move || certificate_file(&known)).await else { return client };
    let namespace = client.default_namespace().to_owned();
    let latest = Latest { client, modified: modified(&file).await, looked: base::clock::monotonic() };
    Client::new(Following { latest: Arc::new(Mutex::new(latest)), file, kubeconfig }, namespace)
}

async fn modified(file: &Path) -> Option<SystemTime> {
    tokio::fs::metadata(file).await.and_then(|meta| meta.modified()).ok()
}

struct Latest {
    client: Client,
    modified: Option<SystemTime>,
    looked: Instant,
}

#[derive(Clone)]
struct Following {
    latest: Arc<Mutex<Latest>>,
    file: PathBuf,
    kubeconfig: PathBuf,
}

impl Following {
    async fn client(&self) -> Client {
        let mut latest = self.latest.lock().await;
        if latest.looked.elapsed() >= LOOK {
            latest.looked = base::clock::monotonic();
            let modified = modified(&self.file).await;
            if modified.is_some() && modified != latest.modified {
                match client::from_kubeconfig(&self.kubeconfig, "kubelet", None).await {
                    Ok(client) => (latest.client, latest.modified) = (client, modified),
                    Err(error) => tracing::warn!(%error, "cannot use the new client certificate yet"),
                }
            }
        }
        latest.client.clone()
    }
}

impl Service<Request<Body>> for Following {
    type Response = Response<Body>;
    type Error = kube::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, kube::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), kube::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move { this.client().await.send(request).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewed_in_the_last_fifth_of_its_life() {
        let start = jiff::Timestamp::from_second(1_800_000_000).unwrap();
        let authority = pki::Authority::create("ca", start).unwrap();
        let (pem, _) = authority.issue(&pki::Leaf::client("system:node:n", Some("system:nodes")), start).unwrap();
        let certificate = pki::Certificate::from_pem(&pem).unwrap();
        let life = certificate.not_after.as_second() - certificate.not_before.as_second();
        let at = |part: i64| jiff::Timestamp::from_second(certificate.not_before.as_second() + life * part / 100).unwrap();
        assert_eq!([0, 50, 79, 81, 100].map(|part| is_due(&certificate, at(part))), [false, false, false, true, true]);
    }
}
