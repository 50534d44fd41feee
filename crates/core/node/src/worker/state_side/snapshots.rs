//! Connects snapshot transfers (`transfer`) to the shards that send and install them.

use super::transfer::{Copied, Transfers};
use super::{StateSide, fence};
use crate::io::{StateInput, StateOutput};
use crate::replica::{AppliedState, Round};
use cluster::PeerMessage;
use consensus::{MessageKind, SnapshotMeta};
use stdx::{Mono, NodeId, ShardId, WallMs};
use storage::{Applied, EngineError};

impl<R: Clone> StateSide<R> {
    pub(super) fn snapshot(
        &mut self,
        from: NodeId,
        message: PeerMessage,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let id = match &message {
            PeerMessage::SnapshotOffer { shard, .. }
            | PeerMessage::SnapshotFetch { shard, .. }
            | PeerMessage::SnapshotData { shard, .. } => *shard,
            PeerMessage::SnapshotGone { shard, id } => return self.transfers.gone(from, *shard, *id),
            PeerMessage::SnapshotDone { shard, id, node, installed } => {
                return self.transfers.done(*shard, *id, *node, *installed, out);
            }
            _ => return debug_assert!(false, "only snapshot messages come through this door"),
        };
        let Some(shard) = self.shards.get_mut(&id) else {
            if let PeerMessage::SnapshotData { shard, id, .. } = message {
                self.transfers.decline(from, shard, id, out);
            }
            return;
        };
        if let Err(error) = transfer_step(&mut self.transfers, shard.state(), from, message, now, out) {
            self.transfer_failed(id, &error, now, wall, out);
        }
    }

    /// Handles the result of a `CopyTask`.
    pub(super) fn copied(&mut self, copied: Copied, now: Mono, wall: WallMs, out: &mut Vec<StateOutput<R>>) {
        let id = copied.shard();
        let was_installing = self.transfers.is_installing(id);
        let Some(shard) = self.shards.get_mut(&id) else { return };
        match self.transfers.copied(copied, shard.state().position(), now, out) {
            Ok(true) => {
                let round = &mut Round { now, wall, rng: &mut self.rng, out };
                if let Err(error) = shard.installed(round) {
                    self.failed |= fence(shard, &error, round);
                }
            }
            Ok(false) => {}
            Err(error) => self.transfer_failed(id, &error, now, wall, out),
        }
        if self.transfers.is_installing(id) {
            return;
        }
        self.touched.insert(id);
        if was_installing {
            for event in self.held.remove(&id).unwrap_or_default() {
                self.handle(StateInput::Event(event), now, wall, out);
            }
            let waited = self.shards.get_mut(&id).map(|shard| shard.take_waiting()).unwrap_or_default();
            self.handle(StateInput::Tasks(waited), now, wall, out);
        }
    }

    fn transfer_failed(
        &mut self,
        id: ShardId,
        error: &EngineError,
        now: Mono,
        wall: WallMs,
        out: &mut Vec<StateOutput<R>>,
    ) {
        let Some(shard) = self.shards.get_mut(&id) else { return };
        // After a full disk or an I/O error, the leader offers a snapshot again.
        match error {
            EngineError::Full(why) => shard.state().snapshot_lacks_space(why, out),
            EngineError::Io(why) => out.push(StateOutput::TransferFailed(id, why.clone())),
            _ => self.failed |= fence(shard, error, &mut Round { now, wall, rng: &mut self.rng, out }),
        }
    }
}

/// Takes a transfer one step further.
fn transfer_step<R: Clone>(
    transfers: &mut Transfers,
    state: &AppliedState,
    from: NodeId,
    message: PeerMessage,
    now: Mono,
    out: &mut Vec<StateOutput<R>>,
) -> Result<(), EngineError> {
    match message {
        PeerMessage::SnapshotOffer { shard, id, meta, message, .. }
            if message.kind == MessageKind::Repair && (!state.awaits_repair() || meta.index <= state.position()) =>
        {
            transfers.decline(from, shard, id, out);
        }
        PeerMessage::SnapshotOffer { id, meta, stamp_ms, message, .. } => {
            let membership = meta.membership.encode();
            let applied = Applied { index: meta.index, term: meta.term, stamp_ms, membership };
            if let Some(local) = &state.handle.local {
                transfers.offered(from, id, applied, message, local, state.position(), now, out)?;
            }
        }
        PeerMessage::SnapshotFetch { shard, id, after, max_bytes } => {
            transfers.fetch(from, shard, id, after, max_bytes, now, out);
        }
        PeerMessage::SnapshotData { shard: at, id, after, chunk } => {
            transfers.received(from, at, id, after.as_ref(), chunk, state.position(), now, out);
        }
        _ => {}
    }
    Ok(())
}

/// Keeps a snapshot for a peer to fetch, unless this replica is quarantined.
pub(super) fn snapshot_for(
    state: &AppliedState,
    to: NodeId,
    transfers: &mut Transfers,
    now: Mono,
) -> Result<Option<SnapshotMeta>, EngineError> {
    if state.is_quarantined {
        return Ok(None);
    }
    let id = state.handle.id;
    let snapshot = state.store.snapshot()?;
    let applied = snapshot.applied().clone();
    let meta = consensus::Membership::decode(applied.membership.clone())
        .map(|membership| SnapshotMeta { index: applied.index, term: applied.term, membership })
        .map_err(|e| EngineError::Damaged(format!("membership of {id}: {e}")))?;
    transfers.offer(id, to, snapshot, meta.clone(), now);
    Ok(Some(meta))
}
