//! Rules on files that volumes show: keys of Secrets and ConfigMaps, fields of the pod, tokens, certificates.

use api::core::v1::{
    ClusterTrustBundleProjection, DownwardAPIVolumeFile, KeyToPath, PodCertificateProjection, ProjectedVolumeSource, VolumeProjection,
};
use api::{FieldErrors, Path, names};

use super::volumes::{local_path, mode, owner};
use super::{each, env, required, selectors, shown};

const CONFLICT: &str = "conflicting duplicate paths";

pub fn items(errors: &mut FieldErrors, path: &Path, items: Option<&[KeyToPath]>) {
    for (index, item) in items.into_iter().flatten().enumerate() {
        let path = path.index(index);
        required(errors, &path.child("key"), &item.key, "");
        required(errors, &path.child("path"), &item.path, "");
        local_path(errors, &path.child("path"), &item.path);
        mode(errors, &path.child("mode"), item.mode);
        owner(errors, &path, "user", item.user);
    }
}

/// Upstream's errors name the source, not the file.
pub fn downward_files(errors: &mut FieldErrors, path: &Path, files: Option<&[DownwardAPIVolumeFile]>) {
    for file in files.into_iter().flatten() {
        required(errors, &path.child("path"), &file.path, "");
        local_path(errors, &path.child("path"), &file.path);
        match (&file.field_ref, &file.resource_field_ref) {
            (Some(field), other) => {
                env::field_ref(errors, &path.child("fieldRef"), field, env::VOLUME_FIELDS);
                if other.is_some() {
                    errors.invalid(path, "resource", "fieldRef and resourceFieldRef can not be specified simultaneously");
                }
            }
            (None, Some(field)) => env::resource_field_ref(errors, &path.child("resourceFieldRef"), field, true),
            (None, None) => errors.required(path, "one of fieldRef and resourceFieldRef is required"),
        }
        mode(errors, &path.child("mode"), file.mode);
        owner(errors, path, "user", file.user);
    }
}

pub fn projected(errors: &mut FieldErrors, path: &Path, volume: &ProjectedVolumeSource) {
    mode(errors, &path.child("defaultMode"), volume.default_mode);
    owner(errors, path, "defaultUser", volume.default_user);
    let mut paths = Paths { path, seen: Vec::new() };
    for (index, source) in volume.sources.iter().flatten().enumerate() {
        let path = path.child("sources").index(index);
        let count = source_rules(errors, &path, source, &mut paths);
        if count > 1 {
            errors.forbidden(&path, "may not specify more than 1 volume type per source");
        }
    }
}

/// The files of all sources of a volume: no two may have the same path.
struct Paths<'a> {
    /// Of the volume, where the conflicts are reported.
    path: &'a Path,
    seen: Vec<&'a str>,
}

impl<'a> Paths<'a> {
    fn add(&mut self, errors: &mut FieldErrors, file: &'a str, owner: &str) {
        if self.seen.contains(&file) {
            errors.invalid(self.path, owner, CONFLICT);
        }
        self.seen.push(file);
    }

    fn add_items(&mut self, errors: &mut FieldErrors, items: Option<&'a [KeyToPath]>, owner: &str) {
        for item in items.into_iter().flatten().filter(|item| !item.path.is_empty()) {
            self.add(errors, &item.path, owner);
        }
    }
}

fn source_rules<'a>(errors: &mut FieldErrors, path: &Path, source: &'a VolumeProjection, paths: &mut Paths<'a>) -> usize {
    let mut count = 0;
    if let Some(secret) = &source.secret {
        count += 1;
        required(errors, &path.child("secret").child("name"), &secret.name, "");
        items(errors, &path.child("secret").child("items"), secret.items.as_deref());
        paths.add_items(errors, secret.items.as_deref(), &secret.name);
    }
    if let Some(map) = &source.config_map {
        count += 1;
        required(errors, &path.child("configMap").child("name"), &map.name, "");
        items(errors, &path.child("configMap").child("items"), map.items.as_deref());
        paths.add_items(errors, map.items.as_deref(), &map.name);
    }
    if let Some(fields) = &source.downward_api {
        count += 1;
        downward_files(errors, &path.child("downwardAPI"), fields.items.as_deref());
        for file in fields.items.iter().flatten().filter(|file| !file.path.is_empty()) {
            paths.add(errors, &file.path, &file.path);
        }
    }
    if let Some(token) = &source.service_account_token {
        count += 1;
        token_lifetime(errors, &path.child("serviceAccountToken").child("expirationSeconds"), token.expiration_seconds.unwrap_or(3600));
        owner(errors, path, "serviceAccountToken.user", token.user);
        required(errors, &paths.path.child("path"), &token.path, "");
        local_path(errors, &paths.path.child("path"), &token.path);
    }
    if let Some(bundle) = &source.cluster_trust_bundle {
        count += 1;
        trust_bundle(errors, &path.child("clusterTrustBundle"), bundle);
        paths.add(errors, &bundle.path, &bundle.path);
    }
    if let Some(certificate) = &source.pod_certificate {
        count += 1;
        pod_certificate(errors, &path.child("podCertificate"), certificate, paths);
    }
    count
}

/// From ten minutes to about 136 years, in seconds.
pub fn token_lifetime(errors: &mut FieldErrors, path: &Path, seconds: i64) {
    if seconds < 600 {
        errors.invalid(path, seconds, "may not specify a duration less than 10 minutes");
    }
    if seconds > 1 << 32 {
        errors.invalid(path, seconds, "may not specify a duration larger than 2^32 seconds");
    }
}

fn trust_bundle(errors: &mut FieldErrors, path: &Path, bundle: &ClusterTrustBundleProjection) {
    match (&bundle.name, &bundle.signer_name) {
        (Some(_), Some(_)) => errors.invalid(path, &shown(bundle), "only one of name and signerName may be used"),
        (Some(name), None) => {
            required(errors, &path.child("name"), name, "must be a valid object name");
            // Bundles of a signer are called `example.com:signer:name`.
            for problem in name.split(':').flat_map(names::dns_subdomain).take(1) {
                errors.invalid(&path.child("name"), name, &format!("not a valid clustertrustbundlename: {problem}"));
            }
            if let Some(selector) = &bundle.label_selector {
                errors.invalid(&path.child("labelSelector"), &shown(selector), "labelSelector must be unset if name is specified");
            }
        }
        (None, Some(signer)) => {
            required(errors, &path.child("signerName"), signer, "must be a valid signer name");
            signer_name(errors, &path.child("signerName"), signer);
            selectors::label_selector(errors, &path.child("labelSelector"), bundle.label_selector.as_ref());
        }
        (None, None) => errors.required(path, "either name or signerName must be specified"),
    }
    required(errors, &path.child("path"), &bundle.path, "");
    local_path(errors, &path.child("path"), &bundle.path);
    owner(errors, path, "user", bundle.user);
}

const KEY_TYPES: &[&str] = &["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];

fn pod_certificate<'a>(errors: &mut FieldErrors, path: &Path, source: &'a PodCertificateProjection, paths: &mut Paths<'a>) {
    signer_name(errors, &path.child("signerName"), &source.signer_name);
    if !KEY_TYPES.contains(&source.key_type.as_str()) {
        errors.not_supported(&path.child("keyType"), &source.key_type, KEY_TYPES);
    }
    if let Some(seconds) = source.max_expiration_seconds {
        let path = path.child("maxExpirationSeconds");
        // One day for the cluster's own signers, 91 for others.
        let max = if source.signer_name.starts_with("kubernetes.io/") { 86_400 } else { 7_862_400 };
        if seconds < 3600 {
            errors.invalid(&path, seconds, "if provided, maxExpirationSeconds must be >= 3600");
        }
        if seconds > max {
            errors.invalid(&path, seconds, &format!("if provided, maxExpirationSeconds must be <= {max}"));
        }
    }
    let mut has_path = false;
    for (field, file) in [
        ("credentialBundlePath", &source.credential_bundle_path),
        ("keyPath", &source.key_path),
        ("certificateChainPath", &source.certificate_chain_path),
    ] {
        let Some(file) = file.as_deref().filter(|file| !file.is_empty()) else { continue };
        has_path = true;
        local_path(errors, &path.child(field), file);
        paths.add(errors, file, file);
    }
    if !has_path {
        errors.required(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath");
    }
    owner(errors, path, "user", source.user);
}

/// `example.com/name`: who signs certificates.
pub fn signer_name(errors: &mut FieldErrors, path: &Path, signer: &str) {
    if signer.is_empty() {
        errors.required(path, "");
        return;
    }
    let parts: Vec<&str> = signer.split('/').collect();
    let [domain, name] = parts[..] else {
        errors.invalid(path, signer, "must be a fully qualified domain and path of the form 'example.com/signer-name'");
        return;
    };
    if domain.len() > 253 {
        errors.too_long(path, 253);
    }
    for label in domain.split('.') {
        let problems = names::dns_label(label).into_iter();
        each(errors, path, domain, problems.map(|problem| format!("validating label {label:?}: {problem}")).collect());
    }
    if !domain.contains('.') {
        errors.invalid(path, domain, "should be a domain with at least two segments separated by dots");
    }
    for label in name.split('.') {
        let problems = names::dns_subdomain(label).into_iter();
        each(errors, path, name, problems.map(|problem| format!("validating label {label:?}: {problem}")).collect());
    }
}
