//! Snapshot transfer. The receiver says what it has written and how much may be under way behind that, so flow control is
//! its own pace, both ends keep a bounded amount in memory, and a broken link resumes from the last key written. The data is
//! installed beside the old one and switched at the end; only then does Raft hear of it.
//!
//! ```text
//!   sender                                                receiver
//!   Outgoing ◀──────── SnapshotFetch(after, window) ───── Incoming
//!      │ ▲                                                  │ ▲
//!      ▼ │ chunk            SnapshotData, SnapshotData, … ──▶ │ written, installed
//!   CopyTask                                              CopyTask
//! ```
//!
//! Whatever reads or writes the engine is a `CopyTask`, which the shell carries out elsewhere: clients do not wait for it.

mod copy;
mod incoming;
mod outgoing;

pub use copy::{Copied, CopyTask};

use crate::io::{ConsensusInput, StateOutput};
use crate::shared::Local;
use bytes::Bytes;
use cluster::{PeerMessage, SnapshotChunk, SnapshotId};
use consensus::{Message, SnapshotMeta};
use copy::{Outcome, checksum};
use incoming::Incoming;
use outgoing::Outgoing;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::{Applied, EngineError, ReplicaSnapshot};

/// How snapshots travel.
#[derive(Clone, Copy, Debug)]
pub struct TransferConfig {
    /// Bytes one chunk should not exceed. Everything else to the same peer waits while one is sent.
    pub chunk_bytes: u32,
    /// Chunks that one worker may have asked for and not written yet, all its transfers together.
    pub window_chunks: u32,
    /// Bytes per second that one worker receives at most; a foreground load must not drown.
    pub bytes_per_second: u64,
    /// What did not come within this time is asked for again.
    pub retry: Duration,
    /// An offer that nobody took up within this time got lost, and is made again.
    pub offer: Duration,
    /// A snapshot that nobody asked for within this time is given up, at either end.
    pub idle: Duration,
}

impl Default for TransferConfig {
    fn default() -> Self {
        TransferConfig {
            chunk_bytes: 256 << 10,
            window_chunks: 32,
            bytes_per_second: 256 << 20,
            retry: Duration::from_secs(1),
            offer: Duration::from_secs(3),
            idle: Duration::from_secs(30),
        }
    }
}

/// So far ahead of its rate a worker may receive: otherwise every chunk would wait for a tick, however small it is.
const AHEAD: Duration = Duration::from_millis(100);
/// Snapshots that a worker receives at a time: each gathers some megabytes in memory. The others wait for their turn, and are
/// offered again meanwhile.
const INCOMING_MAX: usize = 4;
/// A sender that was silent for so many times `TransferConfig::retry` takes no other one's turn.
const SILENT_RETRIES: u32 = 3;

/// All transfers of one worker, in both directions.
pub struct Transfers {
    node: NodeId,
    config: TransferConfig,
    next_id: u64,
    outgoing: BTreeMap<SnapshotId, Outgoing>,
    incoming: BTreeMap<ShardId, Incoming>,
    /// When the bytes received so far are paid for at the permitted rate.
    paid_until: Mono,
}

impl Transfers {
    /// No transfers. `first_id` must differ between two lives of the process, so that an old fetch finds nothing.
    pub fn new(node: NodeId, config: TransferConfig, first_id: u64) -> Transfers {
        Transfers {
            node,
            config,
            next_id: first_id,
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            paid_until: Mono(0),
        }
    }

    /// Keeps a snapshot for `to`; it replaces an earlier one for the same peer.
    pub fn offer(&mut self, shard: ShardId, to: NodeId, snapshot: ReplicaSnapshot, meta: SnapshotMeta, now: Mono) {
        self.outgoing.retain(|_, o| (o.shard, o.to) != (shard, to));
        let id = SnapshotId(self.next_id);
        self.next_id += 1;
        self.outgoing.insert(id, Outgoing::new(shard, to, snapshot, meta, now));
    }

    /// Raft made the message that announces the snapshot.
    pub fn announce<R>(&mut self, shard: ShardId, message: Message, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let to = message.to;
        let Some((id, offer)) = self.outgoing.iter_mut().find(|(_, o)| (o.shard, o.to) == (shard, to)) else {
            let installed = false;
            out.push(StateOutput::Consensus(ConsensusInput::SnapshotReported { shard, to, installed }));
            return;
        };
        offer.used_at = now;
        let stamp_ms = offer.snapshot.applied().stamp_ms;
        let meta = Box::new(offer.meta.clone());
        out.push(StateOutput::Send(to, PeerMessage::SnapshotOffer { shard, id: *id, meta, stamp_ms, message }));
    }

    /// A peer has written everything up to a key, and takes `max_bytes` behind it.
    pub fn fetch<R>(
        &mut self,
        from: NodeId,
        shard: ShardId,
        id: SnapshotId,
        after: Option<Bytes>,
        max_bytes: u32,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let Some(offer) = self.outgoing.get_mut(&id).filter(|o| o.shard == shard && o.to == from) else {
            out.push(StateOutput::Send(from, PeerMessage::SnapshotGone { shard, id }));
            return;
        };
        (offer.used_at, offer.taken_up) = (now, true);
        offer.wanted(after, max_bytes as usize);
        out.extend(offer.read_on(id, self.config.chunk_bytes as usize).map(StateOutput::Copy));
    }

    /// A chunk was read, or could not be.
    fn read<R>(
        &mut self,
        id: SnapshotId,
        after: Option<Bytes>,
        result: Result<SnapshotChunk, EngineError>,
        out: &mut Vec<StateOutput<R>>,
    ) -> Result<(), EngineError> {
        let Some(offer) = self.outgoing.get_mut(&id) else { return Ok(()) };
        let (shard, to) = (offer.shard, offer.to);
        match result {
            Ok(chunk) => {
                if offer.was_read(after.as_ref(), &chunk) {
                    out.push(StateOutput::Send(to, PeerMessage::SnapshotData { shard, id, after, chunk }));
                }
                out.extend(offer.read_on(id, self.config.chunk_bytes as usize).map(StateOutput::Copy));
                Ok(())
            }
            Err(error) => {
                offer.was_not_read();
                out.push(StateOutput::Send(to, PeerMessage::SnapshotGone { shard, id }));
                Err(error)
            }
        }
    }

    /// A peer offers a snapshot of the shard of a replica here, which stands at `held`; 0 when what it holds is damaged.
    ///
    /// # Errors
    /// When the engine cannot take it.
    pub fn offered<R>(
        &mut self,
        from: NodeId,
        id: SnapshotId,
        applied: Applied,
        message: Message,
        local: &Local,
        held: u64,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) -> Result<(), EngineError> {
        let Local { replica, directory, .. } = local;
        let shard = replica.shard();
        if applied.index <= held {
            // The log brought us there meanwhile: let Raft tell the leader so.
            out.push(StateOutput::Consensus(ConsensusInput::SnapshotInstalled { shard, message }));
            return Ok(());
        }
        match self.incoming.get_mut(&shard) {
            // Whoever offers another one offers it again, should it still be needed then.
            Some(current) if current.is_installing => return Ok(()),
            Some(current) if (current.id, current.from) == (id, from) => current.asked_at = None,
            _ => {
                let install = replica.begin_install(applied)?;
                self.incoming.insert(shard, Incoming::new(id, from, install, directory.clone(), message, now));
            }
        }
        self.ask(shard, now, out);
        Ok(())
    }

    /// Pairs arrived for a replica that stands at `held`, as in `offered`.
    pub fn received<R>(
        &mut self,
        from: NodeId,
        shard: ShardId,
        id: SnapshotId,
        after: Option<&Bytes>,
        chunk: SnapshotChunk,
        held: u64,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let Some(transfer) = self.incoming.get_mut(&shard) else { return };
        if (transfer.id, transfer.from) != (id, from) || transfer.is_complete {
            return;
        }
        // What is damaged got lost.
        if checksum(&chunk.pairs) != chunk.checksum {
            return;
        }
        let bytes = transfer.arrived(after, chunk, self.config.window_chunks as usize, now);
        if bytes == 0 {
            return;
        }
        let cost =
            Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / self.config.bytes_per_second.max(1));
        self.paid_until = self.paid_until.max(now) + cost;
        self.write_on(shard, held, out);
    }

    /// A task of this worker was carried out, for a replica that stands at `held`. Returns whether the replica was replaced.
    ///
    /// # Errors
    /// Of the engine: the transfer is over, and its other end is told.
    pub fn copied<R>(
        &mut self,
        copied: Copied,
        held: u64,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) -> Result<bool, EngineError> {
        let Copied { shard, peer, id, outcome } = copied;
        let result = match outcome {
            Outcome::Read { after, result } => return self.read(id, after, result, out).map(|()| false),
            Outcome::Written(result) => result.map(Some),
            Outcome::Installed(result) => result.map(|()| None),
        };
        let Some(transfer) = self.incoming.get_mut(&shard).filter(|t| (t.id, t.from) == (id, peer)) else {
            // Given up meanwhile: what was written is dropped here.
            return Ok(false);
        };
        match result {
            Ok(Some(install)) => {
                transfer.was_written(install, now);
                self.ask(shard, now, out);
                self.write_on(shard, held, out);
                Ok(false)
            }
            Ok(None) => {
                self.end(shard, true, out);
                Ok(true)
            }
            // The sender may try another.
            Err(error) => {
                self.end(shard, false, out);
                Err(error)
            }
        }
    }

    /// Has written what has arrived, unless that goes on already.
    fn write_on<R>(&mut self, shard: ShardId, held: u64, out: &mut Vec<StateOutput<R>>) {
        let Some(transfer) = self.incoming.get_mut(&shard) else { return };
        // Brought there by the log of another leader perhaps: the state must not go back.
        if transfer.applied.index <= held {
            return self.end(shard, true, out);
        }
        out.extend(transfer.write_on(shard).map(StateOutput::Copy));
    }

    /// The replica has what the snapshot has, or will not get it from there.
    fn end<R>(&mut self, shard: ShardId, installed: bool, out: &mut Vec<StateOutput<R>>) {
        let Some(Incoming { id, from, message, .. }) = self.incoming.remove(&shard) else { return };
        if installed {
            out.push(StateOutput::Consensus(ConsensusInput::SnapshotInstalled { shard, message }));
        }
        out.push(StateOutput::Send(from, PeerMessage::SnapshotDone { shard, id, node: self.node, installed }));
    }

    /// Whether the replica of a shard is being replaced at this moment: nothing may be applied to it, or read for others.
    #[must_use]
    pub fn is_installing(&self, shard: ShardId) -> bool {
        self.incoming.get(&shard).is_some_and(|t| t.is_installing)
    }

    /// What is being received for a shard counts no more.
    pub fn cancel(&mut self, shard: ShardId) {
        self.incoming.remove(&shard);
    }

    /// The sender holds the snapshot no more: a fresh offer will come.
    pub fn gone(&mut self, from: NodeId, shard: ShardId, id: SnapshotId) {
        if self.incoming.get(&shard).is_some_and(|t| (t.id, t.from) == (id, from) && !t.is_installing) {
            self.incoming.remove(&shard);
        }
    }

    /// The receiver reports the end.
    pub fn done<R>(
        &mut self,
        shard: ShardId,
        id: SnapshotId,
        to: NodeId,
        installed: bool,
        out: &mut Vec<StateOutput<R>>,
    ) {
        if self.outgoing.get(&id).is_some_and(|o| o.shard == shard && o.to == to) {
            self.outgoing.remove(&id);
            out.push(StateOutput::Consensus(ConsensusInput::SnapshotReported { shard, to, installed }));
        }
    }

    /// Time has passed: asks again, asks at last what the rate limit held back, and gives up on the idle.
    pub fn tick<R>(&mut self, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let TransferConfig { idle, retry, offer, .. } = self.config;
        self.incoming.retain(|_, transfer| transfer.is_writing() || now.since(transfer.heard_at) <= idle);
        let shards: Vec<ShardId> = self.incoming.keys().copied().collect();
        for shard in shards {
            if let Some(transfer) = self.incoming.get_mut(&shard).filter(|t| t.misses(retry, now)) {
                transfer.asked_at = None;
            }
            self.ask(shard, now, out);
        }
        let patience = |o: &Outgoing| if o.taken_up { idle } else { offer };
        let expired: Vec<SnapshotId> =
            self.outgoing.iter().filter(|(_, o)| now.since(o.used_at) > patience(o)).map(|(id, _)| *id).collect();
        for id in expired {
            if let Some(Outgoing { shard, to, .. }) = self.outgoing.remove(&id) {
                let installed = false;
                out.push(StateOutput::Consensus(ConsensusInput::SnapshotReported { shard, to, installed }));
            }
        }
    }

    /// Tells the sender what was written, if that is news to it, and how much it may send.
    fn ask<R>(&mut self, shard: ShardId, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let patience = self.config.retry * SILENT_RETRIES;
        let others = self.incoming.iter().filter(|(id, t)| **id != shard && t.has_turn(patience, now)).count();
        let window = self.window(others + 1);
        let Some(transfer) = self.incoming.get_mut(&shard) else { return };
        if now + AHEAD < self.paid_until || (others >= INCOMING_MAX && !transfer.has_turn(patience, now)) {
            return;
        }
        if let Some(after) = transfer.ask(now) {
            let (id, max_bytes) = (transfer.id, window);
            out.push(StateOutput::Send(transfer.from, PeerMessage::SnapshotFetch { shard, id, after, max_bytes }));
        }
    }

    /// Bytes that each of several transfers may have under way: no more than come ahead of the rate, and a chunk at least.
    fn window(&self, transfers: usize) -> u32 {
        let TransferConfig { chunk_bytes, window_chunks, bytes_per_second, .. } = self.config;
        let ahead = bytes_per_second.saturating_mul(AHEAD.as_millis() as u64) / 1_000;
        let all = u64::from(chunk_bytes).saturating_mul(u64::from(window_chunks)).min(ahead);
        u32::try_from(all / transfers.max(1) as u64).unwrap_or(u32::MAX).max(chunk_bytes)
    }
}

#[cfg(test)]
mod tests;
