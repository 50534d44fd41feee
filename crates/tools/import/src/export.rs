//! The client of `polder export`: receives an RDB file from a node's Redis port, and verifies it.

use crate::address::Address;
use crate::connection::{Connection, ConnectionError, words};
use command::Reply;
use command::export::{CHUNKED_CAPABILITY, TARGET_ERROR_CODE};
use state::rdb::crc64;
use std::io::{self, Write};

pub use command::export::{ExportOptions, ExportSummary, RdbTarget};

/// The checksum at the end of a file, in bytes.
const CHECKSUM_BYTES: usize = 8;

/// How far an export has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExportProgress {
    /// About how many keys the file will have.
    pub total_keys: u64,
    /// What was received so far.
    pub summary: ExportSummary,
    /// Its size in bytes.
    pub bytes: u64,
}

/// Why an export failed.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The node cannot be reached, or the connection broke.
    #[error("{0}")]
    Connection(String),
    /// The node's error reply, or its refusal of the TLS handshake.
    #[error("{0}")]
    Refused(String),
    /// The target format cannot hold the data.
    #[error("{0}")]
    Target(String),
    /// The bytes that arrived are not those that the node wrote.
    #[error("the checksum of the received file is wrong")]
    Checksum,
    /// The output cannot be written.
    #[error("{0}")]
    Write(io::Error),
}

impl From<ConnectionError> for ExportError {
    fn from(error: ConnectionError) -> ExportError {
        match error {
            ConnectionError::Refused(text) => ExportError::Refused(text),
            ConnectionError::Io(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                ExportError::Connection("the node does not answer".to_owned())
            }
            error => ExportError::Connection(error.to_string()),
        }
    }
}

/// Writes the namespace that `address` logs in to, and calls `report` after each piece. The file's checksum is written last
/// and only if it is right, so the output of a failed export never loads.
///
/// # Errors
/// See [`ExportError`].
pub fn export(
    address: &Address,
    options: ExportOptions,
    out: &mut dyn Write,
    report: &mut dyn FnMut(ExportProgress),
) -> Result<ExportProgress, ExportError> {
    let mut connection = Connection::open(address)?;
    connection.expect_ok(&words(&handshake(options)))?;
    connection.send(&[words("SYNC")])?;
    let (mut file, mut progress) = (VerifyingWriter { out, crc: 0, tail: Vec::new() }, ExportProgress::default());
    loop {
        let items = match connection.receive()? {
            Reply::Array(items) => items,
            Reply::Simple(_) => return file.finish().map(|()| progress),
            Reply::Error(text) => {
                let about_target = text.strip_prefix(TARGET_ERROR_CODE).map(|why| why.trim_start().to_owned());
                return Err(about_target.map_or_else(|| ExportError::Refused(text.to_string()), ExportError::Target));
            }
            _ => return Err(ConnectionError::Foreign.into()),
        };
        let [Reply::Integer(total), summary, Reply::Bulk(bytes), ..] = &items[..] else {
            return Err(ConnectionError::Foreign.into());
        };
        file.write(bytes).map_err(ExportError::Write)?;
        progress = ExportProgress {
            total_keys: u64::try_from(*total).unwrap_or(0),
            summary: ExportSummary::from_reply(summary).ok_or(ConnectionError::Foreign)?,
            bytes: progress.bytes + bytes.len() as u64,
        };
        report(progress);
    }
}

fn handshake(options: ExportOptions) -> String {
    let (target, drops) = (options.target, u8::from(options.drop_field_expiry));
    let filter = if options.keys { "" } else { " rdb-filter-only functions" };
    format!("REPLCONF capa {CHUNKED_CAPABILITY} rdb-only 1 rdb-target {target} rdb-drop-field-expiry {drops}{filter}")
}

/// Holds back the last bytes, which may be the checksum.
struct VerifyingWriter<'a> {
    out: &'a mut dyn Write,
    crc: u64,
    tail: Vec<u8>,
}

impl VerifyingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.tail.extend_from_slice(bytes);
        let body = self.tail.len().saturating_sub(CHECKSUM_BYTES);
        self.crc = crc64(self.crc, &self.tail[..body]);
        self.out.write_all(&self.tail[..body])?;
        self.tail.drain(..body);
        Ok(())
    }

    fn finish(self) -> Result<(), ExportError> {
        if self.tail != self.crc.to_le_bytes() {
            return Err(ExportError::Checksum);
        }
        self.out.write_all(&self.tail).and_then(|()| self.out.flush()).map_err(ExportError::Write)
    }
}
