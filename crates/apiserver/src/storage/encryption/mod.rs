//! Encryption at rest: what is written for which resource, and how all of it is read again. Formats are upstream's, so that a store moves between
//! both (apiserver/pkg/storage/value/transformer.go).

mod cipher;
mod config;
pub mod keyring;
mod plugin;

use std::sync::Arc;

use api::{FieldErrors, Path};
use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::RwLock;

use self::cipher::Cipher;
use self::config::{By, Configuration, GroupResource, Way, group_resource};
use self::plugin::Plugin;
use crate::options::file::{self, Living};

/// What is encrypted begins so, whoever did it.
pub const SEALED: &[u8] = b"k8s:enc:";
const PLUGIN: &[u8] = b"k8s:enc:kms:v2:";

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum SealError {
    #[error("it is encrypted by {0:?}, and --encryption-provider-config has no such key for it: add the key to read it")]
    NoKey(String),
    #[error("it is encrypted by {0:?}, and the key of that name in --encryption-provider-config does not decrypt it")]
    WrongKey(String),
    #[error(
        "it is not encrypted, and --encryption-provider-config requires encryption: add the provider identity, as the last one, to read it"
    )]
    Plain,
    #[error("it cannot be encrypted: {0}")]
    Refused(String),
}

/// The ways of all resources. Nothing is encrypted without any.
#[derive(Default)]
pub struct Encryption {
    ways: HashMap<GroupResource, Vec<Arc<Way>>>,
}

impl Encryption {
    pub fn parse(text: &str) -> Result<Self, String> {
        let configuration: Configuration = file::parse(text, "EncryptionConfiguration", &["apiserver.config.k8s.io/v1"])?;
        let mut errors = FieldErrors::default();
        if configuration.resources.is_empty() {
            errors.required(&Path::new("resources"), "at least one is required");
        }
        let mut sealing = Self::default();
        for (index, entry) in configuration.resources.iter().enumerate() {
            let ways: Vec<_> = entry.ways(&Path::new("resources").index(index), &mut errors).into_iter().map(Arc::new).collect();
            for resource in entry.resources.iter().map(|text| group_resource(text)) {
                // An earlier rule for all of them stands before this one.
                let all = [(resource.0.clone(), "*".to_owned()), ("*".to_owned(), "*".to_owned())];
                if all.iter().all(|all| *all == resource || !sealing.ways.contains_key(all)) {
                    sealing.ways.entry(resource).or_default().extend(ways.iter().cloned());
                }
            }
        }
        if errors.is_empty() { Ok(sealing) } else { Err(errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")) }
    }

    /// Whether nothing is encrypted.
    pub fn is_empty(&self) -> bool {
        self.ways.is_empty()
    }

    fn ways(&self, (group, resource): (&str, &str)) -> &[Arc<Way>] {
        if self.is_empty() {
            return &[];
        }
        let found = [(group, resource), (group, "*"), ("*", "*")].into_iter().find_map(|(group, resource)| {
            // Few writes and reads of the store come here: the cache has what was read.
            self.ways.get(&(group.to_owned(), resource.to_owned()))
        });
        found.map_or(&[], Vec::as_slice)
    }

    /// What is stored for a value. `place` is its key in the store.
    pub fn seal(&self, resource: (&str, &str), place: &[u8], value: Bytes) -> Result<Bytes, SealError> {
        let Some(way) = self.ways(resource).first() else { return Ok(value) };
        let sealed = match &way.by {
            By::Nothing => return Ok(value),
            By::Key(cipher) => cipher.seal(place, &value).ok_or_else(|| "it is too large".to_owned()),
            By::Plugin(plugin) => plugin.seal(place, &value),
        };
        Ok([way.prefix.as_bytes(), &sealed.map_err(SealError::Refused)?].concat().into())
    }

    /// The value of stored bytes.
    pub fn open(&self, resource: (&str, &str), place: &[u8], stored: Bytes) -> Result<Bytes, SealError> {
        let ways = self.ways(resource);
        if !stored.starts_with(SEALED) {
            let is_allowed = ways.is_empty() || ways.iter().any(|way| matches!(way.by, By::Nothing));
            return if is_allowed { Ok(stored) } else { Err(SealError::Plain) };
        }
        // Several keys may have one name.
        let mut is_known = false;
        for way in ways {
            let Some(sealed) = stored.strip_prefix(way.prefix.as_bytes()) else { continue };
            let opened = match &way.by {
                By::Nothing => continue,
                By::Key(cipher) => cipher.open(place, sealed).filter(|value| !matches!(cipher, Cipher::Cbc(_)) || is_object(value)),
                By::Plugin(plugin) => plugin.open(place, sealed),
            };
            if let Some(value) = opened {
                return Ok(value.into());
            }
            is_known = true;
        }
        let name = named(&stored);
        Err(if is_known { SealError::WrongKey(name) } else { SealError::NoKey(name) })
    }

    /// Whether stored bytes are not what would be stored today. Only their beginning is looked at.
    pub fn is_stale(&self, resource: (&str, &str), stored: &[u8]) -> bool {
        match self.ways(resource).first() {
            None => false,
            Some(way) => match (&way.by, stored.strip_prefix(way.prefix.as_bytes())) {
                (By::Nothing, _) => stored.starts_with(SEALED),
                (By::Key(_), sealed) => sealed.is_none(),
                (By::Plugin(plugin), sealed) => sealed.is_none_or(|sealed| plugin.is_stale(sealed)),
            },
        }
    }

    fn plugins(&self) -> impl Iterator<Item = &Arc<Plugin>> {
        self.ways.values().flatten().filter_map(|way| if let By::Plugin(plugin) = &way.by { Some(plugin) } else { None })
    }

    /// Has plugins open what is needed to read these bytes.
    pub async fn learn(&self, stored: &[u8]) -> Result<(), String> {
        for plugin in self.plugins() {
            let sealed = stored.strip_prefix(PLUGIN).and_then(|rest| rest.strip_prefix(plugin.name.as_bytes())?.strip_prefix(b":"));
            if let Some(sealed) = sealed {
                return plugin.learn(sealed).await.map_err(|error| format!("the KMS plugin {:?}: {error}", plugin.name));
            }
        }
        Ok(())
    }

    /// Whether any plugin has to be asked for what it is told.
    pub fn has_plugins(&self) -> bool {
        self.plugins().next().is_some()
    }

    /// Whether all plugins say that they are well; `None` without any.
    pub async fn are_plugins_well(&self) -> Option<bool> {
        let checks: Vec<_> = self.plugins().map(|plugin| plugin.is_well()).collect();
        let answers = futures::future::join_all(checks).await;
        (!answers.is_empty()).then(|| !answers.contains(&false))
    }

    /// Waits until every plugin has given what new objects are encrypted by.
    pub async fn prepare(&self) -> Result<(), String> {
        for plugin in self.plugins() {
            plugin.renew().await.map_err(|error| format!("the KMS plugin {:?}: {error}", plugin.name))?;
        }
        Ok(())
    }

    /// Asks plugins for their state for ever.
    pub async fn follow(&self) {
        futures::future::join_all(self.plugins().map(|plugin| plugin.follow())).await;
        std::future::pending().await
    }
}

/// In JSON, protobuf or CBOR. CBC has no seal: one wrong key in 256 leaves bytes whose padding looks right.
fn is_object(value: &[u8]) -> bool {
    [&b"{\""[..], b"k8s\0", b"\xd9\xd9\xf7"].iter().any(|begin| value.starts_with(begin))
}

/// Provider, version and key: `aescbc:v1:key1`.
fn named(stored: &[u8]) -> String {
    let parts = stored[SEALED.len()..].splitn(4, |byte| *byte == b':').take(3);
    parts.map(|part| String::from_utf8_lossy(&part[..part.len().min(100)]).into_owned()).collect::<Vec<_>>().join(":")
}

/// What holds now; it may change while the server runs.
#[derive(Default)]
pub struct Current {
    sealing: RwLock<Arc<Encryption>>,
    file: Option<Living>,
    pub changes: tokio::sync::watch::Sender<()>,
}

impl Current {
    pub fn load(path: Option<&std::path::Path>) -> Result<Self, String> {
        let Some(path) = path.filter(|path| !path.as_os_str().is_empty()) else { return Ok(Self::default()) };
        let file = Living::read("--encryption-provider-config", path)?;
        let sealing = Encryption::parse(&file.text).map_err(|error| file.wrong(&error))?;
        Ok(Self { sealing: RwLock::new(Arc::new(sealing)), file: Some(file), ..Self::default() })
    }

    pub fn now(&self) -> Arc<Encryption> {
        self.sealing.read().clone()
    }

    /// Asks plugins for their state, and takes new keys from the file whenever it has changed if `reloads`.
    pub async fn follow(&self, reloads: bool) {
        let Some(mut file) = self.file.clone() else { return };
        loop {
            let now = self.now();
            tokio::select! {
                () = now.follow() => {}
                () = file.changed(), if reloads => file.told(self.take(&file.text).await),
            }
        }
    }

    async fn take(&self, text: &str) -> Result<(), String> {
        let sealing = Encryption::parse(text)?;
        sealing.prepare().await?;
        self.set(sealing);
        Ok(())
    }

    fn set(&self, sealing: Encryption) {
        *self.sealing.write() = Arc::new(sealing);
        self.changes.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const KEY: &str = "AAECAwQFBgcICQoLDA0ODw==";
    const OTHER: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

    fn parse(resources: Value) -> Result<Encryption, String> {
        let kind = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources});
        Encryption::parse(&kind.to_string())
    }

    fn provider(kind: &str, name: &str, secret: &str) -> Value {
        json!({kind: {"keys": [{"name": name, "secret": secret}]}})
    }

    fn of(resources: &[&str], providers: &[Value]) -> Encryption {
        parse(json!([{"resources": resources, "providers": providers}])).unwrap()
    }

    const OBJECT: &str = r#"{"kind":"Secret"}"#;
    const SECRETS: (&str, &str) = ("", "secrets");
    const PLACE: &[u8] = b"/registry/secrets/default/a";
    const STORED: [u8; 32] = [
        0x05, 0x3d, 0x07, 0xd1, 0xc4, 0x55, 0xfa, 0x1b, 0xe3, 0x82, 0x9e, 0x31, 0x47, 0x67, 0xad, 0x31, 0x7d, 0x24, 0xab, 0xbc, 0x42, 0xf7,
        0x9b, 0xd3, 0xe0, 0x0f, 0xc2, 0x5e, 0x55, 0x32, 0x34, 0x07,
    ];

    /// `openssl enc -aes-128-cbc -K 000102030405060708090a0b0c0d0e0f -iv 00112233445566778899aabbccddeeff` of `{"kind":"Secret"}`, as upstream stores it.
    fn stored_by_upstream() -> Bytes {
        let mut stored = b"k8s:enc:aescbc:v1:key1:".to_vec();
        stored.extend([0x00, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0x77, 0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee, 0xff]);
        stored.extend(STORED);
        stored.into()
    }

    #[test]
    fn upstreams_bytes_are_read_and_written() {
        let sealing = of(&["secrets"], &[provider("aescbc", "key1", KEY), json!({"identity": {}})]);
        assert_eq!(sealing.open(SECRETS, PLACE, stored_by_upstream()).unwrap(), r#"{"kind":"Secret"}"#);
        for kind in ["aescbc", "aesgcm"] {
            let sealing = of(&["secrets"], &[provider(kind, "k", KEY), json!({"identity": {}})]);
            let stored = sealing.seal(SECRETS, PLACE, OBJECT.into()).unwrap();
            assert!(stored.starts_with(format!("k8s:enc:{kind}:v1:k:").as_bytes()));
            assert_eq!(sealing.open(SECRETS, PLACE, stored).unwrap(), OBJECT);
        }
        assert_eq!(sealing.seal(("", "configmaps"), PLACE, "open".into()).unwrap(), "open", "of no rule");
        assert_eq!(sealing.open(SECRETS, PLACE, "{}".into()).unwrap(), "{}", "from before");
        let strict = of(&["secrets"], &[provider("aescbc", "key1", KEY)]);
        assert_eq!(strict.open(SECRETS, PLACE, "{}".into()), Err(SealError::Plain));
    }

    #[test]
    fn keys_are_replaced_one_after_the_other() {
        let old = of(&["secrets"], &[provider("aescbc", "key1", KEY)]);
        let stored = old.seal(SECRETS, PLACE, OBJECT.into()).unwrap();
        assert!(!old.is_stale(SECRETS, &stored) && old.is_stale(SECRETS, b"a"));
        let both = of(&["secrets"], &[provider("aesgcm", "key2", OTHER), provider("aescbc", "key1", KEY)]);
        assert_eq!((both.open(SECRETS, PLACE, stored.clone()).unwrap(), both.is_stale(SECRETS, &stored)), (OBJECT.into(), true));
        let plain = of(&["secrets"], &[json!({"identity": {}}), provider("aescbc", "key1", KEY)]);
        assert_eq!((plain.open(SECRETS, PLACE, stored.clone()).unwrap(), plain.is_stale(SECRETS, &stored)), (OBJECT.into(), true));
        assert_eq!(plain.seal(SECRETS, PLACE, OBJECT.into()).unwrap(), OBJECT);
        let same_name = of(&["secrets"], &[provider("aescbc", "key1", OTHER), provider("aescbc", "key1", KEY)]);
        assert_eq!(same_name.open(SECRETS, PLACE, stored.clone()).unwrap(), OBJECT);
        let wrong = of(&["secrets"], &[provider("aesgcm", "key1", OTHER)]);
        let sealed = of(&["secrets"], &[provider("aesgcm", "key1", KEY)]).seal(SECRETS, PLACE, OBJECT.into()).unwrap();
        assert_eq!(wrong.open(SECRETS, PLACE, sealed), Err(SealError::WrongKey("aesgcm:v1:key1".into())));
        assert_eq!(wrong.open(SECRETS, PLACE, stored.clone()), Err(SealError::NoKey("aescbc:v1:key1".into())));
        assert_eq!(Encryption::default().open(SECRETS, PLACE, stored), Err(SealError::NoKey("aescbc:v1:key1".into())));
    }

    #[test]
    fn resources_are_found_by_wildcards() {
        let entry = |resources: Value, name: &str| json!({"resources": resources, "providers": [provider("aescbc", name, KEY)]});
        let sealing = parse(json!([
            entry(json!(["secrets", "deployments.apps"]), "one"),
            entry(json!(["*.apps"]), "apps"),
            entry(json!(["daemonsets.apps"]), "late"),
            entry(json!(["*.*"]), "all"),
        ]));
        let sealing = sealing.unwrap();
        for (group, resource, expected) in [
            ("", "secrets", "one"),
            ("apps", "deployments", "one"),
            ("apps", "daemonsets", "apps"),
            ("", "pods", "all"),
            ("a.b", "c", "all"),
        ] {
            assert_eq!(sealing.ways((group, resource))[0].prefix, format!("k8s:enc:aescbc:v1:{expected}:"), "{group} {resource}");
        }
        let core = of(&["*."], &[provider("aescbc", "core", KEY)]);
        assert_eq!((core.ways(("", "pods")).len(), core.ways(("apps", "deployments")).len()), (1, 0));
    }

    #[test]
    fn mistakes_are_named() {
        let check = |entry: Value, expected: &str| {
            let error = parse(json!([entry])).err().unwrap_or_default();
            assert!(error.contains(expected), "{entry}: {error}");
            assert!(!error.contains(KEY) && !error.contains("c2hvcnQ="), "{error}");
        };
        let plain = json!([{"identity": {}}]);
        check(json!({"resources": ["*"], "providers": plain}), "resources[0].resources[0]: Invalid value: \"*\": use '*.'");
        check(json!({"resources": ["Secrets"], "providers": plain}), "capital letters");
        check(json!({"resources": ["secrets", "*."], "providers": plain}), "would mask them");
        check(json!({"resources": ["secrets", "secrets"], "providers": plain}), "multiple times");
        check(json!({"resources": ["secrets"], "providers": []}), "resources[0].providers: Required value");
        check(json!({"resources": ["secrets"], "providers": [{}]}), "exactly one of");
        check(json!({"resources": ["secrets"], "providers": [provider("aescbc", "a", "c2hvcnQ=")]}), "got 5");
        check(json!({"resources": ["secrets"], "providers": [provider("secretbox", "a", KEY)]}), "got 16");
        check(json!({"resources": ["secrets"], "providers": [provider("aesgcm", "", KEY)]}), "keys[0].name: Required value");
        let kms = |change: Value| {
            let mut kms = json!({"apiVersion": "v2", "name": "p", "endpoint": "unix:///s"});
            json_patch::merge(&mut kms, &change);
            json!({"resources": ["secrets"], "providers": [{ "kms": kms }]})
        };
        check(kms(json!({"apiVersion": "v1"})), "kms.apiVersion: Unsupported value: \"v1\"");
        check(kms(json!({"name": "a:b"})), "must not contain ':'");
        check(kms(json!({"endpoint": "tcp://a"})), "kms.endpoint: Invalid value");
        check(kms(json!({"timeout": "0"})), "positive");
        check(json!({"resources": ["secrets"], "providers": [{"rot13": {}}]}), "unknown field `rot13`");
    }

    #[test]
    fn no_wrong_key_passes_for_the_right_one() {
        let [right, wrong] = [KEY, OTHER].map(|secret| of(&["secrets"], &[provider("aescbc", "key1", secret)]));
        for _ in 0..2_000 {
            let stored = right.seal(SECRETS, PLACE, OBJECT.into()).unwrap();
            assert_eq!(wrong.open(SECRETS, PLACE, stored), Err(SealError::WrongKey("aescbc:v1:key1".into())));
        }
    }
}
