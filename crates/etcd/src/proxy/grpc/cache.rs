//! A short-lived cache of serializable reads. Entries belong to one caller, because the cluster authorizes reads.

use std::collections::HashMap;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;

use super::backend::Caller;
use crate::pb;

/// Bounds how long a write that bypasses the proxy stays invisible.
const MAX_AGE: Duration = Duration::from_secs(1);
const MAX_ENTRIES: usize = 2048;
const MAX_BYTES: usize = 64 << 20;

/// The caller and its encoded request.
pub type Key = (Caller, Vec<u8>);

/// When a read began. A response that raced with a write is not cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Generation(u64);

#[derive(Default)]
pub struct Cache {
    entries: HashMap<Key, pb::RangeResponse>,
    bytes: usize,
    generation: Generation,
    expires: Option<Instant>,
    pub hits: u64,
    pub misses: u64,
}

impl Cache {
    pub fn get(&mut self, key: &Key) -> Result<pb::RangeResponse, Generation> {
        let now = base::clock::monotonic();
        if self.expires.is_none_or(|expires| expires <= now) {
            self.clear();
            self.expires = Some(now + MAX_AGE);
        }
        let found = self.entries.get(key).cloned();
        *(if found.is_some() { &mut self.hits } else { &mut self.misses }) += 1;
        found.ok_or(self.generation)
    }

    pub fn insert(&mut self, key: Key, response: &pb::RangeResponse, generation: Generation) {
        let bytes = self.bytes + key.1.len() + response.encoded_len();
        if generation == self.generation && self.entries.len() < MAX_ENTRIES && bytes <= MAX_BYTES {
            self.bytes = bytes;
            self.entries.insert(key, response.clone());
        }
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.bytes = 0;
        self.generation.0 += 1;
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_expire_and_never_outlive_a_write() {
        let (mut cache, key, response) = (Cache::default(), Key::default(), pb::RangeResponse { count: 1, ..Default::default() });
        let before_write = cache.get(&key).unwrap_err();
        cache.clear();
        cache.insert(key.clone(), &response, before_write);
        let generation = cache.get(&key).unwrap_err();
        cache.insert(key.clone(), &response, generation);
        assert_eq!(cache.get(&key), Ok(response));
        let other = Caller::of(&[(http::header::AUTHORIZATION, "token".parse().unwrap())].into_iter().collect());
        assert!(cache.get(&(other, Vec::new())).is_err());
        tokio::time::advance(MAX_AGE).await;
        assert!(cache.get(&key).is_err());
    }
}
