//! SORT: the elements of a list, a set or a sorted set, ordered by themselves or by other keys.

use super::pattern::Pattern;
use crate::ctx::Ctx;
use crate::env::Layout;
use crate::members::Members;
use crate::notifications::Event;
use crate::parse::{ReplyMeter, int_arg, is};
use crate::records::Type;
use crate::reply::{Outcome, REPLY_TOO_LARGE, SYNTAX, WRONG_TYPE, fail};
use crate::{lists, sets, zsets};
use bytes::Bytes;
use command::{Command, Reply};
use std::cmp::Ordering;

const WEIGHTS_TOO_LARGE: &str = "ERR the values that SORT would compare exceed Polder's limit of 256 MiB";

/// A parsed command.
#[derive(Default)]
struct Query<'a> {
    /// BY: the pattern for the sort keys. Without it, elements are compared directly.
    by: Option<Pattern<'a>>,
    /// Whether BY has no `*`, which skips sorting.
    unsorted: bool,
    descending: bool,
    alpha: bool,
    offset: i64,
    /// Negative: all.
    limit: Option<i64>,
    get: Vec<Pattern<'a>>,
    store: Option<&'a Bytes>,
}

impl<'a> Query<'a> {
    fn parse(ctx: &Ctx<'_>, words: &'a [Bytes], may_store: bool) -> Outcome<Query<'a>> {
        let sharded = ctx.env.layout == Layout::Sharded;
        let mut q = Query::default();
        let mut rest = words;
        while let Some((word, more)) = rest.split_first() {
            rest = match more {
                more if is(word, "asc") || is(word, "desc") => {
                    q.descending = is(word, "desc");
                    more
                }
                more if is(word, "alpha") => {
                    q.alpha = true;
                    more
                }
                [offset, limit, more @ ..] if is(word, "limit") => {
                    (q.offset, q.limit) = (int_arg(offset)?, Some(int_arg(limit)?));
                    more
                }
                [key, more @ ..] if is(word, "store") && may_store => {
                    q.store = Some(key);
                    more
                }
                [pattern, more @ ..] if is(word, "by") => {
                    q.unsorted = !pattern.contains(&b'*');
                    if sharded && !q.unsorted {
                        return fail("ERR BY option of SORT denied in cluster mode.");
                    }
                    q.by = Some(Pattern::new(pattern));
                    more
                }
                [pattern, more @ ..] if is(word, "get") => {
                    if sharded {
                        return fail("ERR GET option of SORT denied in cluster mode.");
                    }
                    q.get.push(Pattern::new(pattern));
                    more
                }
                _ => return fail(SYNTAX),
            };
        }
        Ok(q)
    }

    /// Sorts the elements.
    fn order(&self, ctx: &mut Ctx<'_>, elements: Vec<Bytes>) -> Outcome<Vec<Bytes>> {
        let mut meter = ReplyMeter::default();
        let mut keyed = Vec::with_capacity(elements.len());
        for element in elements {
            let value = match &self.by {
                Some(pattern) => pattern.value(ctx, &element)?,
                None => Some(element.clone()),
            };
            let weight = match value {
                // All weights are in memory at once, and each may be as large as a value.
                value if self.alpha && self.by.is_some() && !meter.fits(value.as_ref().map_or(0, Bytes::len)) => {
                    return fail(WEIGHTS_TOO_LARGE);
                }
                value if self.alpha => Weight::Text(value),
                value => Weight::Number(number(value.as_deref().unwrap_or_default())?),
            };
            keyed.push((weight, element));
        }
        keyed.sort_by(|a, b| {
            let order = match (&a.0, &b.0) {
                // Break ties by element, so that the result is deterministic.
                (Weight::Number(x), Weight::Number(y)) => x.total_cmp(y).then_with(|| a.1.cmp(&b.1)),
                (Weight::Text(x), Weight::Text(y)) => x.cmp(y),
                _ => Ordering::Equal,
            };
            if self.descending { order.reverse() } else { order }
        });
        Ok(keyed.into_iter().map(|(_, element)| element).collect())
    }

    /// LIMIT as the first and the last rank.
    fn ranks(&self) -> (i64, i64) {
        let first = self.offset.max(0);
        match self.limit {
            Some(0) => (1, 0),
            Some(limit @ 1..) => (first, first.saturating_add(limit - 1)),
            _ => (first, -1),
        }
    }

    /// The part of the elements that LIMIT leaves.
    fn limited(&self, mut elements: Vec<Bytes>) -> Vec<Bytes> {
        let skipped = usize::try_from(self.offset).unwrap_or(0).min(elements.len());
        let mut kept = elements.split_off(skipped);
        if let Some(Ok(limit)) = self.limit.map(usize::try_from) {
            kept.truncate(limit);
        }
        kept
    }

    /// The values to return or store for the elements.
    fn output(&self, ctx: &mut Ctx<'_>, elements: Vec<Bytes>) -> Outcome<Vec<Option<Bytes>>> {
        if self.get.is_empty() {
            return Ok(elements.into_iter().map(Some).collect());
        }
        let mut meter = ReplyMeter::default();
        let mut out = Vec::new();
        for element in &elements {
            for pattern in &self.get {
                let value = pattern.value(ctx, element)?;
                if !meter.fits(value.as_ref().map_or(0, Bytes::len)) {
                    return fail(REPLY_TOO_LARGE);
                }
                out.push(value);
            }
        }
        Ok(out)
    }
}

/// An element's sort key.
enum Weight {
    Number(f64),
    /// A missing value sorts first.
    Text(Option<Bytes>),
}

/// Parses a whole argument like C's `strtod`: leading whitespace is skipped, an empty string is zero, and NUL ends it.
fn number(word: &[u8]) -> Outcome<f64> {
    let word = word.split(|byte| *byte == 0).next().unwrap_or_default();
    let text = std::str::from_utf8(word).unwrap_or("x");
    let text = text.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
    let value = if word.is_empty() { Some(0.0) } else { crate::parse::float(text.as_bytes()) };
    // Adding zero normalizes -0.0.
    value.map_or_else(|| fail("ERR One or more scores can't be converted into double"), |n| Ok(n + 0.0))
}

/// The elements of a collection that the query selects, in its order.
fn select(ctx: &mut Ctx<'_>, key: &[u8], query: &mut Query<'_>) -> Outcome<Vec<Bytes>> {
    let name = ctx.name(key)?;
    let Some(record) = ctx.read(&name)? else { return Ok(Vec::new()) };
    if query.unsorted && record.head.kind == Type::Set && (query.store.is_some() || ctx.in_script()) {
        // A set is unordered, but stored results and scripts must be deterministic.
        (query.unsorted, query.alpha, query.by) = (false, true, None);
    }
    let all = match record.head.kind {
        Type::List if query.unsorted => return lists::page(ctx, &name, &record, query.ranks(), query.descending),
        Type::SortedSet if query.unsorted => return zsets::page(ctx, &name, &record, query.ranks(), query.descending),
        Type::List => lists::all(ctx, &name, &record)?,
        Type::Set => sets::Reader::of(&name, &record)?.all(ctx)?.into_iter().map(|(member, _)| member).collect(),
        Type::SortedSet => zsets::all(ctx, &name, &record)?.into_iter().map(|entry| entry.member).collect(),
        _ => return fail(WRONG_TYPE),
    };
    Ok(query.limited(if query.unsorted { all } else { query.order(ctx, all)? }))
}

fn run(ctx: &mut Ctx<'_>, cmd: &Command, may_store: bool) -> Outcome {
    let mut query = Query::parse(ctx, &cmd.args[2..], may_store)?;
    let output = select(ctx, &cmd.args[1], &mut query)?;
    let output = query.output(ctx, output)?;
    let Some(target) = query.store else {
        return Ok(Reply::Array(output.into_iter().map(Reply::from).collect()));
    };
    let elements = output.into_iter().map(Option::unwrap_or_default).collect();
    Ok(Reply::Integer(lists::store(ctx, target, elements, Event::list("sortstore"))?))
}

pub(super) fn sort(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    run(ctx, cmd, true)
}

pub(super) fn sort_ro(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    run(ctx, cmd, false)
}
