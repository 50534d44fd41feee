//! Little-endian and LEB128 primitives for formats of our own: a writer that appends to a buffer and a reader that
//! never panics on hostile bytes.

use bytes::Bytes;

/// Why bytes could not be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The input ended inside a value.
    #[error("input ends inside a value")]
    Truncated,
    /// A varint longer than ten bytes, a tag nobody knows, a length above its limit.
    #[error("malformed value: {0}")]
    Malformed(&'static str),
    /// Bytes were left over after the last value.
    #[error("{0} bytes left over")]
    Trailing(usize),
}

/// Appends primitives to a byte vector.
pub trait Put {
    /// One byte.
    fn put_u8(&mut self, v: u8);
    /// Four bytes, little-endian.
    fn put_u32(&mut self, v: u32);
    /// Eight bytes, little-endian.
    fn put_u64(&mut self, v: u64);
    /// LEB128, one to ten bytes.
    fn put_varint(&mut self, v: u64);
    /// A varint length and the bytes.
    fn put_bytes(&mut self, v: &[u8]);
}

impl Put for Vec<u8> {
    #[inline]
    fn put_u8(&mut self, v: u8) {
        self.push(v);
    }
    #[inline]
    fn put_u32(&mut self, v: u32) {
        self.extend_from_slice(&v.to_le_bytes());
    }
    #[inline]
    fn put_u64(&mut self, v: u64) {
        self.extend_from_slice(&v.to_le_bytes());
    }
    #[inline]
    fn put_varint(&mut self, v: u64) {
        if v < 0x80 { self.push(v as u8) } else { put_long_varint(self, v) }
    }
    #[inline]
    fn put_bytes(&mut self, v: &[u8]) {
        self.put_varint(v.len() as u64);
        self.extend_from_slice(v);
    }
}

/// The most bytes of a varint.
const VARINT_BYTES_MAX: usize = 10;
/// The bit of each byte that says that another byte follows.
const CONTINUES: u64 = 0x8080_8080_8080_8080;

fn put_long_varint(out: &mut Vec<u8>, v: u64) {
    if v < 0x4000 { out.extend_from_slice(&[v as u8 | 0x80, (v >> 7) as u8]) } else { put_wide_varint(out, v) }
}

/// Encodes the first eight bytes at once: IDs and times have that many.
#[inline(never)]
fn put_wide_varint(out: &mut Vec<u8>, v: u64) {
    let halves = v & 0x0fff_ffff | (v & 0x00ff_ffff_f000_0000) << 4;
    let quarters = halves & 0x0000_3fff_0000_3fff | (halves & 0x0fff_c000_0fff_c000) << 2;
    let septets = quarters & 0x007f_007f_007f_007f | (quarters & 0x3f80_3f80_3f80_3f80) << 1;
    if v >> 56 == 0 {
        let unused = septets.leading_zeros() / 8;
        out.extend_from_slice(&(septets | CONTINUES >> 8 >> (8 * unused)).to_le_bytes());
        out.truncate(out.len() - unused as usize);
    } else {
        out.extend_from_slice(&(septets | CONTINUES).to_le_bytes());
        out.push((v >> 56) as u8);
        out.extend((v >> 63 == 1).then_some(1));
    }
}

/// The LEB128 number at the start of `bytes`, and its length.
///
/// # Errors
/// `Truncated` at the end, `Malformed` beyond 64 bits.
#[inline(always)]
pub fn peek_varint(bytes: &[u8]) -> Result<(u64, usize), DecodeError> {
    match *bytes {
        [first @ ..0x80, ..] => Ok((first.into(), 1)),
        [first, second @ ..0x80, ..] => Ok((u64::from(first & 0x7f) | u64::from(second) << 7, 2)),
        _ => peek_long_varint(bytes),
    }
}

/// Takes `N` LEB128 numbers off the front of `bytes`.
///
/// # Errors
/// As for [`peek_varint`].
#[inline(always)]
pub fn take_varints<const N: usize>(bytes: &mut &[u8]) -> Result<[u64; N], DecodeError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        match **bytes {
            [first @ ..0x80, ref rest @ ..] => (*number, *bytes) = (first.into(), rest),
            _ => {
                let length;
                (*number, length) = peek_varint(bytes)?;
                *bytes = &bytes[length..];
            }
        }
    }
    Ok(numbers)
}

#[inline(never)]
fn peek_long_varint(bytes: &[u8]) -> Result<(u64, usize), DecodeError> {
    let (mut v, mut first) = (0, 0);
    if let Some(word) = bytes.first_chunk().map(|word| u64::from_le_bytes(*word)) {
        let ends = !word & CONTINUES;
        let septets = word & (ends ^ ends.wrapping_sub(1));
        let quarters = septets & 0x007f_007f_007f_007f | (septets & 0x7f00_7f00_7f00_7f00) >> 1;
        let halves = quarters & 0x0000_3fff_0000_3fff | (quarters & 0x3fff_0000_3fff_0000) >> 2;
        (v, first) = (halves & 0x0fff_ffff | (halves & 0x0fff_ffff_0000_0000) >> 4, 8);
        if ends != 0 {
            return Ok((v, ends.trailing_zeros() as usize / 8 + 1));
        }
    }
    for at in first..VARINT_BYTES_MAX {
        let b = *bytes.get(at).ok_or(DecodeError::Truncated)?;
        if at == VARINT_BYTES_MAX - 1 && b & 0x7f > 1 {
            return Err(DecodeError::Malformed("varint exceeds 64 bits"));
        }
        v |= u64::from(b & 0x7f) << (7 * at);
        if b < 0x80 {
            return Ok((v, at + 1));
        }
    }
    Err(DecodeError::Malformed("varint exceeds ten bytes"))
}

/// Reads primitives from shared bytes; slices taken out share the allocation.
#[derive(Clone, Debug)]
pub struct Reader {
    bytes: Bytes,
    at: usize,
}

impl Reader {
    /// A reader over all of `bytes`.
    #[must_use]
    #[inline]
    pub fn new(bytes: Bytes) -> Reader {
        Reader { bytes, at: 0 }
    }

    /// Bytes not read yet.
    #[must_use]
    #[inline]
    pub fn remaining(&self) -> usize {
        self.bytes.len() - self.at
    }

    /// The next `n` bytes, sharing the allocation.
    ///
    /// # Errors
    /// `Truncated` when fewer are left.
    #[inline]
    pub fn take(&mut self, n: usize) -> Result<Bytes, DecodeError> {
        if n > self.remaining() {
            return Err(DecodeError::Truncated);
        }
        let out = self.bytes.slice(self.at..self.at + n);
        self.at += n;
        Ok(out)
    }

    /// One byte.
    ///
    /// # Errors
    /// `Truncated` at the end.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        let b = *self.bytes.get(self.at).ok_or(DecodeError::Truncated)?;
        self.at += 1;
        Ok(b)
    }

    /// Four bytes, little-endian.
    ///
    /// # Errors
    /// `Truncated` at the end.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Eight bytes, little-endian.
    ///
    /// # Errors
    /// `Truncated` at the end.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let array = *self.bytes[self.at..].first_chunk().ok_or(DecodeError::Truncated)?;
        self.at += N;
        Ok(array)
    }

    /// Skips `expected` if those bytes come next, and returns whether they did.
    #[inline(always)]
    pub fn skip_if(&mut self, expected: &[u8]) -> bool {
        let is_next = self.bytes[self.at..].starts_with(expected);
        self.at += if is_next { expected.len() } else { 0 };
        is_next
    }

    /// A LEB128 number.
    ///
    /// # Errors
    /// `Truncated` at the end, `Malformed` beyond 64 bits.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        match self.bytes.get(self.at) {
            Some(&b @ ..0x80) => {
                self.at += 1;
                Ok(u64::from(b))
            }
            _ => self.long_varint(),
        }
    }

    /// `N` LEB128 numbers in a row.
    ///
    /// # Errors
    /// As for [`varint`](Reader::varint).
    #[inline]
    pub fn varints<const N: usize>(&mut self) -> Result<[u64; N], DecodeError> {
        self.read_with(take_varints)
    }

    /// Reads a value by a function that takes it off the front of a slice.
    ///
    /// # Errors
    /// Those of `read`.
    #[inline(always)]
    pub fn read_with<T>(&mut self, read: impl FnOnce(&mut &[u8]) -> Result<T, DecodeError>) -> Result<T, DecodeError> {
        let mut rest = &self.bytes[self.at..];
        let value = read(&mut rest)?;
        self.at = self.bytes.len() - rest.len();
        Ok(value)
    }

    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let (v, length) = peek_varint(&self.bytes[self.at..])?;
        self.at += length;
        Ok(v)
    }

    /// A length-prefixed run of bytes.
    ///
    /// # Errors
    /// `Truncated` when the length exceeds what is left.
    #[inline]
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let n = usize::try_from(self.varint()?).map_err(|_| DecodeError::Truncated)?;
        self.take(n)
    }

    /// Succeeds only when everything was read.
    ///
    /// # Errors
    /// `Trailing` with the number of bytes left.
    #[inline]
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            n => Err(DecodeError::Trailing(n)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn varints_equal_their_bytewise_definition() {
        let patterns = [1, u64::MAX, 0x9e37_79b9_7f4a_7c15, 1 << 63, 0x8102_0408_1020_4081];
        for v in (0..64).flat_map(|shift| patterns.map(|pattern: u64| pattern >> shift)) {
            let length = (1..VARINT_BYTES_MAX).find(|length| v >> (7 * length) == 0).unwrap_or(VARINT_BYTES_MAX);
            let byte = |at: usize| (v >> (7 * at)) as u8 & 0x7f | if at + 1 < length { 0x80 } else { 0 };
            let mut out = Vec::new();
            out.put_varint(v);
            assert_eq!(out, Vec::from_iter((0..length).map(byte)), "{v:x}");
            assert_eq!(peek_varint(&out[..length - 1]), Err(DecodeError::Truncated));
            for following in [0, 0xff, 0x7f].repeat(4) {
                assert_eq!(peek_varint(&out), Ok((v, length)), "{v:x}");
                out.push(following);
            }
        }
    }

    #[test]
    fn a_row_of_varints_is_read_whole_or_not_at_all() {
        let (numbers, mut out) = ([0, 300, u64::MAX, 1 << 40], Vec::new());
        numbers.iter().for_each(|number| out.put_varint(*number));
        for length in 0..out.len() {
            assert_eq!(Reader::new(Bytes::copy_from_slice(&out[..length])).varints::<4>(), Err(DecodeError::Truncated));
        }
        out.put_u8(7);
        let mut reader = Reader::new(out.into());
        assert_eq!((reader.varints(), reader.u8()), (Ok(numbers), Ok(7)));
    }

    #[test]
    fn primitives_round_trip() {
        let mut out = Vec::new();
        out.put_u8(7);
        out.put_u32(0xdead_beef);
        out.put_u64(u64::MAX - 1);
        for v in [0, 127, 128, 300, u64::MAX] {
            out.put_varint(v);
        }
        out.put_bytes(b"hello");
        let mut r = Reader::new(Bytes::from(out));
        assert_eq!(r.u8(), Ok(7));
        assert_eq!(r.u32(), Ok(0xdead_beef));
        assert_eq!(r.u64(), Ok(u64::MAX - 1));
        for v in [0, 127, 128, 300, u64::MAX] {
            assert_eq!(r.varint(), Ok(v));
        }
        assert_eq!(r.bytes().unwrap(), "hello");
        assert_eq!(r.finish(), Ok(()));
    }

    #[test]
    fn hostile_bytes_are_errors() {
        let read = |b: &'static [u8]| Reader::new(Bytes::from_static(b));
        assert_eq!(read(b"").u8(), Err(DecodeError::Truncated));
        assert_eq!(read(&[0xff; 11]).varint(), Err(DecodeError::Malformed("varint exceeds 64 bits")));
        assert_eq!(read(&[5, 1]).bytes(), Err(DecodeError::Truncated));
        assert_eq!(read(&[1]).finish(), Err(DecodeError::Trailing(1)));
    }
}
