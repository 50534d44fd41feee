//! The bodies of data objects. Lengths and numbers are LEB128.
//!
//! ```text
//!   chunk:  (length, key, length, value)…                   in key order
//!   log:    (shard, index, time in ms, batch)…              in log order for each shard; entries without effects are left out
//! ```

use bytes::Bytes;
use stdx::codec::{DecodeError, Put, Reader};
use storage::{Batch, Op};

/// Records are handed on in batches of about this size.
const BATCH_BYTES: usize = 1 << 20;

pub fn put_record(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    out.put_bytes(key);
    out.put_bytes(value);
}

pub fn put_entry(out: &mut Vec<u8>, shard: u32, index: u64, stamp_ms: u64, batch: &Batch) {
    out.put_varint(shard.into());
    out.put_varint(index);
    out.put_varint(stamp_ms);
    batch.encode(out);
}

/// The records of a chunk, as batches of puts.
pub fn records(body: Bytes) -> impl Iterator<Item = Result<Batch, DecodeError>> {
    items(body, |r| {
        let (mut ops, before) = (Vec::new(), r.remaining());
        while r.remaining() > 0 && before - r.remaining() < BATCH_BYTES {
            ops.push(Op::Put(r.bytes()?, r.bytes()?));
        }
        Ok(Batch { ops })
    })
}

pub struct Entry {
    pub shard: u32,
    pub index: u64,
    pub stamp_ms: u64,
    pub batch: Batch,
}

pub fn entries(body: Bytes) -> impl Iterator<Item = Result<Entry, DecodeError>> {
    items(body, |r| {
        let shard = u32::try_from(r.varint()?).map_err(|_| DecodeError::Malformed("a shard"))?;
        Ok(Entry { shard, index: r.varint()?, stamp_ms: r.varint()?, batch: Batch::decode(r)? })
    })
}

/// Reads items to the end of the body or the first error.
fn items<T>(
    body: Bytes,
    read: impl Fn(&mut Reader) -> Result<T, DecodeError>,
) -> impl Iterator<Item = Result<T, DecodeError>> {
    let (mut reader, mut failed) = (Reader::new(body), false);
    std::iter::from_fn(move || {
        (!failed && reader.remaining() > 0).then(|| read(&mut reader).inspect_err(|_| failed = true))
    })
}
