//! Writing sorted entries into table files.

use super::block::{BlockBuilder, Kind, common_prefix};
use super::files::{FileOwner, Files, table_name};
use super::filter::{self, KeyHash};
use super::format::{Codec, Compressor, FORMAT_VERSION, Footer, Handle, TABLE_MAGIC};
use super::reader::{Summary, TableFile};
use super::version::{Run, Table};
use crate::{DiskFile, EngineError};
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use stdx::codec::Put;

/// The size of a block before compression: the unit of reading, checking and caching.
const BLOCK_BYTES: usize = 4096;
/// An uncompressed table tries to compress one data block in this many bytes, until one shrinks.
const PROBE_INTERVAL_BYTES: u64 = 128 << 10;
/// If none has shrunk within this size, the table counts as compressed, and compaction need not rewrite it.
const INCOMPRESSIBLE_BYTES_MIN: u64 = 2 << 20;
/// Keys at which a partition ends, so that its filter is about as large as a block.
const PARTITION_KEYS: usize = 3072;
/// Longer values lie outside the data blocks. A merge holds one block of each run, and only one such value at a time.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Such a value is stored in pieces of this size, so that writing it needs no second copy.
const PIECE_BYTES: usize = 256 << 10;
/// Bytes that are collected for one write.
const BUFFER_BYTES: usize = 256 << 10;
/// A large table is synced in parts of this size, because the log's syncs wait behind each.
const SYNC_BYTES: u64 = 16 << 20;

/// Appends blocks to a file.
struct Sink {
    file: Arc<dyn DiskFile>,
    codec: Codec,
    compressor: Option<Compressor>,
    /// The offset of the next probe; `None` once a block has shrunk, or with a compressor.
    next_probe: Option<u64>,
    buffer: Vec<u8>,
    flushed_bytes: u64,
    digest: u64,
}

impl Sink {
    fn len(&self) -> u64 {
        self.flushed_bytes + self.buffer.len() as u64
    }

    /// Indexes and filters are never compressed: every lookup reads them.
    fn append(&mut self, block: &[u8], is_data: bool) -> io::Result<Handle> {
        let offset = self.len();
        if is_data && self.next_probe.is_some_and(|at| at <= offset) {
            self.next_probe = Compressor::default().compress(block).is_none().then_some(offset + PROBE_INTERVAL_BYTES);
        }
        let compressor = self.compressor.as_mut().filter(|_| is_data);
        let checksum = self.codec.encode(block, offset, compressor, &mut self.buffer);
        self.digest = Footer::digest_with(self.digest, checksum);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(Handle { offset, len: (self.len() - offset) as usize })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_at(self.flushed_bytes, &self.buffer)?;
        if self.len() / SYNC_BYTES > self.flushed_bytes / SYNC_BYTES {
            self.file.sync()?;
        }
        self.flushed_bytes = self.len();
        self.buffer.clear();
        Ok(())
    }
}

/// Writes one table. Dropping it makes the file obsolete.
struct TableWriter {
    sink: Sink,
    owner: FileOwner,
    data: BlockBuilder,
    index: BlockBuilder,
    root: BlockBuilder,
    /// The separators of the unfinished data block and partition.
    data_separator: Vec<u8>,
    index_separator: Vec<u8>,
    /// The keys of the unfinished partition.
    hashes: Vec<KeyHash>,
    first_key: Bytes,
    last_key: Vec<u8>,
    entries: u64,
    tombstones: u64,
}

impl TableWriter {
    fn create(files: &Arc<Files>, first_key: &[u8], compress: bool) -> Result<TableWriter, EngineError> {
        let (number, codec) = files.begin_file();
        let (owner, name) = (FileOwner::new(files, number, false), table_name(number));
        let file = files.directory.open(&name, true).map_err(|error| files.write_error(&name, &error))?;
        let (buffer, compressor) = (codec.header(TABLE_MAGIC, FORMAT_VERSION), compress.then(Compressor::default));
        let next_probe = (!compress).then_some(PROBE_INTERVAL_BYTES);
        Ok(TableWriter {
            sink: Sink { file, codec, compressor, next_probe, buffer, flushed_bytes: 0, digest: 0 },
            owner,
            data: BlockBuilder::default(),
            index: BlockBuilder::default(),
            root: BlockBuilder::default(),
            data_separator: Vec::new(),
            index_separator: Vec::new(),
            hashes: Vec::new(),
            first_key: Bytes::copy_from_slice(first_key),
            last_key: Vec::new(),
            entries: 0,
            tombstones: 0,
        })
    }

    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        debug_assert!(self.entries == 0 || &self.last_key[..] < key, "the keys of a table ascend strictly");
        let location;
        let (kind, value) = match value {
            None => (Kind::Tombstone, &[][..]),
            Some(value) if value.len() <= INLINE_BYTES_MAX => (Kind::Inline, value),
            Some(value) => {
                location = self.write_large(value)?;
                (Kind::Large, &location[..])
            }
        };
        if !self.data.is_empty() && self.data.size() + value.len() + key.len().min(128) > BLOCK_BYTES {
            self.finish_block()?;
            // The shortest prefix of the key that sorts after the finished block.
            self.data_separator.clear();
            self.data_separator.extend_from_slice(&key[..=common_prefix(&self.last_key, key)]);
        }
        self.data.add(key, kind, value);
        self.hashes.push(KeyHash::of(key));
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.entries += 1;
        self.tombstones += u64::from(kind == Kind::Tombstone);
        Ok(())
    }

    /// Writes a large value, and returns its location.
    fn write_large(&mut self, value: &[u8]) -> io::Result<Vec<u8>> {
        let mut location = Vec::new();
        location.put_varint(value.len() as u64);
        for piece in value.chunks(PIECE_BYTES) {
            self.sink.append(piece, true)?.put(&mut location);
        }
        Ok(location)
    }

    fn finish_block(&mut self) -> io::Result<()> {
        let mut handle = Vec::new();
        self.data.finish(|block| self.sink.append(block, true))?.put(&mut handle);
        if self.index.is_empty() {
            self.index_separator.clone_from(&self.data_separator);
        }
        self.index.add(&self.data_separator, Kind::Inline, &handle);
        if self.index.size() >= BLOCK_BYTES - 128 || self.hashes.len() >= PARTITION_KEYS {
            self.finish_partition()?;
        }
        Ok(())
    }

    fn finish_partition(&mut self) -> io::Result<()> {
        let mut handles = Vec::new();
        self.index.finish(|block| self.sink.append(block, false))?.put(&mut handles);
        let mut filter = BlockBuilder::default();
        filter.add(&[], Kind::Inline, &filter::build(&self.hashes));
        filter.finish(|block| self.sink.append(block, false))?.put(&mut handles);
        self.hashes.clear();
        self.root.add(&self.index_separator, Kind::Inline, &handles);
        Ok(())
    }

    fn write_end(&mut self) -> io::Result<Footer> {
        self.finish_block()?;
        if !self.index.is_empty() {
            self.finish_partition()?;
        }
        let root = self.root.finish(|block| self.sink.append(block, false))?;
        let footer = Footer { root, digest: self.sink.digest };
        self.sink.buffer.extend(footer.encode());
        self.sink.flush()?;
        self.sink.file.trim()?;
        self.sink.file.sync().map(|()| footer)
    }

    /// Completes and syncs the file.
    fn finish(mut self) -> Result<Table, EngineError> {
        assert!(self.entries > 0, "a table has at least one entry");
        let footer = self.write_end().map_err(|error| self.error(&error))?;
        let summary = Summary {
            number: self.owner.number,
            bytes: self.sink.len(),
            digest: footer.digest,
            entries: self.entries,
            tombstones: self.tombstones,
            is_compressed: self.sink.compressor.is_some() || self.sink.next_probe > Some(INCOMPRESSIBLE_BYTES_MIN),
            last_key: Bytes::copy_from_slice(&self.last_key),
        };
        self.owner.files.record_usage(summary.number, self.sink.codec.key, summary.bytes);
        let (owner, codec) = (self.owner, self.sink.codec);
        owner.files.keep_open(owner.number, self.sink.file);
        let file = TableFile { summary, owner, codec, root: footer.root, pinned_root: Default::default() };
        Ok(Table { file: Arc::new(file), first_key: self.first_key, is_trimmed: false })
    }

    fn error(&self, error: &io::Error) -> EngineError {
        self.owner.files.write_error(&table_name(self.owner.number), error)
    }
}

/// How a run is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) compress: bool,
    /// A table ends when it has this size.
    pub(super) table_bytes: u64,
    /// A table also ends where the first `group_bytes` of the keys change, if it has `small_bytes` or holds the end of a large group.
    pub(super) group_bytes: usize,
    pub(super) small_bytes: u64,
}

/// Writes ascending keys into as many tables as they need.
pub(super) struct RunWriter<'a> {
    files: &'a Arc<Files>,
    layout: Layout,
    current: Option<TableWriter>,
    tables: Run,
    finished_bytes: u64,
    /// The last key of the table before its first one, which an earlier step has written.
    pub(super) previous_key: Option<Bytes>,
}

impl<'a> RunWriter<'a> {
    pub(super) fn new(files: &'a Arc<Files>, layout: Layout) -> RunWriter<'a> {
        RunWriter { files, layout, current: None, tables: Run::new(), finished_bytes: 0, previous_key: None }
    }

    /// Bytes of the tables that it has finished.
    pub(super) fn finished_bytes(&self) -> u64 {
        self.finished_bytes
    }

    /// Bytes that it has written.
    pub(super) fn written_bytes(&self) -> u64 {
        self.finished_bytes + self.current.as_ref().map_or(0, |table| table.sink.len())
    }

    /// Finishes the current table if `key` belongs into the next one. Call it before [`RunWriter::add`].
    pub(super) fn cut_before(&mut self, key: &[u8]) -> Result<(), EngineError> {
        let Layout { table_bytes, group_bytes, small_bytes, .. } = self.layout;
        let Some(table) = &self.current else { return Ok(()) };
        let is_in_group = |other: &[u8]| other.get(..group_bytes) == table.last_key.get(..group_bytes);
        let previous_key = || self.tables.last().map(Table::last_key).or(self.previous_key.as_deref());
        let is_large = || table.sink.len() >= small_bytes || previous_key().is_some_and(is_in_group);
        let is_due = table.sink.len() >= table_bytes || (group_bytes > 0 && !is_in_group(key) && is_large());
        if is_due { self.cut() } else { Ok(()) }
    }

    fn cut(&mut self) -> Result<(), EngineError> {
        if let Some(writer) = self.current.take() {
            let table = writer.finish()?;
            self.finished_bytes += table.bytes();
            self.tables.push(table);
        }
        Ok(())
    }

    /// Adds a value, or a tombstone for `None`.
    pub(super) fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), EngineError> {
        let table = match &mut self.current {
            Some(table) => table,
            None => self.current.insert(TableWriter::create(self.files, key, self.layout.compress)?),
        };
        table.add(key, value).map_err(|error| table.error(&error))
    }

    /// Adds an existing table without rewriting it.
    pub(super) fn add_table(&mut self, table: Table) -> Result<(), EngineError> {
        self.cut()?;
        self.tables.push(table);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Run, EngineError> {
        self.cut()?;
        Ok(self.tables)
    }
}
