//! A block: sorted entries with random access. Data, indexes and filters all use it.
//!
//! ```text
//!   block   entry … | offset of each entry, u16 or u32 | entries u32 | bytes of an offset u8
//!   entry   shared varint | suffix length varint | value length × 4 + kind varint | suffix | value
//! ```
//!
//! A key is the first `shared` bytes of the block's first key, followed by the suffix. So every entry decodes without its neighbours.

use std::cmp::Ordering;
use std::ops::Range;
use stdx::codec::Put;

/// The type of an entry. Persisted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// The key is removed.
    Tombstone = 0,
    /// The value itself.
    Inline = 1,
    /// The location of a large value.
    Large = 2,
}

/// The length of the prefix that two keys share.
pub(super) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let equal = 8 * words.take_while(|(a, b)| a == b).count();
    equal + a[equal..].iter().zip(&b[equal..]).take_while(|(a, b)| a == b).count()
}

/// Takes a LEB128 number from the front of `bytes`.
#[inline]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Takes a length from the front of `bytes`.
#[inline]
pub(super) fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    usize::try_from(take_varint(bytes)?).ok()
}

/// Collects entries in ascending order.
#[derive(Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    offsets: Vec<u32>,
    first_key: Range<usize>,
}

impl BlockBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// The size that decides when the block is full. The first key does not count, so that very long keys can share it.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() - self.first_key.len() + 2 * self.offsets.len()
    }

    pub(super) fn add(&mut self, key: &[u8], kind: Kind, value: &[u8]) {
        let shared = common_prefix(&self.bytes[self.first_key.clone()], key);
        self.offsets.push(u32::try_from(self.bytes.len()).expect("a block is smaller than its table"));
        self.bytes.put_varint(shared as u64);
        self.bytes.put_varint((key.len() - shared) as u64);
        self.bytes.put_varint((value.len() as u64) << 2 | kind as u64);
        if self.offsets.len() == 1 {
            self.first_key = self.bytes.len()..self.bytes.len() + key.len();
        }
        self.bytes.extend_from_slice(&key[shared..]);
        self.bytes.extend_from_slice(value);
    }

    /// Hands the finished block to `write`, and starts the next one.
    pub(super) fn finish<T>(&mut self, write: impl FnOnce(&[u8]) -> T) -> T {
        if self.offsets.last().is_some_and(|last| *last > u32::from(u16::MAX)) {
            self.bytes.extend(self.offsets.iter().flat_map(|offset| offset.to_le_bytes()));
            self.bytes.extend((self.offsets.len() as u32).to_le_bytes().into_iter().chain([4]));
        } else {
            self.bytes.extend(self.offsets.iter().flat_map(|offset| (*offset as u16).to_le_bytes()));
            self.bytes.extend((self.offsets.len() as u32).to_le_bytes().into_iter().chain([2]));
        }
        let written = write(&self.bytes);
        self.bytes.clear();
        self.offsets.clear();
        self.first_key = 0..0;
        written
    }
}

/// An entry, as positions in its block.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    shared: usize,
    suffix: Range<usize>,
    value: Range<usize>,
    pub(super) kind: Kind,
}

/// A decoded block with at least one entry. Its methods return `None` for malformed bytes.
pub(super) struct Block {
    bytes: Vec<u8>,
    offsets_at: usize,
    has_wide_offsets: bool,
    len: usize,
    first_key: Range<usize>,
}

impl Block {
    pub(super) fn parse(bytes: Vec<u8>) -> Option<Block> {
        let (width, rest) = bytes.split_last().filter(|(width, _)| matches!(width, 2 | 4))?;
        let (rest, len) = rest.split_last_chunk()?;
        let len = u32::from_le_bytes(*len) as usize;
        let offsets_at = rest.len().checked_sub(len.checked_mul(usize::from(*width))?)?;
        let mut block = Block { offsets_at, has_wide_offsets: *width == 4, len, first_key: 0..0, bytes };
        block.first_key = block.entry(0)?.suffix;
        Some(block)
    }

    /// The number of entries.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Block>() + self.bytes.capacity()
    }

    #[inline]
    pub(super) fn entry(&self, index: usize) -> Option<Entry> {
        let (entries, offsets) = self.bytes.split_at(self.offsets_at);
        let offset = match self.has_wide_offsets {
            _ if index >= self.len => return None,
            true => u32::from_le_bytes(*offsets.as_chunks().0.get(index)?) as usize,
            false => usize::from(u16::from_le_bytes(*offsets.as_chunks().0.get(index)?)),
        };
        let mut rest = entries.get(offset..)?;
        let (shared, suffix, tag) = (take_length(&mut rest)?, take_length(&mut rest)?, take_length(&mut rest)?);
        let kind = *[Kind::Tombstone, Kind::Inline, Kind::Large].get(tag & 3)?;
        let fits = shared <= self.first_key.len() && suffix.checked_add(tag >> 2)? <= rest.len();
        let at = entries.len() - rest.len();
        fits.then(|| Entry { shared, suffix: at..at + suffix, value: at + suffix..at + suffix + (tag >> 2), kind })
    }

    #[inline]
    pub(super) fn value(&self, entry: &Entry) -> &[u8] {
        &self.bytes[entry.value.clone()]
    }

    /// Replaces the contents of `key` with the entry's key.
    #[inline]
    pub(super) fn copy_key(&self, entry: &Entry, key: &mut Vec<u8>) {
        key.clear();
        key.extend_from_slice(&self.bytes[self.first_key.start..][..entry.shared]);
        key.extend_from_slice(&self.bytes[entry.suffix.clone()]);
    }

    /// The index of `key`, or the one at which it would be inserted.
    pub(super) fn search(&self, key: &[u8]) -> Option<Result<usize, usize>> {
        let first = &self.bytes[self.first_key.clone()];
        let common = common_prefix(first, key);
        if key.get(common) < first.get(common) {
            return Some(Err(0));
        }
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = low.midpoint(high);
            let entry = self.entry(middle)?;
            // An entry that follows the first key further than `key` does sorts before `key`, as the first key does.
            let order =
                if entry.shared > common { Ordering::Less } else { self.bytes[entry.suffix].cmp(&key[entry.shared..]) };
            match order {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Some(Ok(middle)),
                Ordering::Greater => high = middle,
            }
        }
        Some(Err(low))
    }

    /// The index of the last entry that is not above `key`. An index block always has one.
    pub(super) fn floor(&self, key: &[u8]) -> Option<usize> {
        self.search(key)?.map_or_else(|above| above.checked_sub(1), Some)
    }
}
