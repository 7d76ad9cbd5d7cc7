//! EncryptionConfiguration: which resources are encrypted by which keys (apiserver/pkg/apis/apiserver, its validation and encryptionconfig/config.go).

use std::path::PathBuf;
use std::sync::Arc;

use api::{FieldErrors, Path};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::cipher::Cipher;
use super::plugin::Plugin;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Configuration {
    #[serde(default)]
    pub resources: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    #[serde(default)]
    pub resources: Vec<String>,
    #[serde(default)]
    pub providers: Vec<Provider>,
}

/// One of its fields is there.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    aescbc: Option<Keys>,
    aesgcm: Option<Keys>,
    secretbox: Option<Keys>,
    identity: Option<Identity>,
    kms: Option<Kms>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Kms {
    #[serde(default)]
    api_version: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    endpoint: String,
    timeout: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    #[serde(default)]
    keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    #[serde(default)]
    name: String,
    #[serde(default)]
    secret: String,
}

/// Group and resource; `*` is any.
pub type GroupResource = (String, String);

/// `deployments.apps`, `secrets`, `*.apps`, `*.` for the core group, `*.*`.
pub fn group_resource(text: &str) -> GroupResource {
    let (resource, group) = text.split_once('.').unwrap_or((text, ""));
    (group.to_owned(), resource.to_owned())
}

/// A way to store an object.
pub struct Way {
    /// What its bytes begin with.
    pub prefix: String,
    pub by: By,
}

pub enum By {
    /// It is stored as it is.
    Nothing,
    Key(Cipher),
    Plugin(Arc<Plugin>),
}

impl Entry {
    /// The ways of its providers in their order: the first writes, all read.
    pub fn ways(&self, path: &Path, errors: &mut FieldErrors) -> Vec<Way> {
        check_resources(&self.resources, &path.child("resources"), errors);
        let at = path.child("providers");
        if self.providers.is_empty() {
            errors.required(&at, "at least one provider is required");
        }
        self.providers.iter().enumerate().flat_map(|(index, provider)| provider.ways(&at.index(index), errors)).collect()
    }
}

/// Makes a cipher of a key; `None`: it has the wrong length.
type Make = fn(&[u8]) -> Option<Cipher>;

impl Provider {
    fn ways(&self, path: &Path, errors: &mut FieldErrors) -> Vec<Way> {
        let with_keys: [(&str, &Option<Keys>, Make); 3] = [
            ("aescbc", &self.aescbc, Cipher::cbc),
            ("aesgcm", &self.aesgcm, Cipher::gcm),
            ("secretbox", &self.secretbox, Cipher::secretbox),
        ];
        let named = with_keys.iter().filter(|(_, keys, _)| keys.is_some()).count();
        if named + usize::from(self.identity.is_some()) + usize::from(self.kms.is_some()) != 1 {
            errors.invalid(
                path,
                "",
                "exactly one of aescbc, aesgcm, secretbox, kms, identity is needed: each provider is an element of its own",
            );
        }
        let plugin = self.kms.as_ref().and_then(|kms| kms.plugin(&path.child("kms"), errors));
        let mut ways: Vec<Way> = plugin
            .map(|plugin| Way { prefix: format!("k8s:enc:kms:v2:{}:", plugin.name), by: By::Plugin(Arc::new(plugin)) })
            .into_iter()
            .collect();
        for (name, keys, cipher) in with_keys {
            let Some(Keys { keys }) = keys else { continue };
            let at = path.child(name).child("keys");
            if keys.is_empty() {
                errors.required(&at, "at least one key is required");
            }
            for (index, key) in keys.iter().enumerate() {
                let way = key.cipher(&at.index(index), cipher, errors);
                ways.extend(way.map(|cipher| Way { prefix: format!("k8s:enc:{name}:v1:{}:", key.name), by: By::Key(cipher) }));
            }
        }
        ways.extend(self.identity.as_ref().map(|_| Way { prefix: String::new(), by: By::Nothing }));
        ways
    }
}

impl Kms {
    fn plugin(&self, path: &Path, errors: &mut FieldErrors) -> Option<Plugin> {
        let seen = errors.0.len();
        if self.api_version != "v2" {
            errors.not_supported(&path.child("apiVersion"), &self.api_version, &["v2"]);
        }
        if self.name.is_empty() {
            errors.required(&path.child("name"), "name is a mandatory field for a provider");
        } else if self.name.contains(':') {
            errors.invalid(&path.child("name"), &self.name, "it must not contain ':'");
        }
        let socket = self.endpoint.strip_prefix("unix://").filter(|socket| !socket.is_empty());
        if socket.is_none() {
            errors.invalid(&path.child("endpoint"), &self.endpoint, "it must be unix:// with the path of a socket");
        }
        let timeout = base::duration::parse(self.timeout.as_deref().unwrap_or("3s"));
        if !timeout.as_ref().is_ok_and(|timeout| !timeout.is_zero()) {
            errors.invalid(&path.child("timeout"), self.timeout.clone().unwrap_or_default(), "timeout should be a positive value");
        }
        // Those are abstract sockets, which have no file.
        let socket =
            socket?.strip_prefix("/@").map_or_else(|| PathBuf::from(socket.unwrap_or_default()), |name| PathBuf::from(format!("\0{name}")));
        (errors.0.len() == seen).then(|| Plugin::new(&self.name, socket, timeout.unwrap_or_default()))
    }
}

impl Key {
    fn cipher(&self, path: &Path, cipher: Make, errors: &mut FieldErrors) -> Option<Cipher> {
        if self.name.is_empty() {
            errors.required(&path.child("name"), "name is a mandatory field for a key");
        }
        let at = path.child("secret");
        if self.secret.is_empty() {
            errors.required(&at, "secret is a mandatory field for a key");
            return None;
        }
        let Ok(secret) = STANDARD.decode(&self.secret) else {
            errors.invalid(&at, "REDACTED", "secrets must be base64 encoded");
            return None;
        };
        let made = cipher(&secret);
        if made.is_none() {
            errors.invalid(&at, "REDACTED", &format!("secret is not of the expected length, got {}", secret.len()));
        }
        made
    }
}

fn check_resources(resources: &[String], path: &Path, errors: &mut FieldErrors) {
    if resources.is_empty() {
        errors.required(path, "at least one resource is required");
    }
    for (index, text) in resources.iter().enumerate() {
        let (group, resource) = group_resource(text);
        let why = match (group.as_str(), resource.as_str()) {
            _ if text.to_lowercase() != *text => "resource name should not contain capital letters",
            _ if text == "*" => "use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources",
            ("", "apiserveripinfo" | "serviceipallocations" | "servicenodeportallocations") => {
                "resources which do not have REST API/s cannot be encrypted"
            }
            ("events.k8s.io", _) => "events are stored in the core group: use 'events' instead",
            ("extensions", _) => "'extensions' group has been removed and cannot be used for encryption",
            ("*", resource) if resource != "*" => "encrypting the same resource across groups is not supported",
            _ => "",
        };
        if !why.is_empty() {
            errors.invalid(&path.index(index), text, why);
        }
        let others = resources.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, other)| group_resource(other));
        for (other_group, other) in others {
            if (&other_group, &other) == (&group, &resource) {
                errors.invalid(&path.index(index), text, "the same resource cannot be specified multiple times");
            } else if resource == "*" && (group == "*" || group == other_group) {
                errors.invalid(&path.index(index), text, "it overlaps other resources in the same list and would mask them");
            }
        }
    }
}
