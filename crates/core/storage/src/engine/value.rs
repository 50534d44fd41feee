//! In-memory values in allocations of their own: for the cache, for readers, and for long values in memtables.
//!
//! Log entries carry many changes, and one small value must not keep its whole entry in memory, so values are copied out. A
//! short one is copied beside its reference count, into one allocation: a reader that clones it misses the processor's
//! cache once where `Bytes::from(Vec)` misses it twice and allocates the count at the first clone.

use crate::SharedSlice;
use bytes::Bytes;

/// Values above this many bytes share the entry they arrived in: they are most of it anyway, and copying takes long.
const COPIED_BYTES: usize = 64 * 1024;

/// Bytes that a copy takes for its reference count and padding.
pub(crate) const HEADER_BYTES: usize = 32;

/// Up to `N` bytes in place.
struct InPlace<const N: usize> {
    len: u8,
    bytes: [u8; N],
}

impl<const N: usize> AsRef<[u8]> for InPlace<N> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

fn in_place<const N: usize>(value: &[u8]) -> Bytes {
    let mut bytes = [0; N];
    bytes[..value.len()].copy_from_slice(value);
    let len = u8::try_from(value.len()).expect("every size below is less than 256");
    Bytes::from_owner(InPlace { len, bytes })
}

/// A copy of `value` in an allocation of its own.
pub(crate) fn copied(value: &[u8]) -> Bytes {
    // With their header, these fit the allocator's size classes 32, 64, 96, ... 256.
    match value.len() {
        0 => Bytes::new(),
        1..=7 => in_place::<7>(value),
        8..=39 => in_place::<39>(value),
        40..=71 => in_place::<71>(value),
        72..=103 => in_place::<103>(value),
        104..=135 => in_place::<135>(value),
        136..=167 => in_place::<167>(value),
        168..=199 => in_place::<199>(value),
        200..=231 => in_place::<231>(value),
        _ => Bytes::copy_from_slice(value),
    }
}

/// `value` in an allocation that holds little else.
pub(crate) fn owned(value: SharedSlice<'_>) -> Bytes {
    if value.len() <= COPIED_BYTES { copied(&value) } else { value.share() }
}

/// A result of [`owned`] that keeps nothing else in memory: for the cache, where it may outlive the rest of its log entry.
pub(crate) fn detached(value: Bytes) -> Bytes {
    if value.len() <= COPIED_BYTES { value } else { copied(&value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_equal_their_source_at_every_length() {
        let source = Bytes::from((0..COPIED_BYTES + 2).map(|n| n as u8).collect::<Vec<_>>());
        for len in (0..300).chain([COPIED_BYTES, COPIED_BYTES + 1]) {
            let value = source.slice(..len);
            assert_eq!(owned((&value).into()), value);
            assert_eq!(owned((&value).into()).clone().slice(len / 2..), value.slice(len / 2..));
        }
    }
}
