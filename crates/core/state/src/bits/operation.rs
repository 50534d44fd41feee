//! BITOP.

use crate::ctx::{Ctx, EFFECT_BYTES};
use crate::notifications::Event;
use crate::parse::{REPLY_LIMIT_BYTES, is};
use crate::reply::{Outcome, SYNTAX, fail};
use crate::strings::{self, Chunked, PAGE_BYTES, Value, edited, trimmed};
use bytes::Bytes;
use command::{Command, Reply};
use std::ops::{ControlFlow, Range};

/// The most bytes of plain operands, which are in memory together.
const HELD_BYTES_MAX: usize = REPLY_LIMIT_BYTES;
/// The most bytes of chunked operands, which are read a window at a time.
const STREAMED_BYTES_MAX: usize = 1 << 30;
const WINDOW_BYTES: usize = 32 * PAGE_BYTES;
/// A sparse operand counts as at least this part (1/n) of its length: each of its windows is looked up.
const SPARSE_COST: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
}

impl Operation {
    fn parse(word: &[u8]) -> Outcome<Operation> {
        [("and", Operation::And), ("or", Operation::Or), ("xor", Operation::Xor), ("not", Operation::Not)]
            .into_iter()
            .find(|(name, _)| is(word, name))
            .map_or_else(|| fail(SYNTAX), |(_, operation)| Ok(operation))
    }

    /// The result for a range of the operands, each as if followed by zeros. It may leave out trailing zeros.
    fn of(self, ctx: &Ctx<'_>, operands: &[Value], range: Range<usize>) -> Outcome<Vec<u8>> {
        let (mut out, mut other) = (Vec::new(), Vec::new());
        let Some((first, others)) = operands.split_first() else { return Ok(out) };
        read_into(ctx, first, &range, &mut out)?;
        for operand in others {
            read_into(ctx, operand, &range, &mut other)?;
            let len = if self == Operation::And { out.len().min(other.len()) } else { out.len().max(other.len()) };
            out.resize(len, 0);
            let pairs = out.iter_mut().zip(&other);
            match self {
                Operation::And => pairs.for_each(|(a, b)| *a &= b),
                Operation::Or => pairs.for_each(|(a, b)| *a |= b),
                Operation::Xor | Operation::Not => pairs.for_each(|(a, b)| *a ^= b),
            }
        }
        if self == Operation::Not {
            out.resize(range.len(), 0);
            out.iter_mut().for_each(|byte| *byte = !*byte);
        }
        Ok(out)
    }

    /// The pages of a result of `len` bytes that are not all zeros, with their numbers.
    fn pages(self, ctx: &Ctx<'_>, operands: &[Value], len: usize) -> Outcome<Vec<(usize, Vec<u8>)>> {
        let (mut pages, mut effects) = (Vec::new(), 0);
        for start in (0..len).step_by(WINDOW_BYTES) {
            let window = self.of(ctx, operands, start..len.min(start + WINDOW_BYTES))?;
            let numbered = (start / PAGE_BYTES..).zip(window.chunks(PAGE_BYTES).map(trimmed));
            for (number, page) in numbered.filter(|(_, page)| !page.is_empty()) {
                effects += page.len() + EFFECT_BYTES as usize;
                pages.push((number, page.to_vec()));
            }
            ctx.check_entry_size(effects)?;
        }
        Ok(pages)
    }
}

/// Replaces the contents of `out` by a range of a string, possibly without its trailing zeros.
fn read_into(ctx: &Ctx<'_>, string: &Value, range: &Range<usize>, out: &mut Vec<u8>) -> Outcome<()> {
    out.clear();
    string.each(ctx, range.clone(), &mut |at, bytes| {
        out.resize(at - range.start, 0);
        out.extend_from_slice(bytes);
        ControlFlow::Continue(())
    })
}

fn operands(ctx: &mut Ctx<'_>, keys: &[Bytes]) -> Outcome<Vec<Value>> {
    let mut operands = Vec::with_capacity(keys.len());
    let (mut held, mut streamed) = (0, 0);
    for key in keys {
        let operand = Value::read(ctx, key)?.unwrap_or_default();
        match &operand {
            Value::Plain(_) | Value::Detached(_) => held += operand.len(),
            Value::Chunked(chunked) => streamed += chunked.stored.clamp(chunked.len / SPARSE_COST, chunked.len),
        }
        if held > HELD_BYTES_MAX {
            return fail("ERR the operands of BITOP exceed Polder's limit of 256 MiB");
        }
        if streamed > STREAMED_BYTES_MAX {
            return fail("ERR the operands of BITOP exceed Polder's limit of 1 GiB");
        }
        operands.push(operand);
    }
    Ok(operands)
}

pub(super) fn bitop(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    let operation = Operation::parse(&cmd.args[1])?;
    if operation == Operation::Not && cmd.args.len() != 4 {
        return fail("ERR BITOP NOT must be called with a single source key.");
    }
    let operands = operands(ctx, &cmd.args[3..])?;
    let len = operands.iter().map(Value::len).max().unwrap_or(0);
    let name = ctx.name(&cmd.args[2])?;
    let old = ctx.open(&name)?;
    if len == 0 {
        old.map_or(Ok(()), |old| ctx.remove(&name, &old))?;
        return Ok(Reply::Integer(0));
    }
    if operands.iter().all(|operand| !matches!(operand, Value::Chunked(_))) {
        let mut result = operation.of(ctx, &operands, 0..len)?;
        result.resize(len, 0);
        strings::put(ctx, &name, old.as_ref(), edited(None), &result)?;
    } else {
        let pages = operation.pages(ctx, &operands, len)?;
        let mut result = Chunked::create(ctx, &name)?.resized(len);
        pages.into_iter().try_for_each(|(number, page)| result.add_page(ctx, number, &page))?;
        ctx.replace(&name, old.as_ref(), strings::spilled_head(None), &[&result.encode()])?;
    }
    ctx.notify(Event::string("set"), &name)?;
    Ok(Reply::Integer(len as i64))
}
