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
use std::ops::ControlFlow;
use stdx::Rng;
use storage::{EngineError, OpRef, View};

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

/// The key that a change writes, if it is a stream's META record. XADD and XTRIM write that record; reading does not.
#[inline]
#[must_use]
pub fn stream_written(change: OpRef<'_>) -> Option<&[u8]> {
    match change {
        OpRef::Put(key, value) if key.first() == Some(&(Kind::Meta as u8)) && is_stream(&value) => Some(key),
        _ => None,
    }
}

#[inline]
fn is_stream(record: &[u8]) -> bool {
    /// The type bits of a record's first byte.
    const TYPE: u8 = 0x0f;
    record.first().is_some_and(|tag| tag & TYPE == Type::Stream as u8)
}

/// Offers `take` the META keys of the streams in one page of keys, from a cursor that is empty at first. Returns the next cursor, which
/// is the key that `take` has declined, if any; `None` after the last key.
///
/// # Errors
/// When the engine cannot read.
pub fn find_streams(
    view: &dyn View,
    cursor: &[u8],
    mut take: impl FnMut(&[u8]) -> bool,
) -> Result<Option<Bytes>, EngineError> {
    const PAGE_RECORDS: usize = 1_000;
    const PAGE_BYTES: usize = 1 << 20;
    let (first, end) = ([Kind::Meta as u8], [Kind::Meta as u8 + 1]);
    let (mut records, mut bytes, mut next) = (0, 0, None);
    view.scan(cursor.max(&first), &end, &mut |key, value| {
        if records == PAGE_RECORDS || bytes >= PAGE_BYTES || (is_stream(value) && !take(key)) {
            next = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        (records, bytes) = (records + 1, bytes + value.len());
        ControlFlow::Continue(())
    })?;
    Ok(next)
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
