//! The encoding of `ExportStep`.

use super::wire::Wire;
use cluster::{ExportStep, ExportedShard};
use command::export::ExportOptions;
use command::{put_slots, read_slots};
use stdx::codec::{DecodeError, Put, Reader};

/// Wire tags of steps: never reuse one.
mod tag {
    pub(super) const OPEN: u8 = 1;
    pub(super) const READ: u8 = 2;
    pub(super) const KEEP_ALIVE: u8 = 3;
    pub(super) const CLOSE: u8 = 4;
    pub(super) const OPEN_WITH_OUTLINES: u8 = 5;
}

impl Wire for ExportStep {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            ExportStep::Open { shards, options, has_outlines } => {
                (if *has_outlines { tag::OPEN_WITH_OUTLINES } else { tag::OPEN }, *options).put(out);
                shards.put(out);
            }
            ExportStep::Read(number) => (tag::READ, *number).put(out),
            ExportStep::KeepAlive => out.put_u8(tag::KEEP_ALIVE),
            ExportStep::Close => out.put_u8(tag::CLOSE),
        }
    }

    fn read(r: &mut Reader) -> Result<ExportStep, DecodeError> {
        Ok(match r.u8()? {
            kind @ (tag::OPEN | tag::OPEN_WITH_OUTLINES) => ExportStep::Open {
                options: ExportOptions::read(r)?,
                shards: Vec::read(r)?,
                has_outlines: kind != tag::OPEN,
            },
            tag::READ => ExportStep::Read(u64::read(r)?),
            tag::KEEP_ALIVE => ExportStep::KeepAlive,
            tag::CLOSE => ExportStep::Close,
            _ => return Err(DecodeError::Malformed("kind of export step")),
        })
    }
}

impl Wire for ExportOptions {
    fn put(&self, out: &mut Vec<u8>) {
        (self.target.name.to_owned(), (self.keys, self.functions, self.drop_field_expiry)).put(out);
    }

    fn read(r: &mut Reader) -> Result<ExportOptions, DecodeError> {
        let (target, (keys, functions, drop_field_expiry)): (String, _) = Wire::read(r)?;
        let target = target.parse().map_err(|_| DecodeError::Malformed("RDB target"))?;
        Ok(ExportOptions { target, keys, functions, drop_field_expiry })
    }
}

impl Wire for ExportedShard {
    fn put(&self, out: &mut Vec<u8>) {
        (self.shard, self.index).put(out);
        put_slots(self.slots, out);
    }

    fn read(r: &mut Reader) -> Result<ExportedShard, DecodeError> {
        let (shard, index) = Wire::read(r)?;
        Ok(ExportedShard { shard, index, slots: read_slots(r)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use command::SlotRange;
    use stdx::ShardId;

    #[test]
    fn golden_bytes() {
        let shard = ExportedShard { shard: ShardId(4), slots: SlotRange { start: 5, end: 6 }, index: 9 };
        let options = ExportOptions { functions: false, ..ExportOptions::default() };
        let open = |has_outlines| ExportStep::Open { shards: vec![shard], options, has_outlines };
        let golden: [(ExportStep, &[u8]); 5] = [
            (open(false), &[1, 3, b'a', b'n', b'y', 1, 0, 0, 1, 4, 9, 5, 6]),
            (open(true), &[5, 3, b'a', b'n', b'y', 1, 0, 0, 1, 4, 9, 5, 6]),
            (ExportStep::Read(7), &[2, 7]),
            (ExportStep::KeepAlive, &[3]),
            (ExportStep::Close, &[4]),
        ];
        for (step, bytes) in golden {
            let mut out = Vec::new();
            step.put(&mut out);
            assert_eq!(out, bytes, "{step:?}");
            let read = |bytes: &[u8]| ExportStep::read(&mut Reader::new(Bytes::copy_from_slice(bytes))).ok();
            assert_eq!((read(bytes), read(&bytes[..bytes.len() - 1])), (Some(step), None));
        }
    }
}
