//! Runs Argon2id off the async runtime, a few at a time, and remembers the passwords that were right.

use crate::keys::random;
use crate::tasks;
use access::{SALT_BYTES, SlowHash};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The most hashes that run at once. Each takes a core and 19 MiB, or up to 64 MiB if it was imported.
const CONCURRENCY_MAX: usize = 4;
/// The cache starts again when it has this many entries, which is more than a cluster has users.
const CACHE_ENTRIES_MAX: usize = 16_384;

/// Bounds the slow password hashes that run at a time.
pub struct Hasher {
    permits: Arc<Semaphore>,
    /// The HMACs of the pairs of hash and password that matched. A changed password has another hash, and so misses.
    verified: Mutex<HashSet<[u8; 32]>>,
    /// The key of those HMACs. Without random bytes nothing is cached.
    key: Option<[u8; 32]>,
}

impl Default for Hasher {
    fn default() -> Hasher {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);

        Hasher {
            permits: Arc::new(Semaphore::new((cores / 2).clamp(1, CONCURRENCY_MAX))),
            verified: Mutex::default(),
            key: random().ok(),
        }
    }
}

impl Hasher {
    /// Hashes a new password; `None` if the system gives no random bytes.
    pub async fn hash(&self, password: Bytes) -> Option<SlowHash> {
        let salt = random::<SALT_BYTES>().ok()?;
        self.run(move || SlowHash::new(&password, salt)).await?
    }

    /// The hash that `password` matches.
    pub async fn find<'a>(&self, hashes: &'a [SlowHash], password: &Bytes) -> Option<&'a SlowHash> {
        let is_cached =
            |hash: &&SlowHash| self.tag(hash, password).is_some_and(|tag| self.verified.lock().contains(&tag));
        if let Some(hash) = hashes.iter().find(is_cached) {
            return Some(hash);
        }
        for hash in hashes {
            let (own_hash, own_password) = (hash.clone(), password.clone());
            if self.run(move || own_hash.verify(&own_password)).await == Some(true) {
                let mut verified = self.verified.lock();
                if verified.len() >= CACHE_ENTRIES_MAX {
                    verified.clear();
                }
                verified.extend(self.tag(hash, password));
                return Some(hash);
            }
        }
        None
    }

    fn tag(&self, hash: &SlowHash, password: &[u8]) -> Option<[u8; 32]> {
        Some(access::signature(&self.key?, &[hash.to_string().as_bytes(), b"\0", password].concat()))
    }

    /// The permit moves to the thread, so that a client that disconnects does not free it early.
    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let permit = self.permits.clone().acquire_owned().await.ok()?;
        let work = move || {
            let _permit = permit;
            work()
        };
        Some(tasks::blocking(work).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn only_a_password_that_matched_is_answered_without_hashing() {
        let (hasher, right, wrong) = (Hasher::default(), Bytes::from("right"), Bytes::from("wrong"));
        let hashes = [hasher.hash(right.clone()).await.unwrap()];
        assert!(hasher.find(&hashes, &right).await.is_some() && hasher.find(&hashes, &wrong).await.is_none());
        let _all = hasher.permits.acquire_many(hasher.permits.available_permits() as u32).await.unwrap();
        assert_eq!(hasher.find(&hashes, &right).now_or_never(), Some(Some(&hashes[0])));
        assert_eq!(hasher.find(&hashes, &wrong).now_or_never(), None);
    }
}
