//! KMS plugins, version 2: a plugin encrypts the seed of the keys by which objects are encrypted here (KEP-3299; apiserver/pkg/storage/value/encrypt/
//! envelope/kmsv2). It is asked when the server starts, when its key has changed, and for seeds of others; never for each object.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use base::clock;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use ring::hkdf::{HKDF_SHA256, KeyType, Prk};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::cipher::{Cipher, random};
use crate::callouts::grpc;

/// How often the plugin is asked for its state, and how long a seed is used without an answer (encryptionconfig/config.go).
const LOOK_EVERY: Duration = Duration::from_secs(60);
const TRUSTED: Duration = Duration::from_secs(180);
/// How long a check of health believes that the plugin is well, and that it is not.
const WELL_FOR: Duration = Duration::from_secs(20);
const UNWELL_FOR: Duration = Duration::from_secs(3);
/// Seeds of others that are remembered.
const SEEDS: usize = 4096;
const SEED: usize = 32;
const LONGEST_KEY_ID: usize = 1024;

#[derive(Clone, PartialEq, prost::Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(string, tag = "2")]
    healthz: String,
    #[prost(string, tag = "3")]
    key_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct DecryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    uid: String,
    #[prost(string, tag = "3")]
    key_id: String,
    #[prost(btree_map = "string, bytes", tag = "4")]
    annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct DecryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    plaintext: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    plaintext: Vec<u8>,
    #[prost(string, tag = "2")]
    uid: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    annotations: BTreeMap<String, Vec<u8>>,
}

/// What is stored: the data, and all that the plugin needs to give back what opens it.
#[derive(Clone, PartialEq, prost::Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(bytes = "vec", tag = "3")]
    source: Vec<u8>,
    #[prost(btree_map = "string, bytes", tag = "4")]
    annotations: BTreeMap<String, Vec<u8>>,
    /// 0: the source is a key; 1: a seed.
    #[prost(int32, tag = "5")]
    kind: i32,
}

/// What opens envelopes with the same source.
enum Source {
    Key(Cipher),
    Seed(Prk),
}

struct Length;

impl KeyType for Length {
    fn len(&self) -> usize {
        SEED
    }
}

/// Each object has a key of its own, made of the seed and random bytes that stand before it.
fn derived(seed: &Prk, info: &[u8]) -> Option<Cipher> {
    let mut key = [0; SEED];
    seed.expand(&[info], Length).ok()?.fill(&mut key).ok()?;
    Cipher::gcm(&key)
}

impl Source {
    fn new(kind: i32, secret: &[u8]) -> Option<Self> {
        match kind {
            0 => Cipher::gcm(secret).map(Self::Key),
            1 if secret.len() >= SEED => Some(Self::Seed(Prk::new_less_safe(HKDF_SHA256, secret))),
            _ => None,
        }
    }

    fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Key(cipher) => cipher.open(place, sealed),
            Self::Seed(seed) => {
                let (info, sealed) = sealed.split_first_chunk::<SEED>()?;
                derived(seed, info)?.open(place, sealed)
            }
        }
    }
}

/// By what new objects are sealed.
struct Own {
    seed: Prk,
    /// Without data.
    envelope: Envelope,
    until: Instant,
}

pub struct Plugin {
    pub name: String,
    timeout: Duration,
    channel: Channel,
    own: RwLock<Option<Arc<Own>>>,
    /// By the envelopes without their data.
    known: Mutex<HashMap<Vec<u8>, Arc<Source>>>,
    /// What the last check of health found, and until when that counts. Held while the plugin is asked: checks at the same time share the answer.
    checked: tokio::sync::Mutex<Option<(bool, Instant)>>,
}

impl Plugin {
    pub fn new(name: &str, socket: PathBuf, timeout: Duration) -> Self {
        Self {
            name: name.to_owned(),
            timeout,
            channel: grpc::on_socket(socket),
            own: RwLock::default(),
            known: Mutex::default(),
            checked: tokio::sync::Mutex::default(),
        }
    }

    async fn call<Q, A>(&self, method: &'static str, question: Q) -> Result<A, String>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        grpc::call(&self.channel, method, question, self.timeout).await
    }

    /// Makes a seed if there is none yet, or the plugin has another key now.
    pub async fn renew(&self) -> Result<(), String> {
        let status: StatusResponse = self.call("/v2.KeyManagementService/Status", StatusRequest {}).await?;
        if status.healthz != "ok" || !matches!(status.version.as_str(), "v2" | "v2beta1") || status.key_id.is_empty() {
            return Err(format!("it is unhealthy: healthz {:?}, version {:?}, key id {:?}", status.healthz, status.version, status.key_id));
        }
        let until = clock::monotonic() + TRUSTED;
        let now = self.own.read().clone().filter(|own| own.envelope.key_id == status.key_id);
        if let Some(own) = now {
            *self.own.write() = Some(Arc::new(Own { seed: own.seed.clone(), envelope: own.envelope.clone(), until }));
            return Ok(());
        }
        let seed = random::<SEED>();
        let question = EncryptRequest { plaintext: seed.to_vec(), uid: uuid::Uuid::new_v4().to_string() };
        let EncryptResponse { ciphertext, key_id, annotations } = self.call("/v2.KeyManagementService/Encrypt", question).await?;
        if ciphertext.is_empty() || key_id.is_empty() || key_id.len() > LONGEST_KEY_ID {
            return Err("it returned no key ID or no ciphertext".into());
        }
        let envelope = Envelope { data: Vec::new(), key_id, source: ciphertext, annotations, kind: 1 };
        let seed = Prk::new_less_safe(HKDF_SHA256, &seed);
        self.remember(&envelope, Source::Seed(seed.clone()));
        *self.own.write() = Some(Arc::new(Own { seed, envelope, until }));
        Ok(())
    }

    /// Asks for the plugin's state for ever.
    pub async fn follow(&self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            if let Err(error) = self.renew().await {
                tracing::error!(plugin = self.name, error, "the KMS plugin is unhealthy; encryption will soon fail");
            }
        }
    }

    /// Asks the plugin, unless that was done a moment ago.
    pub async fn is_well(&self) -> bool {
        let mut checked = self.checked.lock().await;
        if let Some((is_well, _)) = checked.filter(|(_, until)| clock::monotonic() < *until) {
            return is_well;
        }
        let renewed = self.renew().await;
        let is_well = renewed.inspect_err(|error| tracing::warn!(plugin = self.name, %error, "the KMS plugin fails its check")).is_ok();
        *checked = Some((is_well, clock::monotonic() + if is_well { WELL_FOR } else { UNWELL_FOR }));
        is_well
    }

    /// An error says why nothing can be encrypted now.
    pub fn seal(&self, place: &[u8], plain: &[u8]) -> Result<Vec<u8>, String> {
        let own = self.own.read().clone().filter(|own| clock::monotonic() < own.until);
        let own = own.ok_or_else(|| format!("the KMS plugin {:?} has not responded for some time", self.name))?;
        let info = random::<SEED>();
        let sealed = derived(&own.seed, &info).and_then(|cipher| cipher.seal(place, plain)).ok_or("the object is too large")?;
        Ok(Envelope { data: [&info[..], &sealed].concat(), ..own.envelope.clone() }.encode_to_vec())
    }

    fn remember(&self, envelope: &Envelope, source: Source) {
        let mut known = self.known.lock();
        if known.len() >= SEEDS {
            known.clear();
        }
        known.insert(key(envelope), Arc::new(source));
    }

    /// `None`: it was sealed otherwise, or `learn` was not asked before.
    pub fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let envelope = Envelope::decode(sealed).ok()?;
        let source = self.known.lock().get(&key(&envelope)).cloned()?;
        source.open(place, &envelope.data)
    }

    /// Has the plugin open what is needed to read `sealed`.
    pub async fn learn(&self, sealed: &[u8]) -> Result<(), String> {
        let Ok(envelope) = Envelope::decode(sealed) else { return Ok(()) };
        if self.known.lock().contains_key(&key(&envelope)) {
            return Ok(());
        }
        let question = DecryptRequest {
            ciphertext: envelope.source.clone(),
            uid: uuid::Uuid::new_v4().to_string(),
            key_id: envelope.key_id.clone(),
            annotations: envelope.annotations.clone(),
        };
        let answer: DecryptResponse = self.call("/v2.KeyManagementService/Decrypt", question).await?;
        let source = Source::new(envelope.kind, &answer.plaintext).ok_or("it gave no key of the right length")?;
        self.remember(&envelope, source);
        Ok(())
    }

    /// Whether it was sealed when the plugin had another key.
    pub fn is_stale(&self, sealed: &[u8]) -> bool {
        let own = self.own.read().clone();
        own.is_some_and(|own| {
            Envelope::decode(sealed).map_or(true, |envelope| (envelope.key_id, envelope.kind) != (own.envelope.key_id.clone(), 1))
        })
    }
}

fn key(envelope: &Envelope) -> Vec<u8> {
    Envelope { data: Vec::new(), ..envelope.clone() }.encode_to_vec()
}

#[cfg(test)]
pub mod tests {
    use std::path::Path;

    use super::*;

    /// A plugin whose cipher is to turn the bytes round. `key` is its key id, which may change.
    pub fn serve(socket: &Path, key: Arc<Mutex<String>>) -> tokio::task::JoinHandle<()> {
        let turned = |bytes: Vec<u8>| bytes.into_iter().rev().collect::<Vec<u8>>();
        grpc::tests::serve(socket, move |method, question| {
            let key_id = key.lock().clone();
            match method {
                "Status" => StatusResponse { version: "v2".into(), healthz: "ok".into(), key_id }.encode_to_vec(),
                "Encrypt" => {
                    let asked = EncryptRequest::decode(question).unwrap();
                    let annotations = [("a.example".to_owned(), vec![1])].into();
                    EncryptResponse { ciphertext: turned(asked.plaintext), key_id, annotations }.encode_to_vec()
                }
                _ => {
                    let asked = DecryptRequest::decode(question).unwrap();
                    assert_eq!(asked.annotations["a.example"], [1]);
                    DecryptResponse { plaintext: turned(asked.ciphertext) }.encode_to_vec()
                }
            }
        })
    }

    #[tokio::test]
    async fn envelopes_are_opened_by_whoever_asks_the_plugin() {
        let folder = tempfile::tempdir().unwrap();
        let (socket, key) = (folder.path().join("kms.sock"), Arc::new(Mutex::new("one".to_owned())));
        let plugin = || Plugin::new("p", socket.clone(), Duration::from_secs(3));
        let writer = plugin();
        assert!(writer.renew().await.is_err() && writer.seal(b"a", b"b").is_err(), "nobody listens");
        let served = serve(&socket, key.clone());
        writer.renew().await.unwrap();
        let sealed = writer.seal(b"place", b"hidden").unwrap();
        let reader = plugin();
        assert_eq!(reader.open(b"place", &sealed), None);
        reader.learn(&sealed).await.unwrap();
        assert_eq!((reader.open(b"place", &sealed).unwrap(), reader.open(b"other", &sealed)), (b"hidden".to_vec(), None));
        assert!(!writer.is_stale(&sealed));
        *key.lock() = "two".into();
        writer.renew().await.unwrap();
        assert!(writer.is_stale(&sealed) && !writer.is_stale(&writer.seal(b"place", b"hidden").unwrap()));
        assert_eq!(writer.open(b"place", &sealed).unwrap(), b"hidden");
        served.abort();
    }

    #[test]
    fn keys_are_derived_as_rfc_5869_does_it() {
        // Test case 1, from the pseudorandom key on, as far as a key is long.
        let hex = |text: &str| (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect::<Vec<u8>>();
        let seed = Prk::new_less_safe(HKDF_SHA256, &hex("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5"));
        let mut key = [0; SEED];
        seed.expand(&[&hex("f0f1f2f3f4f5f6f7f8f9")], Length).unwrap().fill(&mut key).unwrap();
        assert_eq!(key.to_vec(), hex("3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf"));
    }

    #[tokio::test]
    async fn a_server_reads_what_another_one_sealed() {
        use store::Kv;
        let (folder, tasks) = (tempfile::tempdir().unwrap(), base::Tasks::new());
        let (socket, file) = (folder.path().join("kms.sock"), folder.path().join("keys.json"));
        let served = serve(&socket, Arc::new(Mutex::new("one".to_owned())));
        let kms = serde_json::json!({"kms": {"apiVersion": "v2", "name": "p", "endpoint": format!("unix://{}", socket.display())}});
        let resources = serde_json::json!([{"resources": ["secrets"], "providers": [kms]}]);
        let keys =
            serde_json::json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources});
        std::fs::write(&file, keys.to_string()).unwrap();
        let engine = Arc::new(store::Engine::in_memory(store::EngineOptions::default(), &tasks));
        let start = async || {
            let options = crate::Options { encryption_provider_config: Some(file.clone()), ..crate::Options::default() };
            let server = crate::ApiServer::for_tests(options, engine.clone()).unwrap();
            server.start(&tasks).await.unwrap();
            client::in_process(server.service(), client::InProcessUser::new("root", &["system:masters"]))
        };
        let secrets = |client| kube::Api::<api::core::v1::Secret>::namespaced(client, "default");
        let secret = serde_json::from_value(serde_json::json!({"metadata": {"name": "a"}, "stringData": {"a": "hidden"}})).unwrap();
        let made = secrets(start().await).create(&kube::api::PostParams::default(), &secret).await.unwrap();
        let stored = engine.range(store::RangeRequest::new(store::KeyRange::one("/registry/secrets/default/a"))).await.unwrap();
        assert!(stored.kvs[0].value.starts_with(b"k8s:enc:kms:v2:p:"));
        let other = start().await;
        assert_eq!(secrets(other.clone()).get("a").await.unwrap(), made);
        let check = http::Request::get("/readyz/kms-providers").body(Vec::new()).unwrap();
        assert_eq!(other.request_text(check).await.unwrap(), "ok");
        tasks.stop();
        served.abort();
    }
}
