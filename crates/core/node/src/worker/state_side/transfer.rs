//! Snapshot transfer. The receiver acknowledges the last key written and grants a window after it. So it controls the
//! flow, both ends use bounded memory, and a broken link resumes from that key. The data is written beside the old
//! state and switched in at the end; only then is Raft notified.
//!
//! ```text
//!   sender                                                receiver
//!   Outgoing ◀──────── SnapshotFetch(after, window) ───── Incoming
//!      │ ▲                                                  │ ▲
//!      ▼ │ chunk            SnapshotData, SnapshotData, … ──▶ │ written, installed
//!   CopyTask                                              CopyTask
//! ```
//!
//! A sender that hears nothing probes with an empty chunk. A receiver without that transfer, such as one that has restarted,
//! answers `SnapshotDone`, so that the next offer does not wait for `TransferConfig::idle`.
//!
//! Every read or write of the engine is a `CopyTask`, which the shell runs on another thread, so clients do not wait for it.
//!
//! Invariants:
//! - At most one snapshot is offered per shard and peer, and at most one is received per shard.
//! - An installation begins only after the last chunk has arrived, and only if the snapshot is ahead of the replica.

mod copy;
mod incoming;
mod outgoing;

pub use copy::{Copied, CopyTask};

use crate::io::{ConsensusInput, StateOutput};
use crate::local::Local;
use bytes::Bytes;
use cluster::{PeerMessage, SnapshotChunk, SnapshotId};
use consensus::{Message, SnapshotMeta};
use copy::{Outcome, checksum};
use incoming::Incoming;
use outgoing::Outgoing;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};
use storage::{Applied, EngineError, ReplicaSnapshot};

/// The settings of snapshot transfer.
#[derive(Clone, Copy, Debug)]
pub struct TransferConfig {
    /// The target size of a chunk, in bytes. All other traffic to the same peer waits while one is sent.
    pub chunk_bytes: u32,
    /// Chunks that one worker may have requested and not yet written, in all its transfers together.
    pub window_chunks: u32,
    /// The most bytes per second that one worker receives, to protect foreground traffic.
    pub bytes_per_second: u64,
    /// Chunks that do not arrive within this time are requested again, and a silent receiver is probed.
    pub retry: Duration,
    /// An offer without a fetch within this time counts as lost, and is repeated.
    pub offer: Duration,
    /// Either end abandons a transfer that is idle for this long.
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

/// How far a worker may run ahead of its rate limit. Otherwise every chunk, however small, would wait for a tick.
const AHEAD: Duration = Duration::from_millis(100);
/// Snapshots that a worker receives at a time: each buffers some megabytes. The others wait, and are offered again
/// meanwhile.
const INCOMING_MAX: usize = 4;
/// A transfer whose sender is unreachable for this multiple of `TransferConfig::retry` does not count towards `INCOMING_MAX`.
const UNREACHABLE_RETRIES: u32 = 3;

/// All transfers of one worker, in both directions.
pub struct Transfers {
    node: NodeId,
    config: TransferConfig,
    next_id: u64,
    outgoing: BTreeMap<SnapshotId, Outgoing>,
    incoming: BTreeMap<ShardId, Incoming>,
    /// Incoming transfers that were begun.
    attempts: u64,
    /// When the bytes received so far are paid for at the permitted rate.
    paid_until: Mono,
}

impl Transfers {
    /// No transfers. `first_id` must differ between two incarnations of the process, so that an old fetch finds nothing.
    pub fn new(node: NodeId, config: TransferConfig, first_id: u64) -> Transfers {
        Transfers {
            node,
            config,
            next_id: first_id,
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            attempts: 0,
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

    /// Sends the offer for a snapshot, with the Raft message that announces it.
    pub fn announce<R>(&mut self, shard: ShardId, message: Box<Message>, now: Mono, out: &mut Vec<StateOutput<R>>) {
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

    /// A peer has written all pairs up to a key, and accepts `max_bytes` after it.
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
        out.extend(offer.read_on(id, self.config.chunk_bytes as usize).map(Box::new).map(StateOutput::Copy));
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
                out.extend(offer.read_on(id, self.config.chunk_bytes as usize).map(Box::new).map(StateOutput::Copy));
                Ok(())
            }
            Err(error) => {
                offer.was_not_read();
                out.push(StateOutput::Send(to, PeerMessage::SnapshotGone { shard, id }));
                Err(error)
            }
        }
    }

    /// A peer offers a snapshot to a local replica whose applied index is `held`, or 0 if its data is damaged.
    ///
    /// # Errors
    /// When the engine cannot take it.
    pub fn offered<R>(
        &mut self,
        from: NodeId,
        id: SnapshotId,
        applied: Applied,
        message: Box<Message>,
        local: &Local,
        held: u64,
        now: Mono,
        out: &mut Vec<StateOutput<R>>,
    ) -> Result<(), EngineError> {
        let Local { replica, directory, .. } = local;
        let shard = replica.shard();
        if applied.index <= held {
            // The replica has caught up from the log meanwhile: let Raft tell the leader so.
            out.push(StateOutput::Consensus(ConsensusInput::SnapshotInstalled { shard, message }));
            return Ok(());
        }
        match self.incoming.get_mut(&shard) {
            // The sender repeats its offer if it is still needed after the installation.
            Some(current) if current.is_installing => return Ok(()),
            Some(current) if (current.id, current.from) == (id, from) => current.asked_at = None,
            _ => {
                let install = replica.begin_install(applied)?;
                self.attempts += 1;
                self.incoming
                    .insert(shard, Incoming::new(id, from, self.attempts, install, directory.clone(), message, now));
            }
        }
        self.ask(shard, now, out);
        Ok(())
    }

    /// A chunk has arrived. `held` is as in `offered`.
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
        let Some(transfer) = self.incoming.get_mut(&shard).filter(|t| (t.id, t.from) == (id, from)) else {
            return self.decline(from, shard, id, out);
        };
        if transfer.is_complete || chunk.is_probe() {
            return;
        }
        // A damaged chunk counts as lost.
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

    /// Tells the sender that this node does not receive its snapshot.
    pub fn decline<R>(&self, from: NodeId, shard: ShardId, id: SnapshotId, out: &mut Vec<StateOutput<R>>) {
        out.push(StateOutput::Send(from, PeerMessage::SnapshotDone { shard, id, node: self.node, installed: false }));
    }

    /// Handles the result of a `CopyTask`. `held` is as in `offered`. Returns whether the replica's state was replaced.
    ///
    /// # Errors
    /// When the engine fails. The transfer ends, and the peer is notified.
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
            Outcome::Written(attempt, _) if self.incoming.get(&shard).is_none_or(|t| t.attempt != attempt) => {
                return Ok(false);
            }
            Outcome::Written(_, result) => result.map(Some),
            Outcome::Installed(result) => result.map(|()| None),
        };
        let Some(transfer) = self.incoming.get_mut(&shard).filter(|t| (t.id, t.from) == (id, peer)) else {
            // Abandoned meanwhile: the written data is dropped here.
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

    /// Starts writing the received chunks, unless a write is running.
    fn write_on<R>(&mut self, shard: ShardId, held: u64, out: &mut Vec<StateOutput<R>>) {
        let Some(transfer) = self.incoming.get_mut(&shard) else { return };
        // The replica has caught up, perhaps from another leader's log: its state must not go back.
        if transfer.applied.index <= held {
            return self.end(shard, true, out);
        }
        out.extend(transfer.write_on(shard).map(Box::new).map(StateOutput::Copy));
    }

    /// Ends an incoming transfer. `installed` means that the replica is at least as new as the snapshot.
    fn end<R>(&mut self, shard: ShardId, installed: bool, out: &mut Vec<StateOutput<R>>) {
        let Some(Incoming { id, from, message, .. }) = self.incoming.remove(&shard) else { return };
        if installed {
            out.push(StateOutput::Consensus(ConsensusInput::SnapshotInstalled { shard, message }));
        }
        out.push(StateOutput::Send(from, PeerMessage::SnapshotDone { shard, id, node: self.node, installed }));
    }

    /// Whether a shard is installing a snapshot. Meanwhile nothing may be applied to its replica, or read from it.
    #[must_use]
    pub fn is_installing(&self, shard: ShardId) -> bool {
        self.incoming.get(&shard).is_some_and(|t| t.is_installing)
    }

    /// Abandons a shard's incoming transfer.
    pub fn cancel(&mut self, shard: ShardId) {
        self.incoming.remove(&shard);
    }

    /// The sender has dropped the snapshot, and will make a new offer.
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

    /// Repeats lost requests, sends the ones that the rate limit delayed, probes silent receivers, and abandons idle transfers.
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
        let timeout = |o: &Outgoing| if o.taken_up { idle } else { offer };
        let expired: Vec<SnapshotId> =
            self.outgoing.iter().filter(|(_, o)| now.since(o.used_at) > timeout(o)).map(|(id, _)| *id).collect();
        for id in expired {
            if let Some(Outgoing { shard, to, .. }) = self.outgoing.remove(&id) {
                let installed = false;
                out.push(StateOutput::Consensus(ConsensusInput::SnapshotReported { shard, to, installed }));
            }
        }
        for (id, offer) in &mut self.outgoing {
            out.extend(offer.probe(*id, retry, now).map(|probe| StateOutput::Send(offer.to, probe)));
        }
    }

    /// Sends the last written key and the window to the sender, unless it has them already.
    fn ask<R>(&mut self, shard: ShardId, now: Mono, out: &mut Vec<StateOutput<R>>) {
        let timeout = self.config.retry * UNREACHABLE_RETRIES;
        let others = self.incoming.iter().filter(|(id, t)| **id != shard && t.is_active(timeout, now)).count();
        let window = self.window(others + 1);
        let Some(transfer) = self.incoming.get_mut(&shard) else { return };
        if now + AHEAD < self.paid_until || (others >= INCOMING_MAX && !transfer.is_active(timeout, now)) {
            return;
        }
        if let Some(after) = transfer.ask(now) {
            let (id, max_bytes) = (transfer.id, window);
            out.push(StateOutput::Send(transfer.from, PeerMessage::SnapshotFetch { shard, id, after, max_bytes }));
        }
    }

    /// The window of each of `transfers` transfers, in bytes: together at most `AHEAD` at the rate limit, but at least
    /// a chunk each.
    fn window(&self, transfers: usize) -> u32 {
        let TransferConfig { chunk_bytes, window_chunks, bytes_per_second, .. } = self.config;
        let ahead = bytes_per_second.saturating_mul(AHEAD.as_millis() as u64) / 1_000;
        let all = u64::from(chunk_bytes).saturating_mul(u64::from(window_chunks)).min(ahead);
        u32::try_from(all / transfers.max(1) as u64).unwrap_or(u32::MAX).max(chunk_bytes)
    }

    /// Checks the module's invariants.
    pub fn check_invariants(&self) {
        let receivers: BTreeSet<_> = self.outgoing.values().map(|offer| (offer.shard, offer.to)).collect();
        assert_eq!(receivers.len(), self.outgoing.len(), "at most one snapshot is offered per shard and peer");
        for (shard, transfer) in &self.incoming {
            assert!(transfer.is_complete || !transfer.is_installing, "{shard}: only a complete snapshot is installed");
        }
    }
}

#[cfg(test)]
mod tests;
