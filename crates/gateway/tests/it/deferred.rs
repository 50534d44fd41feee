//! Deferred commands: changes between their submission and their execution, and the pushes that follow.

#![allow(clippy::unwrap_used)] // A test file is not recognised as one by the lint outside its test functions.

use crate::support::{BEGIN, WALL, records};
use access::Users;
use bytes::Bytes;
use cluster::{Changes, Unblock, bootstrap};
use command::{ChangedKeys, Reply, SessionId};
use gateway::pubsub::PushLimits;
use gateway::{ConnectionHandle, ConnectionState, Context, Gateway, Outcome, Port, ProcessInfo, Settings};
use node::{RouteTable, ShardHandle};
use parking_lot::Mutex;
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId};

const NODE: NodeId = NodeId(1);

/// Records a connection's pushes, and "expelled" when it is told to close after its replies.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<String>>>);

impl ConnectionHandle for Recorder {
    fn close(&self) {}

    fn drain(&self) {}

    fn resume(&self) {}

    fn close_after_replies(&self) {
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
    state: ConnectionState,
    id: u64,
    recorder: Recorder,
}

impl World {
    fn new() -> World {
        let settings = Settings::new(10, 1 << 20, "", 1);
        let gateway = Gateway::new(NODE, ProcessInfo::default(), settings, Users::default(), BEGIN, 1000, 1000);
        let map = Arc::new(bootstrap(records(), 1));
        let handle = |(id, shard): (&u32, &cluster::ShardRecord)| {
            let layout = map.namespaces.get(&shard.namespace).map_or(cluster::Layout::System, |n| n.layout);
            (ShardId(*id), Arc::new(ShardHandle::new(ShardId(*id), shard.namespace, layout, 0, None, BEGIN)))
        };
        let handles: stdx::ShardMap<_> = map.shards.iter().map(handle).collect();
        World { gateway, table: Arc::new(RouteTable::new(map, handles)) }
    }

    fn cx(&self) -> Context<'_> {
        Context { gateway: &self.gateway, table: &self.table, now: BEGIN, wall: WALL }
    }

    fn connect(&self) -> Connection {
        let recorder = Recorder::default();
        let client =
            self.gateway.clients.connect(String::new(), String::new(), BEGIN, Box::new(recorder.clone())).unwrap();
        Connection {
            state: ConnectionState::new(SessionId { node: NODE, client: client.id }, Port::Plain),
            id: client.id,
            recorder,
        }
    }

    /// Submits a command without running what it defers.
    fn ask(&self, who: &mut Connection, line: &str) -> Outcome {
        let words = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        let outcome = who.state.command_with_plain_login(words, self.cx());
        if let Some(profile) = who.state.changed_profile() {
            self.gateway.clients.get(who.id).unwrap().publish(profile);
        }
        outcome
    }

    /// Runs the deferred commands of an outcome.
    fn answer(&self, who: &mut Connection, outcome: Outcome) {
        let gateway::Action::Reply(reply) = outcome.action else { panic!("{:?}", outcome.action) };
        if let Some(deferred) = outcome.deferred {
            let _ = who.state.run_deferred(reply, deferred, self.cx());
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
        let changes = Changes { namespace: 1, keys: ChangedKeys::Listed(vec![(Bytes::from("k"), session)]) };
        self.gateway.tracker.changed(&changes, self.gateway.push_context(BEGIN));
    }

    /// `who` reads `k`.
    fn read(&self, who: &Connection) {
        self.gateway.tracker.track_keys(who.id, [Bytes::from("k")].iter(), 0, self.gateway.push_context(BEGIN));
    }
}

#[test]
fn running_a_publish_does_not_clear_a_later_pending_state_change() {
    let world = World::new();
    let mut c = world.connect();
    let publish = world.ask(&mut c, "PUBLISH channel message");
    assert!(!c.state.is_state_change_pending());
    let tracking = world.ask(&mut c, "CLIENT TRACKING ON");
    world.answer(&mut c, publish);
    assert!(c.state.is_state_change_pending(), "what is read before tracking is on is not noted");
    world.answer(&mut c, tracking);
    assert!(!c.state.is_state_change_pending());
}

#[test]
fn losing_a_channel_before_a_deferred_subscribe_closes_the_connection() {
    let world = World::new();
    world.set_user("alice", &["on", "nopass", "+@all", "&*"]);
    for (rules, expelled) in [(["resetchannels", "&news"], true), (["resetchannels", "&other"], false)] {
        let mut c = world.connect();
        world.say(&mut c, "AUTH alice x");
        let subscribe = world.ask(&mut c, "SUBSCRIBE other");
        world.set_user("alice", &rules);
        assert!(c.recorder.0.lock().is_empty(), "it hears nothing yet");
        world.answer(&mut c, subscribe);
        assert_eq!(!c.recorder.0.lock().is_empty(), expelled, "{rules:?}");
        world.set_user("alice", &["allchannels"]);
    }
}

#[test]
fn a_reset_connection_can_receive_redirected_invalidations() {
    let world = World::new();
    let (mut reader, mut listener, writer) = (world.connect(), world.connect(), world.connect());
    world.say(&mut listener, "RESET");
    world.say(&mut listener, "SUBSCRIBE __redis__:invalidate");
    world.say(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {}", listener.id));
    world.read(&reader);
    world.change(&writer);
    assert_eq!(*listener.recorder.0.lock(), ["message __redis__:invalidate k"]);
}

#[test]
fn a_noloop_client_stays_tracked_after_its_own_write() {
    let world = World::new();
    let (mut reader, writer) = (world.connect(), world.connect());
    world.say(&mut reader, "HELLO 3");
    world.say(&mut reader, "CLIENT TRACKING ON NOLOOP");
    world.read(&reader);
    world.change(&reader);
    assert!(reader.recorder.0.lock().is_empty());
    world.change(&writer);
    world.change(&writer);
    assert_eq!(*reader.recorder.0.lock(), ["invalidate k"], "once, until it reads again");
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
