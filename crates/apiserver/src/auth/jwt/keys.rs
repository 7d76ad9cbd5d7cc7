//! The public keys of an issuer, as its discovery document says where they are (OpenID Connect Discovery, RFC 7517). They are fetched apart from
//! requests: now and then, and sooner when a token names one that is not known.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::clock;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderValue, Request};
use parking_lot::Mutex;
use pki::jws::{self, VerifyingKey};
use serde::Deserialize;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::callouts::{CallError, Destination};

/// Limits of one document.
const LIMIT: Duration = Duration::from_secs(10);
const LONGEST: usize = 1024 * 1024;
/// How long keys are believed without looking again.
const KEPT: Duration = Duration::from_secs(600);
/// Between two attempts, whatever tokens ask for.
const LEAST: Duration = Duration::from_secs(5);
/// A request waits so long for keys that are being fetched.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct Set {
    keys: Vec<Jwk>,
}

#[derive(Deserialize)]
struct Jwk {
    kty: String,
    #[serde(default, deserialize_with = "nullable")]
    kid: String,
    #[serde(default, deserialize_with = "nullable", rename = "use")]
    purpose: String,
    #[serde(default, deserialize_with = "nullable")]
    crv: String,
    #[serde(default, deserialize_with = "nullable")]
    n: String,
    #[serde(default, deserialize_with = "nullable")]
    e: String,
    #[serde(default, deserialize_with = "nullable")]
    x: String,
    #[serde(default, deserialize_with = "nullable")]
    y: String,
}

/// Some issuers write the fields that do not apply as `null`.
fn nullable<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// For metrics.
#[derive(Clone, Default)]
pub struct Fetches {
    /// Of the last `success` and the last `failure`.
    pub times: BTreeMap<&'static str, jiff::Timestamp>,
    pub hash: Option<String>,
}

struct Key {
    id: String,
    key: VerifyingKey,
}

#[derive(Clone, Default)]
struct Known {
    keys: Arc<[Key]>,
    /// When keys were last asked for.
    at: Option<Instant>,
    problem: Option<String>,
}

/// What the first part of a token says.
#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default, deserialize_with = "nullable")]
    kid: String,
}

/// How the servers of an issuer are reached.
#[derive(Clone)]
pub struct Reach(pub Result<outbound::Client, CallError>);

impl Reach {
    /// Downloads a document over HTTPS.
    pub async fn get(&self, url: &str, authorization: Option<HeaderValue>, timeout: Duration) -> Result<Bytes, String> {
        Destination::of_url(url)?;
        let request = Request::get(url).header(ACCEPT, "application/json, */*").body(Bytes::new());
        let mut request = request.map_err(|error| format!("{url}: {error}"))?;
        request.headers_mut().extend(authorization.map(|value| (AUTHORIZATION, value)));
        let client = self.0.as_ref().map_err(ToString::to_string)?.with_timeout(timeout);
        let response = client.fetch(request, LONGEST).await.map_err(|error| error.to_string())?;
        if response.status().is_success() { Ok(response.into_body()) } else { Err(format!("Get {url:?}: {}", response.status())) }
    }
}

pub struct Keys {
    issuer: String,
    /// Of the discovery document.
    url: String,
    reach: Reach,
    known: watch::Sender<Known>,
    wanted: Notify,
    fetches: Mutex<Fetches>,
}

impl Keys {
    pub fn new(issuer: &str, discovery: Option<&str>, reach: Reach) -> Self {
        Self {
            issuer: issuer.to_owned(),
            url: discovery.map_or_else(|| format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')), str::to_owned),
            reach,
            known: watch::Sender::default(),
            wanted: Notify::new(),
            fetches: Mutex::default(),
        }
    }

    pub fn fetches(&self) -> Fetches {
        self.fetches.lock().clone()
    }

    async fn get<T: serde::de::DeserializeOwned>(&self, url: &str) -> Result<(T, Bytes), String> {
        let bytes = self.reach.get(url, None, LIMIT).await?;
        Ok((serde_json::from_slice(&bytes).map_err(|error| format!("{url}: {error}"))?, bytes))
    }

    async fn fetch(&self) -> Result<Arc<[Key]>, String> {
        let (discovery, _) = self.get::<Discovery>(&self.url).await?;
        if discovery.issuer != self.issuer {
            return Err(format!("{} is about issuer {:?}, not {:?}", self.url, discovery.issuer, self.issuer));
        }
        let (set, bytes) = self.get::<Set>(&discovery.jwks_uri).await?;
        self.fetches.lock().hash = Some(crate::metrics::hash_label(&bytes));
        // Keys of other kinds are for others.
        Ok(set.keys.into_iter().filter(|key| key.purpose != "enc").filter_map(|key| key.verifying()).collect())
    }

    /// Fetches keys for ever.
    pub async fn follow(&self) {
        loop {
            let fetched = self.fetch().await;
            if let Err(error) = &fetched {
                tracing::warn!(issuer = self.issuer, error, "cannot fetch a token issuer's keys; keeping the cached ones");
            }
            self.fetches.lock().times.insert(if fetched.is_ok() { "success" } else { "failure" }, clock::now());
            let wait = if fetched.is_ok() { KEPT } else { LEAST };
            self.known.send_modify(|known| {
                known.at = Some(clock::monotonic());
                known.problem = fetched.as_ref().err().cloned();
                if let Ok(keys) = fetched {
                    known.keys = keys;
                }
            });
            tokio::time::sleep(LEAST).await;
            // Sooner when a token wants it.
            _ = tokio::time::timeout(wait.saturating_sub(LEAST), self.wanted.notified()).await;
        }
    }

    /// The claims of a token that one of the keys signed by one of the methods.
    pub async fn verify(&self, token: &str, methods: &[String]) -> Result<Vec<u8>, String> {
        let header = token.split('.').next().and_then(|header| URL_SAFE_NO_PAD.decode(header).ok());
        let header: Header = header.and_then(|header| serde_json::from_slice(&header).ok()).ok_or("it is malformed")?;
        if !methods.contains(&header.alg) {
            return Err(format!("it is signed by {:?}, expected {methods:?}", header.alg));
        }
        let mut seen = self.known.subscribe();
        let known = seen.borrow_and_update().clone();
        if let Some(found) = known.verify(token, &header) {
            return Ok(found);
        }
        // An issuer may replace a key without changing its ID, so a wrong signature causes a fetch too.
        // Nobody can make us ask more often than that.
        if known.at.is_some_and(|at| at.elapsed() < LEAST) {
            return Err(known.unknown(&header.kid));
        }
        self.wanted.notify_one();
        // In time or not, what is known then decides.
        _ = tokio::time::timeout(PATIENCE, seen.changed()).await;
        let known = seen.borrow().clone();
        known.verify(token, &header).ok_or_else(|| known.unknown(&header.kid))
    }
}

impl Known {
    /// As upstream, this ignores a key's own `alg`: the configuration limits the algorithms.
    fn verify(&self, token: &str, header: &Header) -> Option<Vec<u8>> {
        let mut fitting = self.keys.iter().filter(|key| header.kid.is_empty() || key.id == header.kid);
        fitting.find_map(|key| jws::verify_with(token, &key.key.clone().with_method(&header.alg).ok()?))
    }

    fn unknown(&self, id: &str) -> String {
        if self.keys.iter().any(|key| id.is_empty() || key.id == id) {
            return "its signature is wrong".into();
        }
        let problem = self.problem.as_ref().map(|problem| format!(", as keys cannot be fetched: {problem}")).unwrap_or_default();
        format!("its key {id:?} is unknown{problem}")
    }
}

impl Jwk {
    fn verifying(&self) -> Option<Key> {
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok().filter(|bytes| !bytes.is_empty());
        let info = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => rsa(&bytes(&self.n)?, &bytes(&self.e)?),
            ("EC", "P-256") => point(P256, 32, &bytes(&self.x)?, &bytes(&self.y)?)?,
            ("EC", "P-384") => point(P384, 48, &bytes(&self.x)?, &bytes(&self.y)?)?,
            ("EC", "P-521") => point(P521, 66, &bytes(&self.x)?, &bytes(&self.y)?)?,
            _ => return None,
        };
        Some(Key { id: self.kid.clone(), key: VerifyingKey::from_der(&info).ok()? })
    }
}

/// Object identifiers with their tags: rsaEncryption with NULL, id-ecPublicKey, prime256v1, secp384r1, secp521r1.
const RSA: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1, 5, 0];
const EC: &[u8] = &[6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const P256: &[u8] = &[6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const P384: &[u8] = &[6, 5, 0x2b, 0x81, 4, 0, 0x22];
const P521: &[u8] = &[6, 5, 0x2b, 0x81, 4, 0, 0x23];

const INTEGER: u8 = 2;
const BIT_STRING: u8 = 3;
const SEQUENCE: u8 = 0x30;

/// One value of DER.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().position(|byte| *byte != 0).unwrap_or(length.len() - 1)..];
    let mut out = vec![tag];
    if content.len() >= 128 {
        out.push(0x80 | length.len() as u8);
    }
    out.extend_from_slice(length);
    out.extend_from_slice(content);
    out
}

/// SubjectPublicKeyInfo.
fn info(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    der(SEQUENCE, &[der(SEQUENCE, algorithm), der(BIT_STRING, &[&[0][..], key].concat())].concat())
}

fn rsa(modulus: &[u8], exponent: &[u8]) -> Vec<u8> {
    // The first bit of a number is its sign.
    let number = |bytes: &[u8]| der(INTEGER, &if bytes[0] >= 0x80 { [&[0][..], bytes].concat() } else { bytes.to_vec() });
    info(RSA, &der(SEQUENCE, &[number(modulus), number(exponent)].concat()))
}

fn point(curve: &[u8], size: usize, x: &[u8], y: &[u8]) -> Option<Vec<u8>> {
    (x.len() == size && y.len() == size).then(|| info(&[EC, curve].concat(), &[&[4][..], x, y].concat()))
}

#[cfg(test)]
mod tests {
    use pki::jws::SigningKey;

    use super::*;

    #[test]
    fn keys_of_a_set_verify() {
        for (pem, method) in [
            (include_str!("../../../../pki/testdata/p256-sec1.pem"), "ES256"),
            (include_str!("../../../../pki/testdata/p384-sec1.pem"), "ES384"),
            (include_str!("../../../../pki/testdata/p521-sec1.pem"), "ES512"),
            (include_str!("../../../../pki/testdata/rsa-pkcs1.pem"), "PS512"),
        ] {
            let signing = SigningKey::from_pem(pem).unwrap().with_method(method).unwrap();
            let token = signing.sign(b"{}").unwrap();
            let mut shown = signing.public.to_jwk();
            (shown["alg"], shown["use"]) = ("RS256".into(), serde_json::Value::Null);
            let key = serde_json::from_value::<Jwk>(shown).unwrap().verifying().unwrap();
            assert_eq!((&key.id, key.key.to_jwk()["kid"].as_str()), (&signing.public.id, Some(signing.public.id.as_str())), "{method}");
            let known = Known { keys: [key].into(), ..Known::default() };
            let header = |kid: &str| Header { alg: method.into(), kid: kid.into() };
            assert_eq!(known.verify(&token, &header(&signing.public.id)), Some(b"{}".to_vec()), "{method}");
            assert_eq!(known.verify(&token, &header("other")), None);
            assert!(known.verify(&token, &Header { alg: "RS256".into(), kid: String::new() }).is_none());
        }
        let odd = |kty: &str, crv: &str| {
            serde_json::from_value::<Jwk>(serde_json::json!({"kty": kty, "crv": crv, "x": "AA", "y": "AA"})).unwrap()
        };
        assert!(odd("EC", "P-256").verifying().is_none() && odd("OKP", "Ed25519").verifying().is_none());
        assert_eq!(der(4, &[0; 300])[..4], [4, 0x82, 1, 44]);
    }
}
