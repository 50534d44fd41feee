//! The notifications of an applied entry: pub/sub messages, and invalidations of client-side cache entries.

use super::Shard;
use crate::io::StateOutput;
use crate::shared::ShardHandle;
use crate::worker::entry::Payload;
use cluster::{Changes, Layout, Publication};
use state::{ChangedKeys, Notice, Origin, ProposalBuilder};

/// The notifications to send when a proposal is applied. Changed keys are recorded only while client tracking is on.
#[derive(Debug, Default)]
pub struct Notifications {
    pub notices: Vec<Notice>,
    pub changed: ChangedKeys,
}

impl Notifications {
    /// Takes the notifications of the entry under construction.
    pub fn of(builder: &mut ProposalBuilder) -> Notifications {
        Notifications { notices: builder.take_notices(), changed: builder.take_changes() }
    }
}

/// The builder of the next entry.
pub(super) fn begin(handle: &ShardHandle, sequence: u64) -> ProposalBuilder {
    let builder = ProposalBuilder::new(sequence);
    if handle.is_tracked() { builder.noting_changes() } else { builder }
}

impl<R: Clone> Shard<R> {
    /// Publishes the messages of the applied entry at `index`, and returns its invalidations. A term's first entry
    /// invalidates all keys: the proposals of earlier leaders are applied by then, and their invalidations may never
    /// have been sent.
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
        // Before the replies: once a writer has its reply, the messages are on their way to subscribers.
        out.extend(notices.into_iter().map(|notice| self.publication(notice)));
        let keys = changed.filter(|_| !begins);
        let has_changes = keys.as_ref().is_none_or(|keys| !keys.is_empty());
        if has_changes { self.changes(keys) } else { None }
    }

    /// Invalidates all keys when this replica is removed, because it reports no later change.
    pub fn final_invalidation(&self) -> Option<Changes> {
        self.changes(None)
    }

    fn changes(&self, keys: ChangedKeys) -> Option<Changes> {
        self.handle.is_tracked().then(|| Changes { namespace: self.handle.namespace, keys })
    }

    /// Redis Cluster clients subscribe to keyspace events on every master, and to a shard channel on its slot's leader,
    /// so only this node publishes those.
    fn publication(&self, Notice { channel, payload, origin }: Notice) -> StateOutput<R> {
        let sharded = origin == Origin::ShardPublish;
        let publication = Publication { namespace: self.handle.namespace, sharded, channel, payload };
        match self.handle.layout {
            Layout::Sharded if origin != Origin::Publish => StateOutput::PublishHere(publication),
            _ => StateOutput::Publish(publication),
        }
    }
}
