//! The routing of published messages, in a world of its own: real gateways with drifting clocks, crashes, and connections that stall
//! or break unnoticed in one direction.
//!
//! The checker has one rule: no node withholds a message from a node that has a confirmed subscription for it.

pub(crate) mod process;

use cluster::{CLUSTER_NAMESPACE, ClientMessage, ClusterMap, DEFAULT_NAMESPACE, PeerMessage, Publication, Query};
use command::Reply;
use gateway::pubsub::{Grants, Kind, Subscriber};
use process::Process;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use stdx::{Mono, NodeId, Rng};

const STEP_NS: u64 = 10_000_000;
const STEPS: u64 = 4_000;
/// The longest fault and the longest wait for a barrier, in steps. Both may outlast a lease.
const WAIT_STEPS_MAX: u64 = 150;
/// Few enough that most nodes have no subscriber for most messages.
const SUBSCRIPTIONS_MAX: usize = 8;
const CHANNELS: [&str; 4] = ["a1", "a2", "b1", "b2"];

/// How often a history met the cases that the checker depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Coverage {
    /// Messages that a node was spared.
    pub withheld: u64,
    /// Messages that a confirmed subscription on another node needed.
    pub needed: u64,
    /// Subscriptions that were confirmed although a peer did not answer.
    pub confirmed_by_expiry: u64,
}

/// The connection from one node to another.
#[derive(Default)]
struct Link {
    queue: VecDeque<ClientMessage>,
    stalled_until: u64,
    down_until: u64,
    /// When the sender shares its state after reconnecting. As in the server, other messages may come first.
    shares_at: u64,
    has_delivered: bool,
}

/// A pending confirmation, as in the server's `Node::subscription_barrier`.
struct Barrier {
    grants: Grants,
    unanswered: BTreeSet<NodeId>,
    times_out_at: u64,
}

struct Subscription {
    node: NodeId,
    subscriber: Arc<Subscriber>,
    kind: Kind,
    /// A pattern stands for all channels with the first letter of this one.
    channel: &'static str,
    barrier: Option<Barrier>,
}

impl Subscription {
    fn needs(&self, message: &Publication) -> bool {
        let prefix = if self.kind == Kind::Pattern { &self.channel[..1] } else { self.channel };
        self.barrier.is_none()
            && self.subscriber.namespace == message.namespace
            && (self.kind == Kind::Shard) == message.sharded
            && message.channel.starts_with(prefix.as_bytes())
    }
}

struct PubsubCluster {
    rng: Rng,
    step: u64,
    map: ClusterMap,
    nodes: BTreeMap<NodeId, Process>,
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// By the step at which each was made, which is also the ID of its barrier.
    subscriptions: BTreeMap<u64, Subscription>,
    coverage: Coverage,
}

/// Runs the history of a seed.
///
/// # Errors
/// The message that was withheld from a confirmed subscription.
pub fn run(seed: u64) -> Result<Coverage, String> {
    let mut rng = Rng::new(seed);
    let map = process::map(2 + rng.below(4));
    let start = |id: &u64| (NodeId(*id), Process::start(NodeId(*id), &map, clock(NodeId(*id), 0)));
    let nodes = map.nodes.keys().map(start).collect();
    let (links, subscriptions, coverage) = Default::default();
    let mut world = PubsubCluster { rng, step: 0, map, nodes, links, subscriptions, coverage };
    for step in 1..=STEPS {
        world.step = step;
        world.act();
        world.deliver();
        world.confirm();
        world.publish()?;
    }
    Ok(world.coverage)
}

/// The clocks have different origins, and rates up to 8 % apart.
fn clock(node: NodeId, step: u64) -> Mono {
    Mono((node.0 * 1_000 + step) * STEP_NS * (100 + 2 * node.0) / 100)
}

impl PubsubCluster {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.below(items.len() as u64) as usize]
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.rng.below(self.nodes.len() as u64))
    }

    fn act(&mut self) {
        let node = self.any_node();
        let peers = self.nodes[&node].peers.clone();
        let peer = self.pick(&peers);
        match self.rng.below(400) {
            0 => {
                self.subscriptions.retain(|_, subscription| subscription.node != node);
                self.nodes.insert(node, Process::start(node, &self.map, clock(node, self.step)));
                for peer in peers {
                    self.disconnect(node, peer);
                    self.disconnect(peer, node);
                }
            }
            1..5 => self.disconnect(node, peer),
            5..8 => {
                self.links.entry((node, peer)).or_default().stalled_until = self.step + self.rng.below(WAIT_STEPS_MAX)
            }
            8..40 => self.subscribe(node),
            _ => {}
        }
    }

    fn disconnect(&mut self, from: NodeId, to: NodeId) {
        let longest = self.pick(&[WAIT_STEPS_MAX / 10, WAIT_STEPS_MAX]);
        let down_until = self.step + 1 + self.rng.below(longest);
        let shares_at = down_until + self.rng.below(WAIT_STEPS_MAX / 3);
        self.links.insert((from, to), Link { down_until, shares_at, ..Link::default() });
    }

    fn subscribe(&mut self, node: NodeId) {
        if self.subscriptions.len() == SUBSCRIPTIONS_MAX {
            let id = self.pick(&self.subscriptions.keys().copied().collect::<Vec<_>>());
            let ended = self.subscriptions.remove(&id).expect("the ID is one of the keys");
            let gateway = &self.nodes[&ended.node].gateway;
            gateway.hub.unsubscribe_all(&ended.subscriber);
            gateway.clients.disconnect(ended.subscriber.client.id);
        }
        let (namespace, kind, channel) =
            (self.pick(&[DEFAULT_NAMESPACE, CLUSTER_NAMESPACE]), self.pick(&Kind::ALL), self.pick(&CHANNELS));
        let (process, now) = (&self.nodes[&node], clock(node, self.step));
        let (hub, subscriber) = (&process.gateway.hub, process.connect(namespace, now));
        let name = if kind == Kind::Pattern { format!("{}*", &channel[..1]) } else { channel.to_owned() };
        assert!(hub.subscribe(&subscriber, kind, &name.into()), "one subscription is within the limits");
        let barrier = hub.is_filtered(now).then(|| Barrier {
            grants: hub.grants(),
            unanswered: process.peers.iter().copied().collect(),
            times_out_at: self.step + self.rng.below(WAIT_STEPS_MAX),
        });
        self.flush(node);
        for peer in barrier.iter().flat_map(|barrier| &barrier.unanswered) {
            self.send(node, *peer, ClientMessage::Query { id: self.step, query: Query::Barrier });
        }
        self.subscriptions.insert(self.step, Subscription { node, subscriber, kind, channel, barrier });
    }

    fn flush(&mut self, node: NodeId) {
        while let Ok((to, PeerMessage::Clients(message))) = self.nodes[&node].sent.try_recv() {
            self.send(node, to, message);
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: ClientMessage) {
        let link = self.links.entry((from, to)).or_default();
        if self.step >= link.down_until {
            link.queue.push_back(message);
        }
    }

    /// Each connection delivers at most one message in a step.
    fn deliver(&mut self) {
        (1..=self.nodes.len() as u64).for_each(|node| self.flush(NodeId(node)));
        let mut arrived = Vec::new();
        for (&(from, to), link) in &mut self.links {
            if link.shares_at == self.step {
                self.nodes[&from].gateway.share_state(Some(to));
            }
            if self.step >= link.stalled_until
                && let Some(message) = link.queue.pop_front()
            {
                if !std::mem::replace(&mut link.has_delivered, true) {
                    self.nodes[&to].gateway.hub.revoke_lease(from);
                }
                arrived.push((from, to, message));
            }
        }
        for (from, to, message) in arrived {
            match message {
                ClientMessage::Query { id, .. } => self.send(to, from, ClientMessage::Answer { id, reply: Reply::OK }),
                ClientMessage::Answer { id, .. } => {
                    if let Some(Subscription { barrier: Some(barrier), .. }) = self.subscriptions.get_mut(&id) {
                        barrier.unanswered.remove(&from);
                    }
                }
                message => self.nodes[&to].gateway.receive(from, message, clock(to, self.step)),
            }
        }
    }

    fn confirm(&mut self) {
        for subscription in self.subscriptions.values_mut() {
            let Some(Barrier { grants, unanswered, times_out_at }) = &subscription.barrier else { continue };
            let has_expired = clock(subscription.node, self.step) >= grants.expiry(unanswered.iter().copied());
            if has_expired && (unanswered.is_empty() || self.step >= *times_out_at) {
                self.coverage.confirmed_by_expiry += u64::from(!unanswered.is_empty());
                subscription.barrier = None;
            }
        }
    }

    fn publish(&mut self) -> Result<(), String> {
        let (node, channel) = (self.any_node(), self.pick(&CHANNELS));
        let (namespace, sharded) =
            self.pick(&[(DEFAULT_NAMESPACE, false), (DEFAULT_NAMESPACE, true), (CLUSTER_NAMESPACE, false)]);
        let message = Publication { namespace, sharded, channel: channel.into(), payload: "".into() };
        let withheld = self.nodes[&node].gateway.hub.uninterested_peers(&message, clock(node, self.step));
        self.coverage.withheld += withheld.len() as u64;
        for subscription in self.subscriptions.values().filter(|s| s.node != node && s.needs(&message)) {
            self.coverage.needed += 1;
            if withheld.contains(&subscription.node) {
                let (step, subscriber) = (self.step, subscription.node);
                return Err(format!(
                    "step {step}: {node} withheld {channel} from a confirmed subscriber on {subscriber}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_is_withheld_from_a_confirmed_subscription() {
        let runs: Vec<Coverage> =
            (1..=100).map(|seed| run(seed).unwrap_or_else(|why| panic!("seed {seed}: {why}"))).collect();
        for run in &runs {
            assert!(run.withheld > 100 && run.needed > 100 && run.confirmed_by_expiry > 10, "{run:?}");
        }
        assert_eq!(run(1), Ok(runs[0]), "a seed determines its history");
    }
}
