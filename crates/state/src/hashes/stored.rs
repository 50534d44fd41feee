//! The record of a field in a larger hash: `flags u8`, the expiry if the flags say so, and the value.

use crate::ctx::Ctx;
use crate::records::damaged;
use bytes::Bytes;
use storage::EngineError;

const PLAIN: u8 = 0x00;
const EXPIRES: u8 = 0x80;

/// What a field's record says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Stored {
    /// Milliseconds since the epoch; the field is gone once the time is past it.
    pub(super) expire_ms: Option<u64>,
    pub(super) value: Bytes,
}

impl Stored {
    pub(super) fn decode(record: &Bytes) -> Result<Stored, EngineError> {
        match record.split_first() {
            Some((&PLAIN, _)) => Ok(Stored { expire_ms: None, value: record.slice(1..) }),
            Some((&EXPIRES, rest)) => match rest.first_chunk::<8>() {
                Some(at) => Ok(Stored { expire_ms: Some(u64::from_be_bytes(*at)), value: record.slice(9..) }),
                None => Err(damaged("a hash field cut inside its expiry")),
            },
            _ => Err(damaged("a hash field with flags this version does not know")),
        }
    }

    pub(super) fn encode(value: &[u8], expire_ms: Option<u64>) -> Bytes {
        let mut out = Vec::with_capacity(9 + value.len());
        match expire_ms {
            None => out.push(PLAIN),
            Some(at) => {
                out.push(EXPIRES);
                out.extend_from_slice(&at.to_be_bytes());
            }
        }
        out.extend_from_slice(value);
        out.into()
    }

    /// The field, unless its time is past.
    pub(super) fn living(self, ctx: &Ctx<'_>) -> Option<Stored> {
        if self.expire_ms.is_some_and(|at| ctx.is_past(at)) { None } else { Some(self) }
    }
}

#[cfg(test)]
mod tests {
    use super::Stored;
    use bytes::Bytes;

    #[test]
    fn golden_bytes() {
        for (expire_ms, bytes) in [(None, &b"\x00v"[..]), (Some(0x0102), b"\x80\0\0\0\0\0\0\x01\x02v")] {
            assert_eq!(Stored::encode(b"v", expire_ms), bytes);
            let stored = Stored::decode(&Bytes::copy_from_slice(bytes)).unwrap();
            assert_eq!(stored, Stored { expire_ms, value: Bytes::from_static(b"v") });
        }
        for bad in [&b""[..], b"\x01v", b"\x80\0\0\0\0\0\0\x01"] {
            assert!(Stored::decode(&Bytes::copy_from_slice(bad)).is_err());
        }
    }
}
