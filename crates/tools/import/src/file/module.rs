//! Skips the values and auxiliary data of modules, which cannot be imported.

use super::Damage;
use super::input::{Input, ReadResult};
use super::raw::Raw;
use std::io::Read;

/// The characters of a module type's name, six bits each.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The opcodes within a module's data.
const END: u64 = 0;
const SIGNED: u64 = 1;
const UNSIGNED: u64 = 2;
const FLOAT: u64 = 3;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;

/// The type's name out of its number: nine letters above ten bits of version.
fn name(number: u64) -> String {
    (0..9).rev().map(|at| char::from(LETTERS[(number >> (10 + 6 * at)) as usize & 63])).collect()
}

/// Skips a module's type ID and data. Returns the type's name.
pub(super) fn pass<R: Read>(input: &mut Input<R>) -> ReadResult<String> {
    let number = Raw::default().count(input)?;
    pass_data(input).map(|()| name(number))
}

/// Skips a module's data, up to its end mark.
pub(super) fn pass_data<R: Read>(input: &mut Input<R>) -> ReadResult<()> {
    let mut raw = Raw::default();
    loop {
        raw.bytes.clear();
        match raw.count(input)? {
            END => return Ok(()),
            SIGNED | UNSIGNED => drop(raw.count(input)?),
            FLOAT => input.copy(4, None)?,
            DOUBLE => input.copy(8, None)?,
            STRING => raw.string(input)?,
            _ => return Err(input.damaged(Damage::Module)),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_in_numbers() {
        // "ReJSON-RL", version 3.
        let number = b"ReJSON-RL"
            .iter()
            .fold(0, |n, letter| n << 6 | super::LETTERS.iter().position(|l| l == letter).expect("a letter") as u64);
        assert_eq!(super::name(number << 10 | 3), "ReJSON-RL");
    }
}
