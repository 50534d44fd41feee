//! What others are told of an entry that is applied: subscribers of its events, and those who keep copies of its keys.

use super::Shard;
use crate::io::StateOutput;
use crate::shared::ShardHandle;
use crate::worker::entry::Payload;
use cluster::{Changes, Layout, Publication};
use state::{ChangedKeys, Notice, Origin, ProposalBuilder};

/// What is to be told when a proposal is applied. Of one that was made while nobody kept copies, nobody knows what it changed.
#[derive(Debug, Default)]
pub struct Notifications {
    pub notices: Vec<Notice>,
    pub changed: ChangedKeys,
}

impl Notifications {
    /// What the entry under construction has to tell.
    pub fn of(builder: &mut ProposalBuilder) -> Notifications {
        Notifications { notices: builder.take_notices(), changed: builder.take_changes() }
    }
}

/// The builder of the next entry.
pub(super) fn begin(handle: &ShardHandle, sequence: u64) -> ProposalBuilder {
    let builder = ProposalBuilder::new(sequence);
    if handle.heard() { builder.noting_changes() } else { builder }
}

impl<R: Clone> Shard<R> {
    /// Publishes the events of the entry at `index`, which is applied, and gives what it changed, for those who keep copies. With the
    /// first entry of a reign anything may have changed: what earlier leaders proposed is applied by then, and they may not have come to
    /// tell of it.
    pub(super) fn announce(
        &mut self,
        (index, term): (u64, u64),
        payload: Option<&Payload>,
        begins: bool,
        out: &mut Vec<StateOutput<R>>,
    ) -> Option<Changes> {
        let nothing = Notifications { notices: Vec::new(), changed: Some(Vec::new()) };
        let Notifications { notices, changed } =
            self.pending.take_notifications(self.node, index, term, payload).unwrap_or(nothing);
        // Before the replies: who changed something knows that whoever subscribes was told.
        out.extend(notices.into_iter().map(|notice| self.publication(notice)));
        let keys = changed.filter(|_| !begins);
        let is_news = keys.as_ref().is_none_or(|keys| !keys.is_empty());
        if is_news { self.changes(keys) } else { None }
    }

    /// What those who keep copies are told when this replica goes: it tells of no change from then on.
    pub fn farewell(&self) -> Option<Changes> {
        self.changes(None)
    }

    fn changes(&self, keys: ChangedKeys) -> Option<Changes> {
        self.handle.heard().then(|| Changes { namespace: self.handle.namespace, keys })
    }

    /// Clients of a Redis Cluster subscribe to the events of keys on every master, and to a shard channel where its slot is led, so
    /// there only this node tells them.
    fn publication(&self, Notice { channel, payload, origin }: Notice) -> StateOutput<R> {
        let sharded = origin == Origin::ShardPublish;
        let publication = Publication { namespace: self.handle.namespace, sharded, channel, payload };
        match self.handle.layout {
            Layout::Sharded if origin != Origin::Publish => StateOutput::PublishHere(publication),
            _ => StateOutput::Publish(publication),
        }
    }
}
