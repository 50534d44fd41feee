//! The subscriptions of one connection.

use super::Kind;
use crate::Client;
use bytes::Bytes;
use cluster::NamespaceId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The subscriptions of one connection. The hub changes them, under its lock.
#[derive(Debug)]
pub struct Subscriber {
    /// The connection.
    pub client: Arc<Client>,
    /// The namespace of its channels.
    pub namespace: NamespaceId,
    /// Whether other nodes count its subscriptions.
    pub is_shared: bool,
    held: Mutex<[BTreeSet<Bytes>; 3]>,
    pattern_bytes: AtomicUsize,
}

impl Subscriber {
    /// A connection without subscriptions.
    #[must_use]
    pub fn new(client: Arc<Client>, namespace: NamespaceId) -> Subscriber {
        Subscriber { client, namespace, is_shared: false, held: Mutex::default(), pattern_bytes: AtomicUsize::new(0) }
    }

    /// Sets whether other nodes count its subscriptions.
    #[must_use]
    pub fn shared(self, is_shared: bool) -> Subscriber {
        Subscriber { is_shared, ..self }
    }

    /// The count in a confirmation: channels and patterns together, or shard channels.
    #[must_use]
    pub fn count(&self, kind: Kind) -> usize {
        let [channels, patterns, shards] = self.client.subscriptions();
        if kind == Kind::Shard { shards } else { channels + patterns }
    }

    /// The total size of its patterns.
    pub(super) fn pattern_bytes(&self) -> usize {
        self.pattern_bytes.load(Relaxed)
    }

    /// The channels or patterns of one kind.
    #[must_use]
    pub fn names(&self, kind: Kind) -> Vec<Bytes> {
        self.held.lock()[kind as usize].iter().cloned().collect()
    }

    /// Returns false if the subscription already exists.
    pub(super) fn add(&self, kind: Kind, name: &Bytes) -> bool {
        let mut held = self.held.lock();
        let added = held[kind as usize].insert(name.clone());
        if added && kind == Kind::Pattern {
            self.pattern_bytes.fetch_add(name.len(), Relaxed);
        }
        self.client.set_subscriptions([held[0].len(), held[1].len(), held[2].len()]);
        added
    }

    /// Returns false if there is no such subscription.
    pub(super) fn remove(&self, kind: Kind, name: &Bytes) -> bool {
        let mut held = self.held.lock();
        let removed = held[kind as usize].remove(name);
        if removed && kind == Kind::Pattern {
            self.pattern_bytes.fetch_sub(name.len(), Relaxed);
        }
        self.client.set_subscriptions([held[0].len(), held[1].len(), held[2].len()]);
        removed
    }
}
