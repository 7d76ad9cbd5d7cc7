//! Other API servers behind this one: an APIService names the Service that answers for a group's version (kube-aggregator). Requests go there in the caller's
//! name, and what it offers is part of discovery.

mod ask;
mod availability;
mod documents;
mod forward;
mod peers;
mod reconciler;
mod registration;
mod trust;

use std::path::PathBuf;
use std::sync::Arc;

use hashbrown::HashMap;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use serde_json::Value;

pub use availability::is_available;
pub use documents::{Description, Merged};
pub use peers::Peers;
pub use reconciler::keep;

use crate::Objects;
use crate::callouts::{CallError, Callouts, Destination, Identity, Peer, Remote, Trust};
use crate::options::Options;

/// A group's version that another server answers for.
pub struct Extension {
    /// Of its APIService.
    pub name: String,
    pub group: String,
    pub version: String,
    /// Its place among the groups, and the version's in the group.
    pub priority: (i32, i32),
    pub is_available: bool,
    pub remote: Result<Arc<Remote>, CallError>,
}

impl Extension {
    fn new(service: &APIService, callouts: &Callouts, identity: Option<&Arc<Identity>>) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let peer = peer(spec, identity)?;
        Some(Self {
            name: service.metadata.name.clone().unwrap_or_default(),
            group: spec.group.clone().unwrap_or_default(),
            version: spec.version.clone().unwrap_or_default(),
            priority: (spec.group_priority_minimum, spec.version_priority),
            is_available: is_available(service),
            remote: callouts.remote(&peer),
        })
    }

    /// Where the group's version begins.
    pub fn root(&self) -> String {
        root(&self.group, &self.version)
    }
}

fn root(group: &str, version: &str) -> String {
    if group.is_empty() { format!("/api/{version}") } else { format!("/apis/{group}/{version}") }
}

/// `None`: this server answers itself.
fn peer(spec: &APIServiceSpec, identity: Option<&Arc<Identity>>) -> Option<Peer> {
    let service = spec.service.as_ref()?;
    let place = Destination::Service {
        namespace: service.namespace.clone().unwrap_or_default(),
        name: service.name.clone().unwrap_or_default(),
        port: service.port.and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
    };
    let trust = match spec.insecure_skip_tls_verify {
        Some(true) => Trust::Anybody,
        _ => Trust::of(spec.ca_bundle.as_ref().map(|bundle| bundle.0.as_slice())),
    };
    Some(Peer { place, trust, identity: identity.cloned() })
}

fn identity((certificate, key): &(PathBuf, PathBuf)) -> Result<Arc<Identity>, String> {
    let read = |path: &std::path::Path| std::fs::read_to_string(path).map_err(|cause| format!("{}: {cause}", path.display()));
    let (certificate, key) = (read(certificate)?, read(key)?);
    pki::tls::certified_key(&certificate, &key).map_err(|error| format!("--proxy-client-cert-file: {error}"))?;
    Ok(Arc::new(Identity { certificate, key }))
}

type Extensions = Arc<Vec<Arc<Extension>>>;

pub struct Aggregation {
    objects: Objects,
    callouts: Arc<Callouts>,
    /// The files of the certificate that other servers are shown, and what they held last.
    files: Option<(PathBuf, PathBuf)>,
    identity: RwLock<Option<Arc<Identity>>>,
    /// By what other servers believe this one.
    trust: crate::auth::AuthOptions,
    /// With the revision of the APIServices that they are made of.
    known: RwLock<(i64, Extensions)>,
    /// The APIResourceList that each server gave when it was last looked at, by APIService.
    offers: Mutex<HashMap<String, Arc<Value>>>,
    /// How often a server was found missing that had been there. No `Counter`: another metric has the name that it would have.
    pub losses: Family<Loss, Gauge>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Loss {
    /// Of the APIService.
    name: String,
    reason: &'static str,
}

impl Aggregation {
    pub fn new(options: &Options, callouts: Arc<Callouts>) -> Result<Self, String> {
        let files = match (&options.proxy_client_cert_file, &options.proxy_client_key_file) {
            (Some(certificate), Some(key)) => Some((certificate.clone(), key.clone())),
            (None, None) => None,
            _ => return Err("--proxy-client-cert-file and --proxy-client-key-file must be set together".into()),
        };
        Ok(Self {
            objects: callouts.objects().clone(),
            callouts,
            identity: RwLock::new(files.as_ref().map(identity).transpose()?),
            files,
            trust: options.auth.clone(),
            known: RwLock::default(),
            offers: Mutex::default(),
            losses: Family::default(),
        })
    }

    /// Shows what the files hold now: they are renewed while the server runs.
    pub fn reload(&self) {
        match self.files.as_ref().map(identity).transpose() {
            Ok(fresh) if fresh == *self.identity.read() => {}
            Ok(fresh) => {
                *self.identity.write() = fresh;
                *self.known.write() = Default::default();
            }
            Err(error) => tracing::warn!(error, "cannot reload the proxy client certificate; keeping the previous one"),
        }
    }

    /// By name.
    pub fn extensions(&self) -> Extensions {
        let changed = self.objects.changed::<APIService>();
        {
            let known = self.known.read();
            if known.0 == changed {
                return known.1.clone();
            }
        }
        let services = self.objects.list::<APIService>(None);
        let identity = self.identity.read().clone();
        let found = services.iter().filter_map(|service| Extension::new(service, &self.callouts, identity.as_ref()));
        let found: Extensions = Arc::new(found.map(Arc::new).collect());
        *self.known.write() = (changed, found.clone());
        found
    }

    /// Who answers for a group's version instead of this server.
    pub fn find(&self, group: &str, version: &str) -> Option<Arc<Extension>> {
        self.extensions().iter().find(|extension| extension.group == group && extension.version == version).cloned()
    }

    /// Who answers for a path that names no object: `/apis/GROUP/VERSION` and all below it.
    pub fn find_path(&self, path: &str) -> Option<Arc<Extension>> {
        let mut parts = path.strip_prefix("/apis/")?.splitn(3, '/');
        self.find(parts.next()?, parts.next().filter(|version| !version.is_empty())?)
    }

    fn offer(&self, name: &str) -> Option<Arc<Value>> {
        self.offers.lock().get(name).cloned()
    }

    /// Notes what a server offers; `None`: it does not answer.
    fn note(&self, name: &str, offer: Option<Value>) {
        let mut offers = self.offers.lock();
        match offer {
            None => _ = offers.remove(name),
            Some(offer) if offers.get(name).is_some_and(|known| **known == offer) => {}
            Some(offer) => _ = offers.insert(name.to_owned(), Arc::new(offer)),
        }
    }
}
