//! Commands on bits, as lists of truth values.

use super::{Answer, Model, SYNTAX, Value, Words, count, integer, is};
use bytes::Bytes;
use command::Reply;

fn of_bytes(bytes: &[u8]) -> Vec<bool> {
    bytes.iter().flat_map(|byte| (0..8).rev().map(move |i| byte >> i & 1 == 1)).collect()
}

pub(super) fn to_bytes(bits: &[bool]) -> Bytes {
    bits.chunks(8).map(|eight| eight.iter().enumerate().map(|(i, bit)| u8::from(*bit) << (7 - i)).sum()).collect()
}

/// The bits that a range of bytes or bits names, with their positions.
fn range(bits: &[bool], ends: Words<'_>) -> Result<Vec<(usize, bool)>, Option<Reply>> {
    let width = if ends.get(2).is_some_and(|unit| is(unit, "bit")) { 1 } else { 8 };
    let units = (bits.len() / width) as i64;
    let place = |word: Option<&Bytes>, default| {
        let n = word.map_or(Ok(default), |w| integer(w));
        n.map(|n| if n < 0 { (n + units).max(0) } else { n })
    };
    let inside = place(ends.first(), 0)?..=place(ends.get(1), -1)?;
    let all = bits.iter().copied().enumerate();
    Ok(all.filter(|(at, _)| inside.contains(&((at / width) as i64))).collect())
}

impl Model {
    pub(super) fn on_bits(&mut self, name: &str, a: Words<'_>) -> Answer {
        match (name, a) {
            ("getbit", [key, at]) => {
                let at = integer(at)? as usize;
                Ok(count(usize::from(self.bits(key)?.get(at) == Some(&true))))
            }
            ("setbit", [key, at, bit]) => {
                let (at, mut bits) = (integer(at)? as usize, self.bits(key)?);
                bits.resize(bits.len().max((at / 8 + 1) * 8), false);
                let old = std::mem::replace(&mut bits[at], bit == "1");
                self.change(key, Value::Text(to_bytes(&bits)));
                Ok(count(usize::from(old)))
            }
            ("bitcount", [key, ends @ ..]) => {
                let bits = self.bits(key)?;
                let ends_at = ends.iter().take(2).map(|w| integer(w)).collect::<Result<Vec<_>, _>>()?;
                // Two negative ends in the wrong order are empty even where both are clamped to the first bit.
                if matches!(ends_at[..], [from, to] if from < 0 && to < 0 && from > to) {
                    return Ok(count(0));
                }
                Ok(count(range(&bits, ends)?.iter().filter(|(_, bit)| *bit).count()))
            }
            ("bitpos", [key, bit, ends @ ..]) => {
                let (sought, bits) = (bit == "1", self.bits(key)?);
                if !self.exists(key) {
                    return Ok(Reply::Integer(-i64::from(sought)));
                }
                let inside = range(&bits, ends)?;
                Ok(match inside.iter().find(|(_, bit)| *bit == sought) {
                    Some((place, _)) => count(*place),
                    // A string without an end of its own is followed by zeros.
                    None if !sought && ends.len() < 2 && !inside.is_empty() => count(bits.len()),
                    None => Reply::Integer(-1),
                })
            }
            ("bitop", [how, to, from @ ..]) => self.bitop(how, to, from),
            _ => Err(None),
        }
    }

    pub(super) fn bits(&mut self, key: &[u8]) -> Result<Vec<bool>, Option<Reply>> {
        Ok(of_bytes(&self.text(key)?.unwrap_or_default()))
    }

    fn bitop(&mut self, how: &[u8], to: &Bytes, from: Words<'_>) -> Answer {
        let operands: Vec<Vec<bool>> = from.iter().map(|k| self.bits(k)).collect::<Result<_, _>>()?;
        let len = operands.iter().map(Vec::len).max().ok_or(Some(SYNTAX))?;
        let combined = |i: usize| {
            let mut bits = operands.iter().map(|bits| bits.get(i) == Some(&true));
            match () {
                () if is(how, "and") => bits.all(|bit| bit),
                () if is(how, "or") => bits.any(|bit| bit),
                () if is(how, "xor") => bits.filter(|bit| *bit).count() % 2 == 1,
                () => !bits.any(|bit| bit),
            }
        };
        let result: Vec<bool> = (0..len).map(combined).collect();
        self.delete(to);
        if len > 0 {
            self.put(to, Value::Text(to_bytes(&result)), None);
        }
        Ok(count(len / 8))
    }
}
