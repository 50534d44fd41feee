//! Ranges of a string in bytes or bits, as BITCOUNT and BITPOS read them.

use crate::parse::is;
use crate::reply::{Outcome, SYNTAX, fail};
use std::ops::Range;

/// The unit of a range's bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unit {
    Byte,
    Bit,
}

impl Unit {
    /// Parses the argument after the bounds. The default is bytes.
    pub(super) fn parse(word: Option<&bytes::Bytes>) -> Outcome<Unit> {
        match word {
            None => Ok(Unit::Byte),
            Some(word) if is(word, "byte") => Ok(Unit::Byte),
            Some(word) if is(word, "bit") => Ok(Unit::Bit),
            Some(_) => fail(SYNTAX),
        }
    }
}

/// Bits `first` to `last`, both included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Bits {
    first: u64,
    last: u64,
}

impl Bits {
    /// The bits of a string of `len` bytes from `start` to `end`, counted from its end when negative; `None` for none.
    pub(super) fn between(len: usize, start: i64, end: i64, unit: Unit) -> Option<Bits> {
        let width = if unit == Unit::Byte { 8 } else { 1 };
        let total = (len as i64).saturating_mul(8 / width);
        let place = |n: i64| if n < 0 { n.saturating_add(total).max(0) } else { n };
        let (from, to) = (place(start), place(end).min(total - 1));
        (from <= to)
            .then(|| Bits { first: (from * width).unsigned_abs(), last: (to * width + width - 1).unsigned_abs() })
    }

    /// The offsets of the bytes that hold the range.
    pub(super) fn bytes(&self) -> Range<usize> {
        (self.first / 8) as usize..(self.last / 8) as usize + 1
    }

    /// The bits of the byte at an offset that lie inside the range.
    pub(super) fn mask(&self, at: usize) -> u8 {
        let head = if at as u64 == self.first / 8 { 0xff >> (self.first % 8) } else { 0xff };
        let tail = if at as u64 == self.last / 8 { 0xff << (7 - self.last % 8) } else { 0xff };
        head & tail
    }
}

#[cfg(test)]
mod tests {
    use super::{Bits, Unit};

    #[test]
    fn ranges_are_clamped_as_redis_does() {
        let check = |len, start, end, unit, expected: Option<(u64, u64)>| {
            let found = Bits::between(len, start, end, unit).map(|b| (b.first, b.last));
            assert_eq!(found, expected, "{len} {start} {end} {unit:?}");
        };
        check(4, 0, -1, Unit::Byte, Some((0, 31)));
        check(4, -1, -1, Unit::Byte, Some((24, 31)));
        check(4, -1, -1, Unit::Bit, Some((31, 31)));
        check(4, 5, 30, Unit::Bit, Some((5, 30)));
        check(4, 2, 1, Unit::Byte, None);
        check(4, -100, 0, Unit::Byte, Some((0, 7)));
        check(4, 0, i64::MAX, Unit::Bit, Some((0, 31)));
        check(4, i64::MIN, i64::MIN, Unit::Byte, Some((0, 7)));
        check(0, 0, -1, Unit::Byte, None);
        let bits = Bits { first: 5, last: 17 };
        let masks: Vec<_> = bits.bytes().map(|at| (at, bits.mask(at))).collect();
        assert_eq!(masks, [(0, 0b111), (1, 0xff), (2, 0b1100_0000)]);
    }
}
