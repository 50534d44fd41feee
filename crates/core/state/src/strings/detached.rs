//! A string that was written whole, in one sub-record, so that its expiry and single bytes change without logging it again.
//!
//! ```text
//!   META       home | length | stored bytes | 2 | patches: (offset u24, byte)…
//!   fragment   the bytes as they were written whole
//! ```
//!
//! Invariants:
//! - The fragment exists, has the string's length, and is written once. A backup that has shredded a record of a home restores nothing
//!   later in it, so a new value gets a new home.
//! - A home belongs to one key, and lies in that key's slot: `RENAME` copies the fragment. So an entry that has the META record without
//!   the fragment changes a value that the key already had.
//! - The patches lie inside the string, in the order of their offsets. None is ever dropped.

use super::spilled::{Form, Header};
use crate::ctx::{Ctx, owned};
use crate::records::{self, Home, KeyBuf, Name, Part, Record, damaged};
use crate::reply::Outcome;
use crate::staging::split_record;
use bytes::Bytes;
use std::ops::Range;

/// The longest detached string.
pub(super) const BYTES_MAX: usize = 1 << 20;
/// A change that needs more patches writes a new fragment.
const PATCHES_MAX: usize = 128;
/// Equal blocks of this size are skipped with one comparison.
const COMPARED_BYTES: usize = 256;

/// One replaced byte: its offset, big-endian, and its value. Persisted.
type Patch = [u8; 4];

const _: () = assert!(BYTES_MAX <= 1 << 24, "an offset has three bytes");

fn patch(offset: usize, byte: u8) -> Patch {
    ((offset as u32) << 8 | u32::from(byte)).to_be_bytes()
}

fn offset_of(patch: &Patch) -> usize {
    (u32::from_be_bytes(*patch) >> 8) as usize
}

/// The body of the META record of a detached string.
#[derive(Clone, Debug)]
pub(crate) struct Detached {
    home: Home,
    key: KeyBuf,
    len: usize,
    patches: Bytes,
}

impl Detached {
    pub(super) fn new(name: &Name, home: Home, len: usize, patches: Bytes) -> Detached {
        let prefix = records::sub_prefix(name.keyspace(), home.slot, home.version);
        Detached { home, key: records::sub_key(&prefix, Part::Fragment, &[&[0; 4]]), len, patches }
    }

    /// Decodes a META record; `None` for any other value.
    #[inline]
    pub(crate) fn decode(name: &Name, record: &Record) -> Outcome<Option<Detached>> {
        let header = Header::decode(record)?.filter(|(header, _)| header.form == Form::Detached);
        Ok(header.map(|(header, patches)| Detached::new(name, header.home, header.len, patches)))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        Header { home: self.home, len: self.len, stored: self.stored(), form: Form::Detached }.encode(&self.patches)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Bytes of the fragment's key and value.
    pub(super) fn stored(&self) -> usize {
        self.key.len() + self.len
    }

    /// The fragment's key.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    /// The offset and value of each replaced byte.
    pub(super) fn patches(&self) -> impl Iterator<Item = (usize, u8)> {
        self.patches.as_chunks().0.iter().map(|patch| (offset_of(patch), patch[3]))
    }

    pub(crate) fn has_patches(&self) -> bool {
        !self.patches.is_empty()
    }

    /// The bytes of `range`, which must lie inside the string.
    pub(super) fn slice(&self, ctx: &Ctx<'_>, range: Range<usize>) -> Outcome<Bytes> {
        let fragment = ctx.get(&self.key)?.ok_or_else(|| damaged("a detached string without its fragment"))?;
        self.slice_of(&fragment, range)
    }

    /// As `slice`, from the given fragment. It shares the fragment's allocation unless a patch lies in the range.
    pub(super) fn slice_of(&self, fragment: &Bytes, range: Range<usize>) -> Outcome<Bytes> {
        if fragment.len() != self.len {
            return Err(damaged("a detached string of another length than its fragment").into());
        }
        let mut patches = self.patches().filter(|(at, _)| range.contains(at)).peekable();
        if patches.peek().is_none() {
            return Ok(fragment.slice(range.clone()));
        }
        let mut bytes = fragment[range.clone()].to_vec();
        patches.for_each(|(at, byte)| bytes[at - range.start] = byte);
        Ok(bytes.into())
    }

    /// The string after a change from `old` to `new`, if patches can express it.
    pub(super) fn patched(&self, old: &[u8], new: &[u8]) -> Option<Detached> {
        debug_assert_eq!(old.len(), self.len, "the old value is this string's");
        if new.len() != self.len {
            return None;
        }
        let blocks = (0..).step_by(COMPARED_BYTES).zip(old.chunks(COMPARED_BYTES).zip(new.chunks(COMPARED_BYTES)));
        let changes = blocks.filter(|(_, (old, new))| old != new).flat_map(|(start, (old, new))| {
            (start..).zip(old.iter().zip(new)).filter(|(_, (old, new))| old != new).map(|(at, (_, new))| (at, *new))
        });
        let mut patches: Vec<Patch> = self.patches.as_chunks().0.to_vec();
        for (at, byte) in changes {
            match patches.binary_search_by_key(&at, offset_of) {
                Ok(found) => patches[found] = patch(at, byte),
                Err(_) if patches.len() >= PATCHES_MAX => return None,
                Err(place) => patches.insert(place, patch(at, byte)),
            }
        }
        Some(Detached { patches: patches.into_flattened().into(), ..self.clone() })
    }

    /// Writes `value` into a fresh home. The caller writes the META record.
    pub(super) fn create(ctx: &mut Ctx<'_>, name: &Name, value: &[u8]) -> Outcome<Detached> {
        assert!(value.len() <= BYTES_MAX, "a patch can address every byte");
        let home = Home { slot: name.slot(), version: ctx.staging()?.allocate_version()? };
        let string = Detached::new(name, home, value.len(), Bytes::new());
        let (key, fragment) = split_record([string.key(), value].concat(), string.key.len());
        ctx.staging()?.write_over(key, Some(fragment), None);
        Ok(string)
    }

    /// Writes this string into a fresh home of another key, and returns the body of that key's META record.
    pub(crate) fn copy_to(&self, ctx: &mut Ctx<'_>, to: &Name) -> Outcome<Vec<u8>> {
        let value = self.slice(ctx, 0..self.len)?;
        Ok(Detached::create(ctx, to, &value)?.encode())
    }

    /// Deletes the fragment.
    pub(crate) fn delete(&self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        ctx.staging()?.write_over(owned(&self.key), None, Some(self.len));
        Ok(())
    }
}
