//! `auth-type: basic`: checks passwords against the htpasswd hashes in a Secret.

use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use http::header::WWW_AUTHENTICATE;
use http::{HeaderMap, HeaderValue, StatusCode};
use ring::hmac;
use tokio::sync::Semaphore;

use super::guards::Scope;
use super::htpasswd::Hash;
use super::reader::Reader;
use crate::headers;
use crate::references::Kind;
use crate::response::{Reply, plain};

/// The cost of some hashes grows with the length.
const MAX_PASSWORD: usize = 256;
/// Password guessing uses at most one CPU.
static HASHING: Semaphore = Semaphore::const_new(1);

pub struct BasicAuth {
    challenge: HeaderValue,
    users: HashMap<String, Arc<User>>,
    key: hmac::Key,
    /// Gives each Ingress one place in the queue for `HASHING`.
    turn: Semaphore,
}

struct User {
    hash: Hash,
    /// Of the correct password, so that only the first request pays for a slow hash.
    verified: OnceLock<hmac::Tag>,
}

impl BasicAuth {
    pub fn parse(reader: &mut Reader<'_>) -> Option<Self> {
        let (kind, secret) = (reader.text("auth-type")?, reader.text("auth-secret"));
        if kind != "basic" {
            reader.close("auth-type", Scope::Paths, format_args!("{kind:?} is not supported"));
        } else if secret.is_none() {
            reader.close("auth-type", Scope::Paths, "auth-secret is missing");
        }
        let challenge = |realm: &str| format!("Basic realm=\"{}\"", realm.replace('\\', "\\\\").replace('"', "\\\"")).parse().ok();
        let challenge = reader.with("auth-realm", "one line", challenge).unwrap_or(HeaderValue::from_static("Basic realm=\"\""));
        let mut users = HashMap::new();
        for (number, (name, hash)) in (1..).zip(entries(reader)) {
            match Hash::parse(&hash) {
                Some(hash) => _ = users.entry(name).or_insert_with(|| Arc::new(User { hash, verified: OnceLock::new() })),
                // Events must not quote a Secret.
                None => reader.warn("auth-secret", format_args!("the hash of user {number} is unsupported or too slow; use htpasswd -B")),
            }
        }
        Some(Self { challenge, users, key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()), turn: Semaphore::new(1) })
    }

    /// The response for a request that may not pass.
    pub async fn check(&self, request: &HeaderMap) -> Option<Reply> {
        if self.verify(request).await == Some(true) {
            return None;
        }
        let mut response = plain(StatusCode::UNAUTHORIZED, "authentication is required");
        response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
        Some(response)
    }

    async fn verify(&self, request: &HeaderMap) -> Option<bool> {
        let (name, password) = headers::basic_credentials(request).filter(|(_, password)| password.len() <= MAX_PASSWORD)?;
        let user = self.users.get(&name)?.clone();
        if user.verified.get().is_some_and(|tag| hmac::verify(&self.key, password.as_bytes(), tag.as_ref()).is_ok()) {
            return Some(true);
        }
        let (_turn, key) = (self.turn.acquire().await.ok()?, self.key.clone());
        let permit = HASHING.acquire().await.ok()?;
        let work = move || {
            let _permit = permit;
            let is_correct = user.hash.matches(password.as_bytes());
            if is_correct {
                user.verified.get_or_init(|| hmac::sign(&key, password.as_bytes()));
            }
            is_correct
        };
        tokio::task::spawn_blocking(work).await.ok()
    }
}

/// User names and hashes.
fn entries(reader: &mut Reader<'_>) -> Vec<(String, String)> {
    let is_map = reader.choice("auth-secret-type", &[("auth-file", false), ("auth-map", true)]).unwrap_or(false);
    let Some(secret) = reader.object("auth-secret", Kind::Secret, Some(Scope::Paths)) else { return Vec::new() };
    if is_map {
        return secret.into_iter().map(|(name, hash)| (name, String::from_utf8_lossy(&hash).trim().to_owned())).collect();
    }
    let Some(file) = secret.get("auth") else {
        reader.close("auth-secret", Scope::Paths, "the Secret has no key \"auth\"");
        return Vec::new();
    };
    let entry = |line: &str| {
        let mut fields = line.trim().split(':').map(str::to_owned);
        fields.next().zip(fields.next())
    };
    String::from_utf8_lossy(file).lines().filter(|line| !line.starts_with('#')).filter_map(entry).collect()
}
