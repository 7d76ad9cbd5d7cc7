//! `--image-credential-provider-config`: which plugins there are and for which images (CredentialProviderConfig of kubelet.config.k8s.io).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::field::{self, FieldErrors};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Versions of the protocol between the kubelet and a plugin.
const V1: &str = "credentialprovider.kubelet.k8s.io/v1";
const PROTOCOLS: [&str; 3] = [V1, "credentialprovider.kubelet.k8s.io/v1alpha1", "credentialprovider.kubelet.k8s.io/v1beta1"];
const VERSIONS: [&str; 3] = ["kubelet.config.k8s.io/v1", "kubelet.config.k8s.io/v1beta1", "kubelet.config.k8s.io/v1alpha1"];
const KIND: &str = "CredentialProviderConfig";
const CACHES: [&str; 2] = ["ServiceAccount", "Token"];

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Provider {
    /// Of the program.
    pub name: String,
    pub match_images: Vec<String>,
    #[serde(deserialize_with = "duration")]
    pub default_cache_duration: Option<Duration>,
    /// Of the protocol.
    pub api_version: String,
    pub args: Vec<String>,
    pub env: Vec<Variable>,
    pub token_attributes: Option<TokenAttributes>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Variable {
    pub name: String,
    pub value: String,
}

/// What of the pod's service account a plugin is told.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct TokenAttributes {
    pub service_account_token_audience: String,
    pub cache_type: String,
    pub require_service_account: Option<bool>,
    pub required_service_account_annotation_keys: Vec<String>,
    pub optional_service_account_annotation_keys: Vec<String>,
}

impl TokenAttributes {
    /// What the plugin answers is good for one token, not for all that the account has.
    pub fn is_by_token(&self) -> bool {
        self.cache_type == "Token"
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Configuration {
    api_version: String,
    kind: String,
    providers: Vec<Provider>,
}

pub fn duration<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Duration>, D::Error> {
    let text = Option::<String>::deserialize(value)?;
    text.map(|text| base::duration::parse(&text).map_err(serde::de::Error::custom)).transpose()
}

/// The providers of a file, or of all files of a folder in the order of their names.
pub fn read(path: &Path, with_tokens: bool) -> Result<Vec<Provider>, String> {
    let metadata = std::fs::metadata(path).map_err(|error| format!("unable to access path {path:?}: {error}"))?;
    let files = if metadata.is_dir() { files(path)? } else { vec![path.to_owned()] };
    let mut providers: Vec<Provider> = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).map_err(|error| format!("unable to read file {file:?}: {error}"))?;
        providers.extend(parse(&text).map_err(|cause| format!("error decoding config {file:?}: {cause}"))?);
    }
    let errors = check(&providers, with_tokens);
    let texts: Vec<String> = errors.0.iter().map(ToString::to_string).collect();
    match &texts[..] {
        [] => Ok(providers),
        [one] => Err(format!("failed to validate credential provider config: {one}")),
        _ => Err(format!("failed to validate credential provider config: [{}]", texts.join(", "))),
    }
}

fn files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = std::fs::read_dir(folder).map_err(|error| format!("unable to read directory {folder:?}: {error}"))?;
    let known = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "json" || ending == "yaml" || ending == "yml");
    let mut files: Vec<PathBuf> =
        entries.filter_map(Result::ok).map(|entry| entry.path()).filter(known).filter(|path| !path.is_dir()).collect();
    files.sort();
    if files.is_empty() { Err(format!("no configuration files found in directory {folder:?}")) } else { Ok(files) }
}

fn parse(text: &str) -> Result<Vec<Provider>, String> {
    let value: Value = yaml::value(text).map_err(|error| error.to_string())?;
    let (version, kind) = (value["apiVersion"].as_str().unwrap_or_default(), value["kind"].as_str().unwrap_or_default());
    if kind != KIND || !VERSIONS.contains(&version) {
        return Err(format!("no kind {kind:?} is registered for version {version:?}"));
    }
    let configuration: Configuration = serde_json::from_value(value).map_err(|error| format!("strict decoding error: {error}"))?;
    debug_assert!(!configuration.api_version.is_empty() && !configuration.kind.is_empty());
    Ok(configuration.providers)
}

fn check(providers: &[Provider], with_tokens: bool) -> FieldErrors {
    let mut errors = FieldErrors::default();
    let path = field::Path::new("providers");
    if providers.is_empty() {
        errors.required(&path, "at least 1 item in plugins is required");
    }
    let mut names = BTreeSet::new();
    for provider in providers {
        let name = provider.name.as_str();
        let wrong = [
            (name.is_empty(), "provider name cannot be empty"),
            (name.contains('/'), "provider name cannot contain '/'"),
            (name.contains(' '), "provider name cannot contain spaces"),
            (name == ".", "provider name cannot be '.'"),
            (name == "..", "provider name cannot be '..'"),
        ];
        wrong.iter().filter(|(wrong, _)| *wrong).for_each(|(_, why)| errors.invalid(&path.child("name"), name, why));
        if !names.insert(name) {
            errors.duplicate(&path.child("name"), name);
        }
        if provider.api_version.is_empty() {
            errors.required(&path.child("apiVersion"), "");
        } else if !PROTOCOLS.contains(&provider.api_version.as_str()) {
            errors.not_supported(&path.child("apiVersion"), provider.api_version.as_str(), &PROTOCOLS);
        }
        if provider.match_images.is_empty() {
            errors.required(&path.child("matchImages"), "at least 1 item in matchImages is required");
        }
        for image in provider.match_images.iter().filter(|image| image.is_empty() || image.contains("://")) {
            errors.invalid(
                &path.child("matchImages"),
                image.as_str(),
                "match image is invalid: it must be a host, perhaps with port and path",
            );
        }
        if provider.default_cache_duration.is_none() {
            errors.required(&path.child("defaultCacheDuration"), "");
        }
        if let Some(attributes) = &provider.token_attributes {
            check_attributes(&mut errors, &path.child("tokenAttributes"), provider, attributes, with_tokens);
        }
    }
    errors
}

fn check_attributes(errors: &mut FieldErrors, path: &field::Path, provider: &Provider, attributes: &TokenAttributes, with_tokens: bool) {
    if !with_tokens {
        let gate = "KubeletServiceAccountTokenForCredentialProviders";
        errors.forbidden(path, &format!("tokenAttributes is not supported when {gate} feature gate is disabled"));
    }
    if attributes.service_account_token_audience.is_empty() {
        errors.required(&path.child("serviceAccountTokenAudience"), "");
    }
    if attributes.require_service_account.is_none() {
        errors.required(&path.child("requireServiceAccount"), "");
    }
    if provider.api_version != V1 {
        errors.forbidden(path, &format!("tokenAttributes is only supported for {V1} API version"));
    }
    let (required, optional) = (&attributes.required_service_account_annotation_keys, &attributes.optional_service_account_annotation_keys);
    if attributes.require_service_account == Some(false) && !required.is_empty() {
        let why = "requireServiceAccount cannot be false when requiredServiceAccountAnnotationKeys is set";
        errors.forbidden(&path.child("requiredServiceAccountAnnotationKeys"), why);
    }
    for (name, keys) in [("requiredServiceAccountAnnotationKeys", required), ("optionalServiceAccountAnnotationKeys", optional)] {
        let mut seen = BTreeSet::new();
        for key in keys {
            for why in api::names::qualified_name(&key.to_lowercase()) {
                errors.invalid(&path.child(name), key.as_str(), &why);
            }
            if !seen.insert(key) {
                errors.duplicate(&path.child(name), key.as_str());
            }
        }
    }
    for key in required.iter().filter(|key| optional.contains(key)) {
        errors.invalid(path, key.as_str(), "annotation keys cannot be both required and optional");
    }
    let cache = attributes.cache_type.as_str();
    if cache.is_empty() {
        let why = format!("cacheType is required to be set when tokenAttributes is specified. Supported values are: {}", CACHES.join(", "));
        errors.required(&path.child("cacheType"), &why);
    } else if !CACHES.contains(&cache) {
        errors.not_supported(&path.child("cacheType"), cache, &CACHES);
    }
}

/// The annotations that a plugin is told; none if the account lacks one that it must have.
pub fn annotations(attributes: &TokenAttributes, all: &BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
    let pair = |key: &String| Some((key.clone(), all.get(key)?.clone()));
    let required = attributes.required_service_account_annotation_keys.iter().map(pair);
    let mut out = required.collect::<Option<BTreeMap<_, _>>>()?;
    out.extend(attributes.optional_service_account_annotation_keys.iter().filter_map(pair));
    Some(out)
}
