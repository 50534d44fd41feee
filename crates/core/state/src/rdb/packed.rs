//! Redis' packed encodings of small collections: zipmaps (to 2.4), ziplists (to 6.2), listpacks (from 7.0) and intsets.
//! A small block may hold millions of elements, each many times larger in memory, so `max` limits their number.

use super::Malformed;
use super::listpack::back_length_bytes;
use super::reader::Read;
use bytes::Bytes;
use command::export::BackLengths;

/// A signed number of 1 to 8 bytes, little-endian.
pub(super) fn integer(bytes: &[u8]) -> i64 {
    let unused = 64 - 8 * bytes.len() as u32;
    let value = bytes.iter().rev().fold(0, |n, byte| n << 8 | u64::from(*byte));
    (value << unused) as i64 >> unused
}

fn unsigned(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |n, byte| n << 8 | usize::from(*byte))
}

/// A block that is being read.
struct Block<'a> {
    body: &'a Bytes,
    at: usize,
    elements: Vec<Bytes>,
    max: usize,
}

impl<'a> Block<'a> {
    fn new(body: &'a Bytes, max: usize) -> Block<'a> {
        Block { body, at: 0, elements: Vec::new(), max }
    }

    fn take(&mut self, len: usize) -> Read<Bytes> {
        let end = self.at.checked_add(len).filter(|end| *end <= self.body.len()).ok_or(Malformed::Value)?;
        Ok(self.body.slice(std::mem::replace(&mut self.at, end)..end))
    }

    fn byte(&mut self) -> Read<u8> {
        Ok(self.take(1)?[0])
    }

    fn zipmap_length(&mut self, first: u8) -> Read<usize> {
        match first {
            0..=253 => Ok(usize::from(first)),
            254 => Ok(unsigned(&self.take(4)?)),
            255 => Err(Malformed::Value),
        }
    }

    fn integer(&mut self, bytes: usize) -> Read<Bytes> {
        Ok(integer(&self.take(bytes)?).to_string().into())
    }

    fn push(&mut self, element: Bytes) -> Read<()> {
        if self.elements.len() == self.max {
            return Err(Malformed::TooLarge);
        }
        self.elements.push(element);
        Ok(())
    }

    /// The elements, if the block ends here and has its declared size.
    fn finish(self, size: usize) -> Read<Vec<Bytes>> {
        if size == self.body.len() && self.at == size { Ok(self.elements) } else { Err(Malformed::Value) }
    }
}

/// `bytes u32 | count u16 | entries | ff`
pub(super) fn listpack(body: &Bytes, max: usize) -> Read<Vec<Bytes>> {
    let mut block = Block::new(body, max);
    let size = unsigned(&block.take(4)?);
    block.take(2)?;
    loop {
        let start = block.at;
        let first = block.byte()?;
        let entry = match first {
            0xff => return block.finish(size),
            0x00..=0x7f => Bytes::from(first.to_string()),
            0x80..=0xbf => block.take(usize::from(first & 0x3f))?,
            0xc0..=0xdf => {
                let bits = i64::from(first & 0x1f) << 8 | i64::from(block.byte()?);
                Bytes::from((bits << 51 >> 51).to_string())
            }
            0xe0..=0xef => {
                let len = usize::from(first & 0x0f) << 8 | usize::from(block.byte()?);
                block.take(len)?
            }
            0xf0 => {
                let len = unsigned(&block.take(4)?);
                block.take(len)?
            }
            0xf1..=0xf3 => block.integer(usize::from(first - 0xf1) + 2)?,
            0xf4 => block.integer(8)?,
            _ => return Err(Malformed::Value),
        };
        // Each entry ends with its length, for backward traversal.
        let back_lengths = if body.get(block.at) == Some(&0) { BackLengths::Padded } else { BackLengths::Minimal };
        block.take(back_length_bytes(block.at - start, back_lengths))?;
        block.push(entry)?;
    }
}

/// `bytes u32 | offset of the last entry u32 | count u16 | entries | ff`
pub(super) fn ziplist(body: &Bytes, max: usize) -> Read<Vec<Bytes>> {
    let mut block = Block::new(body, max);
    let size = unsigned(&block.take(4)?);
    block.take(6)?;
    loop {
        // The length of the entry before.
        match block.byte()? {
            0xff => return block.finish(size),
            0xfe => drop(block.take(4)?),
            _ => {}
        }
        let first = block.byte()?;
        let entry = match first {
            0x00..=0x3f => block.take(usize::from(first))?,
            0x40..=0x7f => {
                let len = usize::from(first & 0x3f) << 8 | usize::from(block.byte()?);
                block.take(len)?
            }
            0x80 => {
                let len = block.take(4)?.iter().fold(0, |n, byte| n << 8 | usize::from(*byte));
                block.take(len)?
            }
            0xc0 => block.integer(2)?,
            0xd0 => block.integer(4)?,
            0xe0 => block.integer(8)?,
            0xf0 => block.integer(3)?,
            0xfe => block.integer(1)?,
            0xf1..=0xfd => Bytes::from((first - 0xf1).to_string()),
            _ => return Err(Malformed::Value),
        };
        block.push(entry)?;
    }
}

/// `bytes of a number u32 | count u32 | numbers`
pub(super) fn intset(body: &Bytes, max: usize) -> Read<Vec<Bytes>> {
    let mut block = Block::new(body, max);
    let (width, count) = (unsigned(&block.take(4)?), unsigned(&block.take(4)?));
    let sound = matches!(width, 2 | 4 | 8) && width.checked_mul(count) == Some(body.len() - block.at);
    if !sound {
        return Err(Malformed::Value);
    }
    for _ in 0..count {
        let number = block.integer(width)?;
        block.push(number)?;
    }
    block.finish(body.len())
}

/// `fields u8 | entries | ff`, where an entry is `field length | field | value length | padding length | value | padding`.
pub(super) fn zipmap(body: &Bytes, max: usize) -> Read<Vec<Bytes>> {
    let mut block = Block::new(body, max);
    block.take(1)?;
    loop {
        let field = match block.byte()? {
            0xff => return block.finish(body.len()),
            first => block.zipmap_length(first)?,
        };
        let field = block.take(field)?;
        block.push(field)?;
        let first = block.byte()?;
        let value = block.zipmap_length(first)?;
        let unused = usize::from(block.byte()?);
        let value = block.take(value)?;
        block.push(value)?;
        block.take(unused)?;
    }
}
