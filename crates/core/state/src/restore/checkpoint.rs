//! A standby's checkpoint in the system shard. Only the follower knows what its two payloads mean.
//!
//! ```text
//!   0c 01   restore u32 | epoch u32 | sequence u64 | time in ms u64      little-endian
//!   0c 02   the position in the archive
//!   0c 03   the source's system shard, which changes less often
//! ```

use crate::records::{Kind, damaged};
use crate::staging::Staging;
use bytes::Bytes;
use command::Reply;
use stdx::codec::{DecodeError, Put, Reader};
use storage::{EngineError, View};

const HEADER_KEY: &[u8] = &[Kind::Restore as u8, 1];
const PAYLOAD_KEYS: [&[u8]; 2] = [&[Kind::Restore as u8, 2], &[Kind::Restore as u8, 3]];

const SUPERSEDED: Reply = Reply::error("ERR another follower has taken over the standby");

/// A checkpoint's writer and position. A checkpoint is replaced only by a greater one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Header {
    /// The standby's restore.
    pub restore: u32,
    /// The follower's epoch.
    pub epoch: u32,
    /// Ascends within an epoch.
    pub sequence: u64,
    /// The time of the standby's data; 0 before its first load is complete.
    pub time_ms: u64,
}

impl Header {
    /// `None` without a checkpoint.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn read(view: &dyn View) -> Result<Option<Header>, EngineError> {
        let decode = |value| -> Result<Header, DecodeError> {
            let mut r = Reader::new(value);
            Ok(Header { restore: r.u32()?, epoch: r.u32()?, sequence: r.u64()?, time_ms: r.u64()? })
        };
        view.get(HEADER_KEY)?.map(decode).transpose().map_err(|_| damaged("a standby's checkpoint does not decode"))
    }

    fn write(self, staging: &mut Staging<'_>) {
        let mut value = Vec::new();
        value.put_u32(self.restore);
        value.put_u32(self.epoch);
        value.put_u64(self.sequence);
        value.put_u64(self.time_ms);
        staging.put(Bytes::from_static(HEADER_KEY), value.into());
    }
}

/// An operation on the checkpoint. Payloads travel as two length-prefixed strings.
pub enum Action {
    /// Refuses earlier followers from now on, and replies with the payloads.
    Fence(Header),
    /// Stores a checkpoint. An empty payload leaves the stored one.
    Save(Header, Bytes),
    /// Replies with the time of this restore's data.
    Time(u32),
    /// Deletes this restore's checkpoint.
    Clear(u32),
}

pub(super) fn perform(staging: &mut Staging<'_>, action: Action) -> Result<Reply, EngineError> {
    let stored = Header::read(staging)?.unwrap_or_default();
    match action {
        Action::Fence(new) => return fence(staging, stored, new),
        Action::Save(new, _) if (new.restore, new.epoch) != (stored.restore, stored.epoch) => return Ok(SUPERSEDED),
        Action::Save(new, payloads) if new > stored => {
            let mut r = Reader::new(payloads);
            let (Ok(position), Ok(system)) = (r.bytes(), r.bytes()) else {
                return Ok(Reply::error("ERR the checkpoint does not decode"));
            };
            for (key, value) in PAYLOAD_KEYS.into_iter().zip([position, system]).filter(|(_, v)| !v.is_empty()) {
                staging.put(Bytes::from_static(key), value);
            }
            new.write(staging);
        }
        Action::Time(restore) => {
            let time_ms = if restore == stored.restore { stored.time_ms } else { 0 };
            return Ok(Reply::unsigned(time_ms));
        }
        Action::Clear(restore) if restore == stored.restore => clear(staging),
        Action::Save(..) | Action::Clear(_) => {}
    }
    Ok(Reply::OK)
}

fn fence(staging: &mut Staging<'_>, stored: Header, new: Header) -> Result<Reply, EngineError> {
    if (new.restore, new.epoch) < (stored.restore, stored.epoch) {
        return Ok(SUPERSEDED);
    }
    if new.restore > stored.restore {
        clear(staging);
        new.write(staging);
    } else if new.epoch > stored.epoch {
        Header { time_ms: stored.time_ms, ..new }.write(staging);
    }
    let mut payloads = Vec::new();
    for key in PAYLOAD_KEYS {
        payloads.put_bytes(&Staging::get(staging, key)?.unwrap_or_default());
    }
    Ok(Reply::Bulk(payloads.into()))
}

fn clear(staging: &mut Staging<'_>) {
    PAYLOAD_KEYS.into_iter().chain([HEADER_KEY]).for_each(|key| staging.delete(Bytes::from_static(key)));
}
