//! This node's subscriptions and other nodes' subscriber counts, indexed by channel and pattern.

mod sharing;

use super::lease::Grants;
use super::remote::{Remote, RemoteCounts};
use super::topic::{Topic, matching, of_kind};
use super::{Kind, PushLimits, Subscriber};
use crate::PeerLinks;
use bytes::Bytes;
use cluster::{NamespaceId, Publication};
use command::{Reply, glob};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use stdx::Mono;

/// The most subscriptions per connection. Each takes about 150 bytes.
pub const SUBSCRIPTIONS_MAX: usize = 100_000;

/// The total size of one connection's patterns. Every published channel name is matched against all of them.
const PATTERN_BYTES_MAX: usize = 1024 * 1024;

/// Shorter arguments are copied out of the input buffer.
const COPY_BYTES_MAX: usize = 32 * 1024;

type Subscribers = BTreeMap<u64, Arc<Subscriber>>;

/// The subscriptions of all connections of this node.
#[derive(Debug, Default)]
pub struct Hub {
    /// Counts are sent while this is locked, so that other nodes get them in order.
    topics: RwLock<BTreeMap<Topic, Subscribers>>,
    /// The digest of the topics that other nodes are told of. It is guarded by the lock of `topics`.
    digest: AtomicU64,
    grants: Mutex<Grants>,
    remote: RwLock<Remote>,
    /// The `Mono` time of the last message for other nodes.
    published_at: AtomicU64,
    peers: Arc<PeerLinks>,
}

impl Hub {
    pub(crate) fn new(peers: Arc<PeerLinks>, started: Mono) -> Hub {
        Hub { peers, grants: Mutex::new(Grants::new(started)), ..Hub::default() }
    }

    /// Adds a subscription. Returns false if the connection has reached its limits.
    #[must_use]
    pub fn subscribe(&self, subscriber: &Arc<Subscriber>, kind: Kind, name: &Bytes) -> bool {
        let name = detach(name);
        let mut topics = self.topics.write();
        let more_patterns = kind == Kind::Pattern && subscriber.pattern_bytes() + name.len() > PATTERN_BYTES_MAX;
        if more_patterns || subscriber.client.subscriptions().iter().sum::<usize>() >= SUBSCRIPTIONS_MAX {
            return false;
        }
        if subscriber.add(kind, &name) {
            let topic = Topic::of(subscriber, kind, &name);
            let subscribers = topics.entry(topic.clone()).or_default();
            subscribers.insert(subscriber.client.id, subscriber.clone());
            self.share_count(subscriber, topic, subscribers.len() - 1, subscribers.len());
        }
        true
    }

    /// Removes a subscription.
    pub fn unsubscribe(&self, subscriber: &Subscriber, kind: Kind, name: &Bytes) {
        let mut topics = self.topics.write();
        if subscriber.remove(kind, name) {
            let topic = Topic::of(subscriber, kind, name);
            remove(&mut topics, &topic, subscriber.client.id);
            let left = topics.get(&topic).map_or(0, Subscribers::len);
            self.share_count(subscriber, topic, left + 1, left);
        }
    }

    /// The subscribers on reachable nodes.
    fn reachable(&self, counts: &RemoteCounts) -> usize {
        counts.iter().filter(|(node, _)| self.peers.is_reachable(**node)).map(|(_, count)| *count as usize).sum()
    }

    /// The number of receivers that a message has on other nodes.
    #[must_use]
    pub fn remote_receivers(&self, what: &Publication) -> usize {
        matching(self.remote.read().topics(), what).map(|counts| self.reachable(counts)).sum()
    }

    /// The number of receivers that a message would have on all nodes.
    #[must_use]
    pub fn receivers(&self, what: &Publication) -> usize {
        let own: usize = matching(&self.topics.read(), what).map(Subscribers::len).sum();
        own + self.remote_receivers(what)
    }

    /// Removes all subscriptions of a connection.
    pub fn unsubscribe_all(&self, subscriber: &Subscriber) {
        for kind in Kind::ALL {
            subscriber.names(kind).iter().for_each(|name| self.unsubscribe(subscriber, kind, name));
        }
    }

    /// Delivers a message and returns the number of local receivers. A client counts once for each matching subscription.
    pub fn publish(&self, what: &Publication, limits: PushLimits, now: Mono) -> usize {
        self.deliver(what, !what.sharded, limits, now)
    }

    /// Like `publish`, but reaches subscribers to patterns only with `to_patterns`.
    pub(crate) fn deliver(&self, what: &Publication, to_patterns: bool, limits: PushLimits, now: Mono) -> usize {
        let topics = self.topics.read();
        if topics.is_empty() {
            return 0;
        }
        let (kind, word) = if what.sharded { (Kind::Shard, "smessage") } else { (Kind::Channel, "message") };
        let mut receivers = 0;
        let mut owned = None;
        let mut deliver = |subscribers: &Subscribers, word: &'static str, pattern: Option<&Bytes>| {
            let (channel, payload) = owned.get_or_insert_with(|| (detach(&what.channel), detach(&what.payload)));
            let mut message = vec![Reply::Bulk(Bytes::from_static(word.as_bytes()))];
            message.extend(pattern.cloned().map(Reply::Bulk));
            message.extend([Reply::Bulk(channel.clone()), Reply::Bulk(payload.clone())]);
            let message = Arc::new(Reply::Push(message));
            subscribers.values().for_each(|s| s.client.push(&message, limits, now));
            receivers += subscribers.len();
        };
        let topic = Topic { kind, namespace: what.namespace, name: what.channel.clone() };
        if let Some(subscribers) = topics.get(&topic) {
            deliver(subscribers, word, None);
        }
        if to_patterns {
            let patterns = of_kind(&topics, Kind::Pattern, what.namespace);
            for (pattern, subscribers) in patterns.filter(|(pattern, _)| glob::matches(pattern, &what.channel)) {
                deliver(subscribers, "pmessage", Some(pattern));
            }
        }
        receivers
    }

    /// Ends the subscriptions to shard channels that have moved to another node, and sends their subscribers
    /// `sunsubscribe`.
    pub fn unsubscribe_moved(
        &self,
        namespace: NamespaceId,
        has_moved: impl Fn(&[u8]) -> bool,
        limits: PushLimits,
        now: Mono,
    ) {
        let gone: Vec<Bytes> = self.names(Kind::Shard, namespace).into_iter().filter(|name| has_moved(name)).collect();
        if gone.is_empty() {
            return;
        }
        let mut topics = self.topics.write();
        for name in gone {
            let topic = Topic { kind: Kind::Shard, namespace, name: name.clone() };
            for subscriber in topics.remove(&topic).unwrap_or_default().into_values() {
                subscriber.remove(Kind::Shard, &name);
                let message = confirmation("sunsubscribe", Some(&name), subscriber.count(Kind::Shard));
                subscriber.client.push(&Arc::new(message), limits, now);
            }
        }
    }

    /// The clients that hold a subscription which `may(client ID, name, is pattern)` rejects.
    #[must_use]
    pub fn forbidden_subscribers(&self, may: impl Fn(u64, &[u8], bool) -> bool) -> BTreeSet<u64> {
        let topics = self.topics.read();
        let held = topics.iter().flat_map(|(topic, subscribers)| subscribers.keys().map(move |id| (*id, topic)));
        held.filter(|(id, topic)| !may(*id, &topic.name, topic.kind == Kind::Pattern)).map(|(id, _)| id).collect()
    }

    /// The channels or patterns that have subscribers, in order.
    #[must_use]
    pub fn names(&self, kind: Kind, namespace: NamespaceId) -> Vec<Bytes> {
        let mut names: BTreeSet<Bytes> =
            of_kind(&self.topics.read(), kind, namespace).map(|(name, _)| name.clone()).collect();
        let remote = self.remote.read();
        let elsewhere = of_kind(remote.topics(), kind, namespace).filter(|(_, counts)| self.reachable(counts) > 0);
        names.extend(elsewhere.map(|(name, _)| name.clone()));
        names.into_iter().collect()
    }

    /// The number of channels or patterns that have subscribers.
    #[must_use]
    pub fn count(&self, kind: Kind, namespace: NamespaceId) -> usize {
        self.names(kind, namespace).len()
    }

    /// The number of subscribers to a channel or pattern.
    #[must_use]
    pub fn subscribers(&self, kind: Kind, namespace: NamespaceId, name: &Bytes) -> usize {
        let topic = Topic { kind, namespace, name: name.clone() };
        let own = self.topics.read().get(&topic).map_or(0, Subscribers::len);
        own + self.remote.read().topics().get(&topic).map_or(0, |counts| self.reachable(counts))
    }
}

/// The message that confirms a subscribe or unsubscribe.
#[must_use]
pub fn confirmation(word: &'static str, name: Option<&Bytes>, count: usize) -> Reply {
    let name = name.map_or(Reply::Null, |name| Reply::Bulk(name.clone()));
    Reply::Push(vec![Reply::Bulk(Bytes::from_static(word.as_bytes())), name, Reply::Integer(count as i64)])
}

/// Copies short bytes, so that a small queued message does not keep a large input buffer alive.
fn detach(bytes: &Bytes) -> Bytes {
    if bytes.len() < COPY_BYTES_MAX { Bytes::copy_from_slice(bytes) } else { bytes.clone() }
}

fn remove(topics: &mut BTreeMap<Topic, Subscribers>, topic: &Topic, client: u64) {
    if let Some(subscribers) = topics.get_mut(topic) {
        subscribers.remove(&client);
        if subscribers.is_empty() {
            topics.remove(topic);
        }
    }
}
