//! HTTPS as a kubeconfig asks for it, with the server verified as `pki` does it: a certificate that `openssl req -x509` made calls itself an authority, which
//! kube's own connector refuses.

use std::path::PathBuf;
use std::sync::Arc;

use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use kube::Config;
use kube::client::ConfigExt;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme};

/// The current context. A CA that it names only by its path is read again for each connection (`ClientsAllowCARotation`).
pub async fn config(file: Kubeconfig) -> Result<Config, KubeconfigError> {
    let context = file.contexts.iter().find(|named| Some(&named.name) == file.current_context.as_ref());
    let cluster = context
        .and_then(|named| named.context.as_ref())
        .and_then(|context| file.clusters.iter().find(|named| named.name == context.cluster));
    let cluster = cluster.and_then(|named| named.cluster.as_ref()).filter(|cluster| cluster.certificate_authority_data.is_none());
    let ca_file = cluster.and_then(|cluster| cluster.certificate_authority.as_ref()).map(PathBuf::from);
    let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    config.root_cert_file = ca_file;
    Ok(config)
}

/// Trusts what a CA file had when it was last valid.
#[derive(Debug)]
struct Reloading {
    path: PathBuf,
    current: Mutex<Arc<dyn ServerCertVerifier>>,
}

impl Reloading {
    fn read(&self) -> Option<Arc<dyn ServerCertVerifier>> {
        let pem = std::fs::read(&self.path).ok()?;
        let roots: Vec<_> = CertificateDer::pem_slice_iter(&pem).map(|root| Some(root.ok()?.to_vec())).collect::<Option<_>>()?;
        pki::tls::server_verifier(&roots).ok().filter(|_| !roots.is_empty())
    }
}

type Verified<T = HandshakeSignatureValid> = Result<T, rustls::Error>;

impl ServerCertVerifier for Reloading {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Verified<ServerCertVerified> {
        match self.read() {
            Some(verifier) => *self.current.lock() = verifier,
            None => tracing::warn!(path = %self.path.display(), "cannot reload the CA file; keeping its previous content"),
        }
        self.current.lock().verify_server_cert(leaf, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signature: &DigitallySignedStruct) -> Verified {
        self.current.lock().verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &CertificateDer<'_>, signature: &DigitallySignedStruct) -> Verified {
        self.current.lock().verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current.lock().supported_verify_schemes()
    }
}

/// Around `tcp`. What is not about the server's certificate is kube's.
pub fn connector<H>(config: &Config, tcp: H) -> Result<HttpsConnector<H>, kube::Error> {
    // Without a CA, kube loads the system's trust store even if no server is verified, and fails on a host that has none.
    let lacks_trust_store = || matches!(config.rustls_client_config(), Err(kube::Error::RustlsTls(_)));
    if config.root_cert.is_none()
        && (config.accept_invalid_certs || (config.cluster_url.scheme_str() == Some("http") && lacks_trust_store()))
    {
        let mut config = config.clone();
        config.root_cert = Some(Vec::new());
        return config.rustls_https_connector_with_connector(tcp);
    }
    let roots = config.root_cert.as_deref().filter(|_| !config.accept_invalid_certs);
    let verifier = roots.and_then(|roots| pki::tls::server_verifier(roots).ok());
    let name = config.tls_server_name.clone().map(ServerName::try_from).transpose();
    // Kube says what is wrong with them.
    let (Some(verifier), Ok(name)) = (verifier, name) else { return config.rustls_https_connector_with_connector(tcp) };
    let mut config = config.clone();
    let verifier = match config.root_cert_file.take() {
        Some(path) => Arc::new(Reloading { path, current: Mutex::new(verifier) }),
        None => verifier,
    };
    let mut tls = config.rustls_client_config()?;
    tls.dangerous().set_certificate_verifier(verifier);
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = name {
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    Ok(builder.enable_http1().wrap_connector(tcp))
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    fn read(name: &str) -> String {
        std::fs::read_to_string(format!("{}/../pki/testdata/openssl/{name}", env!("CARGO_MANIFEST_DIR"))).expect("it is there")
    }

    /// Serves one response. Returns its URL and its self-signed certificate.
    async fn serve() -> (String, Vec<u8>) {
        let own = pki::tls::certified_key(&read("server.crt"), &read("server.key")).expect("a certificate and its key");
        let der = own.cert[0].to_vec();
        let server = pki::tls::server_config(Arc::new(rustls::sign::SingleCertAndKey::from(own)), pki::tls::ClientAuth::None).expect("TLS");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("https://{}", listener.local_addr().expect("an address"));
        tokio::spawn(async move {
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server));
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let body = r#"{"major":"1","minor":"36","gitVersion":"v1.36.0","gitCommit":"","gitTreeState":"","buildDate":"","goVersion":"","compiler":"","platform":""}"#;
                let answer = format!("HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.write_all(answer.as_bytes()).await.expect("it listens");
                std::future::pending::<()>().await;
            }
        });
        (url, der)
    }

    #[tokio::test]
    async fn a_changed_ca_file_is_followed() {
        let (ca, (url, _)) = (tempfile::NamedTempFile::new().unwrap(), serve().await);
        std::fs::write(&ca, read("ca.crt")).unwrap();
        let file = serde_json::json!({"clusters": [{"name": "a", "cluster": {"server": url, "certificate-authority": ca.path()}}],
            "contexts": [{"name": "b", "context": {"cluster": "a"}}], "current-context": "b"});
        let client = crate::from_config(config(Kubeconfig::from_yaml(&file.to_string()).unwrap()).await.unwrap(), "test", None).unwrap();
        for (content, is_trusted) in [(read("ca.crt"), false), (String::new(), false), (read("server.crt"), true)] {
            std::fs::write(&ca, content).unwrap();
            assert_eq!(client.apiserver_version().await.is_ok(), is_trusted);
        }
    }

    #[tokio::test]
    async fn a_server_that_vouches_for_itself_is_believed() {
        let (url, der) = serve().await;
        let ask = async |roots: Vec<u8>| {
            let mut config = Config::new(url.parse().expect("a URL"));
            config.root_cert = Some(vec![roots]);
            crate::connect::from_config(config, "test", None).expect("a client").apiserver_version().await
        };
        let other = pki::Certificate::from_pem(&read("ca.crt")).expect("a certificate").der.to_vec();
        assert!(ask(other).await.is_err());
        assert_eq!(ask(der).await.expect("an answer").minor, "36");
    }
}
