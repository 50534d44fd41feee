//! Deferred commands, which run only after the replies to all earlier commands have been emitted.
//!
//! This gives three guarantees. The receiver of a message can read what its publisher wrote before. A subscription gets
//! every message after its confirmation, and none before. An aborted transaction has no side effects on its own
//! connection or on others.

use super::action::{Action, DeferredCommand};
use super::commands::pause;
use super::connection::{ConnectionState, ServedBy, served_by};
use super::context::{Context, Gateway};
use crate::gather::Gather;
use crate::pubsub::{Kind, Subscriber, confirmation};
use access::Users;
use bytes::Bytes;
use cluster::{Layout, NamespaceId, Pause, Publication};
use command::{Command, Reply, Spec};
use smallvec::{SmallVec, smallvec};
use std::sync::Arc;

/// The change was committed, and applies on the nodes that can decode it.
const UNREADABLE: Reply = Reply::error("ERR the users were changed by a later version that this node cannot read");

/// The approximate limit on the gateway's own replies within one transaction. All of them are held at once, and some
/// are thousands of times larger than their command. Replies that only echo their arguments stay within it.
const LOCAL_REPLY_BYTES_MAX: usize = command::MAX_VALUE_BYTES;
const LOCAL_REPLIES_TOO_LARGE: Reply = Reply::error(
    "ERR this node's reply to the transaction exceeds Polder's limit of 64 MiB; this command was not carried out",
);

type Replies = SmallVec<[Reply; 1]>;

/// The results of running deferred commands, for the connection task to act on.
#[derive(Debug, Default)]
pub struct DeferredEffects {
    /// The replies to the client.
    pub replies: Replies,
    /// Send the replies whatever `CLIENT REPLY` says, as for all subscription confirmations.
    pub ignores_reply_mode: bool,
    /// A subscription ended. Its queued messages must be written before the replies.
    pub unsubscribed: bool,
    /// Subscriptions changed. Hold the output from these replies on until the other nodes know of the change. Later
    /// commands run meanwhile.
    pub awaits_counts: bool,
    /// A newer user list was installed. Save it before the replies are written.
    pub users_changed: bool,
    /// Ask all other nodes to report changed keys to this node.
    pub starts_tracking: bool,
    /// A pause to send to all other nodes.
    pub pause: Option<Pause>,
    /// Messages to send to all other nodes.
    pub publications: Vec<Publication>,
    /// Queries to complete, in order, before the replies are written.
    pub gathers: Vec<Gather>,
}

impl DeferredEffects {
    fn record_broadcasts(&mut self, name: &str, state: &ConnectionState, cx: Context<'_>) {
        self.starts_tracking |= name == "client|tracking";
        self.awaits_counts |= name.ends_with("subscribe") && state.spans_nodes(cx);
        self.awaits_counts |= matches!(name, "subscribe" | "psubscribe") && cx.gateway.hub.is_filtered(cx.now);
        if matches!(name, "client|pause" | "client|unpause") {
            self.pause = state.namespace_state.pauses.latest(cx.now);
        }
    }
}

impl ConnectionState {
    /// Defers a command, and returns a placeholder reply.
    pub(super) fn defer(&mut self, at: Option<usize>, command: Command) -> Action {
        self.state_change_pending |= changes_state(&command);
        self.deferred.push(DeferredCommand { at, command, namespace: self.namespace, audit: None });
        Action::Reply(Reply::Null)
    }

    /// Runs the commands that were deferred until `reply` is emitted, and returns the replies that replace it. The
    /// commands of an aborted transaction do not run.
    #[must_use]
    pub fn run_deferred(&mut self, reply: Reply, deferred: Vec<DeferredCommand>, cx: Context<'_>) -> DeferredEffects {
        // No command starts while a state change is pending, so there is at most one.
        self.state_change_pending &= !deferred.iter().any(|entry| changes_state(&entry.command));
        let mut effects = DeferredEffects::default();
        let mut places: Vec<(usize, Replies)> = Vec::new();
        // A command with several replies moves the later ones back.
        let mut shift = 0;
        let aborted = !matches!(reply, Reply::Array(_));
        for DeferredCommand { at, command, namespace, audit } in deferred {
            self.audit.deferred = audit.or(self.audit.deferred.take());
            match at {
                None if command.spec.name == "reset" => {
                    self.stop_pushes(cx.gateway);
                    effects.unsubscribed = true;
                }
                None if command.spec.name.starts_with("acl|") => {
                    let (reply, users) = apply_user_change(reply, cx);
                    (effects.replies, effects.users_changed) = (smallvec![reply], users);
                    return effects;
                }
                // It has run already.
                None if command.spec.name.starts_with("config|") => {
                    effects.gathers.extend(self.gather_after(&command, cx))
                }
                None => {
                    effects.replies = self.run_one(&command, namespace, None, &mut effects, cx);
                    effects.ignores_reply_mode =
                        command.spec.name.ends_with("subscribe") || command.spec.name == "monitor";
                    effects.record_broadcasts(command.spec.name, self, cx);
                    effects.unsubscribed = command.spec.name.ends_with("unsubscribe");
                    return effects;
                }
                Some(_) if aborted => {}
                Some(at) => {
                    let replies = self.run_one(&command, namespace, Some(at + shift), &mut effects, cx);
                    shift += replies.len().saturating_sub(1);
                    places.push((at, replies));
                    effects.record_broadcasts(command.spec.name, self, cx);
                }
            }
        }
        effects.replies = smallvec![splice_replies(reply, places)];
        effects
    }

    /// Runs one command, or leaves a placeholder if it has to gather answers first. `at` is the position of its reply in
    /// a transaction.
    fn run_one(
        &mut self,
        command: &Command,
        namespace: NamespaceId,
        at: Option<usize>,
        effects: &mut DeferredEffects,
        cx: Context<'_>,
    ) -> Replies {
        if at.is_none() {
            self.local_reply_bytes = 0;
        }
        if let Some(mut gather) = self.gather_before(command, at.is_some(), cx) {
            gather.at = at;
            effects.gathers.push(gather);
            return smallvec![Reply::Null];
        }
        let replies = match self.route_channels(command, cx) {
            Ok(()) => self.execute(command, namespace, at.is_some(), &mut effects.publications, cx),
            Err(refused) => smallvec![refused],
        };
        self.count_deferred_replies(command, &replies, cx);
        effects.gathers.extend(self.gather_after(command, cx));
        replies
    }

    /// Counts the errors of a call that was counted before its replies were known.
    pub(super) fn count_deferred_replies(&mut self, command: &Command, replies: &[Reply], cx: Context<'_>) {
        replies.iter().for_each(|reply| cx.gateway.stats.reply(reply));
        if let Some(error) = replies.iter().find(|reply| reply.is_error()) {
            self.meter_error(Some(command.spec), error, cx.gateway);
            self.local_stats.failed(command.spec);
        }
    }

    fn execute(
        &mut self,
        command: &Command,
        namespace: NamespaceId,
        in_transaction: bool,
        publications: &mut Vec<Publication>,
        cx: Context<'_>,
    ) -> Replies {
        let names = &command.args[1..];
        match command.spec.name {
            "subscribe" => self.subscribe("subscribe", Kind::Channel, names, cx),
            "psubscribe" => self.subscribe("psubscribe", Kind::Pattern, names, cx),
            "ssubscribe" if in_transaction => {
                smallvec![Reply::error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")]
            }
            "ssubscribe" => self.subscribe("ssubscribe", Kind::Shard, names, cx),
            "client|tracking" => smallvec![self.track(command, None, cx)],
            "client|pause" | "client|unpause" => smallvec![pause(command, &self.namespace_state.pauses, cx)],
            "monitor" if in_transaction => {
                smallvec![Reply::error("ERR MONITOR isn't allowed for DENY BLOCKING client")]
            }
            "monitor" => {
                cx.gateway.clients.get(self.id.client).into_iter().for_each(|me| cx.gateway.monitors.add(me));
                smallvec![Reply::OK]
            }
            "unsubscribe" => self.unsubscribe("unsubscribe", Kind::Channel, names, cx),
            "punsubscribe" => self.unsubscribe("punsubscribe", Kind::Pattern, names, cx),
            "sunsubscribe" => self.unsubscribe("sunsubscribe", Kind::Shard, names, cx),
            _ if matches!(served_by(command.spec), ServedBy::Gateway) => {
                smallvec![self.run_local_deferred(command, cx)]
            }
            name => {
                let (channel, payload) = (names[0].clone(), names[1].clone());
                let sharded = name == "spublish";
                let publication = Publication { namespace, sharded, channel, payload };
                let receivers =
                    cx.gateway.publish(&publication, cx.now) + cx.gateway.hub.remote_receivers(&publication);
                // All subscribers of a shard channel are on the node that leads its slot.
                if !(sharded && self.layout == Layout::Sharded) {
                    publications.push(publication);
                }
                smallvec![Reply::Integer(receivers as i64)]
            }
        }
    }

    /// Runs a deferred command of the gateway.
    pub(super) fn run_local_deferred(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let reply = self.answer_locally(command, cx);
        if self.close {
            // The client killed itself. Its earlier commands are still answered.
            cx.gateway.clients.get(self.id.client).iter().for_each(|me| me.close_after_replies());
        }
        reply
    }

    /// Counts a gathered reply within a transaction against `LOCAL_REPLY_BYTES_MAX`.
    pub(super) fn limit_local_reply(&mut self, reply: Reply) -> Reply {
        let is_over = self.local_reply_bytes > LOCAL_REPLY_BYTES_MAX;
        self.local_reply_bytes += reply.size_bytes();
        if is_over && matches!(reply, Reply::Verbatim(..)) { LOCAL_REPLIES_TOO_LARGE } else { reply }
    }

    /// Runs a gateway command inside a transaction, within `LOCAL_REPLY_BYTES_MAX`.
    pub(super) fn answer_locally(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        if self.local_reply_bytes > LOCAL_REPLY_BYTES_MAX {
            return LOCAL_REPLIES_TOO_LARGE;
        }
        let reply = match self.local(command, cx) {
            Action::Reply(reply) => reply,
            _ => Reply::error("ERR Polder does not serve this command in a transaction"),
        };
        self.local_reply_bytes += reply.size_bytes();
        reply
    }

    fn subscribe(&mut self, word: &'static str, kind: Kind, names: &[Bytes], cx: Context<'_>) -> Replies {
        if self.subscriber.is_none() {
            let client = cx.gateway.clients.get(self.id.client);
            self.subscriber = client.map(|client| {
                Arc::new(Subscriber::new(client, self.namespace).shared(self.layout == Layout::Colocated))
            });
        }
        let Some(subscriber) = &self.subscriber else {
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
        if !self.may_keep_subscriptions(kind, names, cx) {
            subscriber.client.close_after_replies();
        }
        replies
    }

    fn unsubscribe(&mut self, word: &'static str, kind: Kind, names: &[Bytes], cx: Context<'_>) -> Replies {
        let held = self.subscriber.as_ref().map(|s| s.names(kind)).unwrap_or_default();
        let names = if names.is_empty() { &held } else { names };
        let count = || self.subscriber.as_ref().map_or(0, |s| s.count(kind));
        if names.is_empty() {
            return smallvec![confirmation(word, None, count())];
        }
        let one = |name| {
            if let Some(subscriber) = &self.subscriber {
                cx.gateway.hub.unsubscribe(subscriber, kind, name);
            }
            confirmation(word, Some(name), count())
        };
        names.iter().map(one).collect()
    }

    /// Ends all pushes to a closing connection, including invalidations that other clients redirect to it.
    pub fn close_pushes(&self, gateway: &Gateway) {
        gateway.clients.get(self.id.client).iter().for_each(|me| me.stop_accepting_pushes());
        gateway.tracker.remove_remote_target(self.id.client);
        self.stop_pushes(gateway);
    }

    /// Ends the connection's monitoring, tracking and subscriptions.
    pub(crate) fn stop_pushes(&self, gateway: &Gateway) {
        gateway.monitors.remove(self.id.client);
        gateway.tracker.stop(self.id.client);
        if let Some(subscriber) = &self.subscriber {
            gateway.hub.unsubscribe_all(subscriber);
        }
    }

    /// Whether the connection is a RESP2 subscriber, which can use only a few commands.
    pub(super) fn in_subscriber_mode(&self) -> bool {
        self.profile.resp == 2 && self.subscriber.as_ref().is_some_and(|s| s.client.is_subscribed())
    }

    /// Checks that a command is allowed in subscriber mode, if the connection is in it.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(super) fn check_mode(&self, spec: &Spec) -> Result<(), Reply> {
        let about_channels = spec.name.ends_with("subscribe");
        if !self.in_subscriber_mode() || about_channels || matches!(spec.name, "ping" | "quit" | "reset") {
            return Ok(());
        }
        let only = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
        Err(Reply::Error(format!("ERR Can't execute '{}': {only}", spec.name).into()))
    }
}

/// Whether later commands must wait for a deferred command to run. Only publishing changes no state.
fn changes_state(command: &Command) -> bool {
    !matches!(command.spec.name, "publish" | "spublish")
}

/// Installs the user list from the system shard's answer, so that the client's next command sees the change. Returns
/// the client's reply, and whether the list was newer.
fn apply_user_change(answer: Reply, cx: Context<'_>) -> (Reply, bool) {
    let Reply::Array(parts) = answer else { return (answer, false) };
    let Ok([reply, Reply::Bulk(encoded)]) = <[Reply; 2]>::try_from(parts) else { return (UNREADABLE, false) };
    match Users::decode(&encoded) {
        Ok(users) => (reply, cx.gateway.adopt_users(&Arc::new(users))),
        Err(_) => (UNREADABLE, false),
    }
}

/// Replaces the placeholders in the array of `EXEC` with the replies of deferred commands.
fn splice_replies(reply: Reply, places: Vec<(usize, Replies)>) -> Reply {
    let Reply::Array(items) = reply else { return reply };
    if places.is_empty() {
        return Reply::Array(items);
    }
    let mut places = places.into_iter().peekable();
    let mut all = Vec::with_capacity(items.len());
    for (at, item) in items.into_iter().enumerate() {
        match places.next_if(|(place, _)| *place == at) {
            Some((_, replies)) => all.extend(replies),
            None => all.push(item),
        }
    }
    Reply::Array(all)
}

#[cfg(test)]
mod tests {
    use crate::{Action, ConnectionState, Context, Gateway, Outcome, Port, ProcessInfo, Settings};
    use access::Users;
    use bytes::Bytes;
    use command::{Reply, SessionId};
    use node::RouteTable;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use stdx::{Mono, NodeId, WallMs};

    fn world() -> (Gateway, Arc<RouteTable>) {
        let settings = Settings::new(12, 1 << 20, "127.0.0.1", 6379);
        let gateway = Gateway::new(NodeId(1), ProcessInfo::default(), settings, Users::default(), Mono(0), 5000, 1000);
        (gateway, Arc::new(RouteTable::new(crate::tests::map(), BTreeMap::new())))
    }

    #[test]
    fn later_commands_wait_only_for_a_transaction_that_changes_connection_state() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        for (lines, waits) in [
            (["PING", "ECHO x", "TIME"], false),
            (["CLIENT ID", "CLIENT GETNAME", "WAIT 0 0"], false),
            (["PING", "CLIENT SETNAME me", "CLIENT GETNAME"], true),
        ] {
            let mut state = ConnectionState::new(SessionId::default(), Port::Plain);
            let mut say = |line: &'static str| state.command(line.split(' ').map(Bytes::from).collect(), cx);
            say("MULTI");
            lines.into_iter().for_each(|line| drop(say(line)));
            let deferred = say("EXEC").deferred;
            assert_eq!(
                (state.is_state_change_pending(), deferred.len()),
                (waits, if waits { 2 } else { 0 }),
                "{lines:?}"
            );
        }
    }

    #[test]
    fn local_replies_in_a_transaction_are_bounded() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        let mut state = ConnectionState::new(SessionId::default(), Port::Plain);
        let mut say = |line: &'static str| state.command(line.split(' ').map(Bytes::from).collect(), cx);
        say("MULTI");
        (0..1000).for_each(|_| drop(say("COMMAND")));
        let Outcome { action: Action::Reply(reply), deferred, .. } = say("EXEC") else { panic!("no shard is asked") };
        let effects = state.run_deferred(reply, deferred, cx);
        let [Reply::Array(replies)] = &effects.replies[..] else { panic!("it was carried out") };
        assert_eq!((replies.len(), replies[0].is_error(), replies[999].is_error()), (1000, false, true));
        let bytes: usize = replies.iter().map(Reply::size_bytes).sum();
        assert!(bytes < 2 * super::LOCAL_REPLY_BYTES_MAX, "{bytes}");
    }

    #[test]
    fn a_failed_deferred_command_is_counted_once_as_failed() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        let mut state = ConnectionState::new(SessionId::default(), Port::Plain);
        let mut say = |line: &'static str| state.command(line.split(' ').map(Bytes::from).collect(), cx);
        for line in ["MULTI", "SELECT 99", "CLIENT PAUSE x"] {
            say(line);
        }
        let Outcome { action: Action::Reply(reply), deferred, .. } = say("EXEC") else { panic!("no shard is asked") };
        let _ = state.run_deferred(reply, deferred, cx);
        state.local_stats.flush(&gateway.stats, false);
        let calls = gateway.stats.by_command();
        let counted = |name| calls.iter().find(|(n, _)| *n == name).map(|(_, calls)| (calls.calls, calls.failed));
        assert_eq!((counted("select"), counted("client|pause")), (Some((1, 1)), Some((1, 1))));
        assert_eq!(gateway.stats.by_error(), [("ERR".to_owned(), 2)]);
    }

    #[test]
    fn only_a_committed_transaction_changes_connection_state() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        let failed = Reply::error("CLUSTERDOWN nothing was written");
        for (answer, db, name) in
            [(Reply::NullArray, 0, ""), (failed, 0, ""), (Reply::Array(vec![Reply::Null, Reply::Null]), 3, "me")]
        {
            let mut state = ConnectionState::new(SessionId::default(), Port::Plain);
            let mut say = |line: &'static str| state.command(line.split(' ').map(Bytes::from).collect(), cx);
            for line in ["MULTI", "SELECT 3", "CLIENT SETNAME me"] {
                say(line);
            }
            let deferred = say("EXEC").deferred;
            assert!(state.is_state_change_pending(), "what comes next means something else in another database");
            let effects = state.run_deferred(answer.clone(), deferred, cx);
            let done = if db == 0 { answer } else { Reply::Array(vec![Reply::OK, Reply::OK]) };
            assert_eq!(effects.replies[..], [done]);
            assert_eq!((state.profile.db, state.profile.name.as_str()), (db, name));
        }
    }
}
