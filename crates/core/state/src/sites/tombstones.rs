//! Questions about the tombstones that a site keeps. They hold the names of keys and members, so an erasure waits for them.

use super::records::{self, Place, TAGS, index_start, lapsed_end, lapsed_start, number_of_index, parse_lapsed};
use crate::ctx::Ctx;
use crate::records::Kind;
use crate::records::privacy::{Tag, tag_key};
use crate::reply::{Outcome, fail};
use crate::subjects::{Matcher, tags};
use bytes::Bytes;
use privacy::{Answer, Binary, bare};
use std::ops::ControlFlow;
use storage::{EngineError, View, Visit};

/// Tombstones that one request checks: a few milliseconds of the shard's time.
const CHECKED_MAX: usize = 4_096;

/// Fails if a page of the tombstones names a subject or one of its keys. A tombstone only moves towards later pages. The first page
/// includes the lapsed keys, which become tombstones.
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
    let lapsed = if from.is_none() { lapsed_heads(ctx)? } else { Vec::new() };
    for cell in scanned.records.iter().map(|(_, cell)| cell).chain(&lapsed) {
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

/// The keys of all lapsed keys' head cells. There are many only while a site is absent.
fn lapsed_heads(ctx: &mut Ctx<'_>) -> Outcome<Vec<Bytes>> {
    let Some(first) = ctx.staging()?.site().first_lapsed.clone() else { return Ok(Vec::new()) };
    let scanned = records::scan(ctx, &first, &lapsed_end(), CHECKED_MAX)?;
    if scanned.next.is_some() {
        return fail("ERR it keeps expired keys until every site has confirmed their expiry");
    }
    scanned.records.iter().map(|(index, _)| Ok(parse_lapsed(index)?.1)).collect()
}

/// The number of a shard's tombstones and lapsed keys, counted up to `max`, and about how many bytes those take.
///
/// # Errors
/// When the engine cannot read.
pub fn count_tombstones(view: &dyn View, max: u64) -> Result<(u64, u64), EngineError> {
    let (mut count, mut bytes) = (0, 0);
    let visit: Visit<'_> = &mut |key, cell| {
        if count >= max {
            return ControlFlow::Break(());
        }
        // The cell and its record in the feed are about as large.
        (count, bytes) = (count + 1, bytes + 3 * (key.len() + cell.len()) as u64);
        ControlFlow::Continue(())
    };
    view.scan(&[Kind::Tombstone as u8], &[Kind::Tombstone as u8 + 1], visit)?;
    view.scan(&lapsed_start(0), &lapsed_end(), visit)?;
    Ok((count, bytes))
}
