//! Compares a replica's log with the archived one.
//!
//! Within one cluster, an index and a term identify an entry. A copy of a leader's memory writes other entries in the same term, so
//! their timestamps are compared too.

use crate::catalog::{Position, Track};
use crate::task::Lack;
use crate::{Archive, Error, Source, Timeline};
use serde::{Deserialize, Serialize};
use stdx::ShardId;

/// The newest entry of a shard that a round depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchivedEnd {
    pub position: Position,
    pub time_ms: Option<u64>,
    /// The replica leads, and has lacked the entry for so long that it is not merely behind.
    pub is_overdue: bool,
}

impl Track {
    /// The newest entry that the shard's log objects and chunks depend on.
    pub(crate) fn newest(&self) -> Option<Position> {
        let chunk = self.top_term.map(|term| Position { index: self.top, term });
        self.archived.into_iter().chain(chunk).max_by_key(|position| position.index)
    }

    /// That entry with its timestamp.
    pub(crate) fn end(&self) -> Option<ArchivedEnd> {
        let position = self.newest()?;
        let time_ms = if position.index == self.top { self.top_ms } else { self.archived_ms };
        Some(ArchivedEnd { position, time_ms, is_overdue: false })
    }
}

impl ArchivedEnd {
    /// Whether a replica has another entry at this index.
    fn is_contradicted(&self, source: &dyn Source, shard: ShardId) -> bool {
        self.time_ms
            .is_some_and(|archived| source.time_ms(shard, self.position.index).is_some_and(|own| own != archived))
    }
}

impl Archive {
    /// The last index up to which a replica's log equals the archived log of a timeline's round, which ends at `end`.
    pub(crate) fn compare(
        &self,
        (timeline, round): (&str, u64),
        source: &dyn Source,
        shard: ShardId,
        end: ArchivedEnd,
    ) -> Result<u64, Lack> {
        let by_terms = shared_index(source, shard, end)?;
        let is_shared = |end: &ArchivedEnd| end.position.index <= by_terms && !end.is_contradicted(source, shard);
        if is_shared(&end) {
            return Ok(by_terms);
        }
        let end_of = |earlier: &Timeline| Ok(self.newest_round(earlier)?.tracks.get(&shard.0).and_then(Track::end));
        let last_shared = || -> Result<Option<ArchivedEnd>, Error> {
            let Some(head) = self.timeline_at(timeline.to_owned(), round)? else { return Ok(None) };
            let last = self.last_round_where(&head, |earlier| Ok(end_of(earlier)?.as_ref().is_none_or(is_shared)))?;
            last.as_ref().map_or(Ok(None), end_of)
        };
        // The logs differ in any case. If the store fails, nothing is known to be shared.
        Ok(last_shared().ok().flatten().map_or(0, |shared| shared.position.index))
    }
}

/// The last index up to which the terms of a replica's log agree with the archived log.
fn shared_index(source: &dyn Source, shard: ShardId, end: ArchivedEnd) -> Result<u64, Lack> {
    let (ArchivedEnd { position: end, is_overdue, .. }, (start, applied)) = (end, source.span(shard)?);
    if start.index > end.index {
        return Err(Lack::Gone);
    }
    if source.term(shard, end.index)? == Some(end.term) {
        return Ok(end.index);
    }
    // No entry of an earlier term can follow an applied one.
    if applied.index < end.index && applied.term <= end.term && !is_overdue {
        return Err(Lack::Behind);
    }
    // The log may have been truncated or replaced since its span was read.
    if source.span(shard)?.0 != start {
        return Err(Lack::Behind);
    }
    let (mut shared, mut beyond) = (start.index, (applied.index + 1).min(end.index));
    while shared + 1 < beyond {
        let middle = shared.midpoint(beyond);
        let is_shared = source.term(shard, middle)?.is_some_and(|term| term <= end.term);
        *(if is_shared { &mut shared } else { &mut beyond }) = middle;
    }
    Ok(if start.term <= end.term && start.index < end.index { shared } else { 0 })
}
