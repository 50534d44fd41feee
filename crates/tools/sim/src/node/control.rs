//! The node's own requests to the leaders of shards, as crates/host/src/process/hosting.rs sends them.

use super::{NodeEffect, SimNode, Waiter};
use cluster::{AdminCommand, Control, PeerMessage, Work};
use node::{ConsensusInput, Task};
use stdx::{Mono, ShardId};

impl SimNode {
    /// Submits an admin command, and drops its answer.
    pub fn suggest(&mut self, command: &AdminCommand, now: Mono, out: &mut Vec<NodeEffect>) {
        self.tell_leader(ShardId::SYSTEM, command.clone().into(), now, out);
    }

    /// Sends a control message to the leader of a shard, and drops its answer.
    pub fn tell_leader(&mut self, shard: ShardId, control: Control, now: Mono, out: &mut Vec<NodeEffect>) {
        // No connection has this number.
        let nobody = Waiter::Client { connection: u64::MAX, slot: 0, part: 0, shard };
        self.submit_control(shard, control, nobody, now, out);
    }

    /// Makes the replica of a shard its only voter, as an operator does in a recovery.
    pub fn force_sole_voter(&mut self, shard: ShardId, out: &mut Vec<NodeEffect>) {
        self.consensus_input(self.worker_of(shard), ConsensusInput::ForceSoleVoter(shard), out);
    }

    /// Sends the messages of transactions to a shard, through the disruptor if the plan has one.
    pub fn send_transactions(
        &mut self,
        shard: ShardId,
        encoded: cluster::TransactionMessages,
        now: Mono,
        out: &mut Vec<NodeEffect>,
    ) {
        if self.disruptions.is_some() {
            out.push(NodeEffect::Transactions(shard, encoded));
        } else {
            self.tell_leader(shard, Control::Transactions(encoded), now, out);
        }
    }

    /// A control message as this node would forward it. Nothing waits for its answer.
    pub fn forwarded_control(&self, shard: ShardId, control: Control) -> Box<PeerMessage> {
        Box::new(PeerMessage::Forward { id: u64::MAX, request: self.gateway.control(shard, control).into() })
    }

    /// Submits an operator's admin command. The answer comes under `number`.
    pub fn submit_command(&mut self, number: u64, command: &AdminCommand, now: Mono, out: &mut Vec<NodeEffect>) {
        self.submit_control(ShardId::SYSTEM, command.clone().into(), Waiter::Operator(number), now, out);
    }

    /// Sends a control message to the leader of a shard, and gives its answer to `to`.
    pub fn submit_control(
        &mut self,
        shard: ShardId,
        control: Control,
        to: Waiter,
        now: Mono,
        out: &mut Vec<NodeEffect>,
    ) {
        self.submit(shard, Work::Control(control), to, now, out);
    }

    /// Sends a request to the leader of a shard, and gives its answer to `to`.
    pub fn submit(&mut self, shard: ShardId, work: Work, to: Waiter, now: Mono, out: &mut Vec<NodeEffect>) {
        let task = Task::new(self.gateway.own_request(shard, work), now, to);
        self.dispatch(out, |d, o| d.submit(task, now, o));
    }
}
