//! Takes the state side's proposals into a group's log, or refuses them.

use super::{ConsensusSide, Slot};
use crate::io::{ConsensusOutput, StateEvent};
use crate::space::Claim;
use bytes::Bytes;
use command::Fault;
use consensus::{ProposeError, Role};
use std::collections::BTreeSet;
use stdx::{Mono, NodeId, ShardId};
use storage::Disk;

/// The fields of `ConsensusInput::Propose`.
pub(super) struct Proposals {
    pub epoch: u64,
    pub sequence: u64,
    pub term: u64,
    pub entries: Vec<Bytes>,
    pub claim: Claim,
}

/// Whether this node, and a majority, have disk space for another entry.
#[derive(Clone, Copy)]
struct FreeSpace {
    here: bool,
    majority: bool,
}

impl<D: Disk + Clone> ConsensusSide<D> {
    /// Appends proposals to a group's log, and reports the first refused one, if any.
    pub(super) fn propose(&mut self, shard: ShardId, proposals: Proposals, now: Mono, out: &mut Vec<ConsensusOutput>) {
        let Proposals { epoch, sequence, term, entries, claim } = proposals;
        let total = entries.len() as u64;
        let weakest_claim = self.weakest_claim();
        let Some(slot) = self.slots.get_mut(&shard) else {
            let fault = Fault::NotLeader { leader: None };
            out.push(ConsensusOutput::State(StateEvent::Refused { shard, sequence, count: total, fault }));
            return;
        };
        slot.wake(now);
        slot.active_at = now;
        self.touched.insert(shard);
        let mut first = None;
        let mut taken = 0;
        let free_space = FreeSpace {
            here: !self.disk_full,
            majority: slot.majority_has_space(self.node, self.disk_full, &self.full),
        };
        if !free_space.here && free_space.majority {
            slot.transfer_to_eligible(&self.config.raft, now);
        }
        let mut refusal = slot.refuses(epoch, term, free_space);
        if matches!(refusal, None | Some(Fault::DiskFull)) {
            let bytes = entries.iter().map(|entry| entry.len() as u64).sum();
            let is_served = if claim == Claim::Growth { refusal.is_none() } else { claim >= weakest_claim };
            refusal = (!is_served || !self.space.admits(bytes, claim)).then_some(Fault::DiskFull);
            if refusal.is_none() {
                self.space = self.space.after(bytes);
                self.reserve_used += if claim == Claim::Growth { 0 } else { bytes };
            }
        }
        for data in entries {
            if refusal.is_some() {
                break;
            }
            match slot.group.propose(data) {
                Ok(position) => {
                    first.get_or_insert(position.index);
                    taken += 1;
                }
                Err(error) => refusal = Some(fault_of(&error)),
            }
        }
        if let Some(index) = first {
            out.push(ConsensusOutput::State(StateEvent::Proposed { shard, sequence, count: taken, term, index }));
        }
        let Some(fault) = refusal else { return };
        slot.refused_epoch = epoch;
        if fault == Fault::DiskFull {
            self.require_claim(shard, claim, out);
        }
        let (sequence, count) = (sequence + taken, total - taken);
        out.push(ConsensusOutput::State(StateEvent::Refused { shard, sequence, count, fault }));
    }
}

impl<D: Disk + Clone> Slot<D> {
    /// Why proposals of this epoch and term are refused, if they are.
    fn refuses(&self, epoch: u64, term: u64, free_space: FreeSpace) -> Option<Fault> {
        if epoch <= self.refused_epoch || self.group.term() != term || self.group.role() != Role::Leader {
            Some(Fault::NotLeader { leader: self.group.leader() })
        } else if free_space.here && free_space.majority {
            None
        } else if free_space.majority && self.group.eligible_transferee().is_some() {
            // Leadership is moving to a node with free space.
            Some(Fault::NotLeader { leader: None })
        } else {
            Some(Fault::DiskFull)
        }
    }

    /// Whether a majority of voters is believed to have free space. Refusing early keeps an entry from waiting for
    /// space with an unknown outcome.
    pub(super) fn majority_has_space(&self, node: NodeId, disk_full: bool, full: &BTreeSet<NodeId>) -> bool {
        let voters = &self.group.membership().voters;
        let without = voters.iter().filter(|v| if **v == node { disk_full } else { full.contains(v) }).count();
        2 * without < voters.len()
    }
}

fn fault_of(error: &ProposeError) -> Fault {
    match error {
        ProposeError::Busy => Fault::Overloaded,
        ProposeError::NotLeader { leader } => Fault::NotLeader { leader: *leader },
        ProposeError::TransferInProgress => Fault::NotLeader { leader: None },
        ProposeError::TooLarge => Fault::TooLarge("the effects of the command exceed the limit of one log entry"),
    }
}
