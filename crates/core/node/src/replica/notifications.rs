//! The notifications of an applied entry: pub/sub messages, and invalidations of client-side cache entries.

use super::Context;
use crate::io::StateOutput;
use crate::shared::ShardHandle;
use cluster::{Changes, Feature, Layout, PeerMessage, Publication};
use command::ChangedKeys;
use state::{Notice, Origin, ProposalBuilder};

/// The notifications to send when a proposal is applied. Changed keys are recorded only while client tracking is on.
#[derive(Debug, Default)]
pub struct Notifications {
    pub notices: Vec<Notice>,
    pub changed: ChangedKeys,
}

impl Notifications {
    /// No message and no invalidation.
    pub fn none() -> Notifications {
        Notifications { notices: Vec::new(), changed: ChangedKeys::NONE }
    }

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

/// Publishes the messages of an applied entry, and returns its invalidations. A term's first entry invalidates all keys: the
/// proposals of earlier leaders are applied by then, and their invalidations may never have been sent.
pub(super) fn announce<R>(
    notifications: Option<Notifications>,
    begins_term: bool,
    cx: &mut Context<'_, R>,
) -> Option<Changes> {
    let (Notifications { notices, changed }, handle) = (notifications.unwrap_or_else(Notifications::none), cx.handle());
    if notices.iter().any(|notice| notice.origin != Origin::Event) && handle.has_transactions() {
        note_messages(cx);
    }
    // Before the replies: once a writer has its reply, the messages are on their way to subscribers.
    for notice in notices {
        publish(handle, notice, cx.out);
    }
    let keys = if begins_term { ChangedKeys::Unknown } else { changed };
    let has_changes = keys.listed().is_none_or(|keys| !keys.is_empty());
    if has_changes { changes(handle, keys) } else { None }
}

/// Records that a shard of a grown namespace publishes. The announcement reaches a client's node before the reply.
fn note_messages<R>(cx: &mut Context<'_, R>) {
    let (handle, own) = (&*cx.state.handle, cx.state.node);
    let is_understood = handle.map().is_some_and(|map| map.cluster_version.allows(Feature::TransactionalMessages));
    if is_understood && handle.messages.note_message(cx.now) {
        StateOutput::broadcast(&PeerMessage::Publishing { shard: handle.id }, handle, own, cx.out);
    }
}

/// Invalidates all keys when a replica is removed, because it reports no later change.
pub fn final_invalidation(handle: &ShardHandle) -> Option<Changes> {
    changes(handle, ChangedKeys::Unknown)
}

fn changes(handle: &ShardHandle, keys: ChangedKeys) -> Option<Changes> {
    handle.is_tracked().then_some(Changes { namespace: handle.namespace, keys })
}

/// Redis Cluster clients subscribe to keyspace events on every master, and to a shard channel on its slot's leader,
/// so only this node publishes those. Keyspace events stay in their site, because a merge raises them again.
fn publish<R>(handle: &ShardHandle, Notice { channel, payload, origin }: Notice, out: &mut Vec<StateOutput<R>>) {
    let sharded = origin == Origin::ShardPublish;
    let publication = Publication { namespace: handle.namespace, sharded, channel, payload };
    if handle.layout == Layout::Sharded && origin != Origin::Publish {
        return out.push(StateOutput::PublishHere(publication));
    }
    if origin != Origin::Event
        && let Some(map) = handle.map()
    {
        out.extend(publication.for_other_sites(&map).map(StateOutput::Publish));
    }
    out.push(StateOutput::Publish(publication));
}
