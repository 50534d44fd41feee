//! The order of long keys that share their head.
//!
//! The index lists such keys by digest, so ordering them means loading them. A digest identifies a key for ever, so an order that was
//! found once holds in every snapshot. It is cached, and a scan loads only the keys that a binary search visits.

use super::{Digest, Part};
use crate::{EngineError, View};

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The cache is emptied when it would hold more digests than this: 8 MiB.
const CACHED_DIGESTS_MAX: usize = 256 * 1024;
/// The cost of a cache entry besides its digests, counted in digests.
const ENTRY_DIGESTS: usize = 12;

/// The long keys with one head.
pub(super) struct Bucket<'a> {
    pub(super) view: &'a dyn View,
    pub(super) head: &'a [u8],
}

impl Bucket<'_> {
    /// The full key with this digest.
    pub(super) fn load(&self, digest: &Digest) -> Result<Vec<u8>, EngineError> {
        let from = Part::Piece.key(self.head, digest);
        let to = [&from[..], &[0xff; size_of::<u32>()]].concat();
        let mut key = self.head.to_vec();
        self.view.scan(&from, &to, &mut |_, piece| {
            key.extend_from_slice(piece);
            ControlFlow::Continue(())
        })?;
        if key.len() <= super::MAX_ENGINE_KEY_BYTES {
            return Err(EngineError::Damaged("pieces of a long key are missing".into()));
        }
        Ok(key)
    }

    /// How many of the keys, which are in order, sort before `bound`.
    pub(super) fn count_before(&self, ordered: &[Digest], bound: &[u8]) -> Result<usize, EngineError> {
        let (mut low, mut high) = (0, ordered.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.load(&ordered[middle])?.as_slice() < bound { low = middle + 1 } else { high = middle }
        }
        Ok(low)
    }

    /// The digests, in no useful order.
    fn digests(&self) -> Result<Vec<Digest>, EngineError> {
        let mut digests = Vec::new();
        self.view.scan(&Part::Index.key(self.head, &[]), &Part::Index.after(self.head), &mut |key, _| {
            digests.extend(key.last_chunk());
            ControlFlow::Continue(())
        })?;
        Ok(digests)
    }
}

/// The last known order of each bucket with more than one key.
pub(super) struct Orders(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    by_head: BTreeMap<Vec<u8>, Arc<[Digest]>>,
    digests: usize,
}

impl Orders {
    pub(super) fn new() -> Orders {
        Orders(Mutex::default())
    }

    /// The digests of a bucket in the order of their keys. At most two keys are in memory at a time.
    pub(super) fn of(&self, bucket: &Bucket<'_>) -> Result<Vec<Digest>, EngineError> {
        let digests = bucket.digests()?;
        if digests.len() < 2 {
            return Ok(digests);
        }
        let known = self.0.lock().by_head.get(bucket.head).cloned().unwrap_or_default();
        let mut unknown: BTreeSet<Digest> = digests.into_iter().collect();
        let mut ordered: Vec<Digest> = known.iter().copied().filter(|digest| unknown.remove(digest)).collect();
        if unknown.is_empty() {
            return Ok(ordered);
        }
        for digest in unknown {
            ordered.insert(bucket.count_before(&ordered, &bucket.load(&digest)?)?, digest);
        }
        self.remember(bucket.head, &ordered);
        Ok(ordered)
    }

    fn remember(&self, head: &[u8], ordered: &[Digest]) {
        let mut cached = self.0.lock();
        if let Some(old) = cached.by_head.remove(head) {
            cached.digests -= ENTRY_DIGESTS + old.len();
        }
        if cached.digests + ordered.len() > CACHED_DIGESTS_MAX {
            *cached = Cached::default();
        }
        cached.digests += ENTRY_DIGESTS + ordered.len();
        cached.by_head.insert(head.to_vec(), ordered.into());
    }
}
