//! GETBIT and SETBIT.

use super::{CHANGED, offset_arg, open};
use crate::ctx::Ctx;
use crate::parse::ranged;
use crate::reply::Outcome;
use crate::strings::Value;
use command::{Command, Reply};

/// Which byte holds a bit, and the mask of the bit in it.
fn place(offset: u64) -> (usize, u8) {
    ((offset / 8) as usize, 0x80 >> (offset % 8))
}

pub(super) fn getbit(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (byte, mask) = place(offset_arg(ctx.env, &cmd.args[2], None)?);
    let mut found = [0];
    Value::read(ctx, &cmd.args[1])?.unwrap_or_default().copy_to(ctx, byte, &mut found)?;
    Ok(Reply::Integer(i64::from(found[0] & mask != 0)))
}

pub(super) fn setbit(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let offset = offset_arg(ctx.env, &cmd.args[2], None)?;
    let on = ranged(&cmd.args[3], 0, 1, "ERR bit is not an integer or out of range")? == 1;
    let mut string = open(ctx, &cmd.args[1], offset)?;
    let (byte, mask) = place(offset);
    let mut was = false;
    string.edit(ctx, byte..byte + 1, |bytes| {
        was = bytes[0] & mask != 0;
        if was != on {
            bytes[0] ^= mask;
        }
    })?;
    string.commit(ctx, CHANGED)?;
    Ok(Reply::Integer(i64::from(was)))
}
