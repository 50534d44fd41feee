//! BITFIELD and BITFIELD_RO: several integers of a string read and changed in one step.

use super::integer::{Format, Overflow};
use super::{CHANGED, offset_arg, open};
use crate::ctx::Ctx;
use crate::env::Env;
use crate::parse::{int_arg, is};
use crate::reply::{Outcome, SYNTAX, fail};
use crate::strings::Value;
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::Range;

/// The operation on one integer.
#[derive(Clone, Copy, Debug)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

/// One subcommand.
#[derive(Clone, Copy, Debug)]
struct Step {
    action: Action,
    format: Format,
    offset: u64,
    overflow: Overflow,
}

impl Step {
    /// Its last bit.
    fn last(&self) -> u64 {
        self.offset + u64::from(self.format.width) - 1
    }

    fn writes(&self) -> bool {
        !matches!(self.action, Action::Get)
    }

    /// The bytes that hold its bits.
    fn bytes(&self) -> Range<usize> {
        (self.offset / 8) as usize..(self.last() / 8) as usize + 1
    }

    /// Applies the subcommand to its `bytes`, and returns the reply.
    fn run(&self, string: &mut [u8]) -> Reply {
        let Step { format, overflow, .. } = *self;
        let offset = self.offset % 8;
        let old = format.read(string, offset);
        let (wanted, before) = match self.action {
            Action::Get => return Reply::Integer(old),
            Action::Set(value) if format.signed => (i128::from(value), true),
            // For an unsigned type, a negative number wraps to a very large one.
            Action::Set(value) => (i128::from(value as u64), true),
            Action::Add(by) => (i128::from(old) + i128::from(by), false),
        };
        let Some(value) = format.fit(wanted, overflow) else { return Reply::Null };
        format.write(string, offset, value);
        Reply::Integer(if before { old } else { value })
    }
}

fn parse(env: Env, words: &[Bytes]) -> Outcome<Vec<Step>> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::default();
    let mut rest = words;
    loop {
        let (word, more) = match rest {
            [] => return Ok(steps),
            [word, how, more @ ..] if is(word, "overflow") => {
                overflow = Overflow::parse(how)?;
                rest = more;
                continue;
            }
            [word, more @ ..] => (word, more),
        };
        let (format, offset, value) = match more {
            [format, offset, more @ ..] if is(word, "get") => {
                rest = more;
                (format, offset, None)
            }
            [format, offset, value, more @ ..] if is(word, "set") || is(word, "incrby") => {
                rest = more;
                (format, offset, Some(value))
            }
            _ => return fail(SYNTAX),
        };
        let format = Format::parse(format)?;
        let offset = offset_arg(env, offset, Some(u64::from(format.width)))?;
        let action = match value {
            None => Action::Get,
            Some(value) if is(word, "set") => Action::Set(int_arg(value)?),
            Some(value) => Action::Add(int_arg(value)?),
        };
        steps.push(Step { action, format, offset, overflow });
    }
}

fn read(ctx: &mut Ctx<'_>, key: &[u8], steps: &[Step]) -> Outcome {
    let string = Value::read(ctx, key)?.unwrap_or_default();
    let read = |step: &Step| {
        let (range, mut bytes) = (step.bytes(), [0; 9]);
        string.copy_to(ctx, range.start, &mut bytes[..range.len()])?;
        Ok(step.run(&mut bytes))
    };
    steps.iter().map(read).collect::<Outcome<_>>().map(Reply::Array)
}

pub(super) fn bitfield(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let steps = parse(ctx.env, &cmd.args[2..])?;
    let Some(last) = steps.iter().filter(|s| s.writes()).map(Step::last).max() else {
        return read(ctx, &cmd.args[1], &steps);
    };
    let mut string = open(ctx, &cmd.args[1], last)?;
    let mut replies = Vec::with_capacity(steps.len());
    for step in &steps {
        string.edit(ctx, step.bytes(), |bytes| replies.push(step.run(bytes)))?;
    }
    string.commit(ctx, CHANGED)?;
    Ok(Reply::Array(replies))
}

pub(super) fn bitfield_ro(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let steps = parse(ctx.env, &cmd.args[2..])?;
    if steps.iter().any(Step::writes) {
        return fail("ERR BITFIELD_RO only supports the GET subcommand");
    }
    read(ctx, &cmd.args[1], &steps)
}
