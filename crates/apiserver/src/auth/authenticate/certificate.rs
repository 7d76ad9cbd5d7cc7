//! Users of client certificates: CN is the name, O the groups (apiserver/pkg/authentication/request/x509).

use std::path::Path;
use std::sync::Arc;

use base::clock;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use pki::verify::ClientRoots;
use prometheus_client::metrics::histogram::Histogram;

use crate::auth::identity::{CREDENTIAL_ID, mark_authenticated};
use crate::auth::{AuthError, PeerCertificates, UserInfo};
use crate::options::file::Living;

/// More than the largest cluster has nodes: beyond it, nearly every request verifies a signature.
const CACHE_SIZE: usize = 1 << 17;

/// Certificates that were verified, by the leaf's DER: a connection shows the same one with each request.
pub struct Certificates {
    file: Living,
    roots: RwLock<ClientRoots>,
    known: Mutex<HashMap<Box<[u8]>, Verified>>,
    /// For how many seconds more the certificates of requests are good.
    left: Histogram,
    reads_uid: bool,
}

/// Until when, and who.
type Verified = (jiff::Timestamp, Arc<UserInfo>);

impl Certificates {
    pub fn new(ca_file: &Path, left: Histogram, reads_uid: bool) -> Result<Self, AuthError> {
        let file = Living::read("--client-ca-file", ca_file).map_err(AuthError)?;
        let roots = ClientRoots::from_pem(&file.text).map_err(|error| AuthError(file.wrong(&error.to_string())))?;
        Ok(Self { file, roots: RwLock::new(roots), known: Mutex::default(), left, reads_uid })
    }

    /// Follows the file from now on.
    pub fn start(self: &Arc<Self>, tasks: &base::Tasks) {
        let (certificates, mut file) = (self.clone(), self.file.clone());
        tasks.spawn("apiserver-client-ca", async move {
            loop {
                file.changed().await;
                file.told(certificates.change(&file.text));
            }
        });
    }

    fn change(&self, pem: &str) -> Result<(), String> {
        let new = ClientRoots::from_pem(pem).map_err(|error| error.to_string())?;
        let mut roots = self.roots.write();
        *roots = new;
        self.known.lock().clear();
        Ok(())
    }

    /// `None` when the certificate is not believed: other ways to authenticate are tried then.
    pub fn user(&self, peer: &PeerCertificates) -> Option<Arc<UserInfo>> {
        let now = clock::now();
        let leaf = peer.0.first()?.as_ref();
        if let Some((until, user)) = self.known.lock().get(leaf) {
            self.left.observe(until.as_second().saturating_sub(now.as_second()) as f64);
            return (now <= *until).then(|| user.clone());
        }
        // Held to the end, or what the authorities of before have signed could be remembered after a change.
        let roots = self.roots.read();
        let certificate = match roots.verify(&peer.0, now) {
            Ok(certificate) => certificate,
            Err(error) => {
                tracing::warn!(%error, "a client certificate is refused");
                return None;
            }
        };
        if certificate.common_name.is_empty() {
            return None;
        }
        self.left.observe(certificate.not_after.as_second().saturating_sub(now.as_second()) as f64);
        let mut user = UserInfo {
            extra: [(CREDENTIAL_ID.to_owned(), vec![certificate.credential_id()])].into(),
            uid: certificate.uid.filter(|_| self.reads_uid).unwrap_or_default(),
            name: certificate.common_name,
            groups: certificate.organizations,
        };
        mark_authenticated(&mut user);
        let user = Arc::new(user);
        let mut known = self.known.lock();
        if known.len() >= CACHE_SIZE {
            known.clear();
        }
        known.insert(leaf.into(), (certificate.not_after, user.clone()));
        Some(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_uid_needs_its_gate() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, include_str!("testdata/ca.crt")).unwrap();
        let peer = PeerCertificates([pki::Certificate::from_pem(include_str!("testdata/uid.crt")).unwrap().der].into());
        let uid = |reads_uid| Certificates::new(file.path(), Histogram::new([]), reads_uid).unwrap().user(&peer).unwrap().uid.clone();
        assert_eq!([true, false].map(uid), ["id-7", ""]);
    }

    #[test]
    fn common_name_and_organization_are_user_and_group() {
        let dir = tempfile::tempdir().unwrap();
        let now = clock::now();
        let ca = pki::Authority::create("kubernetes", now).unwrap();
        let path = dir.path().join("ca.crt");
        std::fs::write(&path, &ca.certificate_pem).unwrap();
        let certificates = Certificates::new(&path, Histogram::new([]), true).unwrap();
        let peer = |authority: &pki::Authority| {
            let (pem, _) = authority.issue(&pki::Leaf::client("alice", Some("devs")), now).unwrap();
            PeerCertificates(Arc::from(vec![pki::Certificate::from_pem(&pem).unwrap().der]))
        };
        let mine = peer(&ca);
        let user = certificates.user(&mine).unwrap();
        assert_eq!((user.name.as_str(), user.groups.as_slice()), ("alice", &["devs".to_owned(), "system:authenticated".to_owned()][..]));
        assert!(user.extra[CREDENTIAL_ID][0].starts_with("X509SHA256="));
        assert!(Arc::ptr_eq(&user, &certificates.user(&mine).unwrap()));
        assert!(certificates.user(&peer(&pki::Authority::create("kubernetes", now).unwrap())).is_none());
    }
}
