//! The thread of an export session: it encodes snapshots as fast as their pieces are taken.

use super::ExportError;
use super::piece::{Answer, Outline, Piece};
use bytes::Bytes;
use command::SlotRange;
use command::export::ExportOptions;
use state::export::{self, ShardExport};
use state::rdb::ChunkWriter;
use std::ops::ControlFlow;
use stdx::ShardId;
use storage::source::Position;
use storage::{Batch, EngineError, Op, ReplicaSnapshot, View, Visit};
use tokio::sync::mpsc::Sender;

/// The records of one part of an outline.
const OUTLINE_BYTES: usize = 128 << 10;

/// A replica at one moment.
pub(super) struct ShardSnapshot {
    pub(super) shard: ShardId,
    pub(super) layout: state::Layout,
    pub(super) slots: SlotRange,
    pub(super) snapshot: ReplicaSnapshot,
}

/// Sends all pieces. Stops early if their receiver is dropped.
pub(super) fn run(shards: Vec<ShardSnapshot>, options: ExportOptions, has_outlines: bool, pieces: &Sender<Answer>) {
    let outcome = encode(shards, options, has_outlines, pieces);
    // A closed session needs no answer.
    let _ = pieces.blocking_send(outcome.map(|()| Piece::End));
}

fn encode(
    shards: Vec<ShardSnapshot>,
    options: ExportOptions,
    has_outlines: bool,
    pieces: &Sender<Answer>,
) -> Result<(), ExportError> {
    // If the session is closed, the next read of a record fails.
    let send = |piece| drop(pieces.blocking_send(Ok(piece)));
    let mut keys = 0;
    for shard in &shards {
        let checked = shard.read(options, pieces, |export| Ok(export.check()))?;
        keys += checked.map_err(|error| shard.refusal(&error, has_outlines))?;
    }
    for shard in shards.iter().filter(|_| has_outlines) {
        shard.read(options, pieces, |export| shard.send_outline(export, send))?;
    }
    send(Piece::Checked(keys));
    let mut sink = |chunk: Vec<u8>, summary| send(Piece::Data(chunk.into(), summary));
    let mut out = ChunkWriter::new(&mut sink);
    if let Some(first) = shards.iter().find(|shard| options.functions && shard.slots.start == 0) {
        first.read(options, pieces, |export| export.write_functions(&mut out))?;
    }
    for shard in shards.iter().filter(|_| has_outlines) {
        shard.read(options, pieces, |export| export.write_last_database(&mut out))?;
    }
    // Each snapshot is released as soon as it is written.
    for shard in shards.into_iter().filter(|_| options.keys) {
        shard.read(options, pieces, |export| export.write_keys(&mut out))?;
    }
    out.finish();
    Ok(())
}

impl ShardSnapshot {
    fn send_outline(&self, export: &ShardExport<'_>, send: impl Fn(Piece)) -> Result<(), export::ExportError> {
        let last = Position { index: self.snapshot.applied().index, term: self.snapshot.applied().term };
        let send =
            |ops| send(Piece::Outline(Outline { shard: self.shard, slots: self.slots, last, records: Batch { ops } }));
        let (mut ops, mut bytes) = (Vec::new(), 0);
        export.outline(|key, value| {
            ops.push(Op::Put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            bytes += key.len() + value.len();
            if bytes >= OUTLINE_BYTES {
                send(std::mem::take(&mut ops));
                bytes = 0;
            }
        })?;
        send(ops);
        Ok(())
    }

    fn read<T>(
        &self,
        options: ExportOptions,
        pieces: &Sender<Answer>,
        work: impl FnOnce(&ShardExport<'_>) -> Result<T, export::ExportError>,
    ) -> Result<T, ExportError> {
        let view = Cancellable { snapshot: &self.snapshot, pieces };
        let export = ShardExport::new(&view, self.layout, self.slots, self.snapshot.applied().stamp_ms, options);
        export.and_then(|export| work(&export)).map_err(|error| self.refusal(&error, false))
    }

    fn refusal(&self, error: &export::ExportError, is_for_replica: bool) -> ExportError {
        match error {
            // A replica logs only 256 bytes.
            export::ExportError::FieldExpiry { .. } if is_for_replica => ExportError::Target(format!(
                "{error}; use Redis 7.4 or Valkey 9, after `CONFIG SET rdb-export-target redis` or valkey on Polder"
            )),
            export::ExportError::FieldExpiry { .. } => ExportError::Target(format!(
                "{error}, which needs Redis 7.4 or Valkey 9, and their formats differ; {}, or --drop-field-expiry",
                remedy("redis or valkey")
            )),
            export::ExportError::AmbiguousLength { .. } => ExportError::Target(format!(
                "{error}, which Redis 8.8 and Valkey 9.1 encode differently from earlier releases; {}",
                remedy("a release, such as redis-7.4, redis-8.8 or valkey-9.1,")
            )),
            export::ExportError::ValkeyLibrary(_) => ExportError::Target(format!(
                "{error}, which Redis lacks; load it with redis.register_function instead, or {}",
                remedy("valkey")
            )),
            export::ExportError::Engine(error) => {
                ExportError::Failed(format!("shard {} cannot be read: {error}", self.shard.0))
            }
        }
    }
}

fn remedy(targets: &str) -> String {
    format!(
        "choose {targets} with `CONFIG SET rdb-export-target` for redis-cli and replicas, or with `polder export --target`"
    )
}

/// A view whose reads fail once the session is closed.
struct Cancellable<'a> {
    snapshot: &'a ReplicaSnapshot,
    pieces: &'a Sender<Answer>,
}

impl Cancellable<'_> {
    fn check(&self) -> Result<(), EngineError> {
        if self.pieces.is_closed() { Err(EngineError::Io("the export was cancelled".to_owned())) } else { Ok(()) }
    }

    fn visit(&self, key: &[u8], value: &Bytes, visit: Visit<'_>) -> ControlFlow<()> {
        if self.pieces.is_closed() { ControlFlow::Break(()) } else { visit(key, value) }
    }
}

impl View for Cancellable<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check()?;
        self.snapshot.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.snapshot.scan(start, end, &mut |key, value| self.visit(key, value, visit))?;
        self.check()
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.snapshot.scan_reverse(start, end, &mut |key, value| self.visit(key, value, visit))?;
        self.check()
    }
}
