//! A first pass over a file, before anything is written: where its RDB data ends, and which commands count.

use super::log::Log;
use crate::file::{Damage, FileError, Reader};
use crate::temporary::Input;
use crate::{Control, Error};
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes of a file read at once.
const READ_BYTES: usize = 1024 * 1024;

/// `redis-cli --rdb -` leaves the replication stream's end mark, so many hexadecimal digits, behind the RDB data.
const END_MARK_BYTES: u64 = 40;

/// What a file holds, in this order: RDB data, commands, a tail. Each may be missing.
#[derive(Debug)]
pub struct Part {
    /// The file.
    pub path: PathBuf,
    /// Whether it begins with RDB data.
    pub has_rdb: bool,
    /// Whether that data says that it is the base of an `appendonlydir`.
    pub is_aof_base: bool,
    /// Where its complete commands and transactions are, bytes.
    pub commands: Range<u64>,
    /// What follows them, if anything.
    pub tail: Option<Tail>,
    /// Its size, bytes.
    pub bytes: u64,
}

/// Bytes at the end of a file that are not imported.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Tail {
    /// Redis drops this as well (`aof-load-truncated`).
    #[error("the file ends within a command")]
    Command,
    /// And this.
    #[error("the file ends within a transaction: MULTI has no EXEC")]
    Transaction,
    /// Neither RDB data nor commands.
    #[error("they follow the end of the RDB data, and are not commands")]
    Foreign,
}

/// The file, from `offset` on.
pub fn open_at(path: &Path, offset: u64) -> Result<BufReader<Input>, FileError> {
    let mut file = Input::open(path)?;
    file.seek(SeekFrom::Start(offset))?;
    Ok(BufReader::with_capacity(READ_BYTES, file))
}

/// Whether bytes begin as a command or an annotation does.
fn begins_command(bytes: &[u8]) -> bool {
    matches!(bytes, [b'*', b'0'..=b'9', ..] | [b'*' | b'#'] | [b'#', b'A'..=b'Z', ..])
}

impl Part {
    /// A file as its first bytes describe it.
    ///
    /// # Errors
    /// It is neither an RDB file nor an append-only file.
    pub fn open(path: &Path) -> Result<Part, FileError> {
        let mut input = open_at(path, 0)?;
        let bytes = input.get_ref().length()?;
        let has_rdb = bytes > 0 && !begins_command(input.fill_buf()?);
        if has_rdb {
            Reader::open(input)?;
        }
        Ok(Part { path: path.to_owned(), has_rdb, is_aof_base: false, commands: 0..0, tail: None, bytes })
    }

    /// Reads the RDB data to its end, where commands may begin. `before`: bytes of earlier files, for the progress.
    ///
    /// # Errors
    /// The data is damaged, or the import was interrupted.
    pub fn scan_rdb(&mut self, before: u64, control: &Control) -> Result<(), Error> {
        if self.has_rdb {
            let mut reader = Reader::open(open_at(&self.path, 0)?)?;
            while reader.record(&mut |_| control.check_stopped())? {
                control.reach(before + reader.position().offset);
            }
            self.is_aof_base = reader.is_aof_base();
            self.commands = reader.position().offset..reader.position().offset;
        }
        Ok(())
    }

    /// Reads what follows the RDB data.
    ///
    /// # Errors
    /// There are bytes between the commands that are none, or the import was interrupted.
    pub fn scan_commands(&mut self, before: u64, control: &Control) -> Result<(), Error> {
        let mut input = open_at(&self.path, self.commands.start)?;
        let first = input.fill_buf().map_err(FileError::from)?;
        if self.has_rdb
            && self.bytes.saturating_sub(self.commands.start) == END_MARK_BYTES
            && first.iter().all(u8::is_ascii_hexdigit)
        {
            return Ok(());
        }
        if !first.is_empty() && !begins_command(first) {
            self.tail = Some(Tail::Foreign);
            return Ok(());
        }
        let (mut log, mut is_in_transaction) = (Log::new(input, self.commands.start), false);
        let is_cut = loop {
            control.check_stopped()?;
            let offset = log.offset();
            match log.next() {
                Ok(Some(entry)) if entry.is("multi") && !is_in_transaction => is_in_transaction = true,
                Ok(Some(entry)) if entry.is("exec") && is_in_transaction => is_in_transaction = false,
                Ok(Some(entry)) if ["multi", "exec", "discard"].iter().any(|name| entry.is(name)) => {
                    return Err(FileError::Damaged { offset, damage: Damage::Transaction }.into());
                }
                Ok(Some(_)) => {}
                Ok(None) => break false,
                Err(FileError::Damaged { damage: Damage::Truncated, .. }) => break true,
                Err(error) => return Err(error.into()),
            }
            if !is_in_transaction {
                self.commands.end = log.offset();
            }
            control.reach(before + log.offset());
        };
        self.bytes = log.offset();
        self.tail = if is_in_transaction { Some(Tail::Transaction) } else { is_cut.then_some(Tail::Command) };
        Ok(())
    }
}
