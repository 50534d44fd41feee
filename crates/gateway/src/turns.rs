//! Commands that are carried out in their turn: when the replies to all commands before them are on their way.
//!
//! A client that is told of a message finds what its publisher had written before; a subscription that is confirmed hears
//! whatever comes after the confirmation, and nothing that came before. In a transaction so is whatever the gateway itself changes:
//! one that was aborted changes nothing of the connection, nor of others.

use super::action::{Action, Turn};
use super::commands::pause;
use super::context::{Context, Gateway};
use super::session::{By, Session, served_by};
use crate::pubsub::{Kind, Subscriber, confirmation};
use access::Users;
use bytes::Bytes;
use cluster::{Layout, NamespaceId, Pause, Publication};
use command::{Command, Reply, Spec};
use smallvec::{SmallVec, smallvec};
use std::sync::Arc;

/// The change is in force where it can be read.
const UNREADABLE: Reply = Reply::error("ERR the users were changed by a later version that this node cannot read");

/// Bytes that the gateway itself answers to the commands of one transaction, about: all replies are held at once, and
/// some are many thousand times as long as what asks for them. What only repeats its words keeps within it.
const ANSWERED_BYTES_MAX: usize = command::MAX_VALUE_BYTES;
const ANSWERED_TOO_MUCH: Reply = Reply::error(
    "ERR what this node answers to the transaction exceeds Polder's limit of 64 MiB; this command was not carried out",
);

type Replies = SmallVec<[Reply; 1]>;

/// What commands led to that were carried out in their turn.
#[derive(Debug, Default)]
pub struct Told {
    /// To the client.
    pub replies: Replies,
    /// The replies are sent whatever CLIENT REPLY says, as all is that tells of subscriptions.
    pub aloud: bool,
    /// Something is heard no more: what was heard of it comes before the replies.
    pub ended: bool,
    /// Newer users are in force from here on: the shell keeps them before the replies leave.
    pub users: bool,
    /// All other nodes are to tell this one which keys change.
    pub listens: bool,
    /// A pause that all other nodes are to know of.
    pub pause: Option<Pause>,
    /// To the subscribers of all other nodes.
    pub publications: Vec<Publication>,
}

impl Told {
    fn concerns_others(&mut self, name: &str, session: &Session, cx: Context<'_>) {
        self.listens |= name == "client|tracking";
        if matches!(name, "client|pause" | "client|unpause") {
            self.pause = session.state.pauses.latest(cx.now);
        }
    }
}

impl Session {
    /// Puts a command off until its turn.
    pub(super) fn in_turn(&mut self, at: Option<usize>, command: Command) -> Action {
        self.unsettled |= settles(&command);
        self.turns.push(Turn { at, command, namespace: self.namespace });
        Action::Reply(Reply::Null)
    }

    /// Carries out what waited for `reply` to leave, and says what is to leave in its place. A transaction that was aborted
    /// carries out nothing.
    #[must_use]
    pub fn take_turns(&mut self, reply: Reply, turns: Vec<Turn>, cx: Context<'_>) -> Told {
        // Nothing is taken up behind a command that settles something, so no second one waits.
        self.unsettled &= !turns.iter().any(|turn| settles(&turn.command));
        let mut told = Told::default();
        let mut places: Vec<(usize, Replies)> = Vec::new();
        let aborted = !matches!(reply, Reply::Array(_));
        for Turn { at, command, namespace } in turns {
            match at {
                None if command.spec.name == "reset" => {
                    self.hear_nothing(cx.gateway);
                    told.ended = true;
                }
                None if command.spec.name.starts_with("acl|") => {
                    let (reply, users) = users_changed(reply, cx);
                    (told.replies, told.users) = (smallvec![reply], users);
                    return told;
                }
                None => {
                    told.replies = self.turn(&command, namespace, false, &mut told.publications, cx);
                    told.aloud = !matches!(command.spec.name, "publish" | "spublish")
                        && !command.spec.name.starts_with("client|");
                    told.concerns_others(command.spec.name, self, cx);
                    told.ended = command.spec.name.ends_with("unsubscribe");
                    return told;
                }
                Some(_) if aborted => {}
                Some(at) => {
                    places.push((at, self.turn(&command, namespace, true, &mut told.publications, cx)));
                    told.concerns_others(command.spec.name, self, cx);
                }
            }
        }
        told.replies = smallvec![put(reply, places)];
        told
    }

    fn turn(
        &mut self,
        command: &Command,
        namespace: NamespaceId,
        in_transaction: bool,
        publications: &mut Vec<Publication>,
        cx: Context<'_>,
    ) -> Replies {
        let replies = match self.route_channels(command, cx) {
            Ok(()) => self.carry_out(command, namespace, in_transaction, publications, cx),
            Err(refused) => smallvec![refused],
        };
        // The call was counted before it was known what it answers.
        replies.iter().for_each(|reply| cx.gateway.stats.reply(reply));
        if replies.iter().any(Reply::is_error) {
            self.tally.failed(command.spec);
        }
        replies
    }

    fn carry_out(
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
            "client|tracking" => smallvec![self.track(command, cx)],
            "client|pause" | "client|unpause" => smallvec![pause(command, &self.state.pauses, cx)],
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
            _ if matches!(served_by(command.spec), By::Gateway) => {
                let reply = self.answer_here(command, cx);
                if self.close {
                    // It killed itself. What it asked before is answered.
                    cx.gateway.clients.get(self.id.client).iter().for_each(|me| me.expel());
                }
                smallvec![reply]
            }
            name => {
                let (channel, payload) = (names[0].clone(), names[1].clone());
                let sharded = name == "spublish";
                let publication = Publication { namespace, sharded, channel, payload };
                let told = cx.gateway.publish(&publication, cx.now);
                // A shard channel's subscribers are all where its slot is.
                if !(sharded && self.layout == Layout::Sharded) {
                    publications.push(publication);
                }
                smallvec![Reply::Integer(told as i64)]
            }
        }
    }

    /// What the gateway itself answers to a command of a transaction.
    pub(super) fn answer_here(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        if self.answered_bytes > ANSWERED_BYTES_MAX {
            return ANSWERED_TOO_MUCH;
        }
        let reply = match self.local(command, cx) {
            Action::Reply(reply) => reply,
            _ => Reply::error("ERR Polder does not serve this command in a transaction"),
        };
        self.answered_bytes += reply.size_bytes();
        reply
    }

    fn subscribe(&mut self, word: &'static str, kind: Kind, names: &[Bytes], cx: Context<'_>) -> Replies {
        if self.subscriber.is_none() {
            let client = cx.gateway.clients.get(self.id.client);
            self.subscriber = client.map(|client| Arc::new(Subscriber::new(client, self.namespace)));
        }
        let Some(subscriber) = &self.subscriber else {
            return smallvec![Reply::error("ERR the connection is being closed")];
        };
        let one = |name| {
            if cx.gateway.hub.subscribe(subscriber, kind, name) {
                confirmation(word, Some(name), subscriber.count(kind))
            } else {
                Reply::error("ERR the connection has as many subscriptions as one may have")
            }
        };
        let replies = names.iter().map(one).collect();
        // The users may have changed since the command was admitted. Whoever changes them looks for subscriptions afterwards, so one
        // of the two finds what may not be heard.
        let users = cx.gateway.users.get();
        let user = users.get(self.user());
        if !names.iter().all(|name| {
            user.is_some_and(|user| user.may_use(&self.state.name) && user.may_hear(name, kind == Kind::Pattern))
        }) {
            subscriber.client.expel();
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

    /// The connection takes nothing more, from anybody.
    pub fn leave(&self, gateway: &Gateway) {
        gateway.clients.get(self.id.client).iter().for_each(|me| me.leave());
        self.hear_nothing(gateway);
    }

    /// Ends whatever others tell this connection because it asked for that.
    pub(crate) fn hear_nothing(&self, gateway: &Gateway) {
        gateway.monitors.remove(self.id.client);
        gateway.tracker.stop(self.id.client);
        if let Some(subscriber) = &self.subscriber {
            gateway.hub.leave(subscriber);
        }
    }

    /// Whether it speaks RESP2, where whatever arrives is a message once it subscribes to anything.
    pub(super) fn hears_only(&self) -> bool {
        self.profile.resp == 2 && self.subscriber.as_ref().is_some_and(|s| s.is_subscribed())
    }

    /// Whether a command may be sent in the mode that the connection is in.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(super) fn check_mode(&self, spec: &Spec) -> Result<(), Reply> {
        let about_channels = spec.name.ends_with("subscribe");
        if !self.hears_only() || about_channels || matches!(spec.name, "ping" | "quit" | "reset") {
            return Ok(());
        }
        let only = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
        Err(Reply::Error(format!("ERR Can't execute '{}': {only}", spec.name).into()))
    }
}

/// Whether what comes behind a command depends on its turn. It does not on what is published.
fn settles(command: &Command) -> bool {
    !matches!(command.spec.name, "publish" | "spublish")
}

/// The system shard's answer holds all users as they are after the change: what the client asks next finds them in force.
fn users_changed(answer: Reply, cx: Context<'_>) -> (Reply, bool) {
    let Reply::Array(parts) = answer else { return (answer, false) };
    let Ok([reply, Reply::Bulk(encoded)]) = <[Reply; 2]>::try_from(parts) else { return (UNREADABLE, false) };
    match Users::decode(&encoded) {
        Ok(users) => (reply, cx.gateway.adopt_users(&Arc::new(users))),
        Err(_) => (UNREADABLE, false),
    }
}

/// Puts replies in their places of an array.
fn put(reply: Reply, places: Vec<(usize, Replies)>) -> Reply {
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
    use crate::{Action, Context, Facts, Gateway, Outcome, Port, Session, Settings};
    use access::Users;
    use bytes::Bytes;

    use command::{Reply, SessionId};
    use node::RouteTable;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use stdx::{Mono, NodeId, WallMs};

    fn world() -> (Gateway, Arc<RouteTable>) {
        let settings = Settings::new(12, 1 << 20, "127.0.0.1", 6379);
        let gateway = Gateway::new(NodeId(1), Facts::default(), settings, Users::default(), Mono(0), 5000, 1000);
        (gateway, Arc::new(RouteTable::new(crate::tests::map(), BTreeMap::new())))
    }

    #[test]
    fn what_comes_behind_a_transaction_waits_only_if_that_changes_the_connection() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        for (lines, waits) in [
            (["PING", "ECHO x", "TIME"], false),
            (["CLIENT ID", "CLIENT GETNAME", "WAIT 0 0"], false),
            (["PING", "CLIENT SETNAME me", "CLIENT GETNAME"], true),
        ] {
            let mut session = Session::new(SessionId::default(), Port::Plain);
            let mut say = |line: &'static str| session.command(line.split(' ').map(Bytes::from).collect(), cx);
            say("MULTI");
            lines.into_iter().for_each(|line| drop(say(line)));
            let turns = say("EXEC").turns;
            assert_eq!((session.is_unsettled(), turns.len()), (waits, if waits { 2 } else { 0 }), "{lines:?}");
        }
    }

    #[test]
    fn what_is_answered_to_a_transaction_is_bounded() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        let mut session = Session::new(SessionId::default(), Port::Plain);
        let mut say = |line: &'static str| session.command(line.split(' ').map(Bytes::from).collect(), cx);
        say("MULTI");
        (0..1000).for_each(|_| drop(say("COMMAND")));
        let Outcome { action: Action::Reply(reply), turns, .. } = say("EXEC") else { panic!("no shard is asked") };
        let told = session.take_turns(reply, turns, cx);
        let [Reply::Array(replies)] = &told.replies[..] else { panic!("it was carried out") };
        assert_eq!((replies.len(), replies[0].is_error(), replies[999].is_error()), (1000, false, true));
        let bytes: usize = replies.iter().map(Reply::size_bytes).sum();
        assert!(bytes < 2 * super::ANSWERED_BYTES_MAX, "{bytes}");
    }

    #[test]
    fn what_fails_in_its_turn_is_counted_once_and_as_failed() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        let mut session = Session::new(SessionId::default(), Port::Plain);
        let mut say = |line: &'static str| session.command(line.split(' ').map(Bytes::from).collect(), cx);
        for line in ["MULTI", "SELECT 99", "CLIENT PAUSE x"] {
            say(line);
        }
        let Outcome { action: Action::Reply(reply), turns, .. } = say("EXEC") else { panic!("no shard is asked") };
        let _ = session.take_turns(reply, turns, cx);
        session.tally.flush(&gateway.stats, false);
        let calls = gateway.stats.by_command();
        let counted = |name| calls.iter().find(|(n, _)| *n == name).map(|(_, calls)| (calls.calls, calls.failed));
        assert_eq!((counted("select"), counted("client|pause")), (Some((1, 1)), Some((1, 1))));
        assert_eq!(gateway.stats.by_error(), [("ERR".to_owned(), 2)]);
    }

    #[test]
    fn only_a_transaction_that_happened_changes_the_connection() {
        let (gateway, table) = world();
        let cx = Context { gateway: &gateway, table: &table, now: Mono(0), wall: WallMs(0) };
        let failed = Reply::error("CLUSTERDOWN nothing was written");
        for (answer, db, name) in
            [(Reply::NullArray, 0, ""), (failed, 0, ""), (Reply::Array(vec![Reply::Null, Reply::Null]), 3, "me")]
        {
            let mut session = Session::new(SessionId::default(), Port::Plain);
            let mut say = |line: &'static str| session.command(line.split(' ').map(Bytes::from).collect(), cx);
            for line in ["MULTI", "SELECT 3", "CLIENT SETNAME me"] {
                say(line);
            }
            let turns = say("EXEC").turns;
            assert!(session.is_unsettled(), "what comes next means something else in another database");
            let told = session.take_turns(answer.clone(), turns, cx);
            let done = if db == 0 { answer } else { Reply::Array(vec![Reply::OK, Reply::OK]) };
            assert_eq!(told.replies[..], [done]);
            assert_eq!((session.profile.db, session.profile.name.as_str()), (db, name));
        }
    }
}
