//! The commands of an append-only file: RESP arrays of bulk strings, and between them annotations such as `#TS:1700000000`.

use crate::connection::Words;
use crate::file::{Damage, FileError};
use command::{MAX_ARGUMENTS, MAX_REQUEST_BYTES, MAX_VALUE_BYTES};
use std::io::{self, BufRead, Read as _};

/// The longest header or annotation, bytes, as in Redis.
const LINE_BYTES_MAX: u64 = 1024;

/// A command of the file.
#[derive(PartialEq, Eq, Debug)]
pub struct Entry {
    /// Its words; never none.
    pub words: Words,
    /// It exceeds the limits of a request: `words` has only those before the first that did not fit.
    pub is_too_large: bool,
}

impl Entry {
    /// Whether it is this command.
    pub fn is(&self, name: &str) -> bool {
        self.words[0].eq_ignore_ascii_case(name.as_bytes())
    }
}

/// Reads commands in bounded memory, whatever the file holds.
pub struct Log<R> {
    input: R,
    offset: u64,
}

impl<R: BufRead> Log<R> {
    /// `input` stands `offset` bytes into its file.
    pub fn new(input: R, offset: u64) -> Log<R> {
        Log { input, offset }
    }

    /// Bytes of the file that were read.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The next command; `None` at the end of the file.
    ///
    /// # Errors
    /// [`Damage::Truncated`] when the file ends within a command, [`Damage::Command`] when the bytes are none.
    pub fn next(&mut self) -> Result<Option<Entry>, FileError> {
        let count = loop {
            match self.input.fill_buf()?.first() {
                None => return Ok(None),
                Some(b'#') => drop(self.line(b'#')?),
                Some(_) => break self.header(b'*')?,
            }
        };
        let (mut words, mut bytes, mut is_too_large) = (Words::new(), 0u64, false);
        for _ in 0..count {
            let length = self.header(b'$')?;
            bytes = bytes.saturating_add(length);
            is_too_large |=
                length > MAX_VALUE_BYTES as u64 || bytes > MAX_REQUEST_BYTES as u64 || words.len() == MAX_ARGUMENTS;
            if is_too_large {
                self.copy(length, &mut io::sink())?;
            } else {
                let mut word = Vec::new();
                self.copy(length, &mut word)?;
                words.push(word.into());
            }
            let mut end = [0; 2];
            self.copy(2, &mut &mut end[..])?;
            if end != *b"\r\n" {
                return Err(damaged(self.offset - 2, Damage::Command));
            }
        }
        if words.is_empty() {
            Err(damaged(self.offset, Damage::Command))
        } else {
            Ok(Some(Entry { words, is_too_large }))
        }
    }

    fn copy(&mut self, length: u64, to: &mut impl io::Write) -> Result<(), FileError> {
        let copied = io::copy(&mut (&mut self.input).take(length), to)?;
        self.offset += copied;
        if copied == length { Ok(()) } else { Err(damaged(self.offset, Damage::Truncated)) }
    }

    /// A line that begins with `mark`, with its end.
    fn line(&mut self, mark: u8) -> Result<Vec<u8>, FileError> {
        let (start, mut line) = (self.offset, Vec::new());
        self.offset += (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64;
        match line[..] {
            [first, ..] if first != mark => Err(damaged(start, Damage::Command)),
            [.., b'\n'] => Ok(line),
            _ if line.len() as u64 == LINE_BYTES_MAX => Err(damaged(start, Damage::Command)),
            _ => Err(damaged(self.offset, Damage::Truncated)),
        }
    }

    /// The number in a line that begins with `mark`.
    fn header(&mut self, mark: u8) -> Result<u64, FileError> {
        let (start, line) = (self.offset, self.line(mark)?);
        let digits = line[1..].strip_suffix(b"\r\n").and_then(|digits| std::str::from_utf8(digits).ok());
        digits.and_then(|digits| digits.parse().ok()).ok_or(damaged(start, Damage::Command))
    }
}

fn damaged(offset: u64, damage: Damage) -> FileError {
    FileError::Damaged { offset, damage }
}
