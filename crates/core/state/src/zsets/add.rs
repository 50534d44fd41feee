//! ZADD and ZINCRBY.

use super::writer::Writer;
use crate::ctx::Ctx;
use crate::members::check_member;
use crate::notifications::Event;
use crate::parse::{float_arg, is};
use crate::reply::{Outcome, SYNTAX, fail};
use bytes::Bytes;
use command::{Command, Reply};

/// The options of ZADD.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Options {
    /// NX: do not update existing members.
    pub(crate) absent: bool,
    /// XX: do not add members.
    pub(crate) present: bool,
    /// GT: raise scores only.
    greater: bool,
    /// LT: lower scores only.
    less: bool,
    /// CH: count changed members as well.
    pub(crate) changed: bool,
    /// INCR: add to the score.
    increment: bool,
}

impl Options {
    /// Parses the leading options. Also returns how many arguments they take.
    fn parse(words: &[Bytes]) -> (Options, usize) {
        let mut o = Options::default();
        let mut count = 0;
        for word in words {
            let flag = match () {
                () if is(word, "nx") => &mut o.absent,
                () if is(word, "xx") => &mut o.present,
                () if is(word, "gt") => &mut o.greater,
                () if is(word, "lt") => &mut o.less,
                () if is(word, "ch") => &mut o.changed,
                () if is(word, "incr") => &mut o.increment,
                () => break,
            };
            *flag = true;
            count += 1;
        }
        (o, count)
    }

    fn check(self, pairs: usize) -> Outcome<()> {
        if self.absent && self.present {
            return fail("ERR XX and NX options at the same time are not compatible");
        }
        if self.absent && (self.greater || self.less) || self.greater && self.less {
            return fail("ERR GT, LT, and/or NX options at the same time are not compatible");
        }
        if self.increment && pairs > 1 {
            return fail("ERR INCR option supports a single increment-element pair");
        }
        Ok(())
    }

    /// Whether a member with the score `old`, if it exists, may get `score`.
    fn allow(self, old: Option<f64>, score: f64) -> bool {
        match old {
            None => !self.present,
            Some(old) => !(self.absent || self.greater && score <= old || self.less && score >= old),
        }
    }
}

const RESULT_NAN: &str = "ERR resulting score is not a number (NaN)";

/// Adds members with their scores, and returns the reply.
pub(crate) fn add(ctx: &mut Ctx<'_>, key: &[u8], options: Options, pairs: Vec<(f64, Bytes)>) -> Outcome {
    // Validate before the first write, so that a failed command has no effects.
    pairs.iter().try_for_each(|(_, member)| check_member(ctx.env, "sorted set member", member))?;
    let mut set = Writer::open(ctx, key)?;
    let (mut added, mut updated) = (0, 0);
    let mut result = None;
    for (score, member) in &pairs {
        let score = *score;
        let old = set.body.score(ctx, member)?;
        let sum =
            options.increment.then(|| crate::sites::incremented_score(ctx, key, member, old, score)).transpose()?;
        let score = sum.map_or(score, |(score, _)| score);
        // A skipped member cannot cause the NaN error.
        if !options.allow(old, score) {
            continue;
        }
        if score.is_nan() {
            return fail(RESULT_NAN);
        }
        set.set(ctx, member, score, old)?;
        sum.into_iter().for_each(|(_, amount)| ctx.journal.incremented(amount));
        added += i64::from(old.is_none());
        updated += i64::from(old.is_some_and(|old| old != score));
        result = Some(score);
    }
    set.commit(ctx, Event::sorted_set(if options.increment { "zincr" } else { "zadd" }))?;
    Ok(match options {
        Options { increment: true, .. } => result.map_or(Reply::Null, Reply::Double),
        Options { changed: true, .. } => Reply::Integer(added + updated),
        _ => Reply::Integer(added),
    })
}

/// Redis also accepts ZADD's options before the increment of ZINCRBY, so both share this parser.
fn parse_and_add(ctx: &mut Ctx<'_>, cmd: &Command, increment: bool) -> Outcome {
    let (mut options, words) = Options::parse(&cmd.args[2..]);
    options.increment |= increment;
    let pairs = &cmd.args[2 + words..];
    if pairs.is_empty() || pairs.len() % 2 == 1 {
        return fail(SYNTAX);
    }
    options.check(pairs.len() / 2)?;
    let pairs = pairs.as_chunks().0.iter().map(|[score, member]| Ok((float_arg(score)?, member.clone())));
    let pairs = pairs.collect::<Outcome<Vec<_>>>()?;
    add(ctx, &cmd.args[1], options, pairs)
}

pub(super) fn zadd(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    parse_and_add(ctx, cmd, false)
}

pub(super) fn zincrby(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    parse_and_add(ctx, cmd, true)
}
