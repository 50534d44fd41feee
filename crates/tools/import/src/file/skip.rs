//! Records that cannot be imported, but whose end can be found.

use super::input::{Input, ReadResult};
use super::raw::Raw;
use super::{Damage, module};
use std::io::Read;

/// How an element of an array is stored.
const ARRAY_STRING: u64 = 0;
const ARRAY_INTEGER: u64 = 1;
const ARRAY_FLOAT: u64 = 2;
const ARRAY_SHORT_STRING: u64 = 3;

/// An array of Redis 8.8: `count | whether a cursor follows | cursor | elements: index, tag, value`.
pub(super) fn array<R: Read>(input: &mut Input<R>) -> ReadResult<()> {
    let mut raw = Raw::default();
    let count = raw.count(input)?;
    if raw.count(input)? != 0 {
        raw.count(input)?;
    }
    for _ in 0..count {
        raw.bytes.clear();
        raw.count(input)?;
        match raw.count(input)? {
            ARRAY_STRING | ARRAY_SHORT_STRING => raw.string(input)?,
            ARRAY_INTEGER | ARRAY_FLOAT => input.copy(8, None)?,
            _ => return Err(input.damaged(Damage::Array)),
        }
    }
    Ok(())
}

/// What modules of Redis 8.6 attach to the next key: `count | classes: four bytes, the module's data`.
pub(super) fn key_metadata<R: Read>(input: &mut Input<R>) -> ReadResult<()> {
    for _ in 0..Raw::default().count(input)? {
        input.copy(4, None)?;
        module::pass_data(input)?;
    }
    Ok(())
}

/// An unfinished slot migration into a node of Valkey 9: `name | count | ranges: first slot, last slot`.
pub(super) fn slot_import<R: Read>(input: &mut Input<R>) -> ReadResult<()> {
    let mut raw = Raw::default();
    raw.string(input)?;
    for _ in 0..raw.count(input)? {
        raw.bytes.clear();
        raw.count(input)?;
        raw.count(input)?;
    }
    Ok(())
}
