//! Writing listpacks: `bytes u32 | count u16 | entries | ff`, numbers little-endian. Each entry ends with its length,
//! for backward traversal.

use command::export::BackLengths;

/// The lengths of the strings whose entries have a length that [`BackLengths`] applies to. A third one exceeds every limit.
pub(crate) const AMBIGUOUS_STRING_BYTES: [usize; 2] = [(1 << 14) - 6, (1 << 21) - 6];

/// The bytes that the length of an entry of `len` bytes takes.
pub(super) fn back_length_bytes(len: usize, back_lengths: BackLengths) -> usize {
    match len + usize::from(back_lengths == BackLengths::Padded && len > 127) {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        0x20_0000..0x1000_0000 => 4,
        _ => 5,
    }
}

/// A listpack that is being written.
pub(super) struct Listpack {
    body: Vec<u8>,
    count: usize,
    back_lengths: BackLengths,
}

/// Size of the total-bytes and count fields.
const HEADER_BYTES: usize = 6;

impl Listpack {
    pub(super) fn new(back_lengths: BackLengths) -> Listpack {
        Listpack { body: vec![0; HEADER_BYTES], count: 0, back_lengths }
    }

    pub(super) fn integer(&mut self, n: i64) {
        let start = self.body.len();
        match n {
            0..=127 => self.body.push(n as u8),
            -4096..=4095 => self.body.extend([0xc0 | (n >> 8) as u8 & 0x1f, n as u8]),
            _ => {
                // As many bytes as it takes, with its sign.
                let width = [2, 3, 4, 8].into_iter().find(|bytes| n << (64 - 8 * bytes) >> (64 - 8 * bytes) == n);
                let width = width.unwrap_or(8);
                self.body.push(if width == 8 { 0xf4 } else { 0xef + width as u8 });
                self.body.extend_from_slice(&n.to_le_bytes()[..width]);
            }
        }
        self.end(start);
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        let start = self.body.len();
        match bytes.len() {
            len @ 0..=63 => self.body.push(0x80 | len as u8),
            len @ 64..=4095 => self.body.extend([0xe0 | (len >> 8) as u8, len as u8]),
            len => {
                self.body.push(0xf0);
                self.body.extend_from_slice(&(len as u32).to_le_bytes());
            }
        }
        self.body.extend_from_slice(bytes);
        self.end(start);
    }

    /// Appends the back length of the entry at `start`: seven bits per byte, highest first, with the top bit set in all
    /// but the first byte.
    fn end(&mut self, start: usize) {
        let len = self.body.len() - start;
        let width = back_length_bytes(len, self.back_lengths);
        for at in (0..width).rev() {
            let bits = (len >> (7 * at)) as u8 & 0x7f;
            self.body.push(if at + 1 == width { bits } else { bits | 0x80 });
        }
        self.count += 1;
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.body.push(0xff);
        let bytes = self.body.len() as u32;
        self.body[..4].copy_from_slice(&bytes.to_le_bytes());
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        self.body[4..HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
        self.body
    }
}
