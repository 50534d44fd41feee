//! `REPLCONF`, `SYNC` and `PSYNC`. They serve RDB exports, as `redis-cli --rdb` asks for them, and refuse replicas.

use super::{SYNTAX_ERROR, error, word};
use crate::context::Context;
use cluster::{Feature, NamespaceId};
use command::export::{CHUNKED_CAPABILITY, ExportOptions, RdbTarget};
use command::{Command, Reply};

const NO_REPLICAS: Reply = Reply::error(
    "ERR Polder has no replication stream for a replica to follow; \
     copy the data with `polder export --rdb FILE` or `redis-cli --rdb FILE`",
);
const NEEDS_END_MARK: Reply =
    Reply::error("ERR the size of an export is not known in advance; send REPLCONF capa eof before SYNC");

/// The longest option or value that `REPLCONF` interprets or quotes, in bytes.
const WORD_BYTES_MAX: usize = 128;

/// An export that a client has asked for and is allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExportRequest {
    /// The namespace to export.
    pub namespace: NamespaceId,
    /// What to write.
    pub options: ExportOptions,
    /// Whether to send the file in RESP replies, with progress and errors, rather than as bytes up to an end mark.
    pub is_chunked: bool,
}

/// What a connection has declared with `REPLCONF`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncHandshake {
    rdb_only: bool,
    takes_end_mark: bool,
    takes_chunks: bool,
    /// Overrides the parameter `rdb-export-target`.
    target: Option<RdbTarget>,
    options: ExportOptions,
}

impl SyncHandshake {
    fn set(&mut self, option: &str, value: &str) -> Result<(), Reply> {
        let flag = || match value {
            "0" | "1" => Ok(value == "1"),
            _ => Err(error(format!("ERR {option} takes 0 or 1"))),
        };
        match option {
            "capa" => {
                self.takes_end_mark |= value == "eof";
                self.takes_chunks |= value == CHUNKED_CAPABILITY;
            }
            "rdb-only" => self.rdb_only = flag()?,
            "rdb-filter-only" if matches!(value, "" | "functions") => {
                (self.options.keys, self.options.functions) = (false, value == "functions");
            }
            "rdb-filter-only" => return Err(error(format!("ERR Unrecognized rdb-filter-only option: {value}"))),
            "rdb-target" => self.target = Some(value.parse().map_err(|why| error(format!("ERR {why}")))?),
            "rdb-drop-field-expiry" => self.options.drop_field_expiry = flag()?,
            // A replica gets as far as `SYNC`, whose refusal it logs.
            "listening-port" | "ip-address" | "version" => {}
            _ => return Err(error(format!("ERR Unrecognized REPLCONF option: {option}"))),
        }
        Ok(())
    }

    /// `REPLCONF`.
    pub(crate) fn replconf(&mut self, command: &Command) -> Reply {
        let pairs = command.args[1..].chunks_exact(2);
        if !pairs.remainder().is_empty() {
            return SYNTAX_ERROR;
        }
        let text = |arg: &[u8]| word(stdx::escape::prefix(arg, WORD_BYTES_MAX)).to_ascii_lowercase();
        let mut handshake = *self;
        for pair in pairs {
            if let Err(reply) = handshake.set(&text(&pair[0]), &text(&pair[1])) {
                return reply;
            }
        }
        *self = handshake;
        Reply::OK
    }

    /// `SYNC` and `PSYNC`.
    pub(crate) fn sync(
        &self,
        namespace: NamespaceId,
        command: &Command,
        cx: Context<'_>,
    ) -> Result<ExportRequest, Reply> {
        if command.spec.name == "psync" || !self.rdb_only {
            return Err(NO_REPLICAS);
        }
        if !self.takes_end_mark && !self.takes_chunks {
            return Err(NEEDS_END_MARK);
        }
        crate::redis::versions::require("an export", Feature::Backups, cx.table.map.cluster_version)?;
        let configured = || cx.gateway.settings.value("rdb-export-target").parse().unwrap_or_default();
        let options = ExportOptions { target: self.target.unwrap_or_else(configured), ..self.options };
        Ok(ExportRequest { namespace, options, is_chunked: self.takes_chunks })
    }
}
