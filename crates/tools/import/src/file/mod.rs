//! Reading an RDB file from its beginning to its end, in bounded memory whatever it holds.
//!
//! ```text
//! REDIS0011 or VALKEY080 | record… | ff | CRC-64 of everything before it, u64 little-endian, or zeroes
//! record      opcode and what belongs to it, or: when it expires? | when it was used? | type u8 | key | value
//! ```
//!
//! A value has nearly the form of a DUMP payload: a small one is passed on with a payload's footer, and the target decodes it. A
//! large one is cut into runs of items, each decoded here. The file is untrusted: memory grows with the bytes that have arrived,
//! never with a declared length.

mod error;
mod input;
mod module;
mod raw;
mod skip;
#[cfg(test)]
mod tests;

use crate::item::{Content, Item, PART_BYTES, WHOLE_BYTES_MAX, elements};
use crate::report::Reason;
use bytes::Bytes;
use command::MAX_KEY_BYTES;
pub use error::{Damage, FileError};
pub use input::Position;
use input::{Input, ReadResult};
use raw::Raw;
use state::rdb::{self, Atom, Dialect, Shape, Value, ValueType};
use std::io::Read;

/// The latest versions whose types are all known: those of Redis 8.8 and Valkey 9.1. Later files are read too, as far as
/// their types are known.
const REDIS_VERSION_KNOWN: u32 = 14;
const VALKEY_VERSION_KNOWN: u32 = 80;

/// The first version with a checksum at the end.
const VERSION_CHECKSUM: u32 = 5;

/// The opcodes, which appear in place of a value's type.
mod opcode {
    /// Metadata of the next key in Redis' files, a slot migration in Valkey's.
    pub(super) const METADATA_OR_MIGRATION: u8 = 243;
    pub(super) const SLOT: u8 = 244;
    pub(super) const FUNCTIONS: u8 = 245;
    pub(super) const MODULE_NOTE: u8 = 247;
    pub(super) const IDLE: u8 = 248;
    pub(super) const FREQUENCY: u8 = 249;
    pub(super) const AUXILIARY: u8 = 250;
    pub(super) const SIZES: u8 = 251;
    pub(super) const EXPIRES_MS: u8 = 252;
    pub(super) const EXPIRES_S: u8 = 253;
    pub(super) const DATABASE: u8 = 254;
    pub(super) const END: u8 = 255;
}

/// A record of a file.
#[derive(Debug, PartialEq)]
pub enum Found {
    /// A key, or a part of one.
    Item(Item),
    /// The code of a library of functions.
    Functions(Bytes),
    /// A key that cannot be moved, or what a module noted, which has no key.
    Refused(u32, Bytes, Reason),
}

/// A file that is read.
pub struct Reader<R> {
    input: Input<R>,
    version: u32,
    dialect: Dialect,
    db: u32,
    is_aof_base: bool,
}

/// The database, key and expiry time of a value.
struct Head {
    db: u32,
    key: Bytes,
    expire_ms: Option<u64>,
}

impl Head {
    fn item(&self, content: Content) -> Found {
        Found::Item(Item { db: self.db, key: self.key.clone(), content })
    }
}

impl<R: Read> Reader<R> {
    /// Reads the first bytes of a file.
    ///
    /// # Errors
    /// It is no RDB file.
    pub fn open(inner: R) -> Result<Reader<R>, FileError> {
        let mut input = Input::new(inner, Position::default());
        let head: [u8; 9] = input.array().map_err(|error| match error {
            FileError::Damaged { .. } => FileError::Foreign,
            other => other,
        })?;
        let version = |magic: &[u8]| std::str::from_utf8(head.strip_prefix(magic)?).ok()?.parse().ok();
        let (version, dialect) = match (version(b"REDIS"), version(b"VALKEY")) {
            (Some(version @ 1..), _) => (version, Dialect::Redis),
            (_, Some(version @ 1..)) => (version, Dialect::Valkey),
            _ => return Err(FileError::Foreign),
        };
        Ok(Reader { input, version, dialect, db: 0, is_aof_base: false })
    }

    /// Resumes at a position of the same file, at which `inner` must be.
    pub fn resume(self, inner: R, position: Position) -> Reader<R> {
        Reader { input: Input::new(inner, position), db: position.db, ..self }
    }

    /// Whether the records read so far say that the file is the base of an `appendonlydir`.
    pub fn is_aof_base(&self) -> bool {
        self.is_aof_base
    }

    /// The current position, between two records.
    pub fn position(&self) -> Position {
        Position { offset: self.input.offset, checksum: self.input.checksum, db: self.db }
    }

    /// Reads the next key or opcode, and passes its content to `to`. Returns `false` at the end of the file.
    ///
    /// # Errors
    /// The file's, and those of `to`.
    pub fn record<E: From<FileError>>(&mut self, to: &mut impl FnMut(Found) -> Result<(), E>) -> Result<bool, E> {
        let (mut expire_ms, mut has_metadata) = (None, false);
        loop {
            let [kind] = self.input.array()?;
            match kind {
                opcode::EXPIRES_MS => expire_ms = Some(u64::from_le_bytes(self.input.array()?)),
                opcode::EXPIRES_S => expire_ms = Some(u64::from(u32::from_le_bytes(self.input.array()?)) * 1000),
                opcode::FREQUENCY => self.input.copy(1, None)?,
                opcode::IDLE => drop(Raw::default().count(&mut self.input)?),
                opcode::END => return self.end().map(|()| false).map_err(E::from),
                opcode::METADATA_OR_MIGRATION if self.dialect == Dialect::Redis => {
                    skip::key_metadata(&mut self.input)?;
                    has_metadata = true;
                }
                opcode::METADATA_OR_MIGRATION
                | opcode::SLOT
                | opcode::FUNCTIONS
                | opcode::MODULE_NOTE
                | opcode::AUXILIARY
                | opcode::SIZES
                | opcode::DATABASE => {
                    self.opcode(kind)?.map_or(Ok(()), to)?;
                    return Ok(true);
                }
                kind => {
                    let kind = self.known_type(kind)?;
                    let (key, refused) = match self.string()? {
                        Ok(key) if key.len() <= MAX_KEY_BYTES => (key, None),
                        Ok(key) => (key.clone(), Some(Reason::KeyTooLong(key.len() as u64))),
                        Err(length) => (Bytes::new(), Some(Reason::KeyTooLong(length))),
                    };
                    if has_metadata {
                        to(Found::Refused(self.db, Bytes::new(), Reason::KeyMetadata))?;
                    }
                    self.key(&Head { db: self.db, key, expire_ms }, kind, refused, to)?;
                    return Ok(true);
                }
            }
        }
    }

    /// The type that a number stands for, if the end of its values can be found.
    fn known_type(&self, number: u8) -> ReadResult<ValueType> {
        let kind = ValueType::new(self.dialect, number);
        if rdb::shape(kind).is_some() || matches!(kind, ValueType::MODULE | ValueType::ARRAY) {
            return Ok(kind);
        }
        let known = if self.dialect == Dialect::Valkey { VALKEY_VERSION_KNOWN } else { REDIS_VERSION_KNOWN };
        if self.version > known {
            return Err(FileError::NewType { offset: self.input.offset - 1, kind, version: self.version });
        }
        Err(self.input.damaged(Damage::Type(number)))
    }

    /// Reads a record that is not a key.
    fn opcode(&mut self, kind: u8) -> ReadResult<Option<Found>> {
        let mut raw = Raw::default();
        match kind {
            opcode::FUNCTIONS => {
                let code = self.string()?;
                let refused = |_| Found::Refused(self.db, Bytes::new(), Reason::TooLarge);
                return Ok(Some(code.map_or_else(refused, Found::Functions)));
            }
            opcode::MODULE_NOTE => {
                let module = module::pass(&mut self.input)?;
                return Ok(Some(Found::Refused(self.db, Bytes::new(), Reason::ModuleNote(module))));
            }
            opcode::METADATA_OR_MIGRATION => {
                skip::slot_import(&mut self.input)?;
                return Ok(Some(Found::Refused(self.db, Bytes::new(), Reason::SlotMigration)));
            }
            opcode::DATABASE => {
                let db = raw.count(&mut self.input)?;
                self.db = u32::try_from(db).map_err(|_| self.input.damaged(Damage::Database))?;
            }
            opcode::AUXILIARY => {
                let (name, value) = (self.string()?, self.string()?);
                self.is_aof_base |= name.is_ok_and(|name| name == "aof-base") && value.is_ok_and(|value| value == "1");
            }
            opcode::SIZES => {
                raw.count(&mut self.input)?;
                raw.count(&mut self.input)?;
            }
            // Which slot the keys that follow are in, and how many there are.
            _ => {
                for _ in 0..3 {
                    raw.count(&mut self.input)?;
                }
            }
        }
        Ok(None)
    }

    /// A string; or only its length, when it is longer than any value may be.
    fn string(&mut self) -> ReadResult<Result<Bytes, u64>> {
        let mut raw = Raw::default();
        raw.string(&mut self.input)?;
        if raw.refused.is_some() {
            return Ok(Err(raw.unpacked));
        }
        // A string by itself has the form of a value of type string.
        match rdb::decode_items(ValueType::STRING, &[], 1, &raw.bytes.into()) {
            Ok(Value::String(string)) => Ok(Ok(string)),
            _ => Err(self.input.damaged(Damage::Length)),
        }
    }

    fn key<E: From<FileError>>(
        &mut self,
        head: &Head,
        kind: ValueType,
        refused: Option<Reason>,
        to: &mut impl FnMut(Found) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut raw = Raw { refused, ..Raw::default() };
        if let Some(shape) = rdb::shape(kind) {
            let mut value = Parts { head, kind, raw, front: Vec::new(), items: 0, sent: None };
            value.read(&mut self.input, shape, to)?;
            raw = value.raw;
        } else if kind == ValueType::ARRAY {
            skip::array(&mut self.input)?;
            raw.refuse(Reason::Type("array".to_owned()));
        } else {
            raw.refuse(Reason::Module(module::pass(&mut self.input)?));
        }
        match raw.refused {
            Some(reason) => to(Found::Refused(head.db, head.key.clone(), reason)),
            None => Ok(()),
        }
    }

    fn end(&mut self) -> ReadResult<()> {
        if self.version < VERSION_CHECKSUM {
            return Ok(());
        }
        let computed = self.input.checksum;
        match u64::from_le_bytes(self.input.array()?) {
            // Redis writes zeroes with `rdbchecksum no`.
            0 => Ok(()),
            written if written == computed => Ok(()),
            _ => Err(self.input.damaged(Damage::Checksum)),
        }
    }
}

/// A value that is being read, and emitted at once or in parts.
struct Parts<'a> {
    head: &'a Head,
    kind: ValueType,
    raw: Raw,
    /// Bytes in front of the items.
    front: Vec<u8>,
    /// Items in `raw`.
    items: u64,
    /// The number of elements emitted, once the value has turned out to be large.
    sent: Option<u64>,
}

impl Parts<'_> {
    fn read<R: Read, E: From<FileError>>(
        &mut self,
        input: &mut Input<R>,
        shape: Shape,
        to: &mut impl FnMut(Found) -> Result<(), E>,
    ) -> Result<(), E> {
        match shape {
            Shape::One(head) => {
                self.front(input, head)?;
                self.raw.string(input)?;
                self.items = 1;
                if self.raw.unpacked > WHOLE_BYTES_MAX as u64 {
                    self.raw.bytes.drain(..self.front.len().min(self.raw.bytes.len()));
                    self.part(to)?;
                }
            }
            Shape::Items(head, atoms) => {
                self.front(input, head)?;
                self.items(input, atoms, to)?;
            }
            Shape::Stream(form) => {
                self.items(input, &[Atom::String, Atom::String], to)?;
                self.raw.stream_rest(input, form)?;
            }
        }
        self.finish(matches!(shape, Shape::Stream(_)), to)
    }

    /// Reads the prefix of the items, which each run of them needs for decoding.
    fn front<R: Read>(&mut self, input: &mut Input<R>, bytes: u64) -> ReadResult<()> {
        self.raw.fixed(input, bytes)?;
        self.front = self.raw.bytes.clone();
        Ok(())
    }

    fn items<R: Read, E: From<FileError>>(
        &mut self,
        input: &mut Input<R>,
        atoms: &[Atom],
        to: &mut impl FnMut(Found) -> Result<(), E>,
    ) -> Result<(), E> {
        let count = self.raw.count(input)?;
        let before_items = self.raw.bytes.len();
        for _ in 0..count {
            for atom in atoms {
                self.raw.atom(input, *atom)?;
            }
            self.items += 1;
            let size = self.raw.unpacked.max(self.raw.bytes.len() as u64);
            if self.sent.is_none() && size > WHOLE_BYTES_MAX as u64 {
                // It is a large one: from here on it travels in runs of items.
                self.raw.bytes.drain(..before_items.min(self.raw.bytes.len()));
                self.part(to)?;
            } else if self.sent.is_some() && size > PART_BYTES as u64 {
                self.part(to)?;
            }
        }
        if self.sent.is_some() && self.items > 0 { self.part(to) } else { Ok(()) }
    }

    /// Emits the buffered items as a part.
    fn part<E>(&mut self, to: &mut impl FnMut(Found) -> Result<(), E>) -> Result<(), E> {
        let items = std::mem::take(&mut self.items);
        let bytes = std::mem::take(&mut self.raw.bytes);
        self.raw.unpacked = 0;
        if self.raw.refused.is_some() {
            return Ok(());
        }
        let before = self.sent.unwrap_or(0);
        match rdb::decode_items(self.kind, &self.front, items, &bytes.into()) {
            Ok(value) => {
                self.sent = Some(before + elements(&value));
                to(self.head.item(Content::Part(value, before)))
            }
            Err(malformed) => {
                self.raw.refuse(malformed.into());
                Ok(())
            }
        }
    }

    fn finish<E>(&mut self, is_stream: bool, to: &mut impl FnMut(Found) -> Result<(), E>) -> Result<(), E> {
        let bytes = std::mem::take(&mut self.raw.bytes);
        match (self.sent, &self.raw.refused) {
            (None, Some(_)) => Ok(()),
            (None, None) => {
                let payload = rdb::payload(self.kind, &bytes);
                to(self.head.item(Content::Whole(payload.into(), self.head.expire_ms)))
            }
            (Some(_), Some(_)) => to(self.head.item(Content::Nothing)),
            (Some(before), None) => {
                if is_stream {
                    match rdb::decode_stream_rest(self.kind, &bytes.into()) {
                        Ok(rest) => to(self.head.item(Content::Part(Value::Stream(rest), before)))?,
                        Err(malformed) => {
                            self.raw.refuse(malformed.into());
                            return to(self.head.item(Content::Nothing));
                        }
                    }
                }
                to(self.head.item(Content::End(self.head.expire_ms, before)))
            }
        }
    }
}
