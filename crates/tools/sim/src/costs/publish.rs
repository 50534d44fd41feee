//! The traffic of published messages, derived from the routing decisions of gateways that are connected without delay.

use super::meter::{Traffic, frame_bytes};
use super::{Cost, NAME_BYTES, PERIOD, VALUE_BYTES};
use crate::pubsub::process::{Process, map};
use bytes::Bytes;
use cluster::{DEFAULT_NAMESPACE, PeerMessage, Publication};
use gateway::pubsub::Kind;
use protocol::peer::Link;
use stdx::{Mono, NodeId};

/// Messages per second, which share the cost of renewing the filter leases.
const RATE: u32 = 1_000;

/// The cost of a message that one other node has a subscriber for, after a second of warm-up.
pub fn cost(nodes: u64) -> Cost {
    let (map, mut now) = (map(nodes), Mono(0));
    let processes: Vec<Process> = (1..=nodes).map(|id| Process::start(NodeId(id), &map, now)).collect();
    let (publisher, subscriber) = (&processes[0], &processes[1]);
    let (channel, payload) = (Bytes::from(vec![b'c'; NAME_BYTES]), Bytes::from(vec![b'v'; VALUE_BYTES]));
    let connection = subscriber.connect(DEFAULT_NAMESPACE, now);
    assert!(subscriber.gateway.hub.subscribe(&connection, Kind::Channel, &channel), "it is the only subscription");
    let publication = Publication { namespace: DEFAULT_NAMESPACE, sharded: false, channel, payload };
    let mut publish_for_a_second = || {
        let mut frames = Vec::new();
        for _ in 0..RATE {
            now = now + PERIOD / RATE;
            exchange(&processes, now, &mut frames);
            let copies = publisher.peers.len() - publisher.gateway.hub.uninterested_peers(&publication, now).len();
            frames.extend(vec![PeerMessage::Publish(publication.clone()); copies]);
        }
        frames
    };
    publish_for_a_second();
    let frames = publish_for_a_second();
    let bytes = frames.iter().map(|message| frame_bytes(message, Link::Fast, &mut Vec::new())).sum();
    Cost::of_traffic(Traffic { messages: frames.len() as u64, bytes }, RATE.into())
}

/// Delivers the gateways' own messages, and appends them to `frames`.
fn exchange(processes: &[Process], now: Mono, frames: &mut Vec<PeerMessage>) {
    for sender in processes {
        for (to, frame) in sender.sent.try_iter() {
            if let PeerMessage::Clients(message) = &frame {
                processes[to.0 as usize - 1].gateway.receive(sender.gateway.node, message.clone(), now);
            }
            frames.push(frame);
        }
    }
}
