//! Hashes some of whose fields expire, as Redis 7.4 and Valkey 9 write them.
//!
//! ```text
//! 24: first expiry, ms u64 | count | for each field: 0, or its expiry less the first plus 1 | field | value
//! 25: first expiry, ms u64 | a listpack of field, value, and expiry in ms or 0, in turn
//! 22 and 23 of Redis: the same without the first expiry; 22 has absolute times
//! 22 of Valkey: count | for each field: field | value | expiry in ms i64, or -1
//! ```

use super::reader::{Read, Reader};
use super::writer::{put_length, put_string};
use super::{Malformed, Value, kind, packed};
use crate::ctx::EFFECT_BYTES;
use bytes::Bytes;

/// A field of a hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HashField {
    /// Its name.
    pub name: Bytes,
    /// Its value.
    pub value: Bytes,
    /// When it expires, milliseconds since the epoch, if it does.
    pub expire_ms: Option<u64>,
}

pub(super) fn write(out: &mut Vec<u8>, fields: &[HashField]) {
    let first = fields.iter().filter_map(|f| f.expire_ms).min().unwrap_or(0);
    out.push(kind::HASH_EXPIRING);
    out.extend_from_slice(&first.to_le_bytes());
    put_length(out, fields.len() as u64);
    for field in fields {
        put_length(out, field.expire_ms.map_or(0, |at| at - first + 1));
        put_string(out, &field.name);
        put_string(out, &field.value);
    }
}

/// Fields whose expiry times are relative to `first`.
pub(super) fn read(reader: &mut Reader, first: u64) -> Read<Value> {
    let mut fields = Vec::new();
    for _ in 0..reader.count()? {
        let expire_ms = match reader.count()? {
            0 => None,
            after => Some(first.checked_add(after - 1).ok_or(Malformed::Value)?),
        };
        let (name, value) = (reader.string()?, reader.string()?);
        reader.charge(name.len() + value.len() + 2 * EFFECT_BYTES as usize)?;
        fields.push(HashField { name, value, expire_ms });
    }
    Ok(Value::hash(fields))
}

pub(super) fn read_valkey(reader: &mut Reader) -> Read<Value> {
    let mut fields = Vec::new();
    for _ in 0..reader.count()? {
        let (name, value) = (reader.string()?, reader.string()?);
        reader.charge(name.len() + value.len() + 2 * EFFECT_BYTES as usize)?;
        let expire_ms = match reader.fixed()? as i64 {
            -1 => None,
            at => Some(u64::try_from(at).map_err(|_| Malformed::Value)?),
        };
        fields.push(HashField { name, value, expire_ms });
    }
    Ok(Value::hash(fields))
}

pub(super) fn read_packed(reader: &mut Reader) -> Read<Value> {
    let words = reader.packed(packed::listpack)?;
    if words.len() % 3 != 0 {
        return Err(Malformed::Value);
    }
    let field = |[name, value, expiry]: &[Bytes; 3]| {
        let text = std::str::from_utf8(expiry).ok();
        let at: u64 = text.and_then(|text| text.parse().ok()).ok_or(Malformed::Value)?;
        Ok(HashField { name: name.clone(), value: value.clone(), expire_ms: Some(at).filter(|at| *at > 0) })
    };
    words.as_chunks().0.iter().map(field).collect::<Read<_>>().map(Value::hash)
}
