//! Reading one table file.
//!
//! ```text
//!   root ──▶ index partition ──▶ data block ──▶ pieces of a large value
//!        └─▶ filter partition
//! ```
//!
//! Index entries are keyed by separators. A block holds the keys from its separator up to the next one, and the first separator is empty.

use super::block::{Block, Entry, Kind, take_length};
use super::files::{FileOwner, Files, table_name};
use super::filter::{self, KeyHash};
use super::format::{Codec, FOOTER_BYTES, Flaw, Footer, HEADER_BYTES, Handle, TABLE_MAGIC};
use crate::EngineError;
use crate::engine::value::copied;
use bytes::Bytes;
use encryption::KeyId;
use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

/// The manifest's metadata of a table file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// See [`Footer::digest`].
    pub(super) digest: u64,
    /// All entries, tombstones included.
    pub(super) entries: u64,
    pub(super) tombstones: u64,
    /// Whether it was written with compression on.
    pub(super) is_compressed: bool,
    pub(super) last_key: Bytes,
}

/// Whether a read goes through the block cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caching {
    Cached,
    /// Cached, and left out of the hit rate: a point read visits these blocks of every run, and they nearly always hit.
    Uncounted,
    /// For compaction, which reads each block once.
    Uncached,
}

/// A root block up to this size stays in memory with its table. Only very long keys make a larger one.
const PINNED_ROOT_BYTES_MAX: usize = 2048;

/// An immutable table file. Only a small root block stays in memory outside the cache.
pub(super) struct TableFile {
    pub(super) summary: Summary,
    pub(super) owner: FileOwner,
    pub(super) codec: Codec,
    pub(super) root: Handle,
    /// The root block, from the first point read on.
    pub(super) pinned_root: OnceLock<Arc<Block>>,
}

impl TableFile {
    /// Opens a table that the manifest names, and checks its length, both ends and its key.
    pub(super) fn open(files: &Arc<Files>, summary: Summary) -> Result<TableFile, EngineError> {
        let (number, name) = (summary.number, table_name(summary.number));
        let len = files.open_table(number).and_then(|file| file.len());
        let len = len.map_err(|error| files.read_error(&name, &error))?;
        if len != summary.bytes || len < (HEADER_BYTES + FOOTER_BYTES) as u64 {
            return Err(files.damaged(&name, &format!("has {len} bytes instead of {}", summary.bytes)));
        }
        let footer = Footer::decode(&files.read(number, len - FOOTER_BYTES as u64, FOOTER_BYTES)?);
        let footer = footer.ok_or_else(|| files.flawed(&name, Flaw::Damaged))?;
        if footer.digest != summary.digest {
            return Err(files.damaged(&name, "is not the table that the manifest names"));
        }
        let codec = Codec::from_header(&files.read(number, 0, HEADER_BYTES)?, TABLE_MAGIC, files.keys.as_ref());
        let codec = codec.map_err(|flaw| files.flawed(&name, flaw))?;
        files.record_usage(number, codec.key, len);
        let owner = FileOwner::new(files, number, true);
        let table = TableFile { summary, owner, codec, root: footer.root, pinned_root: OnceLock::new() };
        table.block(table.root, Caching::Uncached)?;
        Ok(table)
    }

    /// Stands in for a table that cannot be opened. Its root lies outside the file, so every read in its key range fails as damaged.
    pub(super) fn lost(files: &Arc<Files>, summary: Summary, key: KeyId) -> TableFile {
        files.record_usage(summary.number, key, summary.bytes);
        let (owner, root) = (FileOwner::new(files, summary.number, true), Handle { offset: summary.bytes, len: 1 });
        TableFile { summary, owner, codec: Codec::unusable(key), root, pinned_root: OnceLock::new() }
    }

    pub(super) fn key(&self) -> KeyId {
        self.codec.key
    }

    /// Turns a failure to decode into the error that names this file.
    #[inline]
    pub(super) fn well_formed<T>(&self, decoded: Option<T>) -> Result<T, EngineError> {
        decoded.ok_or_else(|| self.flawed(Flaw::Damaged))
    }

    #[cold]
    fn flawed(&self, flaw: Flaw) -> EngineError {
        self.owner.files.flawed(&table_name(self.summary.number), flaw)
    }

    /// The offset behind a block, which must lie within the file.
    pub(super) fn end_of(&self, handle: Handle) -> Result<u64, EngineError> {
        self.well_formed(handle.offset.checked_add(handle.len as u64).filter(|end| *end <= self.summary.bytes))
    }

    fn read_stored(&self, handle: Handle) -> Result<Vec<u8>, EngineError> {
        self.end_of(handle)?;
        self.owner.files.read(self.summary.number, handle.offset, handle.len)
    }

    fn decode(&self, stored: Vec<u8>, offset: u64) -> Result<Vec<u8>, EngineError> {
        self.codec.decode(stored, offset).map_err(|flaw| self.flawed(flaw))
    }

    /// Verifies and decodes the block that was read at `offset`.
    pub(super) fn parse(&self, stored: Vec<u8>, offset: u64) -> Result<Arc<Block>, EngineError> {
        self.well_formed(Block::parse(self.decode(stored, offset)?)).map(Arc::new)
    }

    pub(super) fn block(&self, handle: Handle, caching: Caching) -> Result<Arc<Block>, EngineError> {
        self.cached(handle, caching).map_or_else(|| self.load(handle, caching), Ok)
    }

    /// Looks a block up in the cache.
    pub(super) fn cached(&self, handle: Handle, caching: Caching) -> Option<Arc<Block>> {
        let (files, id) = (&self.owner.files, (self.summary.number, handle.offset));
        match caching {
            Caching::Cached => files.block_lookups.count(files.blocks.get(&id)),
            Caching::Uncounted => files.blocks.get(&id),
            Caching::Uncached => None,
        }
    }

    /// Reads a block from the file, and fills the cache.
    pub(super) fn load(&self, handle: Handle, caching: Caching) -> Result<Arc<Block>, EngineError> {
        let block = self.parse(self.read_stored(handle)?, handle.offset)?;
        if caching != Caching::Uncached {
            self.owner.files.blocks.insert((self.summary.number, handle.offset), block.clone());
        }
        Ok(block)
    }

    /// Where an entry of the root or of an index partition points.
    pub(super) fn child_handle(&self, parent: &Block, index: usize) -> Result<Handle, EngineError> {
        self.well_formed(parent.entry(index).and_then(|entry| Handle::take(&mut parent.value(&entry))))
    }

    /// The block at [`TableFile::child_handle`].
    pub(super) fn child(&self, parent: &Block, index: usize, caching: Caching) -> Result<Arc<Block>, EngineError> {
        self.block(self.child_handle(parent, index)?, caching)
    }

    fn root_block(&self) -> Result<Cow<'_, Arc<Block>>, EngineError> {
        if let Some(root) = self.pinned_root.get() {
            return Ok(Cow::Borrowed(root));
        }
        if self.root.len > PINNED_ROOT_BYTES_MAX {
            return self.block(self.root, Caching::Uncounted).map(Cow::Owned);
        }
        let root = self.block(self.root, Caching::Uncached)?;
        Ok(Cow::Borrowed(self.pinned_root.get_or_init(|| root)))
    }

    /// The handle of a partition's index, and its filter.
    fn partition(&self, root: &Block, number: usize) -> Result<(Handle, Arc<Block>), EngineError> {
        let mut handles = root.value(&self.well_formed(root.entry(number))?);
        let (index, filter) = self.well_formed(Handle::take(&mut handles).zip(Handle::take(&mut handles)))?;
        Ok((index, self.block(filter, Caching::Uncounted)?))
    }

    /// The filter that covers `key`, and the least key above it that the filter does not cover.
    pub(super) fn filter_of(&self, key: &[u8]) -> Result<(Arc<Block>, Vec<u8>), EngineError> {
        let root = self.root_block()?;
        let number = self.well_formed(root.floor(key))?;
        let mut end = [&self.summary.last_key[..], &[0]].concat();
        if number + 1 < root.len() {
            root.copy_key(&self.well_formed(root.entry(number + 1))?, &mut end);
        }
        Ok((self.partition(&root, number)?.1, end))
    }

    /// The index partition that covers `key`, unless the filter rules the key out.
    fn partition_of(&self, key: &[u8], hash: KeyHash) -> Result<Option<Handle>, EngineError> {
        let root = self.root_block()?;
        let (index, filter) = self.partition(&root, self.well_formed(root.floor(key))?)?;
        let bits = filter.value(&self.well_formed(filter.entry(0))?);
        Ok(filter::may_contain(bits, hash).then_some(index))
    }

    /// `None` if the table has no entry for `key`, and `Some(None)` if it has a tombstone.
    pub(super) fn get(&self, key: &[u8], hash: KeyHash) -> Result<Option<Option<Bytes>>, EngineError> {
        let Some(partition) = self.partition_of(key, hash)? else { return Ok(None) };
        let partition = self.block(partition, Caching::Uncounted)?;
        let data = self.child(&partition, self.well_formed(partition.floor(key))?, Caching::Cached)?;
        let Ok(index) = self.well_formed(data.search(key))? else { return Ok(None) };
        self.value(&data, &self.well_formed(data.entry(index))?).map(Some)
    }

    /// About how many bytes of the file belong to the keys below `key`.
    pub(super) fn offset_of(&self, key: &[u8]) -> Result<u64, EngineError> {
        let root = self.block(self.root, Caching::Uncounted)?;
        let partition = self.child(&root, self.well_formed(root.floor(key))?, Caching::Uncounted)?;
        let entry = self.well_formed(partition.floor(key).and_then(|index| partition.entry(index)))?;
        let handle = self.well_formed(Handle::take(&mut partition.value(&entry)))?;
        let data = self.block(handle, Caching::Uncounted)?;
        let (Ok(below) | Err(below)) = self.well_formed(data.search(key))?;
        // Large values precede the block that names them.
        let large = (below..data.len()).filter_map(|index| data.entry(index)).find(|entry| entry.kind == Kind::Large);
        let first_piece = large.and_then(|entry| {
            let mut location = data.value(&entry);
            take_length(&mut location)?;
            Handle::take(&mut location)
        });
        Ok(first_piece.unwrap_or(handle).offset + (handle.len * below / data.len().max(1)) as u64)
    }

    /// An entry's value in an allocation of its own; `None` for a tombstone.
    pub(super) fn value(&self, block: &Block, entry: &Entry) -> Result<Option<Bytes>, EngineError> {
        match entry.kind {
            Kind::Tombstone => Ok(None),
            Kind::Inline => Ok(Some(copied(block.value(entry)))),
            Kind::Large => self.large_value(block.value(entry)).map(Some),
        }
    }

    /// Reads a value from its length and the handles of its pieces. These bypass the cache.
    fn large_value(&self, mut location: &[u8]) -> Result<Bytes, EngineError> {
        let len = self.well_formed(take_length(&mut location))?;
        let mut value = Vec::new();
        value.try_reserve_exact(len).map_err(|error| EngineError::Io(format!("a value of {len} bytes: {error}")))?;
        while !location.is_empty() {
            let piece = self.well_formed(Handle::take(&mut location))?;
            value.extend_from_slice(&self.decode(self.read_stored(piece)?, piece.offset)?);
        }
        self.well_formed((value.len() == len).then(|| value.into()))
    }
}
