//! `REPLCONF`, `SYNC` and `PSYNC`. They serve RDB exports, as `redis-cli --rdb` asks for them, and replicas.

use super::{SYNTAX_ERROR, error, word};
use crate::context::Context;
use crate::redis::versions::require;
use cluster::{Feature, NamespaceId};
use command::export::{CHUNKED_CAPABILITY, ExportOptions, RdbTarget};
use command::{Command, Reply};

const NEEDS_END_MARK: Reply =
    Reply::error("ERR the size of an export is not known in advance; send REPLCONF capa eof before SYNC");

/// The longest option or value that `REPLCONF` interprets or quotes, in bytes.
const WORD_BYTES_MAX: usize = 128;

/// An export that a client has asked for and is allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExportRequest {
    /// The namespace to export.
    pub namespace: NamespaceId,
    /// What to write.
    pub options: ExportOptions,
    /// Whether to send the file in RESP replies, with progress and errors, rather than as bytes up to an end mark.
    pub is_chunked: bool,
    /// Set if the changes are to follow the file.
    pub replica: Option<ReplicaRequest>,
}

/// What a replica has said of itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaRequest {
    /// Whether it has sent `PSYNC`, and so acknowledges offsets.
    pub has_offsets: bool,
    /// The ID of the stream that it asks to resume, and how many bytes of that it has.
    pub position: Option<(String, u64)>,
    /// The host that it announces in place of its address.
    pub host: Option<String>,
    /// The port that it listens on, or 0.
    pub port: u16,
}

/// What a connection has declared with `REPLCONF`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SyncHandshake {
    /// Whether `PSYNC` has begun the export, rather than `SYNC`.
    pub(crate) is_psync: bool,
    rdb_only: bool,
    takes_end_mark: bool,
    takes_chunks: bool,
    /// Overrides the parameter `rdb-export-target`.
    target: Option<RdbTarget>,
    /// What a replica's handshake shows that it can load. It applies while the parameter has its default.
    implied_target: Option<RdbTarget>,
    /// Boxed, because every connection has a handshake.
    replica: Option<Box<ReplicaRequest>>,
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
                // Redis names no version, but has this capability from 8.0.
                if value == "rdb-channel-repl" {
                    self.implied_target = "redis".parse().ok();
                }
            }
            "rdb-only" => self.rdb_only = flag()?,
            "rdb-filter-only" if matches!(value, "" | "functions") => {
                (self.options.keys, self.options.functions) = (false, value == "functions");
            }
            "rdb-filter-only" => return Err(error(format!("ERR Unrecognized rdb-filter-only option: {value}"))),
            "rdb-target" => self.target = Some(value.parse().map_err(|why| error(format!("ERR {why}")))?),
            "rdb-drop-field-expiry" => self.options.drop_field_expiry = flag()?,
            "listening-port" => {
                let port =
                    value.parse().map_err(|_| error("ERR listening-port takes a number up to 65535".to_owned()))?;
                self.replica.get_or_insert_default().port = port;
            }
            "ip-address" => self.replica.get_or_insert_default().host = Some(value.to_owned()),
            "version" => self.implied_target = format!("valkey-{value}").parse().ok(),
            _ => return Err(error(format!("ERR Unrecognized REPLCONF option: {option}"))),
        }
        Ok(())
    }

    /// `REPLCONF`.
    pub(crate) fn replconf(&mut self, command: &Command) -> Reply {
        let (pairs, []) = command.args[1..].as_chunks() else { return SYNTAX_ERROR };
        let text = |arg: &[u8]| word(stdx::escape::prefix(arg, WORD_BYTES_MAX)).to_ascii_lowercase();
        let mut handshake = self.clone();
        for [name, value] in pairs {
            if let Err(reply) = handshake.set(&text(name), &text(value)) {
                return reply;
            }
        }
        *self = handshake;
        Reply::OK
    }

    /// `SYNC` and `PSYNC`.
    pub(crate) fn sync(
        &mut self,
        namespace: NamespaceId,
        command: &Command,
        cx: Context<'_>,
    ) -> Result<ExportRequest, Reply> {
        let (has_offsets, version) = (command.spec.name == "psync", cx.table.map.cluster_version);
        self.is_psync = has_offsets;
        let is_replica = has_offsets || !self.rdb_only;
        let is_chunked = self.takes_chunks && !is_replica;
        if !self.takes_end_mark && !is_chunked {
            return Err(NEEDS_END_MARK);
        }
        require("an export", Feature::Backups, version)?;
        let mut replica = None;
        if is_replica {
            require("a replica", Feature::ReplicationStreams, version)?;
            let announced = self.replica.as_deref().cloned().unwrap_or_default();
            replica = Some(ReplicaRequest { has_offsets, position: position(command), ..announced });
        }
        let configured = cx.gateway.settings.value("rdb-export-target").parse().unwrap_or_default();
        let implied = self.implied_target.filter(|_| is_replica && configured == RdbTarget::default());
        let options = ExportOptions { target: self.target.or(implied).unwrap_or(configured), ..self.options };
        Ok(ExportRequest { namespace, options, is_chunked, replica })
    }
}

/// `PSYNC` names the first byte that it wants, counting from 1. As in Redis, anything else asks for a snapshot.
fn position(command: &Command) -> Option<(String, u64)> {
    let [_, id, offset, ..] = &command.args[..] else { return None };
    let offset: u64 = str::from_utf8(offset).ok()?.parse().ok()?;
    Some((word(stdx::escape::prefix(id, WORD_BYTES_MAX)).to_string(), offset.checked_sub(1)?))
}
