//! Bitmaps, stored as strings. Bit 0 is the highest bit of the first byte, and bits past the end are zero.

mod count;
mod field;
mod integer;
mod operation;
mod range;
mod single;

use crate::ctx::Ctx;
use crate::dispatch::{Row, reads, writes};
use crate::env::Env;
use crate::notifications::Event;
use crate::parse::integer as number;
use crate::reply::{Outcome, fail};
use crate::strings::{Editor, max_len};

pub(crate) const ROWS: &[Row] = &[
    reads("getbit", single::getbit),
    writes("setbit", single::setbit),
    reads("bitcount", count::bitcount),
    reads("bitpos", count::bitpos),
    writes("bitop", operation::bitop),
    writes("bitfield", field::bitfield),
    reads("bitfield_ro", field::bitfield_ro),
];

const CHANGED: Event = Event::string("setbit");

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// A bit offset inside the longest string; `#N` means N times `width` where that is given.
fn offset_arg(env: Env, word: &[u8], width: Option<u64>) -> Outcome<u64> {
    let (word, unit) = match (word, width) {
        ([b'#', rest @ ..], Some(width)) => (rest, width),
        _ => (word, 1),
    };
    let offset = number(word).and_then(|n| u64::try_from(n).ok()).and_then(|n| n.checked_mul(unit));
    match offset {
        Some(offset) if offset / 8 < max_len(env) as u64 => Ok(offset),
        _ => fail(BAD_OFFSET),
    }
}

/// Opens the string under `user`, padded to hold the bit `last`.
fn open(ctx: &mut Ctx<'_>, user: &[u8], last: u64) -> Outcome<Editor> {
    if last / 8 >= max_len(ctx.env) as u64 {
        return fail(BAD_OFFSET);
    }
    Editor::open(ctx, user, (last / 8) as usize + 1)
}
