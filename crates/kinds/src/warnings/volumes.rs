//! Volumes that are old, or whose files would hide each other.

use api::Path;
use api::core::v1::{DownwardAPIVolumeFile, KeyToPath, PersistentVolumeClaimSpec, Volume, VolumeProjection};

use super::{containers, labels};

pub fn warn(path: &Path, volumes: &[Volume], found: &mut Vec<String>) {
    for (index, volume) in volumes.iter().enumerate() {
        let path = path.index(index);
        labels::volume(&path, volume, found);
        if let Some(template) = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref()) {
            claim_spec(&path.child("ephemeral").child("volumeClaimTemplate").child("spec"), &template.spec, found);
        }
    }
    volumes.iter().for_each(|volume| overlaps(volume, found));
}

/// Sizes that are no whole bytes.
pub fn claim_spec(path: &Path, spec: &PersistentVolumeClaimSpec, found: &mut Vec<String>) {
    let Some(resources) = &spec.resources else { return };
    let path = path.child("resources");
    containers::fraction(&path.child("requests"), resources.requests.as_ref(), "storage", found);
    containers::fraction(&path.child("limits"), resources.limits.as_ref(), "storage", found);
}

/// A file of a volume, and the source that it comes from if the volume has several.
struct File {
    path: String,
    source: String,
}

impl File {
    fn shown(&self) -> String {
        if self.source.is_empty() { format!("{:?}", self.path) } else { format!("{:?} ({})", self.path, self.source) }
    }

    /// The same file, or one in a folder of the other's name.
    fn hides(&self, other: &Self) -> bool {
        let is_in = |a: &str, b: &str| a.strip_prefix(b).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        is_in(&self.path, &other.path) || is_in(&other.path, &self.path)
    }
}

fn overlaps(volume: &Volume, found: &mut Vec<String>) {
    let (what, files) = if let Some(map) = &volume.config_map {
        (format!("ConfigMap {:?}", map.name), keys(map.items.as_deref(), ""))
    } else if let Some(secret) = &volume.secret {
        (format!("Secret {:?}", secret.secret_name.as_deref().unwrap_or_default()), keys(secret.items.as_deref(), ""))
    } else if let Some(fields) = &volume.downward_api {
        ("DownwardAPI".to_owned(), fields_of(fields.items.as_deref(), ""))
    } else if let Some(projected) = &volume.projected {
        let sources = projected.sources.as_deref().unwrap_or_default();
        if sources.iter().any(|source| *source == Default::default()) {
            found.push(format!("volume {:?} (Projected) has no sources provided", volume.name));
        }
        ("Projected".to_owned(), sources.iter().flat_map(projected_files).collect())
    } else {
        return;
    };
    let mut seen: Vec<File> = Vec::new();
    for file in files {
        let file = File { path: file.path.trim_end_matches('/').to_owned(), ..file };
        for other in seen.iter().filter(|other| file.hides(other)) {
            let name = &volume.name;
            found.push(format!("volume {name:?} ({what}): overlapping paths: {} with {}", file.shown(), other.shown()));
        }
        seen.push(file);
    }
}

fn files<'a>(paths: impl Iterator<Item = &'a str>, source: &str) -> Vec<File> {
    let paths = paths.filter(|path| !path.is_empty());
    paths.map(|path| File { path: path.to_owned(), source: source.to_owned() }).collect()
}

fn keys(items: Option<&[KeyToPath]>, source: &str) -> Vec<File> {
    files(items.into_iter().flatten().map(|item| item.path.as_str()), source)
}

fn fields_of(items: Option<&[DownwardAPIVolumeFile]>, source: &str) -> Vec<File> {
    files(items.into_iter().flatten().map(|item| item.path.as_str()), source)
}

fn projected_files(source: &VolumeProjection) -> Vec<File> {
    let mut all = Vec::new();
    if let Some(map) = &source.config_map {
        all.extend(keys(map.items.as_deref(), &format!("ConfigMap {:?}", map.name)));
    }
    if let Some(secret) = &source.secret {
        all.extend(keys(secret.items.as_deref(), &format!("Secret {:?}", secret.name)));
    }
    if let Some(fields) = &source.downward_api {
        all.extend(fields_of(fields.items.as_deref(), "DownwardAPI"));
    }
    if let Some(token) = &source.service_account_token {
        all.extend(files([token.path.as_str()].into_iter(), "ServiceAccountToken"));
    }
    if let Some(bundle) = &source.cluster_trust_bundle {
        let name = bundle.name.as_deref().or(bundle.signer_name.as_deref()).unwrap_or_default();
        all.extend(files([bundle.path.as_str()].into_iter(), &format!("ClusterTrustBundle {name:?}")));
    }
    if let Some(certificate) = &source.pod_certificate {
        for (path, part) in [
            (&certificate.certificate_chain_path, "chain"),
            (&certificate.key_path, "key"),
            (&certificate.credential_bundle_path, "credential bundle"),
        ] {
            all.extend(files(path.as_deref().into_iter(), &format!("PodCertificate {part}")));
        }
    }
    all
}
