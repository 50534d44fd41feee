//! Channels and patterns as the keys of ordered maps.

use super::{Kind, Subscriber};
use bytes::Bytes;
use cluster::{NamespaceId, Publication, SubscriberCount};
use command::glob;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// A channel or pattern of a namespace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Topic {
    pub kind: Kind,
    pub namespace: NamespaceId,
    pub name: Bytes,
}

impl Topic {
    pub fn of(subscriber: &Subscriber, kind: Kind, name: &Bytes) -> Topic {
        Topic { kind, namespace: subscriber.namespace, name: name.clone() }
    }

    pub fn with_count(self, count: usize) -> SubscriberCount {
        let Topic { kind, namespace, name } = self;
        SubscriberCount { namespace, kind, name, count: u32::try_from(count).unwrap_or(u32::MAX) }
    }

    /// The digest of a set of topics is the XOR of these. Nodes compare digests, so this is part of the peer protocol.
    pub fn digest(&self) -> u64 {
        let scope = u64::from(self.namespace) << 8 | self.kind as u64;
        let both = u128::from(scope) << 64 | u128::from(xxh3_64(&self.name));
        xxh3_64(&both.to_le_bytes())
    }
}

/// The entries of the channel and the patterns that a message goes to.
pub fn matching<'a, T>(topics: &'a BTreeMap<Topic, T>, what: &'a Publication) -> impl Iterator<Item = &'a T> {
    let kind = if what.sharded { Kind::Shard } else { Kind::Channel };
    let channel = topics.get(&Topic { kind, namespace: what.namespace, name: what.channel.clone() });
    let patterns = of_kind(topics, Kind::Pattern, what.namespace).take_while(|_| !what.sharded);
    channel
        .into_iter()
        .chain(patterns.filter(|(pattern, _)| glob::matches(pattern, &what.channel)).map(|(_, entry)| entry))
}

/// A namespace's entries of one kind, by name.
pub fn of_kind<T>(
    topics: &BTreeMap<Topic, T>,
    kind: Kind,
    namespace: NamespaceId,
) -> impl Iterator<Item = (&Bytes, &T)> {
    let from_here = topics.range(Topic { kind, namespace, name: Bytes::new() }..);
    let these = from_here.take_while(move |(topic, _)| (topic.kind, topic.namespace) == (kind, namespace));
    these.map(|(topic, subscribers)| (&topic.name, subscribers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_digest() {
        assert_eq!(Topic { kind: Kind::Pattern, namespace: 2, name: "news.*".into() }.digest(), 0x4bf_de5e_c387_7623);
    }
}
