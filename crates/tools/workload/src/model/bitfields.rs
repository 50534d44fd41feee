//! BITFIELD: integers among bits, computed with room to spare and then made to fit.

use super::bits::to_bytes;
use super::{Answer, Model, SYNTAX, Value, Words, integer, is};
use command::Reply;
use std::ops::Range;

/// Where an integer lies, its highest bit first, and whether that one is a sign.
struct Integer {
    bits: Range<usize>,
    signed: bool,
}

impl Integer {
    /// The one of a type such as `u8` at an offset in bits, or behind `#` in integers of that type.
    fn at(kind: &[u8], offset: &[u8]) -> Result<Integer, Option<Reply>> {
        let (sign, width) = kind.split_first().ok_or(Some(SYNTAX))?;
        let width = integer(width)? as usize;
        let first = match offset.strip_prefix(b"#") {
            Some(n) => integer(n)? as usize * width,
            None => integer(offset)? as usize,
        };
        Ok(Integer { bits: first..first + width, signed: *sign == b'i' })
    }

    /// The numbers that it can hold.
    fn numbers(&self) -> Range<i128> {
        let many = 1 << self.bits.len();
        if self.signed { -many / 2..many / 2 } else { 0..many }
    }

    /// The number that it can hold and that has the same low bits as `n`.
    fn wrapped(&self, n: i128) -> i128 {
        let Range { start, end } = self.numbers();
        start + (n - start).rem_euclid(end - start)
    }

    fn read(&self, bits: &[bool]) -> i128 {
        self.wrapped(self.bits.clone().fold(0, |n, at| 2 * n + i128::from(bits.get(at) == Some(&true))))
    }

    /// Writes what `overflow` makes of `n`, if anything, and returns that. The string grows either way.
    fn write(&self, bits: &mut Vec<bool>, n: i128, overflow: &[u8]) -> Option<i128> {
        bits.resize(bits.len().max(self.bits.end.next_multiple_of(8)), false);
        let numbers = self.numbers();
        let n = match () {
            () if numbers.contains(&n) => n,
            () if is(overflow, "wrap") => self.wrapped(n),
            () if is(overflow, "sat") => n.clamp(numbers.start, numbers.end - 1),
            () => return None,
        };
        for (shift, at) in self.bits.clone().rev().enumerate() {
            bits[at] = n >> shift & 1 == 1;
        }
        Some(n)
    }
}

impl Model {
    pub(super) fn on_bitfields(&mut self, name: &str, a: Words<'_>) -> Answer {
        let ("bitfield" | "bitfield_ro", [key, steps @ ..]) = (name, a) else { return Err(None) };
        let mut bits = self.bits(key)?;
        let (mut steps, mut overflow, mut answers) = (steps, &b"wrap"[..], Vec::new());
        while !steps.is_empty() {
            steps = match steps {
                [step, how, rest @ ..] if is(step, "overflow") => {
                    overflow = how;
                    rest
                }
                [step, kind, offset, rest @ ..] if is(step, "get") => {
                    answers.push(Some(Integer::at(kind, offset)?.read(&bits)));
                    rest
                }
                [step, kind, offset, n, rest @ ..] => {
                    let (field, n) = (Integer::at(kind, offset)?, i128::from(integer(n)?));
                    let old = field.read(&bits);
                    answers.push(match is(step, "set") {
                        true => field.write(&mut bits, n, overflow).map(|_| old),
                        false => field.write(&mut bits, old + n, overflow),
                    });
                    self.change(key, Value::Text(to_bytes(&bits)));
                    rest
                }
                _ => return Err(Some(SYNTAX)),
            };
        }
        Ok(Reply::Array(answers.into_iter().map(|n| n.map_or(Reply::Null, |n| Reply::Integer(n as i64))).collect()))
    }
}
