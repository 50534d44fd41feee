//! Conditions on a string's value, and the commands built on them: DELEX, DELIFEQ and DIGEST.

use super::{load, read};
use crate::ctx::Ctx;
use crate::parse::is;
use crate::records::Type;
use crate::reply::{Outcome, fail, wrong_arity};
use command::{Command, Reply};
use xxhash_rust::xxh3::xxh3_64;

/// Hexadecimal digits in a digest.
const DIGEST_DIGITS: usize = 16;

/// How a value is compared with an operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Comparison {
    /// The operand is the value's digest.
    by_digest: bool,
    /// The condition holds when the two differ.
    negated: bool,
}

impl Comparison {
    const EQUAL: Comparison = Comparison { by_digest: false, negated: false };

    /// The comparison that an option names.
    pub(super) fn named(word: &[u8]) -> Option<Comparison> {
        let options = [("ifeq", false, false), ("ifne", false, true), ("ifdeq", true, false), ("ifdne", true, true)];
        let found = options.into_iter().find(|(name, ..)| is(word, name));
        found.map(|(_, by_digest, negated)| Comparison { by_digest, negated })
    }

    /// Whether the condition holds. A missing value differs from every operand.
    pub(super) fn holds(self, value: Option<&[u8]>, operand: &[u8]) -> Outcome<bool> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.by_digest => value == operand,
            Some(_) if operand.len() != DIGEST_DIGITS => return fail("ERR must be exactly 16 hexadecimal characters"),
            Some(value) => is(operand, &digest_of(value)),
        };
        Ok(is_equal != self.negated)
    }
}

fn digest_of(value: &[u8]) -> String {
    format!("{:0DIGEST_DIGITS$x}", xxh3_64(value))
}

pub(super) fn digest(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(read(ctx, &cmd.args[1])?.map_or(Reply::Null, |value| Reply::Bulk(digest_of(&value).into())))
}

pub(super) fn delex(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if !matches!(cmd.args.len(), 2 | 4) {
        return wrong_arity("delex");
    }
    let name = ctx.name(&cmd.args[1])?;
    let Some(old) = ctx.open(&name)? else { return Ok(Reply::Integer(0)) };
    if let [option, operand] = &cmd.args[2..] {
        if old.head.kind != Type::String {
            return fail("ERR Key should be of string type if conditions are specified");
        }
        let Some(comparison) = Comparison::named(option) else {
            return fail("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
        };
        if !comparison.holds(Some(&load(ctx, &name, old.clone())?), operand)? {
            return Ok(Reply::Integer(0));
        }
    }
    ctx.remove(&name, &old)?;
    Ok(Reply::Integer(1))
}

pub(super) fn delifeq(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let name = ctx.name(&cmd.args[1])?;
    let Some(old) = ctx.open(&name)? else { return Ok(Reply::Integer(0)) };
    let holds = Comparison::EQUAL.holds(Some(&load(ctx, &name, old.clone())?), &cmd.args[2])?;
    if holds {
        ctx.remove(&name, &old)?;
    }
    Ok(Reply::Integer(holds.into()))
}
