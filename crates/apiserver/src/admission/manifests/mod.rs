//! Webhook configurations and admission policies from files (KEP-5793). They apply from the first request, and the API can neither show nor change them.

mod load;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use api::features::{Features, Gate};
use api::{FieldErrors, Path, StatusError};
use base::Boxed;
use base::scrape::{self, Family, labels};
use kinds::{Kind, Object};
use parking_lot::Mutex;

use self::load::{Files, ManifestError};
use super::{AdmissionRequest, Operation, Plugin};

const GROUP: &str = "admissionregistration.k8s.io";
const SUFFIX: &str = ".static.k8s.io";

#[derive(Default)]
struct State {
    files: Files,
    objects: Vec<Box<dyn Object>>,
    /// The count and the last time of reloads, by status.
    reloads: BTreeMap<&'static str, (u32, jiff::Timestamp)>,
}

/// The `staticManifestsDir` of one plugin. The default is empty.
#[derive(Default)]
pub struct Manifests {
    directory: PathBuf,
    kinds: &'static [&'static str],
    features: Features,
    generation: AtomicI64,
    state: Mutex<State>,
}

impl Manifests {
    pub fn load(directory: PathBuf, kinds: &'static [&'static str], features: &Features) -> Result<Self, ManifestError> {
        if !features.has(Gate::ManifestBasedAdmissionControlConfig) {
            return Err(ManifestError::Disabled);
        }
        if !directory.is_absolute() {
            return Err(ManifestError::Relative(directory));
        }
        let manifests = Self { directory, kinds, features: features.clone(), generation: AtomicI64::new(0), state: Mutex::default() };
        manifests.reload()?;
        Ok(manifests)
    }

    /// Returns whether the files have changed.
    fn reload(&self) -> Result<bool, ManifestError> {
        let files = load::read(&self.directory)?;
        if files == self.state.lock().files {
            return Ok(false);
        }
        let objects = load::parse(&files, self.kinds, &self.features)?;
        let mut state = self.state.lock();
        (state.files, state.objects) = (files, objects);
        self.generation.fetch_add(1, Ordering::Release);
        Ok(true)
    }

    pub async fn follow(self: Arc<Self>) {
        loop {
            tokio::time::sleep(crate::options::file::LOOK_EVERY).await;
            let status = match self.reload() {
                Ok(false) => continue,
                Ok(true) => {
                    tracing::info!(directory = %self.directory.display(), "reloaded the admission manifests");
                    "success"
                }
                Err(error) => {
                    tracing::error!(%error, "cannot reload the admission manifests; keeping the previous ones");
                    "failure"
                }
            };
            let mut state = self.state.lock();
            let reloads = state.reloads.entry(status).or_default();
            *reloads = (reloads.0.saturating_add(1), base::clock::now());
        }
    }

    /// Changes whenever the objects do.
    pub fn generation(&self) -> i64 {
        self.generation.load(Ordering::Acquire)
    }

    /// A consistent copy of all objects, sorted by name.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(self.state.lock().objects.iter().map(|object| object.clone_object()).collect())
    }
}

pub struct Snapshot(Vec<Box<dyn Object>>);

impl Snapshot {
    pub fn of<K: Kind>(&self) -> impl Iterator<Item = &K> {
        self.0.iter().filter_map(|object| object.get())
    }
}

/// By the name of the plugin.
pub type ByPlugin = BTreeMap<String, Arc<Manifests>>;

pub fn metrics(all: &ByPlugin, server: &str) -> String {
    let family = |name, kind, help| Family::new(&format!("apiserver_manifest_admission_config_controller_{name}"), kind, help);
    let mut counts = family("automatic_reloads_total", scrape::Kind::COUNTER, "Reloads of admission manifests");
    let mut times = family("automatic_reload_last_timestamp_seconds", scrape::Kind::GAUGE, "Time of the last reload");
    let mut hashes = family("last_config_info", scrape::Kind::GAUGE, "Hash of the manifests in effect");
    for (plugin, manifests) in all {
        let with = |name: &str, value: &str| labels(&[("apiserver_id_hash", server), ("plugin", plugin), (name, value)]);
        let state = manifests.state.lock();
        for (status, (count, time)) in &state.reloads {
            counts.add(&with("status", status), (*count).into());
            times.add(&with("status", status), time.as_second() as f64);
        }
        let contents: String = state.files.iter().flat_map(|(_, text)| [text.as_str(), "\0"]).collect();
        hashes.add(&with("hash", &crate::metrics::hash_label(contents.as_bytes())), 1.0);
    }
    let mut text = String::new();
    [counts, times, hashes].into_iter().for_each(|family| family.write(&mut text));
    text
}

/// Keeps API objects from posing as static ones in errors, metrics and the audit log.
pub struct ReservedNames;

impl Plugin for ReservedNames {
    fn name(&self) -> &'static str {
        "ReservedStaticNames"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            if request.operation != Operation::Create || !request.name.ends_with(SUFFIX) {
                return Ok(());
            }
            let detail = format!(
                "names ending with {SUFFIX:?} are reserved for static manifest-based configurations and cannot be managed via the API"
            );
            if !request.features.has(Gate::ManifestBasedAdmissionControlConfig) {
                let is_reserved = Gate::ManifestBasedAdmissionControlConfig.spec(request.features.release()).is_some();
                request.record.warn(is_reserved.then(|| format!("metadata.name: {detail}")));
                return Ok(());
            }
            let mut errors = FieldErrors::default();
            errors.invalid(&Path::new("metadata").child("name"), request.name, &detail);
            Err(StatusError::invalid(GROUP, request.info.kind, request.name, &errors))
        })
    }
}
