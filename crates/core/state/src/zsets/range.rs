//! Ranges by rank, by score and by the members' bytes, all with one parser.

use super::Entry;
use super::body::Body;
use super::span::{Lex, Scores, Span};
use crate::ctx::Ctx;
use crate::parse::{ReplyMeter, int_arg, is};
use crate::reply::{Outcome, REPLY_TOO_LARGE, SYNTAX, fail};
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::ControlFlow;

/// The type of a range's bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

/// Which choices a command leaves to its options.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// ZRANGE: the kind of range and the direction.
    Free,
    /// ZRANGESTORE: the same, without WITHSCORES.
    Store,
    /// The older commands: neither.
    Fixed { by: By, reverse: bool },
}

/// The ends of a range.
enum Ends {
    Ranks(i64, i64),
    Scores(Scores),
    Lex(Lex),
}

/// A range and how it is to be read.
pub(super) struct Query {
    ends: Ends,
    pub(super) reverse: bool,
    pub(super) with_scores: bool,
    offset: i64,
    /// Negative: all.
    limit: i64,
}

/// The options after the bounds.
struct Options {
    by: By,
    reverse: bool,
    with_scores: bool,
    offset: i64,
    limit: i64,
}

impl Options {
    fn parse(words: &[Bytes], form: Form) -> Outcome<Options> {
        let (by, reverse) = match form {
            Form::Fixed { by, reverse } => (by, reverse),
            Form::Free | Form::Store => (By::Rank, false),
        };
        let mut o = Options { by, reverse, with_scores: false, offset: 0, limit: -1 };
        let free = !matches!(form, Form::Fixed { .. });
        let mut rest = words;
        while let Some((word, more)) = rest.split_first() {
            rest = more;
            if is(word, "withscores") && form != Form::Store {
                o.with_scores = true;
            } else if is(word, "limit")
                && let [offset, limit, more @ ..] = more
            {
                (o.offset, o.limit) = (int_arg(offset)?, int_arg(limit)?);
                rest = more;
            } else if is(word, "rev") && free && !o.reverse {
                o.reverse = true;
            } else if is(word, "byscore") && free && o.by == By::Rank {
                o.by = By::Score;
            } else if is(word, "bylex") && free && o.by == By::Rank {
                o.by = By::Lex;
            } else {
                return fail(SYNTAX);
            }
        }
        if o.limit != -1 && o.by == By::Rank {
            return fail("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
        }
        if o.by == By::Rank {
            // A LIMIT with count -1 is accepted, and its offset is ignored.
            o.offset = 0;
        }
        if o.with_scores && o.by == By::Lex {
            return fail("ERR syntax error, WITHSCORES not supported in combination with BYLEX");
        }
        Ok(o)
    }
}

impl Query {
    /// Parses the two bounds and the options after them.
    pub(super) fn parse(words: &[Bytes], form: Form) -> Outcome<Query> {
        let Options { by, reverse, with_scores, offset, limit } = Options::parse(&words[2..], form)?;
        let (first, second) = (&words[0], &words[1]);
        let (min, max) = if reverse { (second, first) } else { (first, second) };
        let ends = match by {
            By::Rank => Ends::Ranks(int_arg(first)?, int_arg(second)?),
            By::Score => Ends::Scores(Scores::parse(min, max)?),
            By::Lex => Ends::Lex(Lex::parse(min, max)?),
        };
        Ok(Query { ends, reverse, with_scores, offset, limit })
    }

    /// The ranks from `first` to `last`, as ZRANGE reads them.
    pub(super) fn of_ranks((first, last): (i64, i64), reverse: bool) -> Query {
        Query { ends: Ends::Ranks(first, last), reverse, with_scores: false, offset: 0, limit: -1 }
    }

    /// Visits the entries in the range.
    pub(super) fn each(
        &self,
        ctx: &Ctx<'_>,
        set: &Body,
        mut visit: impl FnMut(Entry) -> ControlFlow<()>,
    ) -> Outcome<()> {
        let (span, ranks) = match &self.ends {
            Ends::Ranks(start, stop) => match clamp(set.len(), *start, *stop) {
                Some(ranks) => (Span::all(), Some(ranks)),
                None => return Ok(()),
            },
            Ends::Scores(scores) => (scores.span(), None),
            Ends::Lex(lex) => (lex.span(ctx, set)?, None),
        };
        let mut left = ranks.map_or(u64::MAX, |(from, to)| to - from + 1);
        if let Ok(limit) = u64::try_from(self.limit) {
            left = left.min(limit);
        }
        let Ok(offset) = u64::try_from(self.offset) else { return Ok(()) };
        if left == 0 {
            return Ok(());
        }
        let see = |entry| {
            left -= 1;
            let flow = visit(entry);
            if left == 0 { ControlFlow::Break(()) } else { flow }
        };
        let first = match ranks {
            Some((from, _)) if self.reverse => Some(set.len() - 1 - from),
            Some((from, _)) => Some(from),
            None if offset == 0 => return set.each(ctx, &span, self.reverse, see),
            None if self.reverse => set.rank(ctx, &span.to)?.checked_sub(offset.saturating_add(1)),
            None => Some(set.rank(ctx, &span.from)?.saturating_add(offset)),
        };
        match first {
            Some(rank) if rank < set.len() => set.each_from(ctx, rank, &span, self.reverse, see),
            _ => Ok(()),
        }
    }

    /// Whether the range covers every entry of the set. Reads only the first and the last entry.
    pub(super) fn holds_all(&self, ctx: &Ctx<'_>, set: &Body) -> Outcome<bool> {
        match &self.ends {
            Ends::Ranks(start, stop) => {
                Ok(clamp(set.len(), *start, *stop).is_some_and(|(from, to)| to - from + 1 == set.len()))
            }
            Ends::Scores(scores) => scores.span().holds_all(ctx, set),
            Ends::Lex(lex) => lex.span(ctx, set)?.holds_all(ctx, set),
        }
    }

    /// The entries in the range. Fails if they exceed the reply limit.
    pub(super) fn entries(&self, ctx: &Ctx<'_>, set: &Body) -> Outcome<Vec<Entry>> {
        let mut found = Collected::default();
        self.each(ctx, set, |entry| found.add(entry))?;
        found.finish()
    }
}

/// Clamps `start` and `stop`, counted from the end if negative, to the ranks of a set of `len`. `None` if the range is empty.
fn clamp(len: u64, start: i64, stop: i64) -> Option<(u64, u64)> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    let place = |n: i64| if n < 0 { n.saturating_add(len) } else { n };
    let (from, to) = (place(start).max(0), place(stop).min(len - 1));
    (from <= to).then_some((from.unsigned_abs(), to.unsigned_abs()))
}

/// The entries of a result, up to the reply limit.
#[derive(Default)]
pub(crate) struct Collected {
    entries: Vec<Entry>,
    meter: ReplyMeter,
    overflow: bool,
}

impl Collected {
    pub(crate) fn add(&mut self, entry: Entry) -> ControlFlow<()> {
        self.overflow = !self.meter.fits(entry.member.len());
        self.entries.push(entry);
        if self.overflow { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    pub(crate) fn finish(self) -> Outcome<Vec<Entry>> {
        if self.overflow { fail(REPLY_TOO_LARGE) } else { Ok(self.entries) }
    }
}

/// Members, optionally with scores: as pairs if `nested` (RESP3), else interleaved (RESP2).
pub(super) fn show(entries: Vec<Entry>, with_scores: bool, nested: bool) -> Reply {
    let mut out = Vec::with_capacity(entries.len() * (1 + usize::from(with_scores && !nested)));
    for Entry { score, member } in entries {
        match (with_scores, nested) {
            (false, _) => out.push(Reply::Bulk(member)),
            (true, false) => out.extend([Reply::Bulk(member), Reply::Double(score)]),
            (true, true) => out.push(Reply::Array(vec![Reply::Bulk(member), Reply::Double(score)])),
        }
    }
    Reply::Array(out)
}

fn answer(ctx: &mut Ctx<'_>, cmd: &Command, form: Form) -> Outcome {
    let query = Query::parse(&cmd.args[2..], form)?;
    let entries = match Body::read(ctx, &cmd.args[1])? {
        Some(set) => query.entries(ctx, &set)?,
        None => Vec::new(),
    };
    Ok(show(entries, query.with_scores, ctx.env.resp3))
}

pub(super) fn zrange(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    answer(ctx, cmd, Form::Free)
}

pub(super) fn zrevrange(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    answer(ctx, cmd, Form::Fixed { by: By::Rank, reverse: true })
}

pub(super) fn zrangebyscore(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    answer(ctx, cmd, Form::Fixed { by: By::Score, reverse: false })
}

pub(super) fn zrevrangebyscore(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    answer(ctx, cmd, Form::Fixed { by: By::Score, reverse: true })
}

pub(super) fn zrangebylex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    answer(ctx, cmd, Form::Fixed { by: By::Lex, reverse: false })
}

pub(super) fn zrevrangebylex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    answer(ctx, cmd, Form::Fixed { by: By::Lex, reverse: true })
}
