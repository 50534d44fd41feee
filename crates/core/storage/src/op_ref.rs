//! The changes of a [`Batch`], borrowed from it or from its encoding. A replica applies a log entry by them, without a reference count for
//! each key and value.

use crate::batch::{Batch, DELETE, DELETE_RANGE, Op, PUT};
use bytes::Bytes;
use std::iter::Map;
use std::ops::Deref;
use std::slice;
use stdx::codec::{DecodeError, peek_varint};

/// A borrowed [`Op`].
#[derive(Clone, Copy, Debug)]
pub enum OpRef<'a> {
    /// Set a key.
    Put(&'a [u8], SharedSlice<'a>),
    /// Remove a key.
    Delete(&'a [u8]),
    /// Remove every key in `start..end`.
    DeleteRange(&'a [u8], &'a [u8]),
}

/// Borrowed bytes that can be kept without a copy.
#[derive(Clone, Copy, Debug)]
pub struct SharedSlice<'a> {
    bytes: &'a [u8],
    owner: &'a Bytes,
}

impl<'a> SharedSlice<'a> {
    /// The bytes, for as long as their owner lives.
    #[inline]
    #[must_use]
    pub fn get(self) -> &'a [u8] {
        self.bytes
    }

    /// A handle to the bytes, which keeps all of their owner in memory.
    #[must_use]
    pub fn share(self) -> Bytes {
        self.owner.slice_ref(self.bytes)
    }
}

impl<'a> From<&'a Bytes> for SharedSlice<'a> {
    fn from(owner: &'a Bytes) -> SharedSlice<'a> {
        SharedSlice { bytes: owner, owner }
    }
}

impl Deref for SharedSlice<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

impl<'a> OpRef<'a> {
    /// Appends the changes of the batch that is encoded in `owner`, from an offset to its end.
    ///
    /// # Errors
    /// On any malformed input, as [`Batch::decode`].
    pub fn decode_into(owner: &'a Bytes, offset: usize, out: &mut Vec<OpRef<'a>>) -> Result<(), DecodeError> {
        let rest = &mut owner.get(offset..).ok_or(DecodeError::Truncated)?;
        let count = take_length(rest)?;
        let expected = count.min(rest.len());
        if out.capacity() == 0 {
            *out = Vec::with_capacity(expected)
        } else {
            out.reserve(expected)
        }
        for _ in 0..count {
            out.push(match *rest.split_off_first().ok_or(DecodeError::Truncated)? {
                PUT => OpRef::Put(take_bytes(rest)?, SharedSlice { bytes: take_bytes(rest)?, owner }),
                DELETE => OpRef::Delete(take_bytes(rest)?),
                DELETE_RANGE => OpRef::DeleteRange(take_bytes(rest)?, take_bytes(rest)?),
                _ => return Err(DecodeError::Malformed("unknown batch tag")),
            });
        }
        if rest.is_empty() { Ok(()) } else { Err(DecodeError::Trailing(rest.len())) }
    }

    /// The owned form. A value shares its allocation, and keys are copied.
    #[must_use]
    pub fn to_op(self) -> Op {
        match self {
            OpRef::Put(key, value) => Op::Put(Bytes::copy_from_slice(key), value.share()),
            OpRef::Delete(key) => Op::Delete(Bytes::copy_from_slice(key)),
            OpRef::DeleteRange(start, end) => {
                Op::DeleteRange(Bytes::copy_from_slice(start), Bytes::copy_from_slice(end))
            }
        }
    }
}

#[inline(always)]
fn take_length(rest: &mut &[u8]) -> Result<usize, DecodeError> {
    let (length, bytes) = peek_varint(rest)?;
    *rest = &rest[bytes..];
    usize::try_from(length).map_err(|_| DecodeError::Truncated)
}

#[inline(always)]
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let (length, from) = match **rest {
        [length @ ..0x80, ref from @ ..] => (length.into(), from),
        [low, high @ ..0x80, ref from @ ..] => (usize::from(low & 0x7f) | usize::from(high) << 7, from),
        _ => (take_length(rest)?, *rest),
    };
    let bytes;
    (bytes, *rest) = from.split_at_checked(length).ok_or(DecodeError::Truncated)?;
    Ok(bytes)
}

impl<'a> From<&'a Op> for OpRef<'a> {
    fn from(op: &'a Op) -> OpRef<'a> {
        match op {
            Op::Put(key, value) => OpRef::Put(key, value.into()),
            Op::Delete(key) => OpRef::Delete(key),
            Op::DeleteRange(start, end) => OpRef::DeleteRange(start, end),
        }
    }
}

impl<'a> IntoIterator for &'a Batch {
    type Item = OpRef<'a>;
    type IntoIter = Map<slice::Iter<'a, Op>, fn(&'a Op) -> OpRef<'a>>;

    fn into_iter(self) -> Self::IntoIter {
        self.ops.iter().map(OpRef::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use stdx::codec::Reader;

    fn op() -> impl Strategy<Value = Op> {
        let bytes = || prop::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from);
        prop_oneof![
            (bytes(), bytes()).prop_map(|(key, value)| Op::Put(key, value)),
            bytes().prop_map(Op::Delete),
            (bytes(), bytes()).prop_map(|(start, end)| Op::DeleteRange(start, end)),
        ]
    }

    proptest! {
        #[test]
        fn changes_and_errors_are_those_of_a_decoded_batch(
            ops in prop::collection::vec(op(), 0..5),
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
            cut in prop::option::of(any::<prop::sample::Index>()),
        ) {
            let mut encoded = Vec::new();
            Batch { ops }.encode(&mut encoded);
            for (at, byte) in damage {
                let at = at.index(encoded.len().min(8));
                encoded[at] = byte;
            }
            encoded.truncate(cut.map_or(usize::MAX, |at| at.index(encoded.len())));
            let (encoded, mut changes) = (Bytes::from(encoded), Vec::new());
            let borrowed = OpRef::decode_into(&encoded, 0, &mut changes);
            let mut reader = Reader::new(encoded.clone());
            let decoded = Batch::decode(&mut reader).and_then(|batch| reader.finish().map(|()| batch.ops));
            prop_assert_eq!(borrowed.map(|()| Vec::from_iter(changes.into_iter().map(OpRef::to_op))), decoded);
        }
    }
}
