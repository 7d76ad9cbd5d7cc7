//! A new node's first credentials: with a bootstrap kubeconfig (a token, mostly) it asks for a client certificate and writes the kubeconfig that it lives
//! on from then (pkg/kubelet/certificate/bootstrap). What `kubeadm join` prepares is all that it needs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use client::{Api, Client};
use kube::api::PostParams;
use pki::kubeconfig::{Context, Kubeconfig, NamedContext, NamedUser, User};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::objects::{api_text, has_reason};
use crate::options::{ConfigError, Options};
use crate::{paths, run_blocking};

/// Upstream's names of the files that hold what the kubelet got: `kubelet-client-current.pem`.
pub(crate) const CLIENT: &str = "kubelet-client";
/// How long a request may wait for its approval and signature.
const PATIENCE: Duration = Duration::from_secs(3600);
/// How long the API server may take to be there.
const SERVER_PATIENCE: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// Where a controller approves, a certificate is there in no time.
const FIRST_LOOK: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("--bootstrap-kubeconfig needs --kubeconfig too: the file that the new credentials are written to")]
    NoTarget,
    #[error("--bootstrap-kubeconfig {path}: {cause}")]
    Kubeconfig { path: String, cause: String },
    #[error("the client certificate cannot be stored: {0}")]
    Files(#[from] pki::Error),
    #[error("the certificate signing request {name}: {cause}")]
    Request { name: String, cause: String },
}

/// Makes sure that `--kubeconfig` has credentials that hold, where the options say how to get some.
pub fn ensure(options: &Options) -> base::Boxed<'_, Result<(), BootstrapError>> {
    Box::pin(obtain(options))
}

async fn obtain(options: &Options) -> Result<(), BootstrapError> {
    let Some(source) = options.bootstrap_kubeconfig.clone().filter(|path| !path.as_os_str().is_empty()) else { return Ok(()) };
    let target = options.kubeconfig.clone().ok_or(BootstrapError::NoTarget)?;
    let settings = options.resolve()?;
    let known = target.clone();
    if run_blocking(move || still_valid(&known, base::clock::now())).await {
        return Ok(());
    }
    tracing::info!(kubeconfig = %target.display(), "no valid credentials; requesting a client certificate");
    let failed = |cause: String| BootstrapError::Kubeconfig { path: source.display().to_string(), cause };
    let text = tokio::fs::read_to_string(&source).await.map_err(|error| failed(error.to_string()))?;
    let first = Kubeconfig::from_yaml(&text).map_err(|error| failed(error.to_string()))?;
    let client = client::from_kubeconfig(&source, "kubelet", None).await.map_err(|error| failed(error.to_string()))?;
    let folder = settings.cert_dir.clone();
    let key = run_blocking(move || private_key(&folder, CLIENT)).await?;
    let certificate = request(&client, &Wanted::client(&settings.node_name), &key).await?;
    let folder = settings.cert_dir.clone();
    run_blocking(move || {
        let current = store(&folder, CLIENT, &certificate, &key.to_pem())?;
        with_certificate(first, source.parent().unwrap_or(Path::new("/")), &current).write(&target)
    })
    .await?;
    Ok(())
}

/// Whether the kubeconfig has a token, or a client certificate that holds now.
fn still_valid(path: &Path, now: jiff::Timestamp) -> bool {
    let Ok(Some(config)) = Kubeconfig::read(path) else { return false };
    let Some((_, user)) = config.current() else { return false };
    if user.token.is_some() || user.rest.contains_key("tokenFile") || user.rest.contains_key("exec") {
        return true;
    }
    let file = user.rest.get("client-certificate").and_then(|file| file.as_str());
    // A relative name is one beside the kubeconfig.
    let read = |file: &str| pki::files::read(&path.parent().unwrap_or(Path::new("/")).join(file)).ok().flatten();
    let certificate = user.certificate_pem().or_else(|| read(file?));
    certificate.and_then(|pem| pki::Certificate::from_pem(&pem).ok()).is_some_and(|found| found.check_time(now).is_ok())
}

/// The key of a request that was made before and not answered yet, or a new one.
pub(crate) fn private_key(folder: &Path, purpose: &str) -> Result<pki::PrivateKey, pki::Error> {
    let path = unfinished_key(folder, purpose);
    if let Some(key) = pki::files::read(&path)?.and_then(|pem| pki::PrivateKey::from_pem(&pem).ok()) {
        return Ok(key);
    }
    let key = pki::PrivateKey::generate()?;
    pki::files::write(&path, key.to_pem().as_bytes(), pki::files::KEY_MODE)?;
    Ok(key)
}

fn unfinished_key(folder: &Path, purpose: &str) -> PathBuf {
    folder.join(format!("{purpose}.key.tmp"))
}

/// The certificate that is asked for.
pub(crate) struct Wanted {
    pub signer: &'static str,
    pub usage: &'static str,
    pub leaf: pki::Leaf,
}

impl Wanted {
    pub fn client(node: &str) -> Self {
        let leaf = pki::Leaf::client(format!("system:node:{node}"), Some("system:nodes"));
        Self { signer: "kubernetes.io/kube-apiserver-client-kubelet", usage: "client auth", leaf }
    }
}

/// Asks for a certificate and waits until it is signed.
pub(crate) async fn request(client: &Client, wanted: &Wanted, key: &pki::PrivateKey) -> Result<String, BootstrapError> {
    // One key, one request: a kubelet that was started again finds its own.
    let digest = Sha256::digest(key.public_der());
    let name = format!("node-csr-{}", digest.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
    let failed = |cause: String| BootstrapError::Request { name: name.clone(), cause };
    let mut object = CertificateSigningRequest {
        spec: CertificateSigningRequestSpec {
            request: api::ByteString(pki::authority::request(&wanted.leaf, key)?.into_bytes()),
            signer_name: wanted.signer.into(),
            usages: Some(vec!["digital signature".into(), wanted.usage.into()]),
            ..Default::default()
        },
        ..Default::default()
    };
    object.metadata.name = Some(name.clone());
    let api: Api<CertificateSigningRequest> = Api::all(client.clone());
    let started = base::clock::monotonic();
    loop {
        match api.create(&PostParams::default(), &object).await {
            Ok(_) => break,
            Err(error) if has_reason(&error, "AlreadyExists") => break,
            Err(error) if matches!(error, kube::Error::Api(_)) || started.elapsed() > SERVER_PATIENCE => {
                return Err(failed(api_text(&error)));
            }
            Err(error) => tracing::warn!(%error, "the API server is not reachable yet; retrying"),
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    tracing::info!(name, "the certificate signing request waits for its approval");
    let mut pause = FIRST_LOOK;
    while started.elapsed() < PATIENCE {
        match api.get(&name).await.map(|found| answer(&found)) {
            Ok(Ok(Some(certificate))) => return Ok(certificate),
            Ok(Ok(None)) => {}
            Ok(Err(cause)) => return Err(failed(cause)),
            Err(error) => tracing::warn!(name, error = api_text(&error), "cannot read the certificate signing request; retrying"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LOOK_AGAIN);
    }
    Err(failed("not approved and signed within an hour; see `kubectl certificate approve`".into()))
}

/// The certificate, once there is one; an error when there will be none.
fn answer(request: &CertificateSigningRequest) -> Result<Option<String>, String> {
    let Some(status) = &request.status else { return Ok(None) };
    if let Some(no) = status.conditions.iter().flatten().find(|condition| matches!(condition.type_.as_str(), "Denied" | "Failed")) {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        return Err(format!("it is {}, reason: {}, message: {}", no.type_.to_lowercase(), text(&no.reason), text(&no.message)));
    }
    let certificate = status.certificate.as_ref().filter(|bytes| !bytes.0.is_empty());
    Ok(certificate.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned()))
}

/// Certificate and key in one file, and `kubelet-client-current.pem` that leads to it: upstream's names, which the kubeconfig of kubeadm has too.
pub(crate) fn store(folder: &Path, purpose: &str, certificate: &str, key: &str) -> Result<PathBuf, pki::Error> {
    let name = format!("{purpose}-{}.pem", base::clock::now().strftime("%Y-%m-%d-%H-%M-%S"));
    pki::files::write(&folder.join(&name), format!("{}\n{key}", certificate.trim_end()).as_bytes(), pki::files::KEY_MODE)?;
    let (current, next) = (paths::current_certificate(folder, purpose), folder.join(format!("{purpose}-next.pem")));
    let link = || {
        if next.symlink_metadata().is_ok() {
            std::fs::remove_file(&next)?;
        }
        std::os::unix::fs::symlink(&name, &next)?;
        std::fs::rename(&next, &current)?;
        std::fs::remove_file(unfinished_key(folder, purpose))
    };
    link().map_err(|source| pki::Error::Io { path: current.clone(), source })?;
    Ok(current)
}

/// The bootstrap kubeconfig's cluster with the stored certificate as its user. `folder`: what its relative names begin from.
fn with_certificate(first: Kubeconfig, folder: &Path, certificate: &Path) -> Kubeconfig {
    let name = first.contexts.iter().find(|context| context.name == first.current_context).map(|context| context.context.cluster.clone());
    let mut cluster = first.clusters.into_iter().find(|cluster| Some(&cluster.name) == name.as_ref());
    if let Some(cluster) = &mut cluster {
        cluster.name = "default-cluster".into();
        if let Some(authority) = cluster.cluster.rest.get_mut("certificate-authority") {
            *authority = json!(folder.join(authority.as_str().unwrap_or_default()));
        }
    }
    let file = json!(certificate);
    let user = User { rest: [("client-certificate".to_owned(), file.clone()), ("client-key".to_owned(), file)].into(), ..User::default() };
    let context = Context {
        cluster: "default-cluster".into(),
        user: "default-auth".into(),
        rest: [("namespace".to_owned(), json!("default"))].into(),
    };
    Kubeconfig {
        clusters: cluster.into_iter().collect(),
        users: vec![NamedUser { name: "default-auth".into(), user }],
        contexts: vec![NamedContext { name: "default-context".into(), context }],
        current_context: "default-context".into(),
        ..Kubeconfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn now() -> jiff::Timestamp {
        jiff::Timestamp::from_second(1_800_000_000).unwrap()
    }

    #[test]
    fn the_written_kubeconfig_is_used_until_its_certificate_ends() {
        let dir = tempfile::tempdir().unwrap();
        let authority = pki::Authority::create("ca", now()).unwrap();
        let leaf = pki::Leaf::client("system:node:n", Some("system:nodes"));
        let (certificate, key) = authority.issue(&leaf, now()).unwrap();
        private_key(dir.path(), CLIENT).unwrap();
        let current = store(dir.path(), CLIENT, &certificate, &key.to_pem()).unwrap();
        assert!(!unfinished_key(dir.path(), CLIENT).exists());
        let first = "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{name: c, context: {cluster: k, user: t}}]\n\
            clusters: [{name: k, cluster: {server: 'https://h:6443', certificate-authority: ca.crt}}]\nusers: [{name: t, user: {token: a.b}}]\n";
        let target = dir.path().join("kubelet.conf");
        assert!(!still_valid(&target, now()));
        with_certificate(Kubeconfig::from_yaml(first).unwrap(), Path::new("/etc/k"), &current).write(&target).unwrap();
        let written = Kubeconfig::read(&target).unwrap().unwrap();
        let (cluster, user) = written.current().unwrap();
        assert_eq!((cluster.server.as_str(), &cluster.rest["certificate-authority"]), ("https://h:6443", &json!("/etc/k/ca.crt")));
        assert!(user.token.is_none());
        assert!(still_valid(&target, now()));
        let much_later = now().checked_add(jiff::SignedDuration::from_hours(24 * 400)).unwrap();
        assert!(!still_valid(&target, much_later));
    }

    #[test]
    fn answers() {
        let check = |status: Value, wanted: Result<Option<&str>, &str>| {
            let request = json!({"metadata": {}, "spec": {"request": "", "signerName": ""}, "status": status});
            let got = answer(&serde_json::from_value(request).unwrap());
            assert_eq!(got, wanted.map(|found| found.map(str::to_owned)).map_err(str::to_owned));
        };
        check(json!({}), Ok(None));
        check(json!({"conditions": [{"type": "Approved", "status": "True"}]}), Ok(None));
        check(json!({"certificate": "UEVN"}), Ok(Some("PEM")));
        let denied = json!({"conditions": [{"type": "Denied", "status": "True", "reason": "No", "message": "who?"}]});
        check(denied, Err("it is denied, reason: No, message: who?"));
    }
}
