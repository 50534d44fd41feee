//! Loading the records of several keys into the CPU cache at once.
//!
//! A lookup is a chain of three or four cache misses, and a command has too many instructions for the CPU to overlap it with the next
//! one. Here each link of the chain is followed for a whole batch in one tight loop, so the misses of different keys overlap. Plain
//! loads stand in for prefetch instructions, which need `unsafe`.

use smallvec::SmallVec;

/// Keys that are prefetched together. Their records fit into the first-level cache.
pub const PREFETCH_KEYS: usize = 64;

/// The hardware prefetcher loads the rest of a longer record.
const RECORD_BYTES_MAX: usize = 512;
const CACHE_LINE_BYTES: usize = 64;

/// One item for each key of a batch.
pub(super) type Group<T> = SmallVec<[T; PREFETCH_KEYS]>;

/// Loads the cache lines of some records.
pub(super) fn load(records: &[&[u8]]) {
    let mut sum = 0;
    for record in records {
        let record = &record[..record.len().min(RECORD_BYTES_MAX)];
        sum ^= record.iter().step_by(CACHE_LINE_BYTES).chain(record.last()).fold(0, |sum, byte| sum ^ byte);
    }
    std::hint::black_box(sum);
}
