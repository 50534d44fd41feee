//! The messages between a shard's leader and the other leaders of its transactions, itself included.
//!
//! Invariants:
//! - A message that depends on a proposal leaves only after that proposal is applied, and is dropped with its epoch.
//! - A vote or a commit does not overtake what the shard has published ([`crate::recent_messages`]).

use super::message::{Body, Envelope, Message, Watcher};
use crate::io::StateOutput;
use crate::replica::{Context, Proposer};
use bytes::Bytes;
use cluster::{Control, TransactionMessages};
use command::{Fault, Reply};
use prost::Message as _;
use state::Watches;
use state::cross_shard::TransactionId;
use std::collections::{BTreeMap, VecDeque};
use stdx::{NodeId, ShardId};

/// Messages that wait for a busy leader. Further ones are dropped, and their senders repeat them.
const INBOX_MAX: usize = 16_384;
/// An envelope takes no further message at this size.
const ENVELOPE_BYTES: usize = 1 << 20;

/// This round's messages for other shards.
#[derive(Default)]
pub struct Outbox(BTreeMap<ShardId, Vec<Message>>);

impl Outbox {
    /// Sends the messages, in one envelope for each shard. `order` is the number of the latest evaluation.
    #[inline(always)]
    pub fn flush<R>(&mut self, order: u64, cx: &mut Context<'_, R>) {
        if !self.0.is_empty() {
            self.send_all(order, cx);
        }
    }

    fn send_all<R>(&mut self, order: u64, cx: &mut Context<'_, R>) {
        while let Some((to, messages)) = self.0.pop_first() {
            cx.handle().transactions.count(|counts| counts.messages += messages.len() as u64);
            let mut messages = messages.into_iter().peekable();
            while messages.peek().is_some() {
                let (mut envelope, mut bytes) = (Envelope { from: cx.handle().id.0, messages: Vec::new(), order }, 0);
                while let Some(message) = messages.next_if(|_| bytes < ENVELOPE_BYTES) {
                    bytes += message.encoded_len();
                    envelope.messages.push(message);
                }
                let encoded = TransactionMessages(envelope.encode_to_vec().into());
                if cx.handle().messages.exist(cx.now) && envelope.messages.iter().any(Message::may_lead_to_messages) {
                    cx.out.push(StateOutput::SendAfterMessages(to, encoded));
                } else {
                    cx.send(to, Control::Transactions(encoded));
                }
            }
        }
    }
}

pub(super) struct Mail {
    /// This shard.
    pub shard: ShardId,
    pub inbox: VecDeque<(ShardId, Message)>,
    pub outbox: Outbox,
    /// The latest evaluation that another shard has reported.
    pub others_order: u64,
    /// Messages to send once the proposal with this sequence is applied.
    held_back: Vec<(u64, ShardId, Message)>,
}

impl Mail {
    pub fn new(shard: ShardId, outbox: Outbox) -> Mail {
        Mail { shard, inbox: VecDeque::new(), outbox, others_order: 0, held_back: Vec::new() }
    }

    /// Takes an envelope from another shard, and returns the reply.
    pub fn receive(&mut self, encoded: &Bytes) -> Result<Reply, Fault> {
        if self.inbox.len() >= INBOX_MAX {
            return Err(Fault::Overloaded);
        }
        let Ok(Envelope { from, messages, order }) = Envelope::decode(encoded.clone()) else {
            return Ok(Reply::error("ERR the messages of a transaction do not decode"));
        };
        self.others_order = self.others_order.max(order);
        self.inbox.extend(messages.into_iter().map(|message| (ShardId(from), message)));
        Ok(Reply::OK)
    }

    pub fn send(&mut self, to: ShardId, message: Message) {
        if to == self.shard {
            self.inbox.push_back((to, message));
        } else {
            self.outbox.0.entry(to).or_default().push(message);
        }
    }

    pub fn send_all(&mut self, messages: impl IntoIterator<Item = (ShardId, Message)>) {
        messages.into_iter().for_each(|(to, message)| self.send(to, message));
    }

    pub fn send_when_applied(&mut self, sequence: u64, to: ShardId, message: Message) {
        self.held_back.push((sequence, to, message));
    }

    /// Sends a message once the entry under construction is applied, which also proves that this replica leads.
    pub fn send_when_logged<R: Clone>(
        &mut self,
        to: ShardId,
        message: Message,
        proposer: &mut Proposer<R>,
        cx: &mut Context<'_, R>,
    ) {
        proposer.force_entry(cx);
        self.send_when_applied(proposer.next_sequence(), to, message);
    }

    /// Whether a transaction cannot go on until the proposal with this sequence is applied.
    pub fn awaits(&self, sequence: u64) -> bool {
        let is_urgent = |message: &Message| !matches!(message.body, Some(Body::Installed(())));
        self.held_back.iter().any(|(awaited, _, message)| *awaited == sequence && is_urgent(message))
    }

    /// A proposal of this leader was applied.
    pub fn applied(&mut self, sequence: u64) {
        if !self.held_back.is_empty() {
            let due = Vec::from_iter(self.held_back.extract_if(.., |(awaited, ..)| *awaited <= sequence));
            self.send_all(due.into_iter().map(|(_, to, message)| (to, message)));
        }
    }

    /// Tells other shards of the watches that this node's sessions have dropped.
    pub fn unwatch_ended(&mut self, watches: &mut Watches, node: NodeId) {
        for ended in watches.take_ended() {
            let body = Body::Unwatch(Watcher { node: node.0, client: ended.watcher });
            ended.shards.into_iter().for_each(|to| self.send(to, Message::new(TransactionId::default(), body.clone())));
        }
    }
}
