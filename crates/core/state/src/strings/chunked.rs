//! A large string in sub-records: pages for bulk data, and chunks that override parts of a page after small changes.
//!
//! ```text
//!   META     home | length | stored bytes | patched
//!   page     ├────────────── 8 KiB ──────────────┤├────────── absent: zeros ─────────┤
//!   chunks         ├256┤         ├256┤                   ├256┤
//! ```
//!
//! A byte comes from its chunk if that has a record, else from its page, else it is zero. Records omit their trailing zeros. Each page
//! sorts directly before its chunks, so a range is read with one scan.
//!
//! Invariants:
//! - Every byte at an offset `>= len` is zero, so growing a string writes no sub-record.
//! - `stored` is the total size of the keys and values of the sub-records.
//! - A string has chunk records only if `patched` is set.
//! - An all-zero page has no record. An all-zero chunk has a record only if its page has one.

use super::spilled::{Form, Header};
use crate::ctx::{Ctx, owned};
use crate::records::{self, Home, KeyBuf, Name, Part};
use crate::reply::Outcome;
use bytes::Bytes;
use std::ops::{ControlFlow, Range};

/// Bytes of a page. Persisted.
pub(crate) const PAGE_BYTES: usize = 8 * 1024;
/// Bytes of a chunk, the unit in which small changes are logged. Persisted.
const CHUNK_BYTES: usize = 256;
const CHUNKS_PER_PAGE: usize = PAGE_BYTES / CHUNK_BYTES;
/// Record numbers reserved for each page: its own, then those of its chunks. Persisted.
const NUMBERS_PER_PAGE: usize = 64;

/// Ranges up to this size are read by lookups, which are cheaper than a scan.
const LOOKUP_BYTES_MAX: usize = 2 * CHUNK_BYTES;
/// The same for a string without chunks, in pages.
const LOOKUP_PAGES_MAX: usize = 8;
/// A change of at least this many bytes of a page rewrites the page.
const REWRITE_BYTES_MIN: usize = PAGE_BYTES / 4;

/// Receives the offset and the bytes of a part of a string.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(usize, &[u8]) -> ControlFlow<()>;

/// The body of the META record of a chunked string.
#[derive(Clone, Debug)]
pub(crate) struct Chunked {
    home: Home,
    prefix: KeyBuf,
    pub(crate) len: usize,
    /// Bytes of the keys and values of its sub-records.
    pub(crate) stored: usize,
    /// Whether the string ever had a chunk record.
    patched: bool,
}

/// A chunk that was read in order to be changed.
struct Chunk {
    index: usize,
    bytes: [u8; CHUNK_BYTES],
    /// The length of its record's value, if it has a record.
    stored: Option<usize>,
}

/// `bytes` without its trailing zeros.
pub(crate) fn trimmed(bytes: &[u8]) -> &[u8] {
    let zeros = bytes.rchunks_exact(16).take_while(|run| **run == [0; 16]).count();
    let rest = &bytes[..bytes.len() - 16 * zeros];
    &rest[..rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

/// Copies as much of `source` as fits to the start of `target`.
fn fill(target: &mut [u8], source: &[u8]) {
    let len = target.len().min(source.len());
    target[..len].copy_from_slice(&source[..len]);
}

/// The record number in the key of a page or a chunk.
fn number_of(key: &[u8]) -> usize {
    key.last_chunk().map_or(0, |number| u32::from_be_bytes(*number) as usize)
}

/// The offsets that the page or the chunk with this key covers.
pub(super) fn fragment_range(key: &[u8]) -> Range<usize> {
    let (page, within) = (number_of(key) / NUMBERS_PER_PAGE * PAGE_BYTES, number_of(key) % NUMBERS_PER_PAGE);
    within
        .checked_sub(1)
        .map_or(page..page + PAGE_BYTES, |chunk| page + chunk * CHUNK_BYTES..page + within * CHUNK_BYTES)
}

// The header and the keys.
impl Chunked {
    /// An empty string in a fresh home.
    pub(crate) fn create(ctx: &mut Ctx<'_>, name: &Name) -> Outcome<Chunked> {
        let home = Home { slot: name.slot(), version: ctx.staging()?.allocate_version()? };
        Ok(Chunked::at(name, home))
    }

    /// A string with these bytes, in a fresh home.
    pub(super) fn holding(ctx: &mut Ctx<'_>, name: &Name, value: &[u8]) -> Outcome<Chunked> {
        let mut chunked = Chunked::create(ctx, name)?;
        chunked.overwrite(ctx, value).map(|()| chunked)
    }

    /// The same string, padded with zeros to `len` bytes.
    pub(crate) fn resized(self, len: usize) -> Chunked {
        Chunked { len, ..self }
    }

    fn at(name: &Name, home: Home) -> Chunked {
        let prefix = records::sub_prefix(name.keyspace(), home.slot, home.version);
        Chunked { home, prefix, len: 0, stored: 0, patched: false }
    }

    pub(super) fn of(name: &Name, Header { home, len, stored, form }: Header) -> Chunked {
        Chunked { len, stored, patched: form == Form::Chunks, ..Chunked::at(name, home) }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let form = if self.patched { Form::Chunks } else { Form::Pages };
        Header { home: self.home, len: self.len, stored: self.stored, form }.encode(&[])
    }

    fn key(&self, number: usize) -> KeyBuf {
        records::sub_key(&self.prefix, Part::Fragment, &[&(number as u32).to_be_bytes()])
    }

    /// What a page or a chunk with this value adds to `stored`.
    pub(super) fn record_bytes(&self, value: &[u8]) -> usize {
        self.key(0).len() + value.len()
    }

    fn page_key(&self, page: usize) -> KeyBuf {
        self.key(page * NUMBERS_PER_PAGE)
    }

    fn chunk_key(&self, index: usize) -> KeyBuf {
        self.key(index / CHUNKS_PER_PAGE * NUMBERS_PER_PAGE + 1 + index % CHUNKS_PER_PAGE)
    }
}

// Reading.
impl Chunked {
    /// Visits parts of `range` in order. The bytes that are left out are zeros.
    pub(crate) fn each(&self, ctx: &Ctx<'_>, range: Range<usize>, visit: Visit<'_>) -> Outcome<()> {
        let mut show = |at: usize, bytes: &[u8]| {
            let (from, to) = (range.start.max(at), range.end.min(at + bytes.len()));
            if from < to { visit(from, &bytes[from - at..to - at]) } else { ControlFlow::Continue(()) }
        };
        if range.len() > LOOKUP_BYTES_MAX {
            return self.each_page(ctx, range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES), &mut show);
        }
        for index in range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES) {
            if show(index * CHUNK_BYTES, &self.chunk(ctx, index)?.bytes).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Visits the pages in `pages` that have records, with their chunks applied.
    fn each_page(&self, ctx: &Ctx<'_>, pages: Range<usize>, visit: Visit<'_>) -> Outcome<()> {
        if !self.patched {
            return self.each_unpatched_page(ctx, pages, visit);
        }
        let (mut current, mut bytes) = (pages.start, Vec::with_capacity(PAGE_BYTES));
        let mut flow = ControlFlow::Continue(());
        ctx.scan(&self.page_key(pages.start), &self.page_key(pages.end), &mut |key, value| {
            let number = number_of(key);
            let page = number / NUMBERS_PER_PAGE;
            if page != current {
                flow = visit(current * PAGE_BYTES, &bytes);
                current = page;
                bytes.clear();
            }
            match (number % NUMBERS_PER_PAGE).checked_sub(1) {
                None => bytes.extend_from_slice(value),
                Some(chunk) => {
                    let end = (chunk + 1) * CHUNK_BYTES;
                    bytes.resize(bytes.len().max(end), 0);
                    bytes[end - CHUNK_BYTES..end].fill(0);
                    fill(&mut bytes[end - CHUNK_BYTES..end], value);
                }
            }
            flow
        })?;
        if flow.is_continue() {
            let _ = visit(current * PAGE_BYTES, &bytes);
        }
        Ok(())
    }

    /// As `each_page`, without copying the pages.
    fn each_unpatched_page(&self, ctx: &Ctx<'_>, pages: Range<usize>, visit: Visit<'_>) -> Outcome<()> {
        // A transaction across shards fetches a range in one round trip.
        if pages.len() > LOOKUP_PAGES_MAX || ctx.speculation.is_some() {
            let mut see = |key: &[u8], page: &Bytes| visit(number_of(key) / NUMBERS_PER_PAGE * PAGE_BYTES, page);
            return Ok(ctx.scan(&self.page_key(pages.start), &self.page_key(pages.end), &mut see)?);
        }
        for page in pages {
            if ctx.get(&self.page_key(page))?.is_some_and(|bytes| visit(page * PAGE_BYTES, &bytes).is_break()) {
                break;
            }
        }
        Ok(())
    }

    fn chunk(&self, ctx: &Ctx<'_>, index: usize) -> Outcome<Chunk> {
        let mut chunk = Chunk { index, bytes: [0; CHUNK_BYTES], stored: None };
        if self.patched
            && let Some(value) = ctx.get(&self.chunk_key(index))?
        {
            fill(&mut chunk.bytes, &value);
            chunk.stored = Some(value.len());
        } else if let Some(page) = ctx.get(&self.page_key(index / CHUNKS_PER_PAGE))? {
            fill(&mut chunk.bytes, page.get(index % CHUNKS_PER_PAGE * CHUNK_BYTES..).unwrap_or_default());
        }
        Ok(chunk)
    }
}

// Writing. The caller sets `len` and writes the META record.
impl Chunked {
    /// Writes a page that has no records.
    pub(crate) fn add_page(&mut self, ctx: &mut Ctx<'_>, page: usize, bytes: &[u8]) -> Outcome<()> {
        debug_assert!(bytes.len() <= PAGE_BYTES, "a page must not overlap the next page");
        let (key, value) = (self.page_key(page), trimmed(bytes));
        if !value.is_empty() {
            self.stored += key.len() + value.len();
            ctx.staging()?.put(owned(&key), Bytes::copy_from_slice(value));
        }
        Ok(())
    }

    /// Whether [`Chunked::overwrite`] may reuse the pages for a value of `len` bytes, which leaves no garbage.
    pub(crate) fn is_reusable(&self, len: usize) -> bool {
        !self.patched && self.len <= 2 * len
    }

    /// Replaces the contents of a string that has no chunks.
    pub(crate) fn overwrite(&mut self, ctx: &mut Ctx<'_>, value: &[u8]) -> Outcome<()> {
        debug_assert!(!self.patched, "old chunks must not override the new pages");
        let old_pages = if self.stored > 0 { self.len.div_ceil(PAGE_BYTES) } else { 0 };
        (self.len, self.stored) = (value.len(), 0);
        let mut pages = value.chunks(PAGE_BYTES);
        for page in 0..old_pages.max(pages.len()) {
            let bytes = trimmed(pages.next().unwrap_or_default());
            if bytes.is_empty() && page < old_pages {
                ctx.staging()?.delete(owned(&self.page_key(page)));
            }
            self.add_page(ctx, page, bytes)?;
        }
        Ok(())
    }

    /// Writes `patch` at an offset. `old_len` is the length before this command.
    pub(crate) fn write(&mut self, ctx: &mut Ctx<'_>, mut at: usize, mut patch: &[u8], old_len: usize) -> Outcome<()> {
        debug_assert!(
            at + patch.len() <= self.len,
            "the string is resized before a write, so bytes past its end stay zero"
        );
        while !patch.is_empty() {
            let page_left = PAGE_BYTES - at % PAGE_BYTES;
            let (part, rest) = patch.split_at(page_left.min(patch.len()));
            // A page that appending completes is folded into one record.
            if part.len() >= REWRITE_BYTES_MIN || (part.len() == page_left && at == old_len) {
                self.rewrite_page(ctx, at, part, old_len)?;
            } else {
                self.edit(ctx, at..at + part.len(), |bytes| bytes.copy_from_slice(part))?;
            }
            (at, patch) = (at + part.len(), rest);
        }
        Ok(())
    }

    /// Replaces a page and its chunks by one record, with `part` written at `at`.
    fn rewrite_page(&mut self, ctx: &mut Ctx<'_>, at: usize, part: &[u8], old_len: usize) -> Outcome<()> {
        let page = at / PAGE_BYTES;
        let mut bytes = vec![0; PAGE_BYTES];
        if page * PAGE_BYTES < old_len {
            self.each_page(ctx, page..page + 1, &mut |_, old| {
                fill(&mut bytes, old);
                ControlFlow::Continue(())
            })?;
            let mut old = Vec::new();
            ctx.scan(&self.page_key(page), &self.page_key(page + 1), &mut |key, value| {
                old.push((Bytes::copy_from_slice(key), key.len() + value.len()));
                ControlFlow::Continue(())
            })?;
            for (key, size) in old {
                self.stored = self.stored.saturating_sub(size);
                ctx.staging()?.delete(key);
            }
        }
        fill(&mut bytes[at % PAGE_BYTES..], part);
        self.add_page(ctx, page, &bytes)
    }

    /// Lets `change` edit a short range. Returns whether any byte changed.
    pub(crate) fn edit(
        &mut self,
        ctx: &mut Ctx<'_>,
        range: Range<usize>,
        change: impl FnOnce(&mut [u8]),
    ) -> Outcome<bool> {
        let indexes = range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES);
        let chunks = indexes.map(|index| self.chunk(ctx, index)).collect::<Outcome<Vec<Chunk>>>()?;
        let mut bytes = Vec::with_capacity(chunks.len() * CHUNK_BYTES);
        chunks.iter().for_each(|chunk| bytes.extend_from_slice(&chunk.bytes));
        change(&mut bytes[range.start % CHUNK_BYTES..][..range.len()]);
        let mut changed = false;
        for (chunk, bytes) in chunks.iter().zip(bytes.chunks(CHUNK_BYTES)).filter(|(old, bytes)| old.bytes != **bytes) {
            self.put_chunk(ctx, chunk, trimmed(bytes))?;
            changed = true;
        }
        Ok(changed)
    }

    fn put_chunk(&mut self, ctx: &mut Ctx<'_>, old: &Chunk, value: &[u8]) -> Outcome<()> {
        let key = self.chunk_key(old.index);
        self.stored = self.stored.saturating_sub(old.stored.map_or(0, |len| key.len() + len));
        // A chunk of zeros needs a record only to hide its page.
        if value.is_empty() && ctx.get(&self.page_key(old.index / CHUNKS_PER_PAGE))?.is_none() {
            ctx.staging()?.delete(owned(&key));
            return Ok(());
        }
        self.stored += key.len() + value.len();
        self.patched = true;
        ctx.put_part(key, value)
    }
}
