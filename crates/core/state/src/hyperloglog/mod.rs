//! HyperLogLogs: strings that estimate the number of distinct elements added. They use Redis' representation, so they
//! move between servers as plain values.
//!
//! PFCOUNT is a read, so it cannot cache its result as Redis does. Instead, a write stores the count in the header of any value that
//! is too long to count quickly. PFADD changes registers in place, and logs only the changed bytes of a dense value. The commands on
//! several keys decode all registers.
//!
//! Invariant: a `Sketch` has exactly `REGISTERS` registers, each below 64. Clients can write any string, so decoding
//! validates the value.

mod add;
mod count;
mod debug;
mod dense;
mod encoding;
mod hash;
mod sparse;

use crate::ctx::Ctx;
use crate::dispatch::{Row, reads, writes};
use crate::notifications::Event;
use crate::parse::distinct;
use crate::records::{Name, Record};
use crate::reply::Outcome;
use crate::strings::{self, edited};
use bytes::Bytes;
use command::{Command, Reply};
use encoding::{EMPTY, Sketch};

pub(crate) const ROWS: &[Row] =
    &[writes("pfadd", pfadd), reads("pfcount", pfcount), writes("pfmerge", pfmerge), writes("pfdebug", debug::pfdebug)];

/// A HyperLogLog that is being changed.
struct Writer {
    name: Name,
    old: Option<Record>,
    old_value: Bytes,
    sketch: Sketch,
}

impl Writer {
    /// The HyperLogLog under `user`, empty if the key is absent.
    fn open(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<Writer> {
        let (name, old, old_value) = open(ctx, user)?;
        Ok(Writer { name, old, sketch: Sketch::decode(&old_value)?, old_value })
    }

    fn commit(&self, ctx: &mut Ctx<'_>) -> Outcome<()> {
        store(ctx, &self.name, self.old.as_ref(), (&self.old_value, &self.sketch.encode()))
    }
}

/// Opens a key for writing, and returns its value: `EMPTY` if it is absent.
fn open(ctx: &mut Ctx<'_>, user: &[u8]) -> Outcome<(Name, Option<Record>, Bytes)> {
    let name = ctx.name(user)?;
    let old = ctx.open(&name)?;
    let value = old.clone().map_or(Ok(Bytes::from_static(EMPTY)), |old| strings::load(ctx, &name, old))?;
    Ok((name, old, value))
}

fn store(ctx: &mut Ctx<'_>, name: &Name, old: Option<&Record>, change: (&[u8], &[u8])) -> Outcome<()> {
    strings::put_changed(ctx, name, old, edited(old.and_then(|old| old.head.expire_ms)), change)
}

fn pfadd(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let (name, old, value) = open(ctx, &cmd.args[1])?;
    let raised = add::raised(&value, cmd.args[2..].iter().map(|element| hash::place(element)))?;
    if raised.is_none() && old.is_some() {
        return Ok(Reply::Integer(0));
    }
    store(ctx, &name, old.as_ref(), (&value, raised.as_deref().unwrap_or(&value)))?;
    ctx.notify(Event::string("pfadd"), &name)?;
    Ok(Reply::Integer(1))
}

fn pfcount(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    Ok(Reply::Integer(match &cmd.args[1..] {
        [key] => strings::read(ctx, key)?.map_or(Ok(0), |value| encoding::count(&value))?,
        keys => union(ctx, keys)?.estimate(),
    }))
}

/// The union of the sketches under `keys`; absent keys are empty. Dense if any of them is.
fn union(ctx: &mut Ctx<'_>, keys: &[Bytes]) -> Outcome<Sketch> {
    let mut union = Sketch::default();
    for key in distinct(keys) {
        if let Some(value) = strings::read(ctx, key)? {
            union.merge(&Sketch::decode(&value)?);
        }
    }
    Ok(union)
}

fn pfmerge(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let sources = union(ctx, &cmd.args[2..])?;
    let mut writer = Writer::open(ctx, &cmd.args[1])?;
    writer.sketch.merge(&sources);
    writer.commit(ctx)?;
    ctx.notify(Event::string("pfadd"), &writer.name)?;
    Ok(Reply::OK)
}
