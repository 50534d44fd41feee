//! The manifest: the file that lists the current tables. It is replaced atomically, by a rename.
//!
//! ```text
//!   file    header | one stored block
//!   block   file number varint | ingested runs varint | those runs, newest first | the runs of the six lower levels
//!   run     tables varint | table …
//!   table   number varint | bytes varint | digest u64 | entries varint | tombstones varint | flags u8 | first key | last key
//! ```
//!
//! In version 2 the block ends with `records varint | key, value …`, and the file has two copies of header and block around a gap.

use super::files::Files;
use super::format::{Codec, Compressor, FORMAT_VERSION, Flaw, HEADER_BYTES, MANIFEST_MAGIC, RECORDS_VERSION};
use super::reader::{Summary, TableFile};
use super::records::Records;
use super::version::{LEVELS, Run, Table, Version};
use super::{TableOptions, parallel};
use crate::{DiskFile, EngineError};
use bytes::Bytes;
use encryption::KeyId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use stdx::codec::{DecodeError, Put, Reader};

/// The manifest's file name.
pub(in crate::engine) const MANIFEST: &str = "MANIFEST";
/// Its name while it is written.
pub(super) const UNFINISHED: &str = "MANIFEST.new";
/// Zeros between the two copies, so that no sector holds a part of both. Persisted.
const GAP_BYTES: usize = 4096;
/// Flags of a table. Persisted.
const COMPRESSED: u8 = 1;
const TRIMMED: u8 = 2;

/// The known state of the manifest on disk.
#[derive(Default)]
pub(super) struct Manifest {
    /// The numbers and keys of the manifests that a restart may find. There are several after a failed rename or sync.
    candidates: Vec<(u64, KeyId)>,
    /// The versions of the failed stores, one for each candidate after the first. Their tables stay until another manifest is durable.
    uncertain: Vec<Version>,
}

impl Manifest {
    /// Reads the manifest and opens its tables.
    pub(super) fn load(files: &Arc<Files>, options: &TableOptions) -> Result<(Manifest, Version), EngineError> {
        let failed = |error| files.read_error(MANIFEST, &error);
        let file = files.directory.open(MANIFEST, false).map_err(failed)?;
        let len = file.len().map_err(failed)?;
        let (key, block) = read_block(files, file.as_ref(), len)?;
        let flawed = |flaw| files.flawed(MANIFEST, flaw);
        let Contents { number, runs, records } = decode(block.into()).map_err(|_| flawed(Flaw::Damaged))?;
        files.skip_number(number);
        files.record_usage(number, key, len);
        files.set_repairable(options.is_replicated && records.is_some());
        let open = |(summary, first_key, is_trimmed): &Listed| -> Result<Table, EngineError> {
            files.skip_number(summary.number);
            let file = match TableFile::open(files, summary.clone()) {
                Err(EngineError::Damaged(_)) if files.is_repairable() => TableFile::lost(files, summary.clone(), key),
                opened => opened?,
            };
            Ok(Table { file: Arc::new(file), first_key: first_key.clone(), is_trimmed: *is_trimmed })
        };
        let mut tables = parallel::map(&runs.concat(), options.opening_threads, open).into_iter();
        let runs = runs.iter().map(|run| tables.by_ref().take(run.len()).collect::<Result<Run, EngineError>>());
        let mut ingested = runs.collect::<Result<Vec<Run>, _>>()?;
        let levels = ingested.split_off(ingested.len().saturating_sub(LEVELS));
        let levels = levels.try_into().map_err(|_| flawed(Flaw::Damaged))?;
        Ok((Manifest { candidates: vec![(number, key)], uncertain: Vec::new() }, Version { ingested, levels, records }))
    }

    /// Whether a restart is sure to find the last version that was stored, sealed with `key`.
    pub(super) fn is_settled(&self, key: KeyId) -> bool {
        matches!(self.candidates[..], [(_, only)] if only == key)
    }

    /// The file number of the manifest, unless a restart may find one of several.
    pub(super) fn number(&self) -> Option<u64> {
        match self.candidates[..] {
            [(number, _)] => Some(number),
            _ => None,
        }
    }

    pub(super) fn check_invariants(&self) {
        assert_eq!(
            self.candidates.len(),
            self.uncertain.len() + 1,
            "every manifest that a restart may find keeps its tables"
        );
    }

    /// Durably replaces version `old` by `new`. The tables that `new` lacks become obsolete with their last reader.
    ///
    /// # Errors
    /// After `Full` a restart finds `old`. After `Io` it finds either.
    pub(super) fn store(&mut self, files: &Files, old: &Version, new: &Version) -> Result<(), EngineError> {
        let (number, codec) = files.begin_file();
        let bytes = encode_file(number, new, &codec);
        files.record_usage(number, codec.key, bytes.len() as u64);
        if let Err(error) = write_unfinished(files, &bytes) {
            // If this fails, too, the next attempt or the next start removes it.
            let _ = files.directory.remove(UNFINISHED);
            files.remove_usage(number);
            return Err(files.write_error(UNFINISHED, &error));
        }
        new.tables().for_each(|table| table.file.owner.set_in_manifest(true));
        if let Err(error) = files.directory.rename(UNFINISHED, MANIFEST).and_then(|()| files.directory.sync()) {
            self.candidates.push((number, codec.key));
            self.uncertain.push(new.clone());
            // Never `Full`, which guarantees that nothing has changed.
            return Err(files.write_error(MANIFEST, &io::Error::other(error)));
        }
        let live: BTreeSet<u64> = new.tables().map(Table::number).collect();
        let former = self.uncertain.iter().chain([old]).flat_map(Version::tables);
        former
            .filter(|table| !live.contains(&table.number()))
            .for_each(|table| table.file.owner.set_in_manifest(false));
        self.uncertain.clear();
        for (replaced, _) in std::mem::replace(&mut self.candidates, vec![(number, codec.key)]) {
            files.remove_usage(replaced);
        }
        Ok(())
    }
}

/// The manifest's data key and block, from a copy that is intact.
fn read_block(files: &Files, file: &dyn DiskFile, len: u64) -> Result<(KeyId, Vec<u8>), EngineError> {
    let copy_len = len.saturating_sub(GAP_BYTES as u64) / 2;
    match [0, len - copy_len].map(|offset| read_copy(files, file, offset, copy_len)) {
        [Ok(Some(copy)), Ok(Some(_))] => Ok(copy),
        [Ok(Some(copy)), _] | [_, Ok(Some(copy))] => {
            files.damaged(MANIFEST, "is damaged in one of its two copies");
            Ok(copy)
        }
        [Err(error), _] | [_, Err(error)] => Err(error),
        // Version 1 is a single copy.
        [Ok(None), Ok(None)] => read_copy(files, file, 0, len)?.ok_or_else(|| files.flawed(MANIFEST, Flaw::Damaged)),
    }
}

/// `None` if these bytes are not an intact copy.
fn read_copy(
    files: &Files,
    file: &dyn DiskFile,
    offset: u64,
    len: u64,
) -> Result<Option<(KeyId, Vec<u8>)>, EngineError> {
    if len < HEADER_BYTES as u64 {
        return Ok(None);
    }
    let mut header = read_bytes(file, offset, len).map_err(|error| files.read_error(MANIFEST, &error))?;
    let stored = header.split_off(HEADER_BYTES);
    let codec = Codec::from_header(&header, MANIFEST_MAGIC, files.keys.as_ref());
    match codec.and_then(|codec| Ok((codec.key, codec.decode(stored, HEADER_BYTES as u64)?))) {
        Ok(copy) => Ok(Some(copy)),
        Err(Flaw::Damaged) => Ok(None),
        Err(flaw) => Err(files.flawed(MANIFEST, flaw)),
    }
}

fn read_bytes(file: &dyn DiskFile, offset: u64, len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let len = usize::try_from(len).map_err(io::Error::other)?;
    bytes.try_reserve_exact(len)?;
    bytes.resize(len, 0);
    file.read_at(offset, &mut bytes).map(|()| bytes)
}

fn encode_file(number: u64, version: &Version, codec: &Codec) -> Vec<u8> {
    let has_records = version.records.is_some();
    let mut copy = codec.header(MANIFEST_MAGIC, if has_records { RECORDS_VERSION } else { FORMAT_VERSION });
    let mut compressor = has_records.then(Compressor::default);
    codec.encode(&encode(number, version), HEADER_BYTES as u64, compressor.as_mut(), &mut copy);
    if has_records { [&copy[..], &[0; GAP_BYTES][..], &copy[..]].concat() } else { copy }
}

fn write_unfinished(files: &Files, bytes: &[u8]) -> io::Result<()> {
    files.directory.remove(UNFINISHED)?;
    let file = files.directory.open(UNFINISHED, true)?;
    file.write_at(0, bytes)?;
    file.sync()?;
    // The names of new tables must be durable before a manifest lists them.
    files.directory.sync()
}

fn encode(number: u64, version: &Version) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_varint(number);
    out.put_varint(version.ingested.len() as u64);
    for run in version.ingested.iter().chain(&version.levels) {
        out.put_varint(run.len() as u64);
        for table in run {
            let summary = table.summary();
            out.put_varint(summary.number);
            out.put_varint(summary.bytes);
            out.put_u64(summary.digest);
            out.put_varint(summary.entries);
            out.put_varint(summary.tombstones);
            out.put_u8((u8::from(summary.is_compressed) * COMPRESSED) | (u8::from(table.is_trimmed) * TRIMMED));
            out.put_bytes(&table.first_key);
            out.put_bytes(&summary.last_key);
        }
    }
    if let Some(records) = &version.records {
        out.put_varint(records.len() as u64);
        for (key, value) in records.iter() {
            out.put_bytes(key);
            out.put_bytes(value);
        }
    }
    out
}

/// A table as the manifest lists it: its summary, its first key, and whether it is trimmed.
type Listed = (Summary, Bytes, bool);

struct Contents {
    number: u64,
    runs: Vec<Vec<Listed>>,
    records: Option<Arc<Records>>,
}

fn decode(block: Bytes) -> Result<Contents, DecodeError> {
    let mut reader = Reader::new(block);
    let (number, ingested) = (reader.varint()?, reader.varint()?);
    let mut runs = Vec::new();
    for _ in 0..ingested.saturating_add(LEVELS as u64) {
        runs.push((0..reader.varint()?).map(|_| decode_table(&mut reader)).collect::<Result<_, _>>()?);
    }
    let records = if reader.remaining() == 0 { None } else { Some(Arc::new(decode_records(&mut reader)?)) };
    reader.finish().map(|()| Contents { number, runs, records })
}

fn decode_records(reader: &mut Reader) -> Result<Records, DecodeError> {
    (0..reader.varint()?).map(|_| Ok((reader.bytes()?, reader.bytes()?))).collect()
}

fn decode_table(reader: &mut Reader) -> Result<Listed, DecodeError> {
    let (number, bytes, digest) = (reader.varint()?, reader.varint()?, reader.u64()?);
    let (entries, tombstones, flags) = (reader.varint()?, reader.varint()?, reader.u8()?);
    let (first_key, last_key) = (reader.bytes()?, reader.bytes()?);
    let is_compressed = flags & COMPRESSED != 0;
    Ok((
        Summary { number, bytes, digest, entries, tombstones, is_compressed, last_key },
        first_key,
        flags & TRIMMED != 0,
    ))
}
