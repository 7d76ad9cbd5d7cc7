//! What a rotation of the service account key leaves beside `sa.key` and in `sa.pub`.

use std::fmt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::{Error, Result, files};

const RETIRED: &str = "# retired ";

/// A public key that verifies only tokens which were in use when it was replaced. It is a comment in `sa.pub`: joining control planes and
/// backups receive that file, and other programs must not trust the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetiredKey {
    pub since: jiff::Timestamp,
    pub public_der: Vec<u8>,
}

impl RetiredKey {
    pub fn all_in(text: &str) -> Vec<Self> {
        let parse = |line: &str| {
            let (since, key) = line.strip_prefix(RETIRED)?.split_once(' ')?;
            Some(Self { since: since.parse().ok()?, public_der: STANDARD.decode(key).ok()? })
        };
        text.lines().filter_map(parse).collect()
    }
}

impl fmt::Display for RetiredKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{RETIRED}{} {}", self.since, STANDARD.encode(&self.public_der))
    }
}

/// Other generations of `sa.key`, in PEM. Control planes derive encryption keys from `sa.key`, and these decrypt what a peer in another
/// phase of the rotation has written, or what an older snapshot holds.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct DecryptionKeys {
    pub next: Option<String>,
    /// The newest first.
    pub previous: Vec<String>,
}

impl DecryptionKeys {
    pub const FILE: &str = "sa.keys.json";

    pub fn beside(signing_key: &Path) -> Result<Self> {
        let path = signing_key.with_file_name(Self::FILE);
        let Some(text) = files::read(&path)? else { return Ok(Self::default()) };
        // serde's message could quote a key.
        serde_json::from_str(&text).map_err(|_| Error::Key("the list is damaged".into()).in_file(&path))
    }

    pub fn iter(&self) -> impl Iterator<Item = &String> {
        self.next.iter().chain(&self.previous)
    }
}
