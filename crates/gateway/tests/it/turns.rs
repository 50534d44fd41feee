//! Commands whose turn comes later than they do: what happens in between, and what a connection is told from then on.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, WALL, records};
use access::Users;
use bytes::Bytes;
use cluster::{Changes, Unblock, bootstrap};
use command::{Reply, SessionId};
use gateway::pubsub::PushLimits;
use gateway::{Closer, Context, Facts, Gateway, Outcome, Port, Session, Settings};
use node::{RouteTable, ShardHandle};
use parking_lot::Mutex;
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId};

const NODE: NodeId = NodeId(1);

/// What a connection is told, and "expelled" when it is.
#[derive(Clone, Default)]
struct Ear(Arc<Mutex<Vec<String>>>);

impl Closer for Ear {
    fn close(&self) {}

    fn finish(&self) {}

    fn resume(&self) {}

    fn expel(&self) {
        self.0.lock().push("expelled".into());
    }

    fn unblock(&self, _number: u64, _how: Unblock) {}

    fn push(&self, message: &Arc<Reply>, _limits: PushLimits, _now: Mono) {
        let Reply::Push(items) = &**message else { panic!("{message:?}") };
        self.0.lock().push(items.iter().map(show).collect::<Vec<_>>().join(" "));
    }
}

fn show(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Array(items) => items.iter().map(show).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    }
}

struct World {
    gateway: Gateway,
    table: Arc<RouteTable>,
}

struct Connection {
    session: Session,
    id: u64,
    ear: Ear,
}

impl World {
    fn new() -> World {
        let settings = Settings::new(10, 1 << 20, "", 1);
        let gateway = Gateway::new(NODE, Facts::default(), settings, Users::default(), BEGIN, 1000, 1000);
        let map = Arc::new(bootstrap(records(), 1));
        let handle = |(id, shard): (&u32, &cluster::ShardRecord)| {
            let layout = map.namespaces.get(&shard.namespace).map_or(cluster::Layout::System, |n| n.layout);
            (ShardId(*id), Arc::new(ShardHandle::new(ShardId(*id), shard.namespace, layout, 0, None, BEGIN)))
        };
        let handles = map.shards.iter().map(handle).collect();
        World { gateway, table: Arc::new(RouteTable::new(map, handles)) }
    }

    fn cx(&self) -> Context<'_> {
        Context { gateway: &self.gateway, table: &self.table, now: BEGIN, wall: WALL }
    }

    fn connect(&self) -> Connection {
        let ear = Ear::default();
        let client = self.gateway.clients.connect(String::new(), String::new(), BEGIN, Box::new(ear.clone())).unwrap();
        Connection {
            session: Session::new(SessionId { node: NODE, client: client.id }, Port::Plain),
            id: client.id,
            ear,
        }
    }

    /// A command that waits for its turn.
    fn ask(&self, who: &mut Connection, line: &str) -> Outcome {
        let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let outcome = who.session.command(words, self.cx());
        if let Some(profile) = who.session.changed_profile() {
            self.gateway.clients.get(who.id).unwrap().publish(profile);
        }
        outcome
    }

    /// Its turn has come.
    fn answer(&self, who: &mut Connection, outcome: Outcome) {
        let gateway::Action::Reply(reply) = outcome.action else { panic!("{:?}", outcome.action) };
        if !outcome.turns.is_empty() {
            let _ = who.session.take_turns(reply, outcome.turns, self.cx());
        }
    }

    fn say(&self, who: &mut Connection, line: &str) {
        let outcome = self.ask(who, line);
        self.answer(who, outcome);
    }

    fn set_user(&self, name: &'static str, rules: &[&'static str]) {
        let mut users = (*self.gateway.users.get()).clone();
        let rules: Vec<Bytes> = rules.iter().copied().map(Bytes::from).collect();
        users.set(&Bytes::from(name), &rules).unwrap();
        assert!(self.gateway.adopt_users(&Arc::new(users)));
    }

    /// `by` changes `k`.
    fn change(&self, by: &Connection) {
        let session = SessionId { node: NODE, client: by.id };
        let changes = Changes { namespace: 1, keys: Some(vec![(Bytes::from("k"), session)]) };
        self.gateway.tracker.changed(&changes, self.gateway.voice(BEGIN));
    }

    /// `who` reads `k`.
    fn read(&self, who: &Connection) {
        self.gateway.tracker.note(who.id, [Bytes::from("k")].iter(), 0, self.gateway.voice(BEGIN));
    }
}

#[test]
fn a_message_that_leaves_does_not_settle_what_waits_behind_it() {
    let world = World::new();
    let mut c = world.connect();
    let publish = world.ask(&mut c, "PUBLISH channel message");
    assert!(!c.session.is_unsettled());
    let tracking = world.ask(&mut c, "CLIENT TRACKING ON");
    world.answer(&mut c, publish);
    assert!(c.session.is_unsettled(), "what is read before tracking is on is not noted");
    world.answer(&mut c, tracking);
    assert!(!c.session.is_unsettled());
}

#[test]
fn who_may_hear_no_more_when_the_subscription_begins_is_expelled() {
    let world = World::new();
    world.set_user("alice", &["on", "nopass", "+@all", "&*"]);
    for (rules, expelled) in [(["resetchannels", "&news"], true), (["resetchannels", "&other"], false)] {
        let mut c = world.connect();
        world.say(&mut c, "AUTH alice x");
        let subscribe = world.ask(&mut c, "SUBSCRIBE other");
        world.set_user("alice", &rules);
        assert!(c.ear.0.lock().is_empty(), "it hears nothing yet");
        world.answer(&mut c, subscribe);
        assert_eq!(!c.ear.0.lock().is_empty(), expelled, "{rules:?}");
        world.set_user("alice", &["allchannels"]);
    }
}

#[test]
fn a_connection_that_was_reset_can_be_told_of_changes() {
    let world = World::new();
    let (mut reader, mut listener, writer) = (world.connect(), world.connect(), world.connect());
    world.say(&mut listener, "RESET");
    world.say(&mut listener, "SUBSCRIBE __redis__:invalidate");
    world.say(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {}", listener.id));
    world.read(&reader);
    world.change(&writer);
    assert_eq!(*listener.ear.0.lock(), ["message __redis__:invalidate k"]);
}

#[test]
fn who_does_not_hear_of_its_own_change_hears_of_the_next() {
    let world = World::new();
    let (mut reader, writer) = (world.connect(), world.connect());
    world.say(&mut reader, "HELLO 3");
    world.say(&mut reader, "CLIENT TRACKING ON NOLOOP");
    world.read(&reader);
    world.change(&reader);
    assert!(reader.ear.0.lock().is_empty());
    world.change(&writer);
    world.change(&writer);
    assert_eq!(*reader.ear.0.lock(), ["invalidate k"], "once, until it reads again");
}

#[test]
fn the_patterns_of_one_connection_are_bounded() {
    let world = World::new();
    let mut c = world.connect();
    let long = "x".repeat(command::MAX_PATTERN_BYTES - 4);
    (0..200).for_each(|i| world.say(&mut c, &format!("PSUBSCRIBE {long}{i}")));
    let held = |world: &World| world.gateway.clients.get(c.id).unwrap().subscriptions();
    assert_eq!(held(&world), [0, 128, 0], "a mebibyte of them");
}
