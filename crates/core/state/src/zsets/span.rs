//! Ranges of places (sort keys), parsed from a client's arguments.

use super::body::Body;
use super::{Entry, LISTPACK_ENTRIES_MAX, rank_of_score};
use crate::ctx::Ctx;
use crate::records::KeyBuf;
use crate::reply::{Outcome, fail};
use std::ops::ControlFlow;

/// The places `from..to`.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(super) from: KeyBuf,
    pub(super) to: KeyBuf,
}

impl Span {
    /// Every place: no score is beyond these.
    pub(crate) fn all() -> Span {
        Span { from: KeyBuf::new(), to: KeyBuf::from_slice(&[u8::MAX; 9]) }
    }

    /// The places of scores from `first` on and below `end`.
    pub(crate) fn of_scores(first: f64, end: f64) -> Span {
        let start = |score: f64| KeyBuf::from_slice(&rank_of_score(score).to_be_bytes());
        Span { from: start(first), to: start(end) }
    }

    pub(super) fn contains(&self, place: &[u8]) -> bool {
        &self.from[..] <= place && place < &self.to[..]
    }

    /// Whether the last and the first entry of a set are inside, and so all of them.
    pub(super) fn holds_all(&self, ctx: &Ctx<'_>, set: &Body) -> Outcome<bool> {
        let inside = |end: Option<Entry>| end.is_some_and(|entry| self.contains(&entry.place()));
        Ok(inside(end_of(ctx, set, true)?) && inside(end_of(ctx, set, false)?))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.from >= self.to
    }
}

/// The smallest place greater than `place`.
fn after(place: &[u8]) -> KeyBuf {
    let mut out = KeyBuf::from_slice(place);
    out.push(0);
    out
}

/// A range of scores as ZRANGEBYSCORE writes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scores {
    min: (f64, bool),
    max: (f64, bool),
}

impl Scores {
    pub(super) fn parse(min: &[u8], max: &[u8]) -> Outcome<Scores> {
        match (bound(min), bound(max)) {
            (Some(min), Some(max)) => Ok(Scores { min, max }),
            _ => fail("ERR min or max is not a float"),
        }
    }

    pub(super) fn span(&self) -> Span {
        let start = |score: f64, beyond: bool| {
            // No score's rank is the greatest number, so the next one exists.
            KeyBuf::from_slice(&(rank_of_score(score) + u64::from(beyond)).to_be_bytes())
        };
        Span { from: start(self.min.0, self.min.1), to: start(self.max.0, !self.max.1) }
    }
}

/// A score, and whether it is excluded. Parsed like C's `strtod`: leading whitespace is skipped, an empty string is
/// zero, and overflow gives infinity.
fn bound(word: &[u8]) -> Option<(f64, bool)> {
    let (word, excluded) = match word {
        [b'(', rest @ ..] => (rest, true),
        _ => (word, false),
    };
    let text = std::str::from_utf8(word).ok()?;
    let text = text.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
    let score = if word.is_empty() { 0.0 } else { text.parse::<f64>().ok()? };
    (!score.is_nan()).then_some((score, excluded))
}

/// An end of a range of members.
#[derive(Clone, PartialEq, Eq, Debug)]
enum End {
    Least,
    Greatest,
    At { member: Vec<u8>, excluded: bool },
}

/// A range of members as ZRANGEBYLEX writes it, meaningful only if all scores are equal. Otherwise a small set is
/// walked in order, as in Redis, and in a larger set the range applies to the members with the lowest score.
#[derive(Clone, Debug)]
pub(super) struct Lex {
    min: End,
    max: End,
}

impl Lex {
    pub(super) fn parse(min: &[u8], max: &[u8]) -> Outcome<Lex> {
        let end = |word: &[u8]| match word {
            b"-" => Some(End::Least),
            b"+" => Some(End::Greatest),
            [b'(', rest @ ..] => Some(End::At { member: rest.to_vec(), excluded: true }),
            [b'[', rest @ ..] => Some(End::At { member: rest.to_vec(), excluded: false }),
            _ => None,
        };
        match (end(min), end(max)) {
            (Some(min), Some(max)) => Ok(Lex { min, max }),
            _ => fail("ERR min or max not valid string range item"),
        }
    }

    pub(super) fn span(&self, ctx: &Ctx<'_>, set: &Body) -> Outcome<Span> {
        let (first, last) = (end_of(ctx, set, false)?, end_of(ctx, set, true)?);
        let (Some(first), Some(last)) = (first, last) else { return Ok(Span::all()) };
        if first.score != last.score && set.len() <= LISTPACK_ENTRIES_MAX {
            return self.walk(ctx, set, &last);
        }
        let rank = rank_of_score(first.score);
        let place = |end: &End, upper: bool| match end {
            End::Least => KeyBuf::from_slice(&rank.to_be_bytes()),
            End::Greatest => KeyBuf::from_slice(&(rank + 1).to_be_bytes()),
            End::At { member, excluded } => {
                let mut out = KeyBuf::from_slice(&rank.to_be_bytes());
                out.extend_from_slice(member);
                if *excluded == upper { out } else { after(&out) }
            }
        };
        Ok(Span { from: place(&self.min, false), to: place(&self.max, true) })
    }

    /// From the first member that satisfies `min` up to the next member that exceeds `max`.
    fn walk(&self, ctx: &Ctx<'_>, set: &Body, last: &Entry) -> Outcome<Span> {
        let (mut from, mut to) = (None, None);
        set.each(ctx, &Span::all(), false, |entry| {
            if from.is_none() && self.min.is_before(&entry.member) {
                from = Some(entry.place());
            }
            if from.is_some() && !self.max.is_behind(&entry.member) {
                to = Some(entry.place());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        let end = Span::all().to;
        // Redis looks at the last member first.
        let from = from.filter(|_| self.min.is_before(&last.member)).unwrap_or_else(|| end.clone());
        Ok(Span { from, to: to.unwrap_or(end) })
    }
}

/// The first or the last entry.
fn end_of(ctx: &Ctx<'_>, set: &Body, backwards: bool) -> Outcome<Option<Entry>> {
    let mut found = None;
    set.each(ctx, &Span::all(), backwards, |entry| {
        found = Some(entry);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

impl End {
    /// Whether a member lies within a range that begins here.
    fn is_before(&self, member: &[u8]) -> bool {
        match self {
            End::Least => true,
            End::Greatest => false,
            End::At { member: end, excluded } => member > &end[..] || (!excluded && member == &end[..]),
        }
    }

    /// Whether a member lies within a range that ends here.
    fn is_behind(&self, member: &[u8]) -> bool {
        match self {
            End::Least => false,
            End::Greatest => true,
            End::At { member: end, excluded } => member < &end[..] || (!excluded && member == &end[..]),
        }
    }
}
