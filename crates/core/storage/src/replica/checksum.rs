//! Checksums of replicas' data. They do not depend on how the data is divided between memtables and engine.

use super::ReplicaSnapshot;
use crate::EngineError;
use bytes::Bytes;
use std::ops::ControlFlow;
use xxhash_rust::xxh3::Xxh3;

/// The checksum of a span of a snapshot, made in steps. Where the span ends follows from its data, not from the steps.
pub struct Checksum {
    snapshot: ReplicaSnapshot,
    after: Bytes,
    /// Bytes that the span still lacks.
    left: u64,
    hash: Xxh3,
}

/// The result for a completed span.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpanChecksum {
    /// The checksum of its pairs in order.
    pub checksum: u64,
    /// Its last key; `None` when the snapshot ends there.
    pub last: Option<Bytes>,
}

impl Checksum {
    /// Starts the span after the key `after`, which is empty for the first span. The span ends with the pair that completes `bytes` of
    /// keys and values.
    #[must_use]
    pub fn new(snapshot: ReplicaSnapshot, after: Bytes, bytes: u64) -> Checksum {
        Checksum { snapshot, after, left: bytes, hash: Xxh3::new() }
    }

    /// Adds pairs until these are `max_bytes` or more; gives the result when the span ends.
    ///
    /// # Errors
    /// When the engine cannot be read.
    pub fn step(&mut self, max_bytes: u64) -> Result<Option<SpanChecksum>, EngineError> {
        let Checksum { snapshot, after, left, hash } = self;
        let (mut budget, mut reached) = (max_bytes, None);
        snapshot.walk(Some(&after[..]), &mut |key, value| {
            add_pair(hash, key, value);
            let bytes = (key.len() + value.len()) as u64;
            *left = left.saturating_sub(bytes);
            budget = budget.saturating_sub(bytes);
            if *left > 0 && budget > 0 {
                return ControlFlow::Continue(());
            }
            reached = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        })?;
        match reached {
            Some(key) if *left > 0 => {
                *after = key;
                Ok(None)
            }
            last => Ok(Some(SpanChecksum { checksum: hash.digest(), last })),
        }
    }
}

/// Length prefixes separate the key from the value.
pub(super) fn add_pair(hash: &mut Xxh3, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Applied, Batch, MemEngine, Op, Store, StoreOptions};
    use std::sync::Arc;
    use stdx::ShardId;

    /// Replicas may use different step sizes, and flush at different times.
    #[test]
    fn spans_do_not_depend_on_steps_or_flushes() {
        let store = Store::open(Arc::new(MemEngine::new()), StoreOptions::default()).unwrap();
        let replica = store.create_replica(ShardId(1), Applied::default()).unwrap();
        let pair = |i: u8| Op::Put(Bytes::from(vec![1, i]), Bytes::from(vec![i; usize::from(i)]));
        let applied = Applied { index: 1, ..Applied::default() };
        replica.apply(&[Batch { ops: (0..100).map(pair).collect() }], applied).unwrap();
        let spans = |max_bytes| {
            let (mut all, mut after) = (Vec::new(), Some(Bytes::new()));
            while let Some(key) = after {
                let mut making = Checksum::new(replica.snapshot().unwrap(), key, 1000);
                let summed = std::iter::from_fn(|| Some(making.step(max_bytes).unwrap())).flatten().next().unwrap();
                after = summed.last.clone();
                all.push(summed);
            }
            all
        };
        let whole = spans(u64::MAX);
        assert_eq!(whole.len(), 6, "the last pair completes the fifth: {whole:?}");
        assert_eq!(spans(1), whole);
        store.flush().unwrap();
        assert_eq!(spans(300), whole);
    }
}
