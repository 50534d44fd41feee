//! Questions about the tombstones that a site keeps. They hold the names of keys and members, so an erasure waits for them.

use super::records::{self, Place, TAGS, index_start, number_of_index};
use crate::ctx::Ctx;
use crate::records::Kind;
use crate::records::privacy::{Tag, tag_key};
use crate::reply::{Outcome, fail};
use crate::subjects::{Matcher, tags};
use privacy::{Answer, Binary, bare};
use std::ops::ControlFlow;
use storage::{EngineError, View};

/// Tombstones that one request checks: a few milliseconds of the shard's time.
const CHECKED_MAX: usize = 4_096;

/// Fails if a page of the tombstones names a subject or one of its keys. A tombstone only moves towards later pages.
pub(crate) fn check_tombstones(
    ctx: &mut Ctx<'_>,
    matcher: &Matcher,
    subject: &[u8],
    from: Option<&Binary>,
) -> Outcome<Answer> {
    if !ctx.journal.is_recording() {
        return Ok(Answer::default());
    }
    let site = ctx.staging()?.site();
    if !site.is_settled() {
        return fail("ERR it is preparing its changes for the other sites");
    }
    let start = from
        .map_or_else(|| site.first_tombstone.clone(), |from| index_start(Kind::Tombstone, number_of_index(&from.0)));
    let (scanned, has_tags) =
        (records::scan(ctx, &start, &[Kind::Tombstone as u8 + 1], CHECKED_MAX)?, tags::exist(ctx.staging()?)?);
    for (_, cell) in &scanned.records {
        let place = Place::of(cell)?;
        let (key, keyspace) = (place.key(), ctx.keyspace(place.db() as u16)?);
        let is_named = if place.db() >= TAGS {
            Tag::decode(&key)?.subject == subject
        } else {
            matcher.subject_of(&key).is_some_and(|owner| bare(owner) == bare(subject))
                || (has_tags && tags::read(ctx, &tag_key(keyspace, &key))?.is_some_and(|tag| tag.subject == subject))
        };
        if is_named {
            return fail("ERR it keeps tombstones until every site has the deletion");
        }
    }
    Ok(Answer { next: scanned.next.map(Binary), ..Answer::default() })
}

/// The number of a shard's tombstones, counted up to `max`, and about how many bytes those take.
///
/// # Errors
/// When the engine cannot read.
pub fn count_tombstones(view: &dyn View, max: u64) -> Result<(u64, u64), EngineError> {
    let (mut count, mut bytes) = (0, 0);
    view.scan(&[Kind::Tombstone as u8], &[Kind::Tombstone as u8 + 1], &mut |key, cell| {
        // The cell and its record in the feed are about as large.
        (count, bytes) = (count + 1, bytes + 3 * (key.len() + cell.len()) as u64);
        if count < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok((count, bytes))
}
