//! BITCOUNT and BITPOS.

use super::range::{Bits, Unit};
use crate::ctx::Ctx;
use crate::parse::int_arg;
use crate::reply::{Outcome, SYNTAX, fail};
use crate::strings::Value;
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::{ControlFlow, Range};

pub(super) fn bitcount(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (start, end, unit) = range(&cmd.args[2..])?;
    let Some(string) = Value::read(ctx, &cmd.args[1])? else { return Ok(Reply::Integer(0)) };
    let inverted = start < 0 && end < 0 && start > end;
    let bits = if inverted { None } else { Bits::between(string.len(), start, end, unit) };
    let Some(bits) = bits else { return Ok(Reply::Integer(0)) };
    let mut count = 0;
    string.each(ctx, bits.bytes(), &mut |at, bytes| {
        count += ones(bits, at, bytes);
        ControlFlow::Continue(())
    })?;
    Ok(Reply::Integer(count))
}

pub(super) fn bitpos(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let bit = match int_arg(&cmd.args[2])? {
        0 => false,
        1 => true,
        _ => return fail("ERR The bit argument must be 1 or 0."),
    };
    let ends = &cmd.args[3..];
    let (start, end, unit) = range(ends)?;
    let Some(string) = Value::read(ctx, &cmd.args[1])? else { return Ok(Reply::Integer(if bit { -1 } else { 0 })) };
    let Some(bits) = Bits::between(string.len(), start, end, unit) else { return Ok(Reply::Integer(-1)) };
    let found = find(ctx, &string, bits, bit)?;
    // Without an end the string goes on with zeros.
    let open = !bit && ends.len() < 2;
    let beyond = if open { string.len() as i64 * 8 } else { -1 };
    Ok(Reply::Integer(found.unwrap_or(beyond)))
}

/// `[start [end [BYTE | BIT]]]`; the whole string by default.
fn range(words: &[Bytes]) -> Outcome<(i64, i64, Unit)> {
    if words.len() > 3 {
        return fail(SYNTAX);
    }
    let number = |at: usize, default| words.get(at).map_or(Ok(default), |word| int_arg(word));
    let (start, unit) = (number(0, 0)?, Unit::parse(words.get(2))?);
    Ok((start, number(1, -1)?, unit))
}

/// The set bits inside the range, of the bytes that begin at `at`.
fn ones(bits: Bits, at: usize, bytes: &[u8]) -> i64 {
    let masked = |byte: &u8, at| i64::from((byte & bits.mask(at)).count_ones());
    match bytes {
        [] => 0,
        [only] => masked(only, at),
        [first, middle @ .., last] => {
            let (words, rest) = middle.as_chunks();
            let words: i64 = words.iter().map(|word| i64::from(u64::from_ne_bytes(*word).count_ones())).sum();
            let rest: i64 = rest.iter().map(|byte| i64::from(byte.count_ones())).sum();
            masked(first, at) + words + rest + masked(last, at + bytes.len() - 1)
        }
    }
}

/// The first bit of the range that equals `bit`.
fn find(ctx: &Ctx<'_>, string: &Value, bits: Bits, bit: bool) -> Outcome<Option<i64>> {
    let in_byte = |at: usize, byte: u8| {
        let sought = bits.mask(at) & if bit { byte } else { !byte };
        (sought != 0).then(|| at as i64 * 8 + i64::from(sought.leading_zeros()))
    };
    // The parts leave out zeros, of which only the first byte matters.
    let in_gap = |gap: Range<usize>| if gap.is_empty() { None } else { in_byte(gap.start, 0) };
    let (mut found, mut next) = (None, bits.bytes().start);
    string.each(ctx, bits.bytes(), &mut |at, bytes| {
        found = in_gap(next..at).or_else(|| (at..).zip(bytes).find_map(|(at, byte)| in_byte(at, *byte)));
        next = at + bytes.len();
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(found.or_else(|| in_gap(next..bits.bytes().end)))
}
