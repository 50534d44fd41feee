//! Pages as they lie in a file. All numbers are little-endian.
//!
//! ```text
//! header   page u64 | kind u16 | entries u16 | further pages that belong to it u32
//! leaf     entry: flags u32 | where its key begins u32 | bytes of the key u32 | bytes of the value u32     then keys and values
//! branch   entry: where its key begins u32 | bytes of the key u32 | page u64                              then keys
//! meta     magic u32 | version u32 | bytes of a page u32 | flags u32 | root page u64 | sequence u64
//!          | page of the free ones u64 | pages u64 | transaction u64 | FNV-1a of what stands before u64
//! bucket   root page u64 | sequence u64, and when the root is 0, the only leaf itself
//! ```
//!
//! A key begins so many bytes behind the beginning of its entry.

/// Bytes of a page's header.
pub(crate) const HEADER_BYTES: usize = 16;
/// Bytes of an entry without its key and value.
pub(crate) const ENTRY_BYTES: usize = 16;
/// Bytes of a bucket's record, or of all of it that is no page.
pub(crate) const BUCKET_BYTES: usize = 16;
/// Bytes of the meta record.
pub(crate) const META_BYTES: usize = 64;
/// The flag of a leaf's entry whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// What a page holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub(crate) enum Kind {
    Branch = 0x01,
    Leaf = 0x02,
    Meta = 0x04,
    Free = 0x10,
}

/// The header of a page.
pub(crate) fn header(page: u64, kind: Kind, entries: usize, further: usize) -> [u8; HEADER_BYTES] {
    let mut out = [0; HEADER_BYTES];
    out[..8].copy_from_slice(&page.to_le_bytes());
    out[8..10].copy_from_slice(&(kind as u16).to_le_bytes());
    out[10..12].copy_from_slice(&(entries as u16).to_le_bytes());
    out[12..].copy_from_slice(&(further as u32).to_le_bytes());
    out
}

/// What the whole file is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Meta {
    pub(crate) page_bytes: u32,
    /// Where the tree of buckets begins.
    pub(crate) root: u64,
    /// Where the free pages are listed.
    pub(crate) free: u64,
    /// Pages of the file that count.
    pub(crate) pages: u64,
    pub(crate) transaction: u64,
}

impl Meta {
    pub(crate) fn encode(&self) -> [u8; META_BYTES] {
        let mut out = Vec::with_capacity(META_BYTES);
        [MAGIC, VERSION, self.page_bytes, 0].iter().for_each(|n| out.extend(n.to_le_bytes()));
        [self.root, 0, self.free, self.pages, self.transaction].iter().for_each(|n| out.extend(n.to_le_bytes()));
        out.extend(fnv(&out).to_le_bytes());
        let mut record = [0; META_BYTES];
        record.copy_from_slice(&out);
        record
    }

    /// The record, if it is one and whole.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Meta> {
        let (told, checksum) = bytes.get(..META_BYTES)?.split_at(META_BYTES - 8);
        let is_whole = u32_at(told, 0)? == MAGIC && u32_at(told, 4)? == VERSION && u64_at(checksum, 0)? == fnv(told);
        let meta = Meta {
            page_bytes: u32_at(told, 8)?,
            root: u64_at(told, 16)?,
            free: u64_at(told, 32)?,
            pages: u64_at(told, 40)?,
            transaction: u64_at(told, 48)?,
        };
        is_whole.then_some(meta)
    }
}

/// FNV-1a, 64 bits.
fn fnv(bytes: &[u8]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    bytes.iter().fold(OFFSET, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(bytes.get(at..at.checked_add(2)?)?.try_into().ok()?))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at.checked_add(4)?)?.try_into().ok()?))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at.checked_add(8)?)?.try_into().ok()?))
}

/// The entries of a page that is being filled.
#[derive(Default)]
pub(crate) struct Entries {
    entries: Vec<Entry>,
    /// Keys and values, in the order of the entries.
    data: Vec<u8>,
}

struct Entry {
    /// The page below, or flags.
    number: u64,
    key_bytes: usize,
    value_bytes: usize,
}

impl Entries {
    /// Adds what goes behind everything there is. `number` is the page below it in a branch, and flags in a leaf.
    pub(crate) fn push(&mut self, number: u64, key: &[u8], value: &[u8]) {
        self.entries.push(Entry { number, key_bytes: key.len(), value_bytes: value.len() });
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    /// Takes the last entry of a branch out again.
    pub(crate) fn pop(&mut self) -> Option<(u64, Vec<u8>)> {
        let Entry { number, key_bytes, value_bytes } = self.entries.pop()?;
        Some((number, self.data.split_off(self.data.len() - key_bytes - value_bytes)))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Bytes of the page, its header included.
    pub(crate) fn bytes(&self) -> usize {
        HEADER_BYTES + ENTRY_BYTES * self.entries.len() + self.data.len()
    }

    /// The first key; empty when there is none.
    pub(crate) fn first(&self) -> &[u8] {
        self.entries.first().map_or(&[], |first| &self.data[..first.key_bytes])
    }

    /// The page, without what fills it up.
    pub(crate) fn encode(&self, page: u64, kind: Kind, further: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes());
        out.extend(header(page, kind, self.entries.len(), further));
        // From this entry's beginning to its key.
        let mut distance = ENTRY_BYTES * self.entries.len();
        for Entry { number, key_bytes, value_bytes } in &self.entries {
            let (at, key) = ((distance as u32).to_le_bytes(), (*key_bytes as u32).to_le_bytes());
            if kind == Kind::Leaf {
                [(*number as u32).to_le_bytes(), at, key, (*value_bytes as u32).to_le_bytes()]
                    .iter()
                    .for_each(|n| out.extend(n));
            } else {
                out.extend([at, key].concat());
                out.extend(number.to_le_bytes());
            }
            distance = distance + key_bytes + value_bytes - ENTRY_BYTES;
        }
        out.extend_from_slice(&self.data);
        out
    }
}
