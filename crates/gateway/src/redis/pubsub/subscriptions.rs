//! The commands that subscribe and unsubscribe, and what a subscriber may send.

use super::{Hub, Kind, Subscriber, confirmation};
use crate::context::Context;
use crate::redis::deferred::Replies;
use crate::redis::requester::Requester;
use bytes::Bytes;
use cluster::Layout;
use command::{Reply, Spec, Trait};
use smallvec::smallvec;
use std::sync::Arc;

/// A connection's subscriptions; empty until the first one.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(Option<Arc<Subscriber>>);

impl Subscriptions {
    pub(crate) fn subscribe(
        &mut self,
        who: &Requester,
        word: &'static str,
        kind: Kind,
        names: &[Bytes],
        cx: Context<'_>,
    ) -> Replies {
        if self.0.is_none() {
            let client = cx.gateway.clients.get(who.id.client);
            self.0 = client.map(|client| {
                Arc::new(Subscriber::new(client, who.namespace.id).shared(who.namespace.layout == Layout::Colocated))
            });
        }
        let Some(subscriber) = &self.0 else {
            return smallvec![Reply::error("ERR the connection is being closed")];
        };
        let one = |name| {
            if cx.gateway.hub.subscribe(subscriber, kind, name) {
                confirmation(word, Some(name), subscriber.count(kind))
            } else {
                Reply::error("ERR the connection has reached its limit of subscriptions")
            }
        };
        let replies = names.iter().map(one).collect();
        // The ACL may have changed since the command was admitted. An ACL change checks subscriptions after it is
        // installed, and this checks the ACL after subscribing, so at least one of them sees a forbidden subscription.
        if !who.may_keep_subscriptions(kind, names, cx) {
            subscriber.client.close_after_replies();
        }
        replies
    }

    pub(crate) fn unsubscribe(&self, word: &'static str, kind: Kind, names: &[Bytes], cx: Context<'_>) -> Replies {
        let held = self.names(kind);
        let names = if names.is_empty() { &held } else { names };
        let count = || self.0.as_ref().map_or(0, |s| s.count(kind));
        if names.is_empty() {
            return smallvec![confirmation(word, None, count())];
        }
        let one = |name| {
            if let Some(subscriber) = &self.0 {
                cx.gateway.hub.unsubscribe(subscriber, kind, name);
            }
            confirmation(word, Some(name), count())
        };
        names.iter().map(one).collect()
    }

    /// Ends all subscriptions.
    pub(crate) fn unsubscribe_all(&self, hub: &Hub) {
        self.0.iter().for_each(|subscriber| hub.unsubscribe_all(subscriber));
    }

    /// The channels or patterns of one kind.
    pub(crate) fn names(&self, kind: Kind) -> Vec<Bytes> {
        self.0.as_ref().map(|subscriber| subscriber.names(kind)).unwrap_or_default()
    }

    /// Whether the connection is a RESP2 subscriber, which can use only a few commands.
    pub(crate) fn in_subscriber_mode(&self, resp: u8) -> bool {
        resp == 2 && self.0.as_ref().is_some_and(|s| s.client.is_subscribed())
    }

    /// Checks that a command is allowed in subscriber mode, if the connection is in it.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn check_mode(&self, spec: &Spec, resp: u8) -> Result<(), Reply> {
        if !self.in_subscriber_mode(resp)
            || spec.channels.changes_subscriptions()
            || spec.has(Trait::AllowedWhileSubscribed)
        {
            return Ok(());
        }
        let only = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
        Err(Reply::Error(format!("ERR Can't execute '{}': {only}", spec.name).into()))
    }
}
