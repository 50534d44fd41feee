//! Copies a value's encoded bytes from the file.

use super::Damage;
use super::input::{Input, ReadResult};
use crate::report::Reason;
use command::MAX_VALUE_BYTES;
use state::rdb::{Atom, StreamForm};
use std::io::Read;

/// Encodings of strings that are no plain length.
const INTEGERS: std::ops::RangeInclusive<u8> = 0..=2;
const COMPRESSED: u8 = 3;

/// Bytes that were read and not used yet.
#[derive(Default)]
pub(super) struct Raw {
    pub(super) bytes: Vec<u8>,
    /// Their approximate size after decompression.
    pub(super) unpacked: u64,
    /// Why the value cannot be moved: from there on nothing is kept.
    pub(super) refused: Option<Reason>,
}

/// A length, or how the string in its place is written.
enum Length {
    Plain(u64),
    Special(u8),
}

impl Raw {
    /// The buffer, unless the value was refused.
    fn out(&mut self) -> Option<&mut Vec<u8>> {
        if self.bytes.len() > MAX_VALUE_BYTES {
            self.refuse(Reason::TooLarge);
        }
        if self.refused.is_none() { Some(&mut self.bytes) } else { None }
    }

    pub(super) fn refuse(&mut self, reason: Reason) {
        self.refused.get_or_insert(reason);
        self.bytes = Vec::new();
    }

    pub(super) fn fixed<R: Read>(&mut self, input: &mut Input<R>, len: u64) -> ReadResult<()> {
        input.copy(len, self.out())
    }

    fn array<const N: usize, R: Read>(&mut self, input: &mut Input<R>) -> ReadResult<[u8; N]> {
        let bytes = input.array()?;
        if let Some(out) = self.out() {
            out.extend_from_slice(&bytes);
        }
        Ok(bytes)
    }

    fn length<R: Read>(&mut self, input: &mut Input<R>) -> ReadResult<Length> {
        let [first] = self.array(input)?;
        Ok(match first >> 6 {
            0 => Length::Plain(u64::from(first)),
            1 => {
                let [low] = self.array(input)?;
                Length::Plain(u64::from(first & 0x3f) << 8 | u64::from(low))
            }
            2 if first == 0x80 => Length::Plain(u64::from(u32::from_be_bytes(self.array(input)?))),
            2 if first == 0x81 => Length::Plain(u64::from_be_bytes(self.array(input)?)),
            3 => Length::Special(first & 0x3f),
            _ => return Err(input.damaged(Damage::Length)),
        })
    }

    /// A plain length.
    pub(super) fn count<R: Read>(&mut self, input: &mut Input<R>) -> ReadResult<u64> {
        match self.length(input)? {
            Length::Plain(n) => Ok(n),
            Length::Special(_) => Err(input.damaged(Damage::Length)),
        }
    }

    pub(super) fn string<R: Read>(&mut self, input: &mut Input<R>) -> ReadResult<()> {
        let (stored, len) = match self.length(input)? {
            Length::Plain(len) => (len, len),
            Length::Special(how) if INTEGERS.contains(&how) => (1 << how, 8),
            Length::Special(COMPRESSED) => (self.count(input)?, self.count(input)?),
            Length::Special(_) => return Err(input.damaged(Damage::Length)),
        };
        if len.max(stored) > MAX_VALUE_BYTES as u64 {
            self.refuse(Reason::StringTooLong(len));
        }
        self.unpacked = self.unpacked.saturating_add(len);
        input.copy(stored, self.out())
    }

    pub(super) fn atom<R: Read>(&mut self, input: &mut Input<R>, atom: Atom) -> ReadResult<()> {
        match atom {
            Atom::Length => self.count(input).map(drop),
            Atom::String => self.string(input),
            Atom::Fixed => self.fixed(input, 8),
            Atom::TextDouble => match self.array(input)? {
                [253..=255] => Ok(()),
                [len] => self.fixed(input, u64::from(len)),
            },
        }
    }

    /// The metadata and groups that follow a stream's nodes.
    pub(super) fn stream_rest<R: Read>(&mut self, input: &mut Input<R>, form: StreamForm) -> ReadResult<()> {
        let (is_counted, is_active) = (form >= StreamForm::Counted, form >= StreamForm::Active);
        // How many entries, and the last ID; the first ID, the greatest deleted one, and how many were added.
        for _ in 0..if is_counted { 8 } else { 3 } {
            self.count(input)?;
        }
        for _ in 0..self.count(input)? {
            self.string(input)?;
            for _ in 0..if is_counted { 3 } else { 2 } {
                self.count(input)?;
            }
            for _ in 0..self.count(input)? {
                self.fixed(input, 16 + 8)?;
                self.count(input)?;
            }
            for _ in 0..self.count(input)? {
                self.string(input)?;
                self.fixed(input, if is_active { 16 } else { 8 })?;
                self.ids(input)?;
            }
            if form >= StreamForm::Released {
                self.ids(input)?;
            }
        }
        if form >= StreamForm::Idempotent { self.producers(input) } else { Ok(()) }
    }

    /// A count, and as many stream IDs.
    fn ids<R: Read>(&mut self, input: &mut Input<R>) -> ReadResult<()> {
        (0..self.count(input)?).try_for_each(|_| self.fixed(input, 16))
    }

    /// The idempotent producers of a stream, between two settings and two counters.
    fn producers<R: Read>(&mut self, input: &mut Input<R>) -> ReadResult<()> {
        let two_numbers =
            |raw: &mut Raw, input: &mut Input<R>| raw.count(input).and_then(|_| raw.count(input)).map(drop);
        two_numbers(self, input)?;
        for _ in 0..self.count(input)? {
            self.string(input)?;
            for _ in 0..self.count(input)? {
                self.string(input)?;
                two_numbers(self, input)?;
            }
        }
        two_numbers(self, input)
    }
}
