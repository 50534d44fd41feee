//! Writing RDB files, in chunks.
//!
//! ```text
//! file     magic and version | auxiliary fields | libraries | (database number | keys)… | ff | CRC-64 of all before it
//! key      [fc, expiry in ms u64] | type | name | value
//! ```
//!
//! A database number may occur more than once, so the sections of several shards can follow each other.

use super::crc::crc64;
use super::kind;
use super::writer::{put_length, put_string};
use command::export::{ExportSummary, RdbFormat};

const AUX: u8 = 0xfa;
const EXPIRY_MS: u8 = 0xfc;
const SELECT_DB: u8 = 0xfe;
const END: u8 = 0xff;

/// The size at which a chunk is passed on, in bytes.
pub const CHUNK_BYTES: usize = 512 * 1024;

/// The start of a file, with auxiliary fields by name.
#[must_use]
pub fn file_header(format: RdbFormat, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::from(match format {
        RdbFormat::V10 => b"REDIS0010",
        RdbFormat::V11 => b"REDIS0011",
        RdbFormat::Redis12 => b"REDIS0012",
        RdbFormat::Valkey80 => b"VALKEY080",
    });
    for (name, value) in fields {
        out.push(AUX);
        put_string(&mut out, name.as_bytes());
        put_string(&mut out, value.as_bytes());
    }
    out
}

/// The end of a file whose earlier bytes have the checksum `crc`.
#[must_use]
pub fn file_footer(crc: u64) -> Vec<u8> {
    [&[END][..], &crc64(crc, &[END]).to_le_bytes()].concat()
}

/// Writes the body of a file, between header and footer. However large a value is, `buffer.len() < CHUNK_BYTES` between calls.
pub struct ChunkWriter<'a> {
    buffer: Vec<u8>,
    sink: &'a mut dyn FnMut(Vec<u8>, ExportSummary),
    db: Option<u16>,
    pub(crate) summary: ExportSummary,
}

impl<'a> ChunkWriter<'a> {
    /// `sink` receives each chunk, with the counts up to it.
    pub fn new(sink: &'a mut dyn FnMut(Vec<u8>, ExportSummary)) -> ChunkWriter<'a> {
        ChunkWriter { buffer: Vec::new(), sink, db: None, summary: ExportSummary::default() }
    }

    /// Passes on the last chunk, which may be empty.
    pub fn finish(self) {
        (self.sink)(self.buffer, self.summary);
    }

    pub(crate) fn library(&mut self, code: &[u8]) {
        self.raw(&[kind::FUNCTION_2]);
        self.string(code);
        self.summary.libraries += 1;
    }

    /// Writes everything that precedes a value of type `kind`.
    pub(crate) fn key(&mut self, db: u16, name: &[u8], expire_ms: Option<u64>, kind: u8) {
        self.select(db);
        if let Some(at) = expire_ms {
            self.raw(&[EXPIRY_MS]);
            self.fixed(at.min(i64::MAX.cast_unsigned()));
        }
        self.raw(&[kind]);
        self.string(name);
        self.summary.keys += 1;
    }

    /// Makes `db` the database of the following keys.
    pub(crate) fn select(&mut self, db: u16) {
        if self.db.replace(db) != Some(db) {
            self.raw(&[SELECT_DB]);
            self.length(db.into());
        }
    }

    pub(crate) fn length(&mut self, length: u64) {
        put_length(&mut self.buffer, length);
        self.flush_if_full();
    }

    pub(crate) fn string(&mut self, bytes: &[u8]) {
        self.length(bytes.len() as u64);
        self.raw(bytes);
    }

    /// Eight bytes, little-endian.
    pub(crate) fn fixed(&mut self, number: u64) {
        self.raw(&number.to_le_bytes());
    }

    pub(crate) fn raw(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(part);
            self.flush_if_full();
            bytes = rest;
        }
    }

    pub(crate) fn zeros(&mut self, mut count: usize) {
        while count > 0 {
            let part = count.min(CHUNK_BYTES - self.buffer.len());
            self.buffer.resize(self.buffer.len() + part, 0);
            self.flush_if_full();
            count -= part;
        }
    }

    fn flush_if_full(&mut self) {
        if self.buffer.len() >= CHUNK_BYTES {
            // A length may end up to nine bytes past the limit.
            let next = Vec::with_capacity(CHUNK_BYTES + 9);
            (self.sink)(std::mem::replace(&mut self.buffer, next), self.summary);
        }
    }
}
