//! SPOP and SRANDMEMBER.

use super::reader::Reader;
use super::writer::Writer;
use crate::ctx::{Ctx, EFFECT_BYTES, EFFECTS_LIMIT_BYTES};
use crate::members::draw;
use crate::notifications::Event;
use crate::parse::{magnitude_arg, pop_count};
use crate::reply::{EFFECTS_TOO_LARGE, Outcome, SYNTAX, fail};
use command::{Command, Reply};

pub(super) fn srandmember(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let Some(count) = cmd.args.get(2) else {
        let Some(set) = Reader::open(ctx, &cmd.args[1])? else { return Ok(Reply::Null) };
        let drawn = draw(ctx, &set, 1, false)?;
        return Ok(drawn.into_iter().next().map(|(member, _)| member).into());
    };
    if cmd.args.len() > 3 {
        return fail(SYNTAX);
    }
    let count = magnitude_arg(count)?;
    let Some(set) = Reader::open(ctx, &cmd.args[1])? else { return Ok(Reply::Array(Vec::new())) };
    let drawn = draw(ctx, &set, count.unsigned_abs(), count < 0)?;
    Ok(Reply::Array(drawn.into_iter().map(|(member, _)| Reply::Bulk(member)).collect()))
}

pub(super) fn spop(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    if cmd.args.len() > 3 {
        return fail(SYNTAX);
    }
    let count = pop_count(cmd.args.get(2))?;
    let mut set = Writer::open(ctx, &cmd.args[1])?;
    let drawn = draw(ctx, &set.body, count.unwrap_or(1), false)?;
    if drawn.len() as u64 == set.body.len()? {
        set.clear();
    } else {
        let effects: usize = drawn.iter().map(|(member, _)| member.len() + EFFECT_BYTES as usize).sum();
        if effects > EFFECTS_LIMIT_BYTES && drawn.len() > 1 {
            return fail(EFFECTS_TOO_LARGE);
        }
        for (member, _) in &drawn {
            set.remove(ctx, member)?;
        }
    }
    set.commit(ctx, Event::set("spop"))?;
    let mut drawn = drawn.into_iter().map(|(member, _)| Reply::Bulk(member));
    Ok(match count {
        Some(_) => Reply::Set(drawn.collect()),
        None => drawn.next().unwrap_or(Reply::Null),
    })
}
