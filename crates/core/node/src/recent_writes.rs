//! The log index of the latest write to each slot of a replica, for [validated reads](crate::validated_reads).
//!
//! Invariant: the table may report a write that did not happen, but never misses one.

use command::Slot;
use state::records::{Kind, slot_of_record};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use storage::OpRef;

/// Slots share so many counters: 16 KiB for each replica of a grown namespace.
const BUCKETS: usize = 2_048;
/// The records that hold the keys' values.
const OF_KEYS: [u8; 2] = [Kind::Meta as u8, Kind::Sub as u8];
/// The records that decide which keys a database has.
const OF_SHARD: [u8; 3] = [Kind::Directory as u8, Kind::Split as u8, Kind::Restore as u8];

/// Written under the replica's write lock. An entry that is not noted, as in a snapshot, counts as a write to all slots.
#[derive(Debug, Default)]
pub struct RecentWrites {
    by_slot: OnceLock<Box<[AtomicU64]>>,
    /// Any slot may have been written up to this index.
    floor: AtomicU64,
    /// The latest index that was noted.
    noted: AtomicU64,
}

impl RecentWrites {
    /// Notes the changes of the entries after `from`, up to `to`.
    pub(crate) fn note(&self, changes: &[OpRef<'_>], from: u64, to: u64) {
        let by_slot = self.by_slot.get_or_init(|| (0..BUCKETS).map(|_| AtomicU64::new(0)).collect());
        if self.noted.load(Relaxed) != from {
            self.floor.fetch_max(from, Relaxed);
        }
        for change in changes {
            match reach_of(*change) {
                Reach::Nothing => {}
                Reach::Slot(slot) => _ = by_slot[usize::from(slot.0) % BUCKETS].fetch_max(to, Relaxed),
                Reach::Shard => _ = self.floor.fetch_max(to, Relaxed),
            }
        }
        self.noted.store(to, Release);
    }

    /// Whether no entry after `since`, up to `applied`, has written to the slot. The caller has read the replica at `applied`.
    pub(crate) fn is_unchanged(&self, slot: Slot, since: u64, applied: u64) -> bool {
        let is_old = |index: &AtomicU64| index.load(Relaxed) <= since;
        since == applied
            || ((since..=self.noted.load(Acquire)).contains(&applied)
                && is_old(&self.floor)
                && self.by_slot.get().is_some_and(|by_slot| is_old(&by_slot[usize::from(slot.0) % BUCKETS])))
    }
}

/// The keys whose reads a change may affect.
enum Reach {
    Nothing,
    Slot(Slot),
    Shard,
}

fn reach_of(change: OpRef<'_>) -> Reach {
    let (first, last) = match change {
        OpRef::Put(key, _) | OpRef::Delete(key) => (key, key),
        OpRef::DeleteRange(start, end) => (start, end),
    };
    // The kind, the keyspace and the slot.
    let is_one_slot = || first.get(..7) == last.get(..7);
    match first.first().filter(|kind| last.first() == Some(kind)) {
        Some(kind) if OF_KEYS.contains(kind) => {
            slot_of_record(first).filter(|_| is_one_slot()).map_or(Reach::Shard, Reach::Slot)
        }
        Some(kind) if !OF_SHARD.contains(kind) => Reach::Nothing,
        _ => Reach::Shard,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use command::slot_of;
    use state::records::{Name, count_key, directory_key, sub_prefix, sub_range};
    use storage::Op;

    fn put(key: &[u8]) -> Op {
        Op::Put(Bytes::copy_from_slice(key), Bytes::new())
    }

    fn range(start: &[u8], end: &[u8]) -> Op {
        Op::DeleteRange(Bytes::copy_from_slice(start), Bytes::copy_from_slice(end))
    }

    #[test]
    fn a_write_changes_its_slot_and_a_flush_changes_all() {
        let (a, b) = (slot_of(b"a"), slot_of(b"b"));
        for (op, unchanged) in [
            (put(Name::new(0, 0, b"a").record()), [false, true]),
            (put(&sub_prefix(0, b.0, 7)), [true, false]),
            (range(&sub_prefix(0, a.0, 7), &sub_prefix(0, a.0, 8)), [false, true]),
            (range(&sub_range(0).0, &sub_range(0).1), [false, false]),
            (put(&directory_key(0)), [false, false]),
            (put(&count_key(0, Some(a.0))), [true, true]),
        ] {
            let writes = RecentWrites::default();
            writes.note(&[(&op).into()], 4, 5);
            writes.note(&[], 5, 6);
            assert_eq!([a, b].map(|slot| writes.is_unchanged(slot, 4, 6)), unchanged, "{op:?}");
            assert!(writes.is_unchanged(a, 5, 6));
        }
    }

    #[test]
    fn entries_that_were_not_noted_change_all_slots() {
        let (writes, slot) = (RecentWrites::default(), Slot(1));
        writes.note(&[], 4, 5);
        assert!(!writes.is_unchanged(slot, 3, 5), "before the first note");
        assert!(!writes.is_unchanged(slot, 5, 9), "a snapshot was installed");
        assert!(!writes.is_unchanged(slot, 6, 5), "the reader is ahead");
        writes.note(&[], 9, 10);
        assert!(!writes.is_unchanged(slot, 5, 10) && writes.is_unchanged(slot, 9, 10));
    }
}
