//! The audit log on a simulated node, as crates/host/src/process/audit.rs writes it.

use super::{NodeEffect, SimNode, Waiter};
use audit::log::{self, Store, Visitor};
use audit::{Checkpoint, Cursor, Event, Message, PublicKey, Record, Seed, Ticket};
use bytes::Bytes;
use cluster::{AdminCommand, AuditMessage, ClusterMap, Control};
use command::{Fault, Reply};
use node::Task;
use state::coordination::Document;
use state::records::Kind;
use stdx::codec::DecodeError;
use stdx::{Mono, ShardId, WallMs};
use storage::View;

/// The state of the task that writes batches.
#[derive(Default)]
pub struct AuditWriter {
    id: Option<u64>,
    is_sending: bool,
}

/// What a replica of the system shard holds at one index.
pub struct StoredLog {
    /// A checkpoint of the records.
    pub checkpoint: Checkpoint,
    /// The key that signed it.
    pub key: PublicKey,
    /// All records.
    pub records: Vec<Record>,
    /// The cluster map.
    pub map: ClusterMap,
}

impl SimNode {
    /// Sends the next batch, unless one is in flight.
    pub(super) fn write_audit_log(&mut self, now: Mono, out: &mut Vec<NodeEffect>) {
        if self.audit.is_sending || !self.gateway.audit.is_enabled() {
            return;
        }
        let writer = *self.audit.id.get_or_insert_with(|| self.dispatcher.draw_id());
        let Some(batch) = self.gateway.audit.recorder().next_batch(writer, WallMs(0)) else { return };
        self.audit.is_sending = true;
        let to = Waiter::AuditBatch(batch.number);
        self.submit_control(ShardId::SYSTEM, control(&Message::Append(batch)), to, now, out);
    }

    pub(super) fn audit_batch_answered(&mut self, number: u64, answer: &Result<Reply, Fault>) {
        self.audit.is_sending = false;
        self.gateway.audit.batch_answered(number, matches!(answer, Ok(Reply::Bulk(_))));
    }

    /// Queues an event, if this node knows that the log is on.
    pub fn record(&self, event: Event) -> Option<Ticket> {
        self.gateway.audit.record(event, WallMs(0))
    }

    /// Whether this node knows that an event is committed.
    pub fn has_written(&self, ticket: Ticket) -> bool {
        self.gateway.audit.recorder().is_written(ticket)
    }

    /// Submits an admin command with its event. The answer comes under `number`.
    pub fn audited_command(
        &mut self,
        number: u64,
        command: AdminCommand,
        event: &Event,
        now: Mono,
        out: &mut Vec<NodeEffect>,
    ) {
        let mut request = self.gateway.control(ShardId::SYSTEM, command.into());
        let Some(principal) = self.gateway.audit.principal(event, &self.table().map) else { return };
        request.principal = principal;
        self.dispatch(out, |d, o| d.submit(Task::new(request, now, Waiter::Auditor(number)), now, o));
    }

    /// Asks for a checkpoint. The answer comes under `number`.
    pub fn request_checkpoint(&mut self, number: u64, now: Mono, out: &mut Vec<NodeEffect>) {
        let message = Message::Read { cursor: None, sign: Some(signer(number as u8)) };
        self.submit_control(ShardId::SYSTEM, control(&message), Waiter::Auditor(number), now, out);
    }

    /// Reads the local replica of the system shard, if there is one.
    pub fn stored_audit_log(&self) -> Option<StoredLog> {
        let table = self.table();
        let view = table.shards.get(&ShardId::SYSTEM)?.local.as_ref()?.replica.read();
        let map = ClusterMap::from_json(&Document::Map.read(&view).ok()??).ok()?;
        let (mut store, mut records) = (ReadOnly(&view), Vec::<Record>::new());
        loop {
            let cursor = Cursor::After { seq: records.last().map_or(0, |last| last.position.seq), since: WallMs(0) };
            let page = log::read(&mut store, Some(cursor), Some(&signer(0)), WallMs(0)).ok()?;
            if page.blocks.is_empty() {
                return page.signed.map(|(checkpoint, key)| StoredLog { checkpoint, key, records, map });
            }
            for block in page.blocks {
                records.extend(block.records().ok()?);
            }
        }
    }
}

fn control(message: &Message) -> Control {
    Control::Audit(AuditMessage(message.encode()))
}

fn signer(byte: u8) -> (Seed, String) {
    (Seed([byte; audit::SEED_BYTES]), "sim".to_owned())
}

struct ReadOnly<'a>(&'a dyn View);

const UNREADABLE: DecodeError = DecodeError::Malformed("the engine cannot read");

fn with_kind(key: &[u8]) -> Vec<u8> {
    [&[Kind::Audit as u8], key].concat()
}

impl Store for ReadOnly<'_> {
    type Error = DecodeError;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, DecodeError> {
        self.0.get(&with_kind(key)).map_err(|_| UNREADABLE)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), DecodeError> {
        self.0
            .scan(&with_kind(start), &with_kind(end), &mut |key, value| visit(&key[1..], value))
            .map_err(|_| UNREADABLE)
    }

    fn set(&mut self, _: &[u8], _: Option<Bytes>) {}
}
