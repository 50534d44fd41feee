//! The clients of this node that keep copies, and telling them.

use super::table::Table;
use super::wishes::Wishes;
use crate::pubsub::PushLimits;
use crate::{Client, Clients};
use bytes::Bytes;
use cluster::{Changes, NamespaceId};
use command::{Reply, SessionId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use stdx::{Mono, NodeId};

/// What telling a client takes.
#[derive(Clone, Copy, Debug)]
pub struct Voice<'a> {
    /// This node.
    pub node: NodeId,
    /// Its connections.
    pub clients: &'a Clients,
    /// What one may leave unread.
    pub limits: PushLimits,
    /// The monotonic clock.
    pub now: Mono,
}

/// How much is tracked.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Connections with tracking on.
    pub clients: usize,
    /// Keys that some of them read.
    pub keys: usize,
    /// The same, counted once for each of them.
    pub items: usize,
    /// Prefixes that some want to hear of.
    pub prefixes: usize,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Tracker(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    clients: BTreeMap<u64, Tracked>,
    table: Table,
}

#[derive(Debug)]
struct Tracked {
    client: Arc<Client>,
    namespace: NamespaceId,
    wishes: Wishes,
    /// The connection that was to be told in its place is gone.
    is_broken: bool,
}

impl Tracker {
    /// A client keeps copies from here on, or wishes something else than before.
    pub fn start(&self, client: &Arc<Client>, namespace: NamespaceId, wishes: Wishes) {
        let mut inner = self.0.lock();
        for prefix in wishes.prefixes.iter().flatten() {
            inner.table.add_prefix(client.id, namespace, prefix);
        }
        inner.clients.insert(client.id, Tracked { client: client.clone(), namespace, wishes, is_broken: false });
    }

    /// A client keeps no copies any more. The notes of what it read go with the keys.
    pub fn stop(&self, id: u64) {
        let mut inner = self.0.lock();
        let Some(gone) = inner.clients.remove(&id) else { return };
        for prefix in gone.wishes.prefixes.iter().flatten() {
            inner.table.remove_prefix(id, gone.namespace, prefix);
        }
        if inner.clients.is_empty() {
            inner.table.clear();
        }
    }

    /// Notes that a client reads keys, before it does. Beyond `max` keys others are given up; 0 is no limit.
    pub fn note<'k>(&self, id: u64, keys: impl Iterator<Item = &'k Bytes>, max: usize, voice: Voice<'_>) {
        let inner = &mut *self.0.lock();
        let Some(namespace) = inner.clients.get(&id).map(|tracked| tracked.namespace) else { return };
        keys.for_each(|key| inner.table.note(id, namespace, key));
        inner.limit(max, voice);
    }

    /// Gives up keys beyond `max`, if that is not 0: whoever read them is told as if they had changed.
    pub fn limit(&self, max: usize, voice: Voice<'_>) {
        self.0.lock().limit(max, voice);
    }

    /// Keys were changed.
    pub fn changed(&self, changes: &Changes, voice: Voice<'_>) {
        let inner = &mut *self.0.lock();
        match &changes.keys {
            Some(keys) if !inner.clients.is_empty() => {
                keys.iter().for_each(|(key, by)| inner.changed(changes.namespace, key, *by, voice));
                inner.broadcast(changes.namespace, keys, voice);
            }
            Some(_) => {}
            None => inner.forget_namespace(changes.namespace, voice),
        }
    }

    /// Nobody can say what was changed: every client is told to forget everything.
    pub fn forget(&self, voice: Voice<'_>) {
        self.0.lock().forget(voice);
    }

    /// Does something if no client keeps copies; none begins to meanwhile.
    pub fn while_idle(&self, then: impl FnOnce()) {
        let inner = self.0.lock();
        if inner.clients.is_empty() {
            then();
        }
    }

    /// Whether the connection that was to be told in a client's place was found gone.
    #[must_use]
    pub fn is_broken(&self, id: u64) -> bool {
        self.0.lock().clients.get(&id).is_some_and(|tracked| tracked.is_broken)
    }

    /// How much is tracked.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let Inner { clients, table } = &*self.0.lock();
        Counts { clients: clients.len(), keys: table.keys(), items: table.items, prefixes: table.prefixes() }
    }
}

impl Inner {
    fn limit(&mut self, max: usize, voice: Voice<'_>) {
        while max > 0 && self.table.keys() > max {
            let Some((key, readers)) = self.table.give_up_one() else { return };
            self.tell_readers(&key, &readers, SessionId::default(), voice);
        }
    }

    fn changed(&mut self, namespace: NamespaceId, key: &Bytes, by: SessionId, voice: Voice<'_>) {
        let readers = self.table.take(namespace, key);
        // Who changed it and is not told of that is told of the next change by somebody else.
        let is_own = |id: &&u64| self.clients.get(id).is_some_and(|tracked| !tracked.hears(by, voice.node));
        if let Some(own) = readers.iter().find(is_own) {
            self.table.note(*own, namespace, key);
        }
        self.tell_readers(key, &readers, by, voice);
    }

    fn tell_readers(&mut self, key: &Bytes, readers: &[u64], by: SessionId, voice: Voice<'_>) {
        for id in readers {
            // One that stopped, or broadcasts since, is told of nothing that it read before.
            if let Some(tracked) = self.clients.get_mut(id).filter(|tracked| tracked.wishes.prefixes.is_none())
                && tracked.hears(by, voice.node)
            {
                tracked.tell(Reply::Array(vec![Reply::Bulk(key.clone())]), voice);
            }
        }
    }

    /// Everybody hears once of all keys of each prefix.
    fn broadcast(&mut self, namespace: NamespaceId, keys: &[(Bytes, SessionId)], voice: Voice<'_>) {
        let mut told: BTreeMap<(Bytes, u64), BTreeSet<Bytes>> = BTreeMap::new();
        for (key, by) in keys {
            for (prefix, listeners) in self.table.prefixes_of(namespace, key) {
                let hears = |id: &&u64| self.clients.get(id).is_some_and(|tracked| tracked.hears(*by, voice.node));
                for id in listeners.iter().filter(hears) {
                    told.entry((prefix.clone(), *id)).or_default().insert(key.clone());
                }
            }
        }
        for ((_, id), keys) in told {
            if let Some(tracked) = self.clients.get_mut(&id) {
                tracked.tell(Reply::Array(keys.into_iter().map(Reply::Bulk).collect()), voice);
            }
        }
    }

    /// The notes of the namespace's keys stay while other namespaces have notes, too. They only cause a needless invalidation.
    fn forget_namespace(&mut self, namespace: NamespaceId, voice: Voice<'_>) {
        if self.clients.values().all(|tracked| tracked.namespace == namespace) {
            self.table.clear();
        }
        self.clients
            .values_mut()
            .filter(|tracked| tracked.namespace == namespace)
            .for_each(|tracked| tracked.tell(Reply::Null, voice));
    }

    fn forget(&mut self, voice: Voice<'_>) {
        self.table.clear();
        self.clients.values_mut().for_each(|tracked| tracked.tell(Reply::Null, voice));
    }
}

impl Tracked {
    /// Whether it is told of what a session changes.
    fn hears(&self, by: SessionId, node: NodeId) -> bool {
        !self.wishes.no_loop || by != SessionId { node, client: self.client.id }
    }

    fn tell(&mut self, what: Reply, voice: Voice<'_>) {
        let redirect = self.wishes.redirect;
        let target = if redirect == 0 {
            Some(self.client.clone())
        } else {
            voice.clients.get_in(self.namespace, redirect).filter(|c| c.listens())
        };
        let (target, message) = match target {
            Some(target) if target.resp() >= 3 => (target, vec![word("invalidate"), what]),
            Some(target) if redirect != 0 && target.subscriptions() != [0; 3] => {
                (target, vec![word("message"), word("__redis__:invalidate"), what])
            }
            // Without RESP3 a connection can be told nothing that it has not asked for.
            Some(_) => return,
            None => {
                self.is_broken = true;
                if self.client.resp() < 3 {
                    return;
                }
                let gone = Reply::Integer(i64::try_from(redirect).unwrap_or(i64::MAX));
                (self.client.clone(), vec![word("tracking-redir-broken"), gone])
            }
        };
        target.push(&Arc::new(Reply::Push(message)), voice.limits, voice.now);
    }
}

const fn word(word: &'static str) -> Reply {
    Reply::Bulk(Bytes::from_static(word.as_bytes()))
}
