//! A node with very many subscribers. The test counts costs: connections touched, and copies of a message.

use super::{Hub, Kind, PushLimits, Pushes, Subscriber};
use crate::{Clients, ConnectionHandle};
use bytes::Bytes;
use cluster::{NamespaceId, Publication, Unblock};
use command::Reply;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use stdx::Mono;

const SUBSCRIBERS: usize = 100_000;

const NAMESPACE: NamespaceId = 1;

const NOW: Mono = Mono(1);

const PAYLOAD_BYTES: usize = 1_000;

/// Enough for two messages.
const LIMITS: PushLimits = PushLimits { hard: 3 * PAYLOAD_BYTES, ..PushLimits::DEFAULT };

/// A stand-in for the server's connection.
#[derive(Default)]
struct Connection {
    unread: Mutex<Pushes>,
    closed: AtomicBool,
}

impl ConnectionHandle for Arc<Connection> {
    fn close(&self) {}
    fn drain(&self) {}
    fn resume(&self) {}
    fn unblock(&self, _number: u64, _how: Unblock) {}
    fn close_after_replies(&self) {}

    fn push(&self, message: &Arc<Reply>, limits: PushLimits, now: Mono) {
        self.closed.store(!self.unread.lock().push(message, limits, now), Relaxed);
    }
}

fn publish(hub: &Hub, channel: &'static str) -> usize {
    let payload = Bytes::from(vec![b'x'; PAYLOAD_BYTES]);
    hub.publish(&Publication { namespace: NAMESPACE, sharded: false, channel: channel.into(), payload }, LIMITS, NOW)
}

#[test]
fn a_hundred_thousand_subscribers_share_a_message_and_leave_nothing_behind() {
    let (hub, clients) = (Hub::default(), Clients::new(SUBSCRIBERS));
    let subscribe = |n: usize| {
        let connection = Arc::new(Connection::default());
        let client = clients.connect(String::new(), String::new(), NOW, Box::new(connection.clone())).unwrap();
        let subscriber = Arc::new(Subscriber::new(client, NAMESPACE));
        assert!(hub.subscribe(&subscriber, Kind::Channel, &Bytes::from("all")));
        assert!(n > 0 || hub.subscribe(&subscriber, Kind::Pattern, &Bytes::from("fir*")));
        (subscriber, connection)
    };
    let (subscribers, connections): (Vec<_>, Vec<_>) = (0..SUBSCRIBERS).map(subscribe).unzip();
    let unread = || connections.iter().map(|c| c.unread.lock().len()).sum::<usize>();

    assert_eq!(publish(&hub, "all"), SUBSCRIBERS);
    let heard: Vec<Arc<Reply>> = connections.iter().map(|c| c.unread.lock().pop().unwrap()).collect();
    let message = [&b"message"[..], b"all", &[b'x'; PAYLOAD_BYTES]].map(Reply::bulk);
    assert_eq!(*heard[0], Reply::Push(message.into()));
    assert_eq!(Arc::strong_count(&heard[0]), SUBSCRIBERS, "it is in memory once");

    assert_eq!((publish(&hub, "first"), publish(&hub, "nobody"), unread()), (1, 0, 1), "the others are left alone");
    connections[0].unread.lock().pop().unwrap();

    // Only the first subscriber keeps reading.
    for _ in 0..3 {
        publish(&hub, "all");
        connections[0].unread.lock().pop().unwrap();
    }
    let open = connections.iter().filter(|c| !c.closed.load(Relaxed)).count();
    assert_eq!((open, unread()), (1, 0), "nothing is kept for those that are closed");

    subscribers.iter().for_each(|subscriber| hub.unsubscribe_all(subscriber));
    assert_eq!(Kind::ALL.map(|kind| hub.count(kind, NAMESPACE)), [0; 3]);
    assert!(subscribers.iter().all(|subscriber| Arc::strong_count(subscriber) == 1), "the hub holds on to none");
}
