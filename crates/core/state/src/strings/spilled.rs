//! What the META records of all spilled strings begin with.

use crate::records::{Flags, Head, Home, Record, Type, damaged};
use crate::reply::Outcome;
use bytes::Bytes;
use stdx::codec::{DecodeError, Put, Reader};

/// Which sub-records a string has. Persisted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// Pages. It never had a chunk.
    Pages = 0,
    /// Pages and chunks.
    Chunks = 1,
    /// One fragment. Needs cluster version 26.
    Detached = 2,
}

/// The start of a spilled string's body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) home: Home,
    pub(super) len: usize,
    /// Bytes of the keys and values of its sub-records.
    pub(super) stored: usize,
    pub(super) form: Form,
}

impl Header {
    /// The header and the rest of the body; `None` for a plain string or another type.
    #[inline]
    pub(super) fn decode(record: &Record) -> Outcome<Option<(Header, Bytes)>> {
        let Some(home) = record.home()?.filter(|_| record.head.kind == Type::String) else { return Ok(None) };
        let mut body = Reader::new(record.body.slice(Home::LEN..));
        let mut read = || Ok::<_, DecodeError>((body.varint()? as usize, body.varint()? as usize, body.u8()?));
        let (len, stored, form) = read().map_err(|_| damaged("a spilled string without its length"))?;
        let form = [Form::Pages, Form::Chunks, Form::Detached].into_iter().find(|known| *known as u8 == form);
        let form = form.ok_or_else(|| damaged("a spilled string of an unknown form"))?;
        Ok(Some((Header { home, len, stored, form }, record.body.slice(record.body.len() - body.remaining()..))))
    }

    /// The body that has this header and `rest`.
    pub(super) fn encode(self, rest: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(Home::LEN + 12 + rest.len());
        out.extend_from_slice(&self.home.encode());
        out.put_varint(self.len as u64);
        out.put_varint(self.stored as u64);
        out.put_u8(self.form as u8);
        out.extend_from_slice(rest);
        out
    }
}

/// The head of a spilled string.
pub(crate) fn spilled_head(expire_ms: Option<u64>) -> Head {
    Head::new(Type::String, Flags::SPILLED.with(Flags::GREW), expire_ms)
}

/// Bytes of the keys and values of a string's sub-records; `None` for a plain string or another type.
pub(crate) fn stored_bytes(record: &Record) -> Outcome<Option<usize>> {
    Ok(Header::decode(record)?.map(|(header, _)| header.stored))
}
