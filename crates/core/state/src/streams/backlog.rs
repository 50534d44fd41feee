//! The backlog of a stream's consumer groups, for monitoring.

use super::stream::Stream;
use crate::ctx::Ctx;
use crate::directory::Directory;
use crate::env::Env;
use crate::read::reader;
use crate::records::{Kind, Type};
use crate::reply::Outcome;
use crate::sweep::living;
use bytes::Bytes;
use stdx::Rng;
use storage::{Op, View};

/// The backlog of one consumer group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backlog {
    /// The stream's database.
    pub db: u16,
    /// The stream's key.
    pub stream: Bytes,
    /// The group's name.
    pub group: Bytes,
    /// Undelivered entries; `None` if unknown.
    pub lag: Option<u64>,
    /// Delivered entries that are not acknowledged.
    pub pending: u64,
}

/// The key that `op` writes, if it is a stream's META record. XADD and XTRIM write that record; reading does not.
#[must_use]
pub fn stream_written(op: &Op) -> Option<&Bytes> {
    /// The type bits of a record's first byte.
    const TYPE: u8 = 0x0f;
    match op {
        Op::Put(key, value) if key.first() == Some(&(Kind::Meta as u8)) => {
            value.first().filter(|tag| **tag & TYPE == Type::Stream as u8).map(|_| key)
        }
        _ => None,
    }
}

/// The backlogs of the first `max` groups, by name, of the stream with this META key. Empty if the stream is gone or
/// unreadable; the worker then meets the same read error.
#[must_use]
pub fn backlogs(record: &[u8], view: &dyn View, directory: &Directory, env: Env, max: usize) -> Vec<Backlog> {
    let mut rng = Rng::new(0);
    read(&mut reader(view, directory, env, &mut rng), record, max).unwrap_or_default()
}

fn read(ctx: &mut Ctx<'_>, record: &[u8], max: usize) -> Outcome<Vec<Backlog>> {
    let Some(name) = living(ctx, record.get(1..).unwrap_or_default())? else { return Ok(Vec::new()) };
    let Some(found) = ctx.read_uncounted(&name)? else { return Ok(Vec::new()) };
    let (db, key) = (name.db(), Bytes::copy_from_slice(name.user()));
    let stream = Stream::of(name, found)?;
    let groups = stream.first_groups(ctx, max)?.into_iter().map(|(name, group)| {
        let lag = group.lag(&stream.meta).and_then(|lag| u64::try_from(lag).ok());
        Backlog { db, stream: key.clone(), group: name, lag, pending: group.pending }
    });
    Ok(groups.collect())
}
